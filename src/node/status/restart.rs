//! Decides whether a node can be stopped without an outage, for rolling restarts.

use andante_api::v1::{GetClusterStatusResponse, NodeStatus, ReplicaStatus, ShardStatus};
use andante_cluster::NodeId;

use super::{
    ailment::{Ailment, DISK_STALLED},
    is_in_step,
};

/// Returns why `node` must not stop now, or `None` if it may. Without a node, the answer holds for any one node.
/// Problems that a restart does not make worse, such as an overdue backup, do not count.
pub fn why_not_stop(status: &GetClusterStatusResponse, node: Option<NodeId>) -> Option<String> {
    if status.nodes.iter().any(|known| known.serve_only && Some(known.node_id) == node) {
        return None;
    }
    let unreliable: Vec<NodeId> =
        status.nodes.iter().filter(|known| is_unreliable(known)).map(|known| known.node_id).collect();
    let shards = status.shards.iter().map(|shard| (format!("shard {}", shard.shard), shard));
    let mut groups = shards.chain(status.directory.iter().map(|directory| ("the directory".to_owned(), directory)));
    let mut others = status.nodes.iter().filter(|other| Some(other.node_id) != node && !other.serve_only);
    groups.find_map(|(name, group)| Some(format!("{name} {}", obstacle(group, node, &unreliable)?))).or_else(|| {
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

/// Whether a majority must do without this node. Elections tolerate a disk that is only slow. Unlike fitness, this rule
/// does not compare disks, so repairing one of them never withdraws a permission.
fn is_unreliable(node: &NodeStatus) -> bool {
    let severe = [Ailment::OtherData.name(), Ailment::DiskFull.name(), Ailment::FailingLink.name(), DISK_STALLED];
    node.flaws.iter().any(|flaw| severe.contains(&flaw.as_str()))
}

fn obstacle(group: &ShardStatus, node: Option<NodeId>, unreliable: &[NodeId]) -> Option<String> {
    if !group.probe_error.is_empty() {
        return Some(format!("does not answer: {}", group.probe_error));
    }
    let voters = || group.replicas.iter().filter(|replica| replica.voter);
    let left = |counts: &dyn Fn(&ReplicaStatus) -> bool| {
        let others = voters().filter(|replica| counts(replica) && Some(replica.node_id) != node);
        others.count().saturating_sub(usize::from(node.is_none()))
    };
    let all = voters().count();
    let in_sync = left(&is_in_step);
    if 2 * in_sync <= all {
        return Some(format!("would have only {in_sync} of its {all} voters in sync"));
    }
    // The group loses nothing with a node that has no vote in it.
    let loses_voter = node.is_none_or(|node| voters().any(|replica| replica.node_id == node));
    let unfit = voters()
        .find(|replica| unreliable.contains(&replica.node_id) && Some(replica.node_id) != node)
        .filter(|_| loses_voter)?;
    let reliable = left(&|replica| is_in_step(replica) && !unreliable.contains(&replica.node_id));
    (2 * reliable <= all).then(|| format!("would depend on node {}, which is unfit to lead", unfit.node_id))
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{Link, Remark};

    use super::*;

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
            troubles: vec![Remark { text: "a backup is overdue".into(), command: String::new() }],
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
        one_unfit.nodes[1].flaws.push(Ailment::DiskFull.name().into());
        assert_eq!(may_stop(&one_unfit), [false, true, false, false]);
        assert_eq!(may_stop(&all), [true; 4]);
        assert_eq!(may_stop(&one_behind), [false, false, true, false]);
        assert_eq!(may_stop(&detoured), [true, false, true, false]);
    }
}
