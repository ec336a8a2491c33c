//! Load shedding: refuses new requests while the runtime's queue delays them too much.
//!
//! A score never waits while it is computed, so the number of scores in flight stays low however many requests queue
//! up. A probe therefore measures the queue itself: a task that should run at a certain time sees how late it runs.
//! When all probes of a while are too late, new requests are refused at once: an answer after the caller's deadline is
//! useless and delays all others. The first probe in time ends this.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::time::{Duration, Instant, sleep_until};

use crate::{metrics::Metrics, settings::Settings};

/// Interval of probes that come in time. Each wakes an idle node.
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// Interval after one that was too late.
const LATE_PROBE_EVERY: Duration = Duration::from_millis(20);
/// Delays that last this long are overload; shorter ones pass by themselves.
const LASTING: Duration = Duration::from_millis(500);
/// A request may spend this part of Score's default deadline in the queue.
const QUEUE_PART: u32 = 2;

/// Whether new requests are refused.
#[derive(Debug, Default)]
pub(crate) struct Shedding(AtomicBool);

impl Shedding {
    /// Whether new requests are refused.
    pub(crate) fn on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Probes the queue until the task is aborted.
    pub(crate) async fn probe(self: Arc<Self>, settings: Settings, metrics: Arc<Metrics>) {
        let mut delay = Delay::new(Duration::from_millis(settings.score_deadline_ms) / QUEUE_PART);
        loop {
            let planned = Instant::now() + if delay.since.is_some() { LATE_PROBE_EVERY } else { PROBE_EVERY };
            sleep_until(planned).await;
            let now = Instant::now();
            let late = now.saturating_duration_since(planned);
            metrics.queue.observe_micros(late.as_micros() as u64);
            let on = delay.observe(now, late);
            if self.0.swap(on, Ordering::Relaxed) != on {
                if on {
                    tracing::warn!(?late, "overloaded: new requests are refused until the queue is short again");
                } else {
                    tracing::info!("new requests are accepted again");
                }
            }
        }
    }
}

/// Decides by the delays of probes.
#[derive(Debug)]
struct Delay {
    max: Duration,
    /// Time of the first of the probes that were all too late.
    since: Option<Instant>,
}

impl Delay {
    fn new(max: Duration) -> Self {
        Self { max, since: None }
    }

    /// Notes the delay of a probe. Returns whether to refuse new requests from now on.
    fn observe(&mut self, now: Instant, late: Duration) -> bool {
        if late <= self.max {
            self.since = None;
            return false;
        }
        now.duration_since(*self.since.get_or_insert(now)) >= LASTING
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_delay_that_lasts_is_load_and_one_probe_in_time_ends_it() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let mut delay = Delay::new(ms(100));
        for (at_ms, late_ms, shed) in [
            (0, 1, false),
            (200, 150, false),
            (600, 101, false),
            (699, 150, false),
            (700, 150, true),
            (900, 300, true),
            (920, 100, false),
            (1_000, 150, false),
            (1_400, 99, false),
            (1_600, 150, false),
        ] {
            assert_eq!(delay.observe(start + ms(at_ms), ms(late_ms)), shed, "at {at_ms}");
        }
    }
}
