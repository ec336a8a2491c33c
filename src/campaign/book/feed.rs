//! The shard's feed: rows with consecutive positions, kept until all readers have acknowledged them.
//!
//! The latest rows are part of the shard's meta record, and older ones are in the archive. Without readers no row is
//! kept. Beyond the limit the oldest rows are dropped, so a reader never holds up billing. The host keeps those rows on
//! disk, outside the book's state. `rows` makes the rows, `readers` applies the commands of readers, `page` reads, and
//! `overflow` describes the dropped rows.

mod overflow;
mod page;
mod readers;
mod rows;

use std::{iter, mem, ops::Range, sync::Arc};

use andante_machine::{Chunk, mutant};
use prost::Message as _;

pub(super) use self::rows::TokenRow;
pub use self::{
    overflow::feed_rows_in,
    page::{Backlog, FeedPage},
};
use crate::{
    book::{
        Book,
        archive::{Archive, Key},
        limits::{FEED_LIMIT_DEFAULT_BYTES, FEED_READERS_MAX},
        record_keys::CHECKED,
    },
    proto::{FeedChunk, FeedReader, FeedRow, FeedState},
};

/// The latest rows move to the archive once they have this size. sled handles values below 4 KiB best.
const CHUNK_BYTES: usize = 3_500;
/// The tag of `FeedChunk.rows`, which comes before each row.
const ROW_TAG: u8 = 0x0a;
/// The positions that a forced recovery skips. The lost replicas cannot have used that many.
const SKIPPED_POSITIONS: u64 = 1 << 40;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Feed {
    state: FeedState,
    /// The size of the rows in the archive.
    archived_bytes: u64,
}

impl Feed {
    /// Checks a stored feed.
    pub(super) fn load(state: FeedState, archive: &Archive) -> Result<Self, String> {
        let count = |bytes: &[u8]| FeedChunk::decode(bytes).ok().map(|chunk| chunk.rows.len() as u64);
        let mut end = Some(0);
        let mut archived_bytes = 0;
        for (first, bytes) in chunks(archive, 0) {
            end = end.filter(|end| *end <= first).and_then(|_| first.checked_add(count(bytes)?));
            archived_bytes += bytes.len() as u64;
        }
        let is_valid =
            end.and_then(|end| end.checked_add(state.latest_rows)).is_some_and(|end| end <= state.next_position)
                && count(&state.latest) == Some(state.latest_rows)
                && state.readers.len() <= FEED_READERS_MAX
                && state.readers.iter().all(|reader| reader.position <= state.next_position);
        if is_valid { Ok(Self { state, archived_bytes }) } else { Err("the feed is damaged".into()) }
    }

    pub(super) fn state(&self) -> &FeedState {
        &self.state
    }

    #[inline]
    pub(super) fn has_readers(&self) -> bool {
        !self.state.readers.is_empty()
    }

    fn limit_bytes(&self) -> u64 {
        if self.state.limit_bytes == 0 { FEED_LIMIT_DEFAULT_BYTES } else { self.state.limit_bytes }
    }

    /// The position of the first row that is not in the archive.
    fn latest_from(&self) -> u64 {
        self.state.next_position - self.state.latest_rows
    }

    fn append(&mut self, row: &FeedRow, archive: &mut Archive, dropped: &mut Vec<Chunk>) {
        self.state.latest.push(ROW_TAG);
        row.encode_length_delimited(&mut self.state.latest).expect("a vector grows");
        self.state.latest_rows += 1;
        self.state.next_position += 1;
        if self.state.latest.len() >= CHUNK_BYTES {
            // After the limit was lowered, the backlog shrinks by as much as is added.
            let allowed_bytes =
                self.limit_bytes().max(self.archived_bytes.saturating_sub(self.state.latest.len() as u64));
            self.archive_latest(archive);
            while self.archived_bytes > allowed_bytes
                && let Some((positions, rows)) = self.drop_oldest(u64::MAX, archive)
            {
                let oldest = encoded_rows(&rows).next().expect(CHECKED);
                let made_ms = FeedRow::decode(oldest).expect(CHECKED).at_ms;
                dropped.push(Chunk { positions, made_ms, dropped_ms: row.at_ms, rows });
            }
        }
    }

