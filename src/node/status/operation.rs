//! Operations as clients see them: the request, progress, what it waits for, and explanations. Pure: the directory and
//! the nodes' reports in, messages out.

mod explain;
mod progress;

use std::collections::{BTreeMap, BTreeSet};

use andante_base::finding::Kind;
use andante_cluster::{
    NodeId, ShardId,
    directory::{Directory, Operation, OperationState, OperationStep, OtherNode, StepState},
    host::{BeginOperation, ChangeOperation, Plan},
    placement::{
        execute,
        plan::{Goal, Step},
        weakness,
    },
    report::NodeReport,
};

pub use self::explain::{Absence, explain_directory, explain_node, explain_shard, leaderless, waits_for};
use self::progress::{Copied, copied, left_ms};
use andante_api::v1::{self, OperationKind, Remark};

/// Moves at once by default: four would take half the time, but double the slowest scores meanwhile.
const MOVES_AT_ONCE_DEFAULT: u32 = 1;
/// Timeout of a step by default.
const STEP_TIMEOUT_DEFAULT_MS: u64 = 600_000;

/// A failed operation is named for this long.
pub const FAILED_MS: u64 = 3_600_000;

/// The report of every node, or why there is none.
pub type Reports = BTreeMap<NodeId, Result<NodeReport, String>>;

/// The goal of a specification; `None`: it moves nothing.
pub fn goal(spec: &v1::OperationSpec) -> Option<Goal> {
    let shard = ShardId(spec.shard);
    let node = spec.node_id;
    match spec.kind() {
        OperationKind::Rebalance => Some(Goal::Balance),
        OperationKind::Move => Some(Goal::Move { shard, from: spec.from_node_id, to: spec.to_node_id }),
        OperationKind::Transfer => Some(Goal::Lead { shard, node }),
        OperationKind::Drain | OperationKind::Heal => Some(Goal::Empty(node)),
        OperationKind::Decommission | OperationKind::Replace => Some(Goal::Remove(node)),
        OperationKind::Replicate => Some(Goal::Replicas(spec.replication_factor as usize)),
        OperationKind::Cordon | OperationKind::Uncordon | OperationKind::Maintain | OperationKind::Unspecified => None,
    }
}

/// The nodes that a specification names.
pub fn nodes_of(spec: &v1::OperationSpec) -> Vec<NodeId> {
    [&[spec.node_id], &spec.other_node_ids[..]].concat()
}

