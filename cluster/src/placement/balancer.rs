//! Decides when the directory's leader begins a rebalance because of a lasting imbalance.
//!
//! The balancer watches the loads for a period in which the cluster is calm, and divides that period into parts. It
//! plans from the median of the parts. A plan that relieves a busy node begins only if its worst part would have been
//! better than the best part was without it. Noise and short bursts therefore move nothing.

use std::{collections::VecDeque, time::Duration};

use super::{
    automatic::{REBALANCE_STEP_TIMEOUT_MS, begin},
    busiest::Busiest,
    check::check,
    observed::{Load, Loads, Observation, PlanInput},
    plan::{FOR_WORK, FOR_ZONES, Goal, Step, plan},
    work::COPY_GAIN_PERCENT,
};
use crate::{
    ShardId,
    directory::{Directory, Operation, OperationKind, OperationStep, StepState},
    proto::BeginOperation,
};

/// The number of parts of a period.
const PARTS: usize = 12;
/// The number of looks in a period, unless they would come more often than once a second.
const LOOKS: u32 = 60;
/// The most decisions in a period. Each needs several plans.
const DECISIONS: u32 = 4;
/// For this many periods, a leadership does not return to the node that was relieved of it.
const NO_RETURN_PERIODS: u32 = 6;
/// The timeout of a step in a plan that copies nothing.
const TRANSFER_TIMEOUT_MS: u64 = 60_000;

/// The time between two looks if an imbalance must last for `period`.
pub fn look_every(period: Duration) -> Duration {
    (period / LOOKS).max(Duration::from_secs(1))
}

/// What the directory's leader sees at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Look<'a> {
    /// A monotonic time.
    pub at: Duration,
    /// How long an imbalance must last.
    pub period: Duration,
    /// The directory.
    pub directory: &'a Directory,
    /// The state of nodes and leaders.
    pub seen: &'a Observation,
    /// The loads that the leaders have reported.
    pub loads: &'a Loads,
    /// The highest feature level that any node's program supports.
    pub supported_level: u32,
}

/// The result of a look.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// The cluster is not calm, for this reason. A new period begins afterwards.
    Wait(String),
    /// Nothing needs to move, or not yet.
    Stay,
    /// Begin this operation.
    Begin(Box<BeginOperation>),
}

/// The loads of the latest period.
#[derive(Debug, Default)]
pub struct Balancer {
    /// The placement generation to which they belong.
    generation: u64,
    /// Oldest first.
    loads: VecDeque<(Duration, Loads)>,
    /// The earliest time of the next decision.
    due: Duration,
}

impl Balancer {
    /// Adds a look and decides.
    pub fn look(&mut self, look: &Look<'_>) -> Decision {
        if let Some(why) = why_wait(look) {
            self.loads.clear();
            return Decision::Wait(why);
        }
        let generation = look.directory.cluster.as_ref().map_or(0, |cluster| cluster.placement_generation);
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.loads.clear();
        }
        self.loads.push_back((look.at, look.loads.clone()));
        let is_old = |(at, _): &(Duration, Loads)| look.at.saturating_sub(*at) >= look.period;
        while self.loads.get(1).is_some_and(is_old) {
            self.loads.pop_front();
        }
        if !self.loads.front().is_some_and(is_old) || look.at < self.due {
            return Decision::Stay;
        }
        self.due = look.at + look.period / DECISIONS;
        decide(look, &self.parts())
    }

    /// The mean loads of each part of the period.
    fn parts(&self) -> Vec<Loads> {
        let all = Vec::from_iter(self.loads.iter().map(|(_, loads)| loads));
        let count = PARTS.min(self.loads.len());
        let mean = |values: Vec<u64>| values.iter().sum::<u64>() / values.len() as u64;
        (0..count).map(|part| combine(&all[part * all.len() / count..(part + 1) * all.len() / count], mean)).collect()
    }
}

/// Combines each figure of each shard. All loads have the same shards.
fn combine(loads: &[&Loads], combine: impl Fn(Vec<u64>) -> u64) -> Loads {
    let of_shard = |shard: &ShardId| {
        let figure = |of: fn(&Load) -> u64| combine(loads.iter().map(|loads| of(&loads[shard])).collect());
        (*shard, Load { work_per_s: figure(|load| load.work_per_s), bytes: figure(|load| load.bytes) })
    };
    loads[0].keys().map(of_shard).collect()
}

fn median(mut values: Vec<u64>) -> u64 {
    values.sort_unstable();
    values[values.len() / 2]
}

/// Why the cluster is not calm, if it is not.
fn why_wait(Look { directory, seen, loads, supported_level, .. }: &Look<'_>) -> Option<String> {
    if let Some(node) = seen.away.keys().next() {
        return Some(format!("node {node} does not answer"));
    }
    if let Some(node) = seen.full.first() {
        return Some(format!("the disk of node {node} is nearly full"));
    }
    if let Some((node, why)) = seen.unfit.first_key_value() {
        return Some(format!("node {node} leads nothing, because {why}"));
    }
    if let Some(node) = seen.yielding.first() {
        return Some(format!("node {node} is in maintenance"));
    }
    if let Some(operation) = directory.open_operations().next() {
        return Some(format!("operation {} has not ended", operation.operation_id));
    }
    if directory.cluster.as_ref().is_none_or(|cluster| cluster.feature_level < *supported_level) {
        return Some("an upgrade is under way or held".to_owned());
    }
    directory.replicas.iter().find_map(|(shard, here)| {
        let why = if !here.settled() {
            "is moving"
        } else if seen.leaders.get(shard) != here.target.first() {
            "is not led by its preferred leader"
        } else if !loads.contains_key(shard) {
            "has an unknown load, or a replica that is not working"
        } else {
            return None;
        };
        Some(format!("shard {} {why}", shard.0))
    })
}

