//! What admission has let in, delayed and refused.

use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

use super::{DurationHistogram, registrar::Registrar};
use crate::rpc::Pool;

/// Why a call was refused or a stream was ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShedReason {
    Overload,
    Full,
    Share,
    Stalled,
}

/// The label of each [`ShedReason`], by its number.
const REASONS: [&str; 4] = ["overload", "full", "share", "stalled"];

type ByPool<M> = Family<[(&'static str, &'static str); 2], M>;

#[derive(Debug)]
pub(crate) struct WorkMetrics {
    /// By the pool's number.
    pools: Vec<PoolMetrics>,
    pub(crate) turn_wait: DurationHistogram,
    pub(crate) piece: DurationHistogram,
}

/// The metrics of one pool. Clones share their values.
#[derive(Debug, Clone)]
pub(crate) struct PoolMetrics {
    pub(crate) taken: Gauge,
    pub(crate) waiting: Gauge,
    pub(crate) wait: DurationHistogram,
    shed: [Counter; REASONS.len()],
}

impl WorkMetrics {
    pub(super) fn register(registrar: &mut Registrar) -> Self {
        let taken: ByPool<Gauge> = registrar.add("work_taken", "places", "Permits in use, by class and pool");
        let waiting: ByPool<Gauge> =
            registrar.add("work_waiting", "calls", "Calls that are waiting for a permit or a CPU, by class and pool");
        let help =
            "How long calls waited for a permit, by class and pool. For slates and scores it is the wait for a CPU";
        let wait: ByPool<DurationHistogram> = registrar.add("work_wait", "seconds", help);
        let help = "Calls that were refused or ended, by class, pool and reason. The reasons are `overload` of the \
                    node, a `full` pool, a caller that has its `share`, and a `stalled` stream";
        let shed: Family<[(&'static str, &'static str); 3], Counter> = registrar.add("work_shed", "calls", help);
        let of_pool = |pool: &Pool| {
            let labels = [("class", pool.class().name()), ("pool", pool.name())];
            PoolMetrics {
                taken: taken.get_or_create(&labels).clone(),
                waiting: waiting.get_or_create(&labels).clone(),
                wait: wait.get_or_create(&labels).clone(),
                shed: REASONS.map(|reason| shed.get_or_create(&[labels[0], labels[1], ("reason", reason)]).clone()),
            }
        };
        let turn_wait = "How long a piece of bulk work waited for its turn while slates were waiting";
        let piece = "How long a piece of bulk work ran while slates were waiting";
        Self {
            pools: Pool::ALL.iter().map(of_pool).collect(),
            turn_wait: registrar.add("bulk_turn_wait", "seconds", turn_wait),
            piece: registrar.add("bulk_piece", "seconds", piece),
        }
    }

    pub(crate) fn of(&self, pool: Pool) -> &PoolMetrics {
        &self.pools[pool as usize]
    }
}

impl PoolMetrics {
    pub(crate) fn shed(&self, reason: ShedReason) {
        self.shed[reason as usize].inc();
    }

    /// The calls that were refused because the node or the pool had no room, whoever made them.
    pub(super) fn refused(&self) -> u64 {
        self.shed[ShedReason::Overload as usize].get() + self.shed[ShedReason::Full as usize].get()
    }
}
