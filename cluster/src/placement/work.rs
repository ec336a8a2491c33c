//! Chooses the preferred leaders by zone and by their work.
//!
//! A transfer of a leadership copies nothing, so transfers come first. They may leave the nodes with different numbers
//! of leaderships. Replicas move only if busy shards share so many nodes that transfers are not enough.

use std::collections::{BTreeMap, BTreeSet};

pub use super::busiest::Busiest;
use super::{
    assign::{Job, assign},
    busiest::WORK_LEAST,
    draft::Draft,
    load::BYTES_LEAST,
    observed::{Loads, PlanInput},
};
use crate::{NodeId, ShardId};

/// Transfers must take this share of the busiest node's work away, in percent.
const TRANSFER_GAIN_PERCENT: u64 = 2;
/// Copies must take this share of the mean away from the busiest node, in percent.
pub(super) const COPY_GAIN_PERCENT: u64 = 10;
/// A shard counts as idle if it has less work than the mean of the nodes divided by this.
const IDLE_DIVISOR: u64 = 1_000;

impl Busiest {
    /// The busiest node of a cluster. It has no work while the load of a shard is unknown.
    pub fn of(observed: &PlanInput) -> Self {
        let mut draft = Draft::new(observed);
        draft.weigh(&observed.loads);
        draft.busiest()
    }
}

