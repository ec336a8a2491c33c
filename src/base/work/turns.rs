//! The turn that pieces of bulk work take while scores arrive.
//!
//! Only one piece runs at a time, and a pause follows that is proportional to its length. A piece first queues in the
//! lane of its tenant, and only the first of each lane queues for the turn. Tenants thus alternate, however many calls
//! each of them has.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use andante_cluster::{NodeId, env::queue_capacity};
use tokio::{
    sync::{Mutex, MutexGuard, Semaphore},
    time::{Duration, Instant, sleep_until},
};

use super::Tenant;

/// While scores arrive, bulk work runs for this long, and then yields at its next checkpoint.
pub(super) const PIECE: Duration = Duration::from_micros(200);
/// A timer can be late by this time, which the following pieces make up for.
const TIMER_SLACK: Duration = Duration::from_millis(1);
/// The longest pause. A piece may seem long only because the system has run another thread meanwhile.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Bulk work gets at least this part of the node's cores, and at least [`SHARE_MIN`] of one core.
const SHARE_OF_CORES_MIN: f64 = 0.05;
const SHARE_MIN: f64 = 0.1;
/// Bulk work leaves the other work this multiple of the CPU time that it uses, so that its bursts find a free core.
const HEADROOM: f64 = 3.0;
/// The reads that one tenant has in flight to one other node. Further ones wait.
const READS_IN_FLIGHT: usize = 32;

/// The share of one core that bulk work gets, if the other work keeps `used` of the node's `cores` busy.
pub(super) fn share(cores: f64, used: f64) -> f64 {
    let spare = (cores - 1.0).max(0.5) - HEADROOM * used;
    spare.max(SHARE_OF_CORES_MIN * cores).clamp(SHARE_MIN, 1.0)
}

/// Where the calls of one tenant queue.
pub(super) struct Lane {
    first: Mutex<()>,
    reads: parking_lot::Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
}

impl Lane {
    /// The permits for reads from this node.
    pub(super) fn reads(&self, node: NodeId) -> Arc<Semaphore> {
        let new = || Arc::new(Semaphore::new(queue_capacity(READS_IN_FLIGHT)));
        let mut reads = self.reads.lock();
        // Permits and waiters hold a reference. Without this, nodes that have left would stay.
        reads.retain(|other, permits| *other == node || Arc::strong_count(permits) > 1);
        Arc::clone(reads.entry(node).or_insert_with(new))
    }
}

pub(super) struct Turns {
    lanes: parking_lot::Mutex<BTreeMap<Tenant, Weak<Lane>>>,
    /// The time at which the pause after the last piece ends.
    free_at: Mutex<Instant>,
    /// The bits of the latest result of [`share`].
    share: AtomicU64,
}

/// The right to run one piece.
pub(super) struct Turn<'a> {
    free_at: MutexGuard<'a, Instant>,
    share: f64,
    _first: MutexGuard<'a, ()>,
}

impl Turns {
    pub(super) fn new() -> Self {
        let free_at = Mutex::new(Instant::now());
        let share = AtomicU64::new(SHARE_MIN.to_bits());
        Self { lanes: parking_lot::Mutex::default(), free_at, share }
    }

    pub(super) fn set_share(&self, share: f64) {
        self.share.store(share.to_bits(), Relaxed);
    }

    /// A tenant's lane. It exists as long as one of the tenant's calls holds it.
    pub(super) fn lane(&self, tenant: Tenant) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        lanes.get(&tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            lanes.retain(|_, lane| lane.strong_count() > 0);
            let lane = Arc::new(Lane { first: Mutex::new(()), reads: parking_lot::Mutex::default() });
            lanes.insert(tenant, Arc::downgrade(&lane));
            lane
        })
    }

    pub(super) async fn take<'a>(&'a self, lane: &'a Lane) -> Turn<'a> {
        let first = lane.first.lock().await;
        let free_at = self.free_at.lock().await;
        if *free_at > Instant::now() {
            sleep_until(*free_at).await;
        }
        Turn { free_at, share: f64::from_bits(self.share.load(Relaxed)), _first: first }
    }
}

impl Turn<'_> {
    /// Passes the turn on after a piece that began at this time and had this cost.
    pub(super) fn end(mut self, begun: Instant, cost: Duration) {
        let from = begun.checked_sub(TIMER_SLACK).unwrap_or(begun).max(*self.free_at);
        *self.free_at = from + cost.div_f64(self.share).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_bulk_work_falls_with_the_load_but_never_to_nothing() {
        for (cores, used, expected) in [
            (1.0, 0.0, 0.5),
            (1.0, 1.0, 0.1),
            (2.0, 0.0, 1.0),
            (2.0, 0.1, 0.7),
            (2.0, 0.5, 0.1),
            (8.0, 2.0, 1.0),
            (8.0, 8.0, 0.4),
        ] {
            assert!((share(cores, used) - expected).abs() < 1e-9, "{used} of {cores}: {}", share(cores, used));
        }
    }
}