    fn archive_latest(&mut self, archive: &mut Archive) {
        if self.state.latest_rows > 0 {
            archive.write(Key::Feed(self.latest_from()), &self.state.latest);
            self.archived_bytes += self.state.latest.len() as u64;
            self.state.latest.clear();
            self.state.latest_rows = 0;
        }
    }

    /// Drops the rows that all readers have acknowledged.
    fn trim(&mut self, archive: &mut Archive) {
        let positions = self.state.readers.iter().map(|reader| reader.position);
        let needed = if mutant!(FeedDropsUnread) { positions.max() } else { positions.min() };
        let needed = needed.unwrap_or(self.state.next_position);
        while self.drop_oldest(needed, archive).is_some() {}
        if needed == self.state.next_position {
            mem::take(&mut self.state.latest);
            self.state.latest_rows = 0;
        }
    }

    /// Drops the oldest record of the archive if all its rows are before this position, and returns it.
    fn drop_oldest(&mut self, before: u64, archive: &mut Archive) -> Option<(Range<u64>, Arc<[u8]>)> {
        let (first, bytes) = chunks(archive, 0).next()?;
        let end = first + encoded_rows(bytes).count() as u64;
        if end > before {
            return None;
        }
        self.archived_bytes -= bytes.len() as u64;
        let rows = archive.take(Key::Feed(first)).expect("the record was just listed");
        for reader in &mut self.state.readers {
            reader.dropped_rows += end.saturating_sub(reader.position.max(first));
        }
        Some((first..end, rows))
    }
}

impl Book {
    /// The position of the feed's next row.
    pub fn next_feed_position(&self) -> u64 {
        self.feed.state.next_position
    }

    /// Leaves a gap in the feed, because lost replicas may have given the next positions to other rows. They may have done
    /// the same with the positions of the last `uncommitted_rows`, so those rows move behind the gap.
    pub(super) fn skip_feed_positions(&mut self, uncommitted_rows: u64) {
        let Some(known_until) = self.feed.state.readers.iter().map(known_until).max() else { return };
        let gap = self.feed.state.next_position.saturating_sub(uncommitted_rows).max(known_until);
        self.feed.archive_latest(&mut self.archive);
        let records: Vec<u64> = chunks(&self.archive, 0).map(|(first, _)| first).collect();
        for first in records.into_iter().rev() {
            let rows = self.archive.take(Key::Feed(first)).expect("the record was just listed");
            let kept = encoded_rows(&rows).take(gap.saturating_sub(first) as usize);
            let kept_bytes = kept.map(|row| 1 + prost::length_delimiter_len(row.len()) + row.len()).sum();
            let (kept, moved) = rows.split_at(kept_bytes);
            if !moved.is_empty() {
                self.archive.write(Key::Feed(first.max(gap) + SKIPPED_POSITIONS), moved);
            }
            if !kept.is_empty() {
                self.archive.write(Key::Feed(first), kept);
                break;
            }
        }
        self.feed.state.next_position += SKIPPED_POSITIONS;
        self.changes.meta = true;
    }
}

/// The highest position that a reader's state refers to. The rows before it must keep their positions.
fn known_until(reader: &FeedReader) -> u64 {
    reader.position.max(reader.opening_until).max(reader.batch.as_ref().map_or(0, |batch| batch.until))
}

/// The archive's records of the feed whose first position is at least `from`, each with that position.
fn chunks(archive: &Archive, from: u64) -> impl Iterator<Item = (u64, &[u8])> {
    let positioned = |(key, bytes): (Key, _)| if let Key::Feed(first) = key { Some((first, bytes)) } else { None };
    archive.range(Key::Feed(from)..=Key::Feed(u64::MAX)).filter_map(positioned).map(|(first, bytes)| (first, &**bytes))
}

/// The rows of an encoded `FeedChunk`, each still encoded.
fn encoded_rows(mut chunk: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::from_fn(move || {
        chunk.split_off_first()?;
        let length = prost::decode_length_delimiter(&mut chunk).expect(CHECKED);
        chunk.split_off(..length)
    })
}
