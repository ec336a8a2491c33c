//! The targets of all shards, drafted rule by rule. What no rule changes stays as it is.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use super::{
    busiest::Busiest,
    observed::{Place, PlanInput},
    ranking::{Rank, neighbours},
};
use crate::{
    NodeId, ShardId,
    directory::{REPLICATION, Replicas},
};

/// The targets of all shards, while a plan is made.
#[derive(Clone)]
pub(super) struct Draft<'a> {
    pub(super) targets: BTreeMap<ShardId, Vec<NodeId>>,
    pub(super) nodes: &'a BTreeMap<NodeId, Place>,
    /// The placement before the plan.
    before: &'a BTreeMap<ShardId, Replicas>,
    /// Shards that can get a new target now.
    settled: BTreeSet<ShardId>,
    /// Shards that can't change: most of their nodes do not answer.
    pub(super) stuck: BTreeSet<ShardId>,
    /// Replicas of each node.
    counts: BTreeMap<NodeId, usize>,
    /// Replicas of a shard.
    replication: usize,
    /// Whether the newer of two replicas is a standby.
    has_standbys: bool,
    /// The leader's work for each shard that has any. It is empty until [`Draft::weigh`].
    pub(super) work: BTreeMap<ShardId, u64>,
}

impl<'a> Draft<'a> {
    /// The present targets, without nodes that no longer exist.
    pub(super) fn new(observed: &'a PlanInput) -> Self {
        let PlanInput { nodes, replicas, has_standbys, .. } = observed;
        let which = |is_so: &dyn Fn(&Replicas) -> bool| -> BTreeSet<ShardId> {
            replicas.iter().filter(|(_, here)| is_so(here)).map(|(shard, _)| *shard).collect()
        };
        let is_away = |node| nodes.get(&node).is_none_or(|place| !place.leads);
        let settled = which(&Replicas::settled);
        let stuck = which(&|here| !here.has_quorum(*has_standbys, is_away));
        let mut counts: BTreeMap<NodeId, usize> = nodes.keys().map(|node| (*node, 0)).collect();
        let mut targets = BTreeMap::new();
        for (shard, replicas) in replicas {
            let target: Vec<NodeId> = replicas.target.iter().filter(|node| nodes.contains_key(node)).copied().collect();
            for node in &target {
                *counts.entry(*node).or_default() += 1;
            }
            targets.insert(*shard, target);
        }
        let replication = observed.replication().min(nodes.len());
        Self {
            before: &observed.replicas,
            targets,
            nodes,
            settled,
            stuck,
            counts,
            replication,
            has_standbys: *has_standbys,
            work: BTreeMap::new(),
        }
    }

    /// Whether these two nodes have a shard between them of which the newer one is a standby: the older one leads it.
    pub(super) fn is_pair(&self, target: &[NodeId]) -> bool {
        self.has_standbys && target.len() == 2
    }

    /// The targets of such pairs, as far as they can change.
    fn pairs(&mut self) -> impl Iterator<Item = &mut Vec<NodeId>> {
        let stuck = &self.stuck;
        let has_standbys = self.has_standbys;
        let movable = self.targets.iter_mut().filter(move |(shard, _)| !stuck.contains(shard));
        movable.map(|(_, target)| target).filter(move |target| has_standbys && target.len() == 2)
    }

    /// Names the only voter of each pair first.
    fn order_pairs(&mut self) {
        let nodes = self.nodes;
        self.pairs().for_each(|pair| order_pair(nodes, true, pair));
    }

    /// Gives every shard its number of replicas, as far as there are nodes that accept them.
    pub(super) fn fill(&mut self) {
        self.drop_lost_standbys();
        for (_, target) in self.targets.iter_mut().filter(|(shard, _)| !self.stuck.contains(shard)) {
            while target.len() > self.replication {
                // A fit preferred leader keeps its replica. Unreachable nodes lose theirs first, then nodes that share a
                // zone, and then unfit ones.
                let surplus = |node: &&NodeId| {
                    let place = &self.nodes[*node];
                    (!place.leads, neighbours(self.nodes, target, **node), place.unfit.is_some(), self.counts[*node])
                };
                let kept = usize::from(self.nodes[&target[0]].unfit.is_none());
                let most = target[kept..].iter().max_by_key(surplus).copied();
                target.retain(|node| Some(*node) != most);
                if let Some(load) = most.and_then(|node| self.counts.get_mut(&node)) {
                    *load -= 1;
                }
            }
            while target.len() < self.replication {
                let nodes = self.nodes;
                let free = self.counts.iter_mut().filter(|(node, _)| !target.contains(node) && nodes[*node].takes);
                let best = free.min_by_key(|(node, load)| Rank::of_receiver(nodes, &[], target, **node, **load));
                let Some((node, load)) = best else { break };
                target.push(*node);
                *load += 1;
            }
        }
        self.order_pairs();
    }

