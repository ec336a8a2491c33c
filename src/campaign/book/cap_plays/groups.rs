//! Who heard a campaign with a frequency cap, and when.
//!
//! The hash of a listener names its *group*, which has a limited number of listeners. A *page* has the plays of some
//! neighbouring groups, and is one record. The number of pages follows the number of plays, so that a page has a few dozen
//! plays and costs little beyond them. Before feature level 5, every group has its own page.
//!
//! The book keeps the plays, and the campaign's cells read them. Both share the pages, which are replaced as a whole and
//! never changed in place.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use crate::{book::limits::TIME_MAX_MS, proto::Spec};

/// The upper bits of a listener's hash name its group. The book's `apply` depends on these constants, so they never
/// change.
const GROUP_BITS: u32 = 12;
/// The most listeners in one group. All groups together hold about a million.
const LISTENERS_PER_GROUP_MAX: usize = 256;
/// A listener whose group is full goes into an overflow group, which more bits of the hash name. These groups are
/// numbered after the others. A small campaign has none of them, so it needs few records.
const OVERFLOW_BITS: u32 = 15;
const FIRST_OVERFLOW: u16 = 1 << GROUP_BITS;
/// The most listeners in one overflow group. The first ones fill up at about 15 million listeners.
const LISTENERS_PER_OVERFLOW_MAX: usize = 512;
/// Pages are split when they have more plays than this on average, and merged when they have fewer than the minimum.
const PAGE_PLAYS_MAX: usize = 64;
const PAGE_PLAYS_MIN: usize = 16;
/// Plays in pages are forgotten in this many steps for each window. Each step rewrites nearly all pages.
const STEPS_PER_WINDOW: u64 = 16;
const STEP_MIN_MS: u64 = 1_000;

/// The most placements of a campaign per listener and sliding window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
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
    pub played_ms: u64,
}

/// The plays of one campaign that its frequency cap counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CapPlays {
    /// By the number of their first group.
    pages: BTreeMap<u16, Page>,
    /// How many upper bits of a listener's hash name its page. `None` means the rules before feature level 5.
    page_bits: Option<u8>,
    /// The number of plays.
    len: usize,
    /// The times of the oldest and the latest play.
    oldest_ms: u64,
    latest_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Page {
    /// Sorted and not empty.
    plays: Arc<[Play]>,
    oldest_ms: u64,
}

impl CapPlays {
    /// Whether nobody is remembered.
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// The number of plays that are remembered.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Time of the latest play; `None` if there is none.
    pub fn latest_ms(&self) -> Option<u64> {
        (!self.is_empty()).then_some(self.latest_ms)
    }

    /// All pages, in order.
    pub(crate) fn pages(&self) -> impl Iterator<Item = (u16, &Arc<[Play]>)> {
        self.pages.iter().map(|(number, page)| (*number, &page.plays))
    }

    pub(crate) fn page(&self, number: u16) -> Option<&Arc<[Play]>> {
        self.pages.get(&number).map(|page| &page.plays)
    }

    pub(crate) fn page_bits(&self) -> Option<u8> {
        self.page_bits
    }

    /// Adds a stored page.
    pub(crate) fn load_page(&mut self, number: u16, plays: Arc<[Play]>, bits: Option<u32>) -> Result<(), String> {
        let page_bits = bits.map(|bits| bits as u8);
        if bits > Some(GROUP_BITS) || !self.is_empty() && self.page_bits != page_bits {
            return Err("the size of its page is wrong".into());
        }
        self.page_bits = page_bits;
        self.set_page(number, plays);
        Ok(())
    }

    /// Takes over a page that has changed in the book. If the book has split its pages, it takes over all of them.
    pub(crate) fn follow_page(&mut self, book: &Self, number: u16) {
        if self.page_bits != book.page_bits {
            self.clone_from(book);
        } else if let Some(plays) = book.page(number) {
            self.set_page(number, plays.clone());
        }
    }

