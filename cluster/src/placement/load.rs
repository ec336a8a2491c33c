//! Balances the load of nodes that have equally many shards, but not equally much work.
//!
//! Nodes exchange shards, so that each keeps its number of them. Loads change from minute to minute, each new leader
//! costs a moment without one, and each moved replica is a copy: so an exchange happens only where a node is far above
//! the average, and only if it helps much.

use std::{cmp::Reverse, collections::BTreeMap};

use super::draft::{Draft, neighbours};
pub use super::observed::{Load, Loads};
use crate::{NodeId, ShardId};

/// A measure of load, with its threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    /// The leader's work in a second.
    Calls,
    /// Bytes, on all of a shard's nodes.
    Bytes,
}

impl Measure {
    fn of(self, load: &Load) -> u64 {
        match self {
            Self::Calls => load.work_per_s,
            Self::Bytes => load.bytes,
        }
    }

    /// A difference below this is not worth a move.
    fn least(self) -> u64 {
        match self {
            Self::Calls => 1_000,
            Self::Bytes => 256 << 20,
        }
    }
}

/// A node this far above the average gives load away, in hundredths.
const TOO_MUCH_PERCENT: u64 = 25;
/// The least gain of an exchange, in hundredths of the average.
const GAIN_PERCENT: u64 = 10;

/// Shards, each with the node that gives it and the one that gets it.
type Exchange = Vec<(ShardId, NodeId, NodeId)>;

impl Draft<'_> {
    /// Exchanges shards between nodes until none is far above the average, or no exchange helps.
    pub(super) fn balance_load(&mut self, loads: &Loads, measure: Measure) {
        while let Some(exchange) = self.next_exchange(loads, measure) {
            for (shard, from, to) in exchange {
                match measure {
                    Measure::Calls => self.lead(shard, to),
                    Measure::Bytes => self.replace(shard, from, to),
                }
            }
        }
    }

    /// The exchange that relieves the busiest node most.
    fn next_exchange(&self, loads: &Loads, measure: Measure) -> Option<Exchange> {
        let amount = |shard: &ShardId| loads.get(shard).map_or(0, |load| measure.of(load));
        let mut has: BTreeMap<NodeId, (u64, usize)> = self.nodes.keys().map(|node| (*node, (0, 0))).collect();
        for (shard, target) in &self.targets {
            for node in self.bearers(target, measure) {
                let (sum, count) = has.entry(*node).or_default();
                (*sum, *count) = (sum.saturating_add(amount(shard)), *count + 1);
            }
        }
        let average = has.values().map(|(sum, _)| sum).sum::<u64>() / has.len().max(1) as u64;
        let (&from, &(most, count)) = has.iter().max_by_key(|(node, (sum, _))| (*sum, Reverse(**node)))?;
        if most <= average + (average * TOO_MUCH_PERCENT / 100).max(measure.least()) {
            return None;
        }
        let gain = (average * GAIN_PERCENT / 100).max(measure.least() / 2);

        let mut best: Option<(u64, Exchange)> = None;
        for (shard, target) in self.movable().filter(|(_, target)| self.bearers(target, measure).contains(&from)) {
            for (&to, &(less, fewer)) in has.iter().filter(|(to, _)| self.may_pass(target, from, **to, measure)) {
                let given = amount(shard);
                // One way if that leaves the nodes with equally many shards, else in exchange for another shard.
                let alone = (count > fewer).then(|| (0, Vec::new()));
                let others = self.movable().filter(|(other, target)| {
                    *other != shard
                        && self.bearers(target, measure).contains(&to)
                        && self.may_pass(target, to, from, measure)
                });
                let others = others.map(|(other, _)| (amount(other), vec![(*other, to, from)]));
                for (taken, back) in alone.into_iter().chain(others).filter(|(taken, _)| *taken < given) {
                    let then = (most - given + taken).max(less + given - taken);
                    if then + gain <= most && best.as_ref().is_none_or(|(least, _)| then < *least) {
                        best = Some((then, [vec![(*shard, from, to)], back].concat()));
                    }
                }
            }
        }
        best.map(|(_, exchange)| exchange)
    }

    /// The nodes of a shard that have this load.
    fn bearers<'t>(&self, target: &'t [NodeId], measure: Measure) -> &'t [NodeId] {
        match measure {
            Measure::Calls => target.get(..1).unwrap_or_default(),
            Measure::Bytes => target,
        }
    }

    /// Whether a node may take a shard's load over from another one.
    fn may_pass(&self, target: &[NodeId], from: NodeId, to: NodeId, measure: Measure) -> bool {
        let Some(place) = self.nodes.get(&to).filter(|_| to != from) else { return false };
        match measure {
            Measure::Calls => place.leads && target.contains(&to) && !self.is_pair(target),
            Measure::Bytes => {
                let others: Vec<NodeId> = target.iter().filter(|node| **node != from).copied().collect();
                let crowd = |node| neighbours(self.nodes, &others, node);
                place.takes && !target.contains(&to) && crowd(to) <= crowd(from)
            }
        }
    }
}
