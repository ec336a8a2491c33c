//! One group's log and machine, without a host.

use std::{io, sync::Arc};

use andante_cluster::{
    GroupId,
    env::{Blocking, OsThreads},
    fatal::Fatal,
    raft::{
        Flusher, GroupStores, Replica, SnapshotPermits,
        codec::{Applied, decode_applied},
        log::{FlushGate, GroupLog},
        machine::GroupMachine,
    },
    storage::{LogStore, SnapshotStore, StateStore, memory::MemoryStores, overflow::OverflowStore},
};
use tokio::task::AbortHandle;

use super::Counters;

pub(crate) const GROUP: GroupId = GroupId(1);

/// Runs background work in tokio's pool, too: a paused clock waits for that, but races past threads of other origin.
struct Pool;

impl Blocking for Pool {
    fn spawn(&self, name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        OsThreads.spawn(name, work)
    }

    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        OsThreads.run(work);
    }
}

/// One group's log and machine.
pub(crate) struct Storage {
    pub(crate) log: GroupLog,
    pub(crate) replica: Arc<Replica>,
    pub(crate) stores: Arc<GroupStores>,
    flusher: AbortHandle,
}

impl Drop for Storage {
    fn drop(&mut self) {
        self.flusher.abort();
    }
}

impl Storage {
    /// `gate` replaces the log's own flushed position.
    pub(crate) fn open(
        log: Arc<dyn LogStore>,
        state: Arc<dyn StateStore>,
        snapshots: Arc<dyn SnapshotStore>,
        gate: Option<FlushGate>,
    ) -> Self {
        Self::open_group(GROUP, log, state, snapshots, gate)
    }

    fn open_group(
        group: GroupId,
        log: Arc<dyn LogStore>,
        state: Arc<dyn StateStore>,
        snapshots: Arc<dyn SnapshotStore>,
        gate: Option<FlushGate>,
    ) -> Self {
        let blocking: Arc<dyn Blocking> = Arc::new(Pool);
        let found = log.recovered().remove(&group).unwrap_or_default();
        let log = GroupLog::open(log, group, found, Fatal::default()).expect("decodes");
        let overflow = Arc::new(OverflowStore::open(MemoryStores::default().overflow.open(), 0).expect("opens"));
        let flusher = Flusher::new(state.clone(), overflow, blocking.clone(), Fatal::default());
        let gate = gate.unwrap_or_else(|| log.gate().clone());
        let replica = flusher.add(group, Box::<Counters>::default(), Applied::default(), gate);
        let run = tokio::spawn(flusher.clone().run()).abort_handle();
        let permits = SnapshotPermits::default();
        Self {
            log,
            replica,
            stores: Arc::new(GroupStores { state, snapshots, blocking, flusher, permits }),
            flusher: run,
        }
    }

    pub(crate) fn in_memory(memory: &MemoryStores, gate: Option<FlushGate>) -> Self {
        Self::open(memory.log.open(), Arc::new(memory.state.open()), Arc::new(memory.snapshots.open()), gate)
    }

    /// One of several groups, with stores of its own.
    pub(crate) fn of_group(group: GroupId, memory: &MemoryStores) -> Self {
        let state = Arc::new(memory.state.open());
        let snapshots = Arc::new(memory.snapshots.open());
        Self::open_group(group, memory.log.open(), state, snapshots, None)
    }

    pub(crate) fn machine(&self) -> GroupMachine {
        GroupMachine::new(self.replica.clone(), self.stores.clone())
    }

    pub(crate) fn marker(&self) -> Option<u64> {
        let marker = self.stores.state.applied(GROUP).expect("readable")?;
        decode_applied(marker).expect("decodes").last.map(|id| id.index)
    }
}
