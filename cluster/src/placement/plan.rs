//! Plans of operations: the steps to a goal. [`super::check`] judges them by rules of its own.

use std::collections::BTreeSet;

use super::{
    draft::{Draft, order_pair},
    observed::PlanInput,
};
use crate::{
    NodeId, ShardId,
    directory::{OperationStep, REPLICATION, StepState},
};

/// The goal of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Replicas, leaders and loads are balanced, and replicas of a shard are in different zones.
    Balance,
    /// Leaders are in the preferred zones, and their work is balanced as far as that needs no copy.
    Leaders,
    /// Every shard has its number of replicas, if there are nodes for them; nothing else moves.
    Replicate,
    /// The same, and the replicas of a shard are in different zones as far as possible.
    Spread,
    /// Every shard has this number of replicas, which becomes the cluster's replication factor.
    Replicas(usize),
    /// A node holds and leads nothing.
    Empty(NodeId),
    /// The same, because the node leaves the cluster: this may shrink to two nodes and to one.
    Remove(NodeId),
    /// A shard has its replica on one node instead of another.
    Move {
        /// The shard, or [the directory](OperationStep::DIRECTORY), of which the node has a vote.
        shard: ShardId,
        /// The node that gives its replica up.
        from: NodeId,
        /// The node that gets one.
        to: NodeId,
    },
    /// A node leads a shard.
    Lead {
        /// The shard, or [the directory](OperationStep::DIRECTORY).
        shard: ShardId,
        /// One of its nodes.
        node: NodeId,
    },
}

/// A change of one shard's nodes, or of its preferred leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The shard.
    pub shard: ShardId,
    /// Its target before this step, the preferred leader first.
    pub from: Vec<NodeId>,
    /// Its target after it.
    pub to: Vec<NodeId>,
    /// Why.
    pub why: String,
}

impl Step {
    /// The nodes that get a copy.
    pub fn added(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.to.iter().filter(|node| !self.from.contains(node)).copied()
    }
}

impl From<Step> for OperationStep {
    fn from(step: Step) -> Self {
        let Step { shard, from, to, why } = step;
        let state = StepState::Waiting.into();
        Self { shard: shard.0, from_ids: from, to_ids: to, why, state, ..Self::default() }
    }
}

/// The reason for a step that relieves a busy node.
pub(super) const FOR_WORK: &str = "balances load";
/// The reason for a step that only follows the operator's choice of zones.
pub(super) const FOR_ZONES: &str = "moves the leader into a preferred zone";

/// Rounds of balancing counts and loads; mostly the second one changes nothing.
const ROUNDS: usize = 8;

/// The steps to a goal, in their order; none: it is reached already.
///
/// # Errors
/// Why the goal can't be reached, in words.
pub fn plan(observed: &PlanInput, goal: Goal) -> Result<Vec<Step>, String> {
    match goal {
        Goal::Balance => Ok(balance(observed)),
        Goal::Leaders => Ok(choose_leaders(observed)),
        Goal::Replicate => Ok(replicate(observed)),
        Goal::Spread => Ok(spread(observed)),
        Goal::Replicas(factor) => change_replication(observed, factor),
        Goal::Empty(node) => empty(observed, node, false),
        Goal::Remove(node) => empty(observed, node, true),
        Goal::Move { shard, from, to } => move_replica(observed, shard, from, to),
        Goal::Lead { shard, node } => lead(observed, shard, node),
    }
}

/// Why a shard gets further nodes.
fn lacks_replicas(observed: &PlanInput) -> String {
    format!("a shard has {} replicas", observed.replication())
}

