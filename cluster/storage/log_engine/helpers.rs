//! Two threads beside the writer: one reads, one deletes what is no longer needed.
//!
//! Reads have a thread of their own for a reason: raft-engine caches the last block read per *thread*, by file number
//! and offset only. Two logs read on one thread (two nodes in a process, or one log before and after a repair) would
//! get each other's entries.

use std::{
    io,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{Receiver, SyncSender, channel, sync_channel},
    },
};

use bytes::Bytes;
use raft_engine::env::FileSystem;

use super::{
    super::LogEntry,
    batch::{Framed, INDEX_BYTES, into_io},
    files::Watch,
    format::region,
    queue::append_read,
    shared::{ReadRequest, ReaderQueue, Shared},
    store::Engine,
    view::Found,
};
use andante_env::Blocking;
use andante_machine::GroupId;

/// How many helpers there are.
pub(super) const HELPERS: usize = 2;
/// Entries fetched at once: their positions take 64 bytes each.
const MAX_FETCHED_ENTRIES: u64 = 16 * 1024;
/// Bytes fetched at once; a longer read continues after them.
const MAX_FETCHED_BYTES: usize = 16 * 1024 * 1024;
/// How often a read starts again because entries were overwritten or moved meanwhile.
const MAX_READ_ATTEMPTS: usize = 8;

/// The writer's handles to the helpers; they end when these are dropped.
pub(super) struct Helpers {
    reader: ReaderQueue,
    purger: Option<SyncSender<()>>,
}

impl Helpers {
    /// Starts both.
    pub(super) fn start<F: FileSystem + 'static>(
        blocking: &dyn Blocking,
        engine: &Arc<Engine<F>>,
        shared: &Arc<Shared>,
        watch: &Arc<Watch>,
    ) -> io::Result<Self> {
        let (sender, requests) = channel();
        let (purger, nudges) = sync_channel(1);
        *shared.reader.lock() = Some(sender);
        // Dropped on an error, it ends what was started.
        let helpers = Self { reader: shared.reader.clone(), purger: Some(purger) };
        let log = engine.clone();
        let ended = shared.clone();
        blocking.spawn("log-read".to_owned(), Box::new(move || read_loop(log, &requests, &ended)))?;
        let log = engine.clone();
        let ended = shared.clone();
        let watch = watch.clone();
        blocking.spawn("log-purge".to_owned(), Box::new(move || purge_loop(log, &nudges, &ended, &watch)))?;
        Ok(helpers)
    }

    /// Asks for deletion of files that are no longer needed.
    pub(super) fn purge(&self) {
        if let Some(purger) = &self.purger {
            // A full channel already has a request.
            let _full = purger.try_send(());
        }
    }

    /// Ends both after their current work.
    pub(super) fn end(&mut self) {
        *self.reader.lock() = None;
        self.purger = None;
    }
}

impl Drop for Helpers {
    fn drop(&mut self) {
        self.end();
    }
}

fn read_loop<F: FileSystem>(engine: Arc<Engine<F>>, requests: &Receiver<ReadRequest>, shared: &Shared) {
    while let Ok(ReadRequest { group, range, max_bytes, answer }) = requests.recv() {
        answer(read(&engine, shared, group, &range, max_bytes));
    }
    drop(engine);
    shared.queue.helper_ended();
}

/// Reads entries from disk and, after them, from memory.
fn read<F: FileSystem>(
    engine: &Engine<F>,
    shared: &Shared,
    group: GroupId,
    range: &Range<u64>,
    max_bytes: usize,
) -> io::Result<Vec<LogEntry>> {
    let mut entries: Vec<LogEntry> = Vec::new();
    let mut left = max_bytes;
    let mut seen = None;
    let mut attempts = 0;
    loop {
        let next = entries.last().map_or(range.start, |last| last.index + 1);
        if seen.is_some_and(|changes| shared.queue.changed(group, changes)) {
            attempts += 1;
            if attempts == MAX_READ_ATTEMPTS {
                return Err(io::Error::other("the log changes faster than it can be read"));
            }
            (entries, left, seen) = (Vec::new(), max_bytes, None);
            continue;
        }
        if !entries.is_empty() && left == 0 {
            return Ok(entries);
        }
        match shared.queue.read(group, next..range.end, left)? {
            Found::Entries(tail) => {
                if seen.is_some_and(|changes| shared.queue.changed(group, changes)) {
                    continue;
                }
                append_read(&mut entries, tail, &mut left);
                return Ok(entries);
            }
            Found::OnDisk { range: on_disk, changes } => {
                seen.get_or_insert(changes);
                let fetched = catch_unwind(AssertUnwindSafe(|| fetch(engine, group, on_disk, left)))
                    .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::InvalidData, "an entry reads back wrong")));
                match fetched {
                    Ok(fetched) => append_read(&mut entries, fetched, &mut left),
                    // The entries may have been purged or moved meanwhile.
                    Err(_) if attempts + 1 < MAX_READ_ATTEMPTS => {
                        attempts += 1;
                        (entries, left, seen) = (Vec::new(), max_bytes, None);
                    }
                    Err(e) => return Err(e),
                }
            }
        }
    }
}

fn fetch<F: FileSystem>(
    engine: &Engine<F>,
    group: GroupId,
    range: Range<u64>,
    max_bytes: usize,
) -> io::Result<Vec<LogEntry>> {
    let Range { start, end } = range;
    let end = end.min(start.saturating_add(MAX_FETCHED_ENTRIES));
    let mut entries = Vec::new();
    engine
        .fetch_entries_to::<Framed>(region(group), start, end, Some(max_bytes.min(MAX_FETCHED_BYTES)), &mut entries)
        .map_err(into_io)?;
    Ok((start..)
        .zip(entries)
        .map(|(index, entry)| LogEntry { index, data: Bytes::from(entry.value).slice(INDEX_BYTES..) })
        .collect())
}

fn purge_loop<F: FileSystem>(engine: Arc<Engine<F>>, nudges: &Receiver<()>, shared: &Shared, watch: &Watch) {
    while let Ok(()) = nudges.recv() {
        let clean = || watch.cleaning.run(|| engine.purge_expired_files().map(drop).map_err(into_io));
        let result = catch_unwind(AssertUnwindSafe(clean))
            .unwrap_or_else(|_| Err(io::Error::other("the log engine panicked while purging")))
            .and_then(|()| watch.check());
        if let Err(error) = result {
            shared.queue.fail(&error);
        }
        shared.size_bytes.store(engine.get_used_size() as u64, Ordering::Relaxed);
    }
    drop(engine);
    shared.queue.helper_ended();
}
