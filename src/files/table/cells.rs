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
}

/// The fields of a row, line by line.
pub struct Cells {
    separator: char,
    fields: Vec<String>,
    field: String,
    at: At,
}

impl Cells {
    /// Begins a row.
    pub fn new(separator: char) -> Self {
        Cells { separator, fields: Vec::new(), field: String::new(), at: At::Start }
    }

    /// Adds a line. Whether the row is whole: otherwise a quoted field goes on in the next line.
    ///
    /// # Errors
    /// A quote is misplaced.
    pub fn add(&mut self, line: &str) -> Result<bool, &'static str> {
        for c in line.chars() {
            self.at = match (self.at, c) {
                (At::Quoted, '"') => At::Closed,
                (At::Closed, '"') => {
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
        if self.at == At::Quoted {
            self.field.push('\n');
            return Ok(false);
        }
        self.end_field();
        Ok(true)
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
