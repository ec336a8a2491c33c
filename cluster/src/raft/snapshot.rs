//! Building and installing snapshot files.
//!
//! openraft takes an error of a build for the end of the node. A snapshot that can't be written only keeps the log from
//! being purged, though: the older one stays, and the build is tried again. openraft also purges the log as soon as it
//! knows of a new snapshot, even the part that a peer needs after the one that it is receiving. A build therefore ends
//! only after such transfers.

use std::{fmt, io, sync::Arc, time::Duration};

use openraft::RaftSnapshotBuilder;
use tokio::time::sleep;

use super::{
    codec::{self, Applied},
    group_stores::GroupStores,
    outgoing::Transfer,
    replica::{Replica, View},
    room,
    types::{Snapshot, SnapshotMeta, TypeConfig},
};
use crate::{
    GroupId, Record,
    env::Backoff,
    storage::{SnapshotInstall, SnapshotReader, SnapshotStore},
};

/// Waits before a snapshot that could not be written is tried again: space comes free when somebody makes some.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// Time between two looks at the transfers that a new snapshot waits for.
const CHECK_TRANSFERS: Duration = Duration::from_secs(1);

/// Bytes of lengths and tags around a record in a file, at most.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// Bytes copied in one go from one snapshot file to another.
const COPY_BYTES: usize = 1 << 20;

/// A snapshot's raw file.
pub enum SnapshotData {
    /// One that a node has published.
    Published(Arc<dyn SnapshotReader>),
    /// One that arrived from a peer and is not published yet.
    Received(Box<dyn SnapshotInstall>),
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Published(reader) => write!(f, "published, {} bytes", reader.info().size_bytes),
            Self::Received(install) => write!(f, "received, {} bytes", install.received_bytes()),
        }
    }
}

pub(super) fn meta_of(applied: Applied) -> SnapshotMeta {
    SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership }
}

/// The group's published snapshot.
pub(super) fn current(store: &dyn SnapshotStore, group: GroupId) -> io::Result<Option<Snapshot>> {
    let Some(reader) = store.open_reader(group)? else { return Ok(None) };
    let meta = meta_of(codec::decode_applied(reader.info().meta.clone())?);
    Ok(Some(Snapshot { meta, snapshot: SnapshotData::Published(reader.into()) }))
}

/// The same to be sent to a peer: the log after it is kept until the peer has it; blocking.
pub(super) fn outgoing(store: &dyn SnapshotStore, replica: Arc<Replica>) -> io::Result<Option<Snapshot>> {
    let group = replica.group();
    // Begun before the file is opened: a newer one that is published meanwhile waits for this one.
    let transfer = Transfer::begin(replica);
    let Some(Snapshot { meta, snapshot: SnapshotData::Published(reader) }) = current(store, group)? else {
        return Ok(None);
    };
    let reader = transfer.of(reader, meta.last_log_id.map_or(0, |id| id.index));
    Ok(Some(Snapshot { meta, snapshot: SnapshotData::Published(reader) }))
}

/// Builds one snapshot of a group.
pub struct SnapshotBuilder {
    replica: Arc<Replica>,
    stores: Arc<GroupStores>,
    /// openraft can't go on without it.
    is_needed: bool,
}

impl SnapshotBuilder {
    pub(super) fn new(replica: Arc<Replica>, stores: Arc<GroupStores>, is_needed: bool) -> Self {
        Self { replica, stores, is_needed }
    }

    /// Builds a snapshot of the current state when it is this group's turn. The inner error: it can't be written now.
    async fn try_build(&self) -> io::Result<io::Result<Snapshot>> {
        let panicked = || io::Error::other("building the snapshot panicked");
        let _permit = self.replica.or_stopped(self.stores.permits.acquire()).await??;
        let replica = self.replica.clone();
        let blocking = &self.stores.blocking;
        replica.begin_snapshot();
        let view = blocking.call(move || replica.view()).await.ok_or_else(panicked)??;
        if let Some(last) = view.applied.last {
            // A snapshot is never ahead of the flushed log and the durable records: a restart uses the records, and
            // needs the file only if they are damaged.
            self.replica.log_flushed(last.index).await?;
            self.replica.flush_records(last.index).await?;
        }
        let _publishing = self.replica.publishing().await?;
        let replica = self.replica.clone();
        let stores = self.stores.clone();
        let built = blocking.call_in_background(move || publish(&*stores.snapshots, &replica, view));
        built.await.ok_or_else(panicked)
    }

