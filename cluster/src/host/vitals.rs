//! Measures this node's [`Vitals`], and judges it and its peers by theirs.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{Host, shared::Shared, standing::Standing, vitals_table::Known};
use crate::{
    NodeId, ShardId,
    placement::fitness::{self, SyncTimes, Unfit, Vitals},
};

const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// Memory is short from this share of the limit on, in percent. The rest is needed for snapshots and for a start.
const MEMORY_SHORT_PERCENT: u64 = 85;

/// What keeps a node from taking more campaigns or tracks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// This node's disk is nearly full.
    Disk,
    /// This node or another one is near its memory limit. Every node holds all campaigns.
    Memory(NodeId),
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk => f.write_str("the node's disk is nearly full. Add space"),
            Self::Memory(node) => {
                write!(
                    f,
                    "node {node} uses more than {MEMORY_SHORT_PERCENT} % of its memory limit. Give it more memory"
                )
            }
        }
    }
}

impl Shared {
    /// Why a node is unfit to lead. Nothing is known against a node without a link.
    pub(super) fn unfit(&self, node: NodeId) -> Option<Unfit> {
        let others = self.vitals_beside(node);
        let all = self.vitals.0.read();
        let has_other_data = all.values().flat_map(|known| &known.differing).any(|(damaged, _)| *damaged == node);
        let own = all.get(&node).map(Known::lasting).unwrap_or_default();
        fitness::unfit(&Vitals { has_other_data, ..own }, &others)
    }

    /// The vitals of the other nodes that can hold shards.
    fn vitals_beside(&self, node: NodeId) -> Vec<Vitals> {
        let directory = self.directory.borrow().clone();
        let all = self.vitals.0.read();
        let others = all.iter().filter(|(other, _)| **other != node && directory.nodes.contains_key(other));
        others.map(|(_, known)| known.vitals).collect()
    }

    /// How much longer than usual a replicated write may take, because of the slowest disk.
    pub(super) fn write_allowance(&self) -> Duration {
        let slowest = self.vitals.0.read().values().map(|known| known.vitals.sync).max();
        fitness::write_allowance(slowest.unwrap_or_default())
    }
}

impl Host {
    /// Why this node is unfit to lead.
    pub fn unfit(&self) -> Option<Unfit> {
        self.shared.unfit(self.shared.node_id)
    }

    /// Whether clients should use other nodes, because this one is cut off or its link keeps failing.
    pub fn is_out_of_service(&self) -> bool {
        let Shared { node_id, standing, .. } = &**self.shared;
        match standing.get() {
            Standing::CutOff => true,
            Standing::MajorityLost => false,
            Standing::WithMajority => {
                standing.is_failing() && fitness::should_leave_service(&self.shared.vitals_beside(*node_id))
            }
        }
    }

    /// How long a sync of this node's log takes. It is zero until there have been a few.
    pub fn sync_time(&self) -> Duration {
        self.shared.vitals.sync_time(self.shared.node_id)
    }

    /// Whether this node is near its memory limit.
    pub fn is_memory_short(&self) -> bool {
        self.shared.vitals.0.read().get(&self.shared.node_id).is_some_and(|known| known.is_memory_short)
    }

    /// Why this node refuses new campaigns and tracks. A serve-only node that is short of memory refuses only its own.
    pub fn shortage(&self) -> Option<Shortage> {
        let Shared { node_id, directory, vitals, .. } = &**self.shared;
        let directory = directory.borrow().clone();
        let all = vitals.0.read();
        let counts = |node: &NodeId| node == node_id || directory.nodes.contains_key(node);
        let short = all.iter().find(|(node, known)| known.is_memory_short && counts(node));
        self.disk_low().then_some(Shortage::Disk).or(short.map(|(node, _)| Shortage::Memory(*node)))
    }

    /// While this is set, a decommission waits before it removes this node.
    pub fn delay_removal(&self, delays: bool) {
        self.shared.vitals.change(self.shared.node_id, |known| known.delays_removal = delays);
        self.shared.peers.notify_leads();
    }

    /// The replicas that any node has marked, because they differ from their majority.
    pub fn differing(&self) -> BTreeSet<(NodeId, ShardId)> {
        let all = self.shared.vitals.0.read();
        let marked = all.values().flat_map(|known| &known.differing);
        marked.filter_map(|(node, group)| Some((*node, group.shard()?))).collect()
    }

    /// Replaces this node's marks, and tells all nodes. The nodes with these replicas are unfit from now on.
    pub fn set_differing(&self, replicas: &BTreeSet<(NodeId, ShardId)>) {
        let differing = replicas.iter().map(|(node, shard)| (*node, shard.group())).collect();
        let mut is_changed = false;
        self.shared.vitals.change(self.shared.node_id, |known| {
            is_changed = known.differing != differing;
            known.differing = differing;
        });
        if is_changed {
            self.shared.peers.notify_leads();
        }
    }
}

/// Runs for ever.
pub(super) async fn measure(shared: Arc<Shared>) {
    let mut times = SyncTimes::default();
    let mut before = shared.log.stats();
    let mut logged = None;
    // Since when a write has been waiting without any sync ending.
    let mut waiting_since: Option<Instant> = None;
    loop {
        let stats = shared.log.stats();
        let syncs = stats.syncs - before.syncs;
        let micros = stats.sync_micros - before.sync_micros;
        let is_waiting = shared.groups.all().iter().any(|group| group.log.is_writing());
        waiting_since = waiting_since.filter(|_| syncs == 0 && is_waiting);
        times.add(syncs, micros, waiting_since.map_or(Duration::ZERO, |since| since.elapsed()));
        (before, waiting_since) = (stats, waiting_since.or(is_waiting.then(Instant::now)));

        let clock = &shared.env.clock;
        let is_short = |limit_bytes: u64| clock.memory_bytes() >= limit_bytes / 100 * MEMORY_SHORT_PERCENT;
        let is_memory_short = clock.memory_limit_bytes().is_some_and(is_short);
        let vitals = Vitals {
            sync: times.get(),
            is_disk_full: shared.disk.is_full(),
            has_failing_link: shared.standing.is_failing(),
            has_other_data: false,
        };
        shared.vitals.change(shared.node_id, |known| known.set(vitals, is_memory_short));
        let unfit = shared.unfit(shared.node_id);
        match (std::mem::replace(&mut logged, unfit), unfit) {
            (before, now) if before == now => {}
            (_, Some(why)) => tracing::warn!("this node hands over its shards, because {why}"),
            (_, None) => tracing::info!("this node is fit to lead again"),
        }
        sleep(MEASURE_EVERY).await;
    }
}
