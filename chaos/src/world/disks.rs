//! The disks of a node. They can be copied while the node runs, and copies can be started.

use std::{
    collections::BTreeMap,
    fs, io,
    ops::Deref,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use andante_cluster::{
    GroupId, Record,
    env::Blocking,
    host::offline::COPIES,
    storage::{
        LogEntry, LogStore, OnFlush, OverflowFolder, SnapshotInfo, SnapshotStore, StateStore, Stores,
        memory::{DiskObserver, LogOp, MemorySnapshots, MemoryStateDisk, MemoryStores, StateOp},
    },
};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::{events::Copied, monitor::NodeMonitor};

/// What a log has besides its entries.
#[derive(Debug, Clone, Default)]
struct Head {
    vote: Option<Bytes>,
    committed: Option<Bytes>,
    /// Index and encoded id of the last purged entry.
    purged: Option<(u64, Bytes)>,
}

/// Notes what becomes durable, and passes it on to the monitor.
struct Notes {
    heads: Mutex<BTreeMap<GroupId, Head>>,
    /// The disks are a copy: their writes are not those of the node.
    is_copy: AtomicBool,
    monitor: NodeMonitor,
}

impl DiskObserver for Notes {
    fn log(&self, group: GroupId, op: &LogOp) {
        {
            let mut heads = self.heads.lock();
            let head = heads.entry(group).or_default();
            match op {
                LogOp::Vote(vote) => head.vote = Some(vote.clone()),
                LogOp::Committed(committed) => head.committed = Some(committed.clone()),
                LogOp::Purge { index, purged } if head.purged.as_ref().is_none_or(|(last, _)| last <= index) => {
                    head.purged = Some((*index, purged.clone()));
                }
                LogOp::Purge { .. } | LogOp::Append(_) | LogOp::TruncateAfter(_) => {}
                LogOp::Remove => *head = Head::default(),
            }
        }
        if !self.is_copy.load(Ordering::Relaxed) {
            self.monitor.log(group, op);
        } else if group != GroupId::MARKS && matches!(op, LogOp::Vote(_) | LogOp::Append(_)) {
            // Of a node that was removed, a copy may mark its data before it hears that.
            self.monitor.copied(Copied::Wrote(group));
        }
    }

    fn state(&self, group: GroupId, op: &StateOp) {
        if !self.is_copy.load(Ordering::Relaxed) {
            self.monitor.state(group, op);
        }
    }

    fn snapshot(&self, group: GroupId, published: Option<&SnapshotInfo>) {
        if !self.is_copy.load(Ordering::Relaxed) {
            self.monitor.snapshot(group, published);
        }
    }
}

/// A copy of a node's disks: what would be left if the machine stopped at that moment.
pub struct Image {
    /// The folder with copies of its files.
    dir: PathBuf,
    logs: Vec<(GroupId, Head, Vec<LogEntry>)>,
    records: MemoryStateDisk,
    /// By group, with their positions.
    snapshots: Vec<(GroupId, Bytes, Vec<Record>)>,
}

/// The disks of a node: a folder for its files, and its stores, on which faults act.
pub struct Disks {
    /// The data directory.
    pub dir: PathBuf,
    stores: MemoryStores,
    notes: Arc<Notes>,
    /// The snapshots as the node has opened them.
    open_snapshots: Mutex<Option<MemorySnapshots>>,
}

impl Disks {
    /// Empty ones. `monitor` receives what the node writes.
    pub fn new(dir: PathBuf, monitor: NodeMonitor) -> Self {
        Self::with(dir, MemoryStores::default(), false, monitor)
    }

    fn with(dir: PathBuf, stores: MemoryStores, is_copy: bool, monitor: NodeMonitor) -> Self {
        let notes = Arc::new(Notes { heads: Mutex::default(), is_copy: AtomicBool::new(is_copy), monitor });
        stores.observe(notes.clone());
        Self { dir, stores, notes, open_snapshots: Mutex::default() }
    }

    /// Disks with a copy. Until a node gives its data up, `monitor` learns only of votes and entries that are written
    /// there: a copy must not write any.
    ///
    /// # Errors
    /// The copy can't be written.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn of_copy(image: &Image, monitor: NodeMonitor) -> io::Result<Self> {
        let nobody_waits = || -> OnFlush { Box::new(|_| ()) };
        let stores = MemoryStores { state: image.records.image(), ..MemoryStores::default() };
        let log = stores.log.open();
        for (group, head, entries) in &image.logs {
            if let Some((index, id)) = &head.purged {
                log.purge(*group, *index, id.clone(), nobody_waits());
            }
            if !entries.is_empty() {
                log.append(*group, entries.clone(), nobody_waits());
            }
            if let Some(committed) = &head.committed {
                log.save_committed(*group, committed.clone());
            }
            if let Some(vote) = &head.vote {
                log.save_vote(*group, vote.clone(), nobody_waits());
            }
        }
        log.close()?;
        let snapshots = stores.snapshots.open();
        for (group, position, records) in &image.snapshots {
            snapshots.publish(*group, position, &mut records.iter().cloned())?;
        }
        Ok(Self::with(image.dir.clone(), stores, true, monitor))
    }

    /// Copies them, and the files to a new folder. The node may run meanwhile.
    ///
    /// # Errors
    /// The files can't be copied.
    pub fn copy_to(&self, dir: PathBuf) -> io::Result<Image> {
        copy_folder(&self.dir, &dir)?;
        let heads = self.notes.heads.lock().clone();
        // Those of a machine that has stopped are closed.
        let open = self.open_snapshots.lock().clone().filter(|open| open.free_bytes().is_ok());
        let open = open.unwrap_or_else(|| self.stores.snapshots.open());
        let mut snapshots = Vec::new();
        for group in heads.keys() {
            let Some(snapshot) = open.load(*group)? else { continue };
            snapshots.push((*group, snapshot.info.meta, snapshot.records.collect::<io::Result<_>>()?));
        }
        let logs = heads.into_iter().map(|(group, head)| (group, head, self.stores.log.durable(group)));
        Ok(Image { dir, logs: logs.collect(), records: self.stores.state.image(), snapshots })
    }

    /// Whether the node has promised something since this copy was made: it has other votes, or later entries.
    pub fn has_more_than(&self, image: &Image) -> bool {
        let heads = self.notes.heads.lock().clone();
        heads.into_iter().filter(|(group, _)| *group != GroupId::MARKS).any(|(group, head)| {
            let copied = image.logs.iter().find(|(copied, ..)| *copied == group);
            copied.is_none_or(|(_, copied, entries)| {
                copied.vote != head.vote || entries.last() != self.stores.log.durable(group).last()
            })
        })
    }

    /// A node gives its data up by moving its folders aside: the stores are new then, and the node's own.
    fn renew(&self) {
        self.stores.wipe();
        self.notes.heads.lock().clear();
        self.notes.is_copy.store(false, Ordering::Relaxed);
    }
}

