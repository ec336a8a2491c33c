//! The members of a gzip file. A member never gets to see the header of the next one, because it would take that for more of
//! its own data if it is unfinished.

use std::io::{self, BufRead, ErrorKind, Read};

use flate2::bufread::GzDecoder;

use super::{Parts, Source, Step};

const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];
const HEADER_BYTES: usize = 10;
/// A flush ends with an empty block.
const FLUSH: u32 = 0x0000_ffff;
/// This much must decode after what looks like a header.
const TRIAL_BYTES: u64 = 4 << 10;

pub(super) struct Members<'a>(Option<GzDecoder<Member<'a>>>, Option<Source<'a>>);

impl<'a> Members<'a> {
    pub(super) fn new(source: Source<'a>) -> Self {
        Self(None, Some(source))
    }
}

impl Parts for Members<'_> {
    fn begin(&mut self) -> io::Result<Option<u64>> {
        let Self(decoder, idle) = self;
        *idle = decoder.take().map(|decoder| decoder.into_inner().source).or(idle.take());
        let offset = idle.as_mut().map(Source::after_zeros).transpose()?.flatten();
        let member = |source| Member { source, own_bytes: 1, last_bytes: u32::MAX, has_failed: false };
        *decoder = idle.take_if(|_| offset.is_some()).map(member).map(GzDecoder::new);
        Ok(offset)
    }

    fn step(&mut self, buffer: &mut [u8]) -> io::Result<Step> {
        let Some(decoder) = &mut self.0 else { return Ok(Step::Finished) };
        Ok(match decoder.read(buffer) {
            Ok(0) => Step::Finished,
            Ok(count) => Step::Bytes(count),
            Err(error) if decoder.get_ref().has_failed => return Err(error),
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => Step::Damaged,
            Err(_) if decoder.get_ref().last_bytes == FLUSH => Step::Flushed,
            Err(_) => Step::Cut,
        })
    }
}

/// The input up to the next header.
struct Member<'a> {
    source: Source<'a>,
    /// So many of the next bytes are known to come before that header.
    own_bytes: usize,
    last_bytes: u32,
    /// Whether the input itself has failed.
    has_failed: bool,
}

impl Member<'_> {
    fn look_ahead(&mut self) -> io::Result<usize> {
        let bytes = self.source.at_least(1)?;
        let may_begin = |at: &usize| MAGIC.iter().zip(&bytes[*at..]).all(|(magic, byte)| magic == byte);
        Ok(match memchr::memchr_iter(MAGIC[0], bytes).find(may_begin) {
            None => bytes.len(),
            Some(0) => usize::from(!is_start(self.source.at_least(HEADER_BYTES)?)),
            Some(at) => at,
        })
    }
}

/// Whether a member begins here. In compressed data, that seems so far less than once in a terabyte.
fn is_start(bytes: &[u8]) -> bool {
    let decodes = || {
        let decoded = io::copy(&mut GzDecoder::new(bytes).take(TRIAL_BYTES), &mut io::sink());
        decoded.err().is_none_or(|error| error.kind() == ErrorKind::UnexpectedEof)
    };
    matches!(bytes, [0x1f, 0x8b, 8, 0 | 8, _, _, _, _, 0 | 2 | 4, 0..=19 | 255, ..]) && decodes()
}

impl BufRead for Member<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.own_bytes == 0 {
            self.own_bytes = self.look_ahead().inspect_err(|_| self.has_failed = true)?;
        }
        Ok(&self.source.buffer[self.source.start..][..self.own_bytes])
    }

    fn consume(&mut self, count: usize) {
        let latest = &self.source.buffer[self.source.start..][count.saturating_sub(4)..count];
        self.last_bytes = latest.iter().fold(self.last_bytes, |earlier, byte| earlier << 8 | u32::from(*byte));
        self.own_bytes -= count;
        self.source.consume(count);
    }
}

impl Read for Member<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
