//! How fast a campaign should spend.
//!
//! A large budget spreads what is left over the traffic that is left, and chance evens out. A small budget would drift
//! from its plan that way. It therefore makes up for any difference within a few plays, and stops bidding while it is
//! ahead.

use super::{Pacer, Settings};
use crate::{score::Throttle, traffic::hour_of_week};

/// Share of the escrow's turnover time (see `horizon_ms`) that the plan leaves free at the end: a higher one spends
/// more of the budget, a lower one spends it on better opportunities.
const TAIL: f64 = 0.8;

/// Plays that a small campaign misses on average, as planned, and up to how many left it counts as small.
const MISSED_PLAYS: f64 = 0.05;
const FEW_PLAYS: f64 = 20.0;

/// A small campaign aims to finish early, so that it has time to replace placements that do not bill. That spare time is
/// at most `LAST_PLAYS_SHARE` of the flight, or the planned time of `LAST_PLAYS` plays if that is longer. The share is
/// halved if an unreported token would keep its money reserved for longer than the spare time.
const LAST_PLAYS_SHARE: f64 = 0.1;
const LAST_PLAYS: f64 = 1.3;

/// Sets how quickly a campaign returns to its plan. With a budget of `n` plays, it corrects any difference over the next
/// `WINDOW × n²` plays. For example, a budget of 100 plays does so over 30 plays. Spend then stays within about 4 % of the
/// budget from the plan. A budget of about 330 plays or more uses the whole rest of its flight.
const WINDOW: f64 = 0.003;
/// A campaign that is behind spends at most this many times as fast as the rest of its flight requires.
const HASTE_MAX: f64 = 3.0;
/// A campaign that is ahead spends at least this share of that rate, so that its threshold stays meaningful.
const HASTE_MIN: f64 = 0.25;

/// A campaign is throttled when it is ahead by this share of its budget.
const LEAD: f64 = 0.04;
/// The lead also grows in proportion to the budget, so that a budget of this many plays is never throttled.
const UNTHROTTLED_PLAYS: f64 = 10_000.0;

/// The plan since the campaign's latest change, at one moment. Amounts are in plays.
struct Course {
    /// All of its plays, and those that are due by now.
    plays: f64,
    due: f64,
    /// The plays that are billed or expected to bill.
    done: f64,
}

impl Pacer {
    /// What should be billed by `now_ms`: what was spent at the latest change, and the rest of the budget, spread over
    /// the rest of the flight as its traffic is.
    pub fn planned_micros(&self, now_ms: u64) -> u64 {
        let Settings { end_ms, budget_micros, plan_from_micros, .. } = self.settings;
        if now_ms >= end_ms {
            return budget_micros;
        }
        let from_ms = self.plan_from_ms();
        let shape = self.traffic.shape();
        let whole = shape.mass(from_ms, end_ms);
        let part = if whole > 0.0 { (shape.mass(from_ms, now_ms) / whole).min(1.0) } else { 0.0 };
        plan_from_micros.saturating_add((budget_micros.saturating_sub(plan_from_micros) as f64 * part) as u64)
    }

    /// How long a token's money is reserved, on average: what is reserved over the rate of takes (Little's law), at
    /// most until its allowance closes. Early outcomes make it short, whatever the hold time.
    pub(super) fn turn_ms(&self) -> f64 {
        let longest_ms = self.settings.escrow_ms(self.life_ms()) as f64;
        let out_micros = self.last.holds.pending_micros();
        match self.flow.value() {
            Some(micros_per_ms) => (out_micros / micros_per_ms).min(longest_ms),
            None if out_micros > 0.0 => longest_ms,
            None => 0.0,
        }
    }

    /// When the plan has spent the budget. Money of unbilled placements comes back late, so that with a low billable
    /// share the last part of the budget is spent ever more slowly: the plan leaves time for it. The last plays of a
    /// budget are tried one by one until they bill, which takes a small campaign the longer the less of them it has.
    pub(super) fn horizon_ms(&self, now_ms: u64) -> u64 {
        let share = self.share.mean();
        let last_parts_ms = TAIL * self.turn_ms() * (1.0 - share) / share;
        let plays = self.left_micros() / self.settings.price_micros.max(1) as f64;
        let tries = (plays / MISSED_PLAYS).ln().max(0.0) / -(1.0 - share).max(f64::MIN_POSITIVE).ln();
        let (escrow_ms, flight_ms) = (self.settings.escrow_ms(self.life_ms()) as f64, self.settings.flight_ms() as f64);
        let last_plays_ms = tries * escrow_ms / (1.0 + plays / FEW_PLAYS);
        // The time for the last plays assumes the worst of each try, so it would often take the whole flight.
        let all_plays = self.plays(self.settings.budget_micros as f64);
        let flight_share =
            if escrow_ms <= LAST_PLAYS_SHARE * flight_ms { LAST_PLAYS_SHARE } else { LAST_PLAYS_SHARE / 2.0 };
        let last_plays_ms = last_plays_ms.min(flight_share.max(LAST_PLAYS / all_plays) * flight_ms);
        let remaining_ms = self.settings.flight_left_ms(now_ms) as f64;
        self.settings.end_ms - last_parts_ms.min(remaining_ms / 2.0).max(last_plays_ms.min(remaining_ms)) as u64
    }

