//! What plans and decisions are made from, as values.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::fitness::Unfit;
use crate::{
    NodeId, ShardId,
    directory::{Directory, NodeInfo, OperationStep, REPLICATION, Replicas, StepState},
};

/// A node as a planner sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The failure domain; empty: the node fails alone.
    pub zone: String,
    /// Whether it accepts new replicas.
    pub takes: bool,
    /// Whether it can lead.
    pub leads: bool,
    /// Whether its disk is nearly full, as far as that is known.
    pub is_full: bool,
    /// Whether it has been away for so long that no shard waits for it.
    pub is_gone: bool,
    /// Whether it should lead nothing for now, because it is in maintenance or unfit. It can still be a
    /// preferred leader, and takes over afterwards.
    pub yields: bool,
    /// Why it is unfit. A plan makes it the preferred leader of no further shard.
    pub unfit: Option<Unfit>,
    /// Whether it is in a zone that the operator prefers for leaders.
    pub is_preferred: bool,
    /// Whether a plan that empties another node empties this one too.
    pub is_leaving: bool,
}

impl Place {
    /// A node without a zone that accepts every replica.
    pub fn open() -> Self {
        Self { takes: true, leads: true, ..Self::default() }
    }

    /// Whether it may get a replica that could also stay where it is.
    pub(super) fn is_welcome(&self) -> bool {
        self.takes && self.unfit.is_none()
    }

    /// Why it accepts no replica, in words.
    pub(super) fn why_not(&self) -> &'static str {
        match (self.leads, self.takes) {
            (false, _) => "does not answer",
            (true, false) if self.is_leaving => "is leaving too",
            (true, false) if self.is_full => "has hardly any disk space left",
            (true, false) if self.unfit == Some(Unfit::OtherData) => "has damaged data",
            (true, false) => "is cordoned",
            (true, true) => "has it already",
        }
    }
}

/// The load of a shard.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The writes and other tasks of its leader in a second. Several writes that share a command count each.
    pub work_per_s: u64,
    /// Size of its state on each of its nodes.
    pub bytes: u64,
}

/// The load of each shard.
pub type Loads = BTreeMap<ShardId, Load>;

/// The input of a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlanInput {
    /// The nodes.
    pub nodes: BTreeMap<NodeId, Place>,
    /// Where each shard is, and its target.
    pub replicas: BTreeMap<ShardId, Replicas>,
    /// The loads that are known.
    pub loads: Loads,
    /// Whether the newer of two replicas is a standby, see [`Replicas::voters_among`].
    pub has_standbys: bool,
    /// The number of replicas of each shard, if it is above the default.
    pub replication_factor: usize,
}

impl PlanInput {
    /// The input of a plan that empties these nodes together with that of its goal.
    #[must_use]
    pub fn with_leaving(mut self, others: &[NodeId]) -> Self {
        for (_, place) in self.nodes.iter_mut().filter(|(node, _)| others.contains(node)) {
            place.is_leaving = true;
            place.takes = false;
        }
        self
    }

    /// This node and those that leave with it.
    pub(super) fn leaving_with(&self, node: NodeId) -> Vec<NodeId> {
        let others = self.nodes.iter().filter(|(other, place)| place.is_leaving && **other != node);
        std::iter::once(node).chain(others.map(|(other, _)| *other)).collect()
    }

    /// The number of replicas that each shard should have.
    pub fn replication(&self) -> usize {
        self.replication_factor.max(REPLICATION)
    }

    /// The state of the directory at a time (UTC milliseconds) when some nodes are away, and the disks of some are nearly full.
    pub fn of(directory: &Directory, now_ms: u64, away: &BTreeSet<NodeId>, full: &BTreeSet<NodeId>) -> Self {
        let place = |(id, node): (&NodeId, &NodeInfo)| {
            let leads = !away.contains(id);
            let is_full = full.contains(id);
            let takes = leads && !is_full && !node.is_cordoned(now_ms);
            (*id, Place { zone: node.zone.clone(), takes, leads, is_full, ..Place::default() })
        };
        let nodes = directory.nodes.iter().map(place).collect();
        let replicas = directory.replicas.clone();
        let has_standbys = directory.has_standbys();
        Self { nodes, replicas, loads: Loads::new(), has_standbys, replication_factor: directory.replication() }
    }
}

/// What the directory's leader observes beside the directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// Its time, UTC milliseconds.
    pub now_ms: u64,
    /// The leader of each shard that has one.
    pub leaders: BTreeMap<ShardId, NodeId>,
    /// The nodes that do not answer, and for how long.
    pub away: BTreeMap<NodeId, Duration>,
    /// Those that have been away for so long that no shard waits for them.
    pub gone: BTreeSet<NodeId>,
    /// The nodes whose disks are nearly full.
    pub full: BTreeSet<NodeId>,
    /// The nodes that should lead nothing, see [`Place::yields`].
    pub yielding: BTreeSet<NodeId>,
    /// Those of them that are unfit.
    pub unfit: BTreeMap<NodeId, Unfit>,
    /// The nodes that have local data to pass on before they are removed.
    pub delaying_removal: BTreeSet<NodeId>,
    /// The zones that the operator prefers for leaders.
    pub leader_zones: BTreeSet<String>,
    /// Whether shards have [shared zones](super::automatic::can_spread) for so long that the cluster spreads them.
    pub is_spread_due: bool,
    /// The directory's leader, if it is known.
    pub directory_leader: Option<NodeId>,
    /// The directory's voters; two sets while they change.
    pub directory_voters: Vec<BTreeSet<NodeId>>,
    /// The steps that are under way, or [held up](super::execute::held_up), by operation and index.
    pub under_way: BTreeMap<(u64, usize), UnderWay>,
    /// Operations of which the directory has just refused a command: they are skipped for a moment, so that the others get on.
    pub refused: BTreeSet<u64>,
}