fn change_replication(observed: &PlanInput, factor: usize) -> Result<Vec<Step>, String> {
    let observed = PlanInput { replication_factor: factor, ..observed.clone() };
    let nodes = observed.nodes.len();
    if factor > REPLICATION && nodes < factor {
        return Err(format!("{factor} replicas need {factor} nodes, but the cluster has {nodes}. Add nodes first"));
    }
    let mut draft = Draft::new(&observed);
    draft.fill();
    if let Some((shard, target)) = draft.targets.iter().find(|(_, target)| target.len() != factor.min(nodes)) {
        let barred = observed.nodes.iter().filter(|(_, place)| !place.takes);
        let barred: Vec<String> = barred.map(|(node, place)| format!("node {node} {}", place.why_not())).collect();
        return Err(format!("shard {} would have {} replicas, because {}", shard.0, target.len(), barred.join(", ")));
    }
    Ok(steps(&observed, draft, |_, _| lacks_replicas(&observed)))
}

fn replicate(observed: &PlanInput) -> Vec<Step> {
    let mut draft = Draft::new(observed);
    draft.fill();
    steps(observed, draft, |_, _| lacks_replicas(observed))
}

fn spread(observed: &PlanInput) -> Vec<Step> {
    let mut draft = Draft::new(observed);
    draft.fill();
    draft.keep_zones_apart();
    draft.prefer_zones(|shard, target| observed.replicas[&shard].target != target);
    steps(observed, draft, |shard, to| match to.len() > observed.replicas[&shard].target.len() {
        true => lacks_replicas(observed),
        false => "spreads replicas over zones".to_owned(),
    })
}

/// Whether a shard's new preferred leader is in a preferred zone, and the present one is not.
fn enters_zone(observed: &PlanInput, shard: ShardId, to: &[NodeId]) -> bool {
    let is_preferred =
        |target: &[NodeId]| target.first().and_then(|node| observed.nodes.get(node)).is_some_and(|it| it.is_preferred);
    is_preferred(to) && !is_preferred(&observed.replicas[&shard].target)
}

fn choose_leaders(observed: &PlanInput) -> Vec<Step> {
    let mut draft = Draft::new(observed);
    draft.weigh(&observed.loads);
    draft.prefer_zones(|_, _| true);
    draft.relieve();
    steps(observed, draft, |shard, to| if enters_zone(observed, shard, to) { FOR_ZONES } else { FOR_WORK }.to_owned())
}

fn balance(observed: &PlanInput) -> Vec<Step> {
    let mut draft = Draft::new(observed);
    draft.fill();
    let are_known = draft.weigh(&observed.loads);
    draft.balance();
    let by_count = draft.targets.clone();
    let mut for_work = BTreeSet::new();
    // An exchange may allow a move that the zones forbade before.
    for _ in 0..if are_known { ROUNDS } else { 0 } {
        let before = draft.targets.clone();
        draft.balance_bytes(&observed.loads);
        draft.balance();
        draft.relieve();
        for_work.extend(draft.relieve_by_copies(&observed.loads));
        if draft.targets == before {
            break;
        }
    }
    let mut steps = steps(observed, draft, |shard, to| {
        let before = &observed.replicas[&shard].target;
        if to.len() > before.len() {
            return lacks_replicas(observed);
        }
        let is_new = |node: &NodeId| !before.contains(node);
        let why = match (by_count[&shard] == to, to.iter().any(is_new)) {
            (_, false) if enters_zone(observed, shard, to) => FOR_ZONES,
            (true, true) => "balances replicas over nodes and zones",
            (true, false) => "balances leaderships",
            (false, true) if !for_work.contains(&shard) => "balances bytes",
            (false, _) => FOR_WORK,
        };
        why.to_owned()
    });
    // Copies come first: preferred leaders are decided last.
    steps.sort_by_key(|step| (step.added().next().is_none(), step.shard));
    steps
}

