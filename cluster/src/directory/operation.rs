//! Operations on shards and nodes, as the directory records them: the request, its steps, and their outcome.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::state::{Directory, same_nodes};
pub use crate::proto::{
    Cordon, OperationKind, OperationRecord as Operation, OperationState, OperationStep, OtherNode, StepState,
};
use crate::{NodeId, ShardId};

/// Most operations at once.
pub const MAX_OPERATIONS_OPEN: usize = 16;
/// Most ended operations that are kept.
pub const MAX_OPERATIONS_ENDED: usize = 256;
/// Most changes of an operation that are kept, the latest ones.
pub(super) const MAX_CHANGES: usize = 16;
/// Most steps of an operation, including those that were planned anew.
pub const MAX_STEPS: usize = 1_024;
pub(super) const MAX_OWNER_BYTES: usize = 256;
/// Longest reason for an operation.
pub const MAX_REASON_BYTES: usize = 1_024;
pub(super) const MAX_REQUEST_ID_BYTES: usize = 64;
/// Most steps of an operation under way at once.
pub const MAX_MOVES_AT_ONCE: u32 = 64;
/// Lowest limit for the snapshots of an operation, in bytes per second: a shard of 4 GB still arrives within a day.
pub const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// Limits of a step's timeout: after it the step is taken back.
pub const STEP_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;

/// From this feature level on one operation can empty several nodes.
pub const SEVERAL_NODES: u32 = 7;
/// The owner of operations that the directory's leader begins itself.
pub const LEADER_OWNER: &str = "andante";

impl Operation {
    /// The nodes that it is about.
    pub fn nodes(&self) -> Vec<NodeId> {
        let first = Some(self.node_id).filter(|node| *node != 0);
        first.into_iter().chain(self.others.iter().map(|other| other.node_id)).collect()
    }

    /// Whether the directory's leader has begun it because nodes have joined, shards lack replicas, or load is uneven.
    pub fn is_automatic_rebalance(&self) -> bool {
        self.kind() == OperationKind::Rebalance && self.owner == LEADER_OWNER
    }

    /// Whether the [balancer](crate::placement::balancer) began this operation. Only the balancer gives reasons that
    /// start with "for" and a duration.
    pub fn is_by_balancer(&self) -> bool {
        self.is_automatic_rebalance() && self.reason.starts_with("for ")
    }

    /// Whether it is not over yet.
    pub fn is_open(&self) -> bool {
        matches!(self.state(), OperationState::Running | OperationState::Paused | OperationState::Cancelling)
    }

    /// Whether it only cordons or uncordons its node, which is over at once.
    pub fn is_cordon(&self) -> bool {
        matches!(self.kind(), OperationKind::Cordon | OperationKind::Uncordon)
    }

    /// Whether it removes its node from the cluster.
    pub fn forgets_node(&self) -> bool {
        matches!(self.kind(), OperationKind::Decommission | OperationKind::Replace)
    }

    /// Whether the last step of each shard is done: failed ones before it were planned anew.
    pub fn is_made(&self) -> bool {
        let last: BTreeMap<u32, StepState> = self.steps.iter().map(|step| (step.shard, step.state())).collect();
        last.values().all(|state| *state == StepState::Done)
    }

    /// Whether it moves all replicas and leaderships away from its node.
    pub fn empties_node(&self) -> bool {
        self.forgets_node() || matches!(self.kind(), OperationKind::Drain | OperationKind::Heal)
    }
}

impl OperationStep {
    /// Stands for the directory where a shard's number is expected: no shard has it. Older programs refuse it.
    pub const DIRECTORY: u32 = u32::MAX;

    /// The shard of this number, or the directory, in words.
    pub fn name_of(shard: u32) -> String {
        if shard == Self::DIRECTORY { "the directory".to_owned() } else { format!("shard {shard}") }
    }

    /// Whether it changes the directory's voters or leader.
    pub fn is_about_directory(&self) -> bool {
        self.shard == Self::DIRECTORY
    }

    /// The node to which the step is transferring the directory's leadership now, if that is what it does.
    pub fn new_directory_leader(&self) -> Option<NodeId> {
        let transfers = self.is_about_directory() && same_nodes(&self.from_ids, &self.to_ids);
        self.to_ids.first().copied().filter(|_| transfers && self.state() == StepState::Moving)
    }

