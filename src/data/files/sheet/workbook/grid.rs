//! The cells of one sheet, and the CSV table that they become.

use std::collections::BTreeMap;

use andante_formats::name::is_same;

use super::parts::Place;
use crate::{
    sheet::{Choice, Sheet, Trait, Traits},
    table::{TITLE_LINES_MAX, column_name},
};

/// The rows that a sheet can have, and the columns that are read of it.
const ROWS_MAX: u32 = 1 << 20;
const COLUMNS_MAX: u32 = 256;

#[derive(Debug, Clone, Default)]
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) traits: Vec<Trait>,
}

pub(super) struct Grid<'a> {
    pub(super) name: &'a str,
    cells: BTreeMap<Place, Cell>,
    /// The size of the table with its traits may not exceed this.
    bytes_max: u64,
    /// The size of the cells and their traits so far, without separators.
    bytes: u64,
}

impl<'a> Grid<'a> {
    pub(super) fn new(name: &'a str, bytes_max: u64) -> Self {
        Self { name, cells: BTreeMap::new(), bytes_max, bytes: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    pub(super) fn set(&mut self, (row, column): Place, cell: Cell) -> Result<(), String> {
        let line = u64::from(row) + 1;
        if row >= ROWS_MAX || column >= COLUMNS_MAX {
            return Err(format!("row {line}: the sheet has content beyond its first {COLUMNS_MAX} columns"));
        }
        let trait_bytes = |one: &Trait| serde_json::to_string(&(line, column, one)).map_or(0, |json| json.len() + 1);
        self.count((quoted(&cell.text).len() + cell.traits.iter().map(trait_bytes).sum::<usize>()) as u64)?;
        match self.cells.insert((row, column), cell) {
            Some(_) => Err(format!("row {line}: the file has a cell twice, so the workbook is damaged")),
            None => Ok(()),
        }
    }

    fn count(&mut self, bytes: u64) -> Result<(), String> {
        self.bytes += bytes;
        if self.bytes > self.bytes_max {
            return Err(format!("the sheet {:?} is larger than {} bytes as a CSV table", self.name, self.bytes_max));
        }
        Ok(())
    }

    /// The last row and the last column with content.
    fn corner(&self) -> Place {
        self.cells.keys().fold((0, 0), |(_, last), (row, column)| (*row, last.max(*column)))
    }

    /// Gives each row of a merged range the value of the range's first cell. The other cells may still have values of
    /// their own, which nobody sees.
    pub(super) fn merge(&mut self, ranges: &[(Place, Place)]) -> Result<(), String> {
        let (last_row, last_column) = self.corner();
        for &((top, left), (bottom, right)) in ranges {
            let first = self.cells.get(&(top, left)).cloned();
            for row in top..=bottom.min(last_row) {
                for column in (left..=right.min(last_column)).filter(|column| (row, *column) != (top, left)) {
                    self.cells.remove(&(row, column));
                    let Some(first) = &first else { continue };
                    let (mut cell, merged) = match column == left {
                        true => (first.clone(), Trait::MergedUp),
                        false => (Cell::default(), Trait::MergedLeft),
                    };
                    cell.traits.push(merged);
                    self.set((row, column), cell)?;
                }
            }
        }
        Ok(())
    }

    /// Whether one of the first rows has a key column and one more of the columns that the caller looks for.
    pub(super) fn has_header(&self, choice: &Choice) -> bool {
        (0..TITLE_LINES_MAX as u32).any(|row| {
            let cells = self.cells.range((row, 0)..(row + 1, 0));
            let names: Vec<String> = cells.map(|(_, cell)| column_name(&cell.text)).collect();
            let has = |known: &[String]| names.iter().any(|name| known.iter().any(|known| is_same(name, known)));
            has(&choice.key_columns) && has(&choice.other_columns)
        })
    }

    pub(super) fn into_sheet(mut self) -> Result<Sheet, String> {
        let (last_row, last_column) = self.corner();
        let filled_rows = (0..=last_row).filter(|row| self.cells.range((*row, 0)..(row + 1, 0)).next().is_some());
        // One far cell makes every row wide.
        self.count(filled_rows.count() as u64 * u64::from(last_column) + u64::from(last_row) + 1)?;
        let mut text = String::new();
        let mut traits = Vec::new();
        let mut cells = self.cells.into_iter().peekable();
        for row in 0..=last_row {
            let mut reached = None;
            while let Some(((_, column), cell)) = cells.next_if(|((of, _), _)| *of == row) {
                text.extend([",".repeat((column - reached.unwrap_or(0)) as usize), quoted(&cell.text)]);
                traits.extend(cell.traits.into_iter().map(|one| (row + 1, column, one)));
                reached = Some(column);
            }
            text += &",".repeat(reached.map_or(0, |reached| last_column - reached) as usize);
            text.push('\n');
        }
        Ok(Sheet { text, note: None, traits: Traits(traits) })
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}
