//! The next command of an operation, decided from the present state alone. An executor may die at any moment, and each
//! command may be repeated: the directory's machine refuses what no longer holds.

use std::{collections::BTreeSet, time::Duration};

use super::{
    automatic::{REPLANS_MAX, free_steps, further_steps, is_stuck, needed},
    few_nodes::weakness,
    leaders::TAKE_OVER_WITHIN,
    membership::Electorate,
    observed::{Observation, UnderWay},
    plan::Goal,
};
use crate::{
    NodeId, ShardId,
    directory::{
        Directory, LEADER_OWNER, MAX_STEPS, Operation, OperationKind, OperationState, OperationStep, Replicas,
        StepState, same_nodes,
    },
    mutant,
    proto::{AdvanceStep, ChangeOperation, ConfirmLevel, EndOperation, ExtendOperation, directory_command::Command},
};

/// The next command for the directory about its operations; `None`: nothing can be done now.
pub fn next(directory: &Directory, seen: &Observation) -> Option<Command> {
    let mut operations =
        directory.open_operations().filter(|operation| !seen.refused.contains(&operation.operation_id));
    operations.find_map(|operation| next_of(directory, operation, seen))
}

fn next_of(directory: &Directory, operation: &Operation, seen: &Observation) -> Option<Command> {
    let is_back = operation.kind() == OperationKind::Heal && !seen.away.contains_key(&operation.node_id);
    if is_back && operation.state() != OperationState::Cancelling {
        return Some(Command::ChangeOperation(ChangeOperation {
            operation_id: operation.operation_id,
            state: OperationState::Cancelling.into(),
            now_ms: seen.now_ms,
            owner: LEADER_OWNER.into(),
            ..Default::default()
        }));
    }
    if operation.kind() == OperationKind::Maintain {
        return finish_maintenance(operation, seen);
    }
    // A shard that has lost its majority makes no progress: it does not count towards the moves at once.
    let decides = |shard: u32| decides(directory, shard, &|node| seen.away.contains_key(&node));
    let holds_up = |step: &OperationStep| match operation.is_automatic_rebalance() {
        true => !is_stuck(directory, step, seen),
        false => decides(step.shard),
    };
    let under_way = operation.steps.iter().filter(|step| step.is_under_way() && holds_up(step)).count();
    let may_begin = operation.state() == OperationState::Running && under_way < operation.moves_at_once as usize;
    let mut shards = BTreeSet::new();
    for (at, step) in operation.steps.iter().enumerate().filter(|(_, step)| step.is_open()) {
        // The steps of a shard follow each other.
        if !shards.insert(step.shard) {
            continue;
        }
        let Some(here) = seen.replicas_of(directory, step) else { continue };
        let so_far = seen.under_way.get(&(operation.operation_id, at)).copied().unwrap_or_default();
        if let Some((state, note)) = advance(directory, operation, step, &here, may_begin, so_far, seen) {
            return Some(Command::AdvanceStep(AdvanceStep {
                operation_id: operation.operation_id,
                step: at as u32,
                state: state.into(),
                note,
                now_ms: seen.now_ms,
            }));
        }
    }
    if operation.is_automatic_rebalance() {
        let is_away = |node| seen.away.contains_key(&node);
        let mut others = directory.open_operations().filter(|other| other.operation_id != operation.operation_id);
        return match further_steps(directory, operation, seen) {
            // It makes way for the others, and goes on after them.
            Some(further) => (!others.any(|other| makes_progress(directory, other, &is_away))).then_some(further),
            None if shards.is_empty() => finish_rebalance(directory, operation, seen),
            None => None,
        };
    }
    if shards.iter().any(|shard| decides(*shard)) {
        return None;
    }
    // Failed steps are planned anew even while other shards of the operation have no majority.
    finish(directory, operation, seen)
        .filter(|command| shards.is_empty() || matches!(command, Command::ExtendOperation(_)))
}

/// Why a step can't begin although its turn may have come, in words: its shard is still moving, or most of its nodes
/// are away. `None`: it can begin, or it is not its turn.
pub fn held_up(directory: &Directory, step: &OperationStep, is_away: &dyn Fn(NodeId) -> bool) -> Option<String> {
    let shard = ShardId(step.shard);
    let is_next = directory.operation_on(shard).is_some_and(|(_, next)| next == step);
    let waits = step.state() == StepState::Waiting && is_next;
    directory.replicas.get(&shard).filter(|_| waits).and_then(|here| hold_up(directory, here, is_away))
}

