//! Who heard a campaign with a frequency cap, and when.
//!
//! The book keeps the plays, and the campaign's cells read them: both share the groups, which are replaced as a whole
//! and never changed in place.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use crate::{book::limits::TIME_MAX_MS, proto::Spec};

/// The upper bits of a listener's hash name its group. A play rewrites one group, which is also one record of some
/// kilobytes. The book's `apply` depends on these constants, so they never change.
const GROUP_BITS: u32 = 12;
/// The most listeners in one group. All groups together hold about a million.
const LISTENERS_PER_GROUP_MAX: usize = 256;
/// A listener whose group is full goes into an overflow group, which more bits of the hash name. These groups are
/// numbered after the others. A small campaign has none of them, so it needs few records.
const OVERFLOW_BITS: u32 = 15;
const FIRST_OVERFLOW: u16 = 1 << GROUP_BITS;
/// The most listeners in one overflow group. The first ones fill up at about 15 million listeners.
const LISTENERS_PER_OVERFLOW_MAX: usize = 512;

/// The most placements of a campaign per listener and sliding window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrequencyLimit {
    /// Placements; 0: no limit.
    pub cap: u32,
    /// Length of the window; 0: no limit.
    pub window_ms: u64,
}

impl From<&Spec> for FrequencyLimit {
    fn from(spec: &Spec) -> Self {
        Self { cap: spec.frequency_cap, window_ms: spec.frequency_window_ms }
    }
}

impl FrequencyLimit {
    /// Whether there is a limit.
    pub fn is_set(self) -> bool {
        self.cap > 0 && self.window_ms > 0
    }

    /// Whether a placement of this time is within the window. A later one is, too: the clock stepped back.
    pub(crate) fn covers(self, at_ms: u64, now_ms: u64) -> bool {
        now_ms.saturating_sub(at_ms) < self.window_ms
    }
}

/// One placement that a listener heard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Play {
    /// Hash of the listener's id.
    pub listener: u64,
    /// When its first outcome was reported.
    pub heard_ms: u64,
}

/// The plays of one campaign that its frequency cap counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Heard {
    /// Each sorted and not empty.
    groups: BTreeMap<u16, Arc<[Play]>>,
    /// Time of the latest play.
    latest_ms: u64,
}

impl Heard {
    /// Whether nobody is remembered.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Time of the latest play; `None` if there is none.
    pub fn latest_ms(&self) -> Option<u64> {
        (!self.is_empty()).then_some(self.latest_ms)
    }

    /// All groups, in order.
    pub fn groups(&self) -> impl Iterator<Item = (u16, &Arc<[Play]>)> {
        self.groups.iter().map(|(group, plays)| (*group, plays))
    }

    /// The plays of a group.
    pub fn group(&self, group: u16) -> Option<&Arc<[Play]>> {
        self.groups.get(&group)
    }

    /// Replaces a group by plays that are sorted and not empty.
    pub fn set_group(&mut self, group: u16, plays: Arc<[Play]>) {
        self.latest_ms = plays.iter().map(|play| play.heard_ms).fold(self.latest_ms, u64::max);
        self.groups.insert(group, plays);
    }

    /// Adds a play, and returns the group that it changed. That group forgets the plays that have left the window or
    /// exceed the cap. If it is full, it also forgets the listener who heard the campaign longest ago.
    ///
    /// Without `overflows`, the play never goes into an overflow group, as in a cluster below feature level 4.
    pub fn add(&mut self, play: Play, limit: FrequencyLimit, overflows: bool) -> u16 {
        let [first, overflow] = groups_of(play.listener);
        let is_in = |group| !of_listener(self.plays(group), play.listener).is_empty();
        let is_overflow = overflows && !is_in(first) && (is_in(overflow) || self.is_full(first, play.heard_ms, limit));
        let group = if is_overflow { overflow } else { first };
        let covered = |old: &&Play| limit.covers(old.heard_ms, play.heard_ms);
        let mut plays: Vec<Play> = self.plays(group).iter().filter(covered).copied().collect();
        let at = plays.partition_point(|old| *old < play);
        plays.insert(at, play);
        let own = of_listener(&plays, play.listener);
        let excess = own.len().saturating_sub(limit.cap.max(1) as usize);
        plays.drain(own.start..own.start + excess);
        if plays.len() > listeners_max(group) {
            let latest: Vec<Play> = latest_plays(&plays).collect();
            let oldest = latest.iter().min_by_key(|play| (play.heard_ms, play.listener));
            if let Some(oldest) = oldest.filter(|_| latest.len() > listeners_max(group)) {
                plays.retain(|play| play.listener != oldest.listener);
            }
        }
        self.set_group(group, plays.into());
        group
    }

