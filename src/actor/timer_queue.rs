//! A queue of campaigns, ordered by the time of their timers.

use std::collections::{BTreeSet, HashMap};

use andante_campaign::key_hash::KeyState;

/// At most one timer for each campaign.
#[derive(Default)]
pub struct TimerQueue {
    /// The time and the campaign of each timer.
    order: BTreeSet<(u64, u64)>,
    moments: HashMap<u64, u64, KeyState>,
}

impl TimerQueue {
    /// Sets a campaign's timer, replacing the one that it has.
    pub fn set(&mut self, key: u64, at_ms: u64) {
        match self.moments.insert(key, at_ms) {
            Some(before_ms) if before_ms == at_ms => return,
            Some(before_ms) => drop(self.order.remove(&(before_ms, key))),
            None => {}
        }
        self.order.insert((at_ms, key));
    }

    /// Sets a campaign's timer, unless it has an earlier one.
    pub(super) fn set_earlier(&mut self, key: u64, at_ms: u64) {
        if self.moments.get(&key).is_none_or(|before_ms| at_ms < *before_ms) {
            self.set(key, at_ms);
        }
    }

    /// Cancels a campaign's timer.
    pub fn remove(&mut self, key: u64) {
        if let Some(at_ms) = self.moments.remove(&key) {
            self.order.remove(&(at_ms, key));
        }
    }

    /// The time of the earliest timer, or `u64::MAX` if there is none.
    pub fn first_ms(&self) -> u64 {
        self.order.first().map_or(u64::MAX, |(at_ms, _)| *at_ms)
    }

    /// Removes the earliest timer if it is due, and returns its campaign.
    pub fn pop(&mut self, now_ms: u64) -> Option<u64> {
        let (_, key) = self.order.first().copied().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        self.remove(key);
        Some(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_campaign_comes_once_at_its_moment() {
        let mut timers = TimerQueue::default();
        [(1, 10), (2, 20), (3, 30), (4, 5), (1, 40)].into_iter().for_each(|(key, at_ms)| timers.set(key, at_ms));
        timers.set_earlier(2, 50);
        timers.set_earlier(3, 15);
        timers.remove(4);
        assert_eq!([39; 3].map(|now_ms| timers.pop(now_ms)), [Some(3), Some(2), None]);
        assert_eq!((timers.first_ms(), timers.pop(40), timers.is_empty()), (40, Some(1), true));
    }
}
