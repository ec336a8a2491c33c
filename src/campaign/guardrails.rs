//! Limits that protect listeners: how often a listener gets a campaign, and how much of a reply is promoted.
//!
//! The relevance floor and the boost cap are part of [`super::score::Weights`].

mod filter;
mod history;

pub use self::{
    filter::{Capped, FrequencyFilter},
    history::History,
};
pub use crate::book::heard::groups::{FrequencyLimit, Heard, Play};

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
    use super::*;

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
}
