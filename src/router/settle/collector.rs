//! Holds the outcomes of patient reports, and sends them to their leaders together. A report is *patient* if its caller
//! accepts a short delay, so that many outcomes can share one log entry. [`batching`] says how long they are held.
//!
//! The outcomes for all shards of one leader leave at the same moment, so they share one message between the nodes.

use std::{collections::BTreeMap, sync::Arc};

use andante_actor::shard::{
    Batch, Job, SettleResult,
    batching::{self, Urgency},
};
use andante_base::clock::NodeClock;
use andante_campaign::proto::Outcome;
use andante_cluster::{NodeId, ShardId, env::queue_capacity};
use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Duration, Instant, sleep_until},
};

use super::settler::Settler;

/// Once this many outcomes are held, they leave without further waiting, because they already fill their log entries.
const ENOUGH_OUTCOMES: usize = 4_096;
/// While this many sent outcomes have no result yet, [`Collector::post`] drops further ones. The outcomes of reports need no
/// such limit here, because admission already limits them.
const UNSETTLED_MAX: usize = 262_144;
/// How long the node tries to settle an outcome that has no caller. If that fails, the token's money is freed later, by
/// its first report or its expiry.
const POST_TIMEOUT: Duration = Duration::from_secs(30);

/// Holds the outcomes that may wait on one node, until they are due to be sent.
pub(crate) struct Collector {
    clock: Arc<NodeClock>,
    state: Mutex<State>,
    /// Wakes the sending task when the held outcomes get a new time to be sent.
    rescheduled: Notify,
}

#[derive(Default)]
struct State {
    /// The outcomes that wait, by the leader of their shards.
    held: BTreeMap<NodeId, Held>,
    /// The number of the outcomes that wait.
    outcomes: usize,
    /// The number of outcomes that were sent and have no result yet.
    in_flight: usize,
    /// Whether the sending task has ended, so that no outcome would ever leave.
    is_stopped: bool,
}

/// The outcomes for one leader, which leave together.
struct Held {
    jobs: BTreeMap<ShardId, Vec<Job>>,
    departure: Instant,
    /// Whether the leader may also delay them, to write them together with those of other nodes.
    urgency: Urgency,
}

/// A batch whose wait is over.
struct Departure {
    shard: ShardId,
    batch: Batch,
    urgency: Urgency,
}

impl State {
    /// Makes all held outcomes due now, and tells their leaders not to delay them either.
    fn hurry(&mut self) {
        for held in self.held.values_mut() {
            held.departure = Instant::now();
            held.urgency = Urgency::Immediate;
        }
    }
}

impl Collector {
    pub(crate) fn new(clock: Arc<NodeClock>) -> Arc<Self> {
        Arc::new(Self { clock, state: Mutex::default(), rescheduled: Notify::new() })
    }

    /// Queues authenticated outcomes of one shard until the next departure to their leader, and returns their future result.
    /// They are settled even if the caller drops that future. `leader` only selects the time of the departure, so it may be
    /// outdated or unknown.
    pub(crate) fn hold(
        &self,
        shard: ShardId,
        leader: Option<NodeId>,
        outcomes: Vec<Outcome>,
        deadline: Instant,
    ) -> impl Future<Output = SettleResult> + use<> {
        let (job, result) = Job::new(outcomes, deadline);
        let mut state = self.state.lock();
        if state.is_stopped {
            // Dropping the job makes its result unknown at once.
            return result;
        }
        state.outcomes += job.size();
        let leader = leader.unwrap_or_default();
        let held = state.held.entry(leader).or_insert_with(|| {
            self.rescheduled.notify_one();
            let departure = batching::next_departure(leader, self.clock.now_ms());
            Held { jobs: BTreeMap::new(), departure, urgency: Urgency::Batched }
        });
        held.jobs.entry(shard).or_default().push(job);
        if held.urgency == Urgency::Batched && state.outcomes >= queue_capacity(ENOUGH_OUTCOMES) {
            state.hurry();
            self.rescheduled.notify_one();
        }
        result
    }

    /// Queues an outcome whose result nobody waits for. The outcome is dropped if [`UNSETTLED_MAX`] others are in flight.
    pub(crate) fn post(&self, shard: ShardId, leader: Option<NodeId>, outcome: Outcome) {
        let has_room = self.state.lock().in_flight < UNSETTLED_MAX;
        if has_room {
            drop(self.hold(shard, leader, vec![outcome], Instant::now() + POST_TIMEOUT));
        }
    }

