//! JSON as people and programs write it: in any layout, with names and values as in the `.proto` files or in Protobuf's
//! own JSON (`budgetMicros`, `"5000000"`, `BILLABLE_KIND_STREAM`).

use std::fmt;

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
