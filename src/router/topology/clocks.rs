//! Reads the clocks of the other nodes that can hold shards, for this node to compare its own with.
//!
//! The answers of the exchange have such readings. Only a node that has not answered there lately gets a call of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_base::clock::ClockReading;
use andante_cluster::NodeId;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Duration, Instant, sleep};

use super::Topology;

/// Clocks are read this often: a few times before a reading expires.
const CLOCKS_EVERY: Duration = Duration::from_secs(2);
/// A new node reads them this often, because its bookings wait for the verified time.
const FIRST_CLOCKS_EVERY: Duration = Duration::from_millis(200);

/// What other nodes have said about the verified time since the previous round.
#[derive(Default)]
pub(super) struct ClockReadings(Mutex<BTreeMap<NodeId, ClockReading>>);

impl Topology {
    /// Records the clock in another node's answer to a call that was sent at this monotonic time.
    pub(crate) fn note_clock(&self, node: NodeId, wall_ms: u64, verified_ms: u64, sent_ms: u64) {
        self.clock.record_reading(node, wall_ms, sent_ms);
        self.clock_readings.0.lock().insert(node, reading(Some(verified_ms)));
    }
}

/// Runs until the task is aborted. It also drops what is kept for nodes that have left.
pub(super) async fn follow_clocks(topology: Arc<Topology>) {
    loop {
        let directory = topology.host.directory().borrow().clone();
        topology.links.forget(|node| directory.has_forgotten(node));
        topology.watchers.forget_silent();
        let others: BTreeSet<_> = directory.nodes.keys().copied().filter(|node| *node != topology.me).collect();
        topology.clock.set_others(&others);
        let unverified_ms = topology.clock.unverified_ms();
        let received = std::mem::take(&mut *topology.clock_readings.0.lock());
        let ask = async |node: NodeId| match received.get(&node) {
            Some(reading) => *reading,
            None => read_clock(&topology, node).await,
        };
        let clock_readings = join_all(others.into_iter().map(ask).collect::<Vec<_>>()).await;
        topology.clock.learn_verified(&clock_readings);
        if topology.clock.unverified_ms() < unverified_ms {
            // Campaigns may be due for purging now.
            topology.shards.iter().for_each(|shard| shard.mark_due_dirty());
        }
        sleep(if topology.clock.verified_ms().is_some() { CLOCKS_EVERY } else { FIRST_CLOCKS_EVERY }).await;
    }
}

async fn read_clock(topology: &Topology, node: NodeId) -> ClockReading {
    let sent_ms = topology.clock.monotonic_ms();
    let Ok(vitals) = topology.links.vitals(node, Instant::now() + CLOCKS_EVERY).await else {
        return ClockReading::Silent;
    };
    topology.clock.record_reading(node, vitals.wall_ms, sent_ms);
    reading(vitals.verified_ms)
}

fn reading(verified_ms: Option<u64>) -> ClockReading {
    match verified_ms {
        None | Some(0) => ClockReading::New,
        Some(verified_ms) => ClockReading::Verified(verified_ms),
    }
}
