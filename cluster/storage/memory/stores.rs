//! The disks of one simulated node.

use std::{io, path::Path, sync::Arc, time::Duration};

use super::{
    Crash, DiskObserver, MemoryLogDisk, MemoryOverflowDisk, MemorySnapshotDisk, MemoryStateDisk, Store, Unsynced,
    faults::Faults,
};
use crate::{LogStore, OverflowFolder, SnapshotStore, StateStore, Stores};
use andante_env::{Blocking, Rng};

/// In-memory stores of one node, whatever directories they are opened with. A node started again with a clone of them
/// finds the data that was synced before.
#[derive(Clone, Default)]
pub struct MemoryStores {
    /// Log and votes.
    pub log: MemoryLogDisk,
    /// Records.
    pub state: MemoryStateDisk,
    /// Snapshots.
    pub snapshots: MemorySnapshotDisk,
    /// The rows that machines have dropped.
    pub overflow: MemoryOverflowDisk,
}

impl MemoryStores {
    /// Sets what [`Stores::free_bytes`] answers while the disk is not full; without limit at first.
    pub fn set_free_bytes(&self, free_bytes: u64) {
        self.snapshots.set_free_bytes(free_bytes);
        self.overflow.set_room_bytes(free_bytes);
    }

    /// While the disk is full, what needs space fails with `io::ErrorKind::StorageFull`: log and state store for good
    /// (also to be opened), snapshots one by one. There are no free bytes.
    pub fn set_full(&self, full: bool) {
        self.each(|faults| faults.full = full);
    }

    /// From now on a sync of the log takes a time drawn from `rng`, between `min` and `max`. What arrives meanwhile is
    /// the next batch. (tokio's timer makes whole milliseconds of it.)
    ///
    /// # Panics
    /// If `max` is smaller than `min`.
    pub fn set_sync_time(&self, min: Duration, max: Duration, rng: Arc<dyn Rng>) {
        self.log.set_sync_time(min, max, rng);
    }

    /// The next sync of a store fails with EIO, for log and state store for good. `unsynced`: what is on the disk
    /// nevertheless.
    pub fn fail_next_sync(&self, store: Store, unsynced: Unsynced) {
        let fail = |faults: &mut Faults| faults.fail_next_sync = Some(unsynced);
        match store {
            Store::Log => self.log.faults(fail),
            Store::State => self.state.faults(fail),
            Store::Snapshots => self.snapshots.faults(fail),
        }
    }

    /// Cancels [`MemoryStores::fail_next_sync`].
    pub fn mend_syncs(&self) {
        self.each(|faults| faults.fail_next_sync = None);
    }

    /// Stops the machine: all calls of open stores fail from now on, and none reaches the disks. The outcome
    /// for unsynced data is drawn from `rng`.
    pub fn crash(&self, rng: &dyn Rng) -> Crash {
        self.snapshots.crash();
        self.overflow.crash();
        let log_batch = self.log.crash(Unsynced::draw(rng));
        let (state_written, state_lost) = self.state.crash(rng);
        Crash { log_batch, state_written, state_lost }
    }

    /// Loses all data. Open stores fail as after a crash; settings stay.
    pub fn wipe(&self) {
        self.log.wipe();
        self.state.wipe();
        self.snapshots.wipe();
        self.overflow.wipe();
    }

    /// How often the log was opened with a torn tail, which was cut.
    pub fn torn_tails_cut(&self) -> u64 {
        self.log.torn_tails_cut()
    }

    /// How many snapshots were started here, built or received.
    pub fn snapshots_begun(&self) -> u64 {
        self.snapshots.begun()
    }

    /// Sets the observer of what becomes durable; replaces an earlier one.
    pub fn observe(&self, observer: Arc<dyn DiskObserver>) {
        self.each(|faults| faults.observer = Some(observer.clone()));
    }

    fn each(&self, mut call: impl FnMut(&mut Faults)) {
        self.log.faults(&mut call);
        self.state.faults(&mut call);
        self.snapshots.faults(&mut call);
        self.overflow.faults(&mut call);
    }
}

impl Stores for MemoryStores {
    fn open_log(&self, _dir: &Path, _blocking: &dyn Blocking) -> io::Result<Arc<dyn LogStore>> {
        self.log.faults(|faults| faults.check_space())?;
        Ok(self.log.open())
    }

    fn open_state(&self, _dir: &Path, _blocking: &dyn Blocking) -> io::Result<Arc<dyn StateStore>> {
        self.state.faults(|faults| faults.check_space())?;
        Ok(Arc::new(self.state.open()))
    }

    fn open_snapshots(&self, _dir: &Path, _blocking: &dyn Blocking) -> io::Result<Arc<dyn SnapshotStore>> {
        Ok(Arc::new(self.snapshots.open()))
    }

    fn open_overflow(&self, _dir: &Path) -> io::Result<Arc<dyn OverflowFolder>> {
        Ok(self.overflow.open())
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        Ok(self.snapshots.free_bytes())
    }
}
