//! Holds the outcomes that nobody is waiting for, and sends them to their leaders together. [`patience`] has the times.
//!
//! The questions for all shards of a leader are asked at the same moment, so they share one message of the link.

use std::{collections::BTreeMap, sync::Arc};

use andante_actor::shard::{
    Batch, Job, SettleResult,
    patience::{self, Urgency},
};
use andante_base::clock::NodeClock;
use andante_campaign::proto::Outcome;
use andante_cluster::{ShardId, env::queue_capacity};
use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Duration, Instant, sleep_until},
};

use super::settler::Settler;

/// This many outcomes leave at once. They fill their entries, and their callers may be able to send more.
const ENOUGH_OUTCOMES: usize = 4_096;
/// Posts are dropped while this many outcomes have no result yet. Admission bounds those of reports.
const UNSETTLED_MAX: usize = 262_144;
/// How long the node tries to settle an outcome that has no caller. Otherwise the token's first report or its expiry does
/// the same.
const POST_TIMEOUT: Duration = Duration::from_secs(30);

/// The patient outcomes of one node.
pub(crate) struct Collector {
    clock: Arc<NodeClock>,
    state: Mutex<State>,
    /// Wakes the sending task when the held outcomes get a new time to be sent.
    rescheduled: Notify,
}

#[derive(Default)]
struct State {
    held: Option<Held>,
    /// The outcomes that are on their way to a log.
    in_flight: usize,
}

/// The outcomes that leave together.
struct Held {
    jobs: BTreeMap<ShardId, Vec<Job>>,
    outcomes: usize,
    departure: Instant,
    /// Whether they may also wait on their leaders.
    urgency: Urgency,
}

impl Held {
    fn hurry(&mut self) {
        self.departure = Instant::now();
        self.urgency = Urgency::Immediate;
    }
}

impl Collector {
    pub(crate) fn new(clock: Arc<NodeClock>) -> Arc<Self> {
        Arc::new(Self { clock, state: Mutex::default(), rescheduled: Notify::new() })
    }

    /// Holds outcomes of authenticated tokens of one shard. They are settled even if the result is dropped.
    pub(crate) fn hold(
        &self,
        shard: ShardId,
        outcomes: Vec<Outcome>,
        deadline: Instant,
    ) -> impl Future<Output = SettleResult> + use<> {
        let (job, result) = Job::new(outcomes, deadline);
        let mut state = self.state.lock();
        let held = state.held.get_or_insert_with(|| {
            self.rescheduled.notify_one();
            let departure = patience::next_departure(self.clock.now_ms());
            Held { jobs: BTreeMap::new(), outcomes: 0, departure, urgency: Urgency::Patient }
        });
        held.outcomes += job.size();
        held.jobs.entry(shard).or_default().push(job);
        if held.urgency == Urgency::Patient && held.outcomes >= queue_capacity(ENOUGH_OUTCOMES) {
            held.hurry();
            self.rescheduled.notify_one();
        }
        result
    }

    /// Holds an outcome that has no caller, unless too many are unsettled.
    pub(crate) fn post(&self, shard: ShardId, outcome: Outcome) {
        let has_room = self.state.lock().in_flight < UNSETTLED_MAX;
        if has_room {
            drop(self.hold(shard, vec![outcome], Instant::now() + POST_TIMEOUT));
        }
    }

    /// Ends the wait of the outcomes that are held now.
    pub(crate) fn flush(&self) {
        if let Some(held) = &mut self.state.lock().held {
            held.hurry();
            self.rescheduled.notify_one();
        }
    }

    /// Whether every outcome has its result.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.held.is_none() && state.in_flight == 0
    }

    /// Sends the outcomes when they are due, until the task is aborted.
    pub(crate) async fn run(self: Arc<Self>, settler: Arc<Settler>) {
        let mut sending = FuturesUnordered::new();
        loop {
            let departure = self.state.lock().held.as_ref().map(|held| held.departure);
            tokio::select! {
                biased;
                () = sleep_until(departure.unwrap_or_else(Instant::now)), if departure.is_some() => {
                    let batches = self.depart();
                    sending.extend(batches.into_iter().map(|(shard, batch, urgency)| send(&settler, shard, batch, urgency)));
                }
                Some(outcomes) = sending.next() => self.state.lock().in_flight -= outcomes,
                () = self.rescheduled.notified() => {}
            }
        }
    }

    /// Takes the held outcomes, as batches with their shards and their urgency.
    fn depart(&self) -> Vec<(ShardId, Batch, Urgency)> {
        let mut state = self.state.lock();
        let Some(Held { jobs, urgency, .. }) = state.held.take() else { return Vec::new() };
        let mut batches = Vec::new();
        for (shard, jobs) in jobs {
            for batch in Batch::divide(jobs) {
                state.in_flight += batch.size();
                batches.push((shard, batch, urgency));
            }
        }
        batches
    }
}

/// Settles a batch, and returns the number of its outcomes.
async fn send(settler: &Settler, shard: ShardId, batch: Batch, urgency: Urgency) -> usize {
    let size = batch.size();
    if let Some(deadline) = batch.deadline() {
        let result = settler.settle(shard, batch.outcomes(), urgency, deadline).await;
        batch.reply(result);
    }
    size
}

#[cfg(test)]
mod tests {
    use andante_base::settings::{ClusterSettings, SettingsInForce, VersionedSettings};
    use andante_cluster::env::SystemClock;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn outcomes_leave_at_once_after_a_flush_or_when_there_are_enough_and_posts_are_bounded() {
        let settings = SettingsInForce::new(VersionedSettings { settings: ClusterSettings::default(), revision: 1 });
        let collector = Collector::new(Arc::new(NodeClock::new(Arc::new(SystemClock::default()), settings)));
        let post = |count| (0..count).for_each(|at| collector.post(ShardId(at as u32 % 2), Outcome::default()));
        for (count, flushes, waits) in
            [(ENOUGH_OUTCOMES - 1, false, true), (ENOUGH_OUTCOMES, false, false), (1, true, false)]
        {
            post(count);
            if flushes {
                collector.flush();
            }
            let departure = collector.state.lock().held.as_ref().unwrap().departure;
            assert_eq!(departure > Instant::now(), waits, "{count} {flushes}");
            let batches = collector.depart();
            assert!(batches.iter().all(|(_, _, urgency)| (*urgency == Urgency::Patient) == waits));
            assert_eq!(batches.iter().map(|(_, batch, _)| batch.size()).sum::<usize>(), count);
        }
        collector.state.lock().in_flight = UNSETTLED_MAX;
        post(1);
        assert!(collector.depart().is_empty());
    }
}
