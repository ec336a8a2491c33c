//! What the callers of a log, its writer and its helpers share.

use std::{
    io,
    ops::Range,
    sync::{Arc, atomic::AtomicU64, mpsc::Sender},
    thread::ThreadId,
};

use parking_lot::Mutex;

use super::{super::LogEntry, queue::Queue};
use andante_machine::GroupId;

/// What callers, the writer and its helpers share.
pub(super) struct Shared {
    pub(super) queue: Queue,
    pub(super) reader: ReaderQueue,
    pub(super) written: Written,
    pub(super) size_bytes: AtomicU64,
    pub(super) writer_thread: Mutex<Option<ThreadId>>,
}

/// Counters of the writer.
#[derive(Default)]
pub(super) struct Written {
    pub(super) batches: AtomicU64,
    pub(super) writes: AtomicU64,
    pub(super) entries: AtomicU64,
    pub(super) bytes: AtomicU64,
}

/// A read of entries that are not all in memory.
pub(super) struct ReadRequest {
    pub(super) group: GroupId,
    pub(super) range: Range<u64>,
    pub(super) max_bytes: usize,
    /// Takes the answer; must not block. Dropped without an answer when the log is closed.
    pub(super) answer: Box<dyn FnOnce(io::Result<Vec<LogEntry>>) + Send>,
}

/// The reader's queue, empty once the log is closed. Callers wait for their answers: it is never longer than there
/// are groups and followers.
pub(super) type ReaderQueue = Arc<Mutex<Option<Sender<ReadRequest>>>>;