    /// Waits until no peer needs the log before the entry at `last`. On a disk without room for another snapshot of
    /// `size_bytes` the log is not kept for anybody.
    async fn outlast_transfers(&self, last: u64, size_bytes: u64) -> io::Result<()> {
        let replica = &self.replica;
        let mut has_room = true;
        while replica.transfers.need_log_before(last, replica.position(), has_room) {
            replica.or_stopped(sleep(CHECK_TRANSFERS)).await?;
            let stores = self.stores.clone();
            let check = move || room::check(stores.snapshots.free_bytes()?, size_bytes);
            has_room = self.stores.blocking.call(check).await.is_some_and(|checked| checked.is_ok());
        }
        Ok(())
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let mut retry = RETRY;
        loop {
            match self.try_build().await? {
                Ok(built) => {
                    if !self.is_needed {
                        let last = built.meta.last_log_id.map_or(0, |id| id.index);
                        self.outlast_transfers(last, size_bytes(&built)).await?;
                    }
                    return Ok(built);
                }
                Err(e) if self.is_needed || would_come_again(&e) => return Err(e),
                Err(e) => {
                    let group = self.replica.group();
                    tracing::warn!(%group, error = %e, "no new snapshot could be written, so the log keeps growing");
                }
            }
            self.replica.or_stopped(retry.sleep()).await?;
        }
    }
}

/// Whether an error is no matter of the disk's state: the machine's mistake, or damage.
fn would_come_again(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData)
}

/// Publishes a view of a replica's machine, unless a newer snapshot was installed meanwhile; blocking.
fn publish(store: &dyn SnapshotStore, replica: &Replica, mut view: View) -> io::Result<Snapshot> {
    let group = replica.group();
    let older = match store.current(group) {
        Err(e) if e.kind() == io::ErrorKind::InvalidData => {
            tracing::error!(%group, error = %e, "the snapshot file is damaged: a new one replaces it");
            None
        }
        found => found?,
    };
    let position = older.as_ref().map(|older| codec::decode_applied(older.meta.clone())).transpose()?;
    if position.is_none_or(|position| position.last <= view.applied.last) {
        check_room(store, replica, older.map(|older| older.size_bytes))?;
        store.publish(group, &codec::encode_applied(&view.applied), &mut view.records)?;
    }
    current(store, group)?.ok_or_else(|| codec::damaged(format_args!("{group}: the snapshot is gone")))
}

/// Checks that a new snapshot fits beside the older one.
fn check_room(store: &dyn SnapshotStore, replica: &Replica, older_bytes: Option<u64>) -> io::Result<()> {
    let free_bytes = store.free_bytes()?;
    if older_bytes.is_some_and(|bytes| room::check(free_bytes, bytes).is_ok()) {
        return Ok(());
    }
    // The state may be smaller now: campaigns were deleted to make room.
    let records = replica.view()?.records;
    let bytes = records.map(|record| (record.key.len() + record.value.len() + RECORD_OVERHEAD_BYTES) as u64);
    room::check(free_bytes, bytes.sum())
}

fn size_bytes(snapshot: &Snapshot) -> u64 {
    match &snapshot.snapshot {
        SnapshotData::Published(reader) => reader.info().size_bytes,
        SnapshotData::Received(install) => install.received_bytes(),
    }
}

/// Publishes `data` (unless it is published already), then replaces the machine's state and the durable records. It reads
/// the file once for each of the two, because the records of a large shard may not fit into memory beside the machine.
pub(super) async fn install(
    replica: Arc<Replica>,
    stores: Arc<GroupStores>,
    meta: &SnapshotMeta,
    data: SnapshotData,
) -> io::Result<()> {
    let applied = Applied { last: meta.last_log_id, membership: meta.last_membership.clone() };
    let marker = codec::encode_applied(&applied);
    let _publishing = replica.publishing().await?;
    let on_thread = stores.clone();
    let announced = marker.clone();
    let group = replica.group();
    let read = stores.blocking.call_in_background(move || {
        let store = &*on_thread.snapshots;
        match data {
            SnapshotData::Received(install) => drop(install.publish()?),
            SnapshotData::Published(reader) => {
                let here = store.current(group)?;
                if here.is_none_or(|info| info.meta != announced) {
                    copy(&*reader, store, group)?;
                }
            }
        }
        io::Result::Ok([open_records(store, group, &announced)?, open_records(store, group, &announced)?])
    });
    let panicked = || io::Error::other("installing the snapshot panicked");
    let [mut for_machine, for_store] = read.await.ok_or_else(panicked)??;
    // Between two passes, so that no older batch lands on the new records.
    let pass = stores.flusher.pause().await;
    replica.set_installing(true);
    // Other groups wait for the directory alone: it is small, and the removal of a replica relies on its records.
    let _pass = (group == GroupId::DIRECTORY).then_some(pass);
    let on_thread = (replica.clone(), stores.clone());
    let installed = stores.blocking.call_in_background(move || {
        let (replica, stores) = on_thread;
        // The machine first: if it can't read the records, the old ones are still there.
        replica.replace(&mut for_machine, applied.clone())?;
        stores.flusher.replace(group, for_store, &marker)?;
        replica.set_durable(&applied);
        replica.set_installing(false);
        io::Result::Ok(())
    });
    installed.await.ok_or_else(panicked)?
}

