//! The status that a cluster will have after a plan, as far as its replicas and leaders are concerned.

use std::collections::BTreeSet;

use andante_api::v1::{GetClusterStatusResponse, NodeStatus, OperationKind, OperationSpec, ReplicaStatus, ShardStatus};
use andante_cluster::{NodeId, directory::OperationStep, placement::membership::Electorate};

use super::{is_in_step, is_on, operation, safety::voters};

/// `targets` has the shard and the new nodes of each step. A shard's leader is 0 if an election will decide it.
pub fn after(
    status: &GetClusterStatusResponse,
    spec: &OperationSpec,
    targets: &[(u32, &[NodeId])],
) -> GetClusterStatusResponse {
    let mut then = status.clone();
    let target_of = |shard: u32| targets.iter().rfind(|(of, _)| *of == shard).map(|(_, nodes)| *nodes);
    let rests = |node: NodeId| {
        let cordon = node_of(status, node).and_then(|node| node.cordon.as_ref());
        cordon.is_some_and(|cordon| cordon.maintenance)
            || spec.kind() == OperationKind::Maintain && spec.node_id == node
    };
    for shard in &mut then.shards {
        let target = target_of(shard.shard);
        if let Some(nodes) = target {
            place(status, shard, nodes);
        }
        let can_lead = |replica: &ReplicaStatus| is_in_step(replica) && !replica.unfit && !rests(replica.node_id);
        let preferred = target.and(shard.replicas.first()).filter(|first| can_lead(first)).map(|first| first.node_id);
        let stays = !rests(shard.leader) && target.is_none_or(|nodes| nodes.contains(&shard.leader));
        shard.leader = preferred.unwrap_or(if stays { shard.leader } else { 0 });
    }
    let removes = matches!(spec.kind(), OperationKind::Decommission | OperationKind::Replace);
    then.nodes.retain(|node| !(removes && operation::nodes_of(spec).contains(&node.node_id)));
    let drained = drained(&then, spec);
    let Some(directory) = &mut then.directory else { return then };
    let loses_voters = removes || voters(directory).any(|voter| drained.contains(&voter.node_id));
    if let Some(nodes) = target_of(OperationStep::DIRECTORY) {
        place(status, directory, nodes);
    } else if loses_voters || spec.kind() == OperationKind::Replicate {
        let changes_factor = spec.kind() == OperationKind::Replicate;
        let factor = if changes_factor { spec.replication_factor } else { status.replication_factor };
        let nodes = next_voters(&then.nodes, drained, directory, factor);
        place(status, directory, &nodes);
    }
    then
}

/// The nodes that will have no replicas, and a cordon without an end.
fn drained(then: &GetClusterStatusResponse, spec: &OperationSpec) -> BTreeSet<NodeId> {
    let cordons = matches!(spec.kind(), OperationKind::Drain | OperationKind::Maintain) && spec.until_ms == 0;
    let mut drained = BTreeSet::new();
    for node in &then.nodes {
        let was_cordoned = node.cordon.as_ref().is_some_and(|cordon| cordon.until_ms == 0);
        let is_cordoned = was_cordoned || cordons && operation::nodes_of(spec).contains(&node.node_id);
        if is_cordoned && !then.shards.iter().any(|shard| is_on(shard, node.node_id)) {
            drained.insert(node.node_id);
        }
    }
    drained
}

fn node_of(status: &GetClusterStatusResponse, id: NodeId) -> Option<&NodeStatus> {
    status.nodes.iter().find(|node| node.node_id == id)
}

/// Puts a group on these nodes. A new replica is in step if its node answers.
fn place(status: &GetClusterStatusResponse, group: &mut ShardStatus, nodes: &[NodeId]) {
    let replica = |&node_id: &NodeId| {
        let follows = node_of(status, node_id).is_some_and(|node| node.error.is_empty());
        // Every node has a replica of the directory, which shows its fitness.
        let unfit =
            status.directory.iter().flat_map(|all| &all.replicas).any(|one| one.node_id == node_id && one.unfit);
        let present = voters(group).find(|voter| voter.node_id == node_id).copied();
        present.unwrap_or(ReplicaStatus { node_id, voter: true, follows, unfit, ..Default::default() })
    };
    group.replicas = nodes.iter().map(replica).collect();
    group.target = nodes.to_vec();
}

