//! The log store on raft-engine: one log for all groups of a node.
//!
//! | part | does |
//! |---|---|
//! | `queue`, `view` | queues writes in order, makes them readable at once |
//! | `writer`, `batch` | one thread: writes the queue as one batch with one sync, then runs the callbacks in order |
//! | `helpers` | reads from disk; deletes files no longer needed |
//! | `cleaning` | deleting files gives way to the writer |
//! | `files` | the file system under raft-engine |
//! | `watermark` | a second file: up to where the log is synced |
//! | `scan`, `format` | distinguishes a torn tail from damage before the log is opened |
//! | `store` | opens it all |
//! | `shared`, `config` | what the parts have in common |
//!
//! On disk: `engine/` (raft-engine's append and rewrite queues), `witness` (the watermark), `lock`.

mod batch;
mod cleaning;
mod config;
mod files;
mod format;
mod helpers;
mod queue;
mod scan;
mod shared;
mod store;
mod view;
mod watermark;
mod writer;

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    ops::Range,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::sync_channel,
    },
    thread,
};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_engine::env::{DefaultFileSystem, FileSystem};
use tokio::sync::oneshot;

pub use self::config::LogEngineConfig;
use self::{
    files::Watch,
    helpers::{HELPERS, Helpers},
    queue::{Queue, closed},
    shared::{ReadRequest, ReaderQueue, Shared, Written},
    view::Found,
    writer::Writer,
};
use super::{LogEntry, LogStats, LogStore, OnFlush, ReadingLog, RecoveredGroup, log_op::LogOp};
use andante_env::{Blocking, Clock};
use andante_machine::GroupId;

/// [`LogStore`] on raft-engine. Dropping it without [`LogStore::close`] waits for the batch being written and refuses
/// the rest.
pub struct EngineLogStore {
    shared: Arc<Shared>,
    watch: Arc<Watch>,
    recovered: BTreeMap<GroupId, RecoveredGroup>,
    /// Released by closing: a closed store that is still referenced does not prevent another one from opening the log.
    lock: Mutex<Option<File>>,
}

impl EngineLogStore {
    /// Opens or creates the log in `dir`.
    ///
    /// # Errors
    /// `InvalidData`: synced data is damaged or lost; nothing on disk was changed. `ResourceBusy`: it is open already.
    /// Otherwise the disk's error.
    pub fn open(
        dir: &Path,
        config: &LogEngineConfig,
        clock: Arc<dyn Clock>,
        blocking: &dyn Blocking,
    ) -> io::Result<Self> {
        Self::open_on(dir, config, clock, blocking, DefaultFileSystem)
    }

    /// The same on another file system, for tests of failing disks.
    pub fn open_on<F: FileSystem + 'static>(
        dir: &Path,
        config: &LogEngineConfig,
        clock: Arc<dyn Clock>,
        blocking: &dyn Blocking,
        files: F,
    ) -> io::Result<Self> {
        let opened = store::open(dir, config, clock.clone(), files)?;
        let shared = Arc::new(Shared {
            queue: Queue::new(opened.views, HELPERS),
            reader: ReaderQueue::default(),
            written: Written::default(),
            size_bytes: AtomicU64::new(opened.engine.get_used_size() as u64),
            writer_thread: Mutex::new(None),
        });
        let helpers = Helpers::start(blocking, &opened.engine, &shared, &opened.watch)?;
        helpers.purge();
        let writer = Writer {
            shared: shared.clone(),
            watch: opened.watch.clone(),
            watermark_due_micros: clock.monotonic_micros() + config::WATERMARK_INTERVAL.as_micros() as u64,
            clock,
            engine: Some(opened.engine),
            helpers,
            builder: opened.builder,
            last_batch: opened.last_batch,
            purge_interval_bytes: config.target_file_bytes / 4,
            unpurged_bytes: 0,
        };
        blocking.spawn(
            "log-write".to_owned(),
            Box::new(move || {
                *writer.shared.writer_thread.lock() = Some(thread::current().id());
                writer.run();
            }),
        )?;
        Ok(Self { shared, watch: opened.watch, recovered: opened.recovered, lock: Mutex::new(Some(opened.lock)) })
    }

    /// Reads from memory; if entries are missing there, the reader's thread gets the request. `None`: it will answer.
    fn begin_read(&self, request: ReadRequest) -> io::Result<Option<Vec<LogEntry>>> {
        let ReadRequest { group, range, max_bytes, .. } = &request;
        if let Found::Entries(entries) = self.shared.queue.read(*group, range.clone(), *max_bytes)? {
            return Ok(Some(entries));
        }
        let reader = self.shared.reader.lock().clone().ok_or_else(closed)?;
        reader.send(request).map_err(|_| closed())?;
        Ok(None)
    }
}

