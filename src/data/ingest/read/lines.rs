//! Splits text into lines, and knows the position after each.

use std::{borrow::Cow, io};

use andante_formats::text::{Input, LINE_BYTES_MAX, MARK};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Position;

/// The size of the buffer while no line is longer.
const BUFFER_BYTES: usize = 128 << 10;
/// The opening of a file has at least these lines and bytes. That is more than any title and header.
const OPENING_LINES: u64 = 32;
const OPENING_BYTES: u64 = 4 << 10;

/// What ends a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// `\n`, `\r\n` or `\r`.
    Line,
    /// The line is too long for one piece, and continues in the next.
    Limit,
    /// The input ends without a line end.
    Input,
}

/// A line without its end, or a part of a long line.
#[derive(Debug, Clone)]
pub(super) struct Piece<'a> {
    pub(super) bytes: Cow<'a, [u8]>,
    /// The number of its line, from 1.
    pub(super) line: u64,
    pub(super) begins_line: bool,
    pub(super) end: End,
}

impl Piece<'_> {
    pub(super) fn is_utf8(&self) -> bool {
        str::from_utf8(&self.bytes).is_ok()
    }

    /// Bytes that are not UTF-8 are replaced, so that the reader can still find the row's end and show it.
    pub(super) fn text(&self) -> Cow<'_, str> {
        str::from_utf8(&self.bytes).map_or_else(|_| String::from_utf8_lossy(&self.bytes), Cow::Borrowed)
    }

    pub(super) fn into_owned(self) -> Piece<'static> {
        Piece { bytes: self.bytes.into_owned().into(), ..self }
    }
}

pub(super) enum Next<'a> {
    Piece(Piece<'a>),
    /// The buffer has no further line, so the next call may wait for input.
    Pause,
    End,
}

pub(super) struct Lines<'a> {
    input: Input<'a>,
    buffer: Vec<u8>,
    /// The part of the buffer that was read and not yet returned.
    start: usize,
    end: usize,
    position: Position,
    line_start: Position,
    /// The position before the last piece.
    piece_start: Position,
    has_paused: bool,
    has_ended: bool,
}

impl<'a> Lines<'a> {
    /// `position` is where the input begins.
    pub(super) fn new(input: Input<'a>, position: Position) -> Self {
        let buffer = vec![0; BUFFER_BYTES];
        Self {
            input,
            buffer,
            start: 0,
            end: 0,
            position,
            line_start: position,
            piece_start: position,
            has_paused: true,
            has_ended: false,
        }
    }

    /// The position after the last piece.
    pub(super) fn position(&self) -> Position {
        self.position
    }

    /// The position after the last line end.
    pub(super) fn line_start(&self) -> Position {
        self.line_start
    }

    /// Goes back before the piece that was just returned, which must have begun a line.
    pub(super) fn unread(&mut self) {
        self.start -= (self.position.offset - self.piece_start.offset) as usize;
        self.position = self.piece_start;
        self.line_start = self.piece_start;
    }

    pub(super) fn next(&mut self) -> io::Result<Next<'_>> {
        loop {
            if self.position.after_return && self.start < self.end {
                let skipped = usize::from(self.buffer[self.start] == b'\n');
                self.start += skipped;
                self.position.offset += skipped as u64;
                self.position.after_return = false;
                self.line_start = self.position;
            }
            // A writer that keeps its offset leaves zeros at the start of a file that was truncated.
            if self.buffer[self.start..self.end].first() == Some(&0) && self.position == self.line_start {
                let zeros = self.buffer[self.start..self.end].iter().take_while(|byte| **byte == 0).count();
                self.start += zeros;
                self.position.offset += zeros as u64;
                self.line_start = self.position;
            }
            let waiting = self.end - self.start;
            match memchr::memchr2(b'\n', b'\r', &self.buffer[self.start..self.end]) {
                Some(bytes) => return Ok(self.take(bytes, End::Line)),
                None if waiting > LINE_BYTES_MAX => return Ok(self.take(LINE_BYTES_MAX, End::Limit)),
                None if self.has_ended && waiting > 0 => return Ok(self.take(waiting, End::Input)),
                None if self.has_ended => return Ok(Next::End),
                None if !self.has_paused => {
                    self.has_paused = true;
                    return Ok(Next::Pause);
                }
                None => self.fill()?,
            }
        }
    }

    fn take(&mut self, bytes: usize, end: End) -> Next<'_> {
        let line = self.position.lines + 1;
        let begins_line = self.position == self.line_start;
        self.piece_start = self.position;
        let start = self.start;
        let used = bytes + usize::from(end == End::Line);
        self.start += used;
        self.position.offset += used as u64;
        if bytes > 0 {
            self.position.hash = xxh3_64_with_seed(&self.buffer[start..start + bytes], self.position.hash);
        }
        if end == End::Line {
            if self.position.opening == 0 && line >= OPENING_LINES && self.position.offset >= OPENING_BYTES {
                self.position.opening = self.position.hash;
            }
            self.position.lines = line;
            self.position.after_return = self.buffer[start + bytes] == b'\r';
            self.line_start = self.position;
        }
        let bytes = &self.buffer[start..start + bytes];
        // Joined files have a byte-order mark at the start of a line.
        Next::Piece(Piece { bytes: bytes.strip_prefix(MARK).unwrap_or(bytes).into(), line, begins_line, end })
    }

    fn fill(&mut self) -> io::Result<()> {
        self.buffer.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        if self.end == self.buffer.len() {
            self.buffer.resize(LINE_BYTES_MAX + 1, 0);
        }
        match self.input.read(&mut self.buffer[self.end..]) {
            Ok(bytes) => (self.end, self.has_ended, self.has_paused) = (self.end + bytes, bytes == 0, false),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

pub(super) fn too_long() -> String {
    format!("the row is longer than {LINE_BYTES_MAX} bytes")
}
