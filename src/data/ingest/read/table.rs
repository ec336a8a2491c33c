//! Reads the rows of a table below its header, and continues after a broken one.
//!
//! Rows follow RFC 4180, so a quoted field may hold any text. A row with a misplaced quote costs only its first line.

use std::{collections::VecDeque, io::Cursor, mem::take, rc::Rc, slice};

use andante_api::v1::OutcomeKind;
use andante_files::table::{self, Table};
use andante_formats::{
    name::is_same,
    text::{LINE_BYTES_MAX, NOT_UTF8},
};

use super::{
    Sink,
    lines::{End, Piece, too_long},
    object,
};
use crate::{
    entry::{Cell, Cells, Entry, Play, shown},
    mapping::{Column, Field, Mapping, Part, below},
};

const NEVER_CLOSED: &str = "a quote is opened and never closed";
const HOLDS_ROWS: &str = "a quoted field holds what look like further rows, so a quote may be missing";
/// A stray quote holds back at most this many lines of a live log.
const ROW_LINES_MAX: usize = 1_000;

/// A line that names the columns.
pub(super) struct Header<'a> {
    text: Rc<str>,
    separator: char,
    pub(super) names: Vec<String>,
    pub(super) has_token: bool,
    /// The mapped columns, or why the rows cannot be read.
    pub(super) columns: Result<Vec<Column<'a>>, String>,
}

impl<'a> Header<'a> {
    pub(super) fn new(text: &str, mapping: &'a Mapping) -> Option<Self> {
        let table = Table::with_any_names(Box::new(Cursor::new(text.to_owned()))).ok()?;
        let names = table.header().to_vec();
        let found = mapping.columns(table.header());
        let has_token = found.as_ref().err().is_none_or(|missing| missing.part != Part::Token);
        let columns = found.map_err(|field| no_column(field, &names)).and_then(|columns| {
            match columns.iter().find(|column| table.check_unique(column.index).is_err()) {
                Some(column) => Err(format!("the header names `{}` twice", names[column.index])),
                None => Ok(columns),
            }
        });
        Some(Self { text: text.into(), separator: table.separator(), names, has_token, columns })
    }
}

pub(super) fn no_column(field: &Field, names: &[String]) -> String {
    format!("it has no column `{}`. Its columns are {}", field.path, shown(&names.join(", ")))
}

pub(super) struct Rows<'a> {
    mapping: &'a Mapping,
    header: Header<'a>,
    /// The lines of a row whose quoted field goes on, and its fields so far.
    open: Vec<Piece<'static>>,
    open_bytes: usize,
    cells: table::Cells,
    /// The lines that a broken row has given back.
    unread: VecDeque<Piece<'static>>,
}

impl<'a> Rows<'a> {
    pub(super) fn new(mapping: &'a Mapping, header: Header<'a>) -> Self {
        let cells = table::Cells::new(header.separator);
        Self { mapping, header, open: Vec::new(), open_bytes: 0, cells, unread: VecDeque::new() }
    }

    pub(super) fn header(&self) -> Rc<str> {
        Rc::clone(&self.header.text)
    }

