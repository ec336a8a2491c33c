//! Files as people and programs save them: Unicode text, JSON in any layout, tables of any spreadsheet, numbers
//! and money in any notation that is unambiguous. What may mean two things is refused, with what to write instead.
//!
//! - [`text`] turns bytes into text. Everything else reads text.
//! - [`sheet`] also accepts Excel's workbooks.
//! - [`json`] reads records by the messages of `.proto` files, [`table`] rows with a header.
//! - [`value`] reads single values, whether they stand in a file or on the command line.

pub mod compressed;
pub mod json;
pub mod name;
mod number;
pub mod sheet;
pub mod table;
pub mod text;
pub mod value;

pub use json::JsonError;
pub use table::TableError;
pub use text::FileError;
