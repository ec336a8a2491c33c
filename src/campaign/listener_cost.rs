//! Measures what promotion costs the listeners of a surface, and holds that cost at a limit.
//!
//! *Listener cost* is the share of a slate's summed relevance that promotion gives up, averaged over slates. One ceiling
//! on all boosts steers it. After each slate, the ceiling's logarithm moves in proportion to the relative error. The
//! errors therefore sum to almost nothing, so that the mean cost meets the limit.
//!
//! The *displaced share* is the share of the slates' unprotected tracks that promotion pushes out. Unlike listener cost, it
//! does not depend on the scale of relevance, and it says who loses. The ceiling follows the tighter of the two limits.
//!
//! That ceiling reacts only to the cost of paid campaigns. [Opt-ins](crate::opt_in) have a second one, which reacts to
//! the whole cost. They therefore yield before any paid campaign does.

mod load;

use self::load::Load;

use crate::{
    limits::BOOST_CAP_DEFAULT,
    opt_in::{Allotment, OptInSlate, OptInTerms},
    slate::Displacement,
};

/// The default limit on the displaced share.
pub const DISPLACED_SHARE_DEFAULT: f64 = 0.25;

/// The change of the ceiling's logarithm after a slate that cost nothing. The ceiling then follows a change within a few
/// hundred slates, and chance moves it by less than a tenth.
const STEP: f64 = 0.01;
/// The first steps under a new limit are larger. The `n`-th one is 1 / (`n` + this).
const FIRST_STEPS: f64 = 10.0;
/// One slate lowers the logarithm by at most this much.
const FALL_MAX: f64 = 0.5;
/// The ceiling rises only if it has lowered a boost within this many slates. It would otherwise grow without end while
/// demand is low, and take long to return.
pub(crate) const BINDING_SLATES: u32 = 64;
/// The lowest ceiling. It lets nothing pass, even at a hundred times the usual price.
const CEILING_MIN: f64 = 1e-5;
/// The usual price is a mean over about this many slates.
const PRICE_MEMORY: f64 = 1_000.0;
/// A slate's weight in the recent cost falls to a third within this time.
const MEMORY_MS: f64 = 300_000.0;
/// Paid campaigns crowd opt-ins out when they use this share of the limit.
const CROWDING_SHARE: f64 = 0.9;

/// The change of a ceiling's logarithm after a slate that cost this multiple of the limit. `slates` came before it.
pub(crate) fn ceiling_change(slates: f64, cost_in_limits: f64) -> f64 {
    (STEP.max(1.0 / (slates + FIRST_STEPS)) * (1.0 - cost_in_limits)).max(-FALL_MAX)
}

/// What promotion may take on one surface.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limits {
    /// The listener cost.
    pub cost: f64,
    /// The displaced share.
    pub displaced_share: f64,
}

impl Limits {
    /// A limit on listener cost alone.
    pub fn of_cost(cost: f64) -> Self {
        Self { cost, displaced_share: 1.0 }
    }
}

/// The highest boost of any campaign. It is proportional to the campaign's price.
#[derive(Clone, Copy, Debug, PartialEq, Default)]
pub struct Ceiling {
    /// The highest boost at the usual price.
    pub boost: f64,
    /// The usual price, or 0 while it is not known.
    pub usual_micros: f64,
}

impl Ceiling {
    /// No limit.
    pub const NONE: Self = Self { boost: f64::INFINITY, usual_micros: 0.0 };

    /// The highest boost at this price. A campaign with a goal in plays has the price 0, and counts as usual.
    #[inline]
    pub fn at(self, price_micros: u64) -> f64 {
        if price_micros == 0 || self.usual_micros == 0.0 {
            self.boost
        } else {
            self.boost * price_micros as f64 / self.usual_micros
        }
    }
}

/// What one slate has shown.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SlateCost {
    /// The share of its relevance that promotion gave up.
    pub cost: f64,
    /// Whether the ceiling lowered the boost of a paid campaign.
    pub is_lowered: bool,
    /// The mean price of the campaigns that could have promoted a candidate, or 0.
    pub price_micros: f64,
    /// The part that opt-ins had in it.
    pub opt_ins: OptInSlate,
    /// What became of its unprotected tracks.
    pub displacement: Displacement,
}

/// Decayed sums over the slates of about the last five minutes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Recent {
    /// The slates.
    pub slates: f64,
    /// Their cost.
    pub cost: f64,
    /// The opt-ins' part of it.
    pub opt_in_cost: f64,
    /// Their unprotected tracks.
    pub tracks: f64,
    /// Those of them that were displaced.
    pub displaced: f64,
}

