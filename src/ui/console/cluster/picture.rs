//! Pictures of shards by node. Each replica is a numbered tile, and the tiles of a node wrap like words.

use std::collections::BTreeMap;

use andante_api::v1::{GetClusterStatusResponse, NodeStatus, OperationKind, ReplicaStatus, ShardStatus};
use andante_cluster::placement::leaders::SUCCESSOR_LAG;
use andante_ui_shared::{
    look::mb,
    operation::{self, plan::PlannedStep},
    status::with_shards,
};

use crate::text::count;

/// The number of lengths that the bar of a shard's load can have.
const LOAD_STEPS: u64 = 5;

/// One replica.
pub(super) struct Tile {
    /// The shard's number, with a mark that says the same as the colour.
    pub(super) label: String,
    pub(super) classes: String,
    pub(super) title: String,
}

/// The replicas of one node.
pub(super) struct NodeShards {
    pub(super) node_id: u64,
    pub(super) summary: String,
    pub(super) tiles: Vec<Tile>,
}

/// The replicas of each node as they are now, with their load and lag.
pub(super) fn present(status: &GetClusterStatusResponse) -> Vec<NodeShards> {
    let busiest = status.shards.iter().map(leader_work).max().unwrap_or(0).max(1);
    let of_node = |node: &NodeStatus| {
        let tiles: Vec<Tile> = status.shards.iter().filter_map(|shard| replica_tile(shard, node, busiest)).collect();
        let summary = match node.error.is_empty() {
            true => summary(tiles.len(), node.leads as usize, 0),
            false => "does not answer".to_owned(),
        };
        NodeShards { node_id: node.node_id, summary, tiles }
    };
    with_shards(&status.nodes).map(of_node).collect()
}

/// `undecided` is the number of further shards that the node may come to lead.
fn summary(replicas: usize, leads: usize, undecided: usize) -> String {
    match (replicas, undecided) {
        (0, _) => "has no shards".to_owned(),
        (_, 0) => format!("has {replicas}, leads {leads}"),
        _ => format!("has {replicas}, leads {leads} to {}", leads + undecided),
    }
}

fn leader_work(shard: &ShardStatus) -> u64 {
    shard.load.map_or(0, |load| load.leader_work_per_second)
}

fn replica_tile(shard: &ShardStatus, node: &NodeStatus, busiest: u64) -> Option<Tile> {
    let replica = shard.replicas.iter().find(|replica| replica.node_id == node.node_id);
    if replica.is_none() && !shard.target.contains(&node.node_id) {
        return None;
    }
    let leads = shard.leader == node.node_id;
    let silent = |why: &str| ("silent".to_owned(), " ×".to_owned(), why.to_owned());
    let (classes, mark, state) = match replica {
        _ if !node.error.is_empty() => silent("the node does not answer"),
        _ if (leads || shard.leader == 0) && !shard.probe_error.is_empty() => silent(&shard.probe_error),
        None => ("copying".to_owned(), String::new(), "the copy has not started".to_owned()),
        Some(_) if leads => {
            let bar = leader_work(shard).saturating_mul(LOAD_STEPS).div_ceil(busiest);
            (format!("leader load-{bar}"), String::new(), format!("leader, {}", load(shard)))
        }
        Some(ReplicaStatus { follows: false, stuck: false, .. }) => silent("no answer to the leader"),
        Some(&ReplicaStatus { voter, lag_entries, stuck, .. }) => {
            let lag = count(lag_entries);
            let state = format!("{}, {lag} log entries behind", if voter { "replica" } else { "copy without a vote" });
            // Under load every replica lacks a few entries at any moment.
            match stuck || lag_entries > SUCCESSOR_LAG {
                true => ("behind".to_owned(), format!(" ({lag})"), state),
                false => (if voter { "" } else { "copying" }.to_owned(), String::new(), state),
            }
        }
    };
    Some(Tile { label: format!("{}{mark}", shard.shard), classes, title: format!("Shard {}: {state}", shard.shard) })
}

fn load(shard: &ShardStatus) -> String {
    let Some(load) = shard.load else { return "load not known yet".to_owned() };
    format!("{} writes and pacing steps per second, {} MB", count(load.leader_work_per_second), mb(load.bytes))
}

/// The nodes of one shard.
#[derive(Debug, Clone, Copy)]
struct Placed<'a> {
    nodes: &'a [u64],
    /// It is 0 if the leader is not known.
    leader: u64,
}

/// The replicas of each node before and after a plan. `resting` is a node that the plan puts into maintenance.
pub(super) fn before_and_after(
    status: &GetClusterStatusResponse,
    steps: &[PlannedStep],
    resting: Option<u64>,
) -> Vec<[NodeShards; 2]> {
    let spec = resting.map(|node| operation::spec(OperationKind::Maintain, node)).unwrap_or_default();
    let then = operation::plan::status_after(status, &spec, steps);
    let is_maintained = |node: &&NodeStatus| node.cordon.as_ref().is_some_and(|cordon| cordon.maintenance);
    let resting: Vec<u64> = status.nodes.iter().filter(is_maintained).map(|node| node.node_id).chain(resting).collect();
    let mut shards = BTreeMap::new();
    for (before, after) in status.shards.iter().zip(&then.shards) {
        shards.insert(before.shard, [before, after].map(|shard| Placed { nodes: &shard.target, leader: shard.leader }));
    }
    let sides = |node| [false, true].map(|is_after| planned(node, &shards, is_after, &resting));
    with_shards(&status.nodes).map(|node| sides(node.node_id)).collect()
}

