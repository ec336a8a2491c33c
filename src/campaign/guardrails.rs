//! Limits that protect listeners: how often a listener gets a campaign, and how much of a reply is promoted.
//!
//! The relevance floor and the boost cap are part of [`super::score::Weights`].

use std::collections::BTreeMap;

pub use crate::book::heard::groups::{FrequencyLimit, Heard, Play};

/// Tokens without an outcome that are counted per campaign. Beyond it nobody gets the campaign until some have theirs or
/// expire. About 100 bytes each.
const HANDED_OUT_MAX: usize = 1_000_000;

/// Why a frequency cap refuses a placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capped {
    /// The listener has reached the cap.
    Listener,
    /// The campaign cannot count any more listeners or tokens.
    Full,
}

/// Counts the placements of one campaign per listener: what was heard, according to the book, and the tokens that were
/// handed out here and have no outcome yet.
///
/// `now_ms` may step back: no placement is forgotten early.
#[derive(Clone, Debug)]
pub struct FrequencyFilter {
    limit: FrequencyLimit,
    heard: Heard,
    /// When each token was handed out, by listener, allowance and sequence number.
    handed_out: BTreeMap<(u64, u32, u32), u64>,
    /// The listeners of the same tokens, by allowance and sequence number.
    listeners: BTreeMap<(u32, u32), u64>,
}

impl FrequencyFilter {
    /// Without tokens handed out.
    pub fn new(limit: FrequencyLimit, heard: Heard) -> Self {
        FrequencyFilter { limit, heard, handed_out: BTreeMap::new(), listeners: BTreeMap::new() }
    }

    /// Follows the book: a new limit, all plays, and which allowances are open.
    pub fn follow(&mut self, limit: FrequencyLimit, heard: Heard, is_open: impl Fn(u32) -> bool) {
        (self.limit, self.heard) = (limit, heard);
        let mut numbers: Vec<u32> = self.listeners.keys().map(|(number, _)| *number).collect();
        numbers.dedup();
        for number in numbers.into_iter().filter(|number| !is_open(*number)) {
            self.closed(number);
        }
    }

    /// Checks that one more placement for this listener (by its hash) is within the limit. Changes nothing.
    ///
    /// # Errors
    /// Why it is not.
    pub fn check(&self, listener: u64, now_ms: u64) -> Result<(), Capped> {
        if !self.limit.is_set() {
            return Ok(());
        }
        let own = self.handed_out.range((listener, 0, 0)..=(listener, u32::MAX, u32::MAX));
        let handed_out = own.filter(|(_, at_ms)| self.limit.covers(**at_ms, now_ms)).count();
        let count = self.heard.count(listener, now_ms, self.limit) + handed_out;
        if count >= self.limit.cap as usize {
            return Err(Capped::Listener);
        }
        let has_room = count > 0 || self.heard.has_room(listener, now_ms, self.limit);
        if has_room && self.handed_out.len() < HANDED_OUT_MAX { Ok(()) } else { Err(Capped::Full) }
    }

    /// Counts a token (allowance, sequence number) that was handed out, until it has an outcome or its allowance closes.
    pub fn hand_out(&mut self, listener: u64, token: (u32, u32), now_ms: u64) {
        if self.limit.is_set() {
            self.handed_out.insert((listener, token.0, token.1), now_ms);
            self.listeners.insert(token, listener);
        }
    }

    /// A token has its first outcome: only what the book says counts from now on. `heard` has the book's plays, and
    /// the page that the outcome changed.
    pub fn reported(&mut self, token: (u32, u32), heard: Option<(&Heard, u16)>) {
        self.take_back(token);
        if let Some((book, page)) = heard {
            self.heard.follow_page(book, page);
        }
    }

    /// An allowance has closed: its tokens that were never reported count no longer.
    pub fn closed(&mut self, number: u32) {
        let tokens: Vec<_> = self.listeners.range((number, 0)..=(number, u32::MAX)).map(|(token, _)| *token).collect();
        tokens.into_iter().for_each(|token| self.take_back(token));
    }

    /// Forgets tokens that have left the window. Takes one pass over all of them: call it rarely.
    pub fn sweep(&mut self, now_ms: u64) {
        let lapsed = self.handed_out.iter().filter(|(_, at_ms)| !self.limit.covers(**at_ms, now_ms));
        let lapsed: Vec<_> = lapsed.map(|((_, number, sequence), _)| (*number, *sequence)).collect();
        lapsed.into_iter().for_each(|token| self.take_back(token));
    }

    fn take_back(&mut self, token: (u32, u32)) {
        if let Some(listener) = self.listeners.remove(&token) {
            self.handed_out.remove(&(listener, token.0, token.1));
        }
    }
}

/// How many placements a reply may have: the smallest of what the caller uses and the share of its candidates that
/// may be promoted, rounded up so that a share above 0 allows one.
pub fn max_placements(slots: u32, candidates: usize, promoted_share: f64) -> usize {
    let share = (candidates as f64 * promoted_share.clamp(0.0, 1.0)).ceil() as usize;
    (slots as usize).min(share).min(candidates)
}

/// How many placements a slate of this size may have, rounded down. It is `None` if the caller gave no size.
pub fn slate_placements(slate_size: u32, promoted_share: f64) -> Option<usize> {
    // In floating point, 100 × 0.29 is just below 29. The small addition keeps it from being rounded down to 28.
    (slate_size > 0).then(|| (f64::from(slate_size) * promoted_share + 1e-9) as usize)
}