/// The steps from the present targets to a draft. If all nodes of a shard change, one of them stays until the others
/// have arrived.
fn steps(observed: &PlanInput, draft: Draft<'_>, why: impl Fn(ShardId, &[NodeId]) -> String) -> Vec<Step> {
    let mut steps = Vec::new();
    for (shard, to) in draft.targets {
        let Some(mut from) = observed.replicas.get(&shard).map(|here| here.target.clone()) else { continue };
        if from == to {
            continue;
        }
        let why = why(shard, &to);
        if let Some(last) = from.first().copied().filter(|_| !to.iter().any(|node| from.contains(node))) {
            // A single replica is on two nodes for a moment.
            let kept = if observed.has_standbys && to.len() == 1 { &to[..] } else { &to[..to.len() - 1] };
            let mut between: Vec<NodeId> = kept.iter().copied().chain([last]).collect();
            order_pair(&observed.nodes, observed.has_standbys, &mut between);
            steps.push(Step { shard, from, to: between.clone(), why: why.clone() });
            from = between;
        }
        steps.push(Step { shard, from, to, why });
    }
    steps
}

/// Leaders first, then replicas.
fn empty(observed: &PlanInput, node: NodeId, shrinks: bool) -> Result<Vec<Step>, String> {
    observed.nodes.get(&node).ok_or_else(|| format!("there is no node {node}"))?;
    let leaving = observed.leaving_with(node);
    let left = observed.nodes.len() - leaving.len();
    if leaving.len() > 1 && left < observed.replication() {
        let needed = observed.replication();
        return Err(format!("{needed} nodes must stay when several leave together, but only {left} would"));
    }
    let observed = &observed.clone().with_leaving(&leaving);
    let mut draft = Draft::new(observed);
    for node in &leaving {
        draft.empty(*node, shrinks).map_err(|shard| no_successor(observed, shard, *node, shrinks))?;
    }
    let moves = steps(observed, draft, |shard, to| {
        let from = &observed.replicas[&shard].target;
        match Vec::from_iter(leaving.iter().filter(|node| from.contains(node))).as_slice() {
            _ if from.len() > to.len() => format!("node {node} is leaving, and no other node can take its replica"),
            [node] => format!("node {node} is being emptied"),
            nodes => format!("nodes {nodes:?} are being emptied"),
        }
    });
    let mut plan: Vec<Step> = Vec::new();
    // A node that is away leads nothing that it could hand over. A standby takes over only when the other node leaves.
    let is_pair = |step: &Step| observed.has_standbys && step.from.len() == 2;
    for step in moves.iter().filter(|step| !is_pair(step)) {
        let Some(node) = step.from.first().filter(|node| leaving.contains(node) && observed.nodes[*node].leads) else {
            continue;
        };
        let can_lead =
            |heir: &&NodeId| !leaving.contains(heir) && step.from.contains(heir) && observed.nodes[*heir].leads;
        let Some(heir) = step.to.iter().find(can_lead) else { continue };
        let to = first(&step.from, *heir);
        plan.push(Step {
            shard: step.shard,
            from: step.from.clone(),
            to,
            why: format!("node {node} is giving up its leaderships"),
        });
    }
    for step in moves {
        let led = plan.iter().find(|led| led.shard == step.shard).map(|led| led.to.clone());
        plan.push(Step { from: led.unwrap_or_else(|| step.from.clone()), ..step });
    }
    Ok(plan)
}

/// The same nodes, with another one first.
fn first(nodes: &[NodeId], first: NodeId) -> Vec<NodeId> {
    std::iter::once(first).chain(nodes.iter().copied().filter(|node| *node != first)).collect()
}

