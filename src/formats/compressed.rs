//! Decompresses gzip and Zstandard.

use std::io::{self, ErrorKind, Read};

use flate2::read::MultiGzDecoder;

/// A stream of bytes.
pub type Input<'a> = Box<dyn Read + Send + 'a>;

/// A way to compress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// RFC 1952.
    Gzip,
    /// RFC 8878. The decoder keeps a window of at most 128 MiB in memory.
    Zstandard,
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

    /// The content of an input. Reading it fails if the input is cut off or damaged.
    ///
    /// # Errors
    /// The decoder gets no memory.
    pub fn decode(self, input: Input<'_>) -> io::Result<Input<'_>> {
        let named = match self {
            Self::Gzip => Named { name: "gzip", decoder: Box::new(MultiGzDecoder::new(input)) },
            Self::Zstandard => Named { name: "Zstandard", decoder: Box::new(zstd::Decoder::new(input)?) },
        };
        Ok(Box::new(named))
    }
}

/// Adds the format to a decoder's errors, which are as short as "incomplete frame".
struct Named<'a> {
    name: &'static str,
    decoder: Input<'a>,
}

impl Read for Named<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.decoder.read(buffer).map_err(|error| {
            let why = match error.kind() {
                ErrorKind::UnexpectedEof => format!("its {} data is cut off", self.name),
                _ => format!("its {} data is damaged or cannot be decompressed ({error})", self.name),
            };
            io::Error::new(error.kind(), why)
        })
    }
}
