//! Whether a delivery is behind its plan, on it or ahead of it.

/// A campaign that has delivered this share of its plan is on plan.
pub(super) const ON_PLAN_SHARE: f64 = 0.95;
/// Pacing lets a campaign lead its plan by up to this share of its budget.
pub(crate) const LEAD_MAX: f64 = 0.05;
/// A smaller difference from the plan is always a matter of chance.
const DIFFERENCE_MIN_PLAYS: u64 = 2;

/// How a delivery compares with its plan so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// It lacks more than a twentieth of the plan, and at least two plays.
    Behind,
    /// It is neither behind nor ahead.
    OnPlan,
    /// It exceeds the plan by more than a twentieth of the budget, and by at least two plays.
    Ahead,
}

impl Pace {
    /// The amounts have the same unit, which is micros or plays. A price of 0 counts as 1.
    pub fn of(delivered: u64, planned: u64, price: u64, budget: u64) -> Self {
        let difference = delivered.abs_diff(planned);
        let (pace, tolerance) = if delivered < planned {
            (Self::Behind, (1.0 - ON_PLAN_SHARE) * planned as f64)
        } else {
            (Self::Ahead, LEAD_MAX * budget as f64)
        };
        let is_small = difference / price.max(1) < DIFFERENCE_MIN_PLAYS || difference as f64 <= tolerance;
        if is_small { Self::OnPlan } else { pace }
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
            assert_eq!(Pace::of(delivered, planned, 10, planned), expected, "{delivered} of {planned}");
        }
    }

    #[test]
    fn the_lead_that_pacing_allows_is_on_plan() {
        assert_eq!([1_500, 1_510].map(|delivered| Pace::of(delivered, 1_000, 10, 10_000)), [OnPlan, Ahead]);
    }
}
