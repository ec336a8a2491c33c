//! The directory's state as a value, and its records.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use prost::Message;

use crate::{
    BUCKETS, MachineError, NodeId, Record, ShardId, bucket_of,
    proto::{self, OperationRecord as Operation},
};

/// Most shards of a cluster: with 4096 buckets each still has 16.
pub const MAX_SHARDS: u32 = 256;

/// The cluster as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Chosen at random when the cluster was formed.
    pub id: [u8; 16],
    /// Raised when the cluster is restored from a backup.
    pub incarnation: u64,
    /// Number of shards, 1 to [`MAX_SHARDS`].
    pub shards: u32,
    /// Commands of this level and below may be proposed.
    pub feature_level: u32,
    /// Highest node id ever assigned.
    pub last_node_id: NodeId,
    /// Raised by each new node and each change of targets: a plan names the generation it was made from.
    pub placement_generation: u64,
    /// Highest operation id ever assigned.
    pub last_operation_id: u64,
    /// The newest node that was dealt with: it has its share of replicas and leaders, or an operator has decided
    /// otherwise.
    pub balanced_node_id: NodeId,
    /// The number of replicas of each shard that an operator has chosen, or 0. See [`Directory::replication`].
    pub replication_factor: u32,
}

/// A node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeInfo {
    /// `host:port` where its peers reach it.
    pub address: String,
    /// Highest feature level it knows.
    pub feature_level: u32,
    /// Chosen by the node when it joined; empty for the one that formed the cluster.
    pub join_nonce: Bytes,
    /// The failure domain; empty: the node fails alone.
    pub zone: String,
    /// Keeps new replicas away; `None`: the node accepts them.
    pub cordon: Option<proto::Cordon>,
}

impl NodeInfo {
    /// Whether it accepts no new replicas at this time, UTC milliseconds.
    pub fn is_cordoned(&self, now_ms: u64) -> bool {
        self.cordon.as_ref().is_some_and(|cordon| cordon.until_ms == 0 || cordon.until_ms > now_ms)
    }

    /// Whether an operator has put it into maintenance, so that it should lead nothing.
    pub fn is_in_maintenance(&self) -> bool {
        self.cordon.as_ref().is_some_and(|cordon| cordon.maintenance)
    }
}

/// Whether two lists without repetitions name the same nodes, in any order.
pub(crate) fn same_nodes(some: &[NodeId], others: &[NodeId]) -> bool {
    some.len() == others.len() && some.iter().all(|node| others.contains(node))
}

/// Where a shard is, and its target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replicas {
    /// The nodes that hold the shard, as the shard's leader last confirmed them. They include a standby, which has no vote.
    pub nodes: Vec<NodeId>,
    /// The nodes that are to hold it (its target), the preferred leader first; never empty.
    pub target: Vec<NodeId>,
    /// Index, in the shard's own log, of the membership that `nodes` are from; 0: those it was formed with.
    pub membership_index: u64,
    /// Nodes of earlier targets that may still be members: a member that has voted must not lose its state.
    pub former: Vec<NodeId>,
    /// Index of the directory's entry that set the target; 0: it was formed with it.
    pub target_revision: u64,
    /// Term of the latest leader that has confirmed `nodes`.
    pub confirmed_term: u64,
    /// That leader; 0: none has.
    pub confirmed_by: NodeId,
}

impl Replicas {
    /// A shard that is formed on one node.
    pub fn formed_on(node: NodeId) -> Self {
        Self { nodes: vec![node], target: vec![node], ..Self::default() }
    }

    /// Whether the shard is on the nodes of its target, and on no others.
    pub fn settled(&self) -> bool {
        same_nodes(&self.nodes, &self.target) && self.former.is_empty()
    }

    /// Every node that holds it, is to hold it, or may still do so.
    pub fn all(&self) -> impl Iterator<Item = NodeId> + '_ {
        let wanted = self.target.iter().filter(|node| !self.nodes.contains(node));
        self.nodes.iter().chain(wanted).chain(&self.former).copied()
    }

    /// Sets the nodes that the shard is to move to, by the directory's entry `revision`.
    pub(super) fn set_target(&mut self, target: Vec<NodeId>, revision: u64) {
        let former = self.former.iter().chain(&self.target).copied();
        let former = former.filter(|node| !self.nodes.contains(node) && !target.contains(node));
        self.former = former.collect();
        (self.target, self.target_revision) = (target, revision);
    }
}

