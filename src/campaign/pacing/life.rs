//! Chooses for how long the tokens of an allowance are issued.

use crate::{
    limits::{ALLOWANCE_LIFE_MAX_MS, ALLOWANCE_LIFE_MIN_MS},
    traffic::Batches,
};

/// The longest life that only saves grants. A deleted campaign stays until its allowances close.
const LIFE_BY_FLIGHT_MAX_MS: u64 = 600_000;

/// An allowance lasts for at most this share of a batch, so that its unused money can serve the same batch again.
const SHARE_OF_BATCH: f64 = 0.05;

/// The longest life during a batch.
pub(super) fn in_batch_ms(batches: &Batches) -> u64 {
    ((SHARE_OF_BATCH * batches.batch_ms) as u64).max(ALLOWANCE_LIFE_MIN_MS)
}

/// How long an allowance's tokens are issued. The life covers ten takes, so that allowances are not renewed all the time.
/// It is short beside the hold time, because both strand money. In a long flight it is longer, because that strands
/// almost nothing, and grants are most of what a quiet campaign costs.
pub fn allowance_life_ms(hold_ms: u64, between_takes_ms: u64, flight_left_ms: u64) -> u64 {
    let by_flight_ms = (flight_left_ms / 1_000).min(LIFE_BY_FLIGHT_MAX_MS);
    let life_ms = (hold_ms / 8).max(between_takes_ms.saturating_mul(10)).max(by_flight_ms);
    life_ms.clamp(ALLOWANCE_LIFE_MIN_MS, ALLOWANCE_LIFE_MAX_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lives_are_an_eighth_of_the_hold_or_ten_takes() {
        for (hold, takes, life) in [
            (10_000, 0, 5_000),
            (300_000, 100, 37_500),
            (300_000, 10_000, 100_000),
            (3_600_000, 0, 450_000),
            (300_000, u64::MAX, 3_600_000),
        ] {
            assert_eq!(allowance_life_ms(hold, takes, 0), life, "hold {hold}, takes {takes}");
        }
    }

    #[test]
    fn a_long_flight_needs_few_allowances() {
        const DAY_MS: u64 = 86_400_000;
        for (takes, left, life) in [
            (0, 30 * DAY_MS, 600_000),
            (20_000, 30 * DAY_MS, 600_000),
            (200_000, 30 * DAY_MS, 2_000_000),
            (2_000, DAY_MS, 86_400),
            (2_000, DAY_MS / 24, 37_500),
        ] {
            assert_eq!(allowance_life_ms(300_000, takes, left), life, "takes {takes}, left {left}");
        }
    }
}
