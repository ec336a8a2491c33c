//! A snapshot that is being sent to a peer. It is listed in its replica's [`transfers`](super::transfers) meanwhile.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use tokio::time::Instant;

use super::{replica::Replica, transfers::Position};
use crate::storage::{SnapshotInfo, SnapshotReader};

/// A transfer, from before its snapshot is opened until the peer has installed it.
pub(super) struct Transfer {
    replica: Arc<Replica>,
    id: u64,
    /// Whether anything was sent.
    was_read: AtomicBool,
}

impl Transfer {
    pub(super) fn begin(replica: Arc<Replica>) -> Self {
        let id = replica.transfers.begin();
        Self { replica, id, was_read: AtomicBool::new(false) }
    }

    /// The opened snapshot, whose last entry has this index. The transfer ends when it is dropped.
    pub(super) fn of(self, reader: Arc<dyn SnapshotReader>, index: u64) -> Arc<dyn SnapshotReader> {
        let from = Position { index, bytes: self.replica.position().bytes };
        self.replica.transfers.with(self.id, |sent| sent.from = Some(from));
        Arc::new(Outgoing { reader, transfer: self })
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        if self.was_read.load(Ordering::Relaxed) {
            self.replica.transfers.with(self.id, |sent| sent.ended = Some(Instant::now()));
        } else {
            self.replica.transfers.remove(self.id);
        }
    }
}

struct Outgoing {
    reader: Arc<dyn SnapshotReader>,
    transfer: Transfer,
}

impl SnapshotReader for Outgoing {
    fn info(&self) -> &SnapshotInfo {
        self.reader.info()
    }

    fn read_chunk(&self, offset_bytes: u64, max_bytes: usize) -> io::Result<Bytes> {
        self.transfer.was_read.store(true, Ordering::Relaxed);
        self.reader.read_chunk(offset_bytes, max_bytes)
    }

    fn staleness(&self) -> f64 {
        let Transfer { replica, id, .. } = &self.transfer;
        let applied = replica.position();
        replica.transfers.with(*id, |sent| sent.staleness(applied)).unwrap_or(0.0)
    }
}
