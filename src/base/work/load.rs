//! Finds out how busy the node is, and bounds the queue of slates.
//!
//! A slate never waits while it is computed, so the number of slates in flight stays low however many requests queue
//! up. The node therefore measures the queue itself. Each slate notes how long it has waited for a processor, and a
//! probe that should run at a certain time notes how late it runs.
//!
//! | state | begins when | effect |
//! |---|---|---|
//! | slates wait | One slate in twenty waits for 2 ms. | Bulk work takes turns. |
//! | strained | Slates wait for an eighth of the default deadline, for 300 ms. | New bulk work is refused. |
//! | overloaded | Slates wait for half of it, for 500 ms, or the queue is full. | The queue is kept short. |
//!
//! An overloaded node adapts the queue's limit, so that slates wait for about a quarter of the default deadline. It
//! refuses the others as they arrive, which is when a refusal costs least.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed},
};

use tokio::{
    runtime::Handle,
    time::{Duration, Instant, sleep_until},
};

use super::Workload;
use crate::{rpc::Pool, settings::Settings};

/// The interval of probes. Each wakes an idle node.
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// Slates no longer count as arriving after this many probes without one.
const QUIET_PROBES: u32 = 10;
/// A slate is delayed if it waits for this time. A busy node's own bursts are shorter.
const DELAY: Duration = Duration::from_millis(2);
/// Slates count as waiting if more than one in `DELAYED_PART` is delayed, and at least `DELAYED_MIN` are.
const DELAYED_PART: u64 = 20;
const DELAYED_MIN: u64 = 3;
/// A wait is slow, long or late if it exceeds this part of the default deadline.
const SLOW_PART: u32 = 8;
const LONG_PART: u32 = 4;
const LATE_PART: u32 = 2;
/// Waits count as slow, long or late if more than this part of the slates has them.
const SLATES_PART: u64 = 4;
/// Waits must stay slow or late for this time. Shorter delays pass by themselves.
const STRAINED_AFTER: Duration = Duration::from_millis(300);
const OVERLOADED_AFTER: Duration = Duration::from_millis(500);
/// Each state lasts for this time after its last sign. Clients that back off test an overloaded node more often.
const STATE_LASTS: Duration = Duration::from_secs(1);
/// The limits of the queue for each core. The longest one holds all requests of a connection.
const QUEUE_MAX: i64 = 1_024;
const QUEUE_AT_OVERLOAD: i64 = 32;
const QUEUE_MIN: i64 = 8;

/// What the slates tell the probe, and what the probe has concluded.
pub(super) struct Load {
    deadline: Duration,
    cores: AtomicI64,
    /// The probes since the last slate.
    quiet_probes: AtomicU32,
    slates_wait: AtomicBool,
    is_strained: AtomicBool,
    pub(super) is_overloaded: Arc<AtomicBool>,
    /// The limit of the queue for each core, while the node is overloaded.
    queue_limit: AtomicI64,
    // These count since the last probe.
    delayed: AtomicU64,
    slow: AtomicU64,
    long: AtomicU64,
    late: AtomicU64,
    refused: AtomicU64,
}

/// The conclusions of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct State {
    pub(super) slates_wait: bool,
    pub(super) is_strained: bool,
    pub(super) is_overloaded: bool,
    pub(super) queue_limit: i64,
}

impl Default for State {
    fn default() -> Self {
        Self { slates_wait: false, is_strained: false, is_overloaded: false, queue_limit: QUEUE_AT_OVERLOAD }
    }
}

impl Load {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            deadline: Duration::from_millis(settings.score_deadline_ms),
            cores: AtomicI64::new(1),
            quiet_probes: AtomicU32::new(QUIET_PROBES),
            slates_wait: AtomicBool::new(false),
            is_strained: AtomicBool::new(false),
            is_overloaded: Arc::default(),
            queue_limit: AtomicI64::new(QUEUE_AT_OVERLOAD),
            delayed: AtomicU64::new(0),
            slow: AtomicU64::new(0),
            long: AtomicU64::new(0),
            late: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    fn scores_arrive(&self) -> bool {
        self.quiet_probes.load(Relaxed) < QUIET_PROBES
    }

    pub(super) fn slates_wait(&self) -> bool {
        self.slates_wait.load(Relaxed)
    }

    pub(super) fn is_strained(&self) -> bool {
        self.is_strained.load(Relaxed)
    }

    pub(super) fn note_score(&self) {
        // Most slates only read, so that the cores need not pass the value around.
        if self.quiet_probes.load(Relaxed) != 0 {
            self.quiet_probes.store(0, Relaxed);
        }
    }

