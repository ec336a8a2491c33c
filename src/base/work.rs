//! Admission: decides which calls a node takes on, and when bulk work may use a processor.
//!
//! The table in [`rpc`](crate::rpc) gives each RPC a [`Pool`] of permits, and each pool belongs to a [`Class`].
//!
//! - `permits` shares the permits of a pool among callers, and keeps a reserve for operators.
//! - `job` runs a call in short pieces, and `turns` lets the pieces of bulk work yield to slates.
//! - `load` finds out how long slates wait, and bounds their queue.
//!
//! Under load, a node first slows bulk work down, then refuses new bulk work, and at last refuses the slates that would
//! wait too long. Load never makes it refuse outcomes, single calls, backups or the feed.

mod job;
mod load;
mod permits;
mod turns;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;

pub use self::job::{Job, checkpoint, is_yielding};
pub use self::permits::{Permit, Stalled, Tenant};
use self::{
    load::Load,
    permits::{Limits, Permits},
    turns::Turns,
};
use crate::{
    metrics::{Metrics, ShedReason},
    rpc::{Class, Pool},
    settings::Settings,
};

/// The time before a retry of a call that takes milliseconds.
const SHORT_RETRY: Duration = Duration::from_millis(20);
/// The time before a retry of bulk work.
const BULK_RETRY: Duration = Duration::from_secs(1);

/// The limits of each pool. One owner gets at most half of the permits of a shared pool that are not reserved.
fn limits(pool: Pool, settings: &Settings) -> Limits {
    match pool {
        // Slates that wait for tokens have their own permits, because they must not shut out score requests.
        Pool::Scores | Pool::Claims => Limits::unshared(settings.max_scores_in_flight),
        Pool::Outcomes => Limits::unshared(settings.max_events_in_flight),
        Pool::Calls => Limits::shared(4_096),
        // Each stream holds up to a megabyte for each shard.
        Pool::Feed => Limits::unshared(128),
        Pool::PeerReads => Limits::shared(2_048),
        // The largest report takes some 400 MB.
        Pool::Reports => Limits::shared(8).queued().shed().stalling_at_most(Duration::from_secs(600)),
        // A page of the console makes several queries at once.
        Pool::Queries => Limits::shared(128).queued().shed(),
        // An import cannot queue, because its unread records would use up the window of its connection.
        Pool::Imports => Limits::shared(32).shed(),
        // One owner can have a thousand watches.
        Pool::Watches => Limits::shared(2_400).shed(),
        Pool::Logins => Limits::shared(16).queued(),
        Pool::Pages => Limits::shared(16).queued().shed(),
        // The campaigns of a file take much more memory than its size, and each workbook needs a process of its own.
        Pool::Uploads => Limits::shared(3).queued().shed(),
        // A stalled backup also holds one of the few copies.
        Pool::Backups => Limits::unshared(64).stalling_at_most(Duration::from_secs(120)),
        // Each copy keeps a shard's campaigns of one moment in memory.
        Pool::ShardCopies => Limits::unshared(4),
        Pool::PeerScans => Limits::shared(1_024).shed(),
    }
}

/// Why a call was not admitted. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Scores wait too long for a processor.
    #[error("the node is overloaded, so it refuses further {} for now", .0.holders())]
    Overload(Pool),
    /// The pool has no free permit.
    #[error("the node is handling too many {}, so it refused this call", .0.holders())]
    Full(Pool),
    /// The free permits are kept for other callers.
    #[error("this caller already has its share of the node's {}, so the node refused this call", .0.holders())]
    Share(Pool),
}

impl Refused {
    /// When a retry makes sense.
    pub fn retry_after(self) -> Duration {
        let (Self::Overload(pool) | Self::Full(pool) | Self::Share(pool)) = self;
        if pool.class() == Class::Bulk { BULK_RETRY } else { SHORT_RETRY }
    }
}

