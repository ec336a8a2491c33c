//! What the cells of a workbook show beside their values.
//!
//! A format can mean different things in different columns. `00000` pads an id, but it does not change an amount. The
//! reader of a workbook therefore only records the traits, and the reader of the table decides what follows from them.

use serde::{Deserialize, Serialize};

/// Something about a cell that its text does not say.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trait {
    /// The cell has a formula.
    Formula,
    /// The file has no result for the cell's formula. The text is the formula.
    Uncalculated,
    /// The cell is merged with the one above it, and has the same text.
    MergedUp,
    /// The cell is merged with the one to its left, and has no text.
    MergedLeft,
    /// The cell's font is struck through.
    Struck,
    /// The cell is a date, a time or a length of time.
    Time,
    /// The format shows a whole number as this text, such as `00012345`.
    Shown(String),
    /// The format shows the number with fewer decimals, as this number.
    Rounded(String),
    /// The format adds this text to the number, such as a currency.
    Unit(String),
}

/// The traits of a sheet's cells, sorted by line and column. A text file has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traits(pub(super) Vec<(u32, u32, Trait)>);

impl Traits {
    /// The traits of one cell. Lines count from 1 and columns from 0, as in a [`Row`](crate::table::Row).
    pub fn of(&self, line: u64, column: usize) -> impl Iterator<Item = &Trait> {
        let place = |(line, column, _): &(u32, u32, Trait)| (u64::from(*line), *column as usize);
        let first = self.0.partition_point(|entry| place(entry) < (line, column));
        self.0[first..].iter().take_while(move |entry| place(entry) == (line, column)).map(|(.., one)| one)
    }

    /// Whether a cell has this trait.
    pub fn has(&self, line: u64, column: usize, wanted: &Trait) -> bool {
        self.of(line, column).any(|one| one == wanted)
    }
}
