//! Watches the free space of the data directory's disk, and whether the stores on it answer.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{Host, group::Group};
use crate::{env::Blocking, raft::room, storage::Stores};

/// Time between two checks: a disk fills slowly compared with the reserve, and a check only lists the files.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Whether the disk is nearly full.
#[derive(Debug)]
pub(super) struct DiskGuard {
    min_free_bytes: u64,
    /// Size of the largest snapshot here; 0: there is none. The next one is written beside it.
    snapshot_bytes: AtomicU64,
    low: AtomicBool,
    full: AtomicBool,
    /// The results of the latest check.
    used_bytes: AtomicU64,
    free_bytes: AtomicU64,
}

impl DiskGuard {
    pub(super) fn new(min_free_bytes: u64) -> Arc<Self> {
        let low = AtomicBool::new(false);
        let full = AtomicBool::new(false);
        let [snapshot_bytes, used_bytes, free_bytes] = [0; 3].map(AtomicU64::new);
        Arc::new(Self { min_free_bytes, snapshot_bytes, low, full, used_bytes, free_bytes })
    }

    pub(super) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    pub(super) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Sets the size of the largest snapshot on this node.
    pub(super) fn set_snapshot_bytes(&self, bytes: u64) {
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Checks the free space regularly, for ever.
    pub(super) async fn run(self: Arc<Self>, stores: Arc<dyn Stores>, blocking: Arc<dyn Blocking>, dir: PathBuf) {
        loop {
            let stores = stores.clone();
            let dir = dir.clone();
            match blocking.call(move || stores.free_bytes(&dir).map(|free| (free, stores.used_bytes(&dir)))).await {
                Some(Ok((free_bytes, used_bytes))) => {
                    self.used_bytes.store(used_bytes, Ordering::Relaxed);
                    self.free_bytes.store(free_bytes, Ordering::Relaxed);
                    self.update(free_bytes);
                }
                // No reason to refuse work: writes fail by themselves on a full disk.
                Some(Err(e)) => tracing::warn!(error = %e, "the free space of the disk is unknown"),
                None => return,
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Free bytes below which the disk is low; 0: never.
    fn limit_bytes(&self) -> u64 {
        match (self.min_free_bytes, self.snapshot_bytes.load(Ordering::Relaxed)) {
            (0, _) => 0,
            (min_free_bytes, 0) => min_free_bytes,
            (min_free_bytes, snapshot_bytes) => min_free_bytes.max(room::needed_bytes(snapshot_bytes)),
        }
    }

    /// The free bytes that dropped rows must leave to the node's other data.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.limit_bytes().max(room::RESERVE_BYTES)
    }

    fn update(&self, free_bytes: u64) {
        let limit_bytes = self.limit_bytes();
        // Hysteresis: low below the limit, no longer low from a tenth above it.
        let margin_bytes = if self.is_low() { limit_bytes / 10 } else { 0 };
        let low = free_bytes < limit_bytes.saturating_add(margin_bytes);
        let full = low && free_bytes < room::RESERVE_BYTES;
        let before = (self.low.swap(low, Ordering::Relaxed), self.full.swap(full, Ordering::Relaxed));
        if before != (low, full) {
            tracing::warn!(low, full, free_bytes, limit_bytes, "the free disk space crossed a threshold");
        }
    }
}

impl Host {
    /// Whether the disk has only the space left that is needed to end what is under way, and to free some. Begin
    /// nothing that leads to more writes: without room for snapshots the log can't be purged, and a full disk ends the
    /// node.
    pub fn disk_full(&self) -> bool {
        self.shared.disk.is_full()
    }

    /// The space that the data directory takes and the free space of its disk, as measured within the last seconds.
    pub fn disk_used_and_free_bytes(&self) -> (u64, u64) {
        let disk = &self.shared.disk;
        (disk.used_bytes.load(Ordering::Relaxed), disk.free_bytes.load(Ordering::Relaxed))
    }

    /// Log entries that are applied here but not yet in the durable records, of the shard with the most. Some thousands
    /// are normal under load.
    pub fn unsaved_entries(&self) -> u64 {
        let unsaved = |group: Arc<Group>| {
            let applied = group.replica.applied_index().unwrap_or(0);
            applied.saturating_sub(group.replica.durable().unwrap_or(0))
        };
        self.shared.groups.all().into_iter().map(unsaved).max().unwrap_or(0)
    }

    /// How long the writing of changed records has taken that is under way; zero: none is. More than a few seconds mean
    /// that the disk or the state store does not answer.
    pub fn saving_for(&self) -> Duration {
        self.shared.stores.flusher.busy_for()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_low_below_the_limit_and_until_a_tenth_above_it() {
        let guard = DiskGuard::new(1_000);
        for (free_bytes, low) in [(1_000, false), (999, true), (1_050, true), (1_100, false), (1_050, false)] {
            guard.update(free_bytes);
            assert_eq!(guard.is_low(), low, "{free_bytes}");
        }
        let never = DiskGuard::new(0);
        never.set_snapshot_bytes(1 << 30);
        never.update(0);
        assert!(!never.is_low() && !never.full.load(Ordering::Relaxed));
    }

    #[test]
    fn a_disk_is_low_before_it_has_no_room_for_the_next_snapshot() {
        let guard = DiskGuard::new(5 << 20);
        guard.update(30 << 20);
        assert!(!guard.is_low(), "there is no snapshot yet");
        guard.set_snapshot_bytes(20 << 20);
        guard.update(30 << 20);
        assert!(guard.is_low() && !guard.full.load(Ordering::Relaxed));
        guard.update(12 << 20);
        assert!(guard.is_low() && guard.full.load(Ordering::Relaxed));
        guard.update(50 << 20);
        assert!(!guard.is_low() && !guard.full.load(Ordering::Relaxed));
    }
}
