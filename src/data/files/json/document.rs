//! The values of a text, with their lines.

use std::{cell::Cell, fmt};

use andante_formats::name::is_same;
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::JsonError;

/// Characters of a value that an error shows.
const SHOWN_CHARS: usize = 40;

/// A text with JSON: one value or many, on one line or over many.
#[derive(Debug)]
pub struct Document<'a> {
    text: &'a str,
    first_line: u64,
    /// The offset that was last asked for its line, and the line ends before it. The next one is usually nearby.
    counted: Cell<(usize, u64)>,
}

/// A value of a document. Its syntax is right.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    document: &'a Document<'a>,
    pub(super) raw: &'a str,
}

impl<'a> Document<'a> {
    /// A whole text.
    pub fn new(text: &'a str) -> Self {
        Self::at_line(1, text)
    }

    /// Text that stands for a line of another one.
    pub fn at_line(line: u64, text: &'a str) -> Self {
        Document { text, first_line: line, counted: Cell::new((0, 0)) }
    }

    /// The values, one after the other; instead of arrays their entries.
    ///
    /// # Errors
    /// The text is no JSON.
    pub fn values(&'a self) -> Result<Vec<Node<'a>>, JsonError> {
        let mut values = Vec::new();
        for value in serde_json::Deserializer::from_str(self.text).into_iter::<&'a RawValue>() {
            let value = value.map_err(|error| self.syntax(&error))?;
            let node = Node { document: self, raw: value.get() };
            if node.is_list() { values.extend(node.items()?) } else { values.push(node) }
        }
        Ok(values)
    }

    fn syntax(&self, error: &serde_json::Error) -> JsonError {
        let line = error.line().saturating_sub(1);
        let column = error.column();
        let found = self.text.lines().nth(line).and_then(|line| line.as_bytes().get(column.saturating_sub(1)));
        let text = cause(error);
        let cause = match (text.as_str(), found) {
            ("key must be a string", Some(b'}')) | ("expected value", Some(b']')) => "there is an extra comma",
            ("expected ident", _) => "this is not valid JSON",
            (cause, _) => cause,
        };
        let why = format!("{cause} (column {column}). JSON looks like {{\"name\": \"a\", \"tags\": [\"b\", \"c\"]}}");
        JsonError { line: self.first_line + line as u64, path: String::new(), why }
    }
}

impl<'a> Node<'a> {
    /// Its line.
    pub fn line(self) -> u64 {
        let Document { text, first_line, counted } = self.document;
        // It is a part of the text.
        let offset = self.raw.as_ptr().addr() - text.as_ptr().addr();
        let (from, before) = counted.get();
        let between = &text.as_bytes()[from.min(offset)..from.max(offset)];
        let passed = between.iter().filter(|byte| **byte == b'\n').count() as u64;
        let line_ends = if from <= offset { before + passed } else { before - passed };
        counted.set((offset, line_ends));
        first_line + line_ends
    }

