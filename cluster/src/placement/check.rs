//! Checks plans against safety rules, independently of the planner.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    busiest::WORK_LEAST,
    observed::{Observation, PlanInput},
    plan::{Goal, Step},
};
use crate::{
    NodeId, ShardId,
    directory::{Directory, OperationStep, REPLICATION, Replicas},
};

/// Whether a shard may get another target, by an operation or otherwise.
///
/// # Errors
/// The first rule that the target breaks, in words.
pub fn check_change(observed: &PlanInput, here: &Replicas, to: &[NodeId]) -> Result<(), String> {
    check_target(observed, here, to, observed.replication())
}

/// Like [`check_change`], for a cluster that can hold at most `most` replicas of a shard after the change.
fn check_target(observed: &PlanInput, here: &Replicas, to: &[NodeId], most: usize) -> Result<(), String> {
    let is_known = |node: &&NodeId| observed.nodes.contains_key(node);
    // A growing shard may go back to a smaller target, but never below its present number of voters.
    let wanted = here.target.iter().filter(is_known).count();
    let voters = Replicas::voters_among(&here.nodes, observed.has_standbys).len();
    let needed = wanted.min(voters).clamp(1, most.max(1));
    let nodes: BTreeSet<NodeId> = to.iter().copied().collect();
    let replication = observed.replication().max(most);
    if to.len() > wanted.max(replication) {
        return Err(format!("a shard has at most {replication} replicas, but the new nodes are {to:?}"));
    }
    if nodes.len() != to.len() {
        return Err(format!("the new nodes {to:?} include one node twice"));
    }
    if to.len() < needed {
        return Err(format!("the shard needs {needed} replicas, but the new nodes are {to:?}"));
    }
    if to == here.target {
        return Err(format!("the shard is already assigned to nodes {to:?}"));
    }
    let has_it: BTreeSet<NodeId> = here.all().collect();
    for node in nodes {
        match observed.nodes.get(&node) {
            None => return Err(format!("there is no node {node}")),
            Some(place) if !place.takes && !has_it.contains(&node) => {
                return Err(format!("node {node} accepts no new replicas"));
            }
            Some(_) => {}
        }
    }
    let leads = |node: &NodeId| observed.nodes.get(node).is_some_and(|place| place.leads);
    // A shard that turns back halfway keeps its former preferred leader, even if that one is away for a moment.
    match to.first().filter(|first| here.settled() && here.target.first() != Some(first) && !leads(first)) {
        Some(first) => Err(format!("node {first} can't lead the shard")),
        None => Ok(()),
    }
}

/// Whether the plan of an operation may be carried out, and leads to its goal.
///
/// # Errors
/// The first rule that it breaks, in words.
pub fn check(observed: &PlanInput, goal: Goal, steps: &[Step]) -> Result<(), String> {
    let mut replicas = observed.replicas.clone();
    // Shards lose replicas only when one of the last three nodes is removed.
    let most = match goal {
        Goal::Remove(_) if observed.has_standbys && observed.nodes.len() <= REPLICATION => {
            observed.nodes.len().saturating_sub(1)
        }
        Goal::Replicas(factor) => factor,
        _ => observed.replication(),
    };
    for (at, step) in steps.iter().enumerate() {
        let wrong = |what: String| format!("step {at}, shard {}: {what}", step.shard.0);
        let here = replicas.get_mut(&step.shard).ok_or_else(|| wrong("there is no such shard".into()))?;
        if here.target != step.from {
            return Err(wrong(format!(
                "the step expects the shard on nodes {1:?}, but it will be on {0:?}",
                here.target, step.from
            )));
        }
        check_target(observed, here, &step.to, most).map_err(wrong)?;
        let leads = |node: &NodeId| observed.nodes.get(node).is_some_and(|place| place.leads);
        if step.to.len() < step.from.len() && !step.to.iter().all(leads) {
            return Err(wrong(format!(
                "only nodes {:?} would hold the shard, and some of them do not answer",
                step.to
            )));
        }
        // One node that has the data must stay.
        if !step.to.iter().any(|node| step.from.contains(node)) {
            return Err(wrong("the step replaces all replicas of the shard at once".into()));
        }
        *here = Replicas { nodes: step.to.clone(), target: step.to.clone(), ..Replicas::default() };
    }
    let mut wanted = replicas.iter().map(|(shard, here)| (shard, &here.target));
    let reached = match goal {
        // The planner's property tests check the balance itself: a second plan must change nothing.
        Goal::Balance | Goal::Leaders | Goal::Replicate | Goal::Spread => {
            let is_crowded = |(shard, nodes): &(&ShardId, &Vec<NodeId>)| {
                let before = observed.replicas[shard].target.iter().copied();
                let before: Vec<NodeId> = before.filter(|node| !is_lost_standby(observed, **shard, *node)).collect();
                // Where there are few zones, further replicas may have to share one.
                crowd(observed, nodes) > crowd(observed, &before) + nodes.len().saturating_sub(before.len())
            };
            if let Some((shard, nodes)) = wanted.find(is_crowded) {
                return Err(format!(
                    "shard {}: nodes {nodes:?} would put more replicas in one zone than before",
                    shard.0
                ));
            }
            let copies = steps.iter().any(|step| step.added().next().is_some());
            check_leaders(observed, &replicas, copies)?;
            true
        }
        Goal::Replicas(factor) => wanted.all(|(_, nodes)| nodes.len() == factor.min(observed.nodes.len())),
        Goal::Empty(node) | Goal::Remove(node) => {
            let leaving = observed.leaving_with(node);
            wanted.all(|(_, nodes)| !nodes.iter().any(|node| leaving.contains(node)))
        }
        Goal::Move { shard, from, to } => {
            replicas.get(&shard).is_some_and(|here| here.target.contains(&to) && !here.target.contains(&from))
        }
        Goal::Lead { shard, node } => replicas.get(&shard).is_some_and(|here| here.target.first() == Some(&node)),
    };
    if reached { Ok(()) } else { Err(format!("the steps do not reach the goal {goal:?}")) }
}