    /// A standby that is gone makes room for another node: two replicas become three only together.
    fn drop_lost_standbys(&mut self) {
        let nodes = self.nodes;
        let mut dropped = Vec::new();
        for pair in self.pairs() {
            let has_successor = nodes.iter().any(|(node, place)| place.takes && !pair.contains(node));
            // The voter is there: otherwise the shard could not change.
            let lost = pair.iter().copied().find(|node| has_successor && nodes[node].is_gone);
            pair.retain(|node| Some(*node) != lost);
            dropped.extend(lost);
        }
        dropped.into_iter().for_each(|node| *self.counts.entry(node).or_default() -= 1);
    }

    /// Moves all replicas away from a node. The error is a shard that no other node accepts. If the cluster `shrinks`,
    /// the last three nodes do without a successor.
    pub(super) fn empty(&mut self, node: NodeId, shrinks: bool) -> Result<(), ShardId> {
        let mut led = self.led();
        let nodes = self.nodes;
        let shrinks = shrinks && self.has_standbys && nodes.len() <= REPLICATION;
        for (shard, target) in self.targets.iter_mut().filter(|(_, target)| target.contains(&node)) {
            let was_first = target.first() == Some(&node);
            let before = &self.before[shard].target;
            target.retain(|here| *here != node);
            let kept = Vec::from_iter(target.iter().copied().filter(|here| !nodes[here].is_leaving));
            // The next leader has the data already.
            let heirs = target.iter().enumerate().filter(|(_, heir)| nodes[*heir].leads && kept.contains(heir));
            let heir = heirs.min_by_key(|(_, heir)| Rank::of_heir(&nodes[*heir], led[*heir])).map(|(at, _)| at);
            if let Some(heir) = heir.filter(|_| was_first) {
                let heir = target.remove(heir);
                target.insert(0, heir);
                *led.entry(heir).or_default() += 1;
            }
            let free = self
                .counts
                .iter()
                .filter(|(other, _)| **other != node && !target.contains(other) && nodes[*other].takes);
            let best = free.min_by_key(|(other, load)| Rank::of_receiver(nodes, before, &kept, **other, **load));
            match best.map(|(other, _)| *other) {
                Some(successor) => {
                    // The new node leads if no node that has the data can, or if it is fitter or in a better zone.
                    let rank = |node: &NodeId| Rank::of_heir(&nodes[node], 0);
                    let is_better = kept.iter().all(|other| rank(&successor) < rank(other));
                    let at = if was_first && (heir.is_none() || is_better) { 0 } else { target.len() };
                    target.insert(at, successor);
                    *self.counts.entry(successor).or_default() += 1;
                }
                // Those that are left have to answer: one of them may be the only voter.
                None if shrinks && !target.is_empty() && target.iter().all(|left| nodes[left].leads) => {}
                None => return Err(*shard),
            }
            *self.counts.entry(node).or_default() -= 1;
            order_pair(nodes, self.has_standbys, target);
        }
        Ok(())
    }

    /// Balances the numbers of replicas and leaders.
    pub(super) fn balance(&mut self) {
        self.keep_zones_apart();
        self.balance_replicas();
        self.order_pairs();
        self.prefer_zones(|_, _| true);
        self.balance_leaders();
    }

    /// Moves replicas out of a zone that they share, while a node in a zone with fewer of them accepts them.
    pub(super) fn keep_zones_apart(&mut self) {
        let nodes = self.nodes;
        for (_, target) in self.targets.iter_mut().filter(|(shard, _)| !self.stuck.contains(shard)) {
            loop {
                let crowding =
                    |node: &NodeId| (neighbours(nodes, target, *node), Some(node) != target.first(), self.counts[node]);
                let Some(from) = target.iter().copied().max_by_key(crowding) else { break };
                let others: Vec<NodeId> = target.iter().filter(|node| **node != from).copied().collect();
                let free = self.counts.iter().filter(|(node, _)| !target.contains(node) && nodes[*node].is_welcome());
                let best = free.min_by_key(|(node, load)| Rank::of_receiver(nodes, &[], &others, **node, **load));
                let Some((&to, _)) =
                    best.filter(|(to, _)| neighbours(nodes, &others, **to) < neighbours(nodes, &others, from))
                else {
                    break;
                };
                target.iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
                *self.counts.entry(from).or_default() -= 1;
                *self.counts.entry(to).or_default() += 1;
            }
        }
    }

