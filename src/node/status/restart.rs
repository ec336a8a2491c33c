//! Decides whether a node can be stopped without an outage, for rolling restarts.

use andante_api::v1::{GetClusterStatusResponse, NodeStatus, ShardStatus};
use andante_cluster::NodeId;

use super::safety::{Standard, has_majority, is_unreliable, is_working, voters};

/// Returns why `node` must not stop now, or `None` if it may. Without a node, the answer holds for any one node.
/// Problems that a restart does not make worse, such as an overdue backup, do not count.
pub fn why_not_stop(status: &GetClusterStatusResponse, node: Option<NodeId>) -> Option<String> {
    if status.nodes.iter().any(|known| known.serve_only && Some(known.node_id) == node) {
        return None;
    }
    let shards = status.shards.iter().map(|shard| (format!("shard {}", shard.shard), shard));
    let mut groups = shards.chain(status.directory.iter().map(|directory| ("the directory".to_owned(), directory)));
    let mut others = status.nodes.iter().filter(|other| Some(other.node_id) != node && !other.serve_only);
    groups.find_map(|(name, group)| Some(format!("{name} {}", obstacle(&status.nodes, group, node)?))).or_else(|| {
        others.find_map(|other| match other.links.iter().find(|link| link.via_node_id != 0) {
            Some(link) if node.is_none_or(|node| node == link.via_node_id) => Some(format!(
                "node {} reaches node {} only through node {}",
                other.node_id, link.node_id, link.via_node_id
            )),
            _ => (other.catalog_shards_behind > 0)
                .then(|| format!("node {} does not know all campaigns yet", other.node_id)),
        })
    })
}

fn obstacle(nodes: &[NodeStatus], group: &ShardStatus, node: Option<NodeId>) -> Option<String> {
    if !group.probe_error.is_empty() {
        return Some(format!("does not answer: {}", group.probe_error));
    }
    let votes = |node: NodeId| voters(group).any(|voter| voter.node_id == node);
    // The group loses nothing with a node that has no vote in it.
    let loses_vote = node.is_none_or(votes);
    let standard = if loses_vote { Standard::Reliable } else { Standard::InStep };
    // Whoever has put a node into maintenance may stop it at any moment.
    let resting: Vec<NodeId> =
        nodes.iter().filter(|other| loses_vote && is_in_maintenance(other)).map(|other| other.node_id).collect();
    let survives = |lost: NodeId| has_majority(nodes, group, &[&resting[..], &[lost]].concat(), standard);
    let candidates = node.map_or_else(|| voters(group).map(|voter| voter.node_id).collect(), |node| vec![node]);
    let lost = candidates.into_iter().find(|lost| !survives(*lost))?;
    let all = voters(group).count();
    let in_sync = voters(group).filter(|voter| is_working(nodes, voter) && voter.node_id != lost).count();
    if 2 * in_sync <= all {
        return Some(format!("would have only {in_sync} of its {all} voters in sync"));
    }
    if has_majority(nodes, group, &[lost], standard) {
        let other = resting.iter().filter(|other| **other != lost).max_by_key(|other| votes(**other))?;
        return Some(format!("would depend on node {other}, which is in maintenance"));
    }
    Some(match nodes.iter().find(|other| other.node_id != lost && votes(other.node_id) && is_unreliable(other)) {
        Some(unfit) => format!("would depend on node {}, which is unfit to lead", unfit.node_id),
        None => format!("has voters that reach each other only through node {lost}"),
    })
}

fn is_in_maintenance(node: &NodeStatus) -> bool {
    node.cordon.as_ref().is_some_and(|cordon| cordon.maintenance)
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{Cordon, Link, Remark, ReplicaStatus};

    use super::*;
    use crate::node_finding::NodeFinding;

    /// Three nodes, of which those in `following` are in sync.
    fn status(following: &[NodeId]) -> GetClusterStatusResponse {
        let replica = |node_id| ReplicaStatus {
            node_id,
            voter: true,
            follows: following.contains(&node_id),
            ..Default::default()
        };
        GetClusterStatusResponse {
            nodes: (1..=3).map(|node_id| NodeStatus { node_id, ..Default::default() }).collect(),
            shards: vec![ShardStatus { replicas: (1..=3).map(replica).collect(), ..Default::default() }],
            troubles: vec![Remark { text: "a backup is overdue".into(), ..Default::default() }],
            ..Default::default()
        }
    }

    #[test]
    fn a_node_may_stop_unless_a_majority_or_a_detour_needs_it() {
        let may_stop = |status| [Some(1), Some(2), Some(3), None].map(|node| why_not_stop(status, node).is_none());
        let all = status(&[1, 2, 3]);
        let one_behind = status(&[1, 2]);
        let mut detoured = status(&[1, 2, 3]);
        detoured.nodes[0].links = vec![Link { node_id: 3, up: true, via_node_id: 2 }];
        let mut one_unfit = status(&[1, 2, 3]);
        one_unfit.nodes[1].flaws.push(NodeFinding::DiskFull.name().into());
        assert_eq!(may_stop(&one_unfit), [false, true, false, false]);
        let mut from_older_node = status(&[1, 2, 3]);
        from_older_node.nodes[2].error = "connection refused".into();
        assert_eq!(may_stop(&from_older_node), [false, false, true, false]);
        assert_eq!(may_stop(&all), [true; 4]);
        assert_eq!(may_stop(&one_behind), [false, false, true, false]);
        assert_eq!(may_stop(&detoured), [true, false, true, false]);
    }

    #[test]
    fn no_stop_relies_on_a_node_in_maintenance() {
        let mut status = status(&[1, 2, 3]);
        status.nodes.push(NodeStatus { node_id: 4, ..Default::default() });
        let may_stop =
            |status: &_| [Some(1), Some(2), Some(3), Some(4), None].map(|node| why_not_stop(status, node).is_none());
        status.nodes[0].cordon = Some(Cordon::default());
        assert_eq!(may_stop(&status), [true; 5], "a cordon alone announces no stop");
        status.nodes[1].cordon = Some(Cordon { maintenance: true, ..Default::default() });
        assert_eq!(may_stop(&status), [false, true, false, true, false]);
        status.nodes[2].cordon = status.nodes[1].cordon.clone();
        assert_eq!(may_stop(&status), [false, false, false, true, false]);
        let why = why_not_stop(&status, Some(2));
        assert_eq!(why.as_deref(), Some("shard 0 would depend on node 3, which is in maintenance"));
    }
}