    /// How often a listener heard it within the window.
    pub fn count(&self, listener: u64, now_ms: u64, limit: FrequencyLimit) -> usize {
        let groups = groups_of(listener).map(|group| self.plays(group));
        let own = groups.into_iter().flat_map(|plays| &plays[of_listener(plays, listener)]);
        own.filter(|play| limit.covers(play.heard_ms, now_ms)).count()
    }

    /// Whether this new listener can be remembered.
    pub fn has_room(&self, listener: u64, now_ms: u64, limit: FrequencyLimit) -> bool {
        // The overflow group is seldom full, so it is quicker to ask.
        groups_of(listener).into_iter().rev().any(|group| !self.is_full(group, now_ms, limit))
    }

    fn is_full(&self, group: u16, now_ms: u64, limit: FrequencyLimit) -> bool {
        let (plays, max) = (self.plays(group), listeners_max(group));
        plays.len() >= max && latest_plays(plays).filter(|play| limit.covers(play.heard_ms, now_ms)).count() >= max
    }

    /// Moves later plays, which have their times from a clock that was ahead, back to `now_ms`. Returns the groups that
    /// it changed.
    pub fn move_back(&mut self, now_ms: u64) -> Vec<u16> {
        let mut moved = Vec::new();
        for (group, plays) in &mut self.groups {
            if plays.iter().any(|play| play.heard_ms > now_ms) {
                *plays = plays.iter().map(|play| Play { heard_ms: play.heard_ms.min(now_ms), ..*play }).collect();
                moved.push(*group);
            }
        }
        self.latest_ms = self.latest_ms.min(now_ms);
        moved
    }

    /// Its own invariants.
    ///
    /// # Errors
    /// The group that breaks one.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (group, plays) in &self.groups {
            let is_sound = |play: &Play| groups_of(play.listener).contains(group) && play.heard_ms <= TIME_MAX_MS;
            if plays.is_empty() || !plays.is_sorted() || !plays.iter().all(is_sound) {
                return Err(format!("broken: listeners of group {group}"));
            }
        }
        let latest_ms = self.groups.values().flat_map(|plays| plays.iter()).map(|play| play.heard_ms).max();
        if latest_ms != self.latest_ms() { Err("broken: the latest play".into()) } else { Ok(()) }
    }

    fn plays(&self, group: u16) -> &[Play] {
        self.groups.get(&group).map_or(&[], |plays| plays)
    }
}

/// A listener's group and overflow group.
fn groups_of(listener: u64) -> [u16; 2] {
    let upper = |bits: u32| (listener >> (u64::BITS - bits)) as u16;
    [upper(GROUP_BITS), FIRST_OVERFLOW + upper(OVERFLOW_BITS)]
}

fn listeners_max(group: u16) -> usize {
    if group < FIRST_OVERFLOW { LISTENERS_PER_GROUP_MAX } else { LISTENERS_PER_OVERFLOW_MAX }
}

/// Where the plays of a listener are.
fn of_listener(plays: &[Play], listener: u64) -> Range<usize> {
    let start = plays.partition_point(|play| play.listener < listener);
    start..start + plays[start..].partition_point(|play| play.listener == listener)
}

