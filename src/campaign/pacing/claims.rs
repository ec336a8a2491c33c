//! Learns the share of a campaign's offers that callers claim.
//!
//! A ranker may claim one offer in a hundred, so the memory is counted in claims and not in offers. A placement in a
//! finished slate counts as an offer that was claimed, so that both kinds of traffic can be mixed.

use crate::quote::QUOTE_LIFE_MS;

/// The offers that count as claimed before the first one. The share starts at 1, so a new campaign is too slow at
/// first and never too fast.
const PRIOR: f64 = 1.0;
/// The claims after which older counts have a third of their weight.
const MEMORY: f64 = 25.0;
/// In a short flight, the memory lasts at least this part of the flight instead of the life of a quote.
const FLIGHT_PART: u64 = 20;
/// The lowest share that the plan makes up for.
const SHARE_MIN: f64 = 1e-4;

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
        let by_time = elapsed_ms as f64 / QUOTE_LIFE_MS.min(flight_ms / FLIGHT_PART).max(1) as f64;
        let keep = (-by_claims.min(by_time)).exp();
        self.offered = self.offered * keep + offered as f64;
        self.claimed = self.claimed * keep + claimed as f64;
    }

    /// The probability that an offer is claimed.
    pub(super) fn mean(self) -> f64 {
        ((PRIOR + self.claimed) / (PRIOR + self.offered)).clamp(SHARE_MIN, 1.0)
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
