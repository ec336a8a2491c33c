//! What a cluster of few nodes does not survive, in words.

use crate::{NodeId, directory::Directory};

/// What a cluster of one or two nodes does not survive, perhaps after one of its nodes has left. `None`: it has more.
pub fn weakness(directory: &Directory, without: Option<NodeId>) -> Option<String> {
    let mut nodes = directory.nodes.keys().filter(|node| Some(**node) != without);
    match [nodes.next(), nodes.next(), nodes.next()] {
        [Some(last), None, _] => Some(format!("if node {last} is lost, all data that is not in a backup is lost too")),
        [_, Some(newer), None] if directory.has_standbys() => Some(format!(
            "node {newer} is only a standby and can't take over by itself. A third node makes the cluster safe"
        )),
        [_, Some(_), None] => Some("the cluster stops if either node fails. A third node makes it safe".to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::{Cluster, NodeInfo};

    #[test]
    fn what_one_or_two_nodes_do_not_survive_is_said() {
        let said = |nodes: u64, feature_level, without| {
            let cluster = Cluster {
                id: [7; 16],
                incarnation: 1,
                shards: 1,
                feature_level,
                last_node_id: nodes,
                placement_generation: 1,
                last_operation_id: 0,
                balanced_node_id: nodes,
                replication_factor: 0,
            };
            let nodes = (1..=nodes).map(|node| (node, NodeInfo::default())).collect();
            weakness(&Directory { cluster: Some(cluster), nodes, ..Directory::default() }, without)
        };
        let copies = "node 2 is only a standby and can't take over by itself. A third node makes the cluster safe";
        let table = [
            (said(1, 3, None), Some("if node 1 is lost, all data that is not in a backup is lost too")),
            (said(2, 3, Some(1)), Some("if node 2 is lost, all data that is not in a backup is lost too")),
            (said(2, 3, None), Some(copies)),
            (said(3, 3, Some(3)), Some(copies)),
            (said(2, 2, None), Some("the cluster stops if either node fails. A third node makes it safe")),
            (said(3, 3, None), None),
            (said(4, 3, Some(2)), None),
        ];
        for (said, expected) in table {
            assert_eq!(said.as_deref(), expected);
        }
    }
}