/// The voters that the directory will choose among these nodes.
fn next_voters(
    nodes: &[NodeStatus],
    drained: BTreeSet<NodeId>,
    directory: &ShardStatus,
    replication_factor: u32,
) -> Vec<NodeId> {
    let members = || nodes.iter().filter(|node| !node.serve_only);
    let zoned = members().filter(|node| !node.zone.is_empty());
    let electorate = Electorate {
        nodes: members().map(|node| node.node_id).collect(),
        zones: zoned.map(|node| (node.node_id, node.zone.clone())).collect(),
        drained,
        replication: replication_factor as usize,
        ..Electorate::default()
    };
    let now = voters(directory).map(|voter| voter.node_id).collect();
    let silent = members().filter(|node| !node.error.is_empty()).map(|node| node.node_id).collect();
    Vec::from_iter(electorate.next_voters(&now, &silent))
}

#[cfg(test)]
mod tests {
    use andante_api::v1::Link;

    use super::*;
    use crate::Safety;

    /// The shard and the directory are on nodes 1 to 3. Node 4 is unfit, and node 5 shares the zone of node 1.
    fn status() -> GetClusterStatusResponse {
        let node = |(node_id, zone): (u64, &str)| NodeStatus { node_id, zone: zone.into(), ..Default::default() };
        let replica = |node_id| ReplicaStatus {
            node_id,
            voter: node_id < 4,
            follows: true,
            unfit: node_id == 4,
            ..Default::default()
        };
        let group = |last| ShardStatus { leader: 1, replicas: (1..=last).map(replica).collect(), ..Default::default() };
        let nodes = (1..).zip(["a", "b", "c", "c", "a"]).map(node).collect();
        GetClusterStatusResponse { nodes, shards: vec![group(3)], directory: Some(group(5)), ..Default::default() }
    }

    #[test]
    fn a_preview_has_the_safety_and_the_real_leader_after_its_plan() {
        for (target, failures, zones, leader, is_lower) in [
            ([5, 2, 3], 1, "abc", 5, false),
            ([4, 1, 2], 0, "abc", 1, true),
            ([1, 2, 5], 1, "bc", 1, true),
            ([4, 2, 3], 0, "ab", 0, true),
        ] {
            let then = after(&status(), &OperationSpec::default(), &[(0, &target)]);
            let safety = Safety::of(&then);
            assert_eq!(
                (safety.failures, &*safety.safe_zones().concat(), then.shards[0].leader),
                (failures, zones, leader)
            );
            assert_eq!(safety.is_below(&Safety::of(&status())), is_lower, "{target:?}");
        }
    }

    #[test]
    fn the_directory_keeps_an_odd_number_of_voters_when_one_of_five_leaves() {
        let mut status = status();
        let replicas = status.directory.iter_mut().flat_map(|directory| &mut directory.replicas);
        replicas.for_each(|replica| *replica = ReplicaStatus { voter: true, unfit: false, ..*replica });
        let spec = OperationSpec { kind: OperationKind::Decommission.into(), node_id: 5, ..Default::default() };
        let then = after(&status, &spec, &[]);
        assert_eq!(then.directory.as_ref().map(|directory| &*directory.target), Some(&[1, 2, 3][..]));
        assert_eq!(Safety::of(&then).safe_zones(), ["a", "b", "c"]);
    }

    #[test]
    fn a_drained_node_gives_its_vote_to_another_one() {
        let spec = OperationSpec { kind: OperationKind::Drain.into(), node_id: 3, ..Default::default() };
        let then = after(&status(), &spec, &[(0, &[1, 2, 4])]);
        assert_eq!(then.directory.as_ref().map(|directory| &*directory.target), Some(&[1, 2, 4][..]));
    }

    #[test]
    fn a_cluster_does_not_survive_the_loss_of_its_only_detour() {
        let mut status = status();
        status.nodes[0].links.push(Link { node_id: 2, up: true, via_node_id: 3 });
        status.nodes[1].links.push(Link { node_id: 1, up: true, via_node_id: 3 });
        assert_eq!(Safety::of(&status).failures, 1);
        status.nodes.truncate(3);
        assert_eq!((Safety::of(&status).failures, Safety::of(&status).safe_zones()), (0, vec!["a", "b"]));
    }
}
