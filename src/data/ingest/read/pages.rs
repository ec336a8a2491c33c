//! Fetches and decompresses the pages of a Parquet column, one at a time.
//!
//! The library reserves as much memory as a page claims to need. It is therefore told that no page is compressed, and this
//! file decompresses each page and checks its counts first. Its Zstandard would also need a C library.

use std::{io::Read as _, sync::Arc};

use andante_files::compressed;
use bytes::Bytes;
use parquet::{
    basic::{Compression, Encoding},
    column::page::{Page, PageMetadata, PageReader},
    errors::{ParquetError, Result},
    file::{
        metadata::ColumnChunkMetaData,
        reader::{ChunkReader, Length},
        serialized_reader::SerializedPageReader,
    },
};

use super::content::{Content, Reader};

/// A page or a footer is held in memory whole. Most writers make pages of 1 MiB, and DuckDB of up to 100 MB.
const PAGE_BYTES_MAX: usize = 128 << 20;
/// The library keeps 32 bytes for each entry of a dictionary, and 8 for each text of some other pages.
const DICTIONARY_ENTRIES_MAX: usize = 4 << 20;
const TEXTS_MAX: u64 = 16 << 20;

fn too_large() -> ParquetError {
    ParquetError::General("a page or the footer is larger than 128 MiB".to_owned())
}

impl Length for Content {
    fn len(&self) -> u64 {
        self.size()
    }
}

impl ChunkReader for Content {
    type T = Reader;

    fn get_read(&self, start: u64) -> Result<Reader> {
        Ok(self.reader(start))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        if length > PAGE_BYTES_MAX {
            return Err(too_large());
        }
        let mut bytes = vec![0; length];
        self.reader(start).read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

pub(super) fn is_supported(compression: Compression) -> bool {
    matches!(compression, Compression::UNCOMPRESSED | Compression::SNAPPY | Compression::GZIP(_) | Compression::ZSTD(_))
}

pub(super) fn open(content: &Content, chunk: &ColumnChunkMetaData, rows: usize) -> Result<Box<dyn PageReader>> {
    let raw = chunk.clone().into_builder().set_compression(Compression::UNCOMPRESSED).build()?;
    let pages = SerializedPageReader::new(Arc::new(content.clone()), &raw, rows, None)?;
    Ok(Box::new(Checked {
        pages,
        compression: chunk.compression(),
        has_levels: chunk.column_descr().max_def_level() > 0,
    }))
}

struct Checked {
    pages: SerializedPageReader<Content>,
    compression: Compression,
    has_levels: bool,
}

impl Checked {
    /// A page of the second version keeps its levels uncompressed, before the values.
    fn decompress(&self, buffer: &mut Bytes, level_bytes: usize) -> Result<()> {
        let (levels, values) = buffer.split_at(level_bytes.min(buffer.len()));
        let mut plain = levels.to_vec();
        let mut decode = |way: compressed::Compression| {
            way.decode(Box::new(values)).take(PAGE_BYTES_MAX as u64 + 1).read_to_end(&mut plain).map(drop)
        };
        match self.compression {
            _ if values.is_empty() => return Ok(()),
            Compression::GZIP(_) => decode(compressed::Compression::Gzip)?,
            Compression::ZSTD(_) => decode(compressed::Compression::Zstandard)?,
            Compression::SNAPPY if snap::raw::decompress_len(values)? > PAGE_BYTES_MAX => return Err(too_large()),
            Compression::SNAPPY => plain.extend(snap::raw::Decoder::new().decompress_vec(values)?),
            _ => return Ok(()),
        }
        if plain.len() > PAGE_BYTES_MAX {
            return Err(too_large());
        }
        *buffer = plain.into();
        Ok(())
    }

    /// Whether the counts that decide about the library's memory are possible. It is `None` if they are cut off.
    fn has_true_counts(&self, page: &Page) -> Option<bool> {
        let level_bytes = match page {
            Page::DictionaryPage { buf, num_values, .. } => {
                return Some(*num_values as usize <= buf.len().min(DICTIONARY_ENTRIES_MAX));
            }
            Page::DataPageV2 { def_levels_byte_len, .. } => *def_levels_byte_len as usize,
            Page::DataPage { .. } if !self.has_levels => 0,
            Page::DataPage { buf, def_level_encoding: Encoding::RLE, .. } => {
                4 + u32::from_le_bytes(*buf.first_chunk()?) as usize
            }
            Page::DataPage { num_values, .. } => (*num_values as usize).div_ceil(8),
        };
        let lists = match page.encoding() {
            Encoding::DELTA_LENGTH_BYTE_ARRAY => 1,
            Encoding::DELTA_BYTE_ARRAY => 2,
            _ => return Some(true),
        };
        let mut values = page.buffer().get(level_bytes..)?;
        (0..lists)
            .try_for_each(|_| skip_lengths(&mut values, u64::from(page.num_values()).min(TEXTS_MAX)))
            .map(|()| true)
    }
}

/// Skips a list in the encoding `DELTA_BINARY_PACKED`. It fails if the list has more than `count_max` numbers.
fn skip_lengths(bytes: &mut &[u8], count_max: u64) -> Option<()> {
    fn number(bytes: &mut &[u8]) -> Option<u64> {
        let digits = bytes.split_off(..=bytes.iter().take(10).position(|byte| *byte < 0x80)?)?;
        Some(digits.iter().rfold(0, |high, digit| high << 7 | u64::from(digit & 0x7f)))
    }
    let [block_size, parts, count, _first] = [number(bytes)?, number(bytes)?, number(bytes)?, number(bytes)?];
    let part_size = block_size.checked_div(parts).filter(|size| *size > 0 && count <= count_max)?;
    let mut left = count.saturating_sub(1);
    while left > 0 {
        number(bytes)?;
        for width in bytes.split_off(..usize::try_from(parts).ok()?)? {
            let size = if left > 0 { part_size.checked_mul((*width).into())? / 8 } else { 0 };
            // Some writers do not pad the last part.
            *bytes = bytes.get(usize::try_from(size).ok()?..).unwrap_or_default();
            left = left.saturating_sub(part_size);
        }
    }
    Some(())
}

impl PageReader for Checked {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let Some(mut page) = self.pages.get_next_page()? else { return Ok(None) };
        match &mut page {
            Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => self.decompress(buf, 0)?,
            Page::DataPageV2 { is_compressed: false, .. } => {}
            Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
                self.decompress(buf, *def_levels_byte_len as usize + *rep_levels_byte_len as usize)?;
            }
        }
        match self.has_true_counts(&page) {
            Some(true) => Ok(Some(page)),
            _ => Err(ParquetError::General("a page claims more values than it can have".to_owned())),
        }
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.pages.skip_next_page()
    }
}

impl Iterator for Checked {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}
