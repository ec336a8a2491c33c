//! When a campaign's failed actor is restarted: a pure policy.

use std::{collections::VecDeque, time::Duration};

use andante_cluster::env::Backoff;

/// The pause before a restart doubles with each failure in the window.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// Failures of one campaign's actor.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Failures {
    recent_ms: VecDeque<u64>,
}

/// What to do after a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterFailure {
    /// Restart the actor, not before this moment.
    RestartAt(u64),
    /// It failed too often: no placements until the campaign is changed, for example resumed.
    Quarantine,
}

impl Failures {
    /// Records a failure and decides: `max` failures within `window_ms` mean quarantine.
    pub(crate) fn record(&mut self, now_ms: u64, max: u32, window_ms: u64) -> AfterFailure {
        while self.recent_ms.front().is_some_and(|at| at + window_ms <= now_ms) {
            self.recent_ms.pop_front();
        }
        self.recent_ms.push_back(now_ms);
        let count = self.recent_ms.len() as u32;
        if count >= max {
            return AfterFailure::Quarantine;
        }
        AfterFailure::RestartAt(now_ms + BACKOFF.after(count - 1).as_millis() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_until_the_campaign_is_quarantined() {
        let mut failures = Failures::default();
        let decisions: Vec<_> = (0..5).map(|i| failures.record(1_000 + i, 5, 60_000)).collect();
        let restarts = [1_100, 1_201, 1_402, 1_803].map(AfterFailure::RestartAt);
        assert_eq!(decisions, [&restarts[..], &[AfterFailure::Quarantine]].concat());
    }

    #[test]
    fn old_failures_are_forgotten() {
        let mut failures = Failures::default();
        for i in 0..20 {
            assert_eq!(failures.record(i * 60_000, 2, 60_000), AfterFailure::RestartAt(i * 60_000 + 100));
        }
    }

    #[test]
    fn pauses_are_bounded() {
        let mut failures = Failures::default();
        for _ in 0..200 {
            let AfterFailure::RestartAt(at) = failures.record(0, 1_000, 1_000) else { panic!("quarantined too early") };
            assert!(at <= 30_000);
        }
    }
}
