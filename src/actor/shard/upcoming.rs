//! Campaigns whose flights have not begun. They wake a little before, so that the first request finds tokens.

use std::collections::BTreeSet;

use andante_campaign::controller::GRANT_AHEAD_MS;
use parking_lot::Mutex;

/// The start time of each future flight of a shard, with its campaign.
#[derive(Default)]
pub(crate) struct Upcoming(Mutex<BTreeSet<(u64, u64)>>);

impl Upcoming {
    pub(crate) fn add(&self, start_ms: u64, campaign: u64) {
        self.0.lock().insert((start_ms, campaign));
    }

    pub(crate) fn remove(&self, start_ms: u64, campaign: u64) {
        self.0.lock().remove(&(start_ms, campaign));
    }

    /// When the next campaign wakes.
    pub(crate) fn due_ms(&self) -> u64 {
        self.0.lock().first().map_or(u64::MAX, |(start_ms, _)| start_ms.saturating_sub(GRANT_AHEAD_MS))
    }

    /// Removes and returns the campaigns that wake now. A campaign whose flight has already begun wakes with its first
    /// traffic instead.
    pub(crate) fn take(&self, now_ms: u64) -> Vec<u64> {
        let mut starts = self.0.lock();
        let due = starts.extract_if(..=(now_ms + GRANT_AHEAD_MS, u64::MAX), |_| true);
        due.filter(|(start_ms, _)| *start_ms > now_ms).map(|(_, campaign)| campaign).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_wakes_once_and_only_before_its_flight() {
        let upcoming = Upcoming::default();
        for (start_ms, campaign) in [(10, 1), (11, 2), (12, 3), (10 + GRANT_AHEAD_MS, 4), (11 + GRANT_AHEAD_MS, 5)] {
            upcoming.add(start_ms, campaign);
        }
        upcoming.remove(12, 3);
        assert_eq!((upcoming.take(10), upcoming.due_ms()), (vec![2, 4], 11));
        assert_eq!((upcoming.take(11), upcoming.due_ms()), (vec![5], u64::MAX));
    }
}
