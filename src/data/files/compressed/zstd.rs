//! The frames of a Zstandard file. The library gets one whole block at a time.

use std::io::{self, BufRead as _, Read as _};

use ruzstd::decoding::{
    BlockDecodingStrategy, FrameDecoder,
    errors::{FrameDecoderError, ReadFrameHeaderError},
};

use super::{Parts, Source, Step};

/// The decoder keeps a window of this size in memory. It is enough for the levels up to 20.
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// No block begins like this, because it would be too large.
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const FRAME_HEADER_BYTES_MAX: usize = 18;
const BLOCK_HEADER_BYTES: usize = 3;
const BLOCK_BYTES_MAX: usize = 128 << 10;
const CHECKSUM_BYTES: usize = 4;
/// An empty last block and any checksum. The library holds a window of content back until it gets such a block.
const CLOSING: [u8; 7] = [1, 0, 0, 0, 0, 0, 0];

pub(super) struct Frames<'a> {
    source: Source<'a>,
    frame: FrameDecoder,
    has_checksum: bool,
    /// How the frame ends, unless it has its last block.
    end: Option<Step>,
}

impl<'a> Frames<'a> {
    pub(super) fn new(source: Source<'a>) -> Self {
        let mut frame = FrameDecoder::new();
        frame.set_max_window_size(WINDOW_BYTES_MAX);
        Self { source, frame, has_checksum: false, end: None }
    }

    /// Decodes the next block, or returns how the frame ends without it.
    fn next_block(&mut self) -> io::Result<Option<Step>> {
        let header = match *self.source.at_least(BLOCK_HEADER_BYTES)? {
            [] | [0x28, 0xb5, 0x2f, ..] => return Ok(Some(Step::Flushed)),
            [low, middle, high, ..] => u32::from_le_bytes([low, middle, high, 0]) as usize,
            _ => 0,
        };
        let is_last = header & 1 == 1;
        let is_raw = header & 6 == 0;
        let is_run = header & 6 == 2;
        let body_bytes = if is_run { 1 } else { (header >> 3).min(BLOCK_BYTES_MAX) };
        let size = BLOCK_HEADER_BYTES + body_bytes + if is_last && self.has_checksum { CHECKSUM_BYTES } else { 0 };
        let bytes = self.source.at_least(size)?;
        let is_whole = bytes.len() >= size;
        let block = &bytes[..size.min(bytes.len())];
        // The library would accept any bytes in these places. In binary data, such as a page of Parquet, they may look
        // like a frame by chance.
        let unchecked = if is_raw { 0 } else { BLOCK_HEADER_BYTES + body_bytes };
        let after = &bytes[unchecked.min(bytes.len())..bytes.len().min(size + MAGIC.len() - 1)];
        let strategy = BlockDecodingStrategy::UptoBlocks(1);
        let is_log = |at: usize| !is_raw || str::from_utf8(&after[BLOCK_HEADER_BYTES.min(at)..at]).is_ok();
        if is_whole
            && !memchr::memmem::find(after, &MAGIC).is_some_and(is_log)
            && self.frame.decode_blocks(block, strategy).is_ok()
        {
            self.source.consume(size);
            return Ok(None);
        }
        // The next frame begins within the block if its writer was killed in the middle of it.
        let bytes = self.source.at_least(size + MAGIC.len() - 1)?;
        let near = &bytes[..bytes.len().min(size + MAGIC.len() - 1)];
        let Some(lost) = memchr::memmem::find(near, &MAGIC).or((!is_whole).then_some(near.len())) else {
            return Ok(Some(Step::Damaged));
        };
        self.source.consume(lost);
        Ok(Some(Step::Cut))
    }
}

impl Parts for Frames<'_> {
    fn begin(&mut self) -> io::Result<Option<u64>> {
        let Some(offset) = self.source.after_zeros()? else { return Ok(None) };
        let header = self.source.at_least(FRAME_HEADER_BYTES_MAX)?;
        let is_short = header.len() < FRAME_HEADER_BYTES_MAX;
        self.has_checksum = header.get(MAGIC.len()).is_some_and(|flags| flags & 4 != 0);
        self.end = match self.frame.reset(&mut self.source) {
            Ok(()) => None,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                Some(Step::Finished)
            }
            Err(FrameDecoderError::WindowSizeTooBig { .. }) => {
                let why = "its Zstandard window is larger than 32 MiB. Compress it without --long and --ultra";
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            Err(_) if is_short && self.source.at_least(1)?.is_empty() => Some(Step::Cut),
            Err(_) => Some(Step::Damaged),
        };
        Ok(Some(offset))
    }

    fn step(&mut self, buffer: &mut [u8]) -> io::Result<Step> {
        loop {
            if self.frame.can_collect() > 0 {
                return self.frame.read(buffer).map(Step::Bytes);
            }
            if let Some(end) = self.end.take() {
                return Ok(end);
            }
            if self.frame.is_finished() {
                let stored = self.frame.get_checksum_from_data();
                let is_right = stored.is_none() || stored == self.frame.get_calculated_checksum();
                return Ok(if is_right { Step::Finished } else { Step::Damaged });
            }
            self.end = self.next_block()?;
            if matches!(self.end, Some(Step::Flushed | Step::Cut)) {
                self.frame.decode_blocks(&CLOSING[..], BlockDecodingStrategy::All).map_err(io::Error::other)?;
            }
        }
    }
}
