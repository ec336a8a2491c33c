//! openraft's storage conformance suite, over each set of stores, and what it does not check: the order on disk.

use std::{
    io,
    sync::{Arc, mpsc},
    time::Duration,
};

use andante_cluster::{
    GroupId, Machine, MachineError, Record, RecordChange,
    env::Env,
    raft::{
        SnapshotData,
        codec::{Applied, decode_applied},
        log::{FlushGate, GroupLog},
        machine::GroupMachine,
        types::{Command, Entry, LeaderId, LogId, Snapshot, TypeConfig},
    },
    storage::{
        SnapshotInfo,
        memory::{DiskObserver, MemoryStores, Store, Unsynced},
    },
};
use andante_virtual_time::wait_a_moment;
use bytes::Bytes;
use futures::{FutureExt, stream};
use openraft::{
    EntryPayload, RaftSnapshotBuilder, StorageError,
    storage::{IOFlushed, RaftLogStorage, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::toy::{
    Counters, add,
    storage::{GROUP, Storage},
    until,
};

/// The suite applies entries that no log holds, so its gate is open.
fn open_gate() -> Option<FlushGate> {
    Some(FlushGate::new(Some(u64::MAX)))
}

struct InMemory;

impl StoreBuilder<TypeConfig, GroupLog, GroupMachine, Storage> for InMemory {
    async fn build(&self) -> Result<(Storage, GroupLog, GroupMachine), StorageError<TypeConfig>> {
        let storage = Storage::in_memory(&MemoryStores::default(), open_gate());
        let log = storage.log.clone();
        let machine = storage.machine();
        Ok((storage, log, machine))
    }
}

struct OnDisk;

impl StoreBuilder<TypeConfig, GroupLog, GroupMachine, (Storage, TempDir)> for OnDisk {
    async fn build(&self) -> Result<((Storage, TempDir), GroupLog, GroupMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("dir");
        let Env { stores, blocking, .. } = Env::production();
        let log = stores.open_log(&dir.path().join("log"), &*blocking).expect("opens");
        let state = stores.open_state(&dir.path().join("state"), &*blocking).expect("opens");
        let snapshots = stores.open_snapshots(&dir.path().join("snapshots"), &*blocking).expect("opens");
        let storage = Storage::open(log, state, snapshots, open_gate());
        let log = storage.log.clone();
        let machine = storage.machine();
        Ok(((storage, dir), log, machine))
    }
}

#[tokio::test(start_paused = true)]
async fn the_in_memory_stores_conform() {
    Suite::test_all(InMemory).await.expect("conforms");
}

/// This test runs on real time, because the real stores have threads of their own.
#[tokio::test]
async fn the_stores_on_disk_conform() {
    Suite::test_all(OnDisk).await.expect("conforms");
}

fn entry(index: u64) -> Entry {
    let payload = if index == 0 { EntryPayload::Blank } else { EntryPayload::Normal(Command(add(index, 1))) };
    Entry { log_id: LogId { leader_id: LeaderId { term: 1, node_id: 1 }, index }, payload }
}

/// Appends without waiting for the flush, and applies at once: what a follower does.
async fn append_and_apply(storage: &Storage, indexes: std::ops::Range<u64>) {
    let mut log = storage.log.clone();
    log.append(indexes.clone().map(entry), IOFlushed::noop()).await.expect("queued");
    let entries = indexes.map(|index| Ok((entry(index), None)));
    storage.machine().apply(stream::iter(entries)).await.expect("applied");
}

/// Builds a snapshot as openraft does when one is due.
fn build(mut machine: GroupMachine) -> JoinHandle<io::Result<Snapshot>> {
    tokio::spawn(async move {
        let builder = machine.try_create_snapshot_builder(false).await;
        builder.expect("never put off").build_snapshot().await
    })
}

/// The last entry in the published snapshot.
fn published(storage: &Storage) -> Option<u64> {
    let info = storage.stores.snapshots.current(GROUP).expect("readable")?;
    decode_applied(info.meta).expect("decodes").last.map(|id| id.index)
}

#[tokio::test(start_paused = true)]
async fn records_are_written_after_half_a_minute_or_when_a_restart_would_have_much_to_repeat() {
    let storage = Storage::in_memory(&MemoryStores::default(), open_gate());
    let apply = async |index: u64, bytes: usize| {
        let payload = EntryPayload::Normal(Command(vec![0; bytes].into()));
        storage.machine().apply(stream::iter([Ok((Entry { payload, ..entry(index) }, None))])).await.expect("applied");
    };
    let marker_after = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        storage.marker()
    };
    apply(0, 16).await;
    assert_eq!([marker_after(29).await, marker_after(2).await], [None, Some(0)]);
    apply(1, 15 << 20).await;
    assert_eq!(marker_after(5).await, Some(0));
    apply(2, 1 << 20).await;
    assert_eq!(marker_after(1).await, Some(2));
    append_and_apply(&storage, 3..9).await;
    assert_eq!(marker_after(5).await, Some(2), "the work counts from the last pass");
}

#[tokio::test(start_paused = true)]
async fn records_of_entries_that_are_applied_but_not_flushed_wait_for_the_log() {
    let memory = MemoryStores::default();
    let storage = Storage::in_memory(&memory, None);
    append_and_apply(&storage, 0..5).await;
    storage.stores.flusher.flush().await.expect("flushes");
    assert_eq!(storage.marker(), Some(4));

    memory.log.hold_flushes();
    append_and_apply(&storage, 5..9).await;
    let flusher = storage.stores.flusher.clone();
    let flush = tokio::spawn(async move { flusher.flush().await });
    let mut builder = storage.machine().try_create_snapshot_builder(true).await.expect("forced");
    let build = tokio::spawn(async move { builder.build_snapshot().await });
    // By then all work is done, except for what waits for the log.
    wait_a_moment().await;
    assert!(!flush.is_finished() && !build.is_finished());
    assert_eq!((storage.marker(), storage.replica.durable()), (Some(4), Some(4)));
    assert_eq!(storage.stores.snapshots.current(GROUP).expect("readable"), None);

    memory.log.release_flushes();
    flush.await.expect("runs").expect("flushes");
    let built = build.await.expect("runs").expect("builds");
    assert_eq!((storage.marker(), built.meta.last_log_id.map(|id| id.index)), (Some(8), Some(8)));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_file_is_never_newer_than_the_durable_records() {
    let memory = MemoryStores::default();
    let storage = Storage::in_memory(&memory, None);
    append_and_apply(&storage, 0..9).await;
    build(storage.machine()).await.expect("runs").expect("builds");
    assert_eq!(published(&storage), Some(8));
    assert!(storage.marker() >= Some(8));
    let crashed = Storage::in_memory(&memory, None);
    assert!(crashed.marker() >= Some(8), "also after a crash");
}

/// Notes the groups whose snapshots are published.
#[derive(Default)]
struct Order(Mutex<Vec<GroupId>>);

impl DiskObserver for Order {
    fn snapshot(&self, group: GroupId, published: Option<&SnapshotInfo>) {
        assert!(published.is_some());
        self.0.lock().push(group);
    }
}

#[tokio::test(start_paused = true)]
async fn snapshots_are_built_one_at_a_time_in_the_order_in_which_they_are_due() {
    let memory = MemoryStores::default();
    let order = Arc::new(Order::default());
    memory.observe(order.clone());
    let storage = Storage::in_memory(&memory, None);
    // The first one waits for its log.
    memory.log.hold_flushes();
    append_and_apply(&storage, 0..5).await;
    let mut builds = vec![build(storage.machine())];
    for group in [7, 2, 5].map(GroupId) {
        let machine = Box::<Counters>::default();
        let gate = FlushGate::new(None);
        let replica = storage.stores.flusher.add(group, machine, Applied::default(), gate);
        builds.push(build(GroupMachine::new(replica, storage.stores.clone())));
    }
    wait_a_moment().await;
    assert!(order.0.lock().is_empty());
    memory.log.release_flushes();
    for build in builds {
        build.await.expect("runs").expect("builds");
    }
    assert_eq!(*order.0.lock(), [1, 7, 2, 5].map(GroupId));
}

#[tokio::test(start_paused = true)]
async fn a_few_large_entries_make_a_snapshot_due_as_many_small_ones_do() {
    let storage = Storage::in_memory(&MemoryStores::default(), None);
    let large = Bytes::from(vec![0; 8 << 20]);
    let mut machine = storage.machine();
    for index in 0..16 {
        assert_eq!(storage.stores.permits.next_deferred().now_or_never(), None, "{index}");
        let entry = Entry { payload: EntryPayload::Normal(Command(large.clone())), ..entry(index) };
        machine.apply(stream::iter([Ok((entry, None))])).await.expect("applied");
        if index % 8 == 7 {
            assert_eq!(storage.stores.permits.next_deferred().now_or_never(), Some(GROUP), "{index}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn without_room_the_older_snapshot_stays_until_there_is_space() {
    let memory = MemoryStores::default();
    let storage = Storage::in_memory(&memory, None);
    append_and_apply(&storage, 0..5).await;
    build(storage.machine()).await.expect("runs").expect("builds");
    append_and_apply(&storage, 5..9).await;
    memory.set_free_bytes(1 << 20);
    let newer = build(storage.machine());
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert!(!newer.is_finished(), "an error would end the node");
    assert_eq!(published(&storage), Some(4));
    memory.set_free_bytes(1 << 30);
    newer.await.expect("runs").expect("builds");
    assert_eq!(published(&storage), Some(8));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_can_t_be_written_is_tried_again() {
    for unsynced in [Unsynced::Lost, Unsynced::Torn, Unsynced::Written] {
        let memory = MemoryStores::default();
        let storage = Storage::in_memory(&memory, None);
        append_and_apply(&storage, 0..5).await;
        memory.fail_next_sync(Store::Snapshots, unsynced);
        build(storage.machine()).await.expect("runs").expect("builds");
        assert_eq!(published(&storage), Some(4), "{unsynced:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn openraft_hears_of_a_new_snapshot_when_no_peer_needs_the_log_before_it() {
    let storage = Storage::in_memory(&MemoryStores::default(), None);
    append_and_apply(&storage, 0..5).await;
    build(storage.machine()).await.expect("runs").expect("builds");
    let sent = storage.machine().get_current_snapshot().await.expect("readable").expect("there");
    let SnapshotData::Published(reader) = &sent.snapshot else { panic!("published") };
    reader.read_chunk(0, 1).expect("readable");
    append_and_apply(&storage, 5..9).await;
    let newer = build(storage.machine());
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert!(!newer.is_finished(), "the log would be purged");
    assert_eq!(published(&storage), Some(8), "other peers get it already");
    drop(sent);
    newer.await.expect("runs").expect("builds");
}

/// A machine that restores nothing before it is told to.
struct Restoring {
    begun: mpsc::Sender<()>,
    go_on: mpsc::Receiver<()>,
}

impl Machine for Restoring {
    fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn take_changes(&mut self) -> Vec<RecordChange> {
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send> {
        Box::new(std::iter::empty())
    }

    fn restore(&mut self, _: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError> {
        self.begun.send(()).expect("the test waits");
        self.go_on.recv().expect("told to");
        Ok(())
    }

    fn digest(&self) -> u64 {
        0
    }
}

/// This test runs on real time, because it blocks one thread and checks that others go on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_installation_delays_neither_other_groups_nor_those_who_ask_for_the_position() {
    let from = MemoryStores::default();
    let to = MemoryStores::default();
    let from = Storage::in_memory(&from, None);
    let to = Storage::in_memory(&to, None);
    append_and_apply(&from, 0..5).await;
    let Snapshot { meta, snapshot } = build(from.machine()).await.expect("runs").expect("builds");
    let (begun, begins) = mpsc::channel();
    let (release, go_on) = mpsc::channel();
    let machine = Box::new(Restoring { begun, go_on });
    let replica = to.stores.flusher.add(GROUP, machine, Applied::default(), FlushGate::new(None));
    let mut machine = GroupMachine::new(replica.clone(), to.stores.clone());
    let installed = tokio::spawn(async move { machine.install_snapshot(&meta, snapshot).await });
    until("the machine restores the records", || begins.try_recv().is_ok()).await;

    let (answer, asked) = mpsc::channel();
    let here = replica.clone();
    std::thread::spawn(move || answer.send(here.applied().last));
    let position = asked.recv_timeout(Duration::from_secs(10)).expect("answered meanwhile");
    assert_eq!(position, None);
    let flushed = tokio::time::timeout(Duration::from_secs(10), to.stores.flusher.flush()).await;
    flushed.expect("records are flushed meanwhile").expect("flushes");
    release.send(()).expect("waits");
    installed.await.expect("runs").expect("installs");
    assert_eq!(replica.applied().last.map(|id| id.index), Some(4));
}

#[tokio::test(start_paused = true)]
async fn an_older_batch_never_lands_on_an_installed_snapshot() {
    let source = MemoryStores::default();
    let target = MemoryStores::default();
    let from = Storage::in_memory(&source, None);
    let to = Storage::in_memory(&target, None);
    append_and_apply(&from, 0..50).await;
    let mut builder = from.machine().try_create_snapshot_builder(true).await.expect("forced");
    let snapshot = builder.build_snapshot().await.expect("builds");

    // A batch of the target is cut and waits for its log.
    target.log.hold_flushes();
    append_and_apply(&to, 0..3).await;
    let flusher = to.stores.flusher.clone();
    let flush = tokio::spawn(async move { flusher.flush().await });
    let mut machine = to.machine();
    let meta = snapshot.meta.clone();
    let install = tokio::spawn(async move { machine.install_snapshot(&meta, snapshot.snapshot).await });
    tokio::task::yield_now().await;
    target.log.release_flushes();
    flush.await.expect("runs").expect("flushes");
    install.await.expect("runs").expect("installs");
    until("the installed state is durable", || to.marker() == Some(49)).await;
    assert_eq!(to.replica.digest().expect("works"), from.replica.digest().expect("works"));

    let crashed = Storage::in_memory(&target, None);
    let mut records = 0;
    crashed.stores.state.load(GROUP, &mut |_| records += 1).expect("loads");
    assert_eq!((crashed.marker(), records), (Some(49), 49));
}
