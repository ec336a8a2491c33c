//! Reads the rows of a log in bounded memory, whatever its format.

mod arrow;
pub(crate) mod content;
mod json;
mod layout;
mod lines;
mod object;
mod pages;
mod parquet;
pub(crate) mod parquet_table;
mod table;
#[cfg(test)]
mod tests;

use std::io::{self, Read as _};

use andante_formats::{
    compressed::Compression,
    text::{self, Input},
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use self::{
    content::Content,
    layout::Layout,
    lines::{End, Lines, Next},
};
use crate::{entry::Entry, mapping::Mapping};

pub(crate) const PARQUET: &[u8] = b"PAR1";

/// A place between two rows, at which a reader can continue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The bytes of decoded text before it. It is 0 in a Parquet file.
    pub(crate) offset: u64,
    /// The line ends before it, or the rows of a Parquet file.
    pub(crate) lines: u64,
    /// Whether it follows a `\r`, so that a `\n` after it ends no further line.
    pub(crate) after_return: bool,
    /// A hash of all lines before it, by which a copy is recognised. It is 0 in Parquet and in the state of version 0.5.
    #[serde(default)]
    pub(crate) hash: u64,
    /// That hash at the end of the file's first few kilobytes, or 0 before that place.
    #[serde(default)]
    pub(crate) opening: u64,
}

impl Position {
    /// The same lines mean something else in another partition.
    fn start(mapping: &Mapping) -> Self {
        Self { hash: xxh3_64(&serde_json::to_vec(&mapping.partitions).expect("they are JSON")), ..Self::default() }
    }
}

/// Where and how a reader begins.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Start<'a> {
    pub(crate) position: Position,
    /// The table's header at that position. It does not apply at the start of a file, which needs its own header.
    pub(crate) header: Option<&'a str>,
    pub(crate) ending: Ending,
}

/// Whether more may follow the end of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Ending {
    /// A writer is at work, so a last row without a line end is left for later.
    Open,
    /// The file has not changed for a while, or cannot change.
    #[default]
    Final,
}

/// Takes the rows of a log.
pub(crate) trait Sink {
    /// Takes the row that begins on this line, counted from 1.
    fn row(&mut self, line: u64, entry: Entry);

    /// Learns that it has all rows before a position, which header applies there, and that the reader may now wait for
    /// input. Returns whether the reader should continue.
    fn pause(&mut self, position: Position, header: Option<&str>) -> bool;
}

/// Why a reader has not reached the end of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Unfinished {
    /// The sink has asked for it.
    Stopped,
    /// The file ends too early or is damaged. Its writer may not have finished it yet.
    Cut(String),
    /// The file is not a log, or does not fit the mapping.
    Unreadable(String),
}

impl From<io::Error> for Unfinished {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            Self::Unreadable(error.to_string())
        } else {
            Self::Cut(error.to_string())
        }
    }
}

/// Reads the rows of a file.
pub(crate) fn file(
    content: &Content,
    start: Start<'_>,
    mapping: &Mapping,
    sink: &mut dyn Sink,
) -> Result<(), Unfinished> {
    let head = text::peek(Box::new(content.reader(0)))?.0;
    if head == PARQUET {
        return parquet::read(content, start.position.lines, mapping, sink);
    }
    // A checksum follows its rows, and a damaged row must not bill. Damage can also look like a cut.
    if let Some(compression) = Compression::of(&head)
        && let Err(error) = io::copy(&mut compression.decode(Box::new(content.reader(0)))?, &mut io::sink())
    {
        return Err(Unfinished::Cut(format!("{error}, so it was not read")));
    }
    let open = || decoded(Box::new(content.reader(0)));
    let Start { position: from, header, ending } = start;
    if from.offset == 0 {
        let mut lines = Lines::new(open()?, Position::start(mapping));
        let layout = Layout::detect(&mut lines, ending, mapping, Some(&mut *sink))?;
        return rows(lines, layout, ending, sink);
    }
    let layout = match header.and_then(|header| Layout::of_header(header, mapping)) {
        Some(layout) => layout,
        None => Layout::detect(&mut Lines::new(open()?, Position::default()), ending, mapping, None)?,
    };
    let rest: Input<'_> = if text::is_plain(&head) {
        Box::new(content.reader(from.offset))
    } else {
        let mut again = open()?;
        io::copy(&mut again.by_ref().take(from.offset), &mut io::sink())?;
        again
    };
    rows(Lines::new(rest, from), layout, ending, sink)
}