    /// Whether to refuse a slate that arrives while this many are `queued`. Its connection has had unread requests for
    /// the time `backlog`.
    pub(super) fn refuses_arrival(&self, queued: i64, backlog: Duration) -> bool {
        self.note_score();
        let cores = self.cores.load(Relaxed);
        let refuses = if self.is_overloaded.load(Relaxed) {
            queued >= cores * self.queue_limit.load(Relaxed) || backlog > self.deadline / LONG_PART
        } else {
            queued >= cores * QUEUE_MAX
        };
        if refuses {
            self.refused.fetch_add(1, Relaxed);
            // The probe waits behind the full queue, so it would notice the overload too late.
            self.set_overloaded(true);
        }
        refuses
    }

    /// Notes how long a slate has waited in the queue, and returns whether its reply would come too late.
    pub(super) fn refuses_after(&self, waited: Duration, timeout: impl FnOnce() -> Option<Duration>) -> bool {
        let thresholds = [
            (&self.delayed, DELAY),
            (&self.slow, self.deadline / SLOW_PART),
            (&self.long, self.deadline / LONG_PART),
            (&self.late, self.deadline / LATE_PART),
        ];
        for (counter, threshold) in thresholds {
            if waited > threshold {
                counter.fetch_add(1, Relaxed);
            }
        }
        if !self.is_overloaded.load(Relaxed) {
            return false;
        }
        let deadline = timeout().unwrap_or(self.deadline).min(self.deadline);
        let refuses = waited > deadline / LATE_PART;
        if refuses {
            self.refused.fetch_add(1, Relaxed);
        }
        refuses
    }

    pub(super) fn set(&self, state: State) {
        self.slates_wait.store(state.slates_wait, Relaxed);
        match (self.is_strained.swap(state.is_strained, Relaxed), state.is_strained) {
            (false, true) => tracing::info!("slates wait for a CPU, so new bulk work is refused"),
            (true, false) => tracing::info!("new bulk work is accepted again"),
            _ => {}
        }
        self.queue_limit.store(state.queue_limit, Relaxed);
        self.set_overloaded(state.is_overloaded);
    }

    fn set_overloaded(&self, is_overloaded: bool) {
        match (self.is_overloaded.swap(is_overloaded, Relaxed), is_overloaded) {
            (false, true) => {
                tracing::warn!("the node is overloaded, so it refuses the slates that would wait too long")
            }
            (true, false) => tracing::info!("all slates are accepted again"),
            _ => {}
        }
    }

    /// What has happened since the last probe, during which this number of slates left the queue.
    fn sample(&self, probe_delay: Duration, slates: u64) -> Sample {
        let scores_arrive = self.scores_arrive();
        if scores_arrive {
            self.quiet_probes.fetch_add(1, Relaxed);
        }
        let are_many = |counter: &AtomicU64| SLATES_PART * counter.swap(0, Relaxed) > slates;
        let is_probe_late = |part: u32| scores_arrive && probe_delay > self.deadline / part;
        let delayed = self.delayed.swap(0, Relaxed);
        Sample {
            is_delayed: delayed >= DELAYED_MIN && DELAYED_PART * delayed > slates,
            is_slow: are_many(&self.slow) || is_probe_late(SLOW_PART),
            is_long: are_many(&self.long),
            is_late: are_many(&self.late) || is_probe_late(LATE_PART),
            has_refused: self.refused.swap(0, Relaxed) > 0,
        }
    }
}

impl Workload {
    /// Probes the load until the task is aborted. It must run on the runtime that answers slates.
    pub async fn probe(self: Arc<Self>) {
        self.load.cores.store(Handle::current().metrics().num_workers() as i64, Relaxed);
        let waits = &self.metrics.work.of(Pool::Scores).wait;
        let mut judge = Judge::default();
        loop {
            let due = Instant::now() + PROBE_EVERY;
            let slates_before = waits.count();
            sleep_until(due).await;
            let now = Instant::now();
            let delay = now.saturating_duration_since(due);
            self.metrics.queue.observe_micros(delay.as_micros() as u64);
            self.load.set(judge.observe(now, self.load.sample(delay, waits.count() - slates_before)));
        }
    }
}

/// The waits between two probes.
#[derive(Debug, Clone, Copy)]
struct Sample {
    is_delayed: bool,
    is_slow: bool,
    is_long: bool,
    is_late: bool,
    has_refused: bool,
}

/// Decides on the node's state.
#[derive(Debug, Default)]
struct Judge {
    slow_since: Option<Instant>,
    late_since: Option<Instant>,
    waiting_until: Option<Instant>,
    strained_until: Option<Instant>,
    overloaded_until: Option<Instant>,
    latest: State,
}

