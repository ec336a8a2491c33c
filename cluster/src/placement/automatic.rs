//! Operations that the directory's leader begins itself: a node has joined and gets its share, or is lost and is replaced.
//!
//! Every shard is on [`Directory::replication`] nodes (fewer while there are fewer), in different zones if possible.
//! After a node has joined, all nodes have equally many replicas and preferred leaders, give or take one. A rebalance
//! copies no more than that needs. A node that is down for a while keeps its replicas; it gets no new ones meanwhile.

use std::{collections::BTreeSet, time::Duration};

use super::{
    check::{check, check_change},
    observed::{Observation, PlanInput},
    plan::{Goal, Step, plan},
};
use crate::{
    NodeId, ShardId,
    directory::{
        Directory, LEADER_OWNER, MAX_STEPS, Operation, OperationKind, OperationState, OperationStep, Replicas,
        StepState,
    },
    proto::{BeginOperation, ConfirmLevel, ExtendOperation, directory_command::Command},
};

/// Moves at once while shards lack replicas: they arrive soon, for there is little to copy when a cluster forms.
pub const FILLS_AT_ONCE: u32 = 8;
/// Moves at once otherwise: scores and outcomes go on meanwhile.
const MOVES_AT_ONCE: u32 = 4;
/// Time for one step of healing.
const HEAL_STEP_TIMEOUT_MS: u64 = 600_000;
/// Time for one step of a rebalance: a shard that is being copied is not taken back. A node that is gone is not waited for
/// that long.
pub(super) const REBALANCE_STEP_TIMEOUT_MS: u64 = 6 * 3_600_000;
/// Pause after a rebalance that failed: what stood in its way may be over then.
const AFTER_FAILURE: Duration = Duration::from_secs(30);
/// Pause after an operator has cancelled a rebalance, if shards still lack replicas. Otherwise none follows.
pub const AFTER_CANCEL: Duration = Duration::from_secs(300);
/// A step that failed is planned anew at most this often within one operation.
pub(super) const REPLANS_MAX: u32 = 5;

/// An operation of the directory's leader, which begins now.
pub(super) fn begin(
    directory: &Directory,
    seen: &Observation,
    kind: OperationKind,
    operation: Operation,
) -> BeginOperation {
    let mut operation = Operation { owner: LEADER_OWNER.into(), begun_ms: seen.now_ms, ..operation };
    operation.set_kind(kind);
    let placement_generation = directory.cluster.as_ref().map_or(0, |cluster| cluster.placement_generation);
    BeginOperation { operation: Some(operation), placement_generation }
}

/// Begins to rebuild the replicas of a node that has been away for too long.
///
/// # Errors
/// Why the other nodes can't take its replicas, or what is wrong with the plan.
pub fn heal(directory: &Directory, seen: &Observation, node: NodeId) -> Result<BeginOperation, String> {
    let away_s = seen.away.get(&node).map_or(0, Duration::as_secs);
    let operation = Operation {
        node_id: node,
        reason: format!("node {node} has not answered for {away_s} s"),
        steps: free_steps(directory, seen, Goal::Empty(node), &[])?.unwrap_or_default(),
        moves_at_once: MOVES_AT_ONCE,
        step_timeout_ms: HEAL_STEP_TIMEOUT_MS,
        ..Operation::default()
    };
    Ok(begin(directory, seen, OperationKind::Heal, operation))
}

/// Begins to replace a node whose address a newly joined node has taken, which means that it came back with an empty
/// disk. This is tried once, before the new node gets its share, so that it receives the replicas of its predecessor.
pub fn replace_predecessor(directory: &Directory, seen: &Observation) -> Option<Command> {
    let balanced = directory.cluster.as_ref()?.balanced_node_id;
    let joined = directory.nodes.iter().filter(|(node, _)| **node > balanced && !seen.away.contains_key(node));
    joined.into_iter().find_map(|(new, info)| {
        let is_former =
            |node: &&NodeId| *node < new && directory.nodes.get(node).is_some_and(|old| old.address == info.address);
        let former = *seen.away.keys().find(is_former)?;
        let is_tried = directory.operations.values().any(|tried| tried.node_id == former && tried.forgets_node());
        if is_tried || directory.check_only(former).is_err() {
            return None;
        }
        let operation = Operation {
            node_id: former,
            reason: format!("node {new} has joined with an empty disk at its address"),
            steps: free_steps(directory, seen, Goal::Empty(former), &[]).ok()??,
            moves_at_once: FILLS_AT_ONCE,
            step_timeout_ms: REBALANCE_STEP_TIMEOUT_MS,
            ..Operation::default()
        };
        Some(Command::BeginOperation(begin(directory, seen, OperationKind::Replace, operation)))
    })
}

