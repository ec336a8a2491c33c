//! Recognises JSON, a table or a bare list by its first lines. The name of a file does not matter.

use std::{io::Cursor, mem::take};

use andante_files::{
    table::{TITLE_LINES_MAX, Table, TableError},
    value,
};

use super::{
    Sink, Unfinished,
    json::Json,
    lines::{End, Lines, Next, Piece},
    object,
    table::Rows,
    unended,
};
use crate::{
    entry::{Entry, Play, shown},
    mapping::{Field, Mapping, Part},
};

const LIST_SEPARATORS: [char; 5] = [',', ';', '"', ' ', '\t'];

/// A parser that is fed with lines.
pub(super) enum Layout<'a> {
    Json(Json<'a>),
    Table(Rows<'a>),
    /// Tokens to reverse, without a header. The text is the start of an entry that continues in the next piece.
    List(&'a Mapping, String),
    /// The input has only empty lines.
    Empty,
}

impl<'a> Layout<'a> {
    /// Reads lines until the layout is clear. The rows among them go to the sink, if there is one.
    pub(super) fn detect(
        lines: &mut Lines<'_>,
        is_complete: bool,
        mapping: &'a Mapping,
        sink: Option<&mut dyn Sink>,
    ) -> Result<Self, Unfinished> {
        let (mut search, mut held) = (HeaderSearch::default(), Vec::new());
        let mut layout = loop {
            let piece = match lines.next()? {
                Next::Pause => continue,
                Next::End if held.is_empty() => return Ok(Self::Empty),
                Next::End => return Err(search.failure(mapping)),
                Next::Piece(piece) if piece.bytes.trim_ascii().is_empty() => continue,
                Next::Piece(piece) => piece.into_owned(),
            };
            let text = piece.text().into_owned();
            if piece.end == End::Input && !is_complete && object::cells(mapping, &text).is_err() {
                return Err(unended());
            }
            let is_first = held.is_empty();
            held.push(piece);
            if is_json(&text) {
                break Self::Json(Json::new(mapping));
            }
            let words = entries(&text);
            if is_first
                && mapping.only_reverses()
                && words.iter().take(2).all(|word| is_play(word))
                && !words.is_empty()
            {
                break Self::List(mapping, String::new());
            }
            // Lines above the header are skipped only if they have no token, because their plays would be lost.
            search.has_passed_plays |= words.iter().any(|word| is_play(word));
            if let Some(rows) = search.look_at(text, mapping)? {
                return Ok(Self::Table(rows));
            }
            if held.len() == TITLE_LINES_MAX {
                return Err(search.failure(mapping));
            }
        };
        if let Some(sink) = sink {
            held.iter().for_each(|piece| layout.feed(piece, sink));
        }
        Ok(layout)
    }

    /// Prepares for input that begins between two rows.
    pub(super) fn restart(&mut self) {
        if let Self::Json(json) = self {
            json.restart();
        }
    }

    pub(super) fn is_between_rows(&self) -> bool {
        match self {
            Self::Json(json) => json.is_between_rows(),
            Self::Table(rows) => rows.is_between_rows(),
            Self::List(_, begun) => begun.is_empty(),
            Self::Empty => true,
        }
    }

    /// Takes a line that is certainly a whole row, even if it has no line end.
    pub(super) fn take_if_whole(&self, piece: &Piece<'_>, sink: &mut dyn Sink) -> bool {
        matches!(self, Self::Json(json) if json.take_if_whole(piece, sink))
    }

    pub(super) fn feed(&mut self, piece: &Piece<'_>, sink: &mut dyn Sink) {
        match self {
            Self::Json(json) => json.feed(piece, sink),
            Self::Table(rows) => rows.feed(piece, sink),
            Self::List(mapping, begun) => {
                let mut text = take(begun) + &piece.text();
                if let Some(last) = text.rfind(LIST_SEPARATORS).filter(|_| piece.end == End::Limit) {
                    *begun = text.split_off(last);
                }
                entries(&text).iter().for_each(|entry| sink.row(piece.line, Entry::of_token(mapping, entry)));
            }
            Self::Empty => {}
        }
    }

    pub(super) fn finish(&mut self, sink: &mut dyn Sink) {
        match self {
            Self::Json(json) => json.finish(sink),
            Self::Table(rows) => rows.finish(sink),
            Self::List(..) | Self::Empty => {}
        }
    }
}

fn is_play(word: &str) -> bool {
    word.parse::<Play>().is_ok()
}

fn is_json(line: &str) -> bool {
    let line = line.trim_start_matches(|c: char| c.is_whitespace() || c == '\0');
    let list = line.strip_prefix('[').map(str::trim_start);
    line.starts_with('{') || list.is_some_and(|list| list.is_empty() || list.starts_with(['{', '"', ']']))
}

/// The entries of a list, without the quotation marks that `jq` prints.
fn entries(text: &str) -> Vec<String> {
    value::list(&text.replace(LIST_SEPARATORS, "\n"))
}

#[derive(Default)]
struct HeaderSearch {
    has_passed_plays: bool,
    /// The start of a header in which a name has a line break.
    open: Option<String>,
    /// The names in the line that looks most like a header.
    widest: Vec<String>,
    /// Why a line with the token's column is no header.
    fault: Option<String>,
}

impl HeaderSearch {
    fn look_at<'a>(&mut self, line: String, mapping: &'a Mapping) -> Result<Option<Rows<'a>>, Unfinished> {
        let is_unpaired = line.matches('"').count() % 2 == 1;
        let header = match self.open.take() {
            Some(open) if is_unpaired => open + "\n" + &line,
            Some(open) => {
                self.open = Some(open + "\n" + &line);
                line
            }
            None if is_unpaired => {
                self.open = Some(line.clone());
                line
            }
            None => line,
        };
        if self.has_passed_plays {
            return Ok(None);
        }
        let table = match Table::new(Box::new(Cursor::new(header.clone()))) {
            Ok(table) => table,
            Err(error) => {
                self.fault = match error {
                    TableError::RepeatedColumn { name, .. } => Some(format!("the header names `{name}` twice")),
                    TableError::Io { .. } | TableError::Row { .. } => None,
                };
                return Ok(None);
            }
        };
        match mapping.columns(table.header()) {
            Ok(columns) => return Ok(Some(Rows::new(mapping, &table, columns, header))),
            Err(field) if field.part != Part::Token => return Err(no_column(field, table.header())),
            Err(_) if table.header().len() > self.widest.len() => self.widest = table.header().to_vec(),
            Err(_) => {}
        }
        Ok(None)
    }

    fn failure(self, mapping: &Mapping) -> Unfinished {
        let header = format!("a header with the column `{}`", mapping.name(Part::Token));
        let needed = match mapping.only_reverses() {
            true => format!("JSON, one token on each line, or {header} or `{}`", mapping.name(Part::Id)),
            false => format!("JSON, or {header}"),
        };
        Unfinished::Unreadable(match self.fault {
            Some(why) => why,
            None if self.widest.is_empty() => format!("the file needs {needed}"),
            None => format!("the file needs {needed}. Its columns are {}", shown(&self.widest.join(", "))),
        })
    }
}

pub(super) fn no_column(field: &Field, names: &[String]) -> Unfinished {
    Unfinished::Unreadable(format!("it has no column `{}`. Its columns are {}", field.path, shown(&names.join(", "))))
}
