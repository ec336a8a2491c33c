//! openraft over the storage seams.
//!
//! | part | does |
//! |---|---|
//! | [`types`] | openraft's types, filled in: opaque commands and replies, members with an address |
//! | [`codec`] | encodes what consensus keeps on disk |
//! | [`log`] | `RaftLogStorage` over a [`LogStore`](crate::storage::LogStore), and up to where it is flushed |
//! | `replica` | one group's machine, accessed between two applies |
//! | [`machine`] | `RaftStateMachine` over a replica, the state store and the snapshot store |
//! | `snapshot` | building and installing snapshot files |
//! | `group_stores` | the stores and the snapshot permits that all groups share |
//! | `transfers`, `outgoing` | keep the log after a snapshot until the peer that receives it has caught up |
//! | `room` | the free space that snapshots need |
//! | `flush` | the one task per node that makes changed records durable |
//! | `recovery` | restores a group's state at a start |
//! | [`network`] | the transport seam |
//! | [`config`] | timers and limits |
//!
//! Two rules hold everywhere: what is written for an applied entry (records, snapshot) becomes visible on disk only
//! after that entry is flushed in this node's own log, and a group's log is purged only up to a durable snapshot file.

pub mod codec;
pub mod config;
mod flush;
mod group_stores;
pub mod log;
pub mod machine;
pub mod network;
mod outgoing;
pub(crate) mod recovery;
mod replica;
pub(crate) mod room;
mod snapshot;
mod transfers;
pub mod types;

pub use flush::Flusher;
pub use group_stores::{GroupStores, SnapshotPermits};
pub use recovery::Gap;
pub use replica::Replica;
pub use snapshot::SnapshotData;
