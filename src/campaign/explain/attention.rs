//! When a campaign's delivery is so poor that somebody should look at it.
//!
//! The projection decides that. Only a campaign that has no projection yet is judged by its plan.

use super::pace::ON_PLAN_SHARE;
use crate::{day::DAY_MS, traffic::HOUR_MS};

/// A campaign is flagged if its projection is below this share of its budget.
pub const SHORT_BELOW: f64 = 0.9;
/// It stays flagged until its projection reaches this share.
pub const RECOVERED_FROM: f64 = ON_PLAN_SHARE;
/// A campaign is far behind below this share of its plan.
const FAR_BEHIND_BELOW: f64 = 0.8;
/// It must also lack this many standard deviations of a random count.
const FAR_BEHIND_DEVIATIONS: f64 = 3.0;

/// Whether a campaign with this projection leaves much of its budget unspent. All amounts are plays. A flag lasts until
/// the projection is on plan, so that it does not come and go.
pub fn falls_short(projected: f64, budget: f64, was_flagged: bool) -> bool {
    let share = if was_flagged { RECOVERED_FROM } else { SHORT_BELOW };
    // A small budget misses by its square root by chance.
    projected < share * budget && budget - projected > budget.sqrt()
}

/// Whether the delivered plays are so far below the plan that chance does not explain it.
pub fn is_far_behind(delivered: f64, planned: f64) -> bool {
    delivered < FAR_BEHIND_BELOW * planned && planned - delivered > FAR_BEHIND_DEVIATIONS * planned.sqrt()
}

/// Whether a plan of this length has run long enough to be judged. That takes a tenth of it, or at most a day, because
/// traffic follows the hours of the day only roughly. An urgent case, such as a campaign without any play, is judged after
/// an hour at most.
pub fn can_judge(elapsed_ms: u64, plan_ms: u64, is_urgent: bool) -> bool {
    elapsed_ms >= (plan_ms / 10).min(if is_urgent { HOUR_MS } else { DAY_MS })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_needs_more_than_chance_and_lasts_until_the_campaign_has_recovered() {
        for (projected, budget, raises, keeps) in [
            (840.0, 1_000.0, true, true),
            (920.0, 1_000.0, false, true),
            (950.0, 1_000.0, false, false),
            (6.0, 10.0, true, true),
            (7.0, 10.0, false, false),
            (0.0, 0.0, false, false),
        ] {
            let found = [false, true].map(|was| falls_short(projected, budget, was));
            assert_eq!(found, [raises, keeps], "{projected} of {budget}");
        }
    }

    #[test]
    fn being_far_behind_needs_more_than_chance() {
        for (delivered, planned, expected) in
            [(790.0, 1_000.0, true), (850.0, 1_000.0, false), (0.0, 10.0, true), (0.0, 9.0, false), (7.0, 12.0, false)]
        {
            assert_eq!(is_far_behind(delivered, planned), expected, "{delivered} of {planned}");
        }
    }
}
