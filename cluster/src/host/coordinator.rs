//! The control loop of the directory's leader: operations, healing, nodes that have joined, the feature level.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{
    Leadership,
    operations::{SIZES_TIMEOUT, note_sizes},
    report::survey,
    serve_only::Missed,
    shared::Shared,
    upgrade::withheld_level,
};
use crate::{
    GroupId, NodeId, ShardId,
    directory::{Directory, OperationState, OperationStep, StepState},
    env::{Backoff, crash_point},
    placement::{
        Observation, PlanInput, UnderWay, automatic, check::check_change, execute, feature, plan::Step, weakness,
    },
    proto::{AdvanceStep, RaiseFeatureLevel, SetTargets, Target, directory_command::Command, directory_reply},
};

/// Timeout of a command to the directory.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// Waits after failures.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// Polling interval while an operation is open: leaders and links change without a change of the directory.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// Polling interval otherwise: nodes may go away or come back.
const POLL_NODES_EVERY: Duration = Duration::from_secs(1);
/// An operation is skipped for this time after a refused command: the next one would most likely be refused, too.
const SKIP_REFUSED_FOR: Duration = Duration::from_secs(1);
/// Time that shards wait for a node that is away, if healing is switched off.
const GONE_AFTER: Duration = Duration::from_secs(300);

/// Issues one command after the other while this node leads the directory. Runs for ever.
pub(super) async fn coordinate(shared: Arc<Shared>) {
    let Some(mut leadership) = shared.leaders.watch(GroupId::DIRECTORY) else { return };
    let mut directory = shared.directory.clone();
    let mut retry = RETRY;
    let mut state = LeaderState::default();
    let mut warned = None;
    while !shared.gate.is_stopping() {
        let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
        let now = directory.borrow_and_update().clone();
        warn_of_two(&now, &mut warned);
        if !leads {
            state = LeaderState::default();
        }
        let next = if leads { next(&shared, &now, &mut state) } else { None };
        let Some(mut command) = next else {
            let busy = now.open_operations().next().is_some();
            let alive = tokio::select! {
                changed = leadership.changed() => changed.is_ok(),
                changed = directory.changed() => changed.is_ok(),
                () = sleep(if busy { POLL_EVERY } else { POLL_NODES_EVERY }), if leads => true,
            };
            if !alive {
                return;
            }
            continue;
        };
        let steps = new_steps(&mut command);
        if !steps.is_empty() {
            note_sizes(steps, &survey(&shared, Instant::now() + SIZES_TIMEOUT).await);
        }
        let About { operation, begins_for, moment } = About::of(&command);
        if let Some(moment) = moment {
            crash_point(format_args!("before-{moment}"));
        }
        let done = shared.tell_directory(command, Instant::now() + COMMAND_TIMEOUT).await;
        let why = match done {
            Ok(directory_reply::Reply::Done(_)) => {
                if let Some(moment) = moment {
                    crash_point(format_args!("after-{moment}"));
                }
                retry.reset();
                continue;
            }
            // The state has changed in between, and with it the plan.
            Ok(directory_reply::Reply::Refused(why)) => {
                if let Some(id) = operation {
                    tracing::warn!(operation = id, why, "the directory refused a command of an operation");
                    state.refused.insert(id, Instant::now());
                    // The other operations go on at once.
                    continue;
                }
                why
            }
            other => {
                // The next plan begins it again.
                begins_for.map(|node| state.heals.remove(&node));
                other.map_or_else(|e| e.to_string(), |other| format!("{other:?}"))
            }
        };
        if retry.has_waited() {
            tracing::warn!(why, "the directory refused a plan; planning again");
        }
        retry.sleep().await;
    }
}

/// Says on every node, the one that joins included, what two nodes do not survive. A single node is no surprise.
fn warn_of_two(directory: &Directory, warned: &mut Option<String>) {
    let weakness = weakness(directory, None).filter(|_| directory.nodes.len() == 2);
    if weakness != *warned
        && let Some(weakness) = &weakness
    {
        tracing::warn!("{weakness}");
    }
    *warned = weakness;
}

/// The state of a directory leader's control loop; each new leader starts with an empty one.
#[derive(Default)]
struct LeaderState {
    /// When steps were first observed under way or held up, and the shard's leader then, by operation and index.
    under_way: BTreeMap<(u64, usize), (Instant, Option<NodeId>)>,
    /// When healing of a node was last tried, or an operation about it was last open.
    heals: BTreeMap<NodeId, Instant>,
    /// When a command of an operation was last refused.
    refused: BTreeMap<u64, Instant>,
    /// Since when shards could have been spread over more zones.
    crowded_since: Option<Instant>,
    /// The serve-only nodes that do not answer.
    missed: Missed,
}

