//! Campaigns whose flights have not begun. They wake a little before, so that the first request finds tokens.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Campaigns wake this long before their flights: enough for a full shard whose flights all begin at once.
pub(super) const AHEAD_MS: u64 = 60_000;

/// The starts of a shard's flights, with their campaigns.
#[derive(Default)]
pub(super) struct Upcoming(Mutex<BTreeSet<(u64, u64)>>);

impl Upcoming {
    pub(super) fn add(&self, start_ms: u64, campaign: u64) {
        self.0.lock().insert((start_ms, campaign));
    }

    pub(super) fn remove(&self, start_ms: u64, campaign: u64) {
        self.0.lock().remove(&(start_ms, campaign));
    }

    /// When the next campaign wakes.
    pub(super) fn due_ms(&self) -> u64 {
        self.0.lock().first().map_or(u64::MAX, |(start_ms, _)| start_ms.saturating_sub(AHEAD_MS))
    }

    /// Takes the campaigns that wake now. Those whose flights have begun meanwhile wake with their first traffic.
    pub(super) fn take(&self, now_ms: u64) -> Vec<u64> {
        let mut starts = self.0.lock();
        let due = starts.extract_if(..=(now_ms + AHEAD_MS, u64::MAX), |_| true);
        due.filter(|(start_ms, _)| *start_ms > now_ms).map(|(_, campaign)| campaign).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_campaign_wakes_once_and_only_before_its_flight() {
        let upcoming = Upcoming::default();
        for (start_ms, campaign) in [(10, 1), (11, 2), (12, 3), (10 + AHEAD_MS, 4), (11 + AHEAD_MS, 5)] {
            upcoming.add(start_ms, campaign);
        }
        upcoming.remove(12, 3);
        assert_eq!((upcoming.take(10), upcoming.due_ms()), (vec![2, 4], 11));
        assert_eq!((upcoming.take(11), upcoming.due_ms()), (vec![5], u64::MAX));
    }
}