impl Recent {
    /// The weight that a slate keeps after this time.
    pub fn kept(elapsed_ms: u64) -> f64 {
        (-(elapsed_ms as f64) / MEMORY_MS).exp()
    }

    /// These sums with a weight of `keep`, and the others.
    #[must_use]
    pub fn joined(self, keep: f64, other: Self) -> Self {
        Self {
            slates: self.slates * keep + other.slates,
            cost: self.cost * keep + other.cost,
            opt_in_cost: self.opt_in_cost * keep + other.opt_in_cost,
            tracks: self.tracks * keep + other.tracks,
            displaced: self.displaced * keep + other.displaced,
        }
    }

    /// The mean of a sum over these slates.
    pub fn mean(self, sum: f64) -> f64 {
        sum / self.slates.max(f64::MIN_POSITIVE)
    }

    /// The displaced share.
    pub fn displaced_share(self) -> f64 {
        self.displaced / self.tracks.max(f64::MIN_POSITIVE)
    }
}

/// The listener cost and the ceilings of one ranking model, on one surface and one node.
#[derive(Clone, Debug, Default)]
pub struct CostMeter {
    /// The recent slates, decayed until `at_ms`.
    recent: Recent,
    at_ms: u64,

    /// The mean logarithm of the prices, and their number.
    log_price: f64,
    prices: f64,
    steering: Option<Steering>,
}

#[derive(Clone, Copy, Debug)]
struct Steering {
    limits: Limits,
    load: Load,
    ceiling: f64,
    /// The slates under this limit, and those for which the ceiling may still rise.
    slates: f64,
    binding_slates: u32,
    opt_ins: Allotment,
}

impl CostMeter {
    /// Sets the limits, and returns the ceiling for the next slate.
    pub fn ceiling(&mut self, limits: Option<Limits>) -> Ceiling {
        if self.limits() != limits {
            let ceiling = self.steering.map_or(BOOST_CAP_DEFAULT, |steering| steering.ceiling);
            let opt_ins = self.steering.map(|steering| steering.opt_ins.restarted()).unwrap_or_default();
            let load = self.steering.map(|steering| steering.load).unwrap_or_default();
            self.steering =
                limits.map(|limits| Steering { limits, load, ceiling, slates: 0.0, binding_slates: 0, opt_ins });
        }
        let usual_micros = if self.prices > 0.0 { self.log_price.exp() } else { 0.0 };
        self.steering.map_or(Ceiling::NONE, |steering| Ceiling { boost: steering.ceiling, usual_micros })
    }

    /// What opt-ins bid in the next slate. Without a limit they do not bid.
    pub fn opt_in_terms(&self) -> Option<OptInTerms> {
        let Steering { limits, load, opt_ins, .. } = self.steering.as_ref()?;
        let paid_cost = self.recent.mean(self.recent.cost - self.recent.opt_in_cost);
        Some(opt_ins.terms((paid_cost / limits.cost).max(load.paid_use_of_share(*limits)) >= CROWDING_SHARE))
    }

    /// Counts a slate, and moves the ceilings.
    pub fn observe(&mut self, slate: SlateCost, monotonic_ms: u64) {
        let latest = Recent {
            slates: 1.0,
            cost: slate.cost,
            opt_in_cost: slate.opt_ins.cost,
            tracks: slate.displacement.tracks.into(),
            displaced: slate.displacement.displaced.into(),
        };
        self.recent = self.recent.joined(Recent::kept(monotonic_ms.saturating_sub(self.at_ms)), latest);
        self.at_ms = self.at_ms.max(monotonic_ms);
        if slate.price_micros > 0.0 {
            self.prices = (self.prices + 1.0).min(PRICE_MEMORY);
            self.log_price += (slate.price_micros.ln() - self.log_price) / self.prices;
        }
        let Some(Steering { limits, load, ceiling, slates, binding_slates, opt_ins }) = &mut self.steering else {
            return;
        };
        let [paid_load, whole_load] = load.observe(*limits, &slate);
        opt_ins.observe(slate.opt_ins, whole_load);
        *binding_slates = if slate.is_lowered { BINDING_SLATES } else { binding_slates.saturating_sub(1) };
        let change = ceiling_change(*slates, paid_load);
        if change < 0.0 || *binding_slates > 0 {
            *ceiling = (*ceiling * change.exp()).max(CEILING_MIN);
        }
        *slates += 1.0;
    }

    /// The recent slates at this time.
    pub fn recent(&self, monotonic_ms: u64) -> Recent {
        self.recent.joined(Recent::kept(monotonic_ms.saturating_sub(self.at_ms)), Recent::default())
    }

