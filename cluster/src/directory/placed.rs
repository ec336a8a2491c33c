//! The directory's commands about nodes, replicas and the feature level.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    machine::{DirectoryMachine, done},
    operation::OperationStep,
    state::{Cluster, Directory, Key, NodeInfo, Replicas},
};
use crate::{
    NodeId, ShardId, mutant,
    proto::{self, AddNode, ConfirmReplicas, DirectoryDone, SetTargets, UpdateNode, directory_reply::Reply},
};

/// Most nodes: each of them has a replica of the directory. Serve-only nodes count only when another such node joins.
pub const MAX_NODES: usize = 64;
/// Longest address of a node.
const MAX_ADDRESS_BYTES: usize = 255;
/// Longest name of a zone.
const MAX_ZONE_BYTES: usize = 63;
/// Bytes of a join nonce.
const JOIN_NONCE_BYTES: usize = 16;

/// From this feature level on, the newer of two replicas of a shard is a standby, and clusters can shrink to two nodes
/// and to one. Operations can change the directory's voters.
const STANDBYS: u32 = 3;
/// From this feature level on, operations can put a node into maintenance, change the number of replicas, and transfer
/// the directory's leadership.
const MAINTENANCE: u32 = 4;
/// The number of replicas of a shard, unless an operator chooses another. The shard survives the loss of one of them.
pub const REPLICATION: usize = 3;
/// The numbers of replicas that an operator can choose. An even number would survive no more failures than the odd one
/// below.
pub const REPLICATION_FACTORS: [u32; 2] = [3, 5];

impl Directory {
    /// Whether the newer of two replicas of a shard is a standby, see [`Replicas::voters_among`].
    pub fn has_standbys(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.feature_level >= STANDBYS)
    }

    /// The number of replicas that each shard has once there are enough nodes.
    pub fn replication(&self) -> usize {
        self.cluster.as_ref().map_or(0, |cluster| cluster.replication_factor as usize).max(REPLICATION)
    }

    /// Refuses the operations of feature level 4 in a cluster below that level.
    pub(crate) fn check_has_maintenance(&self) -> Result<(), String> {
        self.check_level(MAINTENANCE)
    }

    /// Refuses an operation that needs a higher feature level than the cluster has.
    pub(crate) fn check_level(&self, needed: u32) -> Result<(), String> {
        match self.cluster.as_ref().map_or(0, |cluster| cluster.feature_level) {
            level if level < needed => Err(format!(
                "this operation needs feature level {needed}, but the cluster has level {level}. Finish the upgrade first"
            )),
            _ => Ok(()),
        }
    }
}

impl Replicas {
    /// The nodes that vote among those that hold a shard: all of them, but with standbys only the older one of two. Two
    /// voters would both be needed: the second node would make a shard fail more often. The newer one only copies.
    pub fn voters_among(nodes: &[NodeId], has_standbys: bool) -> BTreeSet<NodeId> {
        let count = if has_standbys && nodes.len() == 2 && !mutant!(StandbyVotes) { 1 } else { nodes.len() };
        // Ids are assigned in the order in which nodes join.
        let nodes: BTreeSet<NodeId> = nodes.iter().copied().collect();
        nodes.into_iter().take(count).collect()
    }

    /// Whether a majority of its voters is there, so that its members can change.
    pub fn has_quorum(&self, has_standbys: bool, is_away: impl Fn(NodeId) -> bool) -> bool {
        let voters = Self::voters_among(&self.nodes, has_standbys);
        2 * voters.iter().filter(|node| is_away(**node)).count() < voters.len()
    }
}

fn check_address(address: &str) -> Result<(), String> {
    if address.is_empty() || address.len() > MAX_ADDRESS_BYTES {
        return Err(format!("a node's address must have 1 to {MAX_ADDRESS_BYTES} bytes"));
    }
    Ok(())
}

fn check_zone(zone: &str) -> Result<(), String> {
    if zone.len() > MAX_ZONE_BYTES {
        return Err(format!("a node's zone must have at most {MAX_ZONE_BYTES} bytes"));
    }
    Ok(())
}