    /// The entries of an array.
    ///
    /// # Errors
    /// It is something else.
    pub fn items(self) -> Result<Vec<Node<'a>>, JsonError> {
        if !self.is_list() {
            return Err(self.error(format!("expected a list, got {}", self.shown())));
        }
        let items: Vec<&'a RawValue> = self.parse()?;
        Ok(items.into_iter().map(|item| Node { raw: item.get(), ..self }).collect())
    }

    /// The members of an object, in their order. No name is checked, nor whether it is given twice.
    ///
    /// # Errors
    /// It is something else.
    pub fn members(self) -> Result<Vec<(String, Node<'a>)>, JsonError> {
        if !self.is_object() {
            return Err(self.error(format!("expected an object {{…}}, got {}", self.shown())));
        }
        let Members(members) = self.parse()?;
        Ok(members.into_iter().map(|(name, value)| (name, Node { raw: value.get(), ..self })).collect())
    }

    /// The members with these names, however each name is written. A member that is `null` counts as absent.
    ///
    /// # Errors
    /// It is no object, or has one of the members twice.
    pub fn fields<const N: usize>(self, names: [&str; N]) -> Result<[Option<Node<'a>>; N], JsonError> {
        let mut fields = [None; N];
        for (written, value) in self.members()?.into_iter().filter(|(_, value)| !value.is_null()) {
            if let Some(at) = names.iter().position(|name| is_same(&written, name))
                && fields[at].replace(value).is_some()
            {
                return Err(value.wrong(names[at], "it is given twice"));
            }
        }
        Ok(fields)
    }

    /// An error in this value, which is the field at `path`.
    pub fn wrong(self, path: impl fmt::Display, why: impl Into<String>) -> JsonError {
        self.error(why).within(path)
    }

    /// Like [`Node::wrong`], for a value that is not what was `expected`.
    pub fn unexpected(self, path: impl fmt::Display, expected: impl fmt::Display) -> JsonError {
        self.wrong(path, format!("expected {expected}, got {}", self.shown()))
    }

    /// Its JSON, as the document has it.
    pub fn raw(self) -> &'a str {
        self.raw
    }

    /// What a text says.
    ///
    /// # Errors
    /// It is something else.
    pub fn text(self) -> Result<String, JsonError> {
        self.parse()
    }

    /// The value as a table's cell would have it. `null` is empty, and commas separate the texts of a list.
    ///
    /// # Errors
    /// It is an object, or a list with anything but texts.
    pub fn cell(self) -> Result<String, JsonError> {
        match self.raw.as_bytes().first() {
            Some(b'"') => self.text(),
            Some(b'[') => Ok(self.items()?.into_iter().map(Node::text).collect::<Result<Vec<_>, _>>()?.join(", ")),
            Some(b'{') => Err(self.error(format!("expected a text, got {}", self.shown()))),
            _ if self.is_null() => Ok(String::new()),
            _ => Ok(self.raw.to_owned()),
        }
    }

    /// Whether it is `true`.
    pub fn is_true(self) -> bool {
        self.raw == "true"
    }

    /// Its value if it is a whole number, also in quotes.
    pub fn whole(self) -> Option<u64> {
        andante_formats::value::whole_literal(self.shown().trim_matches('"')).ok()
    }

    /// Its value if it is a finite number, also in quotes.
    pub fn decimal(self) -> Option<f64> {
        andante_formats::value::decimal(self.raw.trim_matches('"')).ok()
    }

    /// Whether it is an array.
    pub fn is_list(self) -> bool {
        self.raw.starts_with('[')
    }

    /// Whether it is an object.
    pub fn is_object(self) -> bool {
        self.raw.starts_with('{')
    }

    /// Whether it is a string.
    pub fn is_text(self) -> bool {
        self.raw.starts_with('"')
    }

    pub(super) fn is_number(self) -> bool {
        self.raw.starts_with(|c: char| c == '-' || c.is_ascii_digit())
    }

    pub(super) fn is_null(self) -> bool {
        self.raw == "null"
    }

    /// Its beginning, for errors.
    pub(super) fn shown(self) -> String {
        match self.raw.char_indices().nth(SHOWN_CHARS) {
            Some((end, _)) => format!("{}…", &self.raw[..end]),
            None => self.raw.to_owned(),
        }
    }

    pub(super) fn error(self, why: impl Into<String>) -> JsonError {
        JsonError { line: self.line(), path: String::new(), why: why.into() }
    }

    fn parse<T: Deserialize<'a>>(self) -> Result<T, JsonError> {
        serde_json::from_str(self.raw).map_err(|error| self.error(cause(&error)))
    }
}

/// What is wrong. The place in an error is that within the value.
fn cause(error: &serde_json::Error) -> String {
    error.to_string().split(" at line ").next().unwrap_or_default().to_owned()
}

