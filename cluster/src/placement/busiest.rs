//! Finds the node with the most work, and judges whether it is too busy.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::NodeId;

/// A node is too busy if its work is this far above the mean, in percent and per second.
const TOO_BUSY_PERCENT: u64 = 20;
pub(super) const WORK_LEAST: u64 = 100;

/// The preferred leader with the most work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Busiest {
    /// The node.
    pub node: NodeId,
    /// Its work per second.
    pub work: u64,
    /// The mean of all nodes that could lead a shard.
    pub mean: u64,
}

impl Busiest {
    /// The busiest of the nodes with this work.
    pub fn among(sums: &BTreeMap<NodeId, u64>) -> Self {
        let mean = sums.values().sum::<u64>() / sums.len().max(1) as u64;
        let most = sums.iter().max_by_key(|(node, work)| (**work, Reverse(**node)));
        most.map(|(&node, &work)| Self { node, work, mean }).unwrap_or_default()
    }

    fn margin(&self) -> u64 {
        (self.mean * TOO_BUSY_PERCENT / 100).max(WORK_LEAST)
    }

    /// The most work that a plan accepts on one node.
    pub fn limit(&self) -> u64 {
        self.mean + self.margin()
    }

    /// Whether a plan tries to relieve it.
    pub fn is_too_busy(&self) -> bool {
        self.work > self.limit()
    }

    /// The work that a plan aims at. It is well below the limit, so that noise does not call for another plan.
    pub(super) fn aim(&self) -> u64 {
        self.mean + self.margin() / 2
    }
}
