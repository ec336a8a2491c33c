//! Recognises JSON, a table or a bare list by its first lines. The name of a file does not matter.

use std::{mem::take, rc::Rc};

use andante_files::{table::TITLE_LINES_MAX, value};

use super::{
    Ending, Sink, Start, Unfinished,
    json::Json,
    lines::{End, Lines, Next, Piece},
    object,
    table::{Header, Rows, is_play, is_value},
    unended,
};
use crate::{
    entry::{Entry, Play, shown},
    mapping::{Mapping, Part},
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
        start: Start<'_>,
        mapping: &'a Mapping,
        sink: Option<&mut dyn Sink>,
    ) -> Result<Self, Unfinished> {
        let mut search = HeaderSearch::default();
        let mut held = Vec::new();
        // A log that was rotated may have no header of its own.
        let earlier = || Self::of_header(start.header?, mapping);
        let mut layout = loop {
            let piece = match lines.next()? {
                Next::Pause => continue,
                Next::End if held.is_empty() => return Ok(Self::Empty),
                Next::End => break earlier().ok_or_else(|| search.failure(mapping))?,
                Next::Piece(piece) if piece.bytes.trim_ascii().is_empty() => continue,
                Next::Piece(piece) => piece.into_owned(),
            };
            let text = piece.text().into_owned();
            if piece.end == End::Input && start.ending == Ending::Open && object::cells(mapping, &text).is_err() {
                return Err(unended());
            }
            let is_first = held.is_empty();
            held.push(piece);
            if is_json(&text) {
                // The reader of rows decides whether a line without an end counts as read.
                if held.pop_if(|piece| piece.begins_line && piece.end == End::Input).is_some() {
                    lines.unread();
                }
                break Self::Json(Json::new(mapping));
            }
            let words = entries(&text);
            if is_first
                && mapping.only_reverses()
                && words.iter().take(2).all(|word| word.parse::<Play>().is_ok())
                && !words.is_empty()
            {
                break Self::List(mapping, String::new());
            }
            // Lines above the header are skipped only if they have no token, because their plays would be lost.
            search.has_passed_plays |= words.iter().any(|word| is_play(word));
            let is_row = search.has_passed_plays || is_first && text.split([',', ';', '\t']).any(is_value);
            if let Some(layout) = is_row.then(earlier).flatten() {
                break layout;
            }
            if let Some(header) = search.look_at(text, mapping)? {
                return Ok(Self::Table(Rows::new(mapping, header)));
            }
            if held.len() == TITLE_LINES_MAX {
                break earlier().ok_or_else(|| search.failure(mapping))?;
            }
        };
        if let Some(sink) = sink {
            held.iter().for_each(|piece| layout.feed(piece, sink));
        }
        Ok(layout)
    }

    /// The table below this header, if the mapping fits it.
    pub(super) fn of_header(text: &str, mapping: &'a Mapping) -> Option<Self> {
        Some(Self::Table(Rows::new(mapping, Header::new(text, mapping)?)))
    }

    /// The header of a table's next rows.
    pub(super) fn header(&self) -> Option<Rc<str>> {
        if let Self::Table(rows) = self { Some(rows.header()) } else { None }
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
    /// Whether a line has had JSON after other text.
    has_prefix: bool,
    /// The start of a header in which a name has a line break.
    open: Option<String>,
    /// The names in the line that looks most like a header.
    widest: Vec<String>,
}

impl HeaderSearch {
    fn look_at<'a>(&mut self, line: String, mapping: &'a Mapping) -> Result<Option<Header<'a>>, Unfinished> {
        self.has_prefix |= line.contains("{\"") && line.trim_end().ends_with('}');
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
        let Some(header) = Header::new(&header, mapping).filter(|_| !self.has_passed_plays) else { return Ok(None) };
        match &header.columns {
            Ok(_) => return Ok(Some(header)),
            Err(why) if header.has_token => return Err(Unfinished::Unreadable(why.clone())),
            Err(_) if header.names.len() > self.widest.len() => self.widest = header.names,
            Err(_) => {}
        }
        Ok(None)
    }

    fn failure(&self, mapping: &Mapping) -> Unfinished {
        let header = format!("a header with the column `{}`", mapping.name(Part::Token));
        let needed = match mapping.only_reverses() {
            true => format!("JSON, one token on each line, or {header} or `{}`", mapping.name(Part::Id)),
            false => format!("JSON, or {header}"),
        };
        Unfinished::Unreadable(match &self.widest[..] {
            _ if self.has_prefix => {
                "its lines have other text before their JSON, as container runtimes and Fluentd write it. Let the log \
                 shipper write only the JSON"
                    .to_owned()
            }
            [] | [_] => format!("the file needs {needed} within its first {TITLE_LINES_MAX} lines"),
            names => format!("the file needs {needed}. Its columns are {}", shown(&names.join(", "))),
        })
    }
}
