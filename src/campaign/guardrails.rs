//! Limits that protect listeners: how often a listener gets a campaign, and how much of a reply is promoted.
//!
//! The relevance floor and the boost cap are part of [`super::score::Weights`].

mod filter;
mod history;
mod recent;

pub use self::{
    filter::{Capped, FrequencyFilter},
    history::ListenerHistory,
    recent::RecentPlacements,
};
pub use crate::book::cap_plays::groups::{CapPlays, FrequencyLimit, Play};

/// How many placements a slate of this size may have, rounded down.
pub fn slate_placements(slate_size: u32, promoted_share: f64) -> usize {
    // In floating point, 100 × 0.29 is just below 29. The small addition keeps it from being rounded down to 28.
    (f64::from(slate_size) * promoted_share + 1e-9) as usize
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
            assert_eq!(slate_placements(size, share), placements, "{share} of {size}");
        }
    }
}
