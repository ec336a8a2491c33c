//! The rate and latency of recent calls, for the cluster's status.
//!
//! The metrics only count since the node's start. Each reading therefore keeps a copy of the counters, and later
//! readings report the difference. Nothing happens between readings.

use std::collections::VecDeque;

use tokio::time::{Duration, Instant};

use super::{RpcMetrics, histogram::Durations, rpc::FROM_THE_START as METHODS};
use crate::records::RecentCalls;

/// A reading covers at most this time, if there was another reading in it.
const WINDOW: Duration = Duration::from_secs(60);
/// The least time between two copies, which bounds their number. A shorter window would hold too few calls.
const COPY_EVERY: Duration = Duration::from_secs(1);

type Totals = [(Durations, u64); METHODS.len()];

/// Copies of the counters, oldest first. There is always at least one.
pub(crate) struct CallWindow(VecDeque<(Instant, Totals)>);

impl CallWindow {
    /// The window of a node that has answered no call yet.
    pub(crate) fn new(now: Instant) -> Self {
        Self([(now, Totals::default())].into())
    }

    /// The calls since the earliest reading of the last minute, or else since the latest reading before it.
    pub(crate) fn read(&mut self, metrics: &RpcMetrics, now: Instant) -> Vec<RecentCalls> {
        let (copies, totals) = (&mut self.0, METHODS.map(|method| metrics.totals(method)));
        let age = |(at, _): &(Instant, Totals)| now.saturating_duration_since(*at);
        while age(&copies[0]) > WINDOW && copies.get(1).is_some_and(|next| age(next) >= COPY_EVERY) {
            copies.pop_front();
        }
        if copies.back().is_some_and(|latest| age(latest) >= COPY_EVERY) {
            copies.push_back((now, totals));
        }
        let (window_ms, earlier) = (age(&copies[0]).as_millis() as u64, &copies[0].1);
        let calls = |at: usize| {
            let durations = totals[at].0.since(&earlier[at].0);
            RecentCalls {
                method: METHODS[at].name().to_owned(),
                window_ms,
                count: durations.count(),
                failed: totals[at].1.saturating_sub(earlier[at].1).min(durations.count()),
                p50_micros: durations.percentile_micros(50),
                p99_micros: durations.percentile_micros(99),
            }
        };
        (0..METHODS.len()).map(calls).collect()
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::{metrics::Metrics, rpc::Method};

    #[test]
    fn a_reading_covers_the_calls_since_an_earlier_one_and_says_how_long_ago_that_was() {
        let (metrics, start) = (Metrics::new(), Instant::now());
        let mut window = CallWindow::new(start);
        let answer =
            |calls, code, micros| (0..calls).for_each(|_| metrics.rpc.begin(Method::Score).finish(code, micros));
        let mut scores_at = |ms| {
            let calls = window.read(&metrics.rpc, start + Duration::from_millis(ms)).remove(0);
            [calls.window_ms, calls.count, calls.failed, calls.p50_micros, calls.p99_micros]
        };
        answer(98, Code::Ok, 150);
        answer(2, Code::Unavailable, 3_000);
        assert_eq!(scores_at(3_600_000), [3_600_000, 100, 2, 200, 5_000], "since the start");
        assert_eq!(scores_at(3_600_500), [3_600_500, 100, 2, 200, 5_000], "half a second is too short");
        assert_eq!(scores_at(3_605_000), [5_000, 0, 0, 0, 0]);
        answer(1, Code::Ok, 11_000_000);
        assert_eq!(scores_at(3_610_000), [10_000, 1, 0, 600_000_000, 600_000_000]);
        assert_eq!(scores_at(3_668_000), [58_000, 0, 0, 0, 0]);
    }

    #[test]
    fn frequent_readings_keep_a_bounded_number_of_copies() {
        let (metrics, start) = (Metrics::new(), Instant::now());
        let mut window = CallWindow::new(start);
        for tenth in 0..2_000 {
            window.read(&metrics.rpc, start + Duration::from_millis(100 * tenth));
            assert!(window.0.len() <= 62, "{}", window.0.len());
        }
    }
}
