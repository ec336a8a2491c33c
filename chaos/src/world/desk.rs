//! What the simulated people know about the machines, and what they order to be done to them.

use std::{collections::BTreeSet, sync::atomic::AtomicBool, time::Duration};

use andante_cluster::NodeId;
use parking_lot::Mutex;

const POLL_EVERY: Duration = Duration::from_millis(50);

/// Something that no RPC can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Starts a node on a new machine.
    AddNode,
    /// Stops the first node at a moment when it has all data, and keeps it down.
    StopFirstNode,
    /// Loses the disks of all other nodes, and lets the first one go on alone.
    RecoverFirstNode,
    /// Loses all disks, and forms a new cluster on the same machines.
    FormNewCluster,
}

/// What the simulation and the survivors of a disaster tell each other. Times are UTC milliseconds.
#[derive(Debug, Default)]
pub struct DisasterNotes {
    /// Whether the operator has created the campaigns that it needs.
    pub is_prepared: bool,
    /// Whether the backup service has made a backup since then.
    pub has_backup: bool,
    /// Whether the backup service hangs.
    pub is_service_hanging: bool,
    /// Whether the backup service has died.
    pub is_service_dead: bool,
    /// The restore must reach this time.
    pub owed_ms: u64,
    /// When the cluster was lost.
    pub lost_ms: u64,
    /// Whether an empty cluster is ready for the restore.
    pub has_new_cluster: bool,
    /// The restore claims to have everything that was acknowledged before this time.
    pub complete_ms: u64,
}

/// It is shared by the world and all clients.
#[derive(Debug, Default)]
pub struct Desk {
    /// The order that has not been carried out yet.
    pub order: Mutex<Option<Order>>,
    /// Whether a fault waits for the operator.
    pub is_paged: AtomicBool,
    /// The ids of all nodes that still have a machine. They are known only while all machines run.
    pub node_ids: Mutex<Option<BTreeSet<NodeId>>>,
    /// The course of the plan's disaster.
    pub disaster: Mutex<DisasterNotes>,
}

impl Desk {
    /// Gives an order, and waits until it has been carried out.
    pub async fn order(&self, order: Order) {
        *self.order.lock() = Some(order);
        while self.order.lock().is_some() {
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}
