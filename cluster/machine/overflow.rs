//! The rows that a machine drops from its state although somebody still needs them.
//!
//! A machine may produce a stream of rows with increasing positions, and keep only the latest ones. The host stores the
//! others on disk. They are not part of the machine's state, so replicas may hold different parts of them.

use std::{ops::Range, sync::Arc};

/// Consecutive rows. All replicas divide the stream into the same chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The positions of the rows. The range is never empty.
    pub positions: Range<u64>,
    /// When the first row was made, in UTC milliseconds.
    pub made_ms: u64,
    /// When the machine dropped the rows, in UTC milliseconds.
    pub dropped_ms: u64,
    /// The rows, in the machine's encoding.
    pub rows: Arc<[u8]>,
}

/// What a machine reports about its stream after a command or a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overflow {
    /// The chunks that the latest command dropped.
    pub dropped: Vec<Chunk>,
    /// The range begins at the first position that anybody needs, and ends at the first needed one that the machine
    /// still has. It is empty if the machine has all needed rows.
    pub needed: Range<u64>,
}
