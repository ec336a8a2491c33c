//! What all parts of a host share.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    answerer::Answerer,
    config::{Balancing, MachineFactory},
    disk::DiskGuard,
    gate::Gate,
    group::leaders::LeaderTable,
    meter::Meter,
    size::Sizes,
    standing::{Standing, StandingCell},
    table::GroupTable,
    vitals_table::VitalsTable,
};
use crate::{
    GroupId, NodeId, ShardId,
    directory::{Directory, NodeInfo},
    env::Env,
    peer::Peers,
    raft::{GroupStores, log::GroupLog, network::Transport, types::Member},
    storage::LogStore,
};

/// What all parts of a host share. Groups and peers hold only parts of it, so that there is no cycle of references.
pub(super) struct Shared {
    pub(super) env: Env,
    pub(super) node_id: NodeId,
    pub(super) member: Member,
    /// Whether this node is serve-only.
    pub(super) serve_only: bool,
    pub(super) snapshot_every: u64,
    pub(super) factory: MachineFactory,
    pub(super) cluster_id: [u8; 16],
    /// Highest feature level of the layer above.
    pub(super) feature_level: u32,
    /// See [`HostConfig::working_level`](super::HostConfig::working_level).
    pub(super) working_level: u32,
    /// The feature level that this node reports to the cluster. It is lower while an upgrade is held.
    pub(super) announced_level: watch::Sender<u32>,
    /// How long a node may be unreachable before its replicas are rebuilt elsewhere, milliseconds; 0: for ever.
    pub(super) heal_after_ms: AtomicU64,
    /// How the operator wants the cluster to be balanced.
    pub(super) balancing: watch::Sender<Balancing>,
    /// The failure domain of this node.
    pub(super) zone: String,
    /// Whether nodes authenticate each other with certificates.
    pub(super) is_secure: bool,
    pub(super) peers: Arc<Peers>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) stores: Arc<GroupStores>,
    pub(super) log: Arc<dyn LogStore>,
    pub(super) gate: Arc<Gate>,
    /// The replicas on this node.
    pub(super) groups: GroupTable,
    /// The logs of the replicas that were found at the start. The list is emptied once they are all in `groups`.
    pub(super) starting_logs: Mutex<Vec<GroupLog>>,
    /// Whether this node reaches a majority.
    pub(super) standing: StandingCell,
    /// The leaders of all groups, with or without a replica here.
    pub(super) leaders: Arc<LeaderTable>,
    /// The load of the shards that this node leads.
    pub(super) meter: Meter,
    /// The sizes of the replicas here.
    pub(super) sizes: Arc<Sizes>,
    /// For each shard, the positions of the dropped rows that no replica had when all of them last answered.
    pub(super) lost_rows: Mutex<BTreeMap<ShardId, Vec<Range<u64>>>>,
    /// Watches the free space of this node's disk.
    pub(super) disk: Arc<DiskGuard>,
    /// What decides whether this node and its peers are fit to lead.
    pub(super) vitals: VitalsTable,
    /// Why the balancer waits, while this node leads the directory.
    pub(super) balancer_waits: Mutex<String>,
    /// Answers requests from the layer above on other nodes.
    pub(super) answerer: OnceLock<Box<dyn Answerer>>,
    /// This node's copy of the directory.
    pub(super) directory: watch::Receiver<Arc<Directory>>,
}

impl Shared {
    /// Whether a node should lead nothing, because it is in maintenance or unfit.
    pub(super) fn yields(&self, directory: &Directory, node: NodeId) -> bool {
        self.unfit(node).is_some() || directory.nodes.get(&node).is_some_and(NodeInfo::is_in_maintenance)
    }

    /// Computes whether this node is connected to a majority of the directory's voters. See [`Standing`].
    pub(super) fn standing_now(&self) -> Standing {
        let voters = self.directory_voters().pop().unwrap_or_default();
        let is_linked = |node: NodeId| node == self.node_id || self.peers.is_linked(node);
        Standing::of(&voters, is_linked, &self.peers.out_of_reach())
    }

    /// The directory's voters, as far as this node knows. There are two sets while they change.
    pub(super) fn directory_voters(&self) -> Vec<BTreeSet<NodeId>> {
        let Some(group) = self.groups.get(GroupId::DIRECTORY) else { return Vec::new() };
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.get_joint_config().clone()
    }

    /// How long a node may be unreachable before its replicas are rebuilt elsewhere; `None`: for ever.
    pub(super) fn heal_after(&self) -> Option<Duration> {
        Some(Duration::from_millis(self.heal_after_ms.load(Ordering::Relaxed))).filter(|after| !after.is_zero())
    }

    pub(super) fn set_heal_after(&self, after: Option<Duration>) {
        self.heal_after_ms.store(after.map_or(0, |after| after.as_millis() as u64), Ordering::Relaxed);
    }
}