impl LogStore for EngineLogStore {
    fn recovered(&self) -> BTreeMap<GroupId, RecoveredGroup> {
        self.recovered.clone()
    }

    fn append(&self, group: GroupId, entries: Vec<LogEntry>, done: OnFlush) {
        self.shared.queue.push(group, LogOp::Append(entries), Some(done));
    }

    fn save_vote(&self, group: GroupId, vote: Bytes, done: OnFlush) {
        self.shared.queue.push(group, LogOp::Vote(vote), Some(done));
    }

    fn save_committed(&self, group: GroupId, committed: Bytes) {
        self.shared.queue.push(group, LogOp::Committed(committed), None);
    }

    fn truncate_after(&self, group: GroupId, last: Option<u64>, done: OnFlush) {
        self.shared.queue.push(group, LogOp::TruncateAfter(last), Some(done));
    }

    fn purge(&self, group: GroupId, index: u64, purged: Bytes, done: OnFlush) {
        self.shared.queue.push(group, LogOp::Purge { index, purged }, Some(done));
    }

    fn read(&self, group: GroupId, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        let (reply, read) = sync_channel(1);
        let answer = Box::new(move |entries| drop(reply.send(entries)));
        match self.begin_read(ReadRequest { group, range, max_bytes, answer })? {
            Some(entries) => Ok(entries),
            None => read.recv().map_err(|_| closed())?,
        }
    }

    fn read_async(&self, group: GroupId, range: Range<u64>, max_bytes: usize) -> ReadingLog {
        let (reply, read) = oneshot::channel();
        let answer = Box::new(move |entries| drop(reply.send(entries)));
        let begun = self.begin_read(ReadRequest { group, range, max_bytes, answer });
        Box::pin(async move {
            match begun? {
                Some(entries) => Ok(entries),
                None => read.await.map_err(|_| closed())?,
            }
        })
    }

    fn remove_group(&self, group: GroupId, done: OnFlush) {
        self.shared.queue.push(group, LogOp::Remove, Some(done));
    }

    fn close(&self) -> io::Result<()> {
        self.shared.queue.close()?;
        drop(self.lock.lock().take());
        Ok(())
    }

    fn size_bytes(&self) -> u64 {
        self.shared.size_bytes.load(Ordering::Relaxed)
    }

    fn stats(&self) -> LogStats {
        let written = &self.shared.written;
        LogStats {
            batches: written.batches.load(Ordering::Relaxed),
            writes: written.writes.load(Ordering::Relaxed),
            entries: written.entries.load(Ordering::Relaxed),
            bytes: written.bytes.load(Ordering::Relaxed),
            syncs: self.watch.syncs.load(Ordering::Relaxed),
            sync_micros: self.watch.sync_micros.load(Ordering::Relaxed),
            sync_micros_max: self.watch.sync_micros_max.load(Ordering::Relaxed),
        }
    }
}

impl Drop for EngineLogStore {
    fn drop(&mut self) {
        // The last owner may be a callback, which runs on the writer's own thread.
        let on_writer = *self.shared.writer_thread.lock() == Some(thread::current().id());
        self.shared.queue.drop_store(!on_writer);
    }
}