/// The records of the published snapshot, which must be the announced one; blocking.
fn open_records(
    store: &dyn SnapshotStore,
    group: GroupId,
    announced: &[u8],
) -> io::Result<impl Iterator<Item = Record> + Send + use<>> {
    let Some(snapshot) = store.load(group)?.filter(|snapshot| snapshot.info.meta == announced) else {
        return Err(codec::damaged(format_args!(
            "{group}: the snapshot differs from the one that the leader announced"
        )));
    };
    // A read error must stop the node. If it only ended the iterator, the node would store an incomplete snapshot.
    Ok(snapshot.records.map(move |record| {
        record.unwrap_or_else(|error| panic!("{group}: the snapshot was verified, but cannot be read again: {error}"))
    }))
}

/// Copies another node's published file.
fn copy(from: &dyn SnapshotReader, to: &dyn SnapshotStore, group: GroupId) -> io::Result<()> {
    let mut install = to.begin_install(group)?;
    loop {
        let chunk = from.read_chunk(install.received_bytes(), COPY_BYTES)?;
        if chunk.is_empty() {
            return install.publish().map(drop);
        }
        install.write_chunk(&chunk)?;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use parking_lot::Mutex;
    use tokio::sync::Notify;

    use super::*;
    use crate::{
        directory::DirectoryMachine,
        env::{Blocking, OsThreads},
        fatal::Fatal,
        raft::{Flusher, log::FlushGate},
        storage::{
            StateStore,
            memory::{DiskObserver, MemoryStores, StateOp},
            overflow::OverflowStore,
        },
    };

    const GROUP: GroupId = GroupId::DIRECTORY;

    fn replica_on(memory: &MemoryStores, group: GroupId) -> (Arc<Replica>, Arc<GroupStores>) {
        let state: Arc<dyn StateStore> = Arc::new(memory.state.open());
        let blocking: Arc<dyn Blocking> = Arc::new(OsThreads);
        let overflow = Arc::new(OverflowStore::open(memory.overflow.open(), 0).expect("opens"));
        let flusher = Flusher::new(state.clone(), overflow, blocking.clone(), Fatal::default());
        let (machine, _) = DirectoryMachine::new();
        let replica = flusher.add(group, Box::new(machine), Applied::default(), FlushGate::new(None));
        let snapshots = Arc::new(memory.snapshots.open());
        let permits = Default::default();
        (replica, Arc::new(GroupStores { state, snapshots, blocking, flusher, permits }))
    }

    /// A state store whose writes hang until the test ends that.
    struct Hanging {
        begun: Notify,
        end: Mutex<mpsc::Receiver<()>>,
    }

    impl DiskObserver for Hanging {
        fn state(&self, _: GroupId, _: &StateOp) {
            self.begun.notify_one();
            let _ended = self.end.lock().recv();
        }
    }

    #[tokio::test]
    async fn a_state_store_that_hangs_in_an_installation_is_seen() {
        let memory = MemoryStores::default();
        let (replica, stores) = replica_on(&memory, GroupId(1));
        let mut builder = SnapshotBuilder::new(replica.clone(), stores.clone(), true);
        let Snapshot { meta, snapshot } = builder.build_snapshot().await.expect("builds");
        let (hangs, end) = mpsc::channel();
        let disk = Arc::new(Hanging { begun: Notify::new(), end: Mutex::new(end) });
        memory.observe(disk.clone());
        let flusher = stores.flusher.clone();
        let installed = tokio::spawn(async move { install(replica, stores, &meta, snapshot).await });
        disk.begun.notified().await;
        assert!(!flusher.busy_for().is_zero());
        drop(hangs);
        installed.await.expect("runs").expect("installs");
        assert!(flusher.busy_for().is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn a_build_that_waits_for_space_ends_with_its_replica_and_leaves_nothing() {
        let memory = MemoryStores::default();
        memory.set_free_bytes(1);
        let (replica, stores) = replica_on(&memory, GROUP);
        let mut builder = SnapshotBuilder::new(replica.clone(), stores.clone(), false);
        let build = tokio::spawn(async move { builder.build_snapshot().await });
        sleep(Duration::from_secs(3_600)).await;
        assert!(!build.is_finished());

        replica.end_publishing().await;
        memory.set_free_bytes(1 << 40);
        assert!(build.await.expect("runs").is_err());
        assert_eq!(stores.snapshots.current(GROUP).expect("readable"), None);
    }
}