/// The latest play of each listener.
fn latest_plays(plays: &[Play]) -> impl Iterator<Item = Play> {
    plays.chunk_by(|a, b| a.listener == b.listener).filter_map(|own| own.last().copied())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: FrequencyLimit = FrequencyLimit { cap: 2, window_ms: 100 };

    fn heard(plays: &[(u64, u64)]) -> Heard {
        let mut heard = Heard::default();
        for (listener, heard_ms) in plays {
            heard.add(Play { listener: *listener, heard_ms: *heard_ms }, LIMIT, true);
            assert_eq!(heard.check(), Ok(()));
        }
        heard
    }

    #[test]
    fn plays_count_until_they_leave_the_window() {
        let heard = heard(&[(7, 0), (7, 60), (8, 60)]);
        assert_eq!([0, 99, 100, 159, 160].map(|now_ms| heard.count(7, now_ms, LIMIT)), [2, 2, 1, 1, 0]);
        assert_eq!([7, 8, 9].map(|listener| heard.count(listener, 60, LIMIT)), [2, 1, 0]);
    }

    #[test]
    fn a_play_drops_what_its_group_no_longer_needs() {
        let mut heard = heard(&[(1, 0), (2, 50), (3, 50), (3, 60), (3, 70)]);
        let plays = |heard: &Heard| heard.group(0).map(|plays| plays.len());
        assert_eq!(plays(&heard), Some(4), "two of listener 3, as many as the cap needs");
        heard.add(Play { listener: 4, heard_ms: 150 }, LIMIT, true);
        assert_eq!(plays(&heard), Some(3), "listeners 1 and 2 have left the window");
        heard.add(Play { listener: 4, heard_ms: 140 }, LIMIT, true);
        assert_eq!((heard.count(4, 150, LIMIT), heard.latest_ms()), (2, Some(150)), "a clock may step back");
    }

    #[test]
    fn without_overflow_a_full_group_forgets_who_heard_it_longest_ago() {
        let listeners = LISTENERS_PER_GROUP_MAX as u64;
        let plays: Vec<_> = (0..listeners).map(|listener| (listener, listener % 50)).collect();
        for (overflows, first) in [(false, 0), (true, 1)] {
            let mut heard = heard(&plays);
            heard.add(Play { listener: listeners, heard_ms: 99 }, LIMIT, overflows);
            assert_eq!(heard.check(), Ok(()));
            assert_eq!([0, 1, 50, listeners].map(|listener| heard.count(listener, 99, LIMIT)), [first, 1, 1, 1]);
        }
    }

    #[test]
    fn there_is_no_room_while_a_listeners_group_and_overflow_group_are_full() {
        let listeners = (LISTENERS_PER_GROUP_MAX + LISTENERS_PER_OVERFLOW_MAX) as u64;
        let heard = heard(&(0..listeners).map(|listener| (listener, listener % 50)).collect::<Vec<_>>());
        assert!(!heard.has_room(listeners, 99, LIMIT), "all of them are within the window");
        assert!(heard.has_room(listeners, 100, LIMIT), "the first has left it");
        assert!(heard.has_room(1 << (u64::BITS - OVERFLOW_BITS), 99, LIMIT), "another overflow group");
    }

    /// Groups are independent of each other, so 16 of the 4,096 stand for all.
    #[test]
    fn ten_million_listeners_are_counted_exactly() {
        let listeners = || (0..10_000_000 / 256).map(|number| crate::merge::chance(number, 0) >> 8);
        let mut heard = Heard::default();
        for round in 0..2 {
            for listener in listeners() {
                assert!(heard.has_room(listener, 0, LIMIT) && heard.count(listener, 0, LIMIT) == round);
                heard.add(Play { listener, heard_ms: 0 }, LIMIT, true);
            }
        }
        assert!(listeners().all(|listener| heard.count(listener, 0, LIMIT) == 2));
        assert_eq!((heard.check(), size_of::<Play>()), (Ok(()), 16));
    }

    #[test]
    fn times_of_a_clock_that_was_ahead_move_back() {
        let mut heard = heard(&[(1, 10), (2, 90), (u64::MAX, 20)]);
        assert_eq!(heard.move_back(50), [0]);
        assert_eq!((heard.latest_ms(), heard.check()), (Some(50), Ok(())));
        assert_eq!(heard.count(2, 149, LIMIT), 1);
        assert_eq!(heard.count(2, 150, LIMIT), 0);
    }
}
