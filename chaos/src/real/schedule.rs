//! The faults of a run, which its seed decides.

use std::{fmt, ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{dice::Dice, plan::ZONES};

/// The shifts of a clock, in seconds. The smallest ones stay within the default skew margin.
const CLOCK_SHIFTS_S: [i64; 6] = [-600, -60, -2, 2, 60, 600];

/// The size of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The number of nodes.
    pub nodes: usize,
    /// The replication factor.
    pub replicas: usize,
}

impl Layout {
    /// Three seeds in a row have all three layouts.
    pub fn of(seed: u64) -> Self {
        let (nodes, replicas) = [(5, 5), (3, 3), (5, 3)][(seed % 3) as usize];
        Self { nodes, replicas }
    }
}

/// The zone of a node, from 0.
pub fn zone_of(node: usize) -> usize {
    node % ZONES as usize
}

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A process is killed, and started again later.
    Kill,
    /// A process is stopped with SIGSTOP. Its connections stay open.
    Freeze,
    /// A node is cut off from all other nodes, but clients still reach it.
    Partition,
    /// A node hears no other node, but they hear it.
    OneWay,
    /// The link between two nodes is cut. Both still reach all others.
    Link,
    /// A share of the packets between a node and the others is lost.
    Loss,
    /// The link between two nodes silently drops large packets.
    Mtu,
    /// A node's clock is shifted.
    Clock,
    /// A node's disk is full, or nearly so.
    Disk,
    /// All processes of one zone are killed, and started again later.
    Zone,
    /// One node's syncs are slow, and another node is killed meanwhile.
    SlowDisk,
    /// The syncs of all nodes are slow, and a node is killed meanwhile.
    SlowDisks,
    /// One node can send only little, and another node is killed meanwhile if `can-stop` allows it.
    SlowLink,
    /// All nodes can send only little, and a node is killed meanwhile.
    SlowLinks,
    /// All nodes get more slates than they can answer.
    Overload,
    /// All nodes and their disks are lost, and a new cluster is restored from the archive. It comes once, after the audit.
    Disaster,
}

impl Kind {
    /// Whether packet filters inject this fault.
    pub fn drops_packets(self) -> bool {
        matches!(self, Self::Partition | Self::OneWay | Self::Link | Self::Loss | Self::Mtu)
    }

    /// Whether the cluster must elect and write while this fault lasts, however long its calls take.
    pub fn is_slow(self) -> bool {
        matches!(self, Self::SlowDisk | Self::SlowDisks | Self::SlowLink | Self::SlowLinks)
    }

    /// Whether this fault may take as many replicas as a shard can lose, or concerns all nodes.
    fn comes_alone(self) -> bool {
        matches!(self, Self::Zone | Self::Overload) || self.is_slow()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self).ok_or(fmt::Error)?;
        f.write_str(value.get_name())
    }
}

/// A fault. Nodes are numbered from 0 here, and from 1 in sentences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    /// What happens.
    pub kind: Kind,
    /// The node to which it happens.
    pub node: usize,
    /// The other end of a link, or the node that is killed during a slow fault.
    pub other: usize,
    /// The lost packets in percent, the clock's shift in seconds, the space that remains on the disk in MiB, the time of a
    /// sync in milliseconds, a link's rate in kbit/s, or the number of callers.
    pub amount: i64,
}

impl Fault {
    /// Whether a node cannot be expected to serve while this fault lasts.
    pub fn takes_out(&self, node: usize) -> bool {
        let is_fatal = matches!(self.kind, Kind::Kill | Kind::Freeze | Kind::Partition | Kind::OneWay);
        self.node == node && (is_fatal || (self.kind, self.amount) == (Kind::Disk, 0))
            || self.kind == Kind::Zone && zone_of(self.node) == zone_of(node)
    }

