//! Finds the rows in JSON: one object on each line, objects over several lines, or a list of them.
//!
//! A broken row must not take good ones with it. A row therefore also ends where its text shows that it was cut off,
//! which is at a line end inside a string, and before a line that cannot continue it.

use andante_files::{name::is_same, text::LINE_BYTES_MAX};

use super::{
    Sink,
    lines::{End, Piece, too_long},
    object,
};
use crate::{
    entry::{Entry, shown},
    mapping::Mapping,
};

/// The keys under which the API's requests have their lists.
const REQUEST_LISTS: [&str; 3] = ["events", "tokens", "placement_ids"];
/// Lists are opened to this depth, which is enough for a list of requests.
const LISTS_MAX: usize = 3;

pub(super) struct Json<'a> {
    mapping: &'a Mapping,
    /// The lists that are open around the next row.
    lists: Vec<List>,
    row: Option<Row>,
    /// The spaces at the start of the current line.
    indent: usize,
}

struct List {
    line: u64,
    /// Whether it is a member of a request, whose other members follow it.
    is_in_request: bool,
}

/// A row whose end has not been found yet.
#[derive(Default)]
struct Row {
    line: u64,
    indent: usize,
    text: Vec<u8>,
    depth: u32,
    in_string: bool,
    is_escaped: bool,
    /// It begins as no row does, and lasts until the end of its line.
    is_rubbish: bool,
    /// It is the rest of a request after its list.
    is_rest: bool,
}

impl<'a> Json<'a> {
    pub(super) fn new(mapping: &'a Mapping) -> Self {
        Self { mapping, lists: Vec::new(), row: None, indent: 0 }
    }

    pub(super) fn restart(&mut self) {
        *self = Self::new(self.mapping);
    }

    pub(super) fn is_between_rows(&self) -> bool {
        self.row.is_none() && self.lists.is_empty()
    }

    /// Takes a line if it is exactly one object. Nearly all lines of a log take this quick path.
    pub(super) fn take_if_whole(&self, piece: &Piece<'_>, sink: &mut dyn Sink) -> bool {
        if !self.is_between_rows() || !piece.begins_line || piece.end == End::Limit {
            return false;
        }
        let text = piece.text();
        let Ok(entry) = object::entry(self.mapping, &text) else { return false };
        let may_be_request = self.mapping.is_whole_file && matches!(entry, Entry::NoToken { .. } | Entry::Bad(_));
        if !may_be_request {
            sink.row(piece.line, entry);
        }
        !may_be_request
    }

    pub(super) fn feed(&mut self, piece: &Piece<'_>, sink: &mut dyn Sink) {
        if piece.begins_line {
            self.indent = piece.bytes.len() - piece.bytes.trim_ascii_start().len();
            let is_new_row = |row: &Row| {
                let first = piece.bytes.get(self.indent);
                self.indent <= row.indent && first.is_some_and(|first| !b"\"}],".contains(first))
            };
            if !self.mapping.is_whole_file && self.row.as_ref().is_some_and(is_new_row) {
                self.end_row(sink);
            }
        }
        if self.take_if_whole(piece, sink) {
            return;
        }
        for &byte in piece.bytes.iter() {
            match self.row {
                Some(_) => self.continue_row(byte, piece.line, sink),
                None => self.between_rows(byte, piece.line),
            }
        }
        match &mut self.row {
            Some(_) if piece.end == End::Limit => {}
            Some(row) if row.in_string || row.is_rubbish => self.end_row(sink),
            Some(row) => row.push(b'\n'),
            None => {}
        }
    }

    pub(super) fn finish(&mut self, sink: &mut dyn Sink) {
        if self.row.is_some() {
            self.end_row(sink);
        } else if let Some(list) = self.lists.first() {
            sink.row(list.line, Entry::bad("the list is never closed, so the file may be cut off", "["));
        }
        self.lists.clear();
    }