    /// Moves replicas from nodes with many to nodes with few until they differ by one at most, or no zone allows it.
    fn balance_replicas(&mut self) {
        while let Some((shard, from, to)) = self.next_to_balance() {
            self.replace(shard, from, to);
        }
    }

    /// The shards that can get other nodes, or another leader.
    pub(super) fn movable(&self) -> impl Iterator<Item = (&ShardId, &Vec<NodeId>)> {
        self.targets.iter().filter(|(shard, _)| !self.stuck.contains(shard))
    }

    /// The replica to move next: from the node with the most to the one with the fewest, if they have one that may.
    fn next_to_balance(&self) -> Option<(ShardId, NodeId, NodeId)> {
        let mut most: Vec<(NodeId, usize)> = self.counts.iter().map(|(node, load)| (*node, *load)).collect();
        let mut fewest: Vec<(NodeId, usize)> =
            most.iter().filter(|(node, _)| self.nodes[node].is_welcome()).copied().collect();
        let is_away = |node: &NodeId| !self.nodes[node].leads;
        // Replicas are taken from unreachable nodes first. Among nodes with equal load, they move from the highest id
        // to the lowest.
        most.sort_by_key(|(node, load)| Reverse((is_away(node), *load, *node)));
        fewest.sort_by_key(|(_, load)| *load);
        for (from, most) in most {
            for (to, _) in fewest.iter().take_while(|(_, fewest)| most > fewest + 1) {
                let movable = self.movable().filter(|(_, target)| target.contains(&from) && !target.contains(to));
                // If one replica of a shard is unreachable, its working replicas are not moved.
                let movable = movable.filter(|(_, target)| is_away(&from) || !target.iter().any(is_away));
                let movable = movable.filter(|(_, target)| self.may_replace(target, from, *to));
                // Shards that can move now come first, then those whose preferred leader stays.
                let best = movable.min_by_key(|(shard, target)| (!self.settled.contains(shard), target[0] == from));
                if let Some((shard, _)) = best {
                    return Some((*shard, from, *to));
                }
            }
        }
        None
    }

    /// Whether a node may take a replica over from another one for the sake of balance.
    pub(super) fn may_replace(&self, target: &[NodeId], from: NodeId, to: NodeId) -> bool {
        let others: Vec<NodeId> = target.iter().filter(|node| **node != from).copied().collect();
        let crowd = |node| neighbours(self.nodes, &others, node);
        let zone = &self.nodes[&to].zone;
        let needs_zone = |nodes: &Vec<NodeId>| {
            2 * nodes.iter().filter(|node| self.nodes[*node].zone == *zone).count() >= nodes.len()
        };
        // With two zones, the cluster survives the loss of one only while all majorities are in the other.
        let endangers_zone =
            || crowd(to) > 0 && 2 * (crowd(to) + 1) >= target.len() && !self.targets.values().any(needs_zone);
        self.nodes[&to].is_welcome() && !target.contains(&to) && crowd(to) <= crowd(from) && !endangers_zone()
    }

    /// Makes another of its nodes the preferred leader of a shard.
    pub(super) fn lead(&mut self, shard: ShardId, node: NodeId) {
        if let Some(target) = self.targets.get_mut(&shard) {
            target.retain(|here| *here != node);
            target.insert(0, node);
        }
    }

    /// Replaces one node of a shard by another.
    pub(super) fn replace(&mut self, shard: ShardId, from: NodeId, to: NodeId) {
        let target = self.targets.get_mut(&shard).into_iter().flatten();
        target.filter(|node| **node == from).for_each(|node| *node = to);
        *self.counts.entry(from).or_default() -= 1;
        *self.counts.entry(to).or_default() += 1;
    }

    /// How many shards each node is to lead.
    pub(super) fn led(&self) -> BTreeMap<NodeId, usize> {
        let mut led: BTreeMap<NodeId, usize> = self.counts.keys().map(|node| (*node, 0)).collect();
        for first in self.targets.values().filter_map(|target| target.first()) {
            *led.entry(*first).or_default() += 1;
        }
        led
    }