/// Those nodes in words, such as `nodes 4, 5`.
fn named_nodes(spec: &v1::OperationSpec) -> String {
    let ids: Vec<String> = nodes_of(spec).iter().map(NodeId::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

/// Whether a specification is about its node as a whole.
fn is_about_node(kind: OperationKind) -> bool {
    !matches!(
        kind,
        OperationKind::Rebalance
            | OperationKind::Move
            | OperationKind::Transfer
            | OperationKind::Replicate
            | OperationKind::Unspecified
    )
}

/// The effect on the node that an operation is about, and on the cluster that it leaves, in words; empty: it is about
/// shards. `voters`: those of the directory.
pub fn would_be(spec: &v1::OperationSpec, directory: &Directory, voters: &BTreeSet<NodeId>) -> String {
    let node = spec.node_id;
    let removed = || {
        let can_vote = directory.nodes.keys().any(|other| *other != node && !voters.contains(other));
        let passes_on = voters.contains(&node) && can_vote;
        let vote = passes_on.then(|| ". Another node would take over its vote in the directory".to_owned());
        let price = weakness(directory, Some(node)).map(|weakness| format!(". After that, {weakness}"));
        vote.into_iter().chain(price).collect::<String>()
    };
    match spec.kind() {
        OperationKind::Drain if !spec.other_node_ids.is_empty() => {
            format!("{} would give up all replicas and accept no new ones until they are uncordoned", named_nodes(spec))
        }
        OperationKind::Drain => {
            format!("node {node} would give up all its replicas and accept no new ones until it is uncordoned")
        }
        OperationKind::Decommission => {
            format!("{} would be removed from the cluster and would stop{}", named_nodes(spec), removed())
        }
        OperationKind::Replace => format!("node {node} would be removed from the cluster{}", removed()),
        OperationKind::Cordon if spec.until_ms == 0 => {
            format!("node {node} would accept no new replicas until it is uncordoned")
        }
        OperationKind::Cordon => format!("node {node} would accept no new replicas until the time that you gave"),
        OperationKind::Uncordon => format!("node {node} would accept new replicas again"),
        OperationKind::Maintain => {
            format!("node {node} would keep its replicas, but lead nothing until it is uncordoned")
        }
        OperationKind::Replicate => format!("every shard would have {} replicas", spec.replication_factor),
        _ => String::new(),
    }
}

/// The directory's record of a request, without steps.
pub fn record(spec: &v1::OperationSpec, owner: String, request_id: String) -> Operation {
    let or = |asked: u64, default: u64| if asked == 0 { default } else { asked };
    Operation {
        kind: spec.kind,
        node_id: if is_about_node(spec.kind()) { spec.node_id } else { 0 },
        others: spec.other_node_ids.iter().map(|&node_id| OtherNode { node_id, former_cordon: None }).collect(),
        owner,
        reason: spec.reason.clone(),
        request_id,
        moves_at_once: if spec.moves_at_once == 0 { MOVES_AT_ONCE_DEFAULT } else { spec.moves_at_once },
        bytes_per_second: spec.bytes_per_second,
        step_timeout_ms: or(spec.step_timeout_ms, STEP_TIMEOUT_DEFAULT_MS),
        until_ms: spec.until_ms,
        replication_factor: spec.replication_factor,
        ..Operation::default()
    }
}

/// A plan, as clients see it.
pub fn plan_to_wire(begin: &BeginOperation) -> v1::OperationPlan {
    let steps = begin.operation.iter().flat_map(|operation| &operation.steps);
    v1::OperationPlan { generation: begin.placement_generation, steps: steps.map(recorded).collect() }
}

/// A plan that a client has received before.
pub fn plan_from_wire(goal: Goal, plan: v1::OperationPlan) -> Plan {
    let step = |step: v1::OperationStep| Step {
        shard: ShardId(step.shard),
        from: step.from_node_ids,
        to: step.to_node_ids,
        why: step.reason,
    };
    Plan { goal, placement_generation: plan.generation, steps: plan.steps.into_iter().map(step).collect() }
}

fn change_to_wire(change: &ChangeOperation) -> v1::OperationChange {
    let ChangeOperation { operation_id, state, cancel_shard, moves_at_once, bytes_per_second, .. } = *change;
    let request = v1::UpdateOperationRequest {
        operation_id,
        state,
        cancel_shard,
        moves_at_once,
        bytes_per_second,
        reason: change.reason.clone(),
        ..Default::default()
    };
    v1::OperationChange { owner: change.owner.clone(), changed_ms: change.now_ms, request: Some(request) }
}

/// An operation as clients see it. With reports its steps say what they wait for.
pub fn to_wire(operation: &Operation, directory: &Directory, reports: Option<&Reports>, now_ms: u64) -> v1::Operation {
    let steps: Vec<v1::OperationStep> =
        operation.steps.iter().map(|step| step_to_wire(step, directory, reports)).collect();
    let ended = operation.steps.iter().filter(|step| !step.is_open()).count();
    // Steps without a known size would distort the progress.
    let with_sizes = operation.steps.iter().zip(&steps).filter(|(recorded, _)| recorded.copy_bytes > 0);
    let copied = with_sizes.map(|(_, step)| Copied::of(step)).fold(Copied::default(), Copied::and);
    // A node that does not answer may come back at any moment, or never.
    let is_silent = |node: &NodeId| reports.is_some_and(|reports| reports.get(node).is_some_and(Result::is_err));
    let waits = operation.steps.iter().any(|step| step.is_under_way() && step.to_ids.iter().any(is_silent));
    let left_ms = if operation.is_open() && !waits {
        left_ms(&steps, ended as u64, copied, now_ms - operation.begun_ms.min(now_ms))
    } else {
        0
    };
    v1::Operation {
        operation_id: operation.operation_id,
        spec: Some(asked_for(operation)),
        owner: operation.owner.clone(),
        state: operation.state,
        steps,
        begun_ms: operation.begun_ms,
        ended_ms: operation.ended_ms,
        result: execute::waits_for(directory, operation).unwrap_or_else(|| operation.result.clone()),
        etag: operation.revision.to_string(),
        steps_ended: ended as u32,
        left_ms,
        changes: operation.changes.iter().map(change_to_wire).collect(),
        bytes_done: copied.done,
        bytes_total: copied.total,
        bytes_per_second: copied.per_second,
    }
}

/// The request. For a single shard the first step shows it; later ones exist because that one failed.
pub(crate) fn asked_for(operation: &Operation) -> v1::OperationSpec {
    let mut spec = v1::OperationSpec {
        kind: operation.kind,
        node_id: operation.node_id,
        other_node_ids: operation.others.iter().map(|other| other.node_id).collect(),
        reason: operation.reason.clone(),
        moves_at_once: operation.moves_at_once,
        bytes_per_second: operation.bytes_per_second,
        step_timeout_ms: operation.step_timeout_ms,
        until_ms: operation.until_ms,
        replication_factor: operation.replication_factor,
        ..Default::default()
    };
    let Some(OperationStep { shard, from_ids, to_ids, .. }) = operation.steps.first() else { return spec };
    let only_in = |these: &[NodeId], others: &[NodeId]| these.iter().find(|node| !others.contains(node)).copied();
    match spec.kind() {
        OperationKind::Move => {
            spec.shard = *shard;
            spec.from_node_id = only_in(from_ids, to_ids).unwrap_or_default();
            spec.to_node_id = only_in(to_ids, from_ids).unwrap_or_default();
        }
        OperationKind::Transfer => (spec.shard, spec.node_id) = (*shard, to_ids.first().copied().unwrap_or_default()),
        _ => {}
    }
    spec
}

/// A step as the directory records it.
fn recorded(step: &OperationStep) -> v1::OperationStep {
    let is_done = step.state() == StepState::Done;
    v1::OperationStep {
        shard: step.shard,
        from_node_ids: step.from_ids.clone(),
        to_node_ids: step.to_ids.clone(),
        reason: step.why.clone(),
        state: step.state,
        note: step.note.clone(),
        begun_ms: step.begun_ms,
        ended_ms: step.ended_ms,
        bytes_done: if is_done { step.copy_bytes } else { 0 },
        // A step that was taken back copies nothing.
        bytes_total: if is_done || step.is_open() { step.copy_bytes } else { 0 },
        ..Default::default()
    }
}

fn step_to_wire(step: &OperationStep, directory: &Directory, reports: Option<&Reports>) -> v1::OperationStep {
    let mut shown = recorded(step);
    let (Some(reports), shard) = (reports, ShardId(step.shard)) else { return shown };
    if step.is_under_way() {
        let copied = copied(step, reports);
        (shown.bytes_done, shown.bytes_total, shown.bytes_per_second) = (copied.done, copied.total, copied.per_second);
        shown.waits_for = waits_for(shard, directory, reports);
    } else if let Some(held_up) =
        execute::held_up(directory, step, &|node| reports.get(&node).is_some_and(Result::is_err))
    {
        shown.waits_for = format!("{held_up}: {}", waits_for(shard, directory, reports));
    }
    shown
}

/// The title of an operation.
pub fn title(spec: &v1::OperationSpec) -> String {
    let v1::OperationSpec { node_id: node, shard, from_node_id: from, to_node_id: to, .. } = spec;
    match spec.kind() {
        OperationKind::Rebalance => "rebalance".into(),
        OperationKind::Move => format!("move {} from node {from} to node {to}", OperationStep::name_of(*shard)),
        OperationKind::Transfer => format!("transfer {} to node {node}", OperationStep::name_of(*shard)),
        OperationKind::Drain => format!("drain {}", named_nodes(spec)),
        OperationKind::Decommission => format!("decommission {}", named_nodes(spec)),
        OperationKind::Replace => format!("replace node {node}"),
        OperationKind::Heal => format!("rebuild the replicas of node {node}"),
        OperationKind::Cordon => format!("cordon node {node}"),
        OperationKind::Uncordon => format!("uncordon node {node}"),
        OperationKind::Maintain => format!("put node {node} into maintenance"),
        OperationKind::Replicate => format!("keep {} replicas of each shard", spec.replication_factor),
        OperationKind::Unspecified => "unknown".into(),
    }
}

/// The reason as the end of a sentence; empty without one.
pub fn because(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(": {reason}") }
}

/// The operations that have failed within the last hour.
pub fn failed_lately(directory: &Directory, now_ms: u64) -> impl Iterator<Item = &Operation> {
    let operations = directory.operations.values().map(|operation| &**operation);
    operations.filter(move |it| it.state() == OperationState::Failed && it.ended_ms + FAILED_MS > now_ms)
}

/// The status's warning about the latest operation that has failed lately.
pub(crate) fn failure(directory: &Directory, now_ms: u64) -> Option<Remark> {
    let failed = failed_lately(directory, now_ms).last()?;
    Some(Kind::WorkFails.remark(format!("{} has failed{}", title_of(failed), because(&failed.result)), show(failed)))
}

/// The status's notes about the open operations.
pub(crate) fn notes(directory: &Directory) -> impl Iterator<Item = Remark> {
    directory.open_operations().map(|open| {
        let state = if open.state() == OperationState::Paused { "is paused" } else { "has not ended yet" };
        Kind::OperationOpen.remark(format!("{} {state}", title_of(open)), show(open))
    })
}

fn show(operation: &Operation) -> String {
    format!("andante cluster ops show {}", operation.operation_id)
}

fn title_of(operation: &Operation) -> String {
    let why = because(&operation.reason);
    format!(
        "operation {} ({}, by {}{why})",
        operation.operation_id,
        title(&asked_for(operation)),
        crate::by(&operation.owner)
    )
}

#[cfg(test)]
mod tests;
