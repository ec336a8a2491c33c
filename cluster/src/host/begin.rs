//! Compares a requested operation with the operations and nodes that exist. Pure.

use std::sync::Arc;

use crate::{
    NodeId, ShardId,
    directory::{Directory, Operation, OperationKind, OperationState, OperationStep, StepState},
    placement::plan::{Goal, Step},
};

/// A plan, with the generation of the state that it was made from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Its goal.
    pub goal: Goal,
    /// Raised by each change of the state that plans are made from.
    pub placement_generation: u64,
    /// The steps; none: the goal is reached already.
    pub steps: Vec<Step>,
}

/// How an operation gets its first steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Begin {
    /// The steps to a goal, planned now.
    Goal(Goal),
    /// Exactly this plan, or nothing.
    Plan(Plan),
    /// No steps: nothing moves.
    Cordon,
}

/// Whether an operation does what was requested.
pub(super) fn does(known: &Operation, asked: &Operation, begin: &Begin) -> bool {
    let mut steps = known.steps.iter();
    let is_same = match begin {
        // Further steps may follow these: failed ones are planned anew.
        Begin::Plan(plan) => plan.steps.iter().all(|Step { shard, from, to, .. }| {
            steps.next().is_some_and(|step| (&ShardId(step.shard), &step.from_ids, &step.to_ids) == (shard, from, to))
        }),
        Begin::Goal(Goal::Move { shard, from, to }) => steps.next().is_some_and(|step| {
            let before = &step.from_ids;
            let after = &step.to_ids;
            step.shard == shard.0 && before.contains(from) && !after.contains(from) && after.contains(to)
        }),
        Begin::Goal(Goal::Lead { shard, node }) => {
            steps.next().is_some_and(|step| step.shard == shard.0 && step.to_ids.first() == Some(node))
        }
        Begin::Goal(_) | Begin::Cordon => true,
    };
    let request = |operation: &Operation| (operation.kind, operation.nodes(), operation.replication_factor);
    is_same && request(known) == request(asked)
}

/// The shard and the nodes that a request names.
pub(super) fn named(operation: &Operation, begin: &Begin) -> (Option<ShardId>, Vec<NodeId>) {
    match begin {
        Begin::Goal(Goal::Move { shard, from, to }) => (Some(*shard), vec![*from, *to]),
        Begin::Goal(Goal::Lead { shard, node }) => (Some(*shard), vec![*node]),
        _ => (None, operation.nodes()),
    }
}

/// The shard or node that a request names and that does not exist, in words.
pub(super) fn absent(directory: &Directory, operation: &Operation, begin: &Begin) -> Option<String> {
    let (shard, nodes) = named(operation, begin);
    let shard = shard.filter(|shard| !directory.replicas.contains_key(shard)).map(|shard| format!("shard {}", shard.0));
    let mut nodes = nodes.into_iter().filter(|node| !directory.nodes.contains_key(node));
    shard.or_else(|| nodes.next().map(|node| format!("node {node}")))
}

/// The open operation that does exactly what was requested. A request with a plan of its own never matches.
pub(super) fn under_way(directory: &Directory, asked: &Operation, begin: &Begin) -> Option<Arc<Operation>> {
    let limits =
        |operation: &Operation| (operation.moves_at_once, operation.bytes_per_second, operation.step_timeout_ms);
    let goes_back = |step: &OperationStep| {
        matches!(step.state(), StepState::Cancelling | StepState::Cancelled | StepState::Failing)
    };
    let gets_there = |known: &Operation| known.state() == OperationState::Running && !known.steps.iter().any(goes_back);
    let mut open = directory.open_operations().filter(|known| gets_there(known) && limits(known) == limits(asked));
    open.find(|known| matches!(begin, Begin::Goal(_)) && does(known, asked, begin)).cloned()
}

