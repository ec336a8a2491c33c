//! Fetches and decompresses the pages of a Parquet column, one at a time.
//!
//! The library decompresses only Snappy here. Its Zstandard needs a C library, so it is told that gzip and Zstandard
//! pages are not compressed, and this file decompresses them with the decoders that text files use.

use std::{io::Read as _, sync::Arc};

use andante_files::zstd;
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use parquet::{
    basic::Compression,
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
    let pages = |chunk: &ColumnChunkMetaData| SerializedPageReader::new(Arc::new(content.clone()), chunk, rows, None);
    let is_gzip = match chunk.compression() {
        Compression::GZIP(_) => true,
        Compression::ZSTD(_) => false,
        _ => return Ok(Box::new(pages(chunk)?)),
    };
    let raw = chunk.clone().into_builder().set_compression(Compression::UNCOMPRESSED).build()?;
    Ok(Box::new(Decompressed { pages: pages(&raw)?, is_gzip }))
}

struct Decompressed {
    pages: SerializedPageReader<Content>,
    is_gzip: bool,
}

impl PageReader for Decompressed {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        let Some(mut page) = self.pages.get_next_page()? else { return Ok(None) };
        // A page of the second version keeps its levels uncompressed, before the values.
        let (buffer, level_bytes) = match &mut page {
            Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => (buf, 0),
            Page::DataPageV2 { is_compressed: false, .. } => return Ok(Some(page)),
            Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
                (buf, *def_levels_byte_len as usize + *rep_levels_byte_len as usize)
            }
        };
        let (levels, values) = buffer.split_at(level_bytes.min(buffer.len()));
        let (mut plain, limit) = (levels.to_vec(), PAGE_BYTES_MAX as u64 + 1);
        match self.is_gzip {
            _ if values.is_empty() => 0,
            true => MultiGzDecoder::new(values).take(limit).read_to_end(&mut plain)?,
            false => zstd::Decoder::new(values).take(limit).read_to_end(&mut plain)?,
        };
        if plain.len() > PAGE_BYTES_MAX {
            return Err(too_large());
        }
        *buffer = plain.into();
        Ok(Some(page))
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.pages.skip_next_page()
    }
}

impl Iterator for Decompressed {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}
