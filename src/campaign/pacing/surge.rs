//! Notices that a campaign's traffic has surged.
//!
//! The expected traffic follows a change only over a tenth of the flight. After a surge, the threshold is therefore far
//! too low for a long time, and only the throttle holds the campaign to its plan.

/// Traffic above this multiple of the expected one counts as excess.
const USUAL_MAX: f64 = 3.0;
/// This many excess opportunities count as a surge. Steady random traffic reaches this less than once in a million times.
const EXCESS_MAX: f64 = 10.0;

/// A cumulative sum (CUSUM) of the excess opportunities. Once it has found a surge, it stays at that finding, because
/// traffic that has surged once is likely to surge again.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Surge {
    excess: f64,
}

impl Surge {
    /// Adds the opportunities beyond [`USUAL_MAX`] times the `expected` number to the excess. Lower traffic reduces the
    /// excess, unless a surge has already been found.
    pub(super) fn observe(&mut self, opportunities: u64, expected: f64) {
        if !self.was_seen() {
            self.excess = (self.excess + opportunities as f64 - USUAL_MAX * expected).max(0.0);
        }
    }

    pub(super) fn was_seen(self) -> bool {
        self.excess > EXCESS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twice_the_traffic_is_no_surge_but_a_hundred_times_is_and_stays_one() {
        let mut surge = Surge::default();
        (0..1_000).for_each(|_| surge.observe(200, 100.0));
        surge.observe(5, 0.05);
        assert!(!surge.was_seen());
        (0..2).for_each(|_| surge.observe(5, 0.05));
        surge.observe(1, 100.0);
        assert!(surge.was_seen());
    }
}