impl DirectoryMachine {
    pub(super) fn cluster(&self) -> Result<&Cluster, String> {
        self.state.cluster.as_ref().ok_or_else(|| "there is no cluster yet".into())
    }

    /// A node must know all commands that may be proposed already.
    fn check_level(&self, feature_level: u32) -> Result<(), String> {
        let level = self.cluster()?.feature_level;
        if feature_level < level {
            return Err(format!(
                "the cluster has feature level {level}, but the node supports only level {feature_level}"
            ));
        }
        Ok(())
    }

    pub(super) fn check_known(&self, node: NodeId) -> Result<(), String> {
        if !self.state.nodes.contains_key(&node) {
            return Err(format!("there is no node {node}"));
        }
        Ok(())
    }

    pub(super) fn check_nodes(&self, shard: u32, node_ids: &[NodeId]) -> Result<(), String> {
        let distinct: BTreeSet<_> = node_ids.iter().collect();
        let shard = OperationStep::name_of(shard);
        if node_ids.is_empty() || distinct.len() != node_ids.len() {
            return Err(format!("{shard} needs at least one node, and no node may be named twice"));
        }
        let known = node_ids.iter().try_for_each(|node| self.check_known(*node));
        known.map_err(|why| format!("{shard}: {why}"))
    }

    /// Checks what a node says about itself when it joins.
    pub(super) fn check_new(&self, node: &AddNode) -> Result<(), String> {
        if node.join_nonce.len() != JOIN_NONCE_BYTES {
            return Err(format!("the join nonce must have {JOIN_NONCE_BYTES} bytes"));
        }
        check_address(&node.address)?;
        check_zone(&node.zone)?;
        self.check_level(node.feature_level)
    }

    pub(super) fn add_node(&mut self, index: u64, command: AddNode) -> Result<Reply, String> {
        self.check_new(&command)?;
        let AddNode { address, feature_level, join_nonce, zone } = command;
        let known = self.state.nodes.iter().find(|(_, node)| node.join_nonce == join_nonce).map(|(id, _)| *id);
        if let Some(node_id) = known {
            // The node did not receive the answer, and its address may have changed since.
            self.update_node(index, UpdateNode { node_id, address, feature_level, zone })?;
            return Ok(Reply::Done(DirectoryDone { revision: index, node_id, operation_id: 0 }));
        }
        if self.state.nodes.len() >= MAX_NODES {
            return Err(format!("there are {MAX_NODES} nodes already"));
        }
        let state = Arc::make_mut(&mut self.state);
        let cluster = state.cluster.as_mut().ok_or("there is no cluster yet")?;
        cluster.last_node_id += 1;
        cluster.placement_generation += 1;
        let node_id = cluster.last_node_id;
        state.nodes.insert(node_id, NodeInfo { address, feature_level, join_nonce, zone, cordon: None });
        self.changed.extend([Key::Cluster, Key::Node(node_id)]);
        Ok(Reply::Done(DirectoryDone { revision: index, node_id, operation_id: 0 }))
    }

    pub(super) fn update_node(&mut self, index: u64, command: UpdateNode) -> Result<Reply, String> {
        let UpdateNode { node_id, address, feature_level, zone } = command;
        check_address(&address)?;
        check_zone(&zone)?;
        self.check_level(feature_level)?;
        let state = Arc::make_mut(&mut self.state);
        let node = state.nodes.get_mut(&node_id).or_else(|| state.serve_only.get_mut(&node_id));
        let node = node.ok_or_else(|| format!("there is no node {node_id}"))?;
        (node.address, node.feature_level, node.zone) = (address, feature_level, zone);
        self.changed.insert(Key::Node(node_id));
        Ok(done(index))
    }

