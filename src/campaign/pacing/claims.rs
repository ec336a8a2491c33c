//! Learns how many tokens a campaign issues for each bid that wins by its relevance and its boost.
//!
//! That ratio is about 1 if nodes build the slates. A ranker's own model may follow one score in a hundred, or add tracks that
//! no boost would have moved. The memory is therefore counted in tokens. The code calls such a bid an *offer*, and a request
//! for its token a *claim*.

/// The offers that count as claimed before the first one.
const PRIOR: f64 = 1.0;
/// The claims after which older counts have a third of their weight.
const MEMORY: f64 = 25.0;
/// The memory lasts at least this long, or this part of a short flight.
const MEMORY_MIN_MS: u64 = 30_000;
const FLIGHT_PART: u64 = 20;
/// The lowest and the highest ratio that the plan makes up for.
const SHARE_MIN: f64 = 1e-4;
const SHARE_MAX: f64 = 100.0;

/// Decayed counts of offers and claims.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct ClaimedShare {
    pub(super) offered: f64,
    pub(super) claimed: f64,
}

impl ClaimedShare {
    /// Counts the offers and claims of a step that took `elapsed_ms`.
    pub(super) fn observe(&mut self, offered: u64, claimed: u64, elapsed_ms: u64, flight_ms: u64) {
        // The expected claims count too. Otherwise the share would never notice that claims have stopped.
        let by_claims = (claimed as f64).max(offered as f64 * self.mean()) / MEMORY;
        // An offer and its claim may be reported in different steps, so the memory must span the time between them.
        let by_time = elapsed_ms as f64 / MEMORY_MIN_MS.min(flight_ms / FLIGHT_PART).max(1) as f64;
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