/// Whether a node can go into maintenance. Every shard in which it votes, and the directory, need another voter that
/// can lead.
///
/// # Errors
/// A sentence that names the first shard without such a voter.
pub fn check_maintenance(directory: &Directory, seen: &Observation, node: NodeId) -> Result<(), String> {
    let can_lead = |other: &NodeId| *other != node && !seen.away.contains_key(other) && !seen.yielding.contains(other);
    let voters = |here: &Replicas| Replicas::voters_among(&here.nodes, directory.has_standbys());
    let shards = directory.replicas.iter().map(|(shard, here)| (shard.0, voters(here)));
    let mut groups =
        shards.chain(seen.directory_voters.last().map(|voters| (OperationStep::DIRECTORY, voters.clone())));
    match groups.find(|(_, voters)| voters.contains(&node) && !voters.iter().any(can_lead)) {
        Some((shard, _)) => {
            Err(format!("no node other than node {node} can lead {} now", OperationStep::name_of(shard)))
        }
        None => Ok(()),
    }
}

/// Whether a node holds one of a shard's two replicas and is gone, so that another node will replace it.
fn is_lost_standby(observed: &PlanInput, shard: ShardId, node: NodeId) -> bool {
    let is_pair = observed.replicas.get(&shard).is_some_and(|here| here.target.len() == 2);
    observed.has_standbys && is_pair && observed.nodes.get(&node).is_some_and(|place| place.is_gone)
}

/// Whether the preferred leaders of a rebalance are no worse than the present ones. The operator's zones count first,
/// then the work if there is any, and otherwise the number of leaderships.
fn check_leaders(observed: &PlanInput, planned: &BTreeMap<ShardId, Replicas>, copies: bool) -> Result<(), String> {
    let is_preferred = |node: &NodeId| observed.nodes.get(node).is_some_and(|place| place.is_preferred && place.leads);
    if observed.nodes.values().any(|place| place.is_preferred) {
        let leaves_zone = |(shard, here): &(&ShardId, &Replicas)| {
            let is_pair = observed.has_standbys && here.target.len() == 2;
            let is_outside = |node: &NodeId| observed.nodes.get(node).is_some_and(|place| !place.is_preferred);
            observed.replicas[shard].target.first().is_some_and(is_preferred)
                && here.target.first().is_some_and(is_outside)
                && here.target.iter().any(is_preferred)
                && !is_pair
        };
        return match planned.iter().find(leaves_zone) {
            Some((shard, _)) => Err(format!("shard {}: its leader would leave the preferred zones", shard.0)),
            None => Ok(()),
        };
    }
    let work = |shard: &ShardId| observed.loads.get(shard).map(|load| load.work_per_s);
    if planned.keys().map(work).sum::<Option<u64>>().is_none_or(|all| all < WORK_LEAST / 2) {
        return leads_too_many(observed, planned).map_or(Ok(()), |(node, led)| {
            Err(format!("node {node} would lead {led} shards, which is more than any node leads now"))
        });
    }
    let busiest = |replicas: &BTreeMap<ShardId, Replicas>| {
        let mut sums: BTreeMap<Option<NodeId>, u64> = BTreeMap::new();
        for (shard, here) in replicas {
            *sums.entry(here.target.first().copied()).or_default() += work(shard).unwrap_or(0);
        }
        sums.into_values().max().unwrap_or(0)
    };
    // The load may have changed since a saved plan was made. A leadership moves with a replica that has to move.
    match (busiest(&observed.replicas), busiest(planned)) {
        (now, then) if !copies && then > now + now / 2 + WORK_LEAST => {
            Err(format!("the busiest node would have a leader work of {then} per second instead of {now}"))
        }
        _ => Ok(()),
    }
}

/// The node that would lead the most shards, and how many, if that is above its share and above the most that any node
/// leads now.
fn leads_too_many(observed: &PlanInput, planned: &BTreeMap<ShardId, Replicas>) -> Option<(NodeId, usize)> {
    let most = |replicas: &BTreeMap<ShardId, Replicas>, has_standbys: bool| {
        let mut led: BTreeMap<NodeId, usize> = BTreeMap::new();
        // The planner cannot choose the leader of a shard with a standby.
        let by_choice = replicas.values().filter(|here| !has_standbys || here.target.len() != 2);
        by_choice.filter_map(|here| here.target.first()).for_each(|node| *led.entry(*node).or_default() += 1);
        led.into_iter().max_by_key(|(_, led)| *led)
    };
    let share = planned.len().div_ceil(observed.nodes.values().filter(|place| place.leads).count().max(1));
    let before = most(&observed.replicas, false).map_or(0, |(_, led)| led);
    most(planned, observed.has_standbys).filter(|(_, led)| *led > before.max(share))
}

/// The largest number of these nodes that share one zone.
fn crowd(observed: &PlanInput, nodes: &[NodeId]) -> usize {
    let zone = |node: &NodeId| observed.nodes.get(node).map(|place| &place.zone).filter(|zone| !zone.is_empty());
    let together =
        |node: &NodeId| nodes.iter().filter(|other| zone(node).is_some() && zone(other) == zone(node)).count();
    nodes.iter().map(together).max().unwrap_or(0).max(1)
}