fn no_successor(observed: &PlanInput, shard: ShardId, node: NodeId, shrinks: bool) -> String {
    let target = observed.replicas.get(&shard).map(|replicas| replicas.target.clone()).unwrap_or_default();
    let others = observed.nodes.iter().filter(|(other, _)| !target.contains(other));
    let is_small = observed.has_standbys && (2..=REPLICATION).contains(&observed.nodes.len());
    let answers = |node: &NodeId| observed.nodes.get(node).is_some_and(|place| place.leads);
    let silent = target.iter().find(|left| **left != node && !answers(left));
    if let Some(silent) = silent.filter(|_| is_small && shrinks) {
        return format!(
            "if node {node} is taken out, shard {} needs node {silent}, which does not answer. Start node {silent} first",
            shard.0
        );
    }
    let verb = if answers(&node) { "decommission" } else { "replace" };
    let help = match (others.clone().any(|(_, place)| !place.leads), is_small && !shrinks) {
        (true, _) => "start it, or add a node".to_owned(),
        (false, false) if observed.replication() > REPLICATION => {
            format!("add a node first, or run `andante cluster replicate {REPLICATION}`")
        }
        (false, false) => "add a node first".to_owned(),
        (false, true) => match silent {
            Some(silent) => format!("start node {silent} first, which does not answer"),
            None => format!("add a node first, or let the cluster shrink: {verb} node {node}"),
        },
    };
    let barred: Vec<String> = others.map(|(other, place)| format!("node {other} {}", place.why_not())).collect();
    let barred = if barred.is_empty() { "there are no other nodes".to_owned() } else { barred.join(", ") };
    let left = target.len().saturating_sub(1);
    let had = target.len();
    format!("without node {node} shard {} would have {left} replicas instead of {had}: {barred}; {help}", shard.0)
}

fn move_replica(observed: &PlanInput, shard: ShardId, from: NodeId, to: NodeId) -> Result<Vec<Step>, String> {
    let name = OperationStep::name_of(shard.0);
    let here = observed.replicas.get(&shard).ok_or_else(|| format!("there is no {name}"))?;
    let place = observed.nodes.get(&to).ok_or_else(|| format!("there is no node {to}"))?;
    if here.target.contains(&to) && !here.target.contains(&from) {
        return Ok(Vec::new());
    }
    if !here.target.contains(&from) {
        return Err(format!("{name} is not on node {from}, but on {:?}", here.target));
    }
    if here.target.contains(&to) {
        return Err(format!("{name} already has replicas on both node {from} and node {to}"));
    }
    if !place.takes {
        return Err(format!("node {to} {}", place.why_not()));
    }
    if shard.0 == OperationStep::DIRECTORY && observed.nodes.len() == 2 {
        return Err(format!("in a cluster of two, the directory stays on the older node {from}; add a node first"));
    }
    let mut target: Vec<NodeId> = here.target.iter().map(|node| if *node == from { to } else { *node }).collect();
    order_pair(&observed.nodes, observed.has_standbys, &mut target);
    let why = format!("requested: node {to} instead of node {from}");
    Ok(vec![Step { shard, from: here.target.clone(), to: target, why }])
}

fn lead(observed: &PlanInput, shard: ShardId, node: NodeId) -> Result<Vec<Step>, String> {
    let name = OperationStep::name_of(shard.0);
    let here = observed.replicas.get(&shard).ok_or_else(|| format!("there is no {name}"))?;
    let place = observed.nodes.get(&node).ok_or_else(|| format!("there is no node {node}"))?;
    if !here.target.contains(&node) {
        return Err(format!("node {node} has no replica of {name}: it is on {:?}", here.target));
    }
    if place.yields {
        let why = place.unfit.map_or_else(|| "it is in maintenance".to_owned(), |unfit| unfit.to_string());
        return Err(format!("node {node} leads nothing at present, because {why}"));
    }
    if here.target.first() == Some(&node) {
        return Ok(Vec::new());
    }
    if !place.leads {
        return Err(format!("node {node} {}", place.why_not()));
    }
    if observed.has_standbys && here.target.len() == 2 {
        let why = "only a shard with three replicas can change its leader";
        return Err(format!("node {node} is a standby of {name}: {why}"));
    }
    let from = here.target.clone();
    let to = first(&here.target, node);
    Ok(vec![Step { shard, from, to, why: format!("requested: node {node} leads it") }])
}