    /// Passes preferred leaderships on, from replica to replica, until the nodes' numbers of them differ by one at
    /// most.
    ///
    /// A node with too many and a node with too few may share no shard. Then the way leads over other nodes, each of
    /// which gives one leadership and gets one. Since replicas are balanced, such a chain exists, unless
    /// the preferred zones or the work of the shards rule it out.
    fn balance_leaders(&mut self) {
        let mut led = self.led();
        loop {
            let rarest = led.values().min().copied().unwrap_or(0);
            let mut often: Vec<NodeId> =
                led.iter().filter(|(_, led)| **led >= rarest + 2).map(|(node, _)| *node).collect();
            often.sort_by_key(|node| Reverse(led[node]));
            let sums = self.work_of_nodes();
            let busiest = Busiest::among(&sums);
            let limit = busiest.work.max(busiest.aim());
            let Some(chain) = often.into_iter().find_map(|from| self.chain(from, &led, &sums, limit)) else { return };
            for (shard, from, to) in chain {
                self.lead(shard, to);
                *led.entry(from).or_default() -= 1;
                *led.entry(to).or_default() += 1;
            }
        }
    }

    /// The shortest chain of shards from a node to one that is preferred for at least two shards fewer. It raises no
    /// node's work from `sums` to more than `limit`.
    fn chain(
        &self,
        from: NodeId,
        led: &BTreeMap<NodeId, usize>,
        sums: &BTreeMap<NodeId, u64>,
        limit: u64,
    ) -> Option<Vec<(ShardId, NodeId, NodeId)>> {
        let mut reached_by: BTreeMap<NodeId, (ShardId, NodeId)> = BTreeMap::new();
        let mut queue = VecDeque::from([(from, sums[&from])]);
        while let Some((at, work)) = queue.pop_front() {
            let own = self.targets.iter().filter(|(_, target)| target.first() == Some(&at)).map(|(shard, _)| *shard);
            let mut own: Vec<ShardId> =
                own.filter(|shard| work <= limit || work - self.work_of(*shard) <= limit).collect();
            if !self.work.is_empty() {
                own.sort_by_key(|shard| self.work_of(*shard));
            }
            for shard in own {
                for next in self.choices(shard).into_iter().filter(|next| *next != from) {
                    if reached_by.contains_key(&next) {
                        continue;
                    }
                    reached_by.insert(next, (shard, at));
                    let work = sums[&next] + self.work_of(shard);
                    if led[&next] + 2 <= led[&from] && work <= limit {
                        return Some(links(&reached_by, from, next));
                    }
                    queue.push_back((next, work));
                }
            }
        }
        None
    }

    pub(super) fn work_of(&self, shard: ShardId) -> u64 {
        self.work.get(&shard).copied().unwrap_or(0)
    }

    /// The nodes that may be a shard's preferred leader. They are in a preferred zone if the shard has a replica there.
    pub(super) fn choices(&self, shard: ShardId) -> Vec<NodeId> {
        let target = &self.targets[&shard];
        let is_fixed = self.stuck.contains(&shard) || self.is_pair(target);
        let is_fit = |node: &NodeId| self.nodes[node].leads && self.nodes[node].unfit.is_none();
        let can_lead = |node: &NodeId| target.first() == Some(node) || !is_fixed && is_fit(node);
        let mut able: Vec<NodeId> = target.iter().copied().filter(can_lead).collect();
        if able.iter().any(|node| self.nodes[node].is_preferred) {
            able.retain(|node| self.nodes[node].is_preferred);
        }
        able
    }

    /// The work of each node that leads a shard or could lead one.
    pub(super) fn work_of_nodes(&self) -> BTreeMap<NodeId, u64> {
        if self.work.is_empty() {
            return self.nodes.keys().map(|node| (*node, 0)).collect();
        }
        let able = self.targets.keys().flat_map(|shard| self.choices(*shard));
        let mut sums: BTreeMap<NodeId, u64> = able.map(|node| (node, 0)).collect();
        for (shard, target) in &self.targets {
            if let Some(first) = target.first() {
                *sums.entry(*first).or_default() += self.work_of(*shard);
            }
        }
        sums
    }
}

/// Names the only voter of two replicas first: the older node's, if that one can lead.
pub(super) fn order_pair(nodes: &BTreeMap<NodeId, Place>, has_standbys: bool, target: &mut [NodeId]) {
    let older = target.iter().min().copied();
    if has_standbys && target.len() == 2 && older.is_some_and(|older| nodes[&older].leads) {
        target.sort_unstable();
    }
}

/// The way back from the last node of a chain to the first.
fn links(
    reached_by: &BTreeMap<NodeId, (ShardId, NodeId)>,
    from: NodeId,
    last: NodeId,
) -> Vec<(ShardId, NodeId, NodeId)> {
    let mut chain = Vec::new();
    let mut to = last;
    while let Some((shard, by)) = reached_by.get(&to).filter(|_| to != from) {
        chain.push((*shard, *by, to));
        to = *by;
    }
    chain
}