fn hold_up(directory: &Directory, here: &Replicas, is_away: &dyn Fn(NodeId) -> bool) -> Option<String> {
    if !here.settled() {
        return Some(format!("it is still moving to {:?}", here.target));
    }
    let silent: Vec<NodeId> = here.nodes.iter().copied().filter(|node| is_away(*node)).collect();
    let has_quorum = here.has_quorum(directory.has_standbys(), is_away);
    (!has_quorum).then(|| format!("most of its nodes, {silent:?}, do not answer"))
}

/// Whether a shard can change its members. The directory can: its leader decides here.
fn decides(directory: &Directory, shard: u32, is_away: &dyn Fn(NodeId) -> bool) -> bool {
    let here = directory.replicas.get(&ShardId(shard));
    shard == OperationStep::DIRECTORY || here.is_some_and(|here| here.has_quorum(directory.has_standbys(), is_away))
}

/// Whether an operation makes progress, or will when its turn comes.
pub fn makes_progress(directory: &Directory, operation: &Operation, is_away: &dyn Fn(NodeId) -> bool) -> bool {
    let mut shards = BTreeSet::new();
    let mut next = operation.steps.iter().filter(|step| step.is_open() && shards.insert(step.shard));
    operation.state() != OperationState::Paused
        && next.any(|step| held_up(directory, step, is_away).is_none() && decides(directory, step.shard, is_away))
}

/// The next state of a step, and a note if there is something to explain.
fn advance(
    directory: &Directory,
    operation: &Operation,
    step: &OperationStep,
    here: &Replicas,
    may_begin: bool,
    so_far: UnderWay,
    seen: &Observation,
) -> Option<(StepState, String)> {
    let timeout = Duration::from_millis(operation.step_timeout_ms);
    match step.state() {
        StepState::Waiting if may_begin => match hold_up(directory, here, &|node| seen.away.contains_key(&node)) {
            None => match obstacle(directory, operation, step, here, seen) {
                None => Some((StepState::Moving, String::new())),
                Some(why) => Some((StepState::Failed, why)),
            },
            Some(why) if so_far.taken >= timeout => {
                Some((StepState::Failed, format!("{why} after {} s", so_far.taken.as_secs())))
            }
            Some(_) => None,
        },
        StepState::Moving if here.settled() && is_led(operation, step, so_far, seen) || mutant!(DoneBeforeVerified) => {
            Some((StepState::Done, postponed(step, seen).unwrap_or_default()))
        }
        StepState::Moving if lost_node(operation, step, seen).is_some() => lost_node(operation, step, seen)
            .map(|node| (StepState::Failing, format!("node {node} has been unreachable for too long"))),
        StepState::Moving if so_far.taken >= timeout => {
            let why = why_late(operation, step, seen);
            Some((StepState::Failing, format!("{why} within {} s", operation.step_timeout_ms / 1_000)))
        }
        StepState::Cancelling if here.settled() => Some((StepState::Cancelled, String::new())),
        StepState::Failing if here.settled() => Some((StepState::Failed, String::new())),
        _ => None,
    }
}

/// What a step was still waiting for when its time ran out.
fn why_late(operation: &Operation, step: &OperationStep, seen: &Observation) -> String {
    let is_away = |node: &&NodeId| seen.away.contains_key(node);
    let successor = step.to_ids.first().filter(|_| same_nodes(&step.from_ids, &step.to_ids));
    if let Some(node) = successor.filter(|node| !is_away(node)) {
        format!("node {node} did not take over the leadership")
    } else if let Some(node) = step.to_ids.iter().find(is_away) {
        format!("node {node} does not answer")
    } else if operation.bytes_per_second != 0 {
        format!("the shard was not copied to its new node at {} bytes per second", operation.bytes_per_second)
    } else {
        "the shard was not copied to its new node".to_owned()
    }
}

/// The note for a step that only hands a leadership over, if its preferred leader cannot take it yet.
fn postponed(step: &OperationStep, seen: &Observation) -> Option<String> {
    let preferred = step.to_ids.first().filter(|node| seen.yielding.contains(node))?;
    let leader = seen.leaders.get(&ShardId(step.shard))?;
    (same_nodes(&step.from_ids, &step.to_ids) && leader != preferred)
        .then(|| format!("node {preferred} is unfit or in maintenance, so node {leader} leads until that ends"))
}

