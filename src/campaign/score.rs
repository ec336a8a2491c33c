//! The promotion score of one candidate: whether a campaign promotes it, and how much it boosts it.

/// The values that a campaign's pacer publishes for scoring. They are small and immutable, so readers copy them without a lock.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Weights {
    /// The multiplier: required normalised value per normalised price.
    pub mu: f64,
    /// The multiplier for bids. It is 0 until the campaign has measured its traffic, and `mu` from then on.
    pub offer_mu: f64,
    /// The factor that normalises a value. It is 1 divided by the running mean of the values.
    pub value_scale: f64,
    /// The factor that normalises a price in micros. It is 1 divided by the running mean of the prices.
    pub price_scale: f64,
    /// Highest score.
    pub boost_cap: f64,
    /// Candidates with a lower relevance are not promoted.
    pub relevance_floor: f64,
    /// The probability that a track which is held back competes for a candidate anyway.
    pub probe_chance: f64,
    /// The limit that keeps a campaign from running ahead of its plan.
    pub throttle: Throttle,
    /// The factor on an opt-in's boost. See [`crate::opt_in`].
    pub floor_factor: f32,
    /// How often a cell may spare the campaign's tracks until its next step. See [`crate::protection`].
    pub protection_credit: f32,
}

/// Limits the bids that a cell may win until the pacer publishes new weights.
///
/// The pacing threshold is learned from past opportunities, so it is too low at the start of a flight and after a surge of
/// traffic. Without this limit, a budget could be spent before the threshold has risen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Throttle {
    /// The time of the pacer's step, in UTC milliseconds.
    pub at_ms: u64,
    /// The cell bids while it has fewer wins than this. It is negative if the campaign is ahead of its plan.
    pub credit: f32,
    /// The growth of the credit after that step.
    pub credit_per_ms: f32,
}

impl Throttle {
    /// No limit.
    pub const OPEN: Self = Self { at_ms: 0, credit: f32::INFINITY, credit_per_ms: 0.0 };

    /// Whether a cell may bid after this many wins.
    #[inline]
    pub fn allows(self, wins: u64, now_ms: u64) -> bool {
        (wins as f32) < self.credit + self.credit_per_ms * now_ms.saturating_sub(self.at_ms) as f32
    }
}

/// The width of the random variation that is applied to values. Without it, a threshold could only accept all or none of
/// many candidates with the same value. The variation also keeps one of two equal campaigns from always being ahead.
pub const SCATTER: f64 = 0.1;

/// Varies a value by a random number in [0, 1). See [`SCATTER`].
#[inline]
pub fn scattered(value: f64, chance: f64) -> f64 {
    value * (1.0 + SCATTER * (chance - 0.5))
}

/// A candidate that needs this boost to enter its slate has the value 1.
const TYPICAL_NEED: f64 = 0.25;

/// Every candidate needs at least this boost, so that pacing can also refuse those that tie with the cutoff.
const NEED_MIN: f64 = 1e-3;

/// The boost that a candidate needs to beat a cutoff. For example, a relevance of 0.8 needs 0.25 to beat 1.
#[inline]
pub fn need(relevance: f64, cutoff: f64) -> f64 {
    if relevance > 0.0 { (cutoff / relevance - 1.0).max(NEED_MIN) } else { f64::INFINITY }
}

/// The value of a candidate that needs this boost. It is inversely proportional, so that the pacer's histogram tells
/// small boosts apart as well as large ones.
#[inline]
pub fn value_of_need(need: f64) -> f64 {
    TYPICAL_NEED / need
}

/// The boost of a small budget that has not measured its traffic yet. With the boost cap, its first play would cost
/// listeners as much as several later ones.
const FIRST_BOOST: f64 = 0.05;
/// A budget counts as small if its throttle allows fewer wins than this.
const FEW_WINS: f32 = 4.0;

impl Weights {
    /// Limits the boost of a small budget that has not measured its traffic yet, so that it waits for an opportunity that
    /// costs listeners little. For any other campaign the limit is infinite.
    #[inline]
    pub fn initial_boost(&self) -> f64 {
        if self.offer_mu == 0.0 && self.throttle.credit < FEW_WINS { FIRST_BOOST } else { f64::INFINITY }
    }

    /// The value that a candidate must exceed at this price.
    pub fn value_needed(&self, price_micros: u64) -> f64 {
        self.offer_mu * (price_micros as f64 * self.price_scale) / self.value_scale
    }

    /// The boost that moves exactly the candidates above the threshold into their slates. The boost cap does not limit it.
    #[inline]
    pub fn boost(&self, price_micros: u64) -> f64 {
        TYPICAL_NEED / self.value_needed(price_micros)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn weights(mu: f64) -> Weights {
        Weights {
            mu,
            offer_mu: mu,
            value_scale: 2.0,
            price_scale: 0.01,
            boost_cap: 1.5,
            relevance_floor: 0.1,
            probe_chance: 0.0,
            throttle: Throttle::OPEN,
            floor_factor: 1.0,
            protection_credit: 0.0,
        }
    }

    #[test]
    fn the_boost_is_enough_for_exactly_the_candidates_above_the_threshold() {
        let weights = weights(2.0);
        let cutoff = 1.25;
        assert_eq!((weights.boost(100), need(1.0, cutoff)), (0.25, 0.25));
        assert_eq!(value_of_need(need(1.0, cutoff)), weights.value_needed(100));
        assert_eq!((need(cutoff, cutoff), value_of_need(need(0.0, 0.0))), (NEED_MIN, 0.0));
    }

    proptest! {
        #[test]
        fn the_boost_never_rises_with_price_or_multiplier(
            price in 1u64..10_000, dearer in 0u64..10_000, mu in 0.01..100.0f64, choosier in 0.0..100.0f64,
        ) {
            let boost = weights(mu).boost(price);
            prop_assert!(boost > 0.0 && weights(mu).boost(price + dearer) <= boost);
            prop_assert!(weights(mu + choosier).boost(price) <= boost);
        }
    }
}