    /// Makes all held outcomes due at once, so that the sending task sends them without further delay.
    pub(crate) fn flush(&self) {
        let mut state = self.state.lock();
        if !state.held.is_empty() {
            state.hurry();
            self.rescheduled.notify_one();
        }
    }

    /// Answers the held outcomes, and all later ones, as unknown. Their callers can then retry at another node instead of
    /// waiting for their deadlines.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        state.held.clear();
        state.outcomes = 0;
    }

    /// Whether every outcome has its result.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.held.is_empty() && state.in_flight == 0
    }

    /// Sends the outcomes when they are due, until the task is aborted.
    pub(crate) async fn run(self: Arc<Self>, settler: Arc<Settler>) {
        let mut sending = FuturesUnordered::new();
        loop {
            let departure = self.state.lock().held.values().map(|held| held.departure).min();
            tokio::select! {
                biased;
                () = sleep_until(departure.unwrap_or_else(Instant::now)), if departure.is_some() => {
                    for departure in self.depart(Instant::now()) {
                        sending.push(send(&settler, departure));
                    }
                }
                Some(outcomes) = sending.next() => self.state.lock().in_flight -= outcomes,
                () = self.rescheduled.notified() => {}
            }
        }
    }

    /// Removes the held outcomes that are due by `now`, counts them as in flight, and returns them in batches by shard.
    fn depart(&self, now: Instant) -> Vec<Departure> {
        let State { held, outcomes, in_flight, .. } = &mut *self.state.lock();
        let mut batches = Vec::new();
        for (_, Held { jobs, urgency, .. }) in held.extract_if(.., |_, held| held.departure <= now) {
            for (shard, jobs) in jobs {
                *outcomes -= jobs.iter().map(Job::size).sum::<usize>();
                for batch in Batch::divide(jobs) {
                    *in_flight += batch.size();
                    batches.push(Departure { shard, batch, urgency });
                }
            }
        }
        batches
    }
}

/// Settles a batch and answers its callers. Returns the number of its outcomes, which are then no longer in flight.
async fn send(settler: &Settler, departure: Departure) -> usize {
    let Departure { shard, batch, urgency } = departure;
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

    fn collector() -> Arc<Collector> {
        let settings = SettingsInForce::new(VersionedSettings { settings: ClusterSettings::default(), revision: 1 });
        Collector::new(Arc::new(NodeClock::new(Arc::new(SystemClock::default()), settings)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_collector_lets_no_caller_wait_for_its_deadline() {
        let collector = collector();
        let began = Instant::now();
        let hold = || collector.hold(ShardId(0), Some(1), vec![Outcome::default()], began + Duration::from_secs(30));
        let before = hold();
        collector.stop();
        let after = hold();
        assert!(matches!((before.await, after.await), (SettleResult::Unknown, SettleResult::Unknown)));
        assert_eq!(Instant::now(), began);
    }

    #[tokio::test(start_paused = true)]
    async fn outcomes_leave_at_once_after_a_flush_or_when_there_are_enough_and_posts_are_bounded() {
        let collector = collector();
        let latest = Instant::now() + Duration::from_millis(batching::WAIT_MAX_MS);
        let post = |count| {
            (0..count).for_each(|at| collector.post(ShardId(at as u32 % 2), Some(at as NodeId % 2), Outcome::default()))
        };
        for (count, flushes, waits) in
            [(ENOUGH_OUTCOMES - 1, false, true), (ENOUGH_OUTCOMES, false, false), (1, true, false)]
        {
            post(count);
            if flushes {
                collector.flush();
            }
            let mut batches = collector.depart(Instant::now());
            assert_eq!(batches.is_empty(), waits, "{count} {flushes}");
            batches.extend(collector.depart(latest));
            assert!(batches.iter().all(|departure| (departure.urgency == Urgency::Batched) == waits));
            assert_eq!(batches.iter().map(|departure| departure.batch.size()).sum::<usize>(), count);
        }
        collector.state.lock().in_flight = UNSETTLED_MAX;
        post(1);
        assert!(collector.depart(latest).is_empty());
        assert_eq!(collector.state.lock().outcomes, 0);
    }
}
