//! Learns how much of its offers a ranker really uses.
//!
//! A node computes a slate's cost as if every offer were played in place of the least relevant track. A ranker with rules
//! of its own plays fewer, or displaces other tracks. It can say so in a later request.

/// The reports fade within about this many slates, so that a ranker which stops reporting counts in full again.
const MEMORY_SLATES: f64 = 1_000.0;
/// The reports count half after this many offers.
const PRIOR_OFFERS: f64 = 10.0;
/// The bounds of a correction. They keep one wrong report from lifting the limit or stopping promotion.
const FACTOR_BOUNDS: (f64, f64) = (0.1, 10.0);

/// What became of the offers of some slates.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// The offers, and the summed cost that the nodes computed for them.
    pub offers: f64,
    /// See `offers`.
    pub offered_cost: f64,
    /// The promoted tracks of the finished slates, and the summed cost of those slates.
    pub used: f64,
    /// See `used`.
    pub used_cost: f64,
}

impl Usage {
    /// Lets one slate pass, and adds what its request reports.
    pub(super) fn add(&mut self, reported: Self) {
        let keep = 1.0 - 1.0 / MEMORY_SLATES;
        self.offers = self.offers * keep + reported.offers;
        self.offered_cost = self.offered_cost * keep + reported.offered_cost;
        self.used = self.used * keep + reported.used;
        self.used_cost = self.used_cost * keep + reported.used_cost;
    }

    /// The factor on the number of offers.
    pub(super) fn played_share(self) -> f64 {
        self.factor(self.used, self.offers)
    }

    /// The factor on their cost.
    pub(super) fn cost_factor(self) -> f64 {
        self.factor(self.used_cost, self.offered_cost)
    }

    fn factor(self, used: f64, offered: f64) -> f64 {
        if offered <= 0.0 {
            return 1.0;
        }
        let weight = self.offers / (self.offers + PRIOR_OFFERS);
        1.0 + weight * ((used / offered).clamp(FACTOR_BOUNDS.0, FACTOR_BOUNDS.1) - 1.0)
    }
}
