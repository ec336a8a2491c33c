//! In-memory twins of the stores, for tests and simulations.
//!
//! Each twin has two states: what its open store shows, and what a crash would leave. A "disk" is the latter: it is
//! cheap to clone, outlives its stores and can be opened repeatedly. Dropping a store without closing it is a crash,
//! which loses unsynced data. Opening a disk makes all calls of earlier stores fail, as if their process had died.
//!
//! [`MemoryStores`] can make the disks of a node slow, full, failing or lost, and crash them. Random outcomes come from
//! a given generator, so that a seed reproduces them.

mod faults;
mod log;
mod overflow;
mod snapshots;
mod state;
mod stores;

pub use super::log_op::LogOp;
pub use faults::{Crash, DiskObserver, Store, Unsynced};
pub use log::{MemoryLogDisk, MemoryLogStore};
pub use overflow::MemoryOverflowDisk;
pub use snapshots::{MemorySnapshotDisk, MemorySnapshots};
pub use state::{MemoryState, MemoryStateDisk, StateOp};
pub use stores::MemoryStores;
