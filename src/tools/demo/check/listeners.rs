//! The listeners of a checked ranker, and whether their histories grow.

use std::collections::{HashMap, HashSet};

/// Further listeners are not followed.
const LISTENERS_MAX: usize = 2_000_000;

/// A test may keep its histories in memory, so only a listener who returns within one run of the command is evidence.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    positions: HashMap<String, usize>,
    /// The length of each listener's shortest history.
    shortest: HashMap<usize, usize>,
    /// The listeners who have had a request in this run, and the number of reported plays of each.
    present: HashSet<usize>,
    plays: HashMap<usize, usize>,
    has_grown: bool,
    /// Whether a listener has had a second request within one run.
    has_returned: bool,
    /// The requests with a history whose listener had been there before, and those of them that came after a reported play.
    returns: usize,
    returns_after_play: usize,
    /// The requests whose history was shorter than the number of those plays.
    short_histories: usize,
}

impl Listeners {
    pub(super) fn count(&self) -> usize {
        self.positions.len()
    }

    pub(super) fn has_returned(&self) -> bool {
        self.has_returned
    }

    pub(super) fn position(&self, id: &str) -> Option<usize> {
        self.positions.get(id).copied()
    }

    /// Notes a request with a history of this length.
    pub(super) fn asked(&mut self, id: &str, history: Option<usize>) {
        let next = self.count();
        if next < LISTENERS_MAX {
            self.positions.entry(id.to_owned()).or_insert(next);
        }
        let Some(listener) = self.position(id) else { return };
        let is_back = !self.present.insert(listener);
        self.has_returned |= is_back;
        let Some(length) = history else { return };
        let shortest = self.shortest.entry(listener).or_insert(length);
        self.has_grown |= length > *shortest;
        *shortest = length.min(*shortest);
        self.returns += usize::from(is_back);
        let plays = self.plays.get(&listener).copied().unwrap_or(0);
        self.returns_after_play += usize::from(plays > 0);
        self.short_histories += usize::from(length < plays);
    }

    pub(super) fn has_played(&mut self, listener: usize) {
        *self.plays.entry(listener).or_default() += 1;
    }

    pub(super) fn end_run(&mut self) {
        self.present.clear();
        self.plays.clear();
    }

    /// If no history has ever grown, the number of requests whose history lacked a promotion that the ranker had reported.
    pub(super) fn stale_histories(&self) -> usize {
        if self.has_grown { 0 } else { self.returns_after_play }
    }

    /// Whether histories have grown, but most have lacked a reported play. The ranker may drop old entries on purpose.
    pub(super) fn has_short_histories(&self) -> bool {
        self.has_grown && 2 * self.short_histories > self.returns_after_play
    }

    /// Whether no history has grown although listeners have returned. Their requests may have been concurrent.
    pub(super) fn doubts_histories(&self) -> bool {
        !self.has_grown && self.returns > 0
    }
}