/// The steps to a goal on shards that no other operation holds. `None`: the steps of the others come first; the rest is
/// planned after them.
pub(super) fn free_steps(
    directory: &Directory,
    seen: &Observation,
    goal: Goal,
    leaving: &[NodeId],
) -> Result<Option<Vec<OperationStep>>, String> {
    let observed = seen.observed(directory).with_leaving(leaving);
    let mut steps = plan(&observed, goal)?;
    check(&observed, goal, &steps).map_err(|why| format!("the plan failed the safety check: {why}"))?;
    let planned = steps.len();
    steps.retain(|step| directory.operation_on(step.shard).is_none());
    // Nodes are balanced only all together.
    let is_later = steps.len() < planned && (steps.is_empty() || goal == Goal::Balance);
    Ok((!is_later).then(|| steps.into_iter().map(OperationStep::from).collect()))
}

/// The goal of an automatic rebalance. Once a join is dealt with, operators decide where replicas are, as long as the shards
/// have all of them and no zone has too many.
fn goal(directory: &Directory, seen: &Observation) -> Goal {
    let balanced = directory.cluster.as_ref().map_or(0, |cluster| cluster.balanced_node_id);
    match directory.nodes.keys().next_back() > Some(&balanced) {
        true => Goal::Balance,
        false if seen.is_spread_due => Goal::Spread,
        false => Goal::Replicate,
    }
}

/// Whether replicas of a shard share a zone although a node in another zone would take one, as after a zone's outage.
pub fn can_spread(observed: &PlanInput) -> bool {
    plan(observed, Goal::Spread) != plan(observed, Goal::Replicate)
}

/// The steps to a goal that can be taken now, one for each shard. Preferred leaders change without a move only when all moves
/// are made, for a move may change them as well.
pub fn next_steps(observed: &PlanInput, goal: Goal) -> Vec<Step> {
    let mut steps = plan(observed, goal).unwrap_or_default();
    let is_away = |node| observed.nodes.get(&node).is_none_or(|place| !place.leads);
    let is_at_rest = |here: &Replicas| here.settled() || !here.has_quorum(observed.has_standbys, is_away);
    let moves = |step: &Step| step.added().next().is_some() || step.to.len() != step.from.len();
    let all_moved = !steps.iter().any(moves) && observed.replicas.values().all(is_at_rest);
    let mut shards = BTreeSet::new();
    steps.retain(|step| {
        let may_move = |here: &Replicas| here.settled() && check_change(observed, here, &step.to).is_ok();
        shards.insert(step.shard)
            && (all_moved || moves(step))
            && observed.replicas.get(&step.shard).is_some_and(may_move)
    });
    steps
}

/// The next command that a join, or missing replicas, call for, while no other operation gets on: a rebalance begins, or all
/// nodes are confirmed to have their share.
pub fn rebalance(directory: &Directory, seen: &Observation) -> Option<Command> {
    let cluster = directory.cluster.as_ref()?;
    let latest = directory.operations.values().rev().find(|operation| operation.is_automatic_rebalance());
    // One at a time: it gets further steps as long as there are any. A paused one holds up the next one.
    if latest.is_some_and(|latest| latest.is_open()) {
        return None;
    }
    let goal = goal(directory, seen);
    let mut steps = next_steps(&seen.observed(directory), goal);
    if steps.is_empty() {
        // A node that may be back soon still gets its share, and so does one whose shards can't move now.
        let is_away = |node| seen.away.contains_key(&node);
        let is_at_rest = |here: &Replicas| here.settled() && here.has_quorum(directory.has_standbys(), is_away);
        let is_over = goal == Goal::Balance
            && seen.away.keys().all(|node| seen.gone.contains(node))
            && directory.replicas.values().all(is_at_rest);
        return is_over.then_some(Command::ConfirmLevel(ConfirmLevel { node_id: cluster.last_node_id }));
    }
    let pause = match latest.map(|latest| latest.state()) {
        Some(OperationState::Failed) => AFTER_FAILURE,
        // With the cancellation all nodes of that time were confirmed: another one has joined since.
        Some(OperationState::Cancelled) if goal != Goal::Balance => AFTER_CANCEL,
        _ => Duration::ZERO,
    };
    let ended_ms = latest.map_or(0, |latest| latest.ended_ms);
    // In whichever direction a clock was wrong, the pause ends.
    if u128::from(seen.now_ms.abs_diff(ended_ms)) < pause.as_millis() {
        return None;
    }
    let lacks_replicas = steps.iter().any(|step| step.to.len() > step.from.len());
    let moves_at_once = if lacks_replicas { FILLS_AT_ONCE } else { MOVES_AT_ONCE };
    steps.retain(|step| directory.operation_on(step.shard).is_none());
    steps.truncate(moves_at_once as usize);
    if steps.is_empty() {
        return None;
    }
    let newest = directory.nodes.keys().next_back()?;
    let operation = Operation {
        reason: match goal {
            Goal::Balance => format!("node {newest} has joined"),
            Goal::Spread if !lacks_replicas => "replicas of a shard share a zone".to_owned(),
            _ => format!("shards do not have {} replicas", directory.replication()),
        },
        steps: steps.into_iter().map(OperationStep::from).collect(),
        moves_at_once,
        step_timeout_ms: REBALANCE_STEP_TIMEOUT_MS,
        ..Operation::default()
    };
    Some(Command::BeginOperation(begin(directory, seen, OperationKind::Rebalance, operation)))
}