    pub(super) fn is_between_rows(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn feed(&mut self, piece: &Piece<'_>, sink: &mut dyn Sink) {
        if piece.end == End::Limit && piece.begins_line {
            self.finish(sink);
            sink.row(piece.line, Entry::bad(too_long(), &piece.text()));
        } else if piece.begins_line {
            self.line(piece, sink);
            self.read_again(sink);
        }
    }

    pub(super) fn finish(&mut self, sink: &mut dyn Sink) {
        while !self.open.is_empty() {
            self.give_up(NEVER_CLOSED, sink);
            self.read_again(sink);
        }
    }

    fn read_again(&mut self, sink: &mut dyn Sink) {
        while let Some(piece) = self.unread.pop_front() {
            self.line(&piece, sink);
        }
    }

    fn line(&mut self, piece: &Piece<'_>, sink: &mut dyn Sink) {
        let text = piece.text();
        let separator = self.header.separator;
        let width = self.header.names.len();
        if self.open.is_empty() {
            if memchr::memchr(b'"', &piece.bytes).is_none() {
                let mut fields = Vec::with_capacity(width);
                fields.extend(text.split(separator));
                return self.row(slice::from_ref(piece), &fields, &text, sink);
            }
            (self.cells, self.open_bytes) = (table::Cells::new(separator), 0);
        }
        self.open.push(piece.clone().into_owned());
        self.open_bytes += text.len();
        match self.cells.add(&text) {
            Ok(true) => self.close(sink),
            Ok(false)
                if self.cells.count() < width
                    && self.open.len() < ROW_LINES_MAX
                    && self.open_bytes < LINE_BYTES_MAX => {}
            Err(why) if self.open.len() == 1 => self.give_up(why, sink),
            Ok(false) | Err(_) => self.give_up(NEVER_CLOSED, sink),
        }
    }

    /// Ends a row whose quotes are all closed.
    fn close(&mut self, sink: &mut dyn Sink) {
        let separator = self.header.separator;
        let width = self.header.names.len();
        let fields = std::mem::replace(&mut self.cells, table::Cells::new(separator)).fields();
        if !self.fits(&fields) && !fields.iter().all(String::is_empty) {
            let why = table::wrong_width(separator, width, fields.len());
            return self.give_up(if self.open.len() == 1 { &why } else { NEVER_CLOSED }, sink);
        }
        let is_doubtful = self.may_hold_rows(&fields);
        // Most programs write text with tabs without any quoting, so the later lines are rows.
        if is_doubtful && separator == '\t' {
            return self.give_up(NEVER_CLOSED, sink);
        }
        let lines = take(&mut self.open);
        let text = lines.iter().map(Piece::text).collect::<Vec<_>>().join("\n");
        match is_doubtful {
            true => sink.row(lines[0].line, Entry::bad(HOLDS_ROWS, &text)),
            false => self.row(&lines, &fields, &text, sink),
        }
    }

    /// Two stray quotes in different rows look like one field. That matters if plays between them would vanish, or if a play
    /// would get the values of another row.
    fn may_hold_rows(&self, fields: &[String]) -> bool {
        let [first, .., last] = &self.open[..] else { return false };
        let Header { separator, columns, .. } = &self.header;
        let is_row = |piece: &Piece<'_>| self.fits(&piece.text().split(*separator).collect::<Vec<_>>());
        let has_play = |text: &str| text.split([*separator, '\n']).any(is_play);
        let is_play_alone = || {
            let text = first.text();
            let alone = self.entry(&text.split(*separator).collect::<Vec<_>>(), false, &text);
            has_play(&text) && !matches!(alone, Entry::Bad(_))
        };
        let matters = |(at, field): (usize, &String)| {
            let mixes = || columns.iter().flatten().any(|column| column.index > at) && is_play_alone();
            field.contains('\n') && (has_play(field) || mixes())
        };
        is_row(last) && fields.iter().enumerate().any(matters)
    }

    /// Rejects the first line of the open row, and gives the other lines back.
    fn give_up(&mut self, why: &str, sink: &mut dyn Sink) {
        for piece in self.open.drain(1..).rev() {
            self.unread.push_front(piece);
        }
        let piece = self.open.remove(0);
        let text = piece.text();
        if !self.adopts(&text, false) {
            sink.row(piece.line, Entry::bad(why, &text));
        }
    }

    /// Some programs end each row with a separator.
    fn fits(&self, fields: &[impl AsRef<str>]) -> bool {
        fields.get(self.header.names.len()..).is_some_and(|more| more.iter().all(is_empty))
    }

    fn row(&mut self, lines: &[Piece<'_>], fields: &[impl AsRef<str>], text: &str, sink: &mut dyn Sink) {
        let token = self.mapping.name(Part::Token);
        let named_at = fields.iter().position(|field| below(token, field.as_ref().trim()).is_some());
        // No title can be in the token's own column.
        let own_at =
            self.header.columns.iter().flatten().find(|column| column.part == Part::Token).map(|column| column.index);
        if fields.iter().all(is_empty) || named_at.is_some() && self.adopts(text, named_at == own_at) {
            return;
        }
        // A row that was cut off may have a title like the token's name. Its own cell for the token is then empty.
        let is_cut =
            fields.len() < self.header.names.len() && own_at.and_then(|at| fields.get(at)).is_some_and(is_empty);
        let may_be_cut = lines[lines.len() - 1].end == End::Input && !self.mapping.is_whole_file;
        let is_utf8 = lines.iter().all(Piece::is_utf8);
        let entry = if is_utf8 { self.entry(fields, may_be_cut, text) } else { Entry::bad(NOT_UTF8, text) };
        match entry {
            Entry::Bad(_) if self.adopts(text, named_at.is_some() && !is_cut) => {}
            entry => sink.row(lines[0].line, entry),
        }
    }

    /// Takes a line as the header from now on, if it `is_no_row` and names the token, or if it has most of the present names
    /// or all the mapped ones. A row whose titles are such names still has a token or a number.
    fn adopts(&mut self, text: &str, is_no_row: bool) -> bool {
        let Header { names, columns, separator, .. } = &self.header;
        let is_new_value = |cell: &str| is_value(cell) && !names.iter().any(|name| is_same(name, cell));
        if text != &*self.header.text && text.split(*separator).any(is_new_value) {
            return false;
        }
        let is_new = |new: &Header<'_>| {
            let is_kept = |old: &&String| !old.is_empty() && new.names.iter().any(|name| is_same(name, old));
            let has_all = |columns: &Vec<Column<'_>>| {
                columns.len() > 1 && columns.iter().all(|column| is_kept(&&names[column.index]))
            };
            is_no_row || 2 * names.iter().filter(is_kept).count() > names.len() || columns.as_ref().is_ok_and(has_all)
        };
        Header::new(text, self.mapping).filter(is_new).map(|new| self.header = new).is_some()
    }

