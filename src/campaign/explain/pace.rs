//! Whether a delivery is behind its plan, on it or ahead of it.

/// A campaign that has delivered this share of its plan is on plan. The same tolerance applies above the plan.
pub(super) const ON_PLAN_SHARE: f64 = 0.95;
/// A smaller difference from the plan is always a matter of chance.
const DIFFERENCE_MIN_PLAYS: u64 = 2;

/// How a delivery compares with its plan so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// It lacks more than a twentieth of the plan, and at least two plays.
    Behind,
    /// It is neither behind nor ahead.
    OnPlan,
    /// It exceeds the plan by more than a twentieth, and by at least two plays.
    Ahead,
}

impl Pace {
    /// The three amounts have the same unit, which is micros or plays. A price of 0 counts as 1.
    pub fn of(delivered: u64, planned: u64, price: u64) -> Self {
        let difference = delivered.abs_diff(planned);
        let is_small = difference / price.max(1) < DIFFERENCE_MIN_PLAYS
            || difference as f64 <= (1.0 - ON_PLAN_SHARE) * planned as f64;
        match (is_small, delivered < planned) {
            (true, _) => Self::OnPlan,
            (false, true) => Self::Behind,
            (false, false) => Self::Ahead,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Pace::*, *};

    #[test]
    fn a_difference_counts_from_a_twentieth_of_the_plan_and_two_plays() {
        for (delivered, planned, expected) in [
            (940, 1_000, Behind),
            (950, 1_000, OnPlan),
            (1_050, 1_000, OnPlan),
            (1_060, 1_000, Ahead),
            (0, 19, OnPlan),
            (0, 20, Behind),
            (20, 1, OnPlan),
            (20, 0, Ahead),
        ] {
            assert_eq!(Pace::of(delivered, planned, 10), expected, "{delivered} of {planned}");
        }
    }
}