fn copies(steps: &[Step]) -> bool {
    steps.iter().any(|step| step.added().next().is_some())
}

fn decide(look: &Look<'_>, parts: &[Loads]) -> Decision {
    let loads = combine(&Vec::from_iter(parts), median);
    let observed = PlanInput { loads, ..look.seen.observed(look.directory) };
    let Some((goal, mut steps, reason)) = choose(look, &observed, parts) else { return Decision::Stay };
    // Transfers help at once, and copies take time.
    steps.sort_by_key(|step| step.added().next().is_some());
    if let Err(why) = check(&observed, goal, &steps) {
        return Decision::Wait(format!("the plan failed the safety check: {why}"));
    }
    let operation = Operation {
        reason: format!("for {} s, {reason}", look.period.as_secs()),
        moves_at_once: 1,
        step_timeout_ms: if copies(&steps) { REBALANCE_STEP_TIMEOUT_MS } else { TRANSFER_TIMEOUT_MS },
        steps: steps.into_iter().map(OperationStep::from).collect(),
        ..Operation::default()
    };
    Decision::Begin(Box::new(begin(look.directory, look.seen, OperationKind::Rebalance, operation)))
}

/// The plan to begin, with its goal and its reason.
fn choose(look: &Look<'_>, observed: &PlanInput, parts: &[Loads]) -> Option<(Goal, Vec<Step>, String)> {
    let mut idle = observed.clone();
    idle.loads.values_mut().for_each(|load| load.work_per_s = 0);
    let balance = || plan(observed, Goal::Balance).ok().filter(|steps| copies(steps));
    if copies(&plan(&idle, Goal::Balance).ok()?) {
        let reason = "replicas or their bytes were spread unevenly over the nodes".to_owned();
        return Some((Goal::Balance, balance()?, reason));
    }
    if plan(&idle, Goal::Leaders).ok()?.iter().any(|step| step.why == FOR_ZONES) {
        let reason = "leaders were outside the preferred zones".to_owned();
        return Some((Goal::Leaders, plan(observed, Goal::Leaders).ok()?, reason));
    }
    let Busiest { node, work, mean } = Some(Busiest::of(observed)).filter(Busiest::is_too_busy)?;
    let before = busiest_of_parts(observed, &[], parts);
    if !before.iter().all(|(busiest, _)| busiest.is_too_busy()) {
        return None;
    }
    let best_before = before.iter().map(|(_, share)| *share).fold(f64::INFINITY, f64::min);
    let gain = |steps: &[Step]| {
        let worst = busiest_of_parts(observed, steps, parts).into_iter().map(|(_, share)| share).fold(0.0, f64::max);
        if steps.iter().any(|step| goes_back(look, step)) { 0.0 } else { (best_before - worst) / best_before }
    };
    let transfers = plan(observed, Goal::Leaders).ok().filter(|steps| !steps.is_empty() && gain(steps) > 0.0);
    // Copies that fall just short of their threshold now must not pass it by chance later.
    let needed = if transfers.is_some() { 0.0 } else { COPY_GAIN_PERCENT as f64 / 100.0 };
    let (goal, steps) = match balance().filter(|steps| gain(steps) > needed) {
        Some(steps) => (Goal::Balance, steps),
        None => (Goal::Leaders, transfers?),
    };
    let then = Busiest::of(&after(observed, &steps)).work;
    let reason = format!(
        "node {node} had a leader work of {work} per second, against a mean of {mean}. The busiest node will have {then}"
    );
    Some((goal, steps, reason))
}

fn after(observed: &PlanInput, steps: &[Step]) -> PlanInput {
    let mut then = observed.clone();
    for step in steps {
        then.replicas.entry(step.shard).or_default().target.clone_from(&step.to);
    }
    then
}

/// The busiest node in each part if these steps had been taken before, with its share of all work.
fn busiest_of_parts(observed: &PlanInput, steps: &[Step], parts: &[Loads]) -> Vec<(Busiest, f64)> {
    let mut then = after(observed, steps);
    let of_part = |loads: &Loads| {
        then.loads.clone_from(loads);
        let busiest = Busiest::of(&then);
        let all = loads.values().map(|load| load.work_per_s).sum::<u64>();
        (busiest, busiest.work as f64 / all.max(1) as f64)
    };
    parts.iter().map(of_part).collect()
}

/// Whether a step returns a leadership to a node that was recently relieved of it.
fn goes_back(look: &Look<'_>, step: &Step) -> bool {
    let recent_ms = (look.period * NO_RETURN_PERIODS).as_millis();
    let mut taken = look.directory.operations.values().flat_map(|operation| &operation.steps);
    taken.any(|past| {
        (past.shard, past.state()) == (step.shard.0, StepState::Done)
            && past.why == FOR_WORK
            && u128::from(look.seen.now_ms.abs_diff(past.ended_ms)) < recent_ms
            && past.from_ids.first() == step.to.first()
            && step.from.first() != step.to.first()
    })
}
