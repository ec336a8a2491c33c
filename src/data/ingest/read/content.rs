//! The bytes of a file in a directory or a bucket, which readers can fetch from any offset.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read},
    ops::Range,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::Arc,
};

use andante_file_store::StoreError;
use bytes::Bytes;
use parking_lot::Mutex;

/// A Parquet reader alternates between its columns, so each needs a block of its own.
const BLOCKS_KEPT: usize = 8;
const DISK_BLOCK_BYTES: u64 = 128 << 10;

type Fetch = Box<dyn Fn(Range<u64>) -> Result<Bytes, StoreError> + Send + Sync>;

/// Clones share their blocks.
#[derive(Clone)]
pub(crate) struct Content(Arc<Shared>);

struct Shared {
    size: u64,
    block_bytes: u64,
    fetch: Fetch,
    /// The blocks with their offsets. The last one was used most recently.
    blocks: Mutex<VecDeque<(u64, Bytes)>>,
    failure: Mutex<Option<StoreError>>,
}

impl Content {
    /// `fetch` must return all bytes of a range, or fail.
    pub(crate) fn new(size: u64, block_bytes: u64, fetch: Fetch) -> Self {
        Self(Arc::new(Shared { size, block_bytes, fetch, blocks: Mutex::default(), failure: Mutex::default() }))
    }

    /// The first `size` bytes of an open file.
    pub(crate) fn of_file(file: File, path: &Path, size: u64) -> Self {
        let path = path.to_owned();
        let fetch = move |range: Range<u64>| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            let read = file.read_exact_at(&mut bytes, range.start);
            read.map(|()| bytes.into()).map_err(|source| StoreError::Io { path: path.clone(), source })
        };
        Self::new(size, DISK_BLOCK_BYTES, Box::new(fetch))
    }

    pub(crate) fn size(&self) -> u64 {
        self.0.size
    }

    pub(crate) fn reader(&self, offset: u64) -> Reader {
        Reader { content: self.clone(), offset }
    }

    /// The error of the disk or the storage service, if there was one. Decoders report it as damage of the file.
    pub(crate) fn take_failure(&self) -> Option<StoreError> {
        self.0.failure.lock().take()
    }

    /// At least one byte from an offset below the size.
    fn at(&self, offset: u64) -> io::Result<Bytes> {
        let Shared { size, block_bytes, fetch, blocks, failure } = &*self.0;
        let mut blocks = blocks.lock();
        let found = blocks.iter().position(|(start, bytes)| (*start..start + bytes.len() as u64).contains(&offset));
        let (start, bytes) = match found.and_then(|at| blocks.remove(at)) {
            Some(block) => block,
            None => match fetch(offset..(offset + block_bytes).min(*size)) {
                Ok(bytes) => (offset, bytes),
                Err(error) => return Err(io::Error::other(failure.lock().insert(error).to_string())),
            },
        };
        if blocks.len() == BLOCKS_KEPT {
            blocks.pop_front();
        }
        blocks.push_back((start, bytes.clone()));
        Ok(bytes.slice((offset - start) as usize..))
    }
}

pub(crate) struct Reader {
    content: Content,
    offset: u64,
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.offset >= self.content.size() {
            return Ok(0);
        }
        let read = (&self.content.at(self.offset)?[..]).read(buffer)?;
        self.offset += read as u64;
        Ok(read)
    }
}