/// Whether a request needs no operation, provided that nothing has to move for it.
pub(super) fn is_reached(directory: &Directory, operation: &Operation) -> bool {
    let node = operation.node_id;
    let cordon = |node: NodeId| directory.nodes.get(&node).and_then(|node| node.cordon.as_ref());
    match operation.kind() {
        OperationKind::Uncordon => cordon(node).is_none(),
        OperationKind::Replicate => directory.replication() == operation.replication_factor as usize,
        OperationKind::Drain => operation.nodes().into_iter().all(|node| {
            let holds = directory.replicas.values().any(|here| here.all().any(|holder| holder == node));
            cordon(node).is_some_and(|cordon| cordon.until_ms == 0) && !holds
        }),
        _ => node == 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{Cordon, NodeInfo, Replicas};

    fn moving() -> Operation {
        let mut step =
            OperationStep { shard: 1, from_ids: vec![1, 2, 3], to_ids: vec![1, 2, 4], ..OperationStep::default() };
        step.set_state(StepState::Moving);
        let mut operation = Operation { operation_id: 7, steps: vec![step], ..Operation::default() };
        operation.set_kind(OperationKind::Move);
        operation.set_state(OperationState::Running);
        operation
    }

    fn move_to(shard: u32, to: NodeId) -> Begin {
        Begin::Goal(Goal::Move { shard: ShardId(shard), from: 3, to })
    }

    #[test]
    fn an_operation_does_what_it_was_begun_with_and_nothing_else() {
        let known = moving();
        let asked = moving();
        assert!(does(&known, &asked, &move_to(1, 4)));
        for other in [move_to(0, 4), move_to(1, 5)] {
            assert!(!does(&known, &asked, &other), "{other:?}");
        }
        let plan = |to: Vec<NodeId>| {
            let step = Step { shard: ShardId(1), from: vec![1, 2, 3], to, why: String::new() };
            let goal = Goal::Move { shard: ShardId(1), from: 3, to: 4 };
            Begin::Plan(Plan { goal, placement_generation: 1, steps: vec![step] })
        };
        assert!(does(&known, &asked, &plan(vec![1, 2, 4])));
        assert!(!does(&known, &asked, &plan(vec![4, 1, 2])), "another plan");
        let mut drain = Operation { node_id: 3, ..Operation::default() };
        drain.set_kind(OperationKind::Drain);
        assert!(!does(&known, &drain, &Begin::Goal(Goal::Empty(3))));
    }

    #[test]
    fn what_is_being_done_is_found_and_what_does_not_exist_is_named() {
        let nodes = (1..=4).map(|node| (node, NodeInfo::default())).collect();
        let replicas = (0..2).map(|shard| (ShardId(shard), Replicas::formed_on(1))).collect();
        let operations = [(7, Arc::new(moving()))].into();
        let mut directory = Directory { nodes, replicas, operations, ..Directory::default() };
        let found = |directory: &Directory, begin: &Begin| {
            under_way(directory, &Operation { node_id: 0, ..moving() }, begin).map(|found| found.operation_id)
        };
        assert_eq!(found(&directory, &move_to(1, 4)), Some(7));
        assert_eq!(found(&directory, &move_to(0, 4)), None);
        let plan = Plan { goal: Goal::Balance, placement_generation: 0, steps: Vec::new() };
        assert_eq!(found(&directory, &Begin::Plan(plan)), None, "exactly this plan is to be carried out");
        let mut rebalance = Operation::default();
        rebalance.set_kind(OperationKind::Rebalance);
        assert_eq!(under_way(&directory, &rebalance, &Begin::Goal(Goal::Balance)), None, "that is no rebalance");
        let mut goes_back = moving();
        goes_back.steps[0].set_state(StepState::Failing);
        let mut paused = moving();
        paused.set_state(OperationState::Paused);
        for known in [goes_back, paused] {
            directory.operations.insert(7, Arc::new(known));
            assert_eq!(found(&directory, &move_to(1, 4)), None, "it does not get there");
        }

        let about = |node_id| Operation { node_id, ..Operation::default() };
        assert_eq!(absent(&directory, &about(0), &move_to(1, 4)), None);
        assert_eq!(absent(&directory, &about(0), &move_to(9, 4)).as_deref(), Some("shard 9"));
        assert_eq!(absent(&directory, &about(0), &move_to(1, 9)).as_deref(), Some("node 9"));
        assert_eq!(absent(&directory, &about(9), &Begin::Cordon).as_deref(), Some("node 9"));
    }

    #[test]
    fn what_is_so_already_begins_nothing() {
        let is_reached = |kind: OperationKind, node_id, holder, until_ms: Option<u64>| {
            let cordon = until_ms.map(|until_ms| Cordon { until_ms, ..Cordon::default() });
            let nodes = [(3, NodeInfo { cordon, ..NodeInfo::default() })].into();
            let replicas = [(ShardId(0), Replicas::formed_on(holder))].into();
            let mut operation = Operation { node_id, ..Operation::default() };
            operation.set_kind(kind);
            is_reached(&Directory { nodes, replicas, ..Directory::default() }, &operation)
        };
        let table = [
            (is_reached(OperationKind::Rebalance, 0, 3, None), true, "no steps"),
            (is_reached(OperationKind::Drain, 3, 1, Some(0)), true, "it is drained"),
            (is_reached(OperationKind::Drain, 3, 3, Some(0)), false, "it has a replica"),
            (is_reached(OperationKind::Drain, 3, 1, Some(9)), false, "its cordon will end"),
            (is_reached(OperationKind::Drain, 3, 1, None), false, "it may get something"),
            (is_reached(OperationKind::Decommission, 3, 1, Some(0)), false, "it is still known"),
            (is_reached(OperationKind::Uncordon, 3, 1, None), true, "it has no cordon"),
            (is_reached(OperationKind::Uncordon, 3, 1, Some(0)), false, "it has one"),
        ];
        for (is, expected, why) in table {
            assert_eq!(is, expected, "{why}");
        }
    }
}
