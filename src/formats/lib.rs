//! Text, numbers, money and names in the forms in which people write them. What may mean two things is refused, with
//! what to write instead.
//!
//! - [`text`] turns bytes into text, also if they are [`compressed`].
//! - [`value`] reads and writes single values, whether they stand in a file or on the command line.
//! - [`name`] compares names.

pub mod compressed;
mod invisible;
pub mod name;
mod number;
pub mod text;
pub mod value;

pub use text::FileError;
