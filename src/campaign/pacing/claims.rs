//! Learns how many tokens a campaign issues for each bid that wins by its relevance and its boost.
//!
//! The code calls such a bid an *offer*, and a request for its token a *claim*. There is about one claim for each offer if
//! nodes build the slates. A ranker's own model may claim only one offer in a hundred, or claim tracks that no boost would
//! have moved. The memory of the estimate is therefore measured in claims and not in offers.

/// The estimate starts as if this many offers had been made and claimed, so the ratio begins at 1.
const PRIOR: f64 = 1.0;
/// The claims after which older counts have a third of their weight.
const MEMORY: f64 = 25.0;
/// The memory lasts at least this long, except in a short flight.
const MEMORY_MIN_MS: u64 = 30_000;
/// In a short flight, the minimum memory is the flight's length divided by this. A flight of 200 seconds gives 10 seconds.
const FLIGHT_PART: u64 = 20;
/// The lowest number of claims per offer for which the plan compensates.
const SHARE_MIN: f64 = 1e-4;
/// The highest number of claims per offer for which the plan compensates.
const SHARE_MAX: f64 = 100.0;

/// Decayed counts of offers and claims.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ClaimedShare {
    pub(super) offered: f64,
    pub(super) claimed: f64,
}

impl ClaimedShare {
    /// Adds the offers and claims of a step that took `elapsed_ms`. The older counts fade by the number of claims or by the
    /// elapsed time, whichever fades them less.
    pub(super) fn observe(&mut self, offered: u64, claimed: u64, elapsed_ms: u64, flight_ms: u64) {
        // Fade by the expected claims if fewer have come. Otherwise the estimate would never notice that claims have
        // stopped.
        let by_claims = (claimed as f64).max(offered as f64 * self.mean()) / MEMORY;
        // An offer and its claim may be reported in different steps, so the memory must span the time between them.
        let memory_min_ms = MEMORY_MIN_MS.min(flight_ms / FLIGHT_PART).max(1);
        let by_time = elapsed_ms as f64 / memory_min_ms as f64;
        let keep = (-by_claims.min(by_time)).exp();
        self.offered = self.offered * keep + offered as f64;
        self.claimed = self.claimed * keep + claimed as f64;
    }

    /// The claims for each offer.
    pub(super) fn mean(self) -> f64 {
        ((PRIOR + self.claimed) / (PRIOR + self.offered)).clamp(SHARE_MIN, SHARE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    fn after(mut share: ClaimedShare, seconds: u32, offered: u64, claimed: u64) -> ClaimedShare {
        (0..seconds).for_each(|_| share.observe(offered, claimed, 1_000, DAY_MS));
        share
    }

    #[test]
    fn a_share_of_one_in_a_hundred_is_learned_and_a_change_is_followed() {
        let rare = after(ClaimedShare::default(), 100, 100, 1);
        assert!((0.010..0.011).contains(&rare.mean()), "{rare:?}");
        let frequent = after(rare, 200, 10, 5);
        assert!((0.45..0.51).contains(&frequent.mean()), "{frequent:?}");
        assert!(after(frequent, 200, 100, 0).mean() < 0.001);
    }

    #[test]
    fn a_model_that_adds_more_tracks_than_expected_raises_the_share_above_one() {
        assert!((2.9..=3.0).contains(&after(ClaimedShare::default(), 100, 2, 6).mean()));
    }

    #[test]
    fn finished_slates_leave_the_share_at_one() {
        assert_eq!(after(ClaimedShare::default(), 100, 7, 7).mean(), 1.0);
    }

    #[test]
    fn claims_that_arrive_a_step_after_their_offers_hardly_move_the_share() {
        let mut share = after(ClaimedShare::default(), 100, 5_000, 500);
        for _ in 0..50 {
            for (offered, claimed) in [(10_000, 0), (0, 1_000)] {
                share = after(share, 1, offered, claimed);
                assert!((0.09..0.11).contains(&share.mean()), "{share:?}");
            }
        }
    }
}