/// What the directory's leader has observed of a step that is under way, or held up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UnderWay {
    /// For how long.
    pub taken: Duration,
    /// The shard's leader when the step was first observed.
    pub led_by: Option<NodeId>,
}

impl Observation {
    /// The input of plans that are made now.
    pub fn observed(&self, directory: &Directory) -> PlanInput {
        let away: BTreeSet<NodeId> = self.away.keys().copied().collect();
        let mut observed = PlanInput::of(directory, self.now_ms, &away, &self.full);
        for (node, place) in &mut observed.nodes {
            (place.is_gone, place.yields) = (self.gone.contains(node), self.yielding.contains(node));
            place.unfit = self.unfit.get(node).copied();
            place.takes &= place.unfit != Some(Unfit::OtherData);
            place.is_preferred = self.leader_zones.contains(&place.zone);
        }
        observed
    }

    /// Returns the planner's input for a change of the directory, which the planner treats as a single shard. With
    /// `leader_first`, the directory's present leader counts as that shard's preferred leader.
    pub fn observed_voters(&self, directory: &Directory, leader_first: bool) -> PlanInput {
        let mut nodes: Vec<NodeId> = self.directory_voters.last().into_iter().flatten().copied().collect();
        nodes.sort_by_key(|node| leader_first && Some(*node) != self.directory_leader);
        let here = Replicas { target: nodes.clone(), nodes, ..Replicas::default() };
        PlanInput { replicas: [(ShardId(OperationStep::DIRECTORY), here)].into(), ..self.observed(directory) }
    }

    /// Where the shard of a step is, and is to be; the voters if it is about the directory.
    pub(super) fn replicas_of(&self, directory: &Directory, step: &OperationStep) -> Option<Replicas> {
        if !step.is_about_directory() {
            return directory.replicas.get(&ShardId(step.shard)).cloned();
        }
        let (now, before) = self.directory_voters.split_last()?;
        let nodes: Vec<NodeId> = now.iter().copied().collect();
        let former = before.iter().flatten().copied().filter(|node| !now.contains(node)).collect();
        let target = match step.state() {
            StepState::Moving => step.to_ids.clone(),
            StepState::Cancelling | StepState::Failing => match requested_voters(directory, &self.gone) {
                Some(voters) => voters.into_iter().collect(),
                None => nodes.clone(),
            },
            _ => nodes.clone(),
        };
        Some(Replicas { nodes, target, former, ..Replicas::default() })
    }

    /// Whether a node is a voter of the directory. While voters change, those of the old set count: the change may need them.
    pub fn votes(&self, node: NodeId) -> bool {
        self.directory_voters.iter().any(|voters| voters.contains(&node))
    }
}

/// The voters of the directory that an operation asks for at this moment; `None` if one of them is gone.
pub(super) fn requested_voters(directory: &Directory, gone: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
    let (_, step) = directory.operation_on(ShardId(OperationStep::DIRECTORY))?;
    let voters = match step.state() {
        StepState::Moving => &step.to_ids,
        StepState::Cancelling | StepState::Failing => &step.from_ids,
        _ => return None,
    };
    let is_there = |node: &NodeId| directory.nodes.contains_key(node) && !gone.contains(node);
    voters.iter().all(is_there).then(|| voters.iter().copied().collect())
}

/// A member that has not answered for longer counts as away: several heartbeats.
pub const REPLY_WITHIN: Duration = Duration::from_millis(1_000);

/// The replication progress of a group's member, as its leader knows it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Last log index that it is known to have; `None`: not known yet, or nothing.
    pub matched: Option<u64>,
    /// Time since its last answer; `None`: it has not answered yet.
    pub last_reply_ago: Option<Duration>,
}

impl Progress {
    /// Whether it has answered within [`REPLY_WITHIN`].
    pub fn answers(&self) -> bool {
        self.last_reply_ago.is_some_and(|ago| ago <= REPLY_WITHIN)
    }

    /// Whether it answers, and misses at most `lag` entries of a log that ends at `last_log`.
    pub fn is_close(&self, last_log: u64, lag: u64) -> bool {
        self.answers() && self.matched.is_some_and(|matched| matched.saturating_add(lag) >= last_log)
    }
}

/// The replication progress of a group's members, as its leader knows it.
pub type ProgressOf = BTreeMap<NodeId, Progress>;
