//! The configuration of a host, and what it reports about itself.

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use super::group::Leadership;
use crate::{Machine, NodeId, ShardId, peer::Join};

/// Makes the machine of a shard, in its initial state. Called once for each replica that is opened on this node: at the
/// start, in order, or later, when the directory assigns a shard. The machine of a removed replica returns to the
/// initial state.
pub type MachineFactory = Arc<dyn Fn(ShardId) -> Box<dyn Machine> + Send + Sync>;

/// Default number of shards of a new cluster: enough to use all cores of a node and to spread over a few nodes, few
/// enough to be cheap.
pub const DEFAULT_SHARDS: u32 = 16;

/// How the operator wants the cluster to be balanced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Balancing {
    /// How long an imbalance must last until the cluster rebalances itself. With `None` it never does.
    pub after: Option<Duration>,
    /// The zones in which plans put the leaders, where a shard has a replica there.
    pub leader_zones: BTreeSet<String>,
}

/// The configuration of a node.
#[derive(Debug, Clone)]
pub struct HostConfig {
    /// Where everything is kept; created when missing. One process at a time.
    pub data_dir: PathBuf,
    /// Shards of a new cluster, 1 to 256 (`None`: [`DEFAULT_SHARDS`]). A cluster keeps its number: a different one
    /// is refused later.
    pub shards: Option<u32>,
    /// Where this node listens for its peers; port 0 takes a free one.
    pub peer_addr: SocketAddr,
    /// `host:port` where its peers reach this node; `None`: where it listens.
    pub advertise: Option<String>,
    /// The failure domain of this node (a rack, a data centre): the replicas of a shard are in different zones if
    /// possible. Empty: a domain of its own.
    pub zone: String,
    /// With a new data directory: the cluster to join. `None`: form one.
    pub join: Option<Join>,
    /// The node never holds a shard and never votes. It joins as a new node at each start, and leaves at a shutdown.
    pub serve_only: bool,
    /// How long a new node tries to join before it gives up.
    pub join_timeout: Duration,
    /// If the data directory holds an old copy of the node's data, and nothing runs with the latest, the node joins the
    /// cluster (`join`) as a new one in its former self's place. The old data is moved aside once the cluster has
    /// admitted the node. No effect on a node that has its latest data.
    pub take_over: bool,
    /// True if an operator has confirmed that the node no longer runs at its former address. Without that, a node with
    /// a new address does not vote until it knows that it is not a copy of a running node.
    pub has_moved: bool,
    /// Nodes talk without TLS: for trusted networks and simulations. The same on all nodes of a cluster.
    pub plaintext_peers: bool,
    /// Highest feature level of the layer above.
    pub feature_level: u32,
    /// Below this level of the cluster, no command is proposed to a shard. No upgrade can be held there.
    pub working_level: u32,
    /// The node keeps the format of its data, and reports only that format's feature level, until
    /// [`Host::finalize_upgrade`](super::Host::finalize_upgrade) is called. The previous program can open the data
    /// meanwhile.
    pub hold_upgrade: bool,
    /// Log entries of a shard after which its snapshot is built and its log purged: fewer keep the log short and a
    /// rebuild quick, at the price of writing the whole shard more often.
    pub snapshot_every: u64,
    /// Free bytes on the disk below which [`Host::disk_low`](super::Host::disk_low) is set; 0: never.
    pub min_free_bytes: u64,
}

impl HostConfig {
    /// The defaults, with everything in `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            shards: None,
            peer_addr: SocketAddr::from(([127, 0, 0, 1], 0)),
            advertise: None,
            zone: String::new(),
            join: None,
            serve_only: false,
            // The cluster may be electing, or still be starting itself.
            join_timeout: Duration::from_secs(60),
            take_over: false,
            has_moved: false,
            plaintext_peers: false,
            feature_level: 1,
            working_level: 1,
            hold_upgrade: false,
            snapshot_every: 50_000,
            min_free_bytes: 1 << 30,
        }
    }
}

/// The identity of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster, chosen at random when it was formed.
    pub cluster_id: [u8; 16],
    /// The cluster's when this node started; raised when it is restored from a backup, see [`Host::directory`].
    ///
    /// [`Host::directory`]: super::Host::directory
    pub incarnation: u64,
    /// This node.
    pub node_id: NodeId,
    /// This start of the node; counted durably before anything else happens.
    pub boot_id: u64,
    /// Number of shards.
    pub shards: u32,
}

/// State of a shard's replica on this node. Indexes are log indexes; `None`: nothing yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardStatus {
    /// Current term.
    pub term: u64,
    /// Last entry of the log.
    pub last_log: Option<u64>,
    /// Last entry that is durable in this node's log.
    pub flushed: Option<u64>,
    /// Last entry applied.
    pub applied: Option<u64>,
    /// Last entry whose effects are in the durable records.
    pub durable: Option<u64>,
    /// Last entry whose effects are in the snapshot file.
    pub snapshot: Option<u64>,
    /// Last entry purged from the log.
    pub purged: Option<u64>,
    /// Its voters, those of both sets during a membership change.
    pub voters: Vec<NodeId>,
    /// Its learners.
    pub learners: Vec<NodeId>,
    /// Its leader.
    pub leadership: Leadership,
}