/// The node for which a step of an automatic rebalance no longer waits.
fn lost_node(operation: &Operation, step: &OperationStep, seen: &Observation) -> Option<NodeId> {
    needed(step).find(|node| operation.is_automatic_rebalance() && seen.gone.contains(node))
}

/// Whether a shard that has arrived has the leader that the step asks for: any of its nodes, or the first one if the
/// step changes nothing else. The directory's leader decides here.
fn is_led(operation: &Operation, step: &OperationStep, so_far: UnderWay, seen: &Observation) -> bool {
    if step.is_about_directory() {
        return step.new_directory_leader().is_none_or(|node| seen.directory_leader == Some(node));
    }
    let Some(leader) = seen.leaders.get(&ShardId(step.shard)) else { return false };
    let is_new = |node: &NodeId| !step.from_ids.contains(node);
    let moves = step.to_ids.iter().any(is_new) || step.to_ids.len() != step.from_ids.len();
    // A node that leads the shard when the step begins may be handing over to an earlier target at that moment. After
    // this time it either did, or the next hand-over brings the leadership here.
    let doubtful = TAKE_OVER_WITHIN.min(Duration::from_millis(operation.step_timeout_ms));
    let stays = so_far.led_by != Some(*leader) || so_far.taken >= doubtful;
    // A preferred leader that is in maintenance or has a full disk takes over later, so any new replica may lead.
    let yields = step.to_ids.first().is_some_and(|node| seen.yielding.contains(node));
    if moves || yields { step.to_ids.contains(leader) } else { step.to_ids.first() == Some(leader) && stays }
}

/// Why a step must not begin: the state that it was planned from has changed.
fn obstacle(
    directory: &Directory,
    operation: &Operation,
    step: &OperationStep,
    here: &Replicas,
    seen: &Observation,
) -> Option<String> {
    // The directory's voters have no order.
    if here.target != step.from_ids && !(step.is_about_directory() && same_nodes(&here.target, &step.from_ids)) {
        return Some(format!("the shard has since been assigned to nodes {:?}", here.target));
    }
    let is_new = |node: &&NodeId| !step.from_ids.contains(node);
    let leader = step.to_ids.first().filter(|node| step.from_ids.first() != Some(node));
    // Those that a shrinking shard is left to have to be there.
    let left = step.to_ids.iter().filter(|_| step.to_ids.len() < step.from_ids.len());
    let needed = step.to_ids.iter().filter(is_new).chain(leader).chain(left);
    for node in needed {
        let Some(info) = directory.nodes.get(node) else { return Some(format!("node {node} no longer exists")) };
        if seen.away.contains_key(node) {
            return Some(format!("node {node} does not answer"));
        }
        if is_new(&node) && seen.full.contains(node) {
            return Some(format!("node {node} has hardly any disk space left"));
        }
        let own = info.cordon.as_ref().is_some_and(|cordon| cordon.operation_id == operation.operation_id);
        if is_new(&node) && info.is_cordoned(seen.now_ms) && !own {
            return Some(format!("node {node} is cordoned"));
        }
    }
    None
}

/// Why an operation is still open although all its steps are over, in words; `None`: some are not, or it is not
/// running.
pub fn waits_for(directory: &Directory, operation: &Operation) -> Option<String> {
    let node = operation.node_id;
    let empties = operation.empties_node();
    if operation.state() != OperationState::Running || operation.steps.iter().any(OperationStep::is_open) {
        return None;
    }
    let is_there = |shard: u32| {
        let here = directory.replicas.get(&ShardId(shard));
        here.is_some_and(|here| here.all().any(|here| operation.nodes().contains(&here)))
    };
    let may_return = |step: &OperationStep| step.is_under_way() && step.from_ids.contains(&node);
    let others = directory.open_operations().filter(|_| operation.kind() != OperationKind::Maintain);
    let mut steps = others.flat_map(|other| other.steps.iter().map(move |step| (other, step)));
    let first = steps.find(|(_, step)| step.is_open() && (!empties || is_there(step.shard) || may_return(step)));
    match first {
        Some((other, step)) => {
            let paused = if other.state() == OperationState::Paused { ", which is paused," } else { "" };
            Some(format!("operation {}{paused} works on {}", other.operation_id, OperationStep::name_of(step.shard)))
        }
        None if directory.replicas.values().any(|here| empties && here.all().any(|holder| holder == node)) => {
            Some(format!("it is not confirmed yet that node {node} is empty"))
        }
        None if operation.kind() == OperationKind::Maintain => {
            Some(format!("node {node} is handing over its leaderships"))
        }
        None if operation.forgets_node() => {
            Some(format!("node {node} stays a voter of the directory until most of the new voters answer"))
        }
        None if operation.kind() == OperationKind::Drain => {
            Some("other nodes are taking over the votes for the directory, for which they must answer".to_owned())
        }
        None => None,
    }
}

