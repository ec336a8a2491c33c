//! What a node is started with.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

use andante_actor::shard::BookObserver;
use andante_base::{
    feature::{FEATURE_LEVEL, PREVIOUS_RELEASE},
    settings::Settings,
};
use andante_cluster::host::{HostConfig, Join};
use tokio::runtime::Handle;

/// Configuration of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Folder for everything the node stores.
    pub data_dir: PathBuf,
    /// Number of shards, fixed at the first start; `None`: 16, or what is stored.
    pub shards: Option<u32>,
    /// Settings. Those on which all nodes must agree are written if the cluster has none; otherwise the cluster's
    /// apply.
    pub settings: Settings,
    /// Keys of the configuration that were set, such as `settings.skew_margin_ms`, even if to the default. The node
    /// warns if the cluster's settings overrule one of them.
    pub set_keys: BTreeSet<String>,
    /// The whole configuration by key, as text without secrets. The node only passes it on for bug reports.
    pub described: BTreeMap<String, String>,
    /// The other nodes.
    pub peers: PeerConfig,
    /// Feature level of the node, at most [`FEATURE_LEVEL`]. With a lower one it behaves like an older program towards
    /// its cluster and its data directory.
    pub feature_level: u32,
    /// The Git commit from which the program was built. It is empty if it is not known.
    pub commit: &'static str,
    /// The node holds no shards and does not vote. It joins as a new node at each start, and leaves when it stops.
    pub serve_only: bool,
    /// If `data_dir` has an old copy of the node's data, and the latest is lost: join as a new node in its place.
    pub take_over: bool,
    /// An operator confirms that the node no longer runs at its former address.
    pub has_moved: bool,
    /// The node keeps its data readable for the previous program until an operator finalizes the upgrade.
    pub hold_upgrade: bool,
    /// Port on which clients reach it, for the commands that the cluster's status proposes; 0: not known.
    pub client_port: u16,
    /// Observes the commands that are applied.
    pub observer: Option<Arc<dyn BookObserver>>,
    /// The runtime of the campaigns' actors; `None`: the caller's. With one of their own, requests don't wait for them.
    pub actors: Option<Handle>,
    /// The runtime of the clients' connections and their slates; `None`: the caller's. With one of their own, an overload
    /// delays neither Raft nor any other call.
    pub slates: Option<Handle>,
}

impl NodeConfig {
    /// The defaults, with everything in `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            shards: None,
            settings: Settings::default(),
            set_keys: BTreeSet::new(),
            described: BTreeMap::new(),
            peers: PeerConfig::default(),
            feature_level: FEATURE_LEVEL,
            commit: "",
            serve_only: false,
            take_over: false,
            has_moved: false,
            hold_upgrade: false,
            client_port: 0,
            observer: None,
            actors: None,
            slates: None,
        }
    }

    pub(super) fn host_config(&self) -> HostConfig {
        let mut host = HostConfig::new(&self.data_dir);
        host.shards = self.shards;
        host.peer_addr = self.peers.addr;
        host.advertise.clone_from(&self.peers.advertise);
        host.zone.clone_from(&self.peers.zone);
        host.join.clone_from(&self.peers.join);
        host.serve_only = self.serve_only;
        host.take_over = self.take_over;
        host.has_moved = self.has_moved;
        host.hold_upgrade = self.hold_upgrade;
        host.plaintext_peers = self.peers.plaintext;
        host.feature_level = self.feature_level;
        host.working_level = PREVIOUS_RELEASE;
        host.snapshot_every = self.settings.snapshot_every_entries;
        host.min_free_bytes = self.settings.min_free_bytes;
        host
    }
}

/// How a node finds the other nodes of its cluster, and is found by them.
#[derive(Debug, Clone)]
pub struct PeerConfig {
    /// Address where it listens for them; port 0 takes a free one.
    pub addr: SocketAddr,
    /// `host:port` where they reach it; `None`: the address where it listens.
    pub advertise: Option<String>,
    /// Failure domain; empty: none.
    pub zone: String,
    /// With a new data directory: the cluster to join. `None`: form one.
    pub join: Option<Join>,
    /// Connects to other nodes without TLS.
    pub plaintext: bool,
}

impl Default for PeerConfig {
    /// On a free port of this machine, in a cluster of its own.
    fn default() -> Self {
        Self {
            addr: (Ipv4Addr::LOCALHOST, 0).into(),
            advertise: None,
            zone: String::new(),
            join: None,
            plaintext: false,
        }
    }
}
