//! Predicts when a disk will be full.

use std::{collections::VecDeque, time::Duration};

/// The time between two samples.
pub const SAMPLE_EVERY: Duration = Duration::from_secs(10);
/// Each trend compares three runs of this many samples, and looks this many minutes ahead. The longest covers six hours.
const TRENDS: [(usize, u64); 3] = [(2, 20), (30, 5 * 60), (720, 48 * 60)];
const RUNS: usize = 3;

/// The free bytes of a disk, newest first.
#[derive(Debug, Default)]
pub struct DiskTrend(VecDeque<u64>);

impl DiskTrend {
    /// Adds a sample. Returns the minutes until the disk is full, if that will be soon.
    pub fn add(&mut self, free_bytes: u64) -> Option<u64> {
        self.0.push_front(free_bytes);
        self.0.truncate(RUNS * TRENDS[2].0);
        let trends = TRENDS.into_iter().filter(|(samples, _)| RUNS * samples <= self.0.len());
        let minutes_left = |(samples, ahead_minutes): (usize, u64)| {
            // Logs and snapshots come and go, so only the most free space of each run counts. One large file is no trend.
            let most: [u64; RUNS] =
                std::array::from_fn(|run| self.0.range(run * samples..(run + 1) * samples).copied().max().unwrap_or(0));
            let lost_bytes = most[1].saturating_sub(most[0]).min(most[2].saturating_sub(most[1]));
            let seconds = free_bytes.saturating_mul(samples as u64 * SAMPLE_EVERY.as_secs()).checked_div(lost_bytes)?;
            Some(seconds.div_ceil(60)).filter(|minutes| *minutes <= ahead_minutes)
        };
        trends.filter_map(minutes_left).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_loss_of_space_is_a_trend_and_more_space_ends_it() {
        let results = |free: fn(u64) -> u64| {
            let mut trend = DiskTrend::default();
            Vec::from_iter((0..3_000).map(|sample| trend.add(free(sample))))
        };
        let steady = results(|sample| if sample < 2_999 { 11_638 - sample } else { 100_000 });
        assert_eq!(steady[2_998..], [Some(24 * 60), None]);
        assert_eq!(results(|sample| 65u64.saturating_sub(sample))[5], Some(10));
        assert!(results(|sample| 10_000 - sample % 20 * 50).iter().all(Option::is_none));
        assert!(results(|sample| if sample < 1_500 { 10_000 } else { 1_000 }).iter().all(Option::is_none));
    }
}