    /// The common boost of opt-ins, if one has bid lately.
    pub fn opt_in_ceiling(&self) -> Option<f64> {
        self.steering?.opt_ins.active_ceiling()
    }

    /// The limits that the latest slate had.
    pub fn limits(&self) -> Option<Limits> {
        self.steering.as_ref().map(|steering| steering.limits)
    }

    /// The ceiling at the usual price, if it has lowered a boost lately.
    pub fn binding_ceiling(&self) -> Option<f64> {
        self.steering.filter(|steering| steering.binding_slates > 0).map(|steering| steering.ceiling)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge::chance;

    /// The mean cost of some slates. Each has one candidate, which needs a boost of up to 1 and costs a tenth of that.
    fn mean_cost(meter: &mut CostMeter, limit: f64, wanted: f64, slates: u64) -> f64 {
        let mut sum = 0.0;
        for slate in 0..slates {
            let ceiling = meter.ceiling(Some(Limits::of_cost(limit))).at(20);
            let need = chance(slate, 1) as f64 / 2f64.powi(64);
            let cost = if need < wanted.min(ceiling) { need / 10.0 } else { 0.0 };
            let is_lowered = ceiling < wanted;
            meter.observe(SlateCost { cost, is_lowered, price_micros: 20.0, ..SlateCost::default() }, slate);
            sum += cost;
        }
        sum / slates as f64
    }

    #[test]
    fn the_mean_cost_meets_the_limit_from_the_start_and_after_a_change() {
        let mut meter = CostMeter::default();
        for limit in [0.01, 0.001, 0.03] {
            let cost = mean_cost(&mut meter, limit, 1.0, 5_000);
            assert!((cost / limit - 1.0).abs() < 0.05, "{cost} against {limit}");
            assert!(meter.binding_ceiling().is_some());
        }
    }

    #[test]
    fn a_long_time_of_low_demand_neither_lowers_boosts_nor_delays_the_limit() {
        let mut meter = CostMeter::default();
        let cost = mean_cost(&mut meter, 0.01, 0.2, 100_000);
        assert!((cost / 0.002 - 1.0).abs() < 0.03 && meter.binding_ceiling().is_none(), "{cost}");
        let cost = mean_cost(&mut meter, 0.01, 1.0, 2_000);
        assert!((cost / 0.01 - 1.0).abs() < 0.1, "{cost}");
    }

    #[test]
    fn the_ceiling_is_proportional_to_the_price_and_goes_with_the_limit() {
        let mut meter = CostMeter::default();
        mean_cost(&mut meter, 0.01, 1.0, 500);
        let ceiling = meter.ceiling(Some(Limits::of_cost(0.01)));
        assert!(
            (ceiling.at(40) / ceiling.at(20) - 2.0).abs() < 1e-9 && (ceiling.at(0) / ceiling.at(20) - 1.0).abs() < 1e-9
        );
        assert_eq!(meter.ceiling(None), Ceiling::NONE);
    }

    #[test]
    fn the_displaced_share_meets_its_limit_even_if_few_slates_have_an_unprotected_track() {
        for exposed_every in [1, 3, 50] {
            let mut meter = CostMeter::default();
            let mut all = Displacement::default();
            for slate in 0..3_000 * exposed_every {
                let ceiling = meter.ceiling(Some(Limits { cost: 0.01, displaced_share: 0.25 })).boost;
                let tracks = u32::from(slate % exposed_every == 0);
                let displaced = tracks * u32::from((chance(slate, 1) as f64 / 2f64.powi(64)) < ceiling);
                let displacement = Displacement { tracks, displaced, displaced_by_paid: displaced };
                let cost = 0.001 * f64::from(displaced);
                meter.observe(SlateCost { cost, is_lowered: true, displacement, ..SlateCost::default() }, slate);
                all.tracks += tracks;
                all.displaced += displaced;
            }
            let share = f64::from(all.displaced) / f64::from(all.tracks);
            assert!((0.23..0.28).contains(&share), "{share} with one slate in {exposed_every}");
        }
    }

    #[test]
    fn the_recent_cost_forgets_old_slates() {
        let mut meter = CostMeter::default();
        meter.observe(SlateCost { cost: 0.5, ..SlateCost::default() }, 0);
        meter.observe(SlateCost { cost: 0.1, ..SlateCost::default() }, 3_600_000);
        let Recent { slates, cost, .. } = meter.recent(3_600_000);
        assert!((slates - 1.0).abs() < 1e-3 && (cost - 0.1).abs() < 1e-3, "{slates} {cost}");
    }
}
