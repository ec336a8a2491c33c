//! The state machine that a shard replicates ([`Machine`]) with its records, and the ids of nodes, groups and shards.
//!
//! This crate is pure: values and traits, without files, clocks or threads. An implementation of a machine needs nothing
//! else. The seeded bugs ([`mutants`]) are here because machines contain some of them.

pub mod ids;
mod machine;
pub mod mutants;
mod overflow;
mod record;

pub use ids::{BUCKETS, GroupId, NodeId, ShardId, bucket_of};
pub use machine::{Machine, MachineError};
pub use overflow::{Chunk, Overflow};
pub use record::{Record, RecordChange};
