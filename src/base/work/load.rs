//! Finds out how busy the node is.
//!
//! A score never waits while it is computed, so the number of scores in flight stays low however many requests queue
//! up. The node therefore measures the queue itself. Each score notes how long it has waited for a processor, and a
//! probe that should run at a certain time notes how late it runs.
//!
//! | state | begins when | effect |
//! |---|---|---|
//! | scores arrive | There was a score within the last second. | Bulk work takes turns. |
//! | strained | Scores wait for an eighth of their default deadline, for 300 ms. | New bulk work is refused. |
//! | overloaded | Scores wait for half of their default deadline, for 500 ms. | Scores that have waited are refused. |
//!
//! An overloaded node refuses a score that has waited for an eighth of its timeout. A refusal is quick, so the queue
//! settles at that length, and all remaining time goes to scores whose replies are still useful.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
};

use andante_cluster::env::Clock;
use tokio::{
    runtime::Handle,
    time::{Duration, Instant, sleep_until},
};

use super::{
    Workload,
    turns::{self, PIECE},
};
use crate::{rpc::Pool, settings::Settings};

/// The interval of probes. Each wakes an idle node.
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// Bulk work runs freely after this many probes without a score.
const QUIET_PROBES: u32 = 10;
/// A wait is slow or late if it exceeds this part of Score's default deadline.
const SLOW_PART: u32 = 8;
const LATE_PART: u32 = 2;
/// Waits must stay slow or late for this time. Shorter delays pass by themselves.
const STRAINED_AFTER: Duration = Duration::from_millis(300);
const OVERLOADED_AFTER: Duration = Duration::from_millis(500);
/// New bulk work is refused for this time after the last sign of strain.
const STRAINED_FOR: Duration = Duration::from_secs(1);
/// Waits count as slow or late if more than this part of the scores has them.
const SCORES_PART: u64 = 4;
/// An overload ends once the node refuses at most this part of the scores.
const REFUSED_PART: u64 = 20;

/// What the scores tell the probe, and what the probe has concluded.
pub(super) struct Load {
    deadline: Duration,
    /// The probes since the last score.
    quiet_probes: AtomicU32,
    is_strained: AtomicBool,
    pub(super) is_overloaded: Arc<AtomicBool>,
    // These count since the last probe.
    slow: AtomicU64,
    late: AtomicU64,
    refused: AtomicU64,
    bulk_micros: AtomicU64,
}

impl Load {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            deadline: Duration::from_millis(settings.score_deadline_ms),
            quiet_probes: AtomicU32::new(QUIET_PROBES),
            is_strained: AtomicBool::new(false),
            is_overloaded: Arc::default(),
            slow: AtomicU64::new(0),
            late: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            bulk_micros: AtomicU64::new(0),
        }
    }

    pub(super) fn scores_arrive(&self) -> bool {
        self.quiet_probes.load(Relaxed) < QUIET_PROBES
    }

    pub(super) fn is_strained(&self) -> bool {
        self.is_strained.load(Relaxed)
    }

    pub(super) fn note_score(&self) {
        // Most scores only read, so that the cores need not pass the value around.
        if self.quiet_probes.load(Relaxed) != 0 {
            self.quiet_probes.store(0, Relaxed);
        }
    }

    /// Notes a piece of bulk work. A long one was probably interrupted, and has not used a processor all the time.
    pub(super) fn note_bulk(&self, spent: Duration) {
        self.bulk_micros.fetch_add(spent.min(2 * PIECE).as_micros() as u64, Relaxed);
    }

    pub(super) fn sheds_after(&self, waited: Duration, timeout: impl FnOnce() -> Option<Duration>) -> bool {
        self.note_score();
        let is_late = waited > self.deadline / LATE_PART;
        let sheds =
            self.is_overloaded.load(Relaxed) && (is_late || waited > timeout().unwrap_or(self.deadline) / SLOW_PART);
        let is_slow = waited > self.deadline / SLOW_PART;
        for (counts, counter) in [(is_slow, &self.slow), (is_late, &self.late), (sheds, &self.refused)] {
            if counts {
                counter.fetch_add(1, Relaxed);
            }
        }
        sheds
    }

    pub(super) fn set(&self, is_strained: bool, is_overloaded: bool) {
        match (self.is_strained.swap(is_strained, Relaxed), is_strained) {
            (false, true) => tracing::info!("scores wait for a CPU, so new bulk work is refused"),
            (true, false) => tracing::info!("new bulk work is accepted again"),
            _ => {}
        }
        match (self.is_overloaded.swap(is_overloaded, Relaxed), is_overloaded) {
            (false, true) => tracing::warn!("overloaded: score requests are refused until the queue is short again"),
            (true, false) => tracing::info!("all score requests are accepted again"),
            _ => {}
        }
    }

    /// What has happened since the last probe, during which this number of scores ran.
    fn sample(&self, probe_delay: Duration, scores: u64) -> Sample {
        let exceeds = |part: u32, counter: &AtomicU64| {
            SCORES_PART * counter.swap(0, Relaxed) > scores || probe_delay > self.deadline / part
        };
        let is_slow = exceeds(SLOW_PART, &self.slow);
        let is_late = exceeds(LATE_PART, &self.late);
        let scores_arrive = self.scores_arrive();
        if scores_arrive {
            self.quiet_probes.fetch_add(1, Relaxed);
        }
        let refused = self.refused.swap(0, Relaxed);
        Sample { is_slow: is_slow && scores_arrive, is_late: is_late && scores_arrive, scores, refused }
    }
}