    /// The nodes whose disks or links this fault makes slow.
    pub fn slowed(&self, nodes: usize) -> Range<usize> {
        if matches!(self.kind, Kind::SlowDisks | Kind::SlowLinks) { 0..nodes } else { self.node..self.node + 1 }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node + 1;
        let other = self.other + 1;
        let amount = self.amount;
        match self.kind {
            Kind::Kill => write!(f, "node {node} is killed"),
            Kind::Freeze => write!(f, "node {node} is frozen"),
            Kind::Partition => write!(f, "node {node} is cut off from the other nodes"),
            Kind::OneWay => write!(f, "node {node} hears no other node"),
            Kind::Link => write!(f, "the link between nodes {node} and {other} is cut"),
            Kind::Loss => write!(f, "node {node} loses {amount} % of its packets"),
            Kind::Mtu => write!(f, "the link between nodes {node} and {other} drops large packets"),
            Kind::Clock => write!(f, "the clock of node {node} is shifted by {amount:+} s"),
            Kind::Disk => write!(f, "the disk of node {node} has {amount} MiB left"),
            Kind::Zone => write!(f, "all nodes in the zone of node {node} are killed"),
            Kind::SlowDisk => write!(f, "a sync takes {amount} ms on node {node}"),
            Kind::SlowDisks => write!(f, "a sync takes {amount} ms on all nodes"),
            Kind::SlowLink => write!(f, "node {node} can send {amount} kbit/s"),
            Kind::SlowLinks => write!(f, "each node can send {amount} kbit/s"),
            Kind::Overload => write!(f, "{amount} plain stubs and as many clients overload the nodes"),
            Kind::Disaster => write!(f, "the whole cluster is lost"),
        }
    }
}

/// Faults that begin and end together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Episode {
    /// The faults, on different nodes. They never take a shard's majority.
    pub faults: Vec<Fault>,
    /// How long the faults go on after the cluster has had its time to react.
    pub judged: Duration,
    /// The time between the cluster's recovery and the next episode.
    pub pause: Duration,
}

/// An endless schedule. It uses each kind of fault once before it repeats any.
pub fn episodes(seed: u64, layout: Layout, kinds: Vec<Kind>) -> impl Iterator<Item = Episode> {
    let dice = Dice::new(seed, "real faults");
    let mut deck = Vec::new();
    std::iter::repeat_with(move || {
        let mut nodes = dice.several(&(0..layout.nodes).collect::<Vec<_>>(), layout.nodes);
        let mut draw = |_| {
            if deck.is_empty() {
                deck = dice.several(&kinds, kinds.len());
            }
            let kind = deck.pop()?;
            let node = nodes.pop()?;
            let other = nodes.pop()?;
            let amount = match kind {
                Kind::Loss => dice.within(1..=5) as i64,
                Kind::Clock => *dice.pick(&CLOCK_SHIFTS_S),
                Kind::Disk => *dice.pick(&[0, 8]),
                Kind::SlowDisk | Kind::SlowDisks => *dice.pick(&[200, 400, 1_000]),
                Kind::SlowLink => 64,
                Kind::SlowLinks => 2_000,
                Kind::Overload => *dice.pick(&[5, 50]),
                _ => 0,
            };
            Some(Fault { kind, node, other, amount })
        };
        let mut faults: Vec<Fault> = (0..layout.replicas / 2).filter_map(&mut draw).collect();
        // A zone may have two of five replicas, so a fault that was drawn with its outage waits for the next episode.
        if let Some(at) = faults.iter().position(|fault| fault.kind.comes_alone()) {
            let outage = faults.swap_remove(at);
            deck.extend(std::mem::replace(&mut faults, vec![outage]).iter().map(|fault| fault.kind));
        }
        let seconds = |range| Duration::from_secs(dice.within(range));
        Episode { faults, judged: seconds(3..=6), pause: seconds(1..=4) }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn a_schedule_repeats_uses_every_kind_and_leaves_each_shard_its_majority() {
        for seed in 0..30 {
            let mut scheduled = Kind::value_variants().to_vec();
            scheduled.retain(|kind| *kind != Kind::Disaster);
            let draw = || episodes(seed, Layout::of(seed), scheduled.clone()).take(15).collect::<Vec<_>>();
            assert_eq!(draw(), draw());
            let kinds: BTreeSet<Kind> = draw().iter().flat_map(|episode| &episode.faults).map(|f| f.kind).collect();
            assert_eq!(kinds.len(), 15);
            for Episode { faults, .. } in draw() {
                let is_alone = faults.iter().any(|fault| fault.kind.comes_alone());
                assert_eq!(faults.len(), if Layout::of(seed).replicas == 5 && !is_alone { 2 } else { 1 });
                let nodes: BTreeSet<usize> = faults.iter().flat_map(|fault| [fault.node, fault.other]).collect();
                assert_eq!(nodes.len(), 2 * faults.len());
            }
        }
    }
}