    pub(super) fn set_targets(&mut self, index: u64, command: SetTargets) -> Result<Reply, String> {
        let SetTargets { targets, placement_generation } = command;
        if let Some(stale) = self.stale(placement_generation)? {
            return Ok(stale);
        }
        let shards: BTreeSet<_> = targets.iter().map(|target| target.shard).collect();
        if targets.is_empty() || shards.len() != targets.len() {
            return Err("a plan must name at least one shard, and must not name a shard twice".into());
        }
        for proto::Target { shard, node_ids } in &targets {
            let replicas = self.state.replicas.get(&ShardId(*shard));
            let replicas = replicas.ok_or_else(|| format!("there is no shard {shard}"))?;
            self.check_nodes(*shard, node_ids)?;
            // No new node: the shard no longer waits for one that does not arrive.
            let turns_back =
                !replicas.settled() && node_ids.iter().all(|node| replicas.all().any(|here| here == *node));
            // A waiting step fails then, because its shard has another target; a step that is taken back ends there.
            if !turns_back || self.state.moved_by(ShardId(*shard)).is_some() {
                self.state.check_free(ShardId(*shard))?;
            }
            if !replicas.settled() && !turns_back {
                return Err(format!("shard {shard} is moving to {:?}", replicas.target));
            }
        }
        for proto::Target { shard, node_ids } in targets {
            self.set_target(index, ShardId(shard), node_ids);
        }
        self.next_generation();
        Ok(done(index))
    }

    /// Sets the nodes that a shard is to move to.
    pub(super) fn set_target(&mut self, index: u64, shard: ShardId, target: Vec<NodeId>) {
        if let Some(replicas) = Arc::make_mut(&mut self.state).replicas.get_mut(&shard) {
            replicas.set_target(target, index);
            self.changed.insert(Key::Replicas(shard));
        }
    }

    /// Makes all plans stale that were made before.
    pub(super) fn next_generation(&mut self) {
        if let Some(cluster) = &mut Arc::make_mut(&mut self.state).cluster {
            cluster.placement_generation += 1;
            self.changed.insert(Key::Cluster);
        }
    }

    pub(super) fn confirm_replicas(&mut self, index: u64, command: ConfirmReplicas) -> Result<Reply, String> {
        let ConfirmReplicas { shard, node_ids, membership_index, target_revision, term, leader_id } = command;
        self.check_nodes(shard, &node_ids)?;
        let state = Arc::make_mut(&mut self.state);
        let replicas = state.replicas.get_mut(&ShardId(shard)).ok_or_else(|| format!("there is no shard {shard}"))?;
        // A late message of a former leader would bring back replicas that are gone.
        if membership_index < replicas.membership_index {
            return Err(format!(
                "shard {shard} already has a newer membership, from log index {}",
                replicas.membership_index
            ));
        }
        (replicas.nodes, replicas.membership_index) = (node_ids, membership_index);
        let by = (replicas.confirmed_term, replicas.confirmed_by).max((term, leader_id));
        (replicas.confirmed_term, replicas.confirmed_by) = by;
        if target_revision == replicas.target_revision && !mutant!(MoveNotFinalised) {
            replicas.former.clear();
        }
        self.changed.insert(Key::Replicas(ShardId(shard)));
        Ok(done(index))
    }

    pub(super) fn confirm_level(&mut self, index: u64, node: NodeId) -> Result<Reply, String> {
        let cluster = self.cluster()?;
        if !(cluster.balanced_node_id..=cluster.last_node_id).contains(&node) {
            return Err(format!("node {node} did not join after the last rebalancing"));
        }
        if let Some(cluster) = &mut Arc::make_mut(&mut self.state).cluster {
            cluster.balanced_node_id = node;
            self.changed.insert(Key::Cluster);
        }
        Ok(done(index))
    }

    pub(super) fn raise_feature_level(&mut self, index: u64, level: u32) -> Result<Reply, String> {
        let now = self.cluster()?.feature_level;
        if level < now {
            return Err(format!("the cluster has feature level {now} already"));
        }
        if let Some((id, node)) = self.state.members().find(|(_, node)| node.feature_level < level) {
            return Err(format!("node {id} supports only feature level {}", node.feature_level));
        }
        if let Some(cluster) = &mut Arc::make_mut(&mut self.state).cluster {
            cluster.feature_level = level;
            self.changed.insert(Key::Cluster);
        }
        Ok(done(index))
    }
}
