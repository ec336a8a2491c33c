//! Each campaign's part of a leader's work, which is its outcomes and its pacing steps.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::KeyState;

type CountsByKey = HashMap<u64, u32, KeyState>;

/// The work in the current and the previous period, by the key of its campaign.
#[derive(Default)]
pub struct Work(Mutex<[CountsByKey; 2]>);

impl Work {
    pub(super) fn add(&self, campaigns: impl IntoIterator<Item = u64>) {
        let [current, _] = &mut *self.0.lock();
        campaigns.into_iter().for_each(|key| *current.entry(key).or_default() += 1);
    }

    /// Begins a new period.
    pub fn turn(&self) {
        let [current, previous] = &mut *self.0.lock();
        *previous = std::mem::take(current);
    }

    /// The work of each campaign in both periods, in no particular order.
    pub fn recent(&self) -> Vec<(u64, u32)> {
        let [mut both, previous] = self.0.lock().clone();
        previous.into_iter().for_each(|(key, work)| *both.entry(key).or_default() += work);
        both.into_iter().collect()
    }
}