/// The operation that a command is about.
#[derive(Default)]
struct About {
    /// The operation that it advances.
    operation: Option<u64>,
    /// The node of the operation that it begins.
    begins_for: Option<NodeId>,
    /// The crash point before and after it, for tests that end the executor there.
    moment: Option<&'static str>,
}

impl About {
    fn of(command: &Command) -> Self {
        let further = |id, moment| Self { operation: Some(id), moment, begins_for: None };
        match command {
            Command::BeginOperation(command) => {
                Self { begins_for: command.operation.as_ref().map(|operation| operation.node_id), ..Self::default() }
            }
            Command::AdvanceStep(command) => {
                let moment = match command.state() {
                    StepState::Moving => Some("step-begins"),
                    StepState::Done => Some("step-is-done"),
                    _ => None,
                };
                further(command.operation_id, moment)
            }
            Command::ChangeOperation(command) => further(command.operation_id, None),
            Command::ExtendOperation(command) => further(command.operation_id, None),
            Command::EndOperation(command) => further(command.operation_id, Some("operation-ends")),
            _ => Self::default(),
        }
    }
}

/// The steps that a command adds to an operation.
fn new_steps(command: &mut Command) -> &mut [OperationStep] {
    match command {
        Command::BeginOperation(command) => {
            command.operation.as_mut().map_or(&mut [], |operation| &mut operation.steps)
        }
        Command::ExtendOperation(command) => &mut command.steps,
        _ => &mut [],
    }
}

impl Shared {
    /// Time since a node was last reachable; `None`: it is reachable.
    pub(super) fn away(&self, node: NodeId) -> Option<Duration> {
        let is_there = node == self.node_id || self.peers.is_linked(node);
        // The link to a node may have ended before anything else has noticed.
        if is_there { None } else { self.leaders.away(node) }
    }

    /// The nodes that have been away for so long that nothing waits for them, and those that are away and will not
    /// return, because an operator has said so or a newer node answers at their address.
    pub(super) fn gone(&self, directory: &Directory) -> BTreeSet<NodeId> {
        let awaited = self.heal_after().unwrap_or(GONE_AFTER);
        let leaving = directory.leaving();
        let has_successor = |node: &NodeId| {
            let mut newer = directory.nodes.range(node + 1..);
            newer.any(|(new, info)| info.address == directory.nodes[node].address && self.away(*new).is_none())
        };
        let is_gone = |node: &NodeId| {
            self.away(*node).is_some_and(|away| away >= awaited || leaving.contains(node) || has_successor(node))
        };
        directory.nodes.keys().copied().filter(is_gone).collect()
    }

    /// What this node observes beside the directory.
    pub(super) fn seen(&self, directory: &Directory) -> Observation {
        let leader = |group: GroupId| match *self.leaders.watch(group)?.borrow() {
            Leadership::Leader { .. } => Some(self.node_id),
            Leadership::Follower { leader } => leader,
        };
        let away = directory.nodes.keys().filter_map(|node| Some((*node, self.away(*node)?)));
        let away: BTreeMap<NodeId, Duration> = away.collect();
        let mut full = self.leaders.full();
        full.extend(self.disk.is_low().then_some(self.node_id));
        Observation {
            full,
            delaying_removal: self.vitals.delaying_removal(),
            yielding: directory.nodes.keys().copied().filter(|node| self.yields(directory, *node)).collect(),
            unfit: directory.nodes.keys().filter_map(|node| Some((*node, self.unfit(*node)?))).collect(),
            directory_voters: self.directory_voters(),
            directory_leader: leader(GroupId::DIRECTORY),
            now_ms: self.env.clock.now_ms(),
            leaders: directory.replicas.keys().filter_map(|shard| Some((*shard, leader(shard.group())?))).collect(),
            gone: self.gone(directory),
            leader_zones: self.balancing.borrow().leader_zones.clone(),
            away,
            ..Observation::default()
        }
    }
}

