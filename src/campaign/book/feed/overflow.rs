//! Describes the rows that have left the backlog, so that the host can keep them on disk.

use std::ops::Range;

use andante_machine::Overflow;

use crate::book::{
    Book,
    feed::{SKIPPED_POSITIONS, chunks},
};

impl Book {
    /// The position of the backlog's oldest row, or of the next row if the backlog is empty.
    pub fn first_feed_position(&self) -> u64 {
        match chunks(&self.archive, 0).next() {
            Some((first, _)) => first,
            None => self.feed.latest_from(),
        }
    }

    /// The rows that the latest command dropped from the backlog, and the dropped positions that readers still need.
    pub fn feed_overflow(&self) -> Overflow {
        let positions = self.feed.state.readers.iter().map(|reader| reader.position);
        let needed_from = positions.min().unwrap_or(self.feed.state.next_position);
        let needed = needed_from..self.first_feed_position().max(needed_from);
        Overflow { dropped: self.effects.dropped_rows.clone(), needed }
    }

    /// The positions that this book cannot have dropped. Stored rows at these positions come from another state.
    pub fn void_feed_positions(&self) -> Vec<Range<u64>> {
        let mut void = Vec::new();
        // An empty book is about to be rebuilt from a snapshot and the log, so it proves nothing.
        if self.feed.state.next_position == 0 {
            return void;
        }
        let first = self.first_feed_position();
        void.push(first..u64::MAX);
        // A recovery has moved the backlog's rows, so their former positions are in its gap.
        if let Some(former) = first.checked_sub(SKIPPED_POSITIONS) {
            void.push(former..first - first % SKIPPED_POSITIONS);
        }
        void
    }
}

/// The number of rows at these positions. The positions that a recovery has skipped do not count.
pub fn feed_rows_in(positions: &Range<u64>) -> u64 {
    // A recovery skips far more positions than there can be rows.
    (positions.end % SKIPPED_POSITIONS).saturating_sub(positions.start % SKIPPED_POSITIONS)
}