fn planned(node_id: u64, shards: &BTreeMap<u32, [Placed<'_>; 2]>, is_after: bool, resting: &[u64]) -> NodeShards {
    let mut tiles = Vec::new();
    let mut led = 0;
    let mut undecided = 0;
    for (shard, [before, after]) in shards {
        let (this, other) = if is_after { (after, before) } else { (before, after) };
        if !this.nodes.contains(&node_id) {
            continue;
        }
        let leads = this.leader == node_id;
        let stays = other.nodes.contains(&node_id);
        let (class, mark, change) = match (is_after, leads) {
            (false, _) if !stays => ("leaves", "−", ", leaves this node"),
            (true, _) if !stays => ("arrives", "+", ", is copied to this node"),
            (true, true) if other.leader != node_id => ("changes", "↑", ", takes over"),
            (true, false) if other.leader == node_id => ("changes", "↓", ", no longer leads"),
            _ => ("", "", ""),
        };
        let role = if leads { "leader" } else { "replica" };
        led += usize::from(leads);
        undecided += usize::from(is_after && this.leader == 0 && !resting.contains(&node_id));
        tiles.push(Tile {
            label: format!("{mark}{shard}"),
            classes: format!("{role} {class}"),
            title: format!("Shard {shard}: {role}{change}"),
        });
    }
    NodeShards { node_id, summary: summary(tiles.len(), led, undecided), tiles }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::Load;

    use super::*;

    /// Four nodes and two shards, which are on the first three nodes.
    fn status() -> GetClusterStatusResponse {
        let replica = |node_id| ReplicaStatus { node_id, voter: true, follows: true, ..Default::default() };
        let shard = |shard, target: [u64; 3], leader_work_per_second| ShardStatus {
            shard,
            leader: target[0],
            replicas: target.map(replica).into(),
            target: target.into(),
            load: Some(Load { leader_work_per_second, ..Default::default() }),
            ..Default::default()
        };
        GetClusterStatusResponse {
            nodes: (1..=4).map(|node_id| NodeStatus { node_id, ..Default::default() }).collect(),
            shards: vec![shard(0, [1, 2, 3], 100), shard(1, [2, 1, 3], 1)],
            ..Default::default()
        }
    }

    fn drawn(node: &NodeShards) -> String {
        let tile = |tile: &Tile| format!("[{}]", format!("{} {}", tile.label, tile.classes).trim());
        node.tiles.iter().map(tile).collect()
    }

    fn present_of(status: &GetClusterStatusResponse) -> Vec<String> {
        present(status).iter().map(drawn).collect()
    }

    #[test]
    fn tiles_show_leaders_with_their_load_and_replicas_that_lag_or_are_silent() {
        let mut status = status();
        status.shards[0].replicas[1].lag_entries = 1_500;
        status.shards[1].replicas[1].lag_entries = 3;
        status.shards[1].target.push(4);
        status.nodes[2].error = "no link".into();
        let expected =
            ["[0 leader load-5][1]", "[0 (1,500) behind][1 leader load-1]", "[0 × silent][1 × silent]", "[1 copying]"];
        assert_eq!(present_of(&status), expected);
    }

    #[test]
    fn a_shard_without_a_leader_is_shown_on_the_nodes_that_should_have_it() {
        let shard = ShardStatus { target: vec![2, 4], probe_error: "no leader is known".into(), ..Default::default() };
        let status = GetClusterStatusResponse { shards: vec![shard], ..status() };
        assert_eq!(present_of(&status), ["", "[0 × silent]", "", "[0 × silent]"]);
    }

    #[test]
    fn several_steps_of_a_shard_are_shown_as_one_change() {
        let step = |from: [u64; 3], to: [u64; 3]| PlannedStep {
            shard: 0,
            from: from.into(),
            to: to.into(),
            why: String::new(),
            copy_bytes: 0,
        };
        let nodes = before_and_after(&status(), &[step([1, 2, 3], [2, 1, 3]), step([2, 1, 3], [2, 4, 3])], None);
        assert_eq!(nodes[0].each_ref().map(drawn), ["[−0 leader leaves][1 replica]", "[1 replica]"]);
        assert_eq!(nodes[1].each_ref().map(drawn), ["[0 replica][1 leader]", "[↑0 leader changes][1 leader]"]);
        assert_eq!(nodes[3].each_ref().map(drawn), ["", "[+0 replica arrives]"]);
        assert_eq!(nodes[1].each_ref().map(|node| &*node.summary), ["has 2, leads 1", "has 2, leads 2"]);
    }

    #[test]
    fn a_node_in_maintenance_keeps_its_replicas_and_leads_none() {
        let nodes = before_and_after(&status(), &[], Some(1));
        assert_eq!(nodes[0].each_ref().map(drawn), ["[0 leader][1 replica]", "[↓0 replica changes][1 replica]"]);
        assert_eq!(drawn(&nodes[1][1]), "[0 replica][1 leader]", "the successor is not known");
        assert_eq!([&nodes[0][1].summary, &nodes[1][1].summary], ["has 2, leads 0", "has 2, leads 1 to 2"]);
    }
}
