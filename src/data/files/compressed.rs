//! Decompresses gzip and Zstandard, also as writers of logs leave them.
//!
//! A file consists of *parts*, which gzip calls members and Zstandard frames. A writer that is killed leaves its part
//! unfinished, and begins another one when it starts again. Everything that can be decoded is passed on. If a line was lost
//! in that way, the reader fails at the end of the input.

mod gzip;
#[cfg(test)]
mod tests;
mod zstd;

use std::io::{self, BufRead, ErrorKind, Read};

use crate::text::Input;

const READ_BYTES: usize = 64 << 10;
/// It ends a line that was cut off, so that the line's last value cannot be taken for a whole one.
const CUT_MARK: &[u8] = "\u{fffd}\n".as_bytes();

/// A way to compress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// RFC 1952.
    Gzip,
    /// RFC 8878.
    Zstandard,
}

/// The content of an error for a part that has wrong bytes, so that nothing decoded from it can be trusted.
#[derive(Debug, thiserror::Error)]
#[error("its {name} data is damaged")]
struct Damage {
    name: &'static str,
    /// The bytes of the input before that part.
    intact_bytes: u64,
}

impl Compression {
    /// The compression of a file with these first bytes.
    pub fn of(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstandard),
            _ => None,
        }
    }

    /// The content of an input. A cut gives an error of the kind `UnexpectedEof`, and damage one of the kind `InvalidInput`.
    pub fn decode<'a>(self, input: Input<'a>) -> Input<'a> {
        let source = Source { input, buffer: Vec::new(), start: 0, offset: 0 };
        let (parts, name): (Box<dyn Parts + 'a>, _) = match self {
            Self::Gzip => (Box::new(gzip::Members::new(source)), "gzip"),
            Self::Zstandard => (Box::new(zstd::Frames::new(source)), "Zstandard"),
        };
        Box::new(Decoder { parts, name, begun_at: None, last_byte: b'\n', is_cut: false, mark: &[] })
    }

    /// Decodes an input only to verify it. If a part is damaged, returns the number of bytes before it.
    pub fn find_damage(self, input: Input<'_>) -> Option<u64> {
        let error = io::copy(&mut self.decode(input), &mut io::sink()).err()?;
        Some(error.get_ref()?.downcast_ref::<Damage>()?.intact_bytes)
    }
}

/// What reading a part has brought.
enum Step {
    Bytes(usize),
    Finished,
    /// The part is unfinished, but its writer has flushed all that it had.
    Flushed,
    Cut,
    Damaged,
}

/// The decoder of one format.
trait Parts: Send {
    /// Begins the next part, and returns its offset. There is none at the end of the input.
    fn begin(&mut self) -> io::Result<Option<u64>>;

    fn step(&mut self, buffer: &mut [u8]) -> io::Result<Step>;
}

struct Decoder<'a> {
    parts: Box<dyn Parts + 'a>,
    name: &'static str,
    /// The offset of the present part.
    begun_at: Option<u64>,
    last_byte: u8,
    is_cut: bool,
    /// What is left to pass on of [`CUT_MARK`].
    mark: &'static [u8],
}

impl Read for Decoder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.mark.is_empty() && !buffer.is_empty() {
            let Some(intact_bytes) = self.begun_at else {
                self.begun_at = self.parts.begin()?;
                match self.begun_at {
                    None if self.is_cut => {
                        return Err(io::Error::new(
                            ErrorKind::UnexpectedEof,
                            format!("its {} data is cut off", self.name),
                        ));
                    }
                    None => return Ok(0),
                    Some(_) if self.is_cut && self.last_byte != b'\n' => {
                        (self.mark, self.last_byte) = (CUT_MARK, b'\n')
                    }
                    Some(_) => {}
                }
                continue;
            };
            match self.parts.step(buffer)? {
                Step::Bytes(count) => {
                    self.last_byte = buffer[count - 1];
                    return Ok(count);
                }
                Step::Finished => {}
                Step::Flushed => self.is_cut |= self.last_byte != b'\n',
                Step::Cut => self.is_cut = true,
                Step::Damaged => {
                    return Err(io::Error::new(ErrorKind::InvalidInput, Damage { name: self.name, intact_bytes }));
                }
            }
            self.begun_at = None;
        }
        self.mark.read(buffer)
    }
}

/// An input in which a decoder can look ahead.
struct Source<'a> {
    input: Input<'a>,
    buffer: Vec<u8>,
    start: usize,
    /// The bytes that were consumed.
    offset: u64,
}

impl Source<'_> {
    /// The next bytes. There are fewer than `count` only at the end of the input.
    fn at_least(&mut self, count: usize) -> io::Result<&[u8]> {
        while self.buffer.len() - self.start < count {
            self.buffer.drain(..std::mem::take(&mut self.start));
            let filled = self.buffer.len();
            self.buffer.resize(filled + READ_BYTES, 0);
            let read = self.input.read(&mut self.buffer[filled..]);
            self.buffer.truncate(filled + *read.as_ref().unwrap_or(&0));
            match read {
                Ok(0) => break,
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(&self.buffer[self.start..])
    }

    /// Skips the zeros with which file systems and tapes pad a file. Returns the offset of what follows, if anything does.
    fn after_zeros(&mut self) -> io::Result<Option<u64>> {
        loop {
            let bytes = self.at_least(1)?;
            match bytes.iter().take_while(|byte| **byte == 0).count() {
                0 => return Ok((!bytes.is_empty()).then_some(self.offset)),
                zeros => self.consume(zeros),
            }
        }
    }
}

impl BufRead for Source<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.at_least(1)
    }

    fn consume(&mut self, count: usize) {
        self.start += count;
        self.offset += count as u64;
    }
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