/// The next command to the directory, if there is one.
fn next(shared: &Shared, directory: &Directory, state: &mut LeaderState) -> Option<Command> {
    let cluster = directory.cluster.as_ref()?;
    let levels = directory.members().map(|(_, node)| node.feature_level);
    let below_hold = withheld_level(directory).map(|level| level - 1);
    if let Some(feature_level) = feature::raise(cluster.feature_level, levels.chain(below_hold)) {
        tracing::info!(
            from = cluster.feature_level,
            to = feature_level,
            "raising the feature level, because every node supports it"
        );
        return Some(Command::RaiseFeatureLevel(RaiseFeatureLevel { feature_level }));
    }
    let mut seen = shared.seen(directory);
    // A leader that is no longer a voter does not plan: it could remove itself before a successor is elected.
    if !seen.votes(shared.node_id) {
        return None;
    }
    if let Some(removal) = state.missed.next(shared, directory) {
        return Some(removal);
    }
    seen.under_way = state.under_way(directory, &seen);
    state.refused.retain(|_, at| at.elapsed() < SKIP_REFUSED_FOR);
    seen.refused = state.refused.keys().copied().collect();
    seen.is_spread_due = state.is_spread_due(shared.heal_after(), &seen.observed(directory));
    if let Some(command) = execute::next(directory, &seen) {
        match &command {
            Command::AdvanceStep(step) if step.state() == StepState::Moving => {
                tracing::info!(?command, "a step of an operation begins");
                state.begin(directory, step, &seen.leaders);
            }
            Command::EndOperation(end) if end.state() == OperationState::Failed => {
                tracing::error!(operation = end.operation_id, why = end.result, "an operation has failed");
            }
            command => tracing::info!(?command, "an operation made progress"),
        }
        return Some(command);
    }
    let mut targets = automatic::turn_back(directory, &seen.gone);
    targets.extend(automatic::order_pairs(directory, &seen));
    let targets = judged(targets, &seen.observed(directory));
    if !targets.is_empty() {
        return Some(set_targets(targets, cluster.placement_generation));
    }
    // Beside an operation only lost replicas are rebuilt. One that is paused, or waits for others, holds up nothing.
    let is_away = |node| seen.away.contains_key(&node);
    let is_busy = directory.open_operations().any(|operation| execute::makes_progress(directory, operation, &is_away));
    let planned =
        || automatic::replace_predecessor(directory, &seen).or_else(|| automatic::rebalance(directory, &seen));
    let rebalance = if is_busy { None } else { planned() };
    rebalance.or_else(|| state.heal(shared.heal_after()?, directory, &seen))
}

/// The steps that are valid. An invalid one is a mistake of the planner: its shard stays where it is.
fn judged(mut steps: Vec<Step>, observed: &PlanInput) -> Vec<Step> {
    steps.retain(|Step { shard, to, why, .. }| {
        let here = observed.replicas.get(shard).ok_or_else(|| "there is no such shard".to_owned());
        match here.and_then(|here| check_change(observed, here, to)) {
            Ok(()) => true,
            Err(wrong) => {
                tracing::error!(%shard, ?to, why, wrong, "a plan failed the safety check");
                false
            }
        }
    });
    steps
}

fn set_targets(steps: Vec<Step>, placement_generation: u64) -> Command {
    for Step { shard, to, why, .. } in &steps {
        tracing::info!(%shard, ?to, why, "assigning a shard to other nodes");
    }
    let targets = steps.into_iter().map(|step| Target { shard: step.shard.0, node_ids: step.to }).collect();
    Command::SetTargets(SetTargets { targets, placement_generation })
}

impl LeaderState {
    /// Notes the leader of a shard whose step is about to begin: soon it may no longer be known.
    fn begin(&mut self, directory: &Directory, begun: &AdvanceStep, leaders: &BTreeMap<ShardId, NodeId>) {
        let at = begun.step as usize;
        let step = directory.operations.get(&begun.operation_id).and_then(|operation| operation.steps.get(at));
        let leader = step.and_then(|step| leaders.get(&ShardId(step.shard)).copied());
        self.under_way.insert((begun.operation_id, at), (Instant::now(), leader));
    }

    /// The steps that are under way or held up, with the time since this leader has observed them: it does not depend
    /// on clocks.
    fn under_way(&mut self, directory: &Directory, seen: &Observation) -> BTreeMap<(u64, usize), UnderWay> {
        let now = Instant::now();
        let mut known = std::mem::take(&mut self.under_way);
        for operation in directory.open_operations() {
            let waits = |step: &OperationStep| {
                operation.state() == OperationState::Running
                    && execute::held_up(directory, step, &|node| seen.away.contains_key(&node)).is_some()
            };
            let steps = operation.steps.iter().enumerate();
            for (at, step) in steps.filter(|(_, step)| step.is_under_way() || waits(step)) {
                let key = (operation.operation_id, at);
                let leader = seen.leaders.get(&ShardId(step.shard)).copied();
                self.under_way.insert(key, known.remove(&key).unwrap_or((now, leader)));
            }
        }
        let under_way = self.under_way.iter();
        under_way
            .map(|(key, (since, led_by))| (*key, UnderWay { taken: now.duration_since(*since), led_by: *led_by }))
            .collect()
    }

