//! Reads the rows of a log in constant memory, whatever its format.

pub(crate) mod content;
mod json;
mod layout;
mod lines;
mod object;
mod pages;
mod parquet;
mod table;
#[cfg(test)]
mod tests;

use std::io::{self, Read as _};

use andante_files::text::{self, Input};
use serde::{Deserialize, Serialize};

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
}

/// Takes the rows of a log.
pub(crate) trait Sink {
    /// Takes the row that begins on this line, counted from 1.
    fn row(&mut self, line: u64, entry: Entry);

    /// Learns that it has all rows before a position, and that the reader may now wait for input. Returns whether the
    /// reader should continue.
    fn pause(&mut self, position: Position) -> bool;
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
        match error.kind() {
            io::ErrorKind::InvalidData => Self::Unreadable(error.to_string()),
            io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidInput => {
                Self::Cut(format!("its compressed data is damaged or cut off ({error})"))
            }
            _ => Self::Cut(error.to_string()),
        }
    }
}

/// Reads a file from a position on. Unless it `is_complete`, a last row without a line end is left for later.
pub(crate) fn file(
    content: &Content,
    from: Position,
    is_complete: bool,
    mapping: &Mapping,
    sink: &mut dyn Sink,
) -> Result<(), Unfinished> {
    let (head, input) = text::peek(Box::new(content.reader(0)))?;
    if head == PARQUET {
        return parquet::read(content, from.lines, mapping, sink);
    }
    let mut lines = Lines::new(decoded(input)?, Position::default());
    let mut layout = Layout::detect(&mut lines, is_complete, mapping, (from.offset == 0).then_some(&mut *sink))?;
    if from.offset > 0 {
        let rest: Input<'_> = if text::is_plain(&head) {
            Box::new(content.reader(from.offset))
        } else {
            drop(lines);
            let mut again = decoded(Box::new(content.reader(0)))?;
            io::copy(&mut again.by_ref().take(from.offset), &mut io::sink())?;
            again
        };
        lines = Lines::new(rest, from);
        layout.restart();
    }
    rows(lines, layout, is_complete, sink)
}

/// Reads a stream to its end.
pub(crate) fn stream(input: Input<'_>, mapping: &Mapping, sink: &mut dyn Sink) -> Result<(), Unfinished> {
    let mut lines = Lines::new(decoded(input)?, Position::default());
    let layout = Layout::detect(&mut lines, true, mapping, Some(&mut *sink))?;
    rows(lines, layout, true, sink)
}

/// Plain text is passed on untouched, so that offsets in it are offsets in the file.
fn decoded(input: Input<'_>) -> Result<Input<'_>, Unfinished> {
    let (head, input) = text::peek(input)?;
    let (head, input) = if text::is_plain(&head) { (head, input) } else { text::peek(text::decoded(input)?)? };
    let why = match &head[..] {
        PARQUET => "Parquet is read only from a file that is not compressed as a whole, and not from a pipe",
        b"PARE" => "it is an encrypted Parquet file. Write it without encryption",
        b"Obj\x01" => "it is an Avro file. Write the log as JSON lines, CSV or Parquet",
        [b'O', b'R', b'C', ..b' '] => "it is an ORC file. Write the log as JSON lines, CSV or Parquet",
        _ => return Ok(input),
    };
    Err(Unfinished::Unreadable(why.to_owned()))
}

fn rows(
    mut lines: Lines<'_>,
    mut layout: Layout<'_>,
    is_complete: bool,
    sink: &mut dyn Sink,
) -> Result<(), Unfinished> {
    let mut done = if layout.is_between_rows() { lines.line_start() } else { Position::default() };
    let ended = loop {
        match lines.next() {
            Ok(Next::Piece(piece)) if piece.end == End::Input && layout.take_if_whole(&piece, sink) => {
                done = lines.position();
            }
            Ok(Next::Piece(piece)) if piece.end == End::Input && !is_complete => break Err(unended()),
            Ok(Next::Piece(piece)) => {
                layout.feed(&piece, sink);
                // A line without an end may still grow, and is then read again.
                if piece.end == End::Line && layout.is_between_rows() {
                    done = lines.position();
                }
            }
            Ok(Next::Pause) if sink.pause(done) => {}
            Ok(Next::Pause) => return Err(Unfinished::Stopped),
            Ok(Next::End) if !is_complete && !layout.is_between_rows() => break Err(unended()),
            Ok(Next::End) => {
                layout.finish(sink);
                break Ok(());
            }
            Err(error) => break Err(error.into()),
        }
    };
    sink.pause(done);
    ended
}

fn unended() -> Unfinished {
    Unfinished::Cut("its last row has no end".to_owned())
}
