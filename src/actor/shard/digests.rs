//! Takes digests of a book now and then, so that its replicas can be compared.
//!
//! Every replica takes one after the command that moves shard time into a new period. They therefore all choose the same
//! log entry without any message, and an idle shard costs nothing.

use std::{collections::VecDeque, sync::Arc};

use andante_base::records::BookDigest;
use andante_campaign::book::Book;
use andante_cluster::{ShardId, env::Blocking};
use parking_lot::Mutex;

/// A digest costs as much as reading a snapshot. Nodes of different versions are compared only if they agree on this
/// period and on the offset.
const PERIOD_MS: u64 = 600_000;
/// Each shard's periods begin this much earlier than those of the previous one, which spreads the work.
const OFFSET_MS: u64 = 7_000;
/// A replica that is still computing its latest digest can be compared by the one before.
const KEPT: usize = 2;

/// The recent digests of one replica.
pub struct Digests {
    shard: ShardId,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// A log index, and the function that computes the digest of the book at that index.
    waiting: Option<(u64, Box<dyn FnOnce() -> u64 + Send>)>,
    /// The index whose digest is being computed.
    computing: Option<u64>,
    recent: VecDeque<BookDigest>,
}

impl Digests {
    pub(super) fn new(shard: ShardId) -> Self {
        Self { shard, state: Mutex::default() }
    }

    /// Keeps a copy of the book if the command at this index has begun a new period. `before_ms` is the shard time
    /// without that command.
    pub(super) fn applied(&self, index: u64, before_ms: u64, book: &Book) {
        if self.next_period_ms(before_ms) != self.next_period_ms(book.shard_time_ms()) {
            self.state.lock().waiting = Some((index, Box::new(book.digest_later())));
        }
    }

    /// When the period after that of this shard time begins.
    pub(crate) fn next_period_ms(&self, time_ms: u64) -> u64 {
        time_ms + PERIOD_MS - (time_ms + u64::from(self.shard.0) * OFFSET_MS) % PERIOD_MS
    }

    /// Forgets everything, because the book was replaced or removed.
    pub(super) fn clear(&self) {
        *self.state.lock() = State::default();
    }

    /// Computes the digest of the waiting copy, if there is one.
    pub async fn compute(&self, blocking: &Arc<dyn Blocking>) {
        let Some((index, digest)) = self.begin() else { return };
        if let Some(digest) = blocking.call_in_background(digest).await {
            self.finish(index, digest);
        }
    }

    fn begin(&self) -> Option<(u64, Box<dyn FnOnce() -> u64 + Send>)> {
        let mut state = self.state.lock();
        state.computing = state.waiting.as_ref().map(|(index, _)| *index);
        state.waiting.take()
    }

    fn finish(&self, index: u64, digest: u64) {
        let mut state = self.state.lock();
        if state.computing.take() == Some(index) {
            state.recent.truncate(KEPT - 1);
            state.recent.push_front(BookDigest { shard: self.shard.0, index, digest });
        }
    }

    /// The latest digests, newest first.
    pub fn recent(&self) -> Vec<BookDigest> {
        self.state.lock().recent.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use andante_campaign::proto::{Command, SetShardTime, command::Kind};

    use super::*;

    fn set_time(digests: &Digests, book: &mut Book, index: u64, now_ms: u64) {
        let before_ms = book.shard_time_ms();
        book.apply(&Command { kind: Some(Kind::SetShardTime(SetShardTime { now_ms })) });
        digests.applied(index, before_ms, book);
    }

    #[test]
    fn the_first_entry_of_each_period_gets_a_digest_of_the_book_as_it_was_then() {
        let digests = Digests::new(ShardId(0));
        let mut book = Book::new();
        let mut expected = Vec::new();
        for period in 1..=3 {
            set_time(&digests, &mut book, 2 * period, period * PERIOD_MS);
            expected.insert(0, BookDigest { shard: 0, index: 2 * period, digest: book.digest() });
            set_time(&digests, &mut book, 2 * period + 1, (period + 1) * PERIOD_MS - 1);
            let (index, digest) = digests.begin().unwrap();
            digests.finish(index, digest());
            assert!(digests.begin().is_none());
        }
        assert_eq!(digests.recent(), expected[..KEPT]);
    }

    #[test]
    fn a_replica_that_is_removed_during_the_computation_reports_nothing() {
        let digests = Digests::new(ShardId(3));
        let mut book = Book::new();
        set_time(&digests, &mut book, 1, PERIOD_MS);
        let (index, digest) = digests.begin().unwrap();
        digests.clear();
        digests.finish(index, digest());
        assert_eq!(digests.recent(), []);
    }
}