    fn set_page(&mut self, number: u16, plays: Arc<[Play]>) {
        let times = || plays.iter().map(|play| play.played_ms);
        let oldest_ms = times().min().unwrap_or(0);
        self.latest_ms = times().fold(self.latest_ms, u64::max);
        self.oldest_ms = if self.is_empty() { oldest_ms } else { self.oldest_ms.min(oldest_ms) };
        self.len += plays.len();
        if let Some(old) = self.pages.insert(number, Page { plays, oldest_ms }) {
            self.len -= old.plays.len();
            if old.oldest_ms == self.oldest_ms && oldest_ms > old.oldest_ms {
                self.find_oldest();
            }
        }
    }

    fn find_oldest(&mut self) {
        self.oldest_ms = self.pages.values().map(|page| page.oldest_ms).min().unwrap_or(0);
    }

    /// The page bits that should be set before a play is added, if they must change. `begins` ends the rules before
    /// feature level 5.
    pub(crate) fn bits_to_grow(&self, begins: bool) -> Option<u8> {
        let bits = self.fitting_bits();
        self.page_bits.map_or(begins, |present| bits > present).then_some(bits)
    }

    /// The page bits that should be set after plays were forgotten, if they must change.
    pub(crate) fn bits_to_shrink(&self) -> Option<u8> {
        self.page_bits.filter(|bits| *bits > 0 && self.len < PAGE_PLAYS_MIN << bits).map(|_| self.fitting_bits())
    }

    fn fitting_bits(&self) -> u8 {
        (0..GROUP_BITS).find(|bits| self.len <= PAGE_PLAYS_MAX << bits).unwrap_or(GROUP_BITS) as u8
    }

    /// The same plays in other pages.
    pub(crate) fn with_page_bits(&self, bits: u8) -> Self {
        let mut cap_plays = Self { page_bits: Some(bits), ..Self::default() };
        let plays: Vec<Play> = self.pages.range(..FIRST_OVERFLOW).flat_map(|(_, page)| &*page.plays).copied().collect();
        let number = |play: &Play| page_of(groups_of(play.listener)[0], Some(bits));
        for page in plays.chunk_by(|one, other| number(one) == number(other)) {
            cap_plays.set_page(number(&page[0]), page.into());
        }
        for (number, page) in self.pages.range(FIRST_OVERFLOW..) {
            cap_plays.set_page(*number, page.plays.clone());
        }
        cap_plays
    }

    /// When the next plays are to be forgotten. The time is rounded up, so that it rarely changes.
    pub(crate) fn forgets_ms(&self, window_ms: u64) -> Option<u64> {
        let (played_ms, step_ms) = match self.page_bits {
            Some(_) => (self.oldest_ms, step_ms(window_ms)),
            None => (self.latest_ms, 60_000),
        };
        (!self.is_empty()).then(|| ((played_ms / step_ms + 1) * step_ms).saturating_add(window_ms))
    }

    /// The time before which plays are forgotten, once [`CapPlays::forgets_ms`] has come. `None` means all plays.
    pub(crate) fn kept_from_ms(&self, window_ms: u64, now_ms: u64) -> Option<u64> {
        let from_ms = now_ms.saturating_sub(window_ms) / step_ms(window_ms) * step_ms(window_ms);
        (self.page_bits.is_some() && from_ms <= self.latest_ms).then_some(from_ms)
    }

    /// Forgets the plays before this time, which must not be after the latest play. It stops when the pages that it has
    /// changed had `plays_max` plays. Returns those pages, and the number of their plays.
    pub(crate) fn forget_before(&mut self, from_ms: u64, plays_max: usize) -> (Vec<u16>, usize) {
        let mut changed = Vec::new();
        let mut visited = 0;
        self.pages.retain(|number, page| {
            if page.oldest_ms < from_ms && visited < plays_max {
                let kept: Arc<[Play]> = page.plays.iter().filter(|play| play.played_ms >= from_ms).copied().collect();
                changed.push(*number);
                visited += page.plays.len();
                self.len -= page.plays.len() - kept.len();
                *page = Page { oldest_ms: kept.iter().map(|play| play.played_ms).min().unwrap_or(0), plays: kept };
            }
            !page.plays.is_empty()
        });
        self.find_oldest();
        (changed, visited)
    }