impl Workload {
    /// Probes the load until the task is aborted. It must run on the runtime that answers scores.
    pub async fn probe(self: Arc<Self>, clock: Arc<dyn Clock>) {
        let cores = Handle::current().metrics().num_workers() as f64;
        let totals = || {
            let scores = [Pool::Scores, Pool::Claims].map(|pool| self.metrics.work.of(pool).wait.count());
            (Instant::now(), scores[0] + scores[1], clock.cpu_micros())
        };
        let mut judge = Judge::default();
        let mut used = 0.0;
        let (mut before, mut scores_before, mut cpu_before_micros) = totals();
        loop {
            sleep_until(before + PROBE_EVERY).await;
            let (now, scores, cpu_micros) = totals();
            let delay = now.saturating_duration_since(before + PROBE_EVERY);
            self.metrics.queue.observe_micros(delay.as_micros() as u64);
            let (is_strained, is_overloaded) = judge.observe(now, self.load.sample(delay, scores - scores_before));
            self.load.set(is_strained, is_overloaded);

            let other_micros = cpu_micros.saturating_sub(cpu_before_micros + self.load.bulk_micros.swap(0, Relaxed));
            used = f64::midpoint(used, other_micros as f64 / (PROBE_EVERY + delay).as_micros() as f64);
            self.turns.set_share(turns::share(cores, used));
            (before, scores_before, cpu_before_micros) = (now, scores, cpu_micros);
        }
    }
}

/// The time between two probes.
#[derive(Debug, Clone, Copy)]
struct Sample {
    is_slow: bool,
    is_late: bool,
    scores: u64,
    refused: u64,
}

/// Decides on the node's state.
#[derive(Debug, Default)]
struct Judge {
    slow_since: Option<Instant>,
    late_since: Option<Instant>,
    strained_until: Option<Instant>,
    /// The start of the current period of overload, and the scores and the refusals since then.
    overload: Option<(Instant, u64, u64)>,
}

impl Judge {
    /// Returns whether the node is strained, and whether it is overloaded.
    fn observe(&mut self, now: Instant, sample: Sample) -> (bool, bool) {
        let lasts = |since: &mut Option<Instant>, holds: bool, time: Duration| {
            *since = holds.then(|| since.unwrap_or(now));
            since.is_some_and(|since| now - since >= time)
        };
        let is_slow = lasts(&mut self.slow_since, sample.is_slow, STRAINED_AFTER);
        let is_late = lasts(&mut self.late_since, sample.is_late, OVERLOADED_AFTER);
        let period = self.overload.map(|(at, scores, refused)| (at, scores + sample.scores, refused + sample.refused));
        self.overload = match period {
            Some((since, ..)) if now - since < OVERLOADED_AFTER => period,
            Some((_, scores, refused)) if REFUSED_PART * refused > scores => Some((now, 0, 0)),
            _ => is_late.then_some((now, 0, 0)),
        };
        if is_slow || self.overload.is_some() {
            self.strained_until = Some(now + STRAINED_FOR);
        }
        (self.strained_until.is_some_and(|until| now < until), self.overload.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_delays_count_and_bulk_work_is_refused_first_and_longest() {
        let start = Instant::now();
        let mut judge = Judge::default();
        for (at_ms, wait, refused, expected) in [
            (0, "late", 0, (false, false)),
            (200, "late", 0, (false, false)),
            (300, "short", 0, (false, false)),
            (400, "slow", 0, (false, false)),
            (500, "late", 0, (false, false)),
            (700, "late", 0, (true, false)),
            (999, "late", 0, (true, false)),
            (1_000, "late", 0, (true, true)),
            // The refusals keep the waits short, which does not end the overload.
            (1_500, "short", 60, (true, true)),
            (1_600, "short", 0, (true, true)),
            (2_000, "short", 10, (true, false)),
            (2_599, "short", 0, (true, false)),
            (2_600, "short", 0, (false, false)),
        ] {
            let sample = Sample { is_slow: wait != "short", is_late: wait == "late", scores: 100, refused };
            assert_eq!(judge.observe(start + Duration::from_millis(at_ms), sample), expected, "at {at_ms}");
        }
    }

    #[test]
    fn an_overloaded_node_refuses_the_scores_that_have_used_too_much_of_their_time() {
        let load = Load::new(&Settings::default());
        let ms = Duration::from_millis;
        assert!(!load.sheds_after(ms(500), || None));
        load.set(true, true);
        for (waited_ms, timeout_ms, sheds) in [
            (31, None, false),
            (32, None, true),
            (11, Some(80), true),
            (125, Some(9_000), false),
            (126, Some(9_000), true),
        ] {
            assert_eq!(load.sheds_after(ms(waited_ms), || timeout_ms.map(ms)), sheds, "{waited_ms} of {timeout_ms:?}");
        }
    }

    #[test]
    fn without_scores_a_busy_node_neither_slows_nor_refuses_bulk_work() {
        let load = Load::new(&Settings::default());
        let delay = Duration::from_secs(1);
        assert!(!load.scores_arrive());
        load.note_score();
        assert!((0..QUIET_PROBES).all(|_| load.sample(delay, 0).is_late));
        assert!(!load.scores_arrive() && !load.sample(delay, 0).is_slow);
    }
}
