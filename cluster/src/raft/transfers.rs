//! The snapshots of a group that are on their way to peers. A peer continues with the log after its snapshot, so that
//! this part of the log is kept until then, within limits.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Entries that are kept for a peer: the log store needs 48 bytes of memory for each.
const MAX_ENTRIES: u64 = 1 << 20;
/// Bytes of commands that are kept for it.
const MAX_BYTES: u64 = 256 << 20;
/// How long the log is kept after a transfer: the peer has to catch up with what was written meanwhile.
const CATCH_UP: Duration = Duration::from_secs(10);

/// How much of a log was applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// The last entry.
    pub(super) index: u64,
    /// Bytes of all commands since the start.
    pub(super) bytes: u64,
}

#[derive(Debug)]
pub(super) struct Sent {
    id: u64,
    /// Where the peer continues; `None` while the snapshot is being opened.
    pub(super) from: Option<Position>,
    pub(super) ended: Option<Instant>,
    /// The log after it is no longer kept.
    given_up: bool,
}

impl Sent {
    fn is_over(&self, now: Instant) -> bool {
        self.ended.is_some_and(|ended| now >= ended + CATCH_UP)
    }

    fn is_before(&self, index: u64) -> bool {
        self.from.is_none_or(|from| from.index < index)
    }

    /// See [`SnapshotReader::staleness`](crate::storage::SnapshotReader::staleness).
    pub(super) fn staleness(&self, applied: Position) -> f64 {
        match self.from {
            _ if self.given_up => 1.0,
            None => 0.0,
            Some(from) => {
                let entries = applied.index.saturating_sub(from.index) as f64 / MAX_ENTRIES as f64;
                let bytes = applied.bytes.saturating_sub(from.bytes) as f64 / MAX_BYTES as f64;
                entries.max(bytes)
            }
        }
    }
}

/// The transfers of one group.
#[derive(Debug, Default)]
pub(super) struct Transfers(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last_id: u64,
    sent: Vec<Sent>,
}

impl Transfers {
    pub(super) fn begin(&self) -> u64 {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.sent.retain(|sent| !sent.is_over(now));
        state.last_id += 1;
        let id = state.last_id;
        state.sent.push(Sent { id, from: None, ended: None, given_up: false });
        id
    }

    pub(super) fn with<T>(&self, id: u64, change: impl FnOnce(&mut Sent) -> T) -> Option<T> {
        self.0.lock().sent.iter_mut().find(|sent| sent.id == id).map(change)
    }

    pub(super) fn remove(&self, id: u64) {
        self.0.lock().sent.retain(|sent| sent.id != id);
    }

    /// Whether a peer needs entries before this index. One whose snapshot is too old is given up; without `room` for a
    /// long log, all are.
    pub(super) fn need_log_before(&self, index: u64, applied: Position, room: bool) -> bool {
        let mut state = self.0.lock();
        let now = Instant::now();
        state.sent.retain(|sent| !sent.is_over(now));
        for sent in state.sent.iter_mut().filter(|sent| sent.is_before(index)) {
            sent.given_up |= !room || sent.staleness(applied) >= 1.0;
        }
        state.sent.iter().any(|sent| sent.is_before(index) && !sent.given_up)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, bytes: u64) -> Position {
        Position { index, bytes }
    }

    /// A transfer of a snapshot up to entry 100.
    fn sending(transfers: &Transfers) -> u64 {
        let id = transfers.begin();
        transfers.with(id, |sent| sent.from = Some(at(100, 0)));
        id
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_after_a_snapshot_is_kept_until_its_peer_has_caught_up() {
        let transfers = Transfers::default();
        let now = at(500, 0);
        assert!(!transfers.need_log_before(500, now, true), "nothing is sent");
        let opening = transfers.begin();
        assert!(transfers.need_log_before(500, now, true), "it may become any snapshot");
        transfers.remove(opening);
        let id = sending(&transfers);
        assert!(transfers.need_log_before(101, now, true));
        assert!(!transfers.need_log_before(100, now, true), "the peer gets all of that");
        transfers.with(id, |sent| sent.ended = Some(Instant::now()));
        tokio::time::advance(CATCH_UP - Duration::from_millis(1)).await;
        assert!(transfers.need_log_before(500, now, true));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!transfers.need_log_before(500, now, true));
        assert!(transfers.0.lock().sent.is_empty());
    }

    #[test]
    fn a_transfer_is_given_up_when_the_log_is_too_long_or_the_disk_too_small() {
        for (now, room, needed) in [
            (at(100 + MAX_ENTRIES - 1, MAX_BYTES - 1), true, true),
            (at(100 + MAX_ENTRIES, 0), true, false),
            (at(101, MAX_BYTES), true, false),
            (at(101, 0), false, false),
        ] {
            let transfers = Transfers::default();
            let id = sending(&transfers);
            assert_eq!(transfers.need_log_before(101, now, room), needed, "{now:?}");
            let staleness = transfers.with(id, |sent| sent.staleness(at(101, 0))).expect("under way");
            assert_eq!(staleness >= 1.0, !needed, "{now:?}: the sender has to know");
        }
    }
}
