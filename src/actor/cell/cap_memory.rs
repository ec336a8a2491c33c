//! The memory that all frequency caps of a node take, and its limit.

use std::sync::atomic::{AtomicU64, Ordering};

/// The caps may take this part of the node's memory. Saving and replacing their pages needs as much again for a while.
const MEMORY_PART: u64 = 3;
/// The limit on a node that does not know its memory.
const LIMIT_DEFAULT_BYTES: u64 = 4 << 30;

/// The estimated memory of the placements that a node counts.
#[derive(Debug)]
pub struct CapMemory {
    bytes: AtomicU64,
    limit_bytes: AtomicU64,
}

impl Default for CapMemory {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(0), limit_bytes: AtomicU64::new(LIMIT_DEFAULT_BYTES) }
    }
}

impl CapMemory {
    /// Derives the limit from the memory that the node may use.
    pub fn set_usable(&self, usable_bytes: Option<u64>) {
        self.limit_bytes
            .store(usable_bytes.map_or(LIMIT_DEFAULT_BYTES, |bytes| bytes / MEMORY_PART), Ordering::Relaxed);
    }

    /// Records that the counts of one campaign have changed their size.
    pub(super) fn resize(&self, before: u64, after: u64) {
        if before != after {
            self.bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        }
    }

    /// The memory in use.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Its limit.
    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    /// Whether the node must count no further placement.
    pub fn is_full(&self) -> bool {
        self.bytes() >= self.limit_bytes()
    }
}