/// A named value of the layer above.
#[derive(Clone, PartialEq, Eq)]
pub struct Setting {
    /// Opaque here. It may be a key: never formatted.
    pub value: Bytes,
    /// Log index of the command that wrote it; never 0.
    pub revision: u64,
}

impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Setting({} bytes, revision {})", self.value.len(), self.revision)
    }
}

/// What the nodes of a cluster agree on. Cheap to clone: the parts are shared.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Directory {
    /// `None` before the cluster was formed.
    pub cluster: Option<Cluster>,
    /// Raised by each change of the bucket table.
    pub generation: u64,
    /// The shard of each bucket; empty before the cluster was formed.
    pub buckets: Arc<[u16]>,
    /// The nodes that can hold shards and vote.
    pub nodes: BTreeMap<NodeId, NodeInfo>,
    /// The nodes that only serve requests. See [`Directory::members`].
    pub serve_only: BTreeMap<NodeId, NodeInfo>,
    /// Where each shard is, and its target.
    pub replicas: BTreeMap<ShardId, Replicas>,
    /// Named settings.
    pub settings: BTreeMap<String, Setting>,
    /// Operations that are under way, and the latest ones that have ended, by id.
    pub operations: BTreeMap<u64, Arc<Operation>>,
}

impl Directory {
    /// The shard of a hashed key; `None` before the cluster was formed.
    pub fn shard_of(&self, key_hash: u64) -> Option<ShardId> {
        self.buckets.get(usize::from(bucket_of(key_hash))).map(|shard| ShardId(u32::from(*shard)))
    }

    /// Whether a node was a member and has been removed. Ids are assigned once, so that a state older than the node
    /// does not look as if it had been removed.
    pub fn has_forgotten(&self, node: NodeId) -> bool {
        let newest = self.cluster.as_ref().map_or(0, |cluster| cluster.last_node_id);
        node <= newest && self.member(node).is_none()
    }

    /// The keys of all records, in order.
    pub(super) fn keys(&self) -> Vec<Key> {
        let whole = self.cluster.iter().flat_map(|_| [Key::Cluster, Key::Buckets]);
        whole
            .chain(self.members().map(|(id, _)| Key::Node(*id)).collect::<BTreeSet<_>>())
            .chain(self.replicas.keys().map(|shard| Key::Replicas(*shard)))
            .chain(self.settings.keys().map(|name| Key::Setting(name.clone())))
            .chain(self.operations.keys().map(|id| Key::Operation(*id)))
            .collect()
    }

    /// The value of a record; `None`: there is no such record.
    pub(super) fn value(&self, key: &Key) -> Option<Vec<u8>> {
        Some(match key {
            Key::Cluster => {
                let cluster = self.cluster.as_ref()?;
                let record = proto::ClusterRecord {
                    cluster_id: cluster.id.to_vec().into(),
                    incarnation: cluster.incarnation,
                    shard_count: cluster.shards,
                    feature_level: cluster.feature_level,
                    last_node_id: cluster.last_node_id,
                    placement_generation: cluster.placement_generation,
                    last_operation_id: cluster.last_operation_id,
                    levelled_node_id: cluster.balanced_node_id,
                    replication_factor: cluster.replication_factor,
                };
                record.encode_to_vec()
            }
            Key::Buckets => {
                self.cluster.as_ref()?;
                let runs = self.buckets.chunk_by(|a, b| a == b);
                let runs = runs.map(|run| proto::BucketRun { buckets: run.len() as u32, shard: u32::from(run[0]) });
                proto::BucketTable { generation: self.generation, runs: runs.collect() }.encode_to_vec()
            }
            Key::Node(node_id) => {
                let NodeInfo { address, feature_level, join_nonce, zone, cordon } = self.member(*node_id)?.clone();
                let serve_only = self.serve_only.contains_key(node_id);
                let node_id = *node_id;
                proto::NodeRecord { node_id, address, feature_level, join_nonce, zone, cordon, serve_only }
                    .encode_to_vec()
            }
            Key::Replicas(shard) => {
                let here = self.replicas.get(shard)?.clone();
                let record = proto::ReplicaRecord {
                    shard: shard.0,
                    node_ids: here.nodes,
                    target_ids: here.target,
                    membership_index: here.membership_index,
                    former_ids: here.former,
                    target_revision: here.target_revision,
                    confirmed_term: here.confirmed_term,
                    confirmed_by: here.confirmed_by,
                };
                record.encode_to_vec()
            }
            Key::Setting(name) => {
                let Setting { value, revision } = self.settings.get(name)?.clone();
                proto::SettingRecord { name: name.clone(), value, revision }.encode_to_vec()
            }
            Key::Operation(id) => self.operations.get(id)?.encode_to_vec(),
        })
    }