/// The members of an object, those with the same name, too.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Each;
        impl<'de> Visitor<'de> for Each {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(Each)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn values(text: &str) -> Result<Vec<(u64, String)>, String> {
        let document = Document::new(text);
        let values = document.values()?;
        Ok(values.into_iter().map(|node| (node.line(), node.raw.to_owned())).collect())
    }

    #[test]
    fn values_are_found_in_every_layout_with_their_lines() {
        for (text, lines) in [
            ("{\"a\": 1}\n{\"a\": 1}\n", [1, 2]),
            ("{\"a\": 1}{\"a\": 1}", [1, 1]),
            ("\n\n{\"a\": 1}\n\n\n{\"a\": 1}", [3, 6]),
            ("[{\"a\": 1}, {\"a\": 1}]", [1, 1]),
            ("[\n  {\"a\": 1},\n  {\"a\": 1}\n]", [2, 3]),
            ("[{\"a\": 1}]\n[{\"a\": 1}]", [1, 2]),
        ] {
            let expected = lines.map(|line| (line, "{\"a\": 1}".to_owned()));
            assert_eq!(values(text), Ok(expected.to_vec()), "{text:?}");
        }
        assert_eq!(values(" \n"), Ok(vec![]));
        assert_eq!(values("[]"), Ok(vec![]));
    }

    #[test]
    fn members_know_their_lines_in_any_order() {
        let text = "{\n\"a\": 1,\n\"b\": [2,\n3], \"a\": \"ü\"\n}";
        let document = Document::at_line(11, text);
        let members = document.values().expect("is JSON")[0].members().expect("is an object");
        let names: Vec<&str> = members.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["a", "b", "a"]);
        let lines: Vec<u64> = members.iter().rev().map(|(_, node)| node.line()).collect();
        assert_eq!(lines, [14, 13, 12]);
        assert_eq!(members[1].1.items().expect("is an array")[1].line(), 14);
        assert_eq!(members[2].1.text().as_deref(), Ok("ü"));
    }

    #[test]
    fn wrong_syntax_is_told_with_its_line() {
        for (text, expected) in [
            ("{\"a\": 1}\n{\"a\": 1,}", "line 2: there is an extra comma (column 9)"),
            ("[{\"a\": 1},\n]", "line 2: there is an extra comma (column 1)"),
            ("{\"a\": 1}\n{'a': 1}", "line 2: key must be a string (column 2)"),
            ("name,owner\n", "line 1: this is not valid JSON (column 2)"),
            ("{\"a\": 1", "line 1: EOF while parsing an object"),
            ("[{\"a\": NaN}]", "line 1: expected value"),
        ] {
            let error = values(text).expect_err(text);
            assert!(error.starts_with(expected), "{text:?}: {error}");
        }
        let document = Document::new("7");
        let error = document.values().expect("is JSON")[0].members().expect_err("is no object");
        assert_eq!(error.to_string(), "line 1: expected an object {…}, got 7");
    }

    /// Counting from the start for each step back would take many minutes.
    #[test]
    fn a_step_back_counts_only_the_lines_in_between() {
        let text = "1\n".repeat(300_000);
        let document = Document::new(&text);
        let values = document.values().expect("is JSON");
        assert!(values.into_iter().rev().map(Node::line).eq((1..=300_000).rev()));
    }

    #[test]
    fn deep_nesting_needs_no_stack() {
        let nested = "[".repeat(200_000) + &"]".repeat(200_000);
        assert_eq!(values(&nested).map(|values| values.len()), Ok(1));
    }

    proptest! {
        #[test]
        fn any_text_has_values_or_an_error_on_one_of_its_lines(text in r#"([\[\]{}:,\n 1é"\\]|"a":|\{\}|null){0,12}"#) {
            let document = Document::new(&text);
            let lines = 1..=text.split('\n').count() as u64;
            match document.values() {
                Ok(values) => prop_assert!(values.iter().all(|node| lines.contains(&node.line()))),
                Err(error) => prop_assert!(lines.contains(&error.line), "{error}"),
            }
        }
    }
}
