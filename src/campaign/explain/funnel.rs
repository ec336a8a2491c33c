//! What recently became of a campaign's candidates, stage by stage.

use super::{LostReason, NO_TRAFFIC_MS};
use crate::pacing::StepInput;

/// The counts keep this share at each step with traffic, so the last 50 steps weigh most.
const KEEP: f64 = 0.98;
/// The counts also fade with time, because a campaign with little traffic steps seldom.
const MEMORY_MS: f64 = 600_000.0;
/// Half a candidate is assumed to have passed each stage, so that one loss does not look like the loss of everything.
const ASSUMED_PASSED: f64 = 0.5;
/// This many losses at one stage are not a coincidence.
const LOSSES_MANY: f64 = 20.0;

/// A placement or a billing is recent for this long, or for as long as the plan needs for this many plays.
const RECENT_MS: f64 = 30_000.0;
const RECENT_PLAYS: f64 = 10.0;

/// Decayed counts of a campaign's recent traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Funnel {
    lost: [f32; LostReason::COUNTED],
    opportunities: f32,
    wins: f32,
    takes: f32,
    /// The time in which they were counted, and the plays that the plan needed in that time.
    elapsed_ms: f32,
    needed: f32,
    last_traffic_ms: u64,
    last_take_ms: u64,
    last_billing_ms: u64,
}

impl Funnel {
    /// Counts a step. `needed_per_ms` is the rate of plays that would spend the rest of the budget in time.
    pub(crate) fn observe(&mut self, step: &StepInput, needed_per_ms: f64) {
        if step.takes > 0 {
            self.last_take_ms = step.now_ms;
        }
        if step.opportunities + step.claimed == 0 && step.lost.is_empty() {
            return;
        }
        let last_ms = std::mem::replace(&mut self.last_traffic_ms, step.now_ms);
        let elapsed_ms = if last_ms == 0 { 0.0 } else { step.now_ms.saturating_sub(last_ms) as f64 };
        let keep = KEEP * (-elapsed_ms / MEMORY_MS).exp();
        let add = |sum: &mut f32, more: f64| *sum = (f64::from(*sum) * keep + more) as f32;
        self.lost.iter_mut().zip(step.lost.each()).for_each(|(sum, (_, count))| add(sum, count as f64));
        add(&mut self.opportunities, step.opportunities as f64);
        add(&mut self.wins, step.wins().saturating_sub(step.throttled) as f64);
        add(&mut self.takes, step.takes as f64);
        add(&mut self.elapsed_ms, elapsed_ms);
        add(&mut self.needed, needed_per_ms * elapsed_ms);
        if step.takes > 0 && step.lost[LostReason::NoAllowance] == 0 {
            // The allowance that the campaign was waiting for has arrived.
            self.lost[LostReason::NoAllowance as usize] = 0.0;
        }
    }

    /// Notes that a play has billed.
    pub(crate) fn observe_billing(&mut self, now_ms: u64) {
        self.last_billing_ms = now_ms;
    }

    /// Forgets the counts, because the settings have changed.
    pub(crate) fn restart(&mut self) {
        let Self { last_traffic_ms, last_take_ms, last_billing_ms, .. } = *self;
        *self = Self { last_traffic_ms, last_take_ms, last_billing_ms, ..Self::default() };
    }

    /// What can be said of a campaign that is behind its plan although no stage blocks it.
    pub(super) fn recovery(&self) -> LostReason {
        let per_ms = self.needed_per_ms().filter(|per_ms| *per_ms > 0.0);
        let recent_ms = per_ms.map_or(RECENT_MS, |per_ms| RECENT_MS.max(RECENT_PLAYS / per_ms));
        let is_recent = |at_ms: u64| at_ms > 0 && self.last_traffic_ms.saturating_sub(at_ms) as f64 <= recent_ms;
        match (is_recent(self.last_take_ms), is_recent(self.last_billing_ms)) {
            (false, _) => LostReason::NoPlacements,
            (true, false) => LostReason::NoBillings,
            (true, true) => LostReason::CatchingUp,
        }
    }

    /// Why the campaign has no traffic, if it has none.
    pub(super) fn silence(&self, now_ms: u64) -> Option<LostReason> {
        let is_recent = |at_ms: u64| at_ms > 0 && now_ms < at_ms + NO_TRAFFIC_MS;
        (!is_recent(self.last_traffic_ms)).then_some(LostReason::NoTraffic)
    }

    /// The time of the latest step with traffic, if there was one.
    pub(crate) fn last_traffic_ms(&self) -> Option<u64> {
        (self.last_traffic_ms > 0).then_some(self.last_traffic_ms)
    }

