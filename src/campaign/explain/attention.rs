//! When a campaign's delivery is so poor that somebody should look at it.
//!
//! Each rule has two thresholds. A campaign is flagged below the lower one, and stays flagged up to the higher one.

use crate::{day::DAY_MS, traffic::HOUR_MS};

/// The share of the plan or of the budget below which a campaign is flagged, and the one at which that ends.
const FLAGGED_BELOW: f64 = 0.8;
const CLEARED_AT: f64 = 0.9;
/// The missing plays must exceed this many standard deviations of a random count, for a new and for an existing flag.
const DEVIATIONS: [f64; 2] = [3.0, 2.0];

/// Whether `plays` are so far below `wanted` that chance does not explain it.
pub fn is_short(plays: f64, wanted: f64, was_flagged: bool) -> bool {
    let share = if was_flagged { CLEARED_AT } else { FLAGGED_BELOW };
    plays < share * wanted && wanted - plays > DEVIATIONS[usize::from(was_flagged)] * wanted.sqrt()
}

/// Whether a plan of this length has run long enough to be judged. That takes a tenth of it, or at most a day, because
/// traffic follows the hours of the day only roughly. A campaign that has no play, or that is flagged already, is
/// judged after an hour at most.
pub fn can_judge(elapsed_ms: u64, plan_ms: u64, is_urgent: bool) -> bool {
    elapsed_ms >= (plan_ms / 10).min(if is_urgent { HOUR_MS } else { DAY_MS })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_needs_more_than_chance_and_lasts_until_the_campaign_has_recovered() {
        for (plays, wanted, raises, keeps) in [
            (790.0, 1_000.0, true, true),
            (850.0, 1_000.0, false, true),
            (900.0, 1_000.0, false, false),
            (0.0, 10.0, true, true),
            (0.0, 9.0, false, true),
            (7.0, 12.0, false, false),
            (0.0, 0.0, false, false),
        ] {
            assert_eq!([false, true].map(|was| is_short(plays, wanted, was)), [raises, keeps], "{plays} of {wanted}");
        }
    }
}
