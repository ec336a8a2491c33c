//! Counts a node's latest placements, which the histories of parallel requests cannot have yet.
//!
//! For each listener and campaign, the node remembers the *total* that its latest placement has made: the promotions in that
//! request's history, and the placement itself. The next request counts that total or its own history, whichever is higher.
//! A placement that both know therefore counts once, whatever the ranker's clock says.

use std::collections::HashMap;

use crate::key_hash::KeyState;

/// How long a total counts. A page's requests come within a second, and its ranker then stores the history.
const MEMORY_MS: u64 = 5_000;
/// The most totals of one generation. Both generations then take about 10 MB. Beyond 20,000 placements a second, the
/// memory gets shorter.
const GENERATION_MAX: usize = 100_000;

/// The hash of a listener, and the key of a campaign.
type Key = (u64, u64);

#[derive(Clone, Copy)]
struct Total {
    placements: u32,
    at_ms: u64,
}

/// The latest totals of one node. All times are monotonic.
#[derive(Default)]
pub struct RecentPlacements {
    /// The totals that were written since `young_from_ms`, and those of the generation before.
    young: HashMap<Key, Total, KeyState>,
    old: HashMap<Key, Total, KeyState>,
    young_from_ms: u64,
}

impl RecentPlacements {
    /// Counts a further placement, unless it would exceed the `cap`. `in_history` is the request's own count.
    pub fn try_add(&mut self, key: Key, in_history: u32, cap: u32, now_ms: u64) -> bool {
        if now_ms >= self.young_from_ms + MEMORY_MS || self.young.len() >= GENERATION_MAX {
            self.old = std::mem::take(&mut self.young);
            self.young_from_ms = now_ms;
        }
        let mut placements = in_history;
        if let Some(total) = self.total(key)
            && now_ms < total.at_ms + MEMORY_MS
        {
            placements = placements.max(total.placements);
        }
        if placements >= cap {
            return false;
        }
        self.young.insert(key, Total { placements: placements + 1, at_ms: now_ms });
        true
    }

    /// Takes back a placement that the listener does not get after all.
    pub fn take_back(&mut self, key: Key) {
        if let Some(total) = self.total(key) {
            total.placements = total.placements.saturating_sub(1);
        }
    }

    fn total(&mut self, key: Key) -> Option<&mut Total> {
        self.young.get_mut(&key).or_else(|| self.old.get_mut(&key))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ANNA: Key = (1, 7);

    proptest! {
        #[test]
        fn pages_of_parallel_requests_reach_the_cap_and_never_exceed_it(
            cap in 1..8u32,
            pages in prop::collection::vec((1..7u32, 0..2 * MEMORY_MS), 8..12),
            began_ms in 0..3 * MEMORY_MS,
        ) {
            let mut recent = RecentPlacements::default();
            let mut now_ms = began_ms;
            let mut stored = 0;
            for (shelves, pause_ms) in pages {
                let mut placed = 0;
                for _ in 0..shelves {
                    placed += u32::from(recent.try_add(ANNA, stored, cap, now_ms));
                    now_ms += 500;
                }
                prop_assert_eq!(placed, shelves.min(cap - stored));
                stored += placed;
                now_ms += pause_ms;
            }
            prop_assert_eq!(stored, cap);
        }
    }

    #[test]
    fn a_placement_stops_counting_when_it_is_taken_back_or_old() {
        let mut recent = RecentPlacements::default();
        assert!(recent.try_add(ANNA, 0, 1, 0) && recent.try_add((2, 7), 0, 1, 0) && recent.try_add((1, 8), 0, 1, 0));
        recent.take_back(ANNA);
        assert!(recent.try_add(ANNA, 0, 1, 10));
        assert!(!recent.try_add(ANNA, 0, 1, MEMORY_MS + 9));
        assert!(recent.try_add(ANNA, 0, 1, MEMORY_MS + 10));
    }

    #[test]
    fn the_memory_is_bounded() {
        let mut recent = RecentPlacements::default();
        for listener in 0..3 * GENERATION_MAX as u64 {
            assert!(recent.try_add((listener, 7), 0, 1, 0));
        }
        assert_eq!(recent.young.len() + recent.old.len(), 2 * GENERATION_MAX);
    }
}
