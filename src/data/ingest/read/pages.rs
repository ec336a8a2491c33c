//! Lets the Parquet library fetch the pages of a column, one at a time.

use std::{io::Read as _, sync::Arc};

use bytes::Bytes;
use parquet::{
    column::page::{Page, PageReader},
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
/// The library reserves 32 bytes for each entry that a dictionary claims to have.
const DICTIONARY_ENTRIES_MAX: u32 = 4 << 20;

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
            return Err(ParquetError::General("a page or the footer is larger than 128 MiB".to_owned()));
        }
        let mut bytes = vec![0; length];
        self.reader(start).read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

pub(super) fn open(content: &Content, chunk: &ColumnChunkMetaData, rows: usize) -> Result<Box<dyn PageReader>> {
    let pages = || SerializedPageReader::new(Arc::new(content.clone()), chunk, rows, None);
    // One damaged count could otherwise take 64 GiB, and end the process. A dictionary is its column's first page.
    let mut probe = pages()?;
    if probe.peek_next_page()?.is_some_and(|page| page.is_dict)
        && let Some(Page::DictionaryPage { num_values, .. }) = probe.get_next_page()?
        && num_values > DICTIONARY_ENTRIES_MAX
    {
        return Err(ParquetError::General(format!("a dictionary has more than {DICTIONARY_ENTRIES_MAX} entries")));
    }
    Ok(Box::new(pages()?))
}
