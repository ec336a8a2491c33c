//! Splits a row into its fields.
//!
//! Stricter than the crate `csv`, which takes any text for a table: with it, a quote that is never closed would swallow
//! the rows after it without a word, and a space before a quote would shift the columns.

use super::clean;

/// Where the reading stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum At {
    /// Before a field, or in the spaces before it.
    Start,
    Plain,
    Quoted,
    /// After a quote in a quoted field: its end, or the first half of a quote in the text.
    Closed,
    /// After a backslash in a quoted field.
    Escaped,
}

/// How a program writes a quote that is part of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quoting {
    /// It doubles the quote within a quoted field, as RFC 4180 says.
    Standard,
    /// It puts a backslash before it, as Spark does.
    Backslash,
}

/// The fields of a row, line by line.
pub struct Cells {
    separator: char,
    quoting: Quoting,
    fields: Vec<String>,
    field: String,
    at: At,
}

impl Cells {
    /// Begins a row that follows RFC 4180.
    pub fn new(separator: char) -> Self {
        Self::with_quoting(separator, Quoting::Standard)
    }

    pub(super) fn with_quoting(separator: char, quoting: Quoting) -> Self {
        Cells { separator, quoting, fields: Vec::new(), field: String::new(), at: At::Start }
    }

    /// Adds a line. Whether the row is whole: otherwise a quoted field goes on in the next line.
    ///
    /// # Errors
    /// A quote is misplaced.
    pub fn add(&mut self, line: &str) -> Result<bool, &'static str> {
        for c in line.chars() {
            self.at = match (self.at, c) {
                (At::Quoted, '"') => At::Closed,
                (At::Quoted, '\\') if self.quoting == Quoting::Backslash => At::Escaped,
                (At::Closed, '"') | (At::Escaped, _) => {
                    self.field.push(c);
                    At::Quoted
                }
                (At::Quoted, _) => {
                    self.field.push(c);
                    At::Quoted
                }
                (_, c) if c == self.separator => {
                    self.end_field();
                    At::Start
                }
                (At::Start, '"') => At::Quoted,
                (At::Start | At::Closed, c) if c.is_whitespace() => self.at,
                (At::Closed, _) => return Err("a quote inside a quoted field must be doubled, like \"12\"\" vinyl\""),
                (At::Start | At::Plain, _) => {
                    self.field.push(c);
                    At::Plain
                }
            };
        }
        if matches!(self.at, At::Quoted | At::Escaped) {
            self.field.push('\n');
            return Ok(false);
        }
        self.end_field();
        Ok(true)
    }

    /// The number of fields that have ended so far.
    pub fn count(&self) -> usize {
        self.fields.len()
    }

    fn end_field(&mut self) {
        self.fields.push(clean(&self.field));
        self.field.clear();
    }

    /// The fields of a whole row, each as [`clean`] leaves it.
    pub fn fields(self) -> Vec<String> {
        self.fields
    }
}
