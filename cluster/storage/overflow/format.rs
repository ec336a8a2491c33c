//! The name and the bytes of a file of dropped rows.
//!
//! The name is `g<group>-<first position>-<end position>-<made_ms>-<dropped_ms>.rows`, so that a start reads no file.
//! The content is a [`Content`] message, followed by its CRC-32 in four bytes, little endian. Nodes send each other
//! chunks in the same form.

use std::io;

use andante_machine::{Chunk, GroupId};
use prost::Message;

use crate::invalid_data;

const SUFFIX: &str = ".rows";

/// What the name and the size of a file say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileInfo {
    pub(super) group: GroupId,
    pub(super) first: u64,
    /// The position after the last row.
    pub(super) until: u64,
    /// When the first row was made.
    pub(super) made_ms: u64,
    /// When the last row was dropped.
    pub(super) dropped_ms: u64,
    pub(super) bytes: u64,
}

impl FileInfo {
    /// Describes a file with these consecutive chunks. There must be at least one.
    pub(super) fn of(group: GroupId, chunks: &[Chunk], bytes: u64) -> Self {
        let first = &chunks[0];
        let last = &chunks[chunks.len() - 1];
        Self {
            group,
            first: first.positions.start,
            until: last.positions.end,
            made_ms: first.made_ms,
            dropped_ms: last.dropped_ms,
            bytes,
        }
    }

    pub(super) fn name(&self) -> String {
        let Self { group, first, until, made_ms, dropped_ms, .. } = self;
        format!("{group}-{first}-{until}-{made_ms}-{dropped_ms}{SUFFIX}")
    }

    /// Returns `None` for a name that the store has not chosen.
    pub(super) fn parse(name: &str, bytes: u64) -> Option<Self> {
        let mut numbers = Vec::new();
        for number in name.strip_prefix('g')?.strip_suffix(SUFFIX)?.split('-') {
            numbers.push(number.parse::<u64>().ok()?);
        }
        let [group, first, until, made_ms, dropped_ms] = numbers[..] else { return None };
        let file = Self { group: GroupId(group.try_into().ok()?), first, until, made_ms, dropped_ms, bytes };
        (first < until && file.name() == name).then_some(file)
    }
}

#[derive(Message)]
struct Content {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(message, repeated, tag = "2")]
    chunks: Vec<StoredChunk>,
}

#[derive(Message)]
struct StoredChunk {
    #[prost(uint64, tag = "1")]
    first: u64,
    #[prost(uint64, tag = "2")]
    until: u64,
    #[prost(uint64, tag = "3")]
    made_ms: u64,
    #[prost(uint64, tag = "4")]
    dropped_ms: u64,
    #[prost(bytes = "vec", tag = "5")]
    rows: Vec<u8>,
}

/// Encodes chunks of a group with a checksum.
pub fn encode_chunks(group: GroupId, chunks: &[Chunk]) -> Vec<u8> {
    let mut content = Content { group: group.0, chunks: Vec::new() };
    for Chunk { positions, made_ms, dropped_ms, rows } in chunks {
        content.chunks.push(StoredChunk {
            first: positions.start,
            until: positions.end,
            made_ms: *made_ms,
            dropped_ms: *dropped_ms,
            rows: rows.to_vec(),
        });
    }
    let mut bytes = content.encode_to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Verifies and decodes what [`encode_chunks`] has returned.
///
/// # Errors
/// `InvalidData` if the bytes are damaged or incomplete, or belong to another group.
pub fn decode_chunks(group: GroupId, bytes: &[u8]) -> io::Result<Vec<Chunk>> {
    let Some((message, checksum)) = bytes.split_last_chunk() else { return Err(invalid_data("it is cut short")) };
    if crc32fast::hash(message) != u32::from_le_bytes(*checksum) {
        return Err(invalid_data("its checksum is wrong"));
    }
    let content = Content::decode(message).map_err(|error| invalid_data(error.to_string()))?;
    if content.group != group.0 {
        return Err(invalid_data("it belongs to another group"));
    }
    let mut chunks = Vec::new();
    for StoredChunk { first, until, made_ms, dropped_ms, rows } in content.chunks {
        chunks.push(Chunk { positions: first..until, made_ms, dropped_ms, rows: rows.into() });
    }
    Ok(chunks)
}