    /// Adds a play, and returns the page that it changed. The play's group forgets the plays that have left the window or
    /// exceed the cap. If it is full, it also forgets the listener who heard the campaign longest ago.
    ///
    /// Without `overflows`, the play never goes into an overflow group, as in a cluster below feature level 4.
    pub fn add(&mut self, play: Play, limit: FrequencyLimit, overflows: bool) -> u16 {
        let [first, overflow] = groups_of(play.listener);
        let is_in = |group| !of_listener(self.plays(group), play.listener).is_empty();
        let is_overflow = overflows && !is_in(first) && (is_in(overflow) || self.is_full(first, play.played_ms, limit));
        let group = if is_overflow { overflow } else { first };
        let covered = |old: &&Play| limit.covers(old.played_ms, play.played_ms);
        let mut plays: Vec<Play> = self.plays(group).iter().filter(covered).copied().collect();
        let at = plays.partition_point(|old| *old < play);
        plays.insert(at, play);
        let own = of_listener(&plays, play.listener);
        let excess = own.len().saturating_sub(limit.cap.max(1) as usize);
        plays.drain(own.start..own.start + excess);
        if plays.len() > listeners_max(group) {
            let latest: Vec<Play> = latest_plays(&plays).collect();
            let oldest = latest.iter().min_by_key(|play| (play.played_ms, play.listener));
            if let Some(oldest) = oldest.filter(|_| latest.len() > listeners_max(group)) {
                plays.retain(|play| play.listener != oldest.listener);
            }
        }
        let (number, page, own) = self.locate(group);
        self.set_page(number, [&page[..own.start], &plays, &page[own.end..]].concat().into());
        number
    }

    /// How often a listener heard it within the window.
    pub fn count(&self, listener: u64, now_ms: u64, limit: FrequencyLimit) -> usize {
        let groups = groups_of(listener).map(|group| self.plays(group));
        let own = groups.into_iter().flat_map(|plays| &plays[of_listener(plays, listener)]);
        own.filter(|play| limit.covers(play.played_ms, now_ms)).count()
    }

    /// Whether this new listener can be remembered.
    pub fn has_room(&self, listener: u64, now_ms: u64, limit: FrequencyLimit) -> bool {
        // The overflow group is seldom full, so it is quicker to ask.
        groups_of(listener).into_iter().rev().any(|group| !self.is_full(group, now_ms, limit))
    }

    fn is_full(&self, group: u16, now_ms: u64, limit: FrequencyLimit) -> bool {
        let plays = self.plays(group);
        let max = listeners_max(group);
        plays.len() >= max && latest_plays(plays).filter(|play| limit.covers(play.played_ms, now_ms)).count() >= max
    }

    /// Moves later plays, which have their times from a clock that was ahead, back to `now_ms`. Returns the pages that
    /// it changed.
    pub fn move_back(&mut self, now_ms: u64) -> Vec<u16> {
        let mut moved = Vec::new();
        for (number, Page { plays, oldest_ms }) in &mut self.pages {
            if plays.iter().any(|play| play.played_ms > now_ms) {
                *plays = plays.iter().map(|play| Play { played_ms: play.played_ms.min(now_ms), ..*play }).collect();
                *oldest_ms = now_ms.min(*oldest_ms);
                moved.push(*number);
            }
        }
        (self.oldest_ms, self.latest_ms) = (self.oldest_ms.min(now_ms), self.latest_ms.min(now_ms));
        moved
    }