    /// The time of the latest step with a placement, if there was one.
    pub fn last_take_ms(&self) -> Option<u64> {
        (self.last_take_ms > 0).then_some(self.last_take_ms)
    }

    /// Returns the reason that has removed most candidates before they could become opportunities. It is `None` if
    /// there were no candidates, or if any of them became an opportunity.
    pub(super) fn loss_of_all(&self) -> Option<LostReason> {
        let floor = LostReason::RelevanceFloor;
        let organic = LostReason::Organic;
        let reason = if self.lost(organic) > self.lost(floor) { organic } else { floor };
        (self.opportunities == 0.0 && self.lost(reason) > 0.0).then_some(reason)
    }

    fn lost(&self, reason: LostReason) -> f64 {
        self.lost[reason as usize].into()
    }

    /// Whether most of an opt-in's recent bids have failed while paid campaigns used nearly the whole limit.
    pub(super) fn is_crowded_out(&self) -> bool {
        self.lost(LostReason::PaidFirst) > self.lost(LostReason::ListenerCost) + f64::from(self.wins) + ASSUMED_PASSED
    }

    /// The candidates that matched the targeting.
    pub(super) fn candidates(&self) -> f64 {
        f64::from(self.opportunities) + self.lost(LostReason::RelevanceFloor) + self.lost(LostReason::Organic)
    }

    pub(super) fn needed(&self) -> f64 {
        self.needed.into()
    }

    /// The candidates per millisecond that matched the targeting. It is `None` until a rate can be measured.
    pub fn candidates_per_ms(&self) -> Option<f64> {
        self.per_ms(self.candidates())
    }

    /// The plays per millisecond that the plan needed meanwhile.
    pub fn needed_per_ms(&self) -> Option<f64> {
        self.per_ms(self.needed())
    }

    /// The candidates per millisecond whose tracks were held back.
    pub(crate) fn held_back_per_ms(&self) -> Option<f64> {
        self.per_ms(self.lost(LostReason::HeldBack))
    }

    fn per_ms(&self, count: f64) -> Option<f64> {
        (self.elapsed_ms > 0.0).then(|| count / f64::from(self.elapsed_ms))
    }

    /// What this reason has taken, and what has passed its stage. Both are 0 for a reason that is no stage.
    fn stage(&self, reason: LostReason) -> (f64, f64) {
        let [opportunities, wins, takes] = [self.opportunities, self.wins, self.takes].map(f64::from);
        match reason {
            LostReason::Organic => (self.lost(reason), opportunities + self.lost(LostReason::RelevanceFloor)),
            LostReason::RelevanceFloor => (self.lost(reason), opportunities),
            LostReason::BoostCap => {
                (self.lost(reason), (opportunities - self.lost(LostReason::HeldBack) - self.lost(reason)).max(0.0))
            }
            LostReason::HeldBack => (self.lost(reason), (opportunities - self.lost(reason)).max(0.0)),
            LostReason::SlateFull => (self.lost(reason), takes),
            LostReason::NotClaimed => {
                let claimed = takes + self.lost(LostReason::SlateFull);
                ((wins - claimed).max(0.0), claimed)
            }
            _ if (reason as usize) < LostReason::COUNTED => (self.lost(reason), wins),
            _ => (0.0, 0.0),
        }
    }

    /// The share that this reason takes of what reaches its stage. It is 0 for a reason that is no stage.
    pub fn lost_share(&self, reason: LostReason) -> f64 {
        let (lost, passed) = self.stage(reason);
        lost / (lost + passed + ASSUMED_PASSED)
    }

    /// The share of the candidates that could become placements if pacing accepted all of them.
    ///
    /// A small campaign needs less than [`ASSUMED_PASSED`] in the time that the counts cover, so the assumption alone
    /// would fulfil its plan. It is therefore dropped after many losses, if nothing has passed the stage or if the
    /// campaign is behind its plan.
    pub(super) fn placeable_share(&self, is_behind: bool) -> f64 {
        use LostReason::{BoostCap, HeldBack, NotClaimed, Organic, RelevanceFloor, SlateFull};
        let passing = |(lost, passed): (f64, f64)| {
            let is_clear = lost >= LOSSES_MANY && (passed == 0.0 || is_behind);
            let passed = if is_clear { passed } else { passed + ASSUMED_PASSED };
            passed / (lost + passed)
        };
        let contests: f64 = LostReason::CONTESTS.into_iter().map(|reason| self.lost(reason)).sum();
        let stages =
            [Organic, RelevanceFloor, HeldBack, BoostCap, NotClaimed, SlateFull].map(|reason| self.stage(reason));
        stages.into_iter().chain([(contests, self.wins.into())]).map(passing).product()
    }
}