impl Judge {
    fn observe(&mut self, now: Instant, sample: Sample) -> State {
        let has_lasted = |since: &mut Option<Instant>, holds: bool, time: Duration| {
            *since = holds.then(|| since.unwrap_or(now));
            since.is_some_and(|since| now - since >= time)
        };
        let goes_on = |until: &mut Option<Instant>, has_sign: bool| {
            if has_sign {
                *until = Some(now + STATE_LASTS);
            }
            until.is_some_and(|until| now < until)
        };
        let stays_slow = has_lasted(&mut self.slow_since, sample.is_slow, STRAINED_AFTER);
        let stays_late = has_lasted(&mut self.late_since, sample.is_late, OVERLOADED_AFTER);
        let is_overloaded = goes_on(&mut self.overloaded_until, stays_late || sample.has_refused);
        let is_strained = goes_on(&mut self.strained_until, stays_slow || is_overloaded);
        let slates_wait = goes_on(&mut self.waiting_until, sample.is_delayed || is_strained);

        let limit = self.latest.queue_limit;
        let queue_limit = match (is_overloaded, sample.is_long) {
            (false, _) => QUEUE_AT_OVERLOAD,
            (true, true) => (limit - limit / 4).max(QUEUE_MIN),
            (true, false) => (limit + limit / 4).min(QUEUE_MAX),
        };
        self.latest = State { slates_wait, is_strained, is_overloaded, queue_limit };
        self.latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    fn sample(wait_ms: u64, has_refused: bool) -> Sample {
        let load = Load::new(&Settings::default());
        for _ in 0..100 {
            load.refuses_after(MS(wait_ms), || None);
        }
        Sample { has_refused, ..load.sample(Duration::ZERO, 100) }
    }

    #[test]
    fn only_lasting_delays_count_and_bulk_work_is_held_back_first_and_longest() {
        let start = Instant::now();
        let mut judge = Judge::default();
        for (at_ms, wait_ms, has_refused, expected) in [
            (0, 2, false, [false, false, false]),
            (100, 200, false, [true, false, false]),
            (200, 200, false, [true, false, false]),
            (300, 0, false, [true, false, false]),
            (400, 40, false, [true, false, false]),
            (500, 200, false, [true, false, false]),
            (700, 200, false, [true, true, false]),
            (999, 200, false, [true, true, false]),
            (1_000, 200, false, [true, true, true]),
            // The refusals keep the waits short, which does not end the overload.
            (1_900, 0, true, [true, true, true]),
            (2_899, 0, false, [true, true, true]),
            (2_900, 0, false, [true, true, false]),
            (3_899, 0, false, [true, false, false]),
            (3_900, 0, false, [false, false, false]),
        ] {
            let state = judge.observe(start + MS(at_ms), sample(wait_ms, has_refused));
            assert_eq!([state.slates_wait, state.is_strained, state.is_overloaded], expected, "at {at_ms}");
        }
    }

    #[test]
    fn the_queue_of_an_overloaded_node_settles_at_a_quarter_of_the_deadline() {
        let start = Instant::now();
        for slate_micros in [100, 1_000, 5_000] {
            let mut judge = Judge::default();
            let mut wait_ms = 0;
            for probe in 0..100 {
                let state = judge.observe(start + probe * PROBE_EVERY, sample(wait_ms, true));
                wait_ms = state.queue_limit as u64 * slate_micros / 1_000;
                assert!(probe < 20 || (40..=80).contains(&wait_ms), "{wait_ms} ms with slates of {slate_micros} us");
            }
        }
    }

    #[test]
    fn a_full_queue_begins_an_overload_at_once_and_the_queue_is_then_kept_short() {
        let load = Load::new(&Settings::default());
        assert!(!load.refuses_arrival(QUEUE_MAX - 1, MS(900)));
        assert!(load.refuses_arrival(QUEUE_MAX, MS(0)));
        assert!(load.refuses_arrival(QUEUE_AT_OVERLOAD, MS(0)));
        assert!(!load.refuses_arrival(QUEUE_AT_OVERLOAD - 1, MS(62)));
        assert!(load.refuses_arrival(0, MS(63)));
    }

    #[test]
    fn an_overloaded_node_refuses_the_slates_that_have_used_half_of_their_time() {
        let load = Load::new(&Settings::default());
        assert!(!load.refuses_after(MS(500), || None));
        load.set(State { is_overloaded: true, ..State::default() });
        for (waited_ms, timeout_ms, refuses) in [
            (125, None, false),
            (126, None, true),
            (41, Some(80), true),
            (125, Some(9_000), false),
            (126, Some(9_000), true),
        ] {
            let refused = load.refuses_after(MS(waited_ms), || timeout_ms.map(MS));
            assert_eq!(refused, refuses, "{waited_ms} of {timeout_ms:?}");
        }
    }

    #[test]
    fn a_trickle_of_slates_does_not_slow_bulk_work_even_if_one_is_delayed() {
        let load = Load::new(&Settings::default());
        load.note_score();
        load.refuses_after(MS(5), || None);
        assert!(!load.sample(Duration::ZERO, 5).is_delayed);
    }

    #[test]
    fn without_slates_a_busy_node_neither_slows_nor_refuses_bulk_work() {
        let load = Load::new(&Settings::default());
        let delay = Duration::from_secs(1);
        assert!(!load.scores_arrive());
        load.note_score();
        assert!((0..QUIET_PROBES).all(|_| load.sample(delay, 0).is_late));
        assert!(!load.scores_arrive() && !load.sample(delay, 0).is_slow);
    }
}