/// All work that a node has admitted.
pub struct Workload {
    /// By the pool's number.
    pools: Vec<Arc<Permits>>,
    load: Load,
    turns: Turns,
    metrics: Arc<Metrics>,
}

/// Permits of scores, claims or outcomes. They are free again when this is dropped.
pub struct Counted<'a> {
    taken: &'a Gauge,
    count: i64,
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.taken.dec_by(self.count);
    }
}

/// A slate that waits for a processor. It leaves the queue when this is dropped.
pub struct Queued {
    queued: Gauge,
    since: Instant,
}

impl Queued {
    /// Leaves the queue, and returns how long the slate has waited.
    pub fn leave(self) -> Duration {
        self.since.elapsed()
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.queued.dec();
    }
}

impl Workload {
    /// Creates empty pools with the limits of these settings.
    pub fn new(settings: &Settings, metrics: Arc<Metrics>) -> Arc<Self> {
        let permits = |pool: &Pool| Permits::new(*pool, limits(*pool, settings), metrics.work.of(*pool).clone());
        let pools = Pool::ALL.iter().map(permits).collect();
        Arc::new(Self { pools, load: Load::new(settings), turns: Turns::new(), metrics })
    }

    /// Takes a permit. If the pool has a queue, the caller waits for one for at most `wait_max`.
    ///
    /// # Errors
    /// See [`Refused`].
    pub async fn admit(&self, pool: Pool, tenant: Tenant, wait_max: Duration) -> Result<Permit, Refused> {
        let admitted = self.pools[pool as usize].take(tenant, self.load.is_strained(), wait_max).await;
        admitted.inspect_err(|refused| self.count(*refused))
    }

    /// Takes permits without a lock, or refuses at once. The pools of scores, claims and outcomes use only this.
    pub fn admit_counted(&self, pool: Pool, count: usize) -> Result<Counted<'_>, Refused> {
        let size = i64::from(self.pools[pool as usize].size());
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        let taken = &self.metrics.work.of(pool).taken;
        let add = |before: i64| (count <= size - before).then(|| before + count);
        if taken.inner().try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            self.count(Refused::Full(pool));
            return Err(Refused::Full(pool));
        }
        Ok(Counted { taken, count })
    }

    /// Adds a slate to the queue of the whole node, or refuses it. `backlog` is the time for which its connection has had
    /// unread requests.
    pub fn queue_slate(&self, backlog: Duration) -> Option<Queued> {
        let queued = &self.metrics.work.of(Pool::Scores).waiting;
        if self.load.refuses_arrival(queued.get(), backlog) {
            self.count(Refused::Overload(Pool::Scores));
            return None;
        }
        queued.inc();
        Some(Queued { queued: queued.clone(), since: Instant::now() })
    }

    /// Notes how long a slate has waited in the queue, and says whether to refuse it after all. `timeout` returns the
    /// caller's timeout, which matters only under overload.
    pub fn refuses_after(&self, waited: Duration, timeout: impl FnOnce() -> Option<Duration>) -> bool {
        self.metrics.work.of(Pool::Scores).wait.observe_micros(waited.as_micros() as u64);
        let refuses = self.load.refuses_after(waited, timeout);
        if refuses {
            self.count(Refused::Overload(Pool::Scores));
        }
        refuses
    }

    /// Notes that the node scores for another node.
    pub fn note_score(&self) {
        self.load.note_score();
    }

    /// Whether the node refuses the slates that would wait too long.
    #[inline]
    pub fn is_overloaded(&self) -> bool {
        self.load.is_overloaded.load(Ordering::Relaxed)
    }

    /// The flag behind [`Workload::is_overloaded`].
    pub fn overload_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.load.is_overloaded)
    }

    fn count(&self, refused: Refused) {
        let (pool, reason) = match refused {
            Refused::Overload(pool) => (pool, ShedReason::Overload),
            Refused::Full(pool) => (pool, ShedReason::Full),
            Refused::Share(pool) => (pool, ShedReason::Share),
        };
        self.metrics.work.of(pool).shed(reason);
    }
}