/// How many more promoted tracks a listener may have. A cap of 0 means no limit.
pub fn listener_room(listener_cap: u64, promoted_recently: u32) -> usize {
    if listener_cap == 0 { usize::MAX } else { listener_cap.saturating_sub(promoted_recently.into()) as usize }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A filter, and the sequence number of its next token; all are of allowance 1.
    struct Stage(FrequencyFilter, u32);

    impl Stage {
        fn new(cap: u32, window_ms: u64) -> Self {
            Self(FrequencyFilter::new(FrequencyLimit { cap, window_ms }, Heard::default()), 0)
        }

        /// Hands out a token if the filter allows it.
        fn admit(&mut self, listener: u64, now_ms: u64) -> bool {
            let allowed = self.0.check(listener, now_ms).is_ok();
            if allowed {
                self.0.hand_out(listener, (1, self.1), now_ms);
                self.1 += 1;
            }
            allowed
        }
    }

    #[test]
    fn the_window_slides() {
        let mut stage = Stage::new(2, 100);
        let steps = [(0, true), (60, true), (99, false), (100, true), (159, false), (160, true), (161, false)];
        for (now_ms, admitted) in steps {
            assert_eq!(stage.admit(7, now_ms), admitted, "at {now_ms}");
        }
        assert!(stage.admit(8, 161), "another listener has a count of its own");
    }

    #[test]
    fn no_cap_admits_all_and_remembers_nobody() {
        let mut stage = Stage::new(0, 100);
        assert!((0..100).all(|_| stage.admit(1, 0)));
        assert!(stage.0.handed_out.is_empty() && stage.0.listeners.is_empty());
    }

    #[test]
    fn a_clock_that_steps_back_forgets_nothing() {
        let mut stage = Stage::new(1, 100);
        assert!(stage.admit(1, 1000));
        assert!(!stage.admit(1, 10));
        stage.0.sweep(10);
        assert!(!stage.admit(1, 1099));
        stage.0.sweep(1100);
        assert!(stage.0.handed_out.is_empty() && stage.0.listeners.is_empty());
    }

    #[test]
    fn only_what_was_heard_counts_on_after_an_outcome() {
        let mut stage = Stage::new(1, 100);
        assert!(stage.admit(1, 0) && !stage.admit(1, 0));
        stage.0.reported((1, 0), None);
        assert!(stage.admit(1, 0), "the first token was released");
        let mut book = Heard::default();
        let page = book.add(Play { listener: 1, heard_ms: 20 }, stage.0.limit, true);
        stage.0.reported((1, 1), Some((&book, page)));
        stage.0.closed(1);
        assert!(!stage.admit(1, 119) && stage.admit(1, 120), "the second was heard");
    }

    #[test]
    fn a_token_that_is_never_reported_counts_until_its_allowance_closes() {
        let mut stage = Stage::new(1, 100);
        assert!(stage.admit(1, 0) && stage.admit(2, 0));
        stage.0.hand_out(3, (2, 0), 0);
        stage.0.closed(1);
        assert!(stage.admit(1, 0) && stage.admit(2, 0) && !stage.admit(3, 0), "allowance 2 is open");
        let limit = stage.0.limit;
        let heard = Heard::default();
        stage.0.follow(limit, heard, |number| number != 2);
        assert!(stage.admit(3, 0) && !stage.admit(1, 0), "allowance 2 had closed before a snapshot");
    }

    #[test]
    fn a_listener_who_cannot_be_remembered_is_refused_for_that_reason() {
        let limit = FrequencyLimit { cap: 1, window_ms: 100 };
        let mut heard = Heard::default();
        for listener in 0..768 {
            heard.add(Play { listener, heard_ms: 0 }, limit, true);
        }
        let filter = FrequencyFilter::new(limit, heard);
        let checked = [0, 768, u64::MAX].map(|listener| filter.check(listener, 0));
        assert_eq!(checked, [Err(Capped::Listener), Err(Capped::Full), Ok(())]);
    }

    #[test]
    fn a_slate_never_has_more_than_its_share() {
        for (size, share, placements) in [(10, 0.3, 3), (100, 0.29, 29), (10, 0.25, 2), (3, 0.3, 0), (7, 1.0, 7)] {
            assert_eq!(slate_placements(size, share), Some(placements), "{share} of {size}");
        }
        assert_eq!(slate_placements(0, 0.1), None);
    }

    #[test]
    fn the_smallest_limit_of_a_reply_wins() {
        let cases = [
            // slots, candidates, share, placements
            (0, 50, 1.0, 0),
            (3, 50, 1.0, 3),
            (3, 2, 1.0, 2),
            (30, 50, 0.1, 5),
            (30, 51, 0.1, 6),
            (1, 1, 0.01, 1),
            (5, 0, 1.0, 0),
            (5, 10, 0.0, 0),
        ];
        for (slots, candidates, share, placements) in cases {
            assert_eq!(max_placements(slots, candidates, share), placements, "{slots} {candidates} {share}");
        }
    }

    proptest! {
        #[test]
        fn no_window_ever_holds_more_than_the_cap(
            cap in 1u32..5, window_ms in 1u64..50, gaps in prop::collection::vec(0u64..20, 1..200),
        ) {
            let mut stage = Stage::new(cap, window_ms);
            let mut now_ms = 0;
            let mut admitted = Vec::new();
            for gap in gaps {
                now_ms += gap;
                let recent = admitted.iter().filter(|at_ms| now_ms - **at_ms < window_ms).count();
                let may = stage.admit(1, now_ms);
                prop_assert_eq!(may, recent < cap as usize);
                if may {
                    admitted.push(now_ms);
                }
            }
        }
    }
}