impl Draft<'_> {
    /// Makes the draft consider the shards' work. Returns whether it is known for all of them. Otherwise it is ignored,
    /// because a shard whose load is unknown would look idle.
    pub(super) fn weigh(&mut self, loads: &Loads) -> bool {
        let work = self.targets.keys().map(|shard| Some((*shard, loads.get(shard)?.work_per_s)));
        let Some(mut work) = work.collect::<Option<BTreeMap<ShardId, u64>>>() else { return false };
        let idle = work.values().sum::<u64>() / self.nodes.len().max(1) as u64 / IDLE_DIVISOR;
        work.retain(|_, work| *work >= idle.max(1));
        self.work = work;
        true
    }

    pub(super) fn busiest(&self) -> Busiest {
        Busiest::among(&self.work_of_nodes())
    }

    /// Moves the leadership of the shards that are `wanted` into a preferred zone, where they have a replica there.
    pub(super) fn prefer_zones(&mut self, wanted: impl Fn(ShardId, &[NodeId]) -> bool) {
        if !self.nodes.values().any(|place| place.is_preferred) {
            return;
        }
        let shards = self.targets.iter().filter(|(shard, target)| wanted(**shard, target));
        for shard in shards.map(|(shard, _)| *shard).collect::<Vec<_>>() {
            let choices = self.choices(shard);
            if self.targets[&shard].first().is_none_or(|first| choices.contains(first)) {
                continue;
            }
            let led = self.led();
            if let Some(node) = choices.into_iter().min_by_key(|node| led[node]) {
                self.lead(shard, node);
            }
        }
    }

    /// Transfers leaderships while a node is too busy and that helps.
    pub(super) fn relieve(&mut self) {
        while let Some(transfers) = self.next_transfers() {
            for (shard, node) in transfers {
                self.lead(shard, node);
            }
        }
    }

    fn next_transfers(&self) -> Option<Vec<(ShardId, NodeId)>> {
        let busiest = Some(self.busiest()).filter(Busiest::is_too_busy)?;
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let worker = |node: &NodeId| nodes.partition_point(|other| other < node);
        let job = |(shard, target): (&ShardId, &Vec<NodeId>)| {
            let first = worker(target.first()?);
            let choices: BTreeSet<usize> = self.choices(*shard).iter().map(worker).chain([first]).collect();
            Some((*shard, Job { work: self.work_of(*shard), worker: first, choices: Vec::from_iter(choices) }))
        };
        let (shards, jobs): (Vec<ShardId>, Vec<Job>) = self.targets.iter().filter_map(job).unzip();
        let assigned = assign(&jobs, nodes.len(), busiest.aim());
        let mut sums = vec![0; nodes.len()];
        jobs.iter().zip(&assigned).for_each(|(job, worker)| sums[*worker] += job.work);
        let helps = 100 * sums.into_iter().max()? <= (100 - TRANSFER_GAIN_PERCENT) * busiest.work;
        helps.then(|| shards.into_iter().zip(assigned.into_iter().map(|worker| nodes[worker])).collect())
    }

    /// Moves replicas of busy shards to nodes that can lead them instead, if a node is still too busy and that helps
    /// much. Returns the shards that got other nodes.
    pub(super) fn relieve_by_copies(&mut self, loads: &Loads) -> BTreeSet<ShardId> {
        let mut now = self.busiest();
        if !now.is_too_busy() {
            return BTreeSet::new();
        }
        let gain = (now.mean * COPY_GAIN_PERCENT / 100).max(WORK_LEAST / 2);
        let mut trial = self.clone();
        let mut copied = BTreeSet::new();
        let mut kept = BTreeSet::new();
        // Several nodes may be equally busy, so the first copies can be worth keeping only together with later ones.
        for _ in 0..self.targets.len() {
            let Some(Relief { shard, from, to, back }) = trial.next_relief(loads, gain) else { break };
            trial.replace(shard, from, to);
            trial.lead(shard, to);
            if let Some(back) = back {
                trial.replace(back, to, from);
            }
            copied.extend([shard].into_iter().chain(back));
            trial.relieve();
            if trial.busiest().work + gain <= now.work {
                now = trial.busiest();
                self.clone_from(&trial);
                kept.clone_from(&copied);
            }
        }
        kept
    }

    /// The copy that takes the most work from the busiest node, if one takes at least `gain`.
    fn next_relief(&self, loads: &Loads, gain: u64) -> Option<Relief> {
        let sums = self.work_of_nodes();
        let busiest = Some(Busiest::among(&sums)).filter(Busiest::is_too_busy)?;
        let has_preference = self.nodes.values().any(|place| place.is_preferred);
        let takers = self.nodes.iter().filter(|(_, place)| place.takes && place.is_preferred == has_preference);
        let mut options = Vec::new();
        for (shard, target) in self.movable().filter(|(_, target)| target.first() == Some(&busiest.node)) {
            let work = self.work_of(*shard);
            for (to, _) in takers.clone().filter(|(to, _)| !target.contains(to)) {
                options.push(((busiest.work - work).max(sums.get(to).unwrap_or(&0) + work), *shard, *to));
            }
        }
        options.retain(|(then, ..)| then + gain <= busiest.work);
        options.sort_unstable();
        let stored = self.bytes_of_nodes(loads);
        options.into_iter().find_map(|(_, shard, to)| self.relief(loads, &stored, shard, to))
    }

    /// How a node can get a replica of a shard without making the numbers of replicas, the sizes or the zones worse.
    fn relief(
        &self,
        loads: &Loads,
        stored: &BTreeMap<NodeId, (u64, usize)>,
        shard: ShardId,
        to: NodeId,
    ) -> Option<Relief> {
        let size = |shard: ShardId| loads.get(&shard).map_or(0, |load| load.bytes);
        let ceiling = stored.values().map(|(bytes, _)| *bytes).fold(BYTES_LEAST, u64::max);
        let is_whole = |target: &[NodeId]| !self.is_pair(target) && target.iter().all(|node| self.nodes[node].leads);
        let target = Some(&self.targets[&shard]).filter(|target| is_whole(target))?;
        let mut givers = target.iter().rev().copied().filter(|from| self.may_replace(target, *from, to));
        givers.find_map(|from| {
            let may_return = |other: &[NodeId]| {
                is_whole(other) && other.iter().skip(1).any(|node| *node == to) && self.may_replace(other, to, from)
            };
            let others = self.movable().filter(|(_, other)| may_return(other)).map(|(other, _)| Some(*other));
            let alone = (stored[&from].1 > stored[&to].1).then_some(None);
            let fits = |back: &Option<ShardId>| {
                let given = size(shard);
                let taken = back.map_or(0, size);
                (stored[&to].0 + given - taken).max(stored[&from].0 + taken - given) <= ceiling
            };
            let back = alone.into_iter().chain(others).filter(fits).min_by_key(|back| back.map(size))?;
            Some(Relief { shard, from, to, back })
        })
    }
}

/// A shard's replica moves to the node that will lead it. Another shard's replica may move the opposite way.
struct Relief {
    shard: ShardId,
    from: NodeId,
    to: NodeId,
    back: Option<ShardId>,
}
