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
    /// Those of them that no boost could have won. This count is an estimate, and `ratios` has no sample of them.
    pub out_of_reach: u64,
    /// Sum of the values of all opportunities.
    pub value_sum: f64,
    /// Sum of their prices in micros.
    pub price_sum_micros: f64,
    /// Value per micro of the latest opportunities: of all, if there are no more than [`SAMPLES`].
    pub ratios: [f32; SAMPLES],
    /// The bids that have won by their relevance and their boost.
    pub offered: u64,
    /// The tokens among `takes` that claims took.
    pub claimed: u64,
    /// The claims of other nodes that the leader's token throttle refused. Only the leader counts them.
    pub throttled: u64,
    /// Tokens taken.
    pub takes: u64,
    /// Their price, at their allowances'.
    pub taken_micros: u64,
    /// Lost placements. Those below the relevance floor are no opportunities.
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
    /// How many of those are expected to bill late.
    pub awaited: f64,
    /// The billable share, if these counts must teach nothing.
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
    /// The opportunities that the campaign won.  A node of feature level 8 can also take a token without a claim.
    pub fn wins(&self) -> u64 {
        self.takes.saturating_sub(self.claimed) + self.offered
    }

    /// Whether callers wanted the campaign's tokens. A claim may come to a node that has not made the bid.
    pub fn has_demand(&self) -> bool {
        self.opportunities > 0 || self.takes > 0 || self.claimed > 0
    }

    /// The opportunities that `ratios` stands for.
    pub fn within_reach(&self) -> u64 {
        self.opportunities.saturating_sub(self.out_of_reach)
    }

    /// The valid part of `ratios`.
    pub fn samples(&self) -> &[f32] {
        &self.ratios[..self.within_reach().min(SAMPLES as u64) as usize]
    }

    /// Adds what another node saw in the same time. Sums of money, and what is known only in total, stay as they are.
    pub fn add(&mut self, other: &StepInput) {
        // Of the samples each keeps a part as large as its part of the opportunities.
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
    /// All of them.
    pub issued_micros: u64,
    /// Of these, settled.
    pub settled_micros: u64,
    /// Of these, released.
    pub released_micros: u64,
    /// Of these, neither settled nor released, and reported as skipped.
    pub skipped_micros: u64,
    /// Beside these, what the tokens of closed allowances are expected to bill late.
    pub late_micros: u64,
    /// The price of the plays that can no longer bill, and that must not be replaced while reports are missing.
    pub missing_micros: u64,
}

impl Holds {
    /// What the plan counts as spent for the tokens of closed allowances.
    pub(super) fn silent_micros(&self) -> u64 {
        self.late_micros.saturating_add(self.missing_micros)
    }

    /// What is still expected to settle, if `share` of the tokens become billable. Tokens settle once, so this falls to
    /// zero although unbilled tokens stay open until their allowance closes.
    pub(super) fn expected_micros(&self, share: f64) -> f64 {
        (self.issued_micros as f64 * share - self.settled_micros as f64).clamp(0.0, self.undecided_micros())
    }

    /// Neither settled, released nor skipped.
    pub(super) fn undecided_micros(&self) -> f64 {
        (self.pending_micros() - self.skipped_micros as f64).max(0.0)
    }

    /// Neither settled nor released.
    pub(super) fn pending_micros(&self) -> f64 {
        (self.issued_micros as f64 - self.settled_micros as f64 - self.released_micros as f64).max(0.0)
    }
}
