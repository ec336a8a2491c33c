//! The rate and latency of recent calls, for the cluster's status and its last hour.
//!
//! The metrics only count since the node's start. Each reading therefore keeps a copy of the counters, and later
//! readings report the difference. Nothing happens between readings.

use std::{array::from_fn, collections::VecDeque};

use tokio::time::{Duration, Instant};

use super::{RpcMetrics, histogram::Durations};
use crate::{
    records::{CountedCalls, RecentCalls},
    rpc::Method,
};

/// The name of each count, and its position in the stored form. `Score` stands for all calls of `SlateService`. Position 1
/// had the claims of releases before 0.9.0.
const METHODS: [(&str, usize); 2] = [("Score", 0), ("Report", 2)];
/// A reading covers at most this time, if there was another reading in it.
const WINDOW: Duration = Duration::from_secs(60);
/// The least time between two copies, which bounds their number. A shorter window would hold too few calls.
const COPY_EVERY: Duration = Duration::from_secs(1);

/// The durations and the number of failures of some calls for slates and some reports.
#[derive(Debug, Clone, Copy, Default)]
pub struct CallCounts([(Durations, u64); METHODS.len()]);

impl CallCounts {
    /// All calls since the node's start.
    pub fn read(metrics: &RpcMetrics) -> Self {
        let mut counts = Self([Default::default(), metrics.totals(Method::Report)]);
        for method in [Method::BuildSlate, Method::GetScores, Method::FinishSlate] {
            counts = counts.and(&Self([metrics.totals(method), Default::default()]));
        }
        counts
    }

    /// The calls that were counted after an earlier reading.
    pub fn since(&self, earlier: &Self) -> Self {
        Self(from_fn(|at| (self.0[at].0.since(&earlier.0[at].0), self.0[at].1.saturating_sub(earlier.0[at].1))))
    }

    /// These calls together with others.
    pub fn and(&self, other: &Self) -> Self {
        Self(from_fn(|at| (self.0[at].0.and(&other.0[at].0), self.0[at].1.saturating_add(other.0[at].1))))
    }

    /// Reads the form that nodes store and send.
    pub fn from_record(record: &[CountedCalls]) -> Self {
        let counts = |calls: &CountedCalls| (Durations::from_buckets(&calls.buckets), calls.failed);
        Self(METHODS.map(|(_, at)| record.get(at).map(counts).unwrap_or_default()))
    }

    /// The form that nodes store and send.
    pub fn to_record(self) -> Vec<CountedCalls> {
        let [slates, reports] =
            self.0.map(|(durations, failed)| CountedCalls { buckets: durations.buckets().to_vec(), failed });
        vec![slates, CountedCalls::default(), reports]
    }

    /// The figures of each method, for calls that ended within `window_ms`.
    pub fn summary(&self, window_ms: u64) -> Vec<RecentCalls> {
        let calls = |((method, _), (durations, failed)): ((&str, usize), (Durations, u64))| RecentCalls {
            method: method.to_owned(),
            window_ms,
            count: durations.count(),
            failed: failed.min(durations.count()),
            p50_micros: durations.percentile_micros(50),
            p99_micros: durations.percentile_micros(99),
        };
        METHODS.into_iter().zip(self.0).map(calls).collect()
    }
}

/// Copies of the counters, oldest first. There is always at least one.
pub struct CallWindow(VecDeque<(Instant, CallCounts)>);

impl CallWindow {
    /// The window of a node that has answered no call yet.
    pub fn new(now: Instant) -> Self {
        Self([(now, CallCounts::default())].into())
    }

    /// The calls since the earliest reading of the last minute, or else since the latest reading before it.
    pub fn read(&mut self, metrics: &RpcMetrics, now: Instant) -> Vec<RecentCalls> {
        let copies = &mut self.0;
        let totals = CallCounts::read(metrics);
        let age = |(at, _): &(Instant, CallCounts)| now.saturating_duration_since(*at);
        while age(&copies[0]) > WINDOW && copies.get(1).is_some_and(|next| age(next) >= COPY_EVERY) {
            copies.pop_front();
        }
        if copies.back().is_some_and(|latest| age(latest) >= COPY_EVERY) {
            copies.push_back((now, totals));
        }
        totals.since(&copies[0].1).summary(age(&copies[0]).as_millis() as u64)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn a_reading_covers_the_calls_since_an_earlier_one_and_says_how_long_ago_that_was() {
        let metrics = Metrics::new();
        let start = Instant::now();
        let mut window = CallWindow::new(start);
        let answer =
            |calls, code, micros| (0..calls).for_each(|_| metrics.rpc.begin(Method::BuildSlate).finish(code, micros));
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
        let metrics = Metrics::new();
        let start = Instant::now();
        let mut window = CallWindow::new(start);
        for tenth in 0..2_000 {
            window.read(&metrics.rpc, start + Duration::from_millis(100 * tenth));
            assert!(window.0.len() <= 62, "{}", window.0.len());
        }
    }
}