    /// Its own invariants.
    ///
    /// # Errors
    /// The page that breaks one.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (number, Page { plays, oldest_ms }) in &self.pages {
            let pages_of = |play: &Play| groups_of(play.listener).map(|group| page_of(group, self.page_bits));
            let is_sound = |play: &Play| pages_of(play).contains(number) && play.played_ms <= TIME_MAX_MS;
            let has_oldest = plays.iter().map(|play| play.played_ms).min() == Some(*oldest_ms);
            if !has_oldest || !plays.is_sorted() || !plays.iter().all(is_sound) {
                return Err(format!("broken: listeners of page {number}"));
            }
        }
        let times = || self.pages.values().flat_map(|page| &*page.plays).map(|play| play.played_ms);
        let found = (times().count(), times().min().unwrap_or(0), times().max());
        if found == (self.len, self.oldest_ms, self.latest_ms()) {
            Ok(())
        } else {
            Err("broken: the number or the times of the plays".into())
        }
    }

    /// The plays of a group.
    fn plays(&self, group: u16) -> &[Play] {
        let (_, page, own) = self.locate(group);
        &page[own]
    }

    /// The number and the plays of a group's page, and where the group is in it.
    fn locate(&self, group: u16) -> (u16, &[Play], Range<usize>) {
        let number = page_of(group, self.page_bits);
        let page: &[Play] = self.page(number).map_or(&[], |plays| plays);
        let group_of = |play: &Play| groups_of(play.listener)[usize::from(group >= FIRST_OVERFLOW)];
        let start = page.partition_point(|play| group_of(play) < group);
        (number, page, start..page.partition_point(|play| group_of(play) <= group))
    }
}

/// The number of a group's page.
fn page_of(group: u16, page_bits: Option<u8>) -> u16 {
    let shift = page_bits.filter(|_| group < FIRST_OVERFLOW).map_or(0, |bits| GROUP_BITS - u32::from(bits));
    group >> shift << shift
}