    /// Whether shards could have been spread for half of the healing delay. A zone that comes and goes moves nothing.
    fn is_spread_due(&mut self, heal_after: Option<Duration>, observed: &PlanInput) -> bool {
        self.crowded_since = automatic::can_spread(observed).then(|| self.crowded_since.unwrap_or_else(Instant::now));
        self.crowded_since.zip(heal_after).is_some_and(|(since, after)| since.elapsed() >= after / 2)
    }

    /// Begins to heal the next node that has been away for longer than `after`, if the others can take its replicas.
    fn heal(&mut self, after: Duration, directory: &Directory, seen: &Observation) -> Option<Command> {
        self.heals.retain(|node, _| seen.away.contains_key(node));
        // After an operation about the node, healing waits as long as at first.
        self.heals.extend(directory.open_operations().map(|operation| (operation.node_id, Instant::now())));
        for (&node, away) in seen.away.iter().filter(|(_, away)| **away >= after) {
            let is_tried = self.heals.get(&node).is_some_and(|tried| tried.elapsed() < after);
            let holds = directory.replicas.values().any(|replicas| replicas.target.contains(&node));
            if is_tried || !holds {
                continue;
            }
            self.heals.insert(node, Instant::now());
            let away_s = away.as_secs();
            match automatic::heal(directory, seen, node) {
                Ok(begin) => {
                    tracing::warn!(node, away_s, "rebuilding the replicas of a node that stays unreachable");
                    return Some(Command::BeginOperation(begin));
                }
                Err(why) => {
                    tracing::error!(
                        node,
                        away_s,
                        why,
                        "a node stays unreachable, and no other node can take its replicas"
                    );
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{NodeInfo, OperationKind, Replicas};

    #[tokio::test(start_paused = true)]
    async fn shards_are_spread_when_a_zone_has_been_back_for_a_while_unless_healing_is_off() {
        let node = |zone: &str| NodeInfo { zone: zone.into(), ..NodeInfo::default() };
        let here = Replicas { nodes: vec![1, 2, 3], target: vec![1, 2, 3], ..Default::default() };
        let nodes = (1..).zip(["a", "a", "b", "c"].map(node)).collect();
        let directory = Directory { nodes, replicas: [(ShardId(0), here)].into(), ..Default::default() };
        let mut state = LeaderState::default();
        let after = Duration::from_secs(300);
        let mut is_due = async |waited_s: u64, away: &[NodeId], heal_after| {
            tokio::time::advance(Duration::from_secs(waited_s)).await;
            let observed = PlanInput::of(&directory, 0, &away.iter().copied().collect(), &BTreeSet::new());
            state.is_spread_due(heal_after, &observed)
        };
        assert!(!is_due(0, &[], Some(after)).await && !is_due(149, &[], Some(after)).await);
        assert!(!is_due(1, &[4], Some(after)).await, "the zone is away again");
        assert!(!is_due(1, &[], Some(after)).await && is_due(150, &[], Some(after)).await);
        assert!(!is_due(1, &[], None).await);
    }

    #[test]
    fn a_node_is_done_without_when_it_has_been_away_for_long_and_not_before() {
        let nodes: BTreeMap<NodeId, NodeInfo> = (1..=4).map(|node| (node, NodeInfo::default())).collect();
        let here = Replicas { nodes: vec![1, 2, 3], target: vec![1, 2, 3], ..Default::default() };
        let directory = Directory { nodes, replicas: [(ShardId(0), here)].into(), ..Default::default() };
        let after = Duration::from_secs(300);
        let mut state = LeaderState::default();
        let mut heal = |away: Option<Duration>| {
            let seen = Observation { away: away.map(|away| (3, away)).into_iter().collect(), ..Default::default() };
            match state.heal(after, &directory, &seen) {
                Some(Command::BeginOperation(begin)) => {
                    begin.operation.map(|operation| (operation.kind(), operation.node_id))
                }
                None => None,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(heal(Some(after - Duration::from_secs(1))), None, "it may come back in time");
        assert_eq!(heal(None), None, "it is back in time");
        assert_eq!(heal(Some(after)), Some((OperationKind::Heal, 3)));
        assert_eq!(heal(Some(after)), None, "that was just tried");
    }
}
