use proptest::prelude::*;

use super::*;
use crate::guardrails::Play;

/// A filter, and the sequence number of its next token; all are of allowance 1.
struct Stage(FrequencyFilter, u32);

impl Stage {
    fn new(cap: u32, window_ms: u64) -> Self {
        Self(FrequencyFilter::new(FrequencyLimit { cap, window_ms }), 0)
    }

    /// Hands out a token if the filter allows it.
    fn admit(&mut self, listener: u64, now_ms: u64) -> bool {
        let allowed = self.0.room(listener, now_ms).is_ok();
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
    assert!(stage.0.bytes() == 0);
}

#[test]
fn a_clock_that_steps_back_forgets_nothing() {
    let mut stage = Stage::new(1, 100);
    assert!(stage.admit(1, 1000));
    assert!(!stage.admit(1, 10));
    stage.0.sweep(10);
    assert!(!stage.admit(1, 1099));
    stage.0.sweep(1100);
    assert!(stage.0.bytes() == 0);
}

#[test]
fn only_what_was_heard_counts_on_after_an_outcome() {
    let mut stage = Stage::new(1, 100);
    assert!(stage.admit(1, 0) && !stage.admit(1, 0));
    stage.0.reported(1, (1, 0), None);
    assert!(stage.admit(1, 0), "the first token was released");
    let mut book = CapPlays::default();
    let page = book.add(Play { listener: 1, played_ms: 20 }, stage.0.limit, true);
    stage.0.reported(1, (1, 1), Some((&book, page)));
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
}

#[test]
fn a_listener_who_cannot_be_remembered_is_refused_for_that_reason() {
    let limit = FrequencyLimit { cap: 1, window_ms: 100 };
    let mut cap_plays = CapPlays::default();
    for listener in 0..768 {
        cap_plays.add(Play { listener, played_ms: 0 }, limit, true);
    }
    let filter = FrequencyFilter { cap_plays, ..FrequencyFilter::new(limit) };
    let checked = [0, 768, u64::MAX].map(|listener| filter.room(listener, 0));
    assert_eq!(checked, [Err(Capped::Listener), Err(Capped::Full), Ok(1)]);
}

#[test]
fn with_a_late_window_a_silent_token_counts_until_it_is_released_or_the_window_ends() {
    let mut stage = Stage::new(1, 1_000);
    stage.0.has_late_window = true;
    assert!(stage.admit(1, 0) && stage.admit(2, 0));
    stage.0.closed(1);
    assert!(!stage.admit(1, 500) && !stage.admit(2, 500));
    stage.0.reported(2, (1, 1), None);
    assert!(stage.admit(2, 500) && !stage.admit(1, 989) && stage.admit(1, 990));
}

#[test]
fn a_sweep_takes_short_steps_and_frees_the_memory_of_millions_of_silent_tokens() {
    let mut stage = Stage::new(1, 1_000);
    stage.0.has_late_window = true;
    assert!((0..1_100_000).all(|listener| stage.admit(listener, listener % 2 * 500)));
    stage.0.closed(1);
    for (now_ms, left) in [(1_000, 550_000), (1_500, 0)] {
        let before = stage.0.handed_out.len();
        let steps = 1 + std::iter::from_fn(|| stage.0.sweep(now_ms).then_some(())).count();
        assert_eq!((steps, stage.0.bytes()), (before.div_ceil(SWEEP_STEP), left * TOKEN_BYTES as u64));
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
