//! Hosts sharded, replicated, deterministic state machines.
//!
//! This crate knows nodes, opaque keys and their buckets, shards, replicas and logs, but not what a shard contains:
//! that is behind one trait, [`Machine`].
//!
//! # The parts
//! - [`mod@env`]: the seams for time, network, randomness, storage and threads (the crate `andante-env`, and
//!   [`env::Env`]).
//! - [`storage`]: what a node keeps on disk (the crate `andante-storage`): [`storage::LogStore`] (logs and votes of all
//!   its groups), [`storage::StateStore`] (records of all its shards), snapshot files, and the rows that machines
//!   have dropped ([`storage::overflow`]).
//! - [`Machine`]: the seam to the layer above (the crate `andante-machine`).
//! - [`directory`]: the replicated state of group 0: nodes, shards, operations, settings.
//! - [`raft`]: openraft over these seams.
//! - [`security`]: mutual TLS between nodes, and tokens to join.
//! - [`placement`]: decides where replicas and leaders go; pure functions.
//! - [`peer`]: the transport between nodes.
//! - [`tasks`]: the supervisor of a node's background tasks.
//! - [`host`]: one node with all its shards.
//! - [`mutant!`]: seeded bugs (in the crate `andante-machine`), compiled in only to test the tests.
//!
//! Each of `directory`, `raft`, `security`, `placement`, `peer` and `host` imports only those before it
//! (`tests/program/tidy.rs`).
//!
//! # Duties of the caller
//! 1. Build an [`env::Env`] (production: [`env::Env::production`]) and give each node its own.
//! 2. Start a node with a factory for machines; a machine must be deterministic (see [`Machine`]).
//! 3. After [`ProposeError::Unknown`] the command may have been applied, or may still be.
//! 4. Shut the node down. Dropping it is like a crash: nothing acknowledged is lost, but the next start takes longer.

pub mod directory;
pub mod env;
pub mod fatal;
pub mod host;
pub mod peer;
pub mod placement;
mod proto;
pub mod raft;
pub mod report;
pub mod security;
pub mod streak;
pub mod tasks;

pub use andante_machine::{
    BUCKETS, Chunk, GroupId, Machine, MachineError, NodeId, Overflow, Record, RecordChange, ShardId, bucket_of, ids,
    mutant, mutants,
};
pub use andante_storage as storage;

pub use host::{Host, HostConfig, ProposeError};