/// Further steps of an automatic rebalance. It holds only as many shards as it moves at once: healing and operators can have
/// the others, and each step is planned from the latest state.
pub(super) fn further_steps(directory: &Directory, operation: &Operation, seen: &Observation) -> Option<Command> {
    let under_way = operation.steps.iter().filter(|step| step.is_open() && !is_stuck(directory, step, seen)).count();
    let free = (operation.moves_at_once as usize).saturating_sub(under_way).min(MAX_STEPS - operation.steps.len());
    if operation.state() != OperationState::Running || free == 0 {
        return None;
    }
    // What an operator has cancelled, or has failed too often, is not tried again.
    let is_given_up = |step: &&OperationStep| match step.state() {
        StepState::Cancelled => true,
        StepState::Failed => operation.replanned >= REPLANS_MAX,
        _ => false,
    };
    let given_up: BTreeSet<u32> = operation.steps.iter().filter(is_given_up).map(|step| step.shard).collect();
    let mut steps = next_steps(&seen.observed(directory), goal(directory, seen));
    steps.retain(|step| directory.operation_on(step.shard).is_none() && !given_up.contains(&step.shard.0));
    steps.truncate(free);
    if steps.is_empty() {
        return None;
    }
    Some(Command::ExtendOperation(ExtendOperation {
        operation_id: operation.operation_id,
        steps: steps.into_iter().map(OperationStep::from).collect(),
        placement_generation: directory.cluster.as_ref()?.placement_generation,
    }))
}

/// The nodes without which a step can't end: those that get a copy, or a vote that they did not have as a standby; else
/// the new leader.
pub(super) fn needed(step: &OperationStep) -> impl Iterator<Item = NodeId> + '_ {
    let voters = Replicas::voters_among(&step.from_ids, step.to_ids.len() > 2);
    let is_new = move |node: &&NodeId| !voters.contains(node);
    let copies = step.to_ids.iter().any(|node| is_new(&node));
    let leader = step.to_ids.first().filter(|_| !copies);
    step.to_ids.iter().filter(is_new).chain(leader).copied()
}

/// Whether a step waits for a node that is away, or for most nodes of its shard: it neither moves data nor holds up others.
pub(super) fn is_stuck(directory: &Directory, step: &OperationStep, seen: &Observation) -> bool {
    let is_away = |node| seen.away.contains_key(&node);
    let here = directory.replicas.get(&ShardId(step.shard));
    let has_quorum = here.is_some_and(|here| here.has_quorum(directory.has_standbys(), is_away));
    !has_quorum || needed(step).any(is_away)
}

/// New targets for shards that wait for a node which is gone, or are to be on fewer nodes with one among them that is gone:
/// they stay on their other nodes. An operation that moves a shard there takes its step back itself; on the way back
/// nothing else ends the wait.
pub fn turn_back(directory: &Directory, gone: &BTreeSet<NodeId>) -> Vec<Step> {
    let replicas = directory.replicas.iter();
    let fewer = |here: &Replicas| here.target.len() < here.nodes.len().min(directory.replication());
    // A standby that is gone can't become a voter, and nothing is lost with it.
    let votes =
        |here: &Replicas, node: &NodeId| Replicas::voters_among(&here.nodes, directory.has_standbys()).contains(node);
    let waits = replicas.filter(|(_, here)| {
        let mut gone = here.target.iter().filter(|node| gone.contains(node));
        !here.settled() && gone.any(|node| fewer(here) || !votes(here, node))
    });
    let waits = waits.filter(|(shard, _)| directory.moved_by(**shard).is_none());
    let back = waits.map(|(shard, here)| {
        let stay = here.target.iter().filter(|node| votes(here, node) || !gone.contains(node));
        let left = here.nodes.iter().filter(|node| !here.target.contains(node));
        let places = here.target.len().max(here.nodes.len().min(directory.replication()));
        let to = stay.chain(left).take(places).copied().collect();
        Step {
            shard: *shard,
            from: here.target.clone(),
            to,
            why: "a node that the shard was moving to has left the cluster".into(),
        }
    });
    back.collect()
}

/// New targets for shards on two nodes whose standby is named first, as older programs do: the older node leads them.
pub fn order_pairs(directory: &Directory, seen: &Observation) -> Vec<Step> {
    let pairs = directory.replicas.iter().filter(|(shard, here)| {
        let is_free = here.settled() && directory.operation_on(**shard).is_none();
        directory.has_standbys() && here.target.len() == 2 && is_free
    });
    let ordered = pairs.filter_map(|(shard, here)| {
        let mut to = here.target.clone();
        to.sort_unstable();
        let can_lead = to != here.target && !seen.away.contains_key(&to[0]);
        let why = "in a cluster of two nodes, the older node leads every shard".to_owned();
        can_lead.then(|| Step { shard: *shard, from: here.target.clone(), to, why })
    });
    ordered.collect()
}
