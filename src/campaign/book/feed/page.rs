//! Reads the feed.

use andante_machine::Chunk;
use prost::Message as _;

use crate::{
    book::{
        Book,
        archive::Key,
        feed::{chunks, encoded_rows},
        record_keys::CHECKED,
    },
    proto::{FeedEvent, FeedReader, FeedRow},
};

/// The state of a shard's feed.
#[derive(Debug, Clone, PartialEq)]
pub struct Backlog {
    /// Each reader, with the number of rows that wait for it in the book and the time of the oldest one.
    pub readers: Vec<(FeedReader, u64, Option<u64>)>,
    /// The position of the oldest row that is kept. Readers get earlier rows from the disk.
    pub first_position: u64,
    /// The position of the next row.
    pub next_position: u64,
    /// The size of the rows that are kept.
    pub bytes: u64,
    /// The limit of that size.
    pub limit_bytes: u64,
}

/// Consecutive rows of the feed, not yet decoded.
#[derive(Debug, Clone)]
pub struct FeedPage {
    /// The reader.
    pub reader: FeedReader,
    /// The position at which the page begins.
    pub from: u64,
    /// The position of its first row. If that is after `from`, the rows in between are not in the book.
    pub first: u64,
    /// The position after its last row.
    pub until: u64,
    /// An encoded `FeedChunk`, which may begin with rows before `first`.
    rows: Vec<u8>,
    /// The position of the first row in `rows`.
    rows_from: u64,
}

impl FeedPage {
    /// Replaces the rows by consecutive chunks that the book has dropped. The first chunk has the position `from`.
    pub fn fill_with(&mut self, chunks: &[Chunk]) {
        assert!(chunks[0].positions.contains(&self.from));
        self.first = self.from;
        self.rows_from = chunks[0].positions.start;
        self.until = self.rows_from;
        self.rows.clear();
        for chunk in chunks {
            assert_eq!(chunk.positions.start, self.until);
            self.rows.extend_from_slice(&chunk.rows);
            self.until = chunk.positions.end;
        }
    }

    /// Makes the page begin with a gap that ends at this position. It keeps its rows only if they begin there.
    pub fn lose_until(&mut self, position: u64) {
        assert!(self.from < position && position <= self.first);
        if position < self.first {
            self.first = position;
            self.rows_from = position;
            self.until = position;
            self.rows.clear();
        }
    }

    /// Visits the rows that are meant for the reader, each with its position. All rows are decoded into one value,
    /// which saves allocating their texts.
    pub fn for_each_row(&self, mut visit: impl FnMut(u64, &FeedRow)) {
        let mut row = FeedRow::default();
        for (position, encoded) in (self.rows_from..).zip(encoded_rows(&self.rows)) {
            if position < self.first {
                continue;
            }
            row.clear();
            row.merge(encoded).expect(CHECKED);
            let is_meant = match row.event() {
                FeedEvent::Opening => position < self.reader.opening_until,
                FeedEvent::Recorded => self.reader.all_outcomes,
                _ => true,
            };
            if is_meant {
                visit(position, &row);
            }
        }
    }
}

impl Book {
    /// The state of the feed.
    pub fn backlog(&self) -> Backlog {
        let state = &self.feed.state;
        let lag = |reader: &FeedReader| {
            let page = self.page(reader, 0, 0);
            let oldest = encoded_rows(&page.rows).nth((page.first - page.rows_from) as usize);
            // A recovery skips far more positions than there can be rows.
            let rows = (state.next_position - page.first) % super::SKIPPED_POSITIONS;
            (reader.clone(), rows, oldest.map(|row| FeedRow::decode(row).expect(CHECKED).at_ms))
        };
        Backlog {
            readers: state.readers.iter().map(lag).collect(),
            first_position: self.first_feed_position(),
            next_position: state.next_position,
            bytes: self.feed.archived_bytes + state.latest.len() as u64,
            limit_bytes: self.feed.limit_bytes(),
        }
    }

    /// About `bytes` of a reader's rows, from this position or its acknowledged one if that is later. The result is
    /// `None` if there is no such reader.
    pub fn feed_page(&self, reader: &str, position: u64, bytes: usize) -> Option<FeedPage> {
        self.feed
            .state
            .readers
            .iter()
            .find(|known| known.name == reader)
            .map(|reader| self.page(reader, position, bytes))
    }

    fn page(&self, reader: &FeedReader, position: u64, bytes: usize) -> FeedPage {
        let from = position.max(reader.position);
        let start = match self.archive.range(Key::Feed(0)..=Key::Feed(from)).next_back() {
            Some((Key::Feed(first), _)) => first,
            _ => from,
        };
        let records = chunks(&self.archive, start).chain([(self.feed.latest_from(), &self.feed.state.latest[..])]);
        let records = records.map(|(first, rows)| (first, first + encoded_rows(rows).count() as u64, rows));
        let mut records = records.filter(|(_, end, _)| *end > from).peekable();
        let rows_from = records.peek().map_or(from, |(first, ..)| *first);
        let mut page = FeedPage {
            reader: reader.clone(),
            from,
            first: rows_from.max(from),
            until: rows_from,
            rows: Vec::new(),
            rows_from,
        };
        while let Some((_, end, rows)) = records.next_if(|(first, ..)| *first == page.until && page.rows.len() <= bytes)
        {
            page.rows.extend(rows);
            page.until = end;
        }
        page
    }
}
