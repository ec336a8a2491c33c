//! What a layout of shards survives. The verdict, the zones, `can-stop` and every preview ask [`has_majority`].

use std::collections::BTreeSet;

use andante_api::v1::{GetClusterStatusResponse, NodeStatus, ReplicaStatus, ShardStatus, ZoneStatus};
use andante_cluster::NodeId;

use super::{
    is_in_step,
    node_finding::{DISK_STALLED, NodeFinding},
};

/// Which voters count towards a majority. Each standard includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standard {
    /// They have the log.
    InStep,
    /// Nothing severe is wrong with their nodes. This does not compare disks, so no repair withdraws a permission to stop.
    Reliable,
    /// They could also lead.
    Fit,
}

/// Whether a majority must do without this node. Elections tolerate a disk that is only slow.
pub(super) fn is_unreliable(node: &NodeStatus) -> bool {
    let severe =
        [NodeFinding::OtherData.name(), NodeFinding::DiskFull.name(), NodeFinding::FailingLink.name(), DISK_STALLED];
    node.flaws.iter().any(|flaw| severe.contains(&flaw.as_str()))
}

/// Whether a replica is in step, and its node answers. A status from a node before 0.8.0 shows the replicas of a dead node as
/// in step for some seconds.
pub(super) fn is_working(nodes: &[NodeStatus], replica: &ReplicaStatus) -> bool {
    is_in_step(replica) && !nodes.iter().any(|node| node.node_id == replica.node_id && !node.error.is_empty())
}

pub(super) fn voters(group: &ShardStatus) -> impl Iterator<Item = &ReplicaStatus> {
    group.replicas.iter().filter(|replica| replica.voter)
}

/// Whether a group has a majority without the `lost` nodes. One voter must reach the others, directly or by a detour.
pub(super) fn has_majority(nodes: &[NodeStatus], group: &ShardStatus, lost: &[NodeId], standard: Standard) -> bool {
    let node = |id: NodeId| nodes.iter().find(|node| node.node_id == id);
    let counts = |voter: &&ReplicaStatus| {
        is_working(nodes, voter)
            && !lost.contains(&voter.node_id)
            && (standard < Standard::Reliable || !node(voter.node_id).is_some_and(is_unreliable))
            && (standard < Standard::Fit || !voter.unfit)
    };
    let is_direct = |from: NodeId, to: NodeId| {
        let link = node(from).and_then(|node| node.links.iter().find(|link| link.node_id == to));
        link.is_none_or(|link| link.up && link.via_node_id == 0)
    };
    let relays = || nodes.iter().filter(|via| via.error.is_empty() && !via.serve_only && !lost.contains(&via.node_id));
    let reaches = |from: NodeId, to: NodeId| {
        is_direct(from, to) || relays().any(|via| is_direct(from, via.node_id) && is_direct(via.node_id, to))
    };
    let left: Vec<NodeId> = voters(group).filter(counts).map(|voter| voter.node_id).collect();
    left.iter().any(|from| 2 * left.iter().filter(|to| reaches(*from, **to)).count() > voters(group).count())
}

/// What a cluster survives.
#[derive(Debug, Clone, PartialEq)]
pub struct Safety {
    /// How many nodes may fail, in the worst case.
    pub failures: u32,
    /// What the loss of each zone would stop.
    pub zones: Vec<ZoneStatus>,
}

impl Safety {
    /// The safety of the layout in a status.
    pub fn of(status: &GetClusterStatusResponse) -> Self {
        Self::of_groups(&status.nodes, &status.shards, status.directory.as_ref())
    }

    pub(super) fn of_groups(nodes: &[NodeStatus], shards: &[ShardStatus], directory: Option<&ShardStatus>) -> Self {
        let members = || nodes.iter().filter(|node| !node.serve_only);
        let names: BTreeSet<&String> = members().map(|node| &node.zone).filter(|zone| !zone.is_empty()).collect();
        let of_zone = |zone: &String| {
            let lost: Vec<NodeId> = members().filter(|node| node.zone == *zone).map(|node| node.node_id).collect();
            let stops = |group: &ShardStatus| !has_majority(nodes, group, &lost, Standard::Reliable);
            let stopped_shards: Vec<u32> =
                shards.iter().filter(|shard| stops(shard)).map(|shard| shard.shard).collect();
            let stops_directory = directory.is_some_and(stops);
            let survives_loss = stopped_shards.is_empty() && !stops_directory;
            ZoneStatus { zone: zone.clone(), survives_loss, stopped_shards, stops_directory }
        };
        let failures = shards.iter().chain(directory).map(|group| failures(nodes, group)).min().unwrap_or(0);
        Self { failures, zones: names.into_iter().map(of_zone).collect() }
    }

    /// The zones whose loss stops nothing.
    pub fn safe_zones(&self) -> Vec<&str> {
        self.zones.iter().filter(|zone| zone.survives_loss).map(|zone| &*zone.zone).collect()
    }

    /// Whether it fails to survive something that the cluster survived `before`.
    pub fn is_below(&self, before: &Self) -> bool {
        let is_lost = |zone: &ZoneStatus| !zone.survives_loss && before.safe_zones().contains(&&*zone.zone);
        self.failures < before.failures || self.zones.iter().any(is_lost)
    }

    /// The number of failures as a part of a sentence.
    pub fn in_words(&self) -> String {
        match self.failures {
            0 => "survives no further failure".to_owned(),
            1 => "survives 1 more failure".to_owned(),
            more => format!("survives {more} more failures"),
        }
    }
}

/// How many nodes may fail while a group keeps a fit majority. No replication factor allows more than two.
fn failures(nodes: &[NodeStatus], group: &ShardStatus) -> u32 {
    let relays = nodes.iter().flat_map(|node| &node.links).map(|link| link.via_node_id).filter(|via| *via != 0);
    let needed: BTreeSet<NodeId> = voters(group).map(|voter| voter.node_id).chain(relays).collect();
    let survives = |lost: &[NodeId]| has_majority(nodes, group, lost, Standard::Fit);
    if needed.is_empty() || !needed.iter().all(|one| survives(&[*one])) {
        return 0;
    }
    1 + u32::from(needed.iter().all(|one| needed.range(one + 1..).all(|other| survives(&[*one, *other]))))
}
