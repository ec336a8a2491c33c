//! Reads the rows of a table below its header, and continues after a broken one.

use andante_files::{
    table::{self, Table},
    text::LINE_BYTES_MAX,
};

use super::{
    Sink,
    lines::{End, Piece, too_long},
    object,
};
use crate::{
    entry::{Cell, Cells, Entry},
    mapping::{Column, Mapping},
};

const NEVER_CLOSED: &str = "a quote is opened and never closed";

pub(super) struct Rows<'a> {
    mapping: &'a Mapping,
    columns: Vec<Column<'a>>,
    separator: char,
    width: usize,
    /// Files that were joined repeat their header.
    header: String,
    open: Option<Open>,
}

/// A row whose quoted field continues on the next line.
struct Open {
    line: u64,
    text: String,
    cells: table::Cells,
}

impl<'a> Rows<'a> {
    pub(super) fn new(mapping: &'a Mapping, table: &Table, columns: Vec<Column<'a>>, header: String) -> Self {
        Self { mapping, columns, separator: table.separator(), width: table.header().len(), header, open: None }
    }

    pub(super) fn is_between_rows(&self) -> bool {
        self.open.is_none()
    }

    pub(super) fn feed(&mut self, piece: &Piece<'_>, sink: &mut dyn Sink) {
        if !piece.begins_line {
            return;
        }
        let text = piece.text();
        let is_cut = |open: &Open| {
            open.text.len() + text.len() >= LINE_BYTES_MAX || (!self.mapping.is_whole_file && self.is_row(&text))
        };
        if self.open.as_ref().is_some_and(is_cut) {
            self.finish(sink);
        }
        let mut open = match self.open.take() {
            Some(open) => open,
            None if piece.end == End::Limit => return sink.row(piece.line, Entry::bad(too_long(), &text)),
            None if text == self.header => return,
            None if !text.contains('"') => {
                return self.row(piece.line, &text.split(self.separator).collect::<Vec<_>>(), &text, sink);
            }
            None => Open { line: piece.line, text: String::new(), cells: table::Cells::new(self.separator) },
        };
        open.text.extend([&*text, "\n"]);
        match open.cells.add(&text) {
            Ok(true) => self.row(open.line, &open.cells.fields(), &open.text, sink),
            Ok(false) => self.open = Some(open),
            Err(why) => sink.row(open.line, Entry::bad(why, &open.text)),
        }
    }

    pub(super) fn finish(&mut self, sink: &mut dyn Sink) {
        if let Some(open) = self.open.take() {
            sink.row(open.line, Entry::bad(NEVER_CLOSED, &open.text));
        }
    }

    /// Whether a line is a complete row. The row before it was then cut off inside a quoted field.
    fn is_row(&self, text: &str) -> bool {
        let mut cells = table::Cells::new(self.separator);
        text.matches('"').count().is_multiple_of(2) && cells.add(text) == Ok(true) && cells.fields().len() == self.width
    }

    fn row(&self, line: u64, fields: &[impl AsRef<str>], text: &str, sink: &mut dyn Sink) {
        let is_empty = |field: &dyn AsRef<str>| field.as_ref().trim().is_empty();
        if fields.iter().all(|field| is_empty(field)) {
            return;
        }
        // Some programs end each row with a separator.
        if fields.len() < self.width || !fields[self.width..].iter().all(|field| is_empty(field)) {
            return sink.row(line, Entry::bad(table::wrong_width(self.separator, self.width, fields.len()), text));
        }
        let mut cells = Cells::default();
        for column in &self.columns {
            match object::descend(Cell::Text(fields[column.index].as_ref().into()), column.inner) {
                Ok(cell) => cells[column.part as usize] = cell,
                Err(error) => return sink.row(line, Entry::bad(object::why(&error), text)),
            }
        }
        sink.row(line, Entry::new(self.mapping, &cells, || text.to_owned()));
    }
}