impl Deref for Disks {
    type Target = MemoryStores;

    fn deref(&self) -> &MemoryStores {
        &self.stores
    }
}

impl Stores for Disks {
    fn open_log(&self, dir: &Path, blocking: &dyn Blocking) -> io::Result<Arc<dyn LogStore>> {
        if !dir.exists() {
            self.renew();
            fs::create_dir_all(dir)?;
        }
        self.stores.open_log(dir, blocking)
    }

    fn open_state(&self, dir: &Path, blocking: &dyn Blocking) -> io::Result<Arc<dyn StateStore>> {
        fs::create_dir_all(dir)?;
        self.stores.open_state(dir, blocking)
    }

    fn open_snapshots(&self, dir: &Path, _blocking: &dyn Blocking) -> io::Result<Arc<dyn SnapshotStore>> {
        fs::create_dir_all(dir)?;
        let open = self.stores.snapshots.open();
        *self.open_snapshots.lock() = Some(open.clone());
        Ok(Arc::new(open))
    }

    fn open_overflow(&self, dir: &Path) -> io::Result<Arc<dyn OverflowFolder>> {
        self.stores.open_overflow(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.stores.free_bytes(dir)
    }
}

/// The disks of a stopped node while it is made to go on without the others: copies of its data are read from the old
/// ones, and everything else is on the new ones.
pub struct Recovering {
    /// With what the node has left.
    pub old: Arc<Disks>,
    /// With what it goes on with.
    pub new: Arc<Disks>,
}

impl Recovering {
    fn of(&self, dir: &Path) -> io::Result<&MemoryStores> {
        fs::create_dir_all(dir)?;
        let is_copy = dir.iter().any(|part| part.as_encoded_bytes().starts_with(COPIES.as_bytes()));
        Ok(if is_copy { &self.old.stores } else { &self.new.stores })
    }
}

impl Stores for Recovering {
    fn open_log(&self, dir: &Path, blocking: &dyn Blocking) -> io::Result<Arc<dyn LogStore>> {
        self.of(dir)?.open_log(dir, blocking)
    }

