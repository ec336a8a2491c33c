//! Remembers the [`Vitals`] of this node, and those that its peers have sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::RwLock;
use tokio::time::Instant;

use crate::{
    GroupId, NodeId,
    placement::fitness::{SLOW_SYNC, Vitals},
    proto::{DifferingReplica, LeadsNotice},
};

/// A slow disk counts against its node only after this time. By then it is known whether the other disks are slow too.
const SLOW_FOR: Duration = Duration::from_secs(3);

/// What one node knows first-hand.
#[derive(Debug, Clone, Default)]
pub(super) struct Known {
    pub(super) vitals: Vitals,
    slow_since: Option<Instant>,
    pub(super) is_memory_short: bool,
    pub(super) delays_removal: bool,
    /// The replicas that it has found to differ from their majority, on any node.
    pub(super) differing: BTreeSet<(NodeId, GroupId)>,
}

impl Known {
    pub(super) fn set(&mut self, vitals: Vitals, is_memory_short: bool) {
        self.slow_since = (vitals.sync >= SLOW_SYNC).then(|| self.slow_since.unwrap_or_else(Instant::now));
        (self.vitals, self.is_memory_short) = (vitals, is_memory_short);
    }

    /// The vitals by which the node itself is judged.
    pub(super) fn lasting(&self) -> Vitals {
        let is_lasting = self.slow_since.is_some_and(|since| since.elapsed() >= SLOW_FOR);
        Vitals { sync: if is_lasting { self.vitals.sync } else { Duration::ZERO }, ..self.vitals }
    }
}

/// What this node and each of its peers know.
#[derive(Default)]
pub(super) struct VitalsTable(pub(super) RwLock<BTreeMap<NodeId, Known>>);

impl VitalsTable {
    /// Stores what a peer has sent.
    pub(super) fn receive_notice(&self, from: NodeId, notice: &LeadsNotice) {
        let vitals = Vitals {
            sync: Duration::from_micros(notice.sync_micros),
            is_disk_full: notice.disk_full,
            has_failing_link: notice.failing_link,
            has_other_data: false,
        };
        let differing = notice.differing.iter().map(|replica| (replica.node_id, GroupId(replica.group))).collect();
        self.change(from, |known| {
            known.set(vitals, notice.memory_short);
            known.differing = differing;
            known.delays_removal = notice.delays_removal;
        });
    }

    /// Drops what a peer has sent, because its link has broken.
    pub(super) fn forget(&self, node: NodeId) {
        self.0.write().remove(&node);
    }

    /// The part of a notice that tells what this node knows.
    pub(super) fn notice(&self, me: NodeId) -> LeadsNotice {
        let Known { vitals, is_memory_short, delays_removal, differing, .. } =
            self.0.read().get(&me).cloned().unwrap_or_default();
        let replica = |(node_id, group): (NodeId, GroupId)| DifferingReplica { node_id, group: group.0 };
        LeadsNotice {
            sync_micros: vitals.sync.as_micros() as u64,
            disk_full: vitals.is_disk_full,
            failing_link: vitals.has_failing_link,
            memory_short: is_memory_short,
            delays_removal,
            differing: differing.into_iter().map(replica).collect(),
            ..LeadsNotice::default()
        }
    }

    pub(super) fn delaying_removal(&self) -> BTreeSet<NodeId> {
        self.0.read().iter().filter(|(_, known)| known.delays_removal).map(|(node, _)| *node).collect()
    }

    pub(super) fn sync_time(&self, node: NodeId) -> Duration {
        self.0.read().get(&node).map_or(Duration::ZERO, |known| known.vitals.sync)
    }

    /// Whether any node has found that this replica differs from its majority.
    pub(super) fn differs(&self, node: NodeId, group: GroupId) -> bool {
        self.0.read().values().any(|known| known.differing.contains(&(node, group)))
    }

    pub(super) fn change(&self, node: NodeId, change: impl FnOnce(&mut Known)) {
        change(self.0.write().entry(node).or_default());
    }
}
