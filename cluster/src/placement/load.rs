//! Balances the bytes of nodes that have equally many replicas.
//!
//! Nodes exchange replicas, so that each keeps its number of them. Each moved replica is a copy, so an exchange happens
//! only where a node is far above the average, and only if it helps much.

use std::{cmp::Reverse, collections::BTreeMap};

use super::draft::Draft;
pub use super::observed::{Load, Loads};
use crate::{NodeId, ShardId};

/// A difference of fewer bytes is not worth a move.
pub(super) const BYTES_LEAST: u64 = 256 << 20;
/// A node this far above the average gives bytes away, in hundredths.
const TOO_MUCH_PERCENT: u64 = 25;
/// The least gain of an exchange, in hundredths of the average.
const GAIN_PERCENT: u64 = 10;

/// The most bytes that a plan accepts on one node, if the nodes have this average.
pub fn bytes_limit(average: u64) -> u64 {
    average + (average * TOO_MUCH_PERCENT / 100).max(BYTES_LEAST)
}

/// Shards, each with the node that gives it and the one that gets it.
type Exchange = Vec<(ShardId, NodeId, NodeId)>;

impl Draft<'_> {
    /// Exchanges replicas between nodes until none is far above the average, or no exchange helps.
    pub(super) fn balance_bytes(&mut self, loads: &Loads) {
        while let Some(exchange) = self.next_exchange(loads) {
            for (shard, from, to) in exchange {
                self.replace(shard, from, to);
            }
        }
    }

    /// The bytes of each node, and its number of replicas.
    pub(super) fn bytes_of_nodes(&self, loads: &Loads) -> BTreeMap<NodeId, (u64, usize)> {
        let mut has: BTreeMap<NodeId, (u64, usize)> = self.nodes.keys().map(|node| (*node, (0, 0))).collect();
        for (shard, target) in &self.targets {
            for node in target {
                let (sum, count) = has.entry(*node).or_default();
                (*sum, *count) = (sum.saturating_add(loads.get(shard).map_or(0, |load| load.bytes)), *count + 1);
            }
        }
        has
    }

    /// The exchange that relieves the fullest node most.
    fn next_exchange(&self, loads: &Loads) -> Option<Exchange> {
        let amount = |shard: &ShardId| loads.get(shard).map_or(0, |load| load.bytes);
        let has = self.bytes_of_nodes(loads);
        let average = has.values().map(|(sum, _)| sum).sum::<u64>() / has.len().max(1) as u64;
        let (&from, &(most, count)) = has.iter().max_by_key(|(node, (sum, _))| (*sum, Reverse(**node)))?;
        if most <= bytes_limit(average) {
            return None;
        }
        let gain = (average * GAIN_PERCENT / 100).max(BYTES_LEAST / 2);

        let mut best: Option<(u64, Exchange)> = None;
        for (shard, target) in self.movable().filter(|(_, target)| target.contains(&from)) {
            for (&to, &(less, fewer)) in has.iter().filter(|(to, _)| self.may_replace(target, from, **to)) {
                let given = amount(shard);
                // One way if that leaves the nodes with equally many shards, else in exchange for another shard.
                let alone = (count > fewer).then(|| (0, Vec::new()));
                let others =
                    self.movable().filter(|(_, target)| target.contains(&to) && self.may_replace(target, to, from));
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
}