    fn open_state(&self, dir: &Path, blocking: &dyn Blocking) -> io::Result<Arc<dyn StateStore>> {
        self.of(dir)?.open_state(dir, blocking)
    }

    fn open_snapshots(&self, dir: &Path, blocking: &dyn Blocking) -> io::Result<Arc<dyn SnapshotStore>> {
        self.of(dir)?.open_snapshots(dir, blocking)
    }

    fn open_overflow(&self, dir: &Path) -> io::Result<Arc<dyn OverflowFolder>> {
        self.of(dir)?.open_overflow(dir)
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.new.stores.free_bytes(dir)
    }
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use andante_cluster::{
        env::OsThreads,
        raft::{
            codec,
            types::{Entry, LeaderId, LogId, Vote},
        },
    };
    use openraft::EntryPayload;
    use tokio::sync::oneshot;

    use super::*;
    use crate::monitor::Monitor;

    const GROUP: GroupId = GroupId(1);

    fn monitor() -> NodeMonitor {
        NodeMonitor { node: 0, monitor: Monitor::new(Arc::default(), Arc::default(), |_| Ok(())) }
    }

    /// Writes the entry and the vote of a term.
    async fn write(log: &dyn LogStore, term: u64) {
        let leader_id = LeaderId { term, node_id: 1 };
        let entry = Entry { log_id: LogId { leader_id, index: term }, payload: EntryPayload::Blank };
        let entry = LogEntry { index: term, data: codec::encode_entry(&entry) };
        log.append(GROUP, vec![entry], Box::new(|_| ()));
        let vote = codec::encode_vote(&Vote { leader_id, committed: false });
        let (tx, durable) = oneshot::channel();
        log.save_vote(GROUP, vote, Box::new(move |result| drop(tx.send(result))));
        durable.await.expect("an answer").expect("it is written");
    }

    #[tokio::test]
    async fn a_copy_has_what_the_disks_had_until_its_node_gives_it_up() {
        let root = tempfile::tempdir().expect("a temporary folder");
        let dir = root.path().join("disk");
        let disks = Disks::new(dir.clone(), monitor());
        let log = disks.open_log(&dir.join("log"), &OsThreads).expect("opens");
        fs::write(dir.join("identity"), "node 1").expect("writes");
        write(&*log, 1).await;
        let image = disks.copy_to(root.path().join("copy")).expect("copies");
        assert!(!disks.has_more_than(&image));
        write(&*log, 2).await;
        assert!(disks.has_more_than(&image));

        let copy = Disks::of_copy(&image, monitor()).expect("writes");
        let found = || copy.open_log(&copy.dir.join("log"), &OsThreads).expect("opens").recovered();
        let group = found().remove(&GROUP).expect("there is a log");
        let vote = codec::decode_vote(group.vote.expect("there is a vote")).expect("decodes");
        assert_eq!((vote.leader_id.term, group.entries), (1, 1..2));
        assert_eq!(fs::read_to_string(copy.dir.join("identity")).expect("reads"), "node 1");

        fs::rename(copy.dir.join("log"), copy.dir.join("log.damaged-1")).expect("moves");
        assert!(found().is_empty());
    }
}