#[cfg(test)]
mod tests {
    use super::{load::State, *};

    pub(super) fn workload() -> Arc<Workload> {
        Workload::new(&Settings::default(), Arc::default())
    }

    pub(super) fn owner(name: &str) -> Tenant {
        Tenant::of_token("token", &[name.to_owned()], false)
    }

    #[test]
    fn waiting_claims_leave_room_for_score_requests() {
        let workload = workload();
        let waiting: Vec<_> = std::iter::from_fn(|| workload.admit_counted(Pool::Claims, 1).ok()).collect();
        assert_eq!(waiting.len(), Settings::default().max_scores_in_flight as usize);
        assert!(workload.admit_counted(Pool::Scores, 1).is_ok());
        let shed = r#"andante_work_shed_calls_total{class="scores",pool="claims",reason="full"} 1"#;
        assert!(workload.metrics.encode().contains(shed));
    }

    #[test]
    fn the_queue_of_slates_has_one_bound_for_all_connections() {
        let workload = workload();
        let queued: Vec<_> = std::iter::from_fn(|| workload.queue_slate(Duration::ZERO)).collect();
        assert_eq!((queued.len(), workload.is_overloaded(), workload.metrics.refused_slates()), (1_024, true, 1));
        drop(queued);
        assert!(workload.queue_slate(Duration::ZERO).is_some());
    }

    #[tokio::test]
    async fn load_sheds_bulk_work_first_and_never_outcomes_backups_or_the_feed() {
        let workload = workload();
        let admit = async |pool, tenant| workload.admit(pool, tenant, Duration::ZERO).await;
        workload.load.set(State { is_strained: true, ..State::default() });
        for pool in [Pool::Reports, Pool::Queries, Pool::Imports, Pool::Watches, Pool::Pages, Pool::PeerScans] {
            let refused = admit(pool, owner("north")).await.err();
            assert_eq!(refused, Some(Refused::Overload(pool)));
            assert_eq!(refused.map(Refused::retry_after), Some(BULK_RETRY));
        }
        assert!(!workload.refuses_after(Duration::from_secs(1), || None));

        workload.load.set(State { is_strained: true, is_overloaded: true, ..State::default() });
        assert!(workload.refuses_after(Duration::from_secs(1), || None));
        assert!(workload.admit_counted(Pool::Outcomes, 1_000).is_ok());
        for pool in [Pool::Calls, Pool::Feed, Pool::Backups, Pool::ShardCopies, Pool::PeerReads] {
            assert!(admit(pool, owner("north")).await.is_ok(), "{pool:?}");
        }
        let _reserved = admit(Pool::Reports, Tenant::OPERATOR).await.expect("operators keep their reserve");
        assert_eq!(admit(Pool::Reports, Tenant::OPERATOR).await.err(), Some(Refused::Overload(Pool::Reports)));
    }

    #[tokio::test]
    async fn no_owner_can_use_up_a_pool_and_all_owners_together_leave_the_reserve() {
        let workload = workload();
        for pool in
            [Pool::Calls, Pool::Reports, Pool::Queries, Pool::Imports, Pool::Watches, Pool::Pages, Pool::Uploads]
        {
            let mut permits = Vec::new();
            let mut shares = Vec::new();
            while shares.last() != Some(&0) {
                let tenant = owner(&format!("label-{}", shares.len()));
                let before = permits.len();
                while let Ok(permit) = workload.admit(pool, tenant, Duration::ZERO).await {
                    permits.push(permit);
                }
                shares.push(permits.len() - before);
            }
            let size = workload.pools[pool as usize].size() as usize;
            assert!(2 * shares[0] <= size && shares[1] > 0, "{pool:?}: {shares:?}");
            assert!(pool != Pool::Watches || shares[0] >= 1_000, "{shares:?}");
            assert!(workload.admit(pool, Tenant::OPERATOR, Duration::ZERO).await.is_ok(), "{pool:?}");
        }
    }
}
