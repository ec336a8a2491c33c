//! Points out a cluster that a rebalance would improve, and says why the balancer does not.

use andante_api::v1::{NodeStatus, Remark, ShardStatus};
use andante_base::finding::Kind;

use super::{Seen, why_unfit};

/// The command of a note about an uneven cluster.
pub const REBALANCE: &str = "andante cluster rebalance";

/// The notes for these nodes, of which none is serve-only.
pub(super) fn notes(seen: &Seen<'_>, nodes: &[NodeStatus], shards: &[ShardStatus]) -> Vec<Remark> {
    let waits = seen.reports.values().flatten().map(|report| &report.balancer_waits).find(|why| !why.is_empty());
    let waits = waits.map(|why| Kind::BalancerWaits.remark(format!("automatic balancing waits, because {why}"), ""));
    let uneven = uneven(seen, nodes, shards).map(|text| Kind::Uneven.remark(text, REBALANCE));
    uneven.into_iter().chain(waits).collect()
}

/// Describes an empty node, or one that is to lead everything. It looks at where the shards are meant to be, because they
/// get there by themselves.
fn uneven(seen: &Seen<'_>, nodes: &[NodeStatus], shards: &[ShardStatus]) -> Option<String> {
    let is_free = |node: &&NodeStatus| {
        node.error.is_empty() && node.cordon.is_none() && why_unfit(seen.reports, node.node_id).is_none()
    };
    let free: Vec<&NodeStatus> = nodes.iter().filter(is_free).collect();
    // Of two nodes, one leads alone on purpose.
    if free.len() < 3 || seen.directory.open_operations().next().is_some() {
        return None;
    }
    let held = |node: &NodeStatus| shards.iter().filter(|shard| shard.target.contains(&node.node_id)).count();
    if let Some(empty) = free.iter().find(|node| held(node) == 0).filter(|_| free.iter().any(|node| held(node) > 1)) {
        return Some(format!("node {} ({}) holds no replica", empty.node_id, empty.address));
    }
    let leads_all = |node: &&&NodeStatus| shards.iter().all(|shard| shard.target.first() == Some(&node.node_id));
    let only = free.iter().find(leads_all).filter(|_| shards.len() > 1)?;
    // The operator may prefer its zone.
    let has_neighbour = only.zone.is_empty() || free.iter().filter(|node| node.zone == only.zone).count() > 1;
    let leads = if only.leads as usize == shards.len() { "leads" } else { "is the preferred leader of" };
    has_neighbour.then(|| format!("node {} ({}) {leads} all {} shards", only.node_id, only.address, shards.len()))
}