    fn entry(&self, fields: &[impl AsRef<str>], may_be_cut: bool, text: &str) -> Entry {
        let Header { separator, names, columns, .. } = &self.header;
        let columns = match columns {
            Ok(_) if !self.fits(fields) => {
                return Entry::bad(table::wrong_width(*separator, names.len(), fields.len()), text);
            }
            Ok(columns) => columns,
            Err(why) => return Entry::bad(format!("the file has got a new header, and {why}"), text),
        };
        let mut cells = Cells::default();
        for column in columns {
            match object::descend(Cell::Text(fields[column.index].as_ref().into()), column.inner) {
                Ok(cell) => cells[column.part as usize] = cell,
                Err(error) => return Entry::bad(object::why(&error), text),
            }
        }
        let last_column = columns.iter().find(|column| may_be_cut && column.index + 1 == fields.len());
        let is_cut = |cell: &Cell<'_>| cell.text().is_some_and(|word| self.mapping.may_be_cut(&word));
        match (Entry::new(self.mapping, &cells, || text.to_owned()), last_column.map(|column| column.part)) {
            // The play has lasted at least this long. The row is read again if it grows.
            (Entry::Outcome(mut event), Some(Part::Length)) if event.last && event.kind() != OutcomeKind::NotUsed => {
                (event.kind, event.last) = (OutcomeKind::Stream.into(), false);
                Entry::Outcome(event)
            }
            (Entry::Outcome(_) | Entry::Reversal(_), Some(Part::Kind)) if is_cut(&cells[Part::Kind as usize]) => {
                Entry::bad("the row has no line end, so its kind may be cut off", text)
            }
            (entry, _) => entry,
        }
    }
}

fn is_empty(field: &impl AsRef<str>) -> bool {
    field.as_ref().trim().is_empty()
}

/// A long name can be valid base64 too, but it does not begin with a version as a token does.
pub(super) fn is_play(word: &str) -> bool {
    match word.parse() {
        Ok(Play::Token(token)) => token[0] < b'\t',
        other => other.is_ok(),
    }
}

/// Whether a cell shows that its line is a row and no header.
fn is_value(cell: &str) -> bool {
    let cell = cell.trim_matches(['"', ' ']);
    cell.parse::<f64>().is_ok_and(f64::is_finite) || is_play(cell)
}
