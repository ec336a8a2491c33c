//! The seam to the layer above: the state machine that a shard replicates.

use std::ops::Range;

use bytes::Bytes;

use crate::{Overflow, Record, RecordChange};

/// Records could not be restored: the state is damaged or of an unknown version.
#[derive(Debug, thiserror::Error)]
#[error("state can't be restored: {0}")]
pub struct MachineError(pub String);

/// A deterministic replicated state machine: the state of one shard.
///
/// The same commands in the same order give the same state, replies and digest on every replica, on every machine,
/// for ever: no clock, no randomness, no hash-map order. Time enters as a field of a command.
/// A machine panics when its invariants are broken: the host then stops the process.
pub trait Machine: Send + 'static {
    /// Applies one command (an encoded message of the layer above) at a log index; indexes only grow, with gaps.
    /// Returns the encoded reply. A command that does not decode or is not allowed changes nothing, and its reply says
    /// so.
    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes;

    /// The records that changed since the last call, each once, with their current values. Called between two applies;
    /// together with the index applied last they form one atomic batch of the state store.
    fn take_changes(&mut self) -> Vec<RecordChange>;

    /// The same, but encoded later, on another thread, while `apply` continues: for machines with many records.
    fn cut_changes(&mut self) -> Box<dyn FnOnce() -> Vec<RecordChange> + Send + Sync> {
        let changes = self.take_changes();
        Box::new(|| changes)
    }

    /// All current records, in key order. The iterator is consumed on another thread while `apply` continues, so it
    /// holds a cheap copy (shared, copy-on-write) of the state.
    fn snapshot(&self) -> Box<dyn Iterator<Item = Record> + Send>;

    /// Replaces the whole state by `records` (in key order); an empty iterator gives the initial state.
    /// On error the machine is unusable until another restore succeeds.
    fn restore(&mut self, records: &mut dyn Iterator<Item = Record>) -> Result<(), MachineError>;

    /// A hash over the complete state: equal at equal applied index on every replica.
    fn digest(&self) -> u64;

    /// The rows that the host should keep on disk for the machine. Called after each `apply` and each `restore`.
    fn overflow(&self) -> Overflow {
        Overflow::default()
    }

    /// The positions at which the present state cannot have dropped rows. Called after each `restore`. The host discards
    /// what it has stored there.
    fn void_positions(&self) -> Vec<Range<u64>> {
        Vec::new()
    }
}
