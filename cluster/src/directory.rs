//! The directory: what the nodes of a cluster agree on. Raft group 0.
//!
//! It holds the cluster's id and incarnation, the bucket-to-shard table, the nodes, each shard's replicas, operations on
//! them, and named settings of the layer above (opaque here). Every node has a replica, so reading it is local.

mod incarnation;
mod machine;
mod operate;
mod operation;
mod placed;
mod serve_only;
mod state;

pub use machine::{DirectoryMachine, MAX_SETTING_BYTES, MAX_SETTING_NAME_BYTES, MAX_SETTINGS};
pub use operation::{
    BYTES_PER_SECOND_MIN, Cordon, LEADER_OWNER, MAX_MOVES_AT_ONCE, MAX_OPERATIONS_ENDED, MAX_OPERATIONS_OPEN,
    MAX_REASON_BYTES, MAX_STEPS, Operation, OperationKind, OperationState, OperationStep, OtherNode, SEVERAL_NODES,
    STEP_TIMEOUT_MS, StepState,
};
pub use placed::{MAX_NODES, REPLICATION, REPLICATION_FACTORS};
pub(crate) use serve_only::NEEDS_LEVEL;
pub(crate) use state::same_nodes;
pub use state::{Cluster, Directory, MAX_SHARDS, NodeInfo, Replicas, Setting};
