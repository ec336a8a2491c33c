//! What a pacer is told at each step.

use super::{KnownShare, SAMPLES};
use crate::explain::Losses;

/// What happened since the last step, and where the money is. Counts are since the last step, sums of money are totals.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct StepInput {
    /// Now, UTC milliseconds.
    pub now_ms: u64,
    /// Candidates evaluated that the campaign was eligible for: in flight, on target, at or above the floor.
    pub opportunities: u64,
    /// The opportunities that no boost could have won. This count is an estimate, and `ratios` has no sample of them.
    pub out_of_reach: u64,
    /// Sum of the values of all opportunities.
    pub value_sum: f64,
    /// Sum of their prices in micros.
    pub price_sum_micros: f64,
    /// The value per micro of the latest opportunities within reach, up to [`SAMPLES`] of them.
    pub ratios: [f32; SAMPLES],
    /// The bids that have won by their relevance and their boost.
    pub offered: u64,
    /// The tokens among `takes` that claims took.
    pub claimed: u64,
    /// The claims of other nodes that the leader's token throttle refused. Only the leader counts them.
    pub throttled: u64,
    /// Tokens taken.
    pub takes: u64,
    /// The total price of the tokens taken. Each token has the price of its allowance.
    pub taken_micros: u64,
    /// The lost placements, by reason. Candidates below the relevance floor do not count as opportunities.
    pub lost: Losses,
    /// The placements that the floor promises an opt-in for these opportunities.
    pub floor_due: f64,
    /// How often the campaign's protection has spared one of its tracks.
    pub spared: u64,
    /// How often paid campaigns have displaced an opt-in's tracks.
    pub displaced: u64,
    /// Tokens that were billed in time.
    pub billed: u64,
    /// Tokens that are no longer expected to bill: skipped, released, or issued and unsettled at their closing.
    pub unbilled: u64,
    /// How many of the `unbilled` tokens are expected to bill late after all.
    pub awaited: f64,
    /// The billable share, if the pacer must use this one instead of learning it from `billed` and `unbilled`.
    pub share: Option<KnownShare>,
    /// Billed so far, in total.
    pub settled_micros: u64,
    /// Reserved in open allowances and neither settled nor released, as in the ledger.
    pub open_micros: u64,
    /// Tokens handed out, of the allowances that are still open.
    pub holds: Holds,
    /// The current day, if the campaign has a daily cap.
    pub day: Option<DaySpend>,
}

/// The money of the current day of a campaign with a daily cap.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DaySpend {
    /// When the day began.
    pub starts_ms: u64,
    /// When the next day begins.
    pub ends_ms: u64,
    /// The money that was billed for the tokens of this day.
    pub settled_micros: u64,
    /// The tokens that were handed out from the open allowances of this day.
    pub holds: Holds,
}

impl StepInput {
    /// The opportunities that the campaign won. These are its winning bids, plus the tokens that were taken without a
    /// claim, as a node of feature level 8 can do.
    pub fn wins(&self) -> u64 {
        self.takes.saturating_sub(self.claimed) + self.offered
    }

    /// Whether callers wanted the campaign's tokens. A claim may come to a node that has not made the bid.
    pub fn has_demand(&self) -> bool {
        self.opportunities > 0 || self.takes > 0 || self.claimed > 0
    }

    /// The opportunities that a boost could have won. `ratios` is a sample of them.
    pub fn within_reach(&self) -> u64 {
        self.opportunities.saturating_sub(self.out_of_reach)
    }

    /// The valid part of `ratios`.
    pub fn samples(&self) -> &[f32] {
        &self.ratios[..self.within_reach().min(SAMPLES as u64) as usize]
    }

    /// Adds the traffic that another node counted in the same period. The billing counts and the ledger's totals do not change.
    pub fn add(&mut self, other: &StepInput) {
        // Each node contributes samples in proportion to its opportunities. With 300 here and 100 there, three quarters
        // of the samples are kept.
        let known = |opportunities: u64| opportunities.min(SAMPLES as u64) as usize;
        let mine = self.within_reach();
        let theirs = other.within_reach();
        let samples = known(mine + theirs);
        let kept = (samples as u64 * mine).checked_div(mine + theirs).unwrap_or(0) as usize;
        let kept = kept.max(samples - known(theirs)).min(known(mine));
        self.ratios[kept..samples].copy_from_slice(&other.ratios[..samples - kept]);
        self.opportunities += other.opportunities;
        self.out_of_reach += other.out_of_reach;
        self.offered += other.offered;
        self.claimed += other.claimed;
        self.throttled += other.throttled;
        self.value_sum += other.value_sum;
        self.price_sum_micros += other.price_sum_micros;
        self.takes += other.takes;
        self.taken_micros += other.taken_micros;
        self.floor_due += other.floor_due;
        self.spared += other.spared;
        self.displaced += other.displaced;
        self.lost.add(&other.lost);
    }
}

/// Money of the tokens that were handed out from allowances that are still open.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Holds {
    /// The price of all these tokens.
    pub issued_micros: u64,
    /// The part of `issued_micros` that was billed.
    pub settled_micros: u64,
    /// The part of `issued_micros` that callers have released.
    pub released_micros: u64,
    /// The part of `issued_micros` that was reported as skipped, and is neither settled nor released.
    pub skipped_micros: u64,
    /// What the tokens of closed allowances are expected to bill late. This is not a part of `issued_micros`.
    pub late_micros: u64,
    /// The price of the plays that can no longer bill, and that must not be replaced while reports are missing.
    pub missing_micros: u64,
}

impl Holds {
    /// The money that the plan counts as spent for silent tokens: their expected late plays, and the plays whose reports
    /// are missing.
    pub(super) fn silent_micros(&self) -> u64 {
        self.late_micros.saturating_add(self.missing_micros)
    }

    /// The money that is still expected to settle, if `share` of the tokens bill. With 100 issued, 60 settled and a share of
    /// 0.8, that is 20. It never exceeds the money of the tokens whose outcome is unknown.
    pub(super) fn expected_micros(&self, share: f64) -> f64 {
        (self.issued_micros as f64 * share - self.settled_micros as f64).clamp(0.0, self.undecided_micros())
    }

    /// The money of the issued tokens that are neither settled, released nor skipped.
    pub(super) fn undecided_micros(&self) -> f64 {
        (self.pending_micros() - self.skipped_micros as f64).max(0.0)
    }

    /// The money of the issued tokens that are neither settled nor released.
    pub(super) fn pending_micros(&self) -> f64 {
        (self.issued_micros as f64 - self.settled_micros as f64 - self.released_micros as f64).max(0.0)
    }
}