    /// Restores one record.
    pub(super) fn restore(&mut self, record: Record) -> Result<(), MachineError> {
        let bad = |what: &str| MachineError(format!("directory: {what}"));
        let value = Bytes::from(record.value);
        let undecodable = |e: prost::DecodeError| MachineError(format!("directory: {e}"));
        match record.key.first() {
            Some(&CLUSTER) => {
                let cluster = proto::ClusterRecord::decode(value).map_err(undecodable)?;
                let id = cluster.cluster_id.as_ref().try_into().map_err(|_| bad("cluster id"))?;
                self.cluster = Some(Cluster {
                    id,
                    incarnation: cluster.incarnation,
                    shards: cluster.shard_count,
                    // Records of the first format have none of these.
                    feature_level: cluster.feature_level.max(1),
                    last_node_id: cluster.last_node_id.max(1),
                    placement_generation: cluster.placement_generation.max(1),
                    last_operation_id: cluster.last_operation_id,
                    balanced_node_id: cluster.levelled_node_id.max(1),
                    replication_factor: cluster.replication_factor,
                });
            }
            Some(&BUCKETS_KIND) => {
                let table = proto::BucketTable::decode(value).map_err(undecodable)?;
                self.generation = table.generation;
                let total: u64 = table.runs.iter().map(|run| u64::from(run.buckets)).sum();
                if total != u64::from(BUCKETS) || table.runs.iter().any(|run| run.shard >= MAX_SHARDS) {
                    return Err(bad("bucket table"));
                }
                let buckets = table.runs.iter();
                self.buckets =
                    buckets.flat_map(|run| std::iter::repeat_n(run.shard as u16, run.buckets as usize)).collect();
            }
            Some(&NODE) => {
                let node = proto::NodeRecord::decode(value).map_err(undecodable)?;
                let proto::NodeRecord { node_id, address, feature_level, join_nonce, zone, cordon, serve_only } = node;
                let feature_level = feature_level.max(1);
                let nodes = if serve_only { &mut self.serve_only } else { &mut self.nodes };
                nodes.insert(node_id, NodeInfo { address, feature_level, join_nonce, zone, cordon });
            }
            Some(&REPLICAS) => {
                let replicas = proto::ReplicaRecord::decode(value).map_err(undecodable)?;
                let proto::ReplicaRecord { shard, node_ids: nodes, target_ids: target, .. } = replicas;
                if nodes.is_empty() {
                    return Err(bad("a shard has no replicas"));
                }
                let target = if target.is_empty() { nodes.clone() } else { target };
                let here = Replicas {
                    nodes,
                    target,
                    membership_index: replicas.membership_index,
                    former: replicas.former_ids,
                    target_revision: replicas.target_revision,
                    confirmed_term: replicas.confirmed_term,
                    confirmed_by: replicas.confirmed_by,
                };
                self.replicas.insert(ShardId(shard), here);
            }
            Some(&SETTING) => {
                let setting = proto::SettingRecord::decode(value).map_err(undecodable)?;
                self.settings.insert(setting.name, Setting { value: setting.value, revision: setting.revision });
            }
            Some(&OPERATION) => {
                let operation = Operation::decode(value).map_err(undecodable)?;
                self.operations.insert(operation.operation_id, Arc::new(operation));
            }
            _ => return Err(bad("record of unknown kind")),
        }
        Ok(())
    }
}

const CLUSTER: u8 = 1;
const BUCKETS_KIND: u8 = 2;
const NODE: u8 = 3;
const REPLICAS: u8 = 4;
const SETTING: u8 = 5;
const OPERATION: u8 = 6;

/// A record's key, in the order of its bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Cluster,
    Buckets,
    Node(NodeId),
    Replicas(ShardId),
    Setting(String),
    Operation(u64),
}

impl Key {
    pub(super) fn bytes(&self) -> Vec<u8> {
        match self {
            Self::Cluster => vec![CLUSTER],
            Self::Buckets => vec![BUCKETS_KIND],
            Self::Node(id) => [&[NODE], &id.to_be_bytes()[..]].concat(),
            Self::Replicas(shard) => [&[REPLICAS], &shard.0.to_be_bytes()[..]].concat(),
            Self::Setting(name) => [&[SETTING], name.as_bytes()].concat(),
            Self::Operation(id) => [&[OPERATION], &id.to_be_bytes()[..]].concat(),
        }
    }
}