    /// What takes may cost per opportunity from now on, micros; `None` while nothing is known of the traffic.
    pub(super) fn rho_micros(&self, now_ms: u64) -> Option<f64> {
        let now_ms = now_ms.clamp(self.settings.start_ms, self.settings.end_ms);
        let expected = self.traffic.expected(now_ms, self.horizon_ms(now_ms))?;
        // The last opportunity may spend all that is left.
        let plan = self.left_micros() / expected.max(1.0) / self.share.mean() * self.course(now_ms).haste();
        // Unbilled money turns over once in the time that a token's money is reserved. With a faster plan, chance would
        // decide which opportunities find nothing free.
        let turn = self.traffic.expected(now_ms, now_ms + self.turn_ms() as u64)?;
        let unbilled = self.settings.budget_micros.saturating_sub(self.last.settled_micros) as f64;
        Some(plan.min(unbilled / turn.max(1.0)))
    }

    /// The rate of plays that would spend the rest of the budget by the end of the flight, at this hour of the week.
    pub(super) fn needed_plays_per_ms(&self) -> f64 {
        let (shape, now_ms) = (self.traffic.shape(), self.last.now_ms);
        let rest = shape.mass(now_ms.max(self.settings.start_ms), self.settings.end_ms);
        self.plays(self.left_micros()) * shape.weight(hour_of_week(now_ms)) / rest.max(1.0)
    }

    /// The time from which the plan runs.
    fn plan_from_ms(&self) -> u64 {
        self.settings.plan_from_ms.clamp(self.settings.start_ms, self.settings.end_ms)
    }

    fn course(&self, now_ms: u64) -> Course {
        let plays = self.plays(self.settings.budget_micros.saturating_sub(self.settings.plan_from_micros) as f64);
        let (shape, from_ms) = (self.traffic.shape(), self.plan_from_ms());
        let whole = shape.mass(from_ms, self.horizon_ms(now_ms));
        let part = if whole > 0.0 { (shape.mass(from_ms, now_ms) / whole).min(1.0) } else { 1.0 };
        Course { plays, due: plays * part, done: plays - self.plays(self.left_micros()) }
    }

    /// The limit on the wins of each cell until the next step.
    pub(super) fn throttle(&self) -> Throttle {
        if self.plays(self.settings.budget_micros as f64) >= UNTHROTTLED_PLAYS {
            return Throttle::OPEN;
        }
        let at_ms = self.last.now_ms.max(self.plan_from_ms());
        let Course { plays, due, done } = self.course(at_ms);
        // Before its first step, the pacer does not know what has been spent since the plan began.
        let (due, done) = if self.last.now_ms == 0 { (0.0, 0.0) } else { (due, done) };
        let allowed = due + plays * (LEAD + plays / UNTHROTTLED_PLAYS);
        if allowed >= plays || plays <= 1.0 {
            return Throttle::OPEN;
        }
        let plays_per_win = self.share.mean() * self.claims.mean();
        let shape = self.traffic.shape();
        let rest = shape.mass(at_ms, self.horizon_ms(at_ms)).max(1.0);
        let plays_per_ms = (plays - due) * shape.weight(hour_of_week(at_ms)) / rest;
        let [credit, credit_per_ms] = [allowed - done, plays_per_ms].map(|plays| (plays / plays_per_win) as f32);
        Throttle { at_ms, credit, credit_per_ms }
    }
}

impl Course {
    /// The rate that makes up for the difference within the window, as a multiple of the rate that takes all the time
    /// that is left.
    fn haste(&self) -> f64 {
        let Self { plays, due, done } = *self;
        let window = (WINDOW * plays * plays).max(1.0);
        if window >= plays - due || done >= plays {
            return 1.0;
        }
        let haste = (1.0 + (due - done) / window) * (plays - due) / (plays - done);
        haste.clamp(HASTE_MIN, HASTE_MAX)
    }
}
