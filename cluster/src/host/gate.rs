//! Admission of work on a node, and its end.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::{sync::Semaphore, time::Instant};

use crate::{fatal::Fatal, tasks::Tasks};

/// Command bytes of all groups of a node in flight: bounds the memory that a stuck disk can hold.
pub const MAX_IN_FLIGHT_BYTES: usize = 128 << 20;
/// Bytes per permit (semaphores count in `u32`); a command takes at least one.
pub(super) const BYTES_PER_PERMIT: usize = 1 << 10;

/// Admits the proposals of all groups of a node until it stops.
pub(super) struct Gate {
    pub(super) fatal: Fatal,
    pub(super) tasks: Tasks,
    /// When the node started.
    pub(super) opened_at: Instant,
    stopping: AtomicBool,
    /// Permits for command bytes.
    pub(super) bytes: Arc<Semaphore>,
}

impl Gate {
    pub(super) fn new(fatal: Fatal, tasks: Tasks) -> Self {
        let bytes = Arc::new(Semaphore::new(MAX_IN_FLIGHT_BYTES / BYTES_PER_PERMIT));
        Self { fatal, tasks, opened_at: Instant::now(), stopping: AtomicBool::new(false), bytes }
    }

    /// Admits nothing from now on.
    pub(super) fn stop(&self) {
        self.tasks.expect_ends();
        self.stopping.store(true, Ordering::Release);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire) || self.fatal.is_set()
    }
}
