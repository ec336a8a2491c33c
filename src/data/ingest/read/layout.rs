//! Recognises JSON, a table or a bare list by its first lines. The name of a file does not matter.

use std::{mem::take, rc::Rc};

use andante_files::table::TITLE_LINES_MAX;
use andante_formats::{text, value};

use super::{
    Ending, Sink, Unfinished, json,
    lines::{End, Lines, Next, Piece},
    object,
    table::{Header, Rows, is_play},
    unended,
};
use crate::{
    entry::{Entry, Play, shown},
    mapping::{Mapping, Part},
};

const LIST_SEPARATORS: [char; 5] = [',', ';', '"', ' ', '\t'];

/// How the rows of a log are written.
pub(super) enum Layout<'a> {
    JsonLines(&'a Mapping),
    /// JSON that is read as a whole, and not fed with lines.
    Document(&'a Mapping),
    Table(Rows<'a>),
    /// Tokens to reverse, without a header. The text is the start of an entry that continues in the next piece.
    List(&'a Mapping, String),
    /// The input has only empty lines.
    Empty,
}

impl<'a> Layout<'a> {
    /// Reads the lines before the first row. Those above JSON are broken rows, and go to the sink if there is one.
    pub(super) fn detect(
        lines: &mut Lines<'_>,
        ending: Ending,
        mapping: &'a Mapping,
        sink: Option<&mut dyn Sink>,
    ) -> Result<Self, Unfinished> {
        let mut search = HeaderSearch::default();
        let mut above = Vec::new();
        while above.len() < TITLE_LINES_MAX {
            let piece = match lines.next()? {
                Next::Pause => continue,
                Next::End if above.is_empty() => return Ok(Self::Empty),
                Next::End => break,
                Next::Piece(piece) if piece.bytes.trim_ascii().is_empty() => continue,
                Next::Piece(piece) => piece.into_owned(),
            };
            let text = piece.text();
            if piece.begins_line && is_json(&text) {
                lines.unread();
                if let Some(sink) = sink {
                    for piece in &above {
                        json::line(mapping, piece, sink);
                    }
                }
                if mapping.is_whole_file || text.trim_start().starts_with('[') {
                    return Ok(Self::Document(mapping));
                }
                if text.trim() == "{" && piece.end == End::Line {
                    let why = "an object spans several lines. Write each on one line, as `jq -c` does";
                    return Err(Unfinished::Unreadable(format!("line {}: {why}", piece.line)));
                }
                return Ok(Self::JsonLines(mapping));
            }
            if piece.end == End::Input && ending == Ending::Open {
                return Err(unended());
            }
            let words = entries(&text);
            let is_list = !words.is_empty() && words.iter().take(2).all(|word| word.parse::<Play>().is_ok());
            if is_list && piece.begins_line && above.is_empty() && mapping.only_reverses() {
                lines.unread();
                return Ok(Self::List(mapping, String::new()));
            }
            // Lines above the header are skipped only if they have no token, because their plays would be lost.
            search.has_passed_plays |= words.iter().any(|word| is_play(word));
            if search.not_text.is_none() {
                search.not_text = text::checked(piece.bytes.to_vec(), piece.line).err();
            }
            if let Some(header) = search.look_at(text.into_owned(), mapping)? {
                return Ok(Self::Table(Rows::new(mapping, header)));
            }
            above.push(piece);
        }
        Err(search.failure(mapping))
    }

    /// The table below this header, if the mapping fits it.
    pub(super) fn of_header(text: &str, mapping: &'a Mapping) -> Option<Self> {
        Some(Self::Table(Rows::new(mapping, Header::new(text, mapping)?)))
    }

    /// The header of a table's next rows.
    pub(super) fn header(&self) -> Option<Rc<str>> {
        if let Self::Table(rows) = self { Some(rows.header()) } else { None }
    }

    pub(super) fn is_between_rows(&self) -> bool {
        match self {
            Self::Table(rows) => rows.is_between_rows(),
            Self::List(_, begun) => begun.is_empty(),
            Self::JsonLines(_) | Self::Document(_) | Self::Empty => true,
        }
    }

    /// Whether a line is certainly a whole row, even if it has no line end.
    pub(super) fn is_whole(&self, piece: &Piece<'_>) -> bool {
        matches!(self, Self::JsonLines(_)) && piece.begins_line && object::is_whole(&piece.text())
    }

    pub(super) fn feed(&mut self, piece: &Piece<'_>, sink: &mut dyn Sink) {
        match self {
            Self::JsonLines(mapping) => json::line(mapping, piece, sink),
            Self::Table(rows) => rows.feed(piece, sink),
            Self::List(mapping, begun) => {
                let mut text = take(begun) + &piece.text();
                if let Some(last) = text.rfind(LIST_SEPARATORS).filter(|_| piece.end == End::Limit) {
                    *begun = text.split_off(last);
                }
                entries(&text).iter().for_each(|entry| sink.row(piece.line, Entry::of_token(mapping, entry)));
            }
            Self::Document(_) | Self::Empty => {}
        }
    }

    pub(super) fn finish(&mut self, sink: &mut dyn Sink) {
        if let Self::Table(rows) = self {
            rows.finish(sink);
        }
    }
}

fn is_json(line: &str) -> bool {
    // UTF-16 without a byte-order mark can begin as JSON does.
    if line.contains('\0') {
        return false;
    }
    let line = line.trim_start();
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
    /// The message for the first line that is not UTF-8.
    not_text: Option<String>,
    /// Whether a line has had JSON after other text.
    has_prefix: bool,
    /// The start of a header in which a name has a line break.
    open: Option<String>,
    /// The names in the line that looks most like a header.
    widest: Vec<String>,
}

impl HeaderSearch {
    fn look_at<'a>(&mut self, line: String, mapping: &'a Mapping) -> Result<Option<Header<'a>>, Unfinished> {
        if self.not_text.is_some() {
            return Ok(None);
        }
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

    fn failure(self, mapping: &Mapping) -> Unfinished {
        if let Some(why) = self.not_text {
            return Unfinished::Unreadable(why);
        }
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