fn count(operation: &Operation, state: StepState) -> usize {
    operation.steps.iter().filter(|step| step.state() == state).count()
}

/// Describes the progress, such as "5 of 6 steps are done". A step that failed and was retried counts only once.
fn made(operation: &Operation) -> String {
    let is_repeated = |(at, step): &(usize, &OperationStep)| {
        step.state() == StepState::Failed && operation.steps[at + 1..].iter().any(|later| later.shard == step.shard)
    };
    let repeated = operation.steps.iter().enumerate().filter(is_repeated).count();
    let made = format!("{} of {} steps are done", count(operation, StepState::Done), operation.steps.len() - repeated);
    match repeated {
        0 => made,
        1 => format!("{made} (1 failed attempt was repeated)"),
        _ => format!("{made} ({repeated} failed attempts were repeated)"),
    }
}

/// Ends a maintenance operation once its node leads nothing. The node itself hands over its leaderships.
fn finish_maintenance(operation: &Operation, seen: &Observation) -> Option<Command> {
    let node = operation.node_id;
    let leads = seen.leaders.values().chain(&seen.directory_leader).any(|leader| *leader == node);
    let is_late = seen.now_ms.saturating_sub(operation.begun_ms) >= operation.step_timeout_ms;
    let (state, result) = match operation.state() {
        OperationState::Cancelling => (OperationState::Cancelled, "cancelled".to_owned()),
        _ if !leads => (OperationState::Done, format!("node {node} leads nothing and keeps its replicas")),
        _ if is_late => {
            (OperationState::Failed, format!("no other node took over the leaderships of node {node} in time"))
        }
        _ => return None,
    };
    end(operation, seen, state, result)
}

/// The same, with the latest failure.
fn failure(operation: &Operation) -> String {
    let why = operation.steps.iter().rev().find(|step| step.state() == StepState::Failed);
    let made = made(operation);
    why.map(|step| format!("{made}; {}: {}", OperationStep::name_of(step.shard), step.note)).unwrap_or(made)
}

fn end(operation: &Operation, seen: &Observation, state: OperationState, result: String) -> Option<Command> {
    let operation_id = operation.operation_id;
    let state = state.into();
    let now_ms = seen.now_ms;
    Some(Command::EndOperation(EndOperation { operation_id, state, result, now_ms }))
}

/// All steps of an automatic rebalance are over, and there are no further ones now.
fn finish_rebalance(directory: &Directory, operation: &Operation, seen: &Observation) -> Option<Command> {
    let is_cancelled = operation.state() == OperationState::Cancelling || count(operation, StepState::Cancelled) > 0;
    if is_cancelled {
        let cluster = directory.cluster.as_ref()?;
        // What an operator has cancelled does not begin again. This is said first, should the leader die in between.
        if cluster.balanced_node_id < cluster.last_node_id {
            return Some(Command::ConfirmLevel(ConfirmLevel { node_id: cluster.last_node_id }));
        }
        return end(operation, seen, OperationState::Cancelled, format!("cancelled: {}", made(operation)));
    }
    match operation.state() {
        // It has further steps when it is resumed.
        OperationState::Paused => None,
        _ if operation.is_made() => {
            end(operation, seen, OperationState::Done, format!("{}, {CONFIRMED}", made(operation)))
        }
        _ => end(operation, seen, OperationState::Failed, failure(operation)),
    }
}

/// What makes a step done.
const CONFIRMED: &str = "each confirmed by its shard's leader";

