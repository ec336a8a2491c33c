//! Cuts a batch from the messages of one shard.

use std::ops::Range;

use andante_api::v1::{FeedRow, FeedRowKind, ReadFeedResponse};
use prost::Message as _;

use crate::layout::date_of;

/// The most rows in one file. A row takes about 600 bytes of memory.
pub(crate) const ROWS_MAX: usize = 50_000;
/// The limit on the encoded size of one file's rows. Only large campaign changes reach it before [`ROWS_MAX`].
const BYTES_MAX: usize = 16 << 20;

/// The rows of a range of positions.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) positions: Range<u64>,
    pub(crate) rows: Vec<FeedRow>,
    bytes: usize,
    has_begun: bool,
    /// The end of a batch that is already reserved.
    reserved_until: Option<u64>,
}

/// The state of a batch after a message has been added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fill {
    /// It can take further rows.
    Open,
    /// It is complete, and the shard may have further rows.
    Full,
    /// Another process has acknowledged some of its rows, so it must be discarded.
    Overtaken,
}

impl Batch {
    /// An empty batch for exactly these positions. The default batch begins wherever its first message does.
    pub(crate) fn reserved(positions: &Range<u64>) -> Self {
        let Range { start, end } = *positions;
        Self { positions: start..start, has_begun: true, reserved_until: Some(end), ..Self::default() }
    }

    /// A batch with only a gap row, for rows that a target lacks.
    pub(crate) fn gap(shard: u32, positions: Range<u64>, at_ms: u64) -> Self {
        let kind = FeedRowKind::Gap.into();
        let position = positions.start;
        let until_position = positions.end;
        let rows = vec![FeedRow { shard, position, kind, at_ms, until_position, ..FeedRow::default() }];
        Self { positions, rows, ..Self::default() }
    }

    pub(crate) fn add(&mut self, message: ReadFeedResponse) -> Fill {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.positions = message.from_position..message.from_position;
        }
        if message.from_position != self.positions.end {
            return Fill::Overtaken;
        }
        let limit = self.reserved_until.unwrap_or(u64::MAX);
        for mut row in message.rows {
            if !self.takes(&row) {
                self.positions.end = row.position.min(limit);
                return Fill::Full;
            }
            if row.kind() == FeedRowKind::Gap {
                // The next batch begins with a gap of its own for the rest.
                row.until_position = row.until_position.min(limit);
            }
            self.bytes += row.encoded_len();
            self.rows.push(row);
        }
        self.positions.end = message.cursor.map_or(self.positions.end, |cursor| cursor.position.min(limit));
        if self.positions.end == limit { Fill::Full } else { Fill::Open }
    }

    fn takes(&self, row: &FeedRow) -> bool {
        match (self.reserved_until, self.rows.first()) {
            (Some(until), _) => row.position < until,
            (None, None) => true,
            (None, Some(first)) => {
                self.rows.len() < ROWS_MAX && self.bytes < BYTES_MAX && date_of(row.at_ms) == date_of(first.at_ms)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::FeedCursor;

    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn row(position: u64, at_ms: u64) -> FeedRow {
        FeedRow { position, at_ms, kind: FeedRowKind::Billing.into(), ..FeedRow::default() }
    }

    fn message(positions: Range<u64>, rows: impl IntoIterator<Item = FeedRow>) -> ReadFeedResponse {
        let cursor = Some(FeedCursor { position: positions.end, ..FeedCursor::default() });
        ReadFeedResponse { rows: rows.into_iter().collect(), cursor, from_position: positions.start, caught_up: false }
    }

    #[test]
    fn a_new_batch_ends_at_midnight() {
        let mut batch = Batch::default();
        assert_eq!(batch.add(message(5..8, [row(6, 0)])), Fill::Open);
        assert_eq!(batch.add(message(8..12, [row(8, DAY_MS - 1), row(10, DAY_MS), row(11, DAY_MS - 1)])), Fill::Full);
        assert_eq!((batch.positions, batch.rows.len()), (5..10, 2));
    }

    #[test]
    fn a_new_batch_is_bounded_in_rows_and_bytes() {
        let mut batch = Batch::default();
        let rows = ROWS_MAX as u64;
        assert_eq!(batch.add(message(0..rows + 9, (0..rows + 9).map(|position| row(position, 0)))), Fill::Full);
        assert_eq!(batch.positions, 0..rows);

        let mut batch = Batch::default();
        let large = |position| FeedRow { reason: "x".repeat(BYTES_MAX / 2), ..row(position, 0) };
        assert_eq!(batch.add(message(0..3, (0..3).map(large))), Fill::Full);
        assert_eq!(batch.positions, 0..2);
    }

    #[test]
    fn positions_of_other_readers_make_a_batch_without_rows() {
        let mut batch = Batch::default();
        assert_eq!(batch.add(message(5..9, [])), Fill::Open);
        assert_eq!((batch.positions, batch.rows.len()), (5..9, 0));
    }

    #[test]
    fn a_reserved_batch_keeps_its_bounds_whatever_the_dates() {
        let mut batch = Batch::reserved(&(5..8));
        assert_eq!(batch.add(message(5..12, [row(5, DAY_MS), row(6, 0), row(9, 0)])), Fill::Full);
        assert_eq!((batch.positions, batch.rows.len()), (5..8, 2));
    }

    #[test]
    fn a_gap_ends_with_its_batch() {
        let gap = FeedRow { kind: FeedRowKind::Gap.into(), until_position: 30, ..row(5, 0) };
        for rows in [vec![gap.clone()], vec![gap, row(30, 0)]] {
            let mut batch = Batch::reserved(&(5..8));
            assert_eq!(batch.add(message(5..31, rows)), Fill::Full);
            let gaps: Vec<_> = batch.rows.iter().map(|row| row.position..row.until_position).collect();
            assert_eq!((batch.positions.clone(), gaps), (5..8, vec![batch.positions]));
        }
    }

    #[test]
    fn a_batch_notices_that_another_process_has_acknowledged_its_rows() {
        assert_eq!(Batch::reserved(&(5..8)).add(message(8..9, [row(8, 0)])), Fill::Overtaken);
        let mut batch = Batch::default();
        assert_eq!(batch.add(message(5..6, [row(5, 0)])), Fill::Open);
        assert_eq!(batch.add(message(8..9, [row(8, 0)])), Fill::Overtaken);
    }
}
