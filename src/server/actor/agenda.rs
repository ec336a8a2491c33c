//! Campaigns in the order of a moment of each; a campaign is in it at most once.

use std::collections::{BTreeSet, HashMap};

use andante_campaign::key_hash::KeyState;

#[derive(Default)]
pub(super) struct Agenda {
    /// Moment and campaign.
    order: BTreeSet<(u64, u64)>,
    moments: HashMap<u64, u64, KeyState>,
}

impl Agenda {
    /// Gives a campaign this moment, instead of the one that it has.
    pub(super) fn set(&mut self, key: u64, at_ms: u64) {
        match self.moments.insert(key, at_ms) {
            Some(before_ms) if before_ms == at_ms => return,
            Some(before_ms) => drop(self.order.remove(&(before_ms, key))),
            None => {}
        }
        self.order.insert((at_ms, key));
    }

    /// The same, unless it has an earlier one.
    pub(super) fn set_earlier(&mut self, key: u64, at_ms: u64) {
        if self.moments.get(&key).is_none_or(|before_ms| at_ms < *before_ms) {
            self.set(key, at_ms);
        }
    }

    pub(super) fn remove(&mut self, key: u64) {
        if let Some(at_ms) = self.moments.remove(&key) {
            self.order.remove(&(at_ms, key));
        }
    }

    /// The earliest moment; without any `u64::MAX`.
    pub(super) fn first_ms(&self) -> u64 {
        self.order.first().map_or(u64::MAX, |(at_ms, _)| *at_ms)
    }

    /// Takes the first campaign, if its moment has come.
    pub(super) fn pop(&mut self, now_ms: u64) -> Option<u64> {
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
        let mut agenda = Agenda::default();
        [(1, 10), (2, 20), (3, 30), (4, 5), (1, 40)].into_iter().for_each(|(key, at_ms)| agenda.set(key, at_ms));
        agenda.set_earlier(2, 50);
        agenda.set_earlier(3, 15);
        agenda.remove(4);
        assert_eq!([39; 3].map(|now_ms| agenda.pop(now_ms)), [Some(3), Some(2), None]);
        assert_eq!((agenda.first_ms(), agenda.pop(40), agenda.is_empty()), (40, Some(1), true));
    }
}