    /// Whether it is not over yet.
    pub fn is_open(&self) -> bool {
        self.state() == StepState::Waiting || self.is_under_way()
    }

    /// Whether its shard is moving, there or back.
    pub fn is_under_way(&self) -> bool {
        matches!(self.state(), StepState::Moving | StepState::Cancelling | StepState::Failing)
    }
}

impl Directory {
    /// The operations that are not over yet, the oldest first.
    pub fn open_operations(&self) -> impl DoubleEndedIterator<Item = &Arc<Operation>> {
        self.operations.values().filter(|operation| operation.is_open())
    }

    /// The operation that works on a shard, and its next step there.
    pub fn operation_on(&self, shard: ShardId) -> Option<(&Arc<Operation>, &OperationStep)> {
        self.open_operations().find_map(|operation| {
            let step = operation.steps.iter().find(|step| step.shard == shard.0 && step.is_open())?;
            Some((operation, step))
        })
    }

    /// Refuses a shard that an operation works on: only that one moves it.
    pub(crate) fn check_free(&self, shard: ShardId) -> Result<(), String> {
        match self.operation_on(shard) {
            Some((operation, _)) => {
                Err(format!("operation {} works on {}", operation.operation_id, OperationStep::name_of(shard.0)))
            }
            None => Ok(()),
        }
    }

    /// Refuses a node that another operation is about.
    pub(crate) fn check_only(&self, node: NodeId) -> Result<(), String> {
        match self.open_operations().find(|other| other.nodes().contains(&node)) {
            Some(other) => {
                Err(format!("operation {} already works on node {node}; cancel it first", other.operation_id))
            }
            None => Ok(()),
        }
    }

    /// The operation that is moving a shard to its target. On the way back it only waits until the shard is settled.
    pub fn moved_by(&self, shard: ShardId) -> Option<&Arc<Operation>> {
        self.operation_on(shard).filter(|(_, step)| step.state() == StepState::Moving).map(|(operation, _)| operation)
    }

    /// The shards whose operations are throttled, with the bytes of snapshots that each node may send in a second.
    /// Every node has the directory already.
    pub fn throttled(&self) -> BTreeMap<ShardId, u64> {
        let slows = self.open_operations().filter(|operation| operation.bytes_per_second != 0);
        let shards = slows.flat_map(|operation| {
            let steps = operation.steps.iter().filter(|step| step.is_under_way() && !step.is_about_directory());
            steps.map(|step| (ShardId(step.shard), operation.bytes_per_second))
        });
        shards.collect()
    }

    /// The nodes that are being removed from the cluster, and give their votes for the directory away. One that answers
    /// keeps its vote until the shards have left it: the others may be too few to go on without it before.
    pub fn leaving(&self) -> BTreeSet<NodeId> {
        let leaves = |operation: &&Arc<Operation>| {
            let holds = operation.nodes().into_iter().any(|node| self.has_replicas_on(node));
            let is_free = operation.kind() == OperationKind::Replace || !holds;
            operation.forgets_node() && operation.state() != OperationState::Cancelling && is_free
        };
        self.open_operations().filter(leaves).flat_map(|operation| operation.nodes()).collect()
    }

    /// The nodes that have no replicas, and get none until an operator uncordons them.
    pub fn drained(&self) -> BTreeSet<NodeId> {
        let cordoned = self.nodes.iter().filter(|(_, info)| info.cordon.as_ref().is_some_and(|it| it.until_ms == 0));
        cordoned.map(|(node, _)| *node).filter(|node| !self.has_replicas_on(*node)).collect()
    }

    /// Whether a shard is on a node, or is moving to it.
    pub(crate) fn has_replicas_on(&self, node: NodeId) -> bool {
        self.replicas.values().any(|replicas| replicas.all().any(|here| here == node))
    }

    /// Whether an operation may still return a shard to a node. A step that only would move there finds another node.
    pub fn may_go_back_to(&self, node: NodeId) -> bool {
        let mut steps = self.open_operations().flat_map(|operation| &operation.steps);
        steps.any(|step| step.is_under_way() && step.from_ids.contains(&node))
    }
}