/// Passes the position after each line of a file to `goes_on`, until that returns false. Returns whether it did.
pub(crate) fn positions(content: &Content, mapping: &Mapping, mut goes_on: impl FnMut(Position) -> bool) -> bool {
    let Ok(input) = decoded(Box::new(content.reader(0))) else { return false };
    let mut lines = Lines::new(input, Position::start(mapping));
    loop {
        match lines.next() {
            Ok(Next::Piece(_)) => {}
            Ok(Next::Pause) => continue,
            Ok(Next::End) | Err(_) => return false,
        }
        if !goes_on(lines.position()) {
            return true;
        }
    }
}

/// Reads a stream to its end.
pub(crate) fn stream(input: Input<'_>, mapping: &Mapping, sink: &mut dyn Sink) -> Result<(), Unfinished> {
    let mut lines = Lines::new(decoded(input)?, Position::default());
    let layout = Layout::detect(&mut lines, Ending::Final, mapping, Some(&mut *sink))?;
    rows(lines, layout, Ending::Final, sink)
}

fn decoded(input: Input<'_>) -> Result<Input<'_>, Unfinished> {
    let (head, input) = text::peek(text::decoded(input)?)?;
    let why = match &head[..] {
        PARQUET => "Parquet is read only from a file that is not compressed as a whole, and not from a pipe",
        b"PARE" => "it is an encrypted Parquet file. Write it without encryption",
        b"Obj\x01" => "it is an Avro file. Write the log as JSON lines, CSV or Parquet",
        [b'O', b'R', b'C', ..b' '] => "it is an ORC file. Write the log as JSON lines, CSV or Parquet",
        _ => return Ok(input),
    };
    Err(Unfinished::Unreadable(why.to_owned()))
}

fn rows(mut lines: Lines<'_>, mut layout: Layout<'_>, ending: Ending, sink: &mut dyn Sink) -> Result<(), Unfinished> {
    if let Layout::Document(mapping) = layout {
        return json::document(mapping, lines, sink);
    }
    let mut done = lines.line_start();
    let mut header = layout.header();
    if !sink.pause(done, header.as_deref()) {
        return Err(Unfinished::Stopped);
    }
    let ended = loop {
        match lines.next() {
            Ok(Next::Piece(piece)) if piece.end == End::Input && layout.is_whole(&piece) => {
                layout.feed(&piece, sink);
                done = lines.position();
            }
            Ok(Next::Piece(piece)) if piece.end == End::Input && ending == Ending::Open => break Err(unended()),
            Ok(Next::Piece(piece)) => {
                layout.feed(&piece, sink);
                // A line without an end may still grow, and is then read again.
                if piece.end == End::Line && layout.is_between_rows() {
                    (done, header) = (lines.position(), layout.header());
                }
            }
            Ok(Next::Pause) if sink.pause(done, header.as_deref()) => {}
            Ok(Next::Pause) => return Err(Unfinished::Stopped),
            Ok(Next::End) if ending == Ending::Open && !layout.is_between_rows() => break Err(unended()),
            Ok(Next::End) => {
                layout.finish(sink);
                break Ok(());
            }
            Err(error) => {
                if ending != Ending::Open {
                    layout.finish(sink);
                }
                break Err(error.into());
            }
        }
    };
    sink.pause(done, header.as_deref());
    ended
}

fn unended() -> Unfinished {
    Unfinished::Cut("its last row has no end".to_owned())
}
