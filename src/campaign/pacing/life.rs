//! Chooses an allowance's *life*, which is the time during which a cell may issue its tokens.

use crate::{
    limits::{ALLOWANCE_LIFE_MAX_MS, ALLOWANCE_LIFE_MIN_MS},
    traffic::Batches,
};

/// A long flight extends the life to at most this. The limit exists because a deleted campaign stays in the book until its
/// allowances close.
const LIFE_BY_FLIGHT_MAX_MS: u64 = 600_000;

/// An allowance lasts for at most this share of a batch, so that its unused money can serve the same batch again.
const SHARE_OF_BATCH: f64 = 0.05;

/// The longest life of an allowance while a batch of requests is running.
pub(super) fn in_batch_ms(batches: &Batches) -> u64 {
    ((SHARE_OF_BATCH * batches.batch_ms) as u64).max(ALLOWANCE_LIFE_MIN_MS)
}

/// The life of an allowance. It is the longest of these three times, within fixed limits:
///
/// - An eighth of the hold time. Unused money stays reserved during both times, so the life adds little to that.
/// - The time of ten takes, so that allowances are not renewed all the time.
/// - A thousandth of the remaining flight. That ties up almost no money, and saves grants, which are most of the work
///   that a quiet campaign causes.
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