fn step_ms(window_ms: u64) -> u64 {
    (window_ms / STEPS_PER_WINDOW).max(STEP_MIN_MS)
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

    fn cap_plays(plays: &[(u64, u64)]) -> CapPlays {
        let mut cap_plays = CapPlays::default();
        for (listener, played_ms) in plays {
            cap_plays.add(Play { listener: *listener, played_ms: *played_ms }, LIMIT, true);
            assert_eq!(cap_plays.check(), Ok(()));
        }
        cap_plays
    }

    #[test]
    fn plays_count_until_they_leave_the_window() {
        let cap_plays = cap_plays(&[(7, 0), (7, 60), (8, 60)]);
        assert_eq!([0, 99, 100, 159, 160].map(|now_ms| cap_plays.count(7, now_ms, LIMIT)), [2, 2, 1, 1, 0]);
        assert_eq!([7, 8, 9].map(|listener| cap_plays.count(listener, 60, LIMIT)), [2, 1, 0]);
    }

    #[test]
    fn a_play_drops_what_its_group_no_longer_needs() {
        let mut cap_plays = cap_plays(&[(1, 0), (2, 50), (3, 50), (3, 60), (3, 70)]);
        let plays = |cap_plays: &CapPlays| cap_plays.page(0).map(|plays| plays.len());
        assert_eq!(plays(&cap_plays), Some(4), "two of listener 3, as many as the cap needs");
        cap_plays.add(Play { listener: 4, played_ms: 150 }, LIMIT, true);
        assert_eq!(plays(&cap_plays), Some(3), "listeners 1 and 2 have left the window");
        cap_plays.add(Play { listener: 4, played_ms: 140 }, LIMIT, true);
        assert_eq!((cap_plays.count(4, 150, LIMIT), cap_plays.latest_ms()), (2, Some(150)), "a clock may step back");
    }

    #[test]
    fn without_overflow_a_full_group_forgets_who_heard_it_longest_ago() {
        let listeners = LISTENERS_PER_GROUP_MAX as u64;
        let plays: Vec<_> = (0..listeners).map(|listener| (listener, listener % 50)).collect();
        for (overflows, first) in [(false, 0), (true, 1)] {
            let mut cap_plays = cap_plays(&plays);
            cap_plays.add(Play { listener: listeners, played_ms: 99 }, LIMIT, overflows);
            assert_eq!(cap_plays.check(), Ok(()));
            assert_eq!([0, 1, 50, listeners].map(|listener| cap_plays.count(listener, 99, LIMIT)), [first, 1, 1, 1]);
        }
    }

    #[test]
    fn there_is_no_room_while_a_listeners_group_and_overflow_group_are_full() {
        let listeners = (LISTENERS_PER_GROUP_MAX + LISTENERS_PER_OVERFLOW_MAX) as u64;
        let cap_plays = cap_plays(&(0..listeners).map(|listener| (listener, listener % 50)).collect::<Vec<_>>());
        assert!(!cap_plays.has_room(listeners, 99, LIMIT), "all of them are within the window");
        assert!(cap_plays.has_room(listeners, 100, LIMIT), "the first has left it");
        assert!(cap_plays.has_room(1 << (u64::BITS - OVERFLOW_BITS), 99, LIMIT), "another overflow group");
    }

    /// Groups are independent of each other, so 16 of the 4,096 stand for all.
    #[test]
    fn ten_million_listeners_are_counted_exactly() {
        let listeners = || (0..10_000_000 / 256).map(|number| crate::merge::chance(number, 0) >> 8);
        let mut cap_plays = CapPlays::default();
        for round in 0..2 {
            for listener in listeners() {
                assert!(cap_plays.has_room(listener, 0, LIMIT) && cap_plays.count(listener, 0, LIMIT) == round);
                cap_plays.add(Play { listener, played_ms: 0 }, LIMIT, true);
            }
        }
        assert!(listeners().all(|listener| cap_plays.count(listener, 0, LIMIT) == 2));
        assert_eq!((cap_plays.check(), size_of::<Play>()), (Ok(()), 16));
    }

    #[test]
    fn pages_follow_the_number_of_plays_and_change_no_count() {
        let mut grouped = CapPlays::default();
        let mut paged = CapPlays::default();
        let mut cell = CapPlays::default();
        // One listener in four belongs to the first group, which overflows.
        let listener = |number: u64| crate::merge::chance(number, 0) >> if number.is_multiple_of(4) { 12 } else { 0 };
        for number in 0..6_000 {
            let play = Play { listener: listener(number % 2_500), played_ms: number / 50 };
            if let Some(bits) = paged.bits_to_grow(true) {
                paged = paged.with_page_bits(bits);
            }
            grouped.add(play, LIMIT, true);
            let page = paged.add(play, LIMIT, true);
            cell.follow_page(&paged, page);
        }
        assert_eq!((paged.check(), &cell, paged.len()), (Ok(()), &paged, grouped.len()));
        assert_eq!((paged.page_bits(), paged.pages.range(..FIRST_OVERFLOW).count()), (Some(7), 128));
        let counts = |cap_plays: &CapPlays| {
            Vec::from_iter((0..2_500).map(|number| cap_plays.count(listener(number), 120, LIMIT)))
        };
        assert_eq!(counts(&paged), counts(&grouped));

        let (changed, _) = paged.forget_before(110, 1);
        assert_eq!((changed.len(), paged.check()), (1, Ok(())), "the rest is left for the next command");
        paged.forget_before(110, usize::MAX);
        assert_eq!((paged.len(), paged.bits_to_shrink(), paged.check()), (500, Some(3), Ok(())));
    }

    #[test]
    fn times_of_a_clock_that_was_ahead_move_back() {
        let mut cap_plays = cap_plays(&[(1, 10), (2, 90), (u64::MAX, 20)]);
        assert_eq!(cap_plays.move_back(50), [0]);
        assert_eq!((cap_plays.latest_ms(), cap_plays.check()), (Some(50), Ok(())));
        assert_eq!(cap_plays.count(2, 149, LIMIT), 1);
        assert_eq!(cap_plays.count(2, 150, LIMIT), 0);
    }
}