/// The voters that the directory's leader is going to choose.
fn next_voters(directory: &Directory, seen: &Observation) -> BTreeSet<NodeId> {
    let now = seen.directory_voters.last().cloned().unwrap_or_default();
    let silent = seen.away.keys().copied().collect();
    Electorate::new(directory, seen.gone.clone()).next_voters(&now, &silent)
}

/// All steps are over: verifies their result and ends the operation, or plans failed steps anew.
fn finish(directory: &Directory, operation: &Operation, seen: &Observation) -> Option<Command> {
    let id = operation.operation_id;
    let node = operation.node_id;
    let nodes = operation.nodes();
    let total = operation.steps.len();
    let made = made(operation);
    let end = |state, result| end(operation, seen, state, result);
    if operation.state() == OperationState::Cancelling {
        return end(OperationState::Cancelled, format!("cancelled: {made}"));
    }
    let reached = if operation.empties_node() {
        let holds = nodes.iter().any(|node| directory.has_replicas_on(*node));
        // A node hands over its leaderships before it goes.
        !holds && seen.leaders.values().all(|leader| !nodes.contains(leader))
    } else {
        operation.is_made()
    };
    if reached {
        // A step that may return a shard to the node ends soon, either way. The directory's voters change as soon as a
        // majority of the new ones answers.
        let hands_over =
            |node| operation.kind() == OperationKind::Decommission && seen.delaying_removal.contains(&node);
        let must_give_up_vote = |node| match operation.kind() {
            OperationKind::Drain => !next_voters(directory, seen).contains(&node),
            _ => operation.forgets_node(),
        };
        let is_needed = |node| directory.may_go_back_to(node) || seen.votes(node) && must_give_up_vote(node);
        if nodes.iter().any(|node| is_needed(*node) || hands_over(*node)) {
            return None;
        }
        let result = match operation.kind() {
            OperationKind::Drain if nodes.len() > 1 => format!("{made}; nodes {nodes:?} have no replicas"),
            _ if nodes.len() > 1 => format!("{made}; nodes {nodes:?} were removed from the cluster"),
            OperationKind::Drain | OperationKind::Heal => {
                format!("{made}; node {node} has no replicas and leads no shard")
            }
            OperationKind::Decommission | OperationKind::Replace => {
                let price = weakness(directory, Some(node)).map(|weakness| format!("; {weakness}")).unwrap_or_default();
                format!("{made}; node {node} was removed from the cluster{price}")
            }
            _ => format!("{made}, {CONFIRMED}"),
        };
        let voting = nodes.iter().filter(|node| operation.kind() == OperationKind::Drain && seen.votes(**node));
        let kept: String = voting
            .map(|node| format!("; node {node} keeps its vote for the directory, because no other node can take it"))
            .collect();
        return end(OperationState::Done, result + &kept);
    }
    if operation.state() == OperationState::Paused {
        return None;
    }
    if count(operation, StepState::Cancelled) > 0 {
        return end(OperationState::Cancelled, format!("{made}, others were cancelled"));
    }
    let why = failure(operation);
    let goal = match operation.kind() {
        OperationKind::Rebalance => Goal::Balance,
        OperationKind::Replicate => Goal::Replicas(operation.replication_factor as usize),
        _ if operation.forgets_node() => Goal::Remove(node),
        _ if operation.empties_node() => Goal::Empty(node),
        // The operator has named the nodes: no other ones are chosen.
        _ => return end(OperationState::Failed, why),
    };
    if operation.replanned >= REPLANS_MAX {
        return end(OperationState::Failed, why);
    }
    match free_steps(directory, seen, goal, &nodes) {
        Ok(None) => None,
        Ok(Some(steps)) if steps.is_empty() && operation.empties_node() => None,
        Ok(Some(steps)) if steps.is_empty() => end(OperationState::Failed, why),
        Ok(Some(steps)) if total + steps.len() > MAX_STEPS => {
            end(OperationState::Failed, format!("{why}. An operation can have at most {MAX_STEPS} steps"))
        }
        Ok(Some(steps)) => Some(Command::ExtendOperation(ExtendOperation {
            operation_id: id,
            steps,
            placement_generation: directory.cluster.as_ref()?.placement_generation,
        })),
        Err(obstacle) => end(OperationState::Failed, format!("{why}; {obstacle}")),
    }
}
