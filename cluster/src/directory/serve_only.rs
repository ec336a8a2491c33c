//! Serve-only nodes, which have a copy of the directory but never hold a shard and never vote.
//!
//! They are kept apart from [`Directory::nodes`], so that no plan, quorum or verdict counts them by accident. Their
//! coming and going leaves the placement generation as it is, so it makes no plan stale.

use std::sync::Arc;

use super::{
    machine::{DirectoryMachine, done},
    placed::MAX_NODES,
    state::{Directory, Key, NodeInfo},
};
use crate::{
    NodeId,
    proto::{AddNode, DirectoryDone, directory_reply::Reply},
};

/// From this feature level on, a cluster can have serve-only nodes.
const SERVE_ONLY: u32 = 5;
/// Why a cluster of a lower level refuses them.
pub(crate) const NEEDS_LEVEL: &str = "a serve-only node needs a cluster of feature level 5. Upgrade every node first, and \
                                      run `andante cluster finalize` if the upgrade is held";

impl Directory {
    /// Whether the cluster's feature level allows serve-only nodes.
    pub(crate) fn admits_serve_only(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.feature_level >= SERVE_ONLY)
    }

    /// All nodes that serve requests: first those that can hold shards, then the serve-only ones.
    pub fn members(&self) -> impl Iterator<Item = (&NodeId, &NodeInfo)> {
        self.nodes.iter().chain(&self.serve_only)
    }

    /// A node of either kind.
    pub fn member(&self, node: NodeId) -> Option<&NodeInfo> {
        self.nodes.get(&node).or_else(|| self.serve_only.get(&node))
    }
}

impl DirectoryMachine {
    pub(super) fn add_serve_only(&mut self, index: u64, command: AddNode) -> Result<Reply, String> {
        if !self.state.admits_serve_only() {
            return Err(NEEDS_LEVEL.to_owned());
        }
        self.check_new(&command)?;
        let AddNode { address, feature_level, join_nonce, zone } = command;
        let added = |node_id| Ok(Reply::Done(DirectoryDone { revision: index, node_id, operation_id: 0 }));
        let mut known = self.state.serve_only.iter();
        if let Some((node_id, _)) = known.find(|(_, node)| node.join_nonce == join_nonce) {
            return added(*node_id);
        }
        // A node that keeps crashing joins again and again, and must not use up the room.
        let former = self.state.serve_only.iter().find(|(_, node)| node.address == address).map(|(id, _)| *id);
        match former {
            Some(former) => drop(self.remove_serve_only(index, former)),
            None if self.state.members().count() >= MAX_NODES => {
                return Err(format!("there are {MAX_NODES} nodes already"));
            }
            None => {}
        }
        let state = Arc::make_mut(&mut self.state);
        let cluster = state.cluster.as_mut().ok_or("there is no cluster yet")?;
        cluster.last_node_id += 1;
        let node_id = cluster.last_node_id;
        state.serve_only.insert(node_id, NodeInfo { address, feature_level, join_nonce, zone, cordon: None });
        self.changed.extend([Key::Cluster, Key::Node(node_id)]);
        added(node_id)
    }

    pub(super) fn remove_serve_only(&mut self, index: u64, node: NodeId) -> Reply {
        if Arc::make_mut(&mut self.state).serve_only.remove(&node).is_some() {
            self.changed.insert(Key::Node(node));
        }
        done(index)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::{
        Machine as _,
        proto::{self, directory_command::Command},
    };

    fn apply(machine: &mut DirectoryMachine, command: Command) -> Result<NodeId, String> {
        let command = proto::DirectoryCommand { command: Some(command) }.encode_to_vec().into();
        match proto::DirectoryReply::decode(machine.apply(1, &command)).expect("decodes").reply {
            Some(Reply::Done(done)) => Ok(done.node_id),
            Some(Reply::Refused(why)) => Err(why),
            other => panic!("{other:?}"),
        }
    }

    fn formed(feature_level: u32) -> DirectoryMachine {
        let (mut machine, _) = DirectoryMachine::new();
        let cluster_id = vec![7; 16].into();
        let cluster =
            proto::ClusterRecord { cluster_id, incarnation: 1, shard_count: 1, feature_level, ..Default::default() };
        let node = proto::NodeRecord { node_id: 1, address: "a:1".into(), feature_level: 6, ..Default::default() };
        apply(&mut machine, Command::Bootstrap(proto::Bootstrap { cluster: Some(cluster), node: Some(node) }))
            .expect("forms");
        machine
    }

    fn joining(nonce: u128, port: u128) -> AddNode {
        let join_nonce = nonce.to_be_bytes().to_vec().into();
        AddNode { address: format!("s:{port}"), feature_level: 5, join_nonce, zone: String::new() }
    }

    fn add(machine: &mut DirectoryMachine, nonce: u128, port: u128) -> Result<NodeId, String> {
        apply(machine, Command::AddServeOnlyNode(joining(nonce, port)))
    }

    fn remove(machine: &mut DirectoryMachine, node_id: NodeId) {
        apply(machine, Command::RemoveServeOnlyNode(proto::RemoveServeOnlyNode { node_id })).expect("is accepted");
    }

    #[test]
    fn they_need_their_level_get_no_shard_and_survive_a_restore() {
        assert_eq!(add(&mut formed(4), 1, 1), Err(NEEDS_LEVEL.to_owned()));
        let mut machine = formed(5);
        assert_eq!([add(&mut machine, 1, 1), add(&mut machine, 1, 1)], [Ok(2), Ok(2)], "the request was repeated");
        let targets = vec![proto::Target { shard: 0, node_ids: vec![1, 2] }];
        let moved = apply(&mut machine, Command::SetTargets(proto::SetTargets { targets, placement_generation: 1 }));
        assert_eq!(moved, Err("shard 0: there is no node 2".to_owned()));
        let raised = apply(&mut machine, Command::RaiseFeatureLevel(proto::RaiseFeatureLevel { feature_level: 6 }));
        assert_eq!(raised, Err("node 2 supports only feature level 5".to_owned()));

        remove(&mut machine, 1);
        let (mut restored, directory) = DirectoryMachine::new();
        restored.restore(&mut machine.snapshot()).expect("restores");
        assert_eq!(**directory.borrow(), *machine.state);
        assert_eq!((machine.state.nodes.len(), machine.state.serve_only.len()), (1, 1));
    }

    #[test]
    fn nodes_that_come_and_go_leave_nothing_behind() {
        let mut machine = formed(5);
        let records = machine.snapshot().count();
        for start in 0..200 {
            let node = add(&mut machine, start, start).expect("there is room");
            remove(&mut machine, node);
            assert!(machine.state.has_forgotten(node));
        }
        assert_eq!(machine.snapshot().count(), records);
        for start in 200..400 {
            add(&mut machine, start, 1).expect("takes the place of its former self");
        }
        assert_eq!(machine.state.serve_only.len(), 1);
    }

    #[test]
    fn they_never_keep_out_a_node_for_shards() {
        let mut machine = formed(5);
        let added = (0..100).filter(|start| add(&mut machine, *start, *start).is_ok());
        assert_eq!(added.count(), MAX_NODES - 1);
        assert_eq!(apply(&mut machine, Command::AddNode(joining(100, 100))), Ok(65));
    }
}
