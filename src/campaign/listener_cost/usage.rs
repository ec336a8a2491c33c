//! Learns how much of its offers a ranker really uses.
//!
//! A node computes a slate's cost as if every offer were played in place of the least relevant track. A ranker with rules
//! of its own plays fewer, or displaces other tracks. It can say so in a later request.

/// The reports fade within about this many slates, so that a ranker which stops reporting counts in full again.
const MEMORY_SLATES: f64 = 1_000.0;
/// The reports count half after this many offers.
const PRIOR_OFFERS: f64 = 10.0;
/// One report counts for at most this many offers, so that a wrong one neither lifts the limit nor stops promotion.
const REPORT_OFFERS_MAX: f64 = 50.0;
/// The bounds of a correction.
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

/// What the rankers of one meter have lately reported.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reported {
    usage: Usage,
    /// The offers that this node has made meanwhile. Those that no report covers count as played.
    offers: f64,
}

impl Reported {
    /// Lets a slate with this many offers pass, and adds what its request reports.
    pub(super) fn add(&mut self, report: Usage, offers: f64) {
        let keep = 1.0 - 1.0 / MEMORY_SLATES;
        let weight = REPORT_OFFERS_MAX / report.offers.max(REPORT_OFFERS_MAX);
        let Self { usage, .. } = self;
        usage.offers = usage.offers * keep + report.offers * weight;
        usage.offered_cost = usage.offered_cost * keep + report.offered_cost * weight;
        usage.used = usage.used * keep + report.used * weight;
        usage.used_cost = usage.used_cost * keep + report.used_cost * weight;
        self.offers = self.offers * keep + offers;
    }

    /// The factor on the number of offers.
    pub(super) fn played_share(self) -> f64 {
        self.factor(self.usage.used, self.usage.offers)
    }

    /// The factor on their cost.
    pub(super) fn cost_factor(self) -> f64 {
        self.factor(self.usage.used_cost, self.usage.offered_cost)
    }

    fn factor(self, used: f64, offered: f64) -> f64 {
        if offered <= 0.0 {
            return 1.0;
        }
        let weight = self.usage.offers / (self.usage.offers.max(self.offers) + PRIOR_OFFERS);
        1.0 + weight * ((used / offered).clamp(FACTOR_BOUNDS.0, FACTOR_BOUNDS.1) - 1.0)
    }
}
