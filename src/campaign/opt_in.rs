//! Divides the listener cost that paid campaigns leave among opt-ins.
//!
//! An opt-in has no plan. Its score is the product of three numbers, up to its boost cap:
//!
//! | number | set by | purpose |
//! |---|---|---|
//! | the ceiling | each node, for each surface | The cost of all promotion meets the limit. |
//! | the track's quality | the campaign's actor | Better-liked tracks get more. |
//! | the floor factor | the campaign's actor | Each artist gets half of the average placements per opportunity. |
//!
//! One boost for all tracks moves in exactly the candidates that need least, so it buys the most plays for its cost.

use crate::listener_cost::{BINDING_SLATES, ceiling_change};

/// The ceiling starts low, because a high one would cost the first listeners far more than the limit.
const CEILING_START: f64 = 0.02;
/// The lowest ceiling. It lets nothing pass, even with the highest quality and floor factor.
const CEILING_MIN: f64 = 1e-4;
/// The floor, as a share of the average placements per opportunity.
const FLOOR: f64 = 0.5;
/// That average covers about this many slates, so it follows the ceiling closely.
const AVERAGE_SLATES: f64 = 200.0;
/// The average starts as if this many opportunities had been lost.
const AVERAGE_PRIOR: f64 = 20.0;

/// The highest floor factor.
pub const FLOOR_FACTOR_MAX: f64 = 3.0;
/// The factor is highest at a deficit of this many placements, or of this share of those that were due recently. The
/// share keeps a busy artist's factor from swinging between its bounds.
const DEFICIT_PLACEMENTS: f64 = 5.0;
const DEFICIT_SHARE: f64 = 0.05;
/// At most this multiple of that deficit is remembered. An artist whom no boost can help would otherwise keep the
/// highest factor long after that has changed.
const DEFICITS_KEPT: f64 = 4.0;
/// Takes and due placements fall to a third of their weight within this time, which is a busy allowance's life.
const MEMORY_MS: f64 = 600_000.0;

/// What all opt-ins have in common in one request.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OptInTerms {
    /// Their common boost.
    pub ceiling: f64,
    /// The placements that the floor promises for each opportunity.
    pub floor_share: f64,
    /// Whether paid campaigns use nearly the whole limit.
    pub is_crowded_out: bool,
}

/// What the opt-ins did in one slate. The default means that none has bid.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct OptInSlate {
    /// Their part of the slate's cost.
    pub cost: f64,
    /// The bids that count for the floor, and the winners among them.
    pub opportunities: u32,
    /// See `opportunities`.
    pub wins: u32,
    /// The highest boost cap of the bidders.
    pub boost_cap: f64,
}

/// The ceiling and the average of the opt-ins on one surface of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allotment {
    ceiling: f64,
    /// The slates for which the ceiling has moved under this limit, and those for which it still moves.
    slates: f64,
    active_slates: u32,
    /// The highest boost cap of the recent bidders. A higher ceiling would gain nothing, and take long to return.
    boost_cap: f64,
    /// Decayed counts.
    opportunities: f64,
    wins: f64,
}

impl Default for Allotment {
    fn default() -> Self {
        Self { ceiling: CEILING_START, slates: 0.0, active_slates: 0, boost_cap: 0.0, opportunities: 0.0, wins: 0.0 }
    }
}

impl Allotment {
    /// The same under a new limit, which it approaches with large steps again.
    pub(crate) fn restarted(self) -> Self {
        Self { slates: 0.0, ..self }
    }

    /// Counts a slate whose whole cost was this multiple of the limit. The ceiling rests while no opt-in bids.
    pub(crate) fn observe(&mut self, slate: OptInSlate, cost_in_limits: f64) {
        let keep = 1.0 - 1.0 / AVERAGE_SLATES;
        if slate.boost_cap > 0.0 {
            self.active_slates = BINDING_SLATES;
            self.boost_cap = slate.boost_cap.max(self.boost_cap * keep);
            self.opportunities = self.opportunities * keep + f64::from(slate.opportunities);
            self.wins = self.wins * keep + f64::from(slate.wins);
        }
        if self.active_slates > 0 {
            let ceiling = self.ceiling * ceiling_change(self.slates, cost_in_limits).exp();
            self.ceiling = ceiling.min(self.boost_cap.max(self.ceiling)).max(CEILING_MIN);
            self.slates += 1.0;
            self.active_slates -= 1;
        }
    }

    pub(crate) fn terms(&self, is_crowded_out: bool) -> OptInTerms {
        let floor_share = FLOOR * self.wins / (self.opportunities + AVERAGE_PRIOR);
        OptInTerms { ceiling: self.ceiling, floor_share, is_crowded_out }
    }

    /// The ceiling, if an opt-in has bid lately.
    pub(crate) fn active_ceiling(&self) -> Option<f64> {
        (self.active_slates > 0).then_some(self.ceiling)
    }
}

/// What the actor of an opt-in knows in place of a plan. All counts are from all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Uptake {
    /// The tokens that were issued and the placements that the floor promised, decayed until `at_ms`.
    pub(crate) takes: f32,
    pub(crate) due: f32,
    /// The promised placements less the wins.
    pub(crate) deficit: f32,
    pub(crate) at_ms: u64,
}

impl Uptake {
    /// Counts one step.
    pub(crate) fn observe(&mut self, now_ms: u64, due: f64, wins: u64, takes: u64) {
        let keep = (-(now_ms.saturating_sub(self.at_ms) as f64) / MEMORY_MS).exp();
        self.at_ms = now_ms;
        self.takes = (f64::from(self.takes) * keep + takes as f64) as f32;
        self.due = (f64::from(self.due) * keep + due) as f32;
        let deficit = f64::from(self.deficit) + due - wins as f64;
        let full = self.full_deficit();
        self.deficit = deficit.clamp(-full, DEFICITS_KEPT * full) as f32;
    }

    fn full_deficit(self) -> f64 {
        DEFICIT_PLACEMENTS.max(DEFICIT_SHARE * f64::from(self.due))
    }

    /// The factor on the boost. For example, a quiet artist who lacks two placements gets 1.8.
    pub(crate) fn floor_factor(self) -> f32 {
        (1.0 + (FLOOR_FACTOR_MAX - 1.0) * (f64::from(self.deficit) / self.full_deficit()).clamp(0.0, 1.0)) as f32
    }

    /// The takes that are expected within `life_ms`. A single take shows no rate. A short life counts as a usual one, so
    /// that each allowance of a surge is larger than all before it.
    pub(crate) fn takes_within(self, life_ms: u64) -> u64 {
        ((f64::from(self.takes) - 1.0) * (life_ms as f64 / MEMORY_MS).max(1.0)) as u64
    }

    /// The mean time between the recent takes. It is infinite without any.
    pub(crate) fn ms_between_takes(self) -> f64 {
        MEMORY_MS / f64::from(self.takes)
    }
}

#[cfg(test)]
mod tests;
