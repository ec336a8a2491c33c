//! Describes the links between nodes that are not working as they should.

use std::collections::BTreeMap;

use andante_cluster::NodeId;

use super::Reports;

/// Returns a sentence for each pair of answering nodes that has no direct connection, if one of the two `matters`.
pub(crate) fn broken_links(reports: &Reports, matters: impl Fn(NodeId) -> bool) -> Vec<String> {
    let answers = |node: NodeId| reports.get(&node).is_some_and(Result::is_ok);
    let mut pairs: BTreeMap<(NodeId, NodeId), NodeId> = BTreeMap::new();
    for (node, report) in reports.iter().filter_map(|(node, report)| Some((*node, report.as_ref().ok()?))) {
        let broken = report.links.iter().filter(|link| (!link.up || link.via != 0) && answers(link.node_id));
        for link in broken.filter(|link| matters(node) || matters(link.node_id)) {
            pairs.insert((node.min(link.node_id), node.max(link.node_id)), link.via);
        }
    }
    let describe = |((one, other), via)| match via {
        0 => format!("nodes {one} and {other} cannot reach each other. Check the network between them"),
        via => {
            format!("nodes {one} and {other} reach each other only through node {via}. Check the network between them")
        }
    };
    pairs.into_iter().map(describe).collect()
}
