//! JSON as people and programs write it: in any layout, with names and values as in the `.proto` files or in Protobuf's
//! own JSON (`budgetMicros`, `"5000000"`, `BILLABLE_KIND_STREAM`).

use std::{borrow::Cow, fmt};

mod document;
mod schema;

pub use document::{Document, Node};
pub use schema::{Rules, Schema};

/// What is wrong in a text, and where: `line 3, budget_micros: "abc" is not a whole number like 5000000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonError {
    line: u64,
    /// From the record to the field; empty: the record itself.
    path: String,
    why: String,
}

impl JsonError {
    /// What is wrong, without its place.
    pub fn cause(self) -> String {
        self.why
    }

    /// The same error, of a field or entry of what was read.
    fn within(self, place: impl fmt::Display) -> Self {
        let separator = if self.path.is_empty() || self.path.starts_with('[') { "" } else { "." };
        JsonError { path: format!("{place}{separator}{}", self.path), ..self }
    }
}

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.path.is_empty() { "" } else { ", " };
        write!(f, "line {}{separator}{}: {}", self.line, self.path, self.why)
    }
}

impl std::error::Error for JsonError {}

impl From<JsonError> for String {
    fn from(error: JsonError) -> Self {
        error.to_string()
    }
}

/// Puts quotes around the words that Python and DuckDB write for numbers that JSON lacks.
pub fn with_quoted_words(text: &str) -> Cow<'_, str> {
    if !text.contains("NaN") && !text.contains("Infinity") {
        return text.into();
    }
    let mut quoted = String::with_capacity(text.len());
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let word = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| !is_in_string && rest.starts_with(word));
        if let Some(word) = word {
            quoted.extend(["\"", word, "\""]);
            rest = &rest[word.len()..];
            continue;
        }
        is_in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        quoted.push(next);
        rest = &rest[next.len_utf8()..];
    }
    quoted.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_words_outside_strings_get_quotes(inner in r#"(NaN|-Infinity|é|\\\\|\\"| ){0,6}"#) {
            let text = format!(r#"["{inner}", NaN, -Infinity]"#);
            prop_assert_eq!(with_quoted_words(&text), format!(r#"["{inner}", "NaN", "-Infinity"]"#));
        }
    }
}