    fn between_rows(&mut self, byte: u8, line: u64) {
        let indent = self.indent;
        let begun = || Row { line, indent, text: vec![byte], ..Row::default() };
        self.row = match byte {
            // A file system can leave zeros where a writer has crashed.
            b' ' | b'\t' | b',' | 0 => None,
            b'[' if self.lists.is_empty() => {
                self.lists.push(List { line, is_in_request: false });
                None
            }
            b']' if !self.lists.is_empty() => {
                let rest = || Row { text: b"{\"list\":null".to_vec(), depth: 1, is_rest: true, ..begun() };
                self.lists.pop().is_some_and(|list| list.is_in_request).then(rest)
            }
            b'{' => Some(Row { depth: 1, ..begun() }),
            b'"' if self.mapping.only_reverses() && !self.lists.is_empty() => Some(Row { in_string: true, ..begun() }),
            _ => {
                // A line such as `[INFO] started` has opened no list.
                self.lists.pop_if(|list| list.line == line);
                Some(Row { is_rubbish: true, ..begun() })
            }
        };
    }

    fn continue_row(&mut self, byte: u8, line: u64, sink: &mut dyn Sink) {
        let Some(row) = &mut self.row else { return };
        match byte {
            _ if row.is_rubbish => return row.push(byte),
            _ if row.is_escaped => row.is_escaped = false,
            b'\\' if row.in_string => row.is_escaped = true,
            b'"' => row.in_string = !row.in_string,
            _ if row.in_string => {}
            b'[' if self.lists.len() < LISTS_MAX && row.is_at_list_of_request(self.mapping) => {
                self.lists.push(List { line, is_in_request: true });
                self.row = None;
                return;
            }
            b'{' | b'[' => row.depth = row.depth.saturating_add(1),
            b'}' | b']' => row.depth -= 1,
            _ => {}
        }
        row.push(byte);
        if row.depth == 0 && !row.in_string {
            self.end_row(sink);
        }
    }

    fn end_row(&mut self, sink: &mut dyn Sink) {
        let Some(row) = self.row.take() else { return };
        let text = String::from_utf8_lossy(&row.text);
        let read = if row.text.len() > LINE_BYTES_MAX {
            Ok(Entry::bad(too_long(), &text))
        } else if row.is_rubbish {
            Ok(Entry::bad(format!("expected a JSON object {{…}}, got {}", shown(&text)), &text))
        } else if text.starts_with('"') {
            serde_json::from_str::<String>(&text).map(|token| Entry::of_token(self.mapping, &token))
        } else {
            object::entry(self.mapping, &text)
        };
        match read {
            Ok(Entry::NoToken { .. }) if row.is_rest => {}
            Ok(entry) => sink.row(row.line, entry),
            Err(error) => sink.row(row.line, Entry::bad(object::why(&error), &text)),
        }
    }
}

impl Row {
    fn push(&mut self, byte: u8) {
        if self.text.len() <= LINE_BYTES_MAX {
            self.text.push(byte);
        }
    }

    /// Whether the next value is the list of a request of Report or Reverse. In a log, such a key is an ordinary field.
    fn is_at_list_of_request(&self, mapping: &Mapping) -> bool {
        if !mapping.is_whole_file || self.depth != 1 || self.is_rest {
            return false;
        }
        let key =
            self.text.trim_ascii_end().strip_suffix(b":").and_then(|key| key.trim_ascii_end().strip_suffix(b"\""));
        let key = key.and_then(|key| key.rsplit(|byte| *byte == b'"').next()).unwrap_or_default();
        let has_no_token = || {
            let closed = format!("{}null}}", String::from_utf8_lossy(&self.text));
            let entry = object::cells(mapping, &closed).map(|cells| Entry::new(mapping, &cells, String::new));
            matches!(entry, Ok(Entry::NoToken { .. }))
        };
        REQUEST_LISTS.iter().any(|list| is_same(list, &String::from_utf8_lossy(key))) && has_no_token()
    }
}
