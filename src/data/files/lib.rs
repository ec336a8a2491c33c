//! Files with a structure, as people and programs save them: JSON in any layout, and the tables of any spreadsheet.
//!
//! - [`sheet`] reads text files and Excel's workbooks.
//! - [`json`] reads records by the messages of `.proto` files, and [`table`] reads rows with a header.

pub mod json;
pub mod sheet;
pub mod table;

pub use json::JsonError;
pub use table::TableError;
