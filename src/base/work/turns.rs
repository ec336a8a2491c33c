//! The turn that pieces of bulk work take while slates wait.
//!
//! Only one piece runs at a time, and a pause follows that is proportional to its length. A piece first queues in the
//! lane of its tenant, and only the first of each lane queues for the turn. Tenants thus alternate, however many calls
//! each of them has.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use andante_cluster::{NodeId, env::queue_capacity};
use tokio::{
    sync::{Mutex, MutexGuard, Semaphore},
    time::{Duration, Instant, sleep_until},
};

use super::Tenant;

/// While slates wait, bulk work runs for this long, and then yields at its next checkpoint.
pub(super) const PIECE: Duration = Duration::from_micros(200);
/// A timer can be late by this time, which the following pieces make up for.
const TIMER_SLACK: Duration = Duration::from_millis(1);
/// The longest pause. A piece may seem long only because the system has run another thread meanwhile.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The next piece begins this multiple of a piece's length after it, so bulk work gets a tenth of one core.
const PERIOD: u32 = 10;
/// The reads that one tenant has in flight to one other node. Further ones wait.
const READS_IN_FLIGHT: usize = 32;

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
}

/// The right to run one piece.
pub(super) struct Turn<'a> {
    free_at: MutexGuard<'a, Instant>,
    _first: MutexGuard<'a, ()>,
}

impl Turns {
    pub(super) fn new() -> Self {
        Self { lanes: parking_lot::Mutex::default(), free_at: Mutex::new(Instant::now()) }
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
        Turn { free_at, _first: first }
    }
}

impl Turn<'_> {
    /// Passes the turn on after a piece that began at this time and had this cost.
    pub(super) fn end(mut self, begun: Instant, cost: Duration) {
        let from = begun.checked_sub(TIMER_SLACK).unwrap_or(begun).max(*self.free_at);
        *self.free_at = from + (PERIOD * cost).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pieces_get_a_tenth_of_the_time() {
        let turns = Turns::new();
        let lane = turns.lane(Tenant::OPERATOR);
        let begun = Instant::now();
        for _ in 0..1_001 {
            turns.take(&lane).await.end(Instant::now(), PIECE);
        }
        assert_eq!(begun.elapsed(), 10 * 1_000 * PIECE);
    }
}
