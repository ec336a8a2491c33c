//! How fast a campaign should spend.
//!
//! A large budget spreads what is left over the traffic that is left, and chance evens out. A small budget would drift
//! from its plan that way. It therefore makes up for any difference within a few plays. Any budget stops bidding while it
//! is too far ahead.
//!
//! If requests come in batches, each batch spends what is due until the next one.

use super::{DaySpend, Holds, Pacer, Settings, life};
use crate::{day::DAY_MS, explain::LEAD_MAX, goal::Goal, score::Throttle, traffic::hour_of_week};

/// The factor on the time that the plan leaves at its end for spending unbilled money again. A higher factor spends
/// more of the budget, and a lower one spends it on better opportunities.
const RESPEND_FACTOR: f64 = 0.8;

/// The plan accepts that a small campaign ends this many plays short on average.
const MISSED_PLAYS: f64 = 0.05;
/// A campaign counts as small while it has up to about this many plays left.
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
/// It hurries only for the plays that it may lack by chance, which are this share of its budget or this many. It spreads any
/// further ones over the rest of its flight, because they would need much poorer opportunities.
const CHANCE_LAG: f64 = 0.04;
const CHANCE_LAG_PLAYS: f64 = 2.0;
/// A campaign that is ahead spends at least this share of that rate, so that its threshold stays meaningful.
const HASTE_MIN: f64 = 0.25;

/// The plan allows for a last batch that is smaller than usual by this share.
const BATCH_DOUBT: f64 = 0.3;

/// A campaign is throttled when it is ahead by this share of its budget.
const LEAD: f64 = 0.04;

/// After a surge of traffic, the spend may lead the displayed plan by this share of the budget. It is half a percentage point
/// below the promised lead, because the placements that are still open may bill more often than expected.
const SURGE_LEAD: f64 = LEAD_MAX - 0.005;
/// A small budget may lead by this many plays, even if they cost more than `SURGE_LEAD`.
const SURGE_LEAD_PLAYS: f64 = 2.0;
/// The limit on the lead assumes that the open placements bill this many standard deviations more often than expected.
const SURGE_DEVIATIONS: f64 = 2.0;
/// The limit on the lead also applies while the learned billable share is below this part of its recent peak.
const SURGE_DIP: f64 = 0.5;

/// Each node uses the throttle's credit by itself. A follower uses it twice before the leader's answer reflects its wins.
const USES_PER_NODE: usize = 2;

/// How many times this many nodes can use the throttle's credit in one set of weights. Each node's throttle is the
/// campaign's whole throttle divided by this number.
pub fn uses_of_credit(nodes: usize) -> f32 {
    if nodes > 1 { (USES_PER_NODE * nodes) as f32 } else { 1.0 }
}

/// The leader gives other nodes this many tokens beyond the throttle's credit, because they often bid with weights that are
/// one take out of date. Without these tokens, the leader refused 4 % of the claims for small budgets on three nodes.
const SPARE_TOKENS: f32 = 2.0;

/// The plan since the campaign's latest change, at one moment. Amounts are in plays.
struct Course {
    /// All of its plays.
    plays: f64,
    /// The plays that are due by now.
    due: f64,
    /// The plays that are billed or expected to bill.
    done: f64,
}

/// An amount to spend by a time: the budget within the flight, or the daily cap within the current day.
pub(super) struct Plan<'a> {
    pacer: &'a Pacer,
    /// The campaign's settings. The plan of a day has that day as its flight and the cap as its budget.
    settings: Settings,
    settled_micros: u64,
    holds: Holds,
}

impl Pacer {
    /// What should be billed by `now_ms`. See [`Settings::planned_micros`].
    pub fn planned_micros(&self, now_ms: u64) -> u64 {
        self.settings.planned_micros(self.traffic.shape(), now_ms)
    }

    /// The plan for the whole budget.
    pub(super) fn flight(&self) -> Plan<'_> {
        Plan { pacer: self, settings: self.settings, settled_micros: self.last.settled_micros, holds: self.last.holds }
    }

    /// The plan for the budget, and the plan for the current day if there is a daily cap. An opt-in has neither.
    ///
    /// If the budget needs the whole cap of every remaining day, only the day's plan counts. No later day could make up
    /// for what the other plan holds back today.
    pub(super) fn plans(&self) -> impl Iterator<Item = Plan<'_>> {
        let plans = match self.last.day {
            _ if self.settings.goal == Goal::OptIn => [None, None],
            None => [Some(self.flight()), None],
            Some(spend) => {
                let day = self.day(spend);
                let flight = if self.has_slack(&day) { Some(self.flight()) } else { None };
                [flight, Some(day)]
            }
        };
        plans.into_iter().flatten()
    }

    /// The plan that spreads the daily cap over the current day, as far as that lies within the flight.
    fn day(&self, spend: DaySpend) -> Plan<'_> {
        let end_ms = spend.ends_ms.min(self.settings.end_ms);
        let settings = Settings {
            start_ms: spend.starts_ms.max(self.settings.start_ms).min(end_ms),
            end_ms,
            goal: self.settings.goal.with_amount(self.settings.daily_cap_micros),
            plan_from_ms: 0,
            plan_from_micros: 0,
            ..self.settings
        };
        Plan { pacer: self, settings, settled_micros: spend.settled_micros, holds: spend.holds }
    }

    /// Whether the daily caps leave room to catch up later. They do if the rest of this `day`'s cap and the caps of all
    /// later days exceed the rest of the budget by at least one play.
    fn has_slack(&self, day: &Plan<'_>) -> bool {
        let later_days = self.settings.end_ms.saturating_sub(day.settings.end_ms).div_ceil(DAY_MS);
        let caps_micros = day.left_micros() + later_days as f64 * day.settings.goal.amount() as f64;
        self.plays(caps_micros - self.flight().left_micros()) >= 1.0
    }

    /// What issued tokens may cost per opportunity from now on, by the slower plan. It is `None` while nothing is known of
    /// the traffic.
    pub(super) fn rho_micros(&self, now_ms: u64) -> Option<f64> {
        self.plans().filter_map(|plan| plan.rho_micros(now_ms)).reduce(f64::min)
    }

    /// The rate of plays that the slower plan needs at this hour of the week. It is 0 without a plan.
    pub(super) fn needed_plays_per_ms(&self) -> f64 {
        self.plans().map(|plan| plan.needed_plays_per_ms()).reduce(f64::min).unwrap_or(0.0)
    }

    /// Limits how many bids each node may win for the campaign until the pacer's next step.
    pub(super) fn throttle(&self) -> Throttle {
        let all = self.throttle_of_all(0.0);
        let uses = self.uses_of_credit();
        Throttle { credit: all.credit / uses, credit_per_ms: all.credit_per_ms / uses, ..all }
    }

    /// How many times the campaign's nodes can use the throttle's credit or the protection credit before they get new
    /// weights.
    pub(super) fn uses_of_credit(&self) -> f32 {
        uses_of_credit(self.nodes)
    }

    /// Returns the limit on the tokens issued since this step, beyond which the leader refuses the claims of other nodes.
    ///
    /// A node may win one bid however small its part of the throttle's credit is. Without this limit, a small budget could
    /// therefore run ahead by one play for each node.
    pub fn token_throttle(&self) -> Throttle {
        if self.nodes > 1 { self.throttle_of_all(SPARE_TOKENS) } else { Throttle::OPEN }
    }

    /// Whether the budget is large enough to give this many nodes their own allowances. The lead that the throttle allows
    /// must be at least one play for each node. Otherwise only the leader can keep the campaign to its plan, and it issues
    /// all tokens.
    pub fn is_divisible(&self, nodes: usize) -> bool {
        self.plans().all(|plan| LEAD * self.plays(plan.settings.goal.amount() as f64) >= nodes as f64)
    }

    /// Returns the strictest limit on the wins of all nodes together, among each plan's usual throttle and surge throttle.
    /// `spare` extra wins are added to the usual throttles only.
    fn throttle_of_all(&self, spare: f32) -> Throttle {
        let mut strictest = Throttle::OPEN;
        for plan in self.plans() {
            let mut usual = plan.throttle();
            usual.credit += spare;
            for throttle in [usual, plan.surge_throttle()] {
                if throttle.credit < strictest.credit {
                    strictest = throttle;
                }
            }
        }
        strictest
    }

    /// How long a token's money stays reserved on average. By Little's law, that is the reserved money divided by the rate
    /// at which tokens are issued. The result is at most the time for which an unreported token keeps its money. With
    /// batched traffic, the result is in the plan's time, which runs faster than the clock during a batch.
    pub(super) fn turn_ms(&self) -> f64 {
        let longest_ms = self.settings.escrow_ms(self.life_ms()) as f64;
        if let Some(batches) = self.traffic.batches() {
            let longest_ms = longest_ms.min(self.settings.escrow_ms(life::in_batch_ms(batches)) as f64);
            // Convert to the plan's time, in which a batch lasts a whole period. The money is free again by the next batch.
            return (longest_ms * batches.period_ms / batches.batch_ms).min(batches.period_ms.max(longest_ms));
        }
        let out_micros = self.last.holds.pending_micros();
        match self.flow.value() {
            Some(micros_per_ms) => (out_micros / micros_per_ms).min(longest_ms),
            None if out_micros > 0.0 => longest_ms,
            None => 0.0,
        }
    }
}

impl Plan<'_> {
    /// Money that is neither billed nor expected to be billed by open holds or late plays, micros.
    pub(super) fn left_micros(&self) -> f64 {
        let expected = self.holds.expected_micros(self.pacer.share.mean()) + self.holds.silent_micros() as f64;
        (self.settings.goal.amount() as f64 - self.settled_micros as f64 - expected).max(0.0)
    }

    /// The money that a token is expected to bill.
    fn token_micros(&self) -> f64 {
        self.settings.price_micros.max(1) as f64 * self.pacer.share.mean()
    }

    /// The time within the flight that the plan has reached.
    fn reached_ms(&self, now_ms: u64) -> u64 {
        self.pacer.traffic.reached_ms(now_ms).clamp(self.settings.start_ms, self.settings.end_ms)
    }

    /// The opportunities that the current batch will probably still bring within the flight.
    fn rest_of_batch(&self, now_ms: u64) -> f64 {
        self.pacer.traffic.batches().map_or(0.0, |batches| {
            let all = (1.0 - BATCH_DOUBT) * batches.opportunities;
            (all - batches.current).min(all * self.settings.flight_left_ms(now_ms) as f64 / batches.batch_ms)
        })
    }

    /// How many tokens the plan issues within the next `life_ms`. The remaining money is spread over the expected traffic
    /// until the horizon, and each token counts with the money that it is expected to bill.
    pub(super) fn tokens_within(&self, life_ms: u64) -> u64 {
        let now_ms = self.reached_ms(self.pacer.last.now_ms);
        // If requests come in batches, each batch spends the money of the whole period until the next one. An allowance that
        // lasts for half of a batch therefore needs the tokens of half of that period.
        let life_ms = match self.pacer.traffic.batches() {
            Some(batches) => life_ms.max(((life_ms as f64 / batches.batch_ms).min(1.0) * batches.period_ms) as u64),
            None => life_ms,
        };
        let shape = self.pacer.traffic.shape();
        let traffic_until_horizon = shape.mass(now_ms, self.horizon_ms(now_ms));
        let traffic_within_life = shape.mass(now_ms, now_ms.saturating_add(life_ms).min(self.settings.end_ms));
        let part =
            if traffic_until_horizon > 0.0 { (traffic_within_life / traffic_until_horizon).min(1.0) } else { 1.0 };
        (self.left_micros() * part / self.token_micros()).ceil() as u64
    }

    /// The planned time between two takes.
    pub(super) fn ms_between_takes(&self) -> f64 {
        let remaining_ms = self.settings.flight_left_ms(self.pacer.last.now_ms) as f64;
        let takes = self.left_micros() / self.token_micros();
        if takes > 0.0 { (remaining_ms / takes).min(remaining_ms) } else { remaining_ms }
    }

    /// The time by which the plan aims to have spent the budget. That is before the end of the flight, because the money of
    /// unbilled placements is given back late and needs time to be spent again.
    pub(super) fn horizon_ms(&self, now_ms: u64) -> u64 {
        let share = self.pacer.share.mean();
        // Money is reserved (1 - share) / share further times on average before it bills, and each time takes `turn_ms`.
        // With a billable share of 0.2, for example, that is four further times.
        let respend_ms = RESPEND_FACTOR * self.pacer.turn_ms() * (1.0 - share) / share;
        let last_plays_ms = self.last_plays_ms();
        let flight_ms = self.settings.flight_ms() as f64;
        let remaining_ms = self.settings.flight_left_ms(now_ms) as f64;
        let spare_ms = match self.pacer.traffic.batches() {
            // With batches, each new reservation must wait for the next batch. Also allow for a smaller last batch.
            Some(batches) => respend_ms.min(flight_ms / 2.0).max(last_plays_ms) + BATCH_DOUBT * batches.period_ms,
            None => respend_ms.min(remaining_ms / 2.0).max(last_plays_ms),
        };
        self.settings.end_ms - spare_ms.min(remaining_ms) as u64
    }

    /// The time that a small budget needs at its end to repeat placements until they bill.
    fn last_plays_ms(&self) -> f64 {
        let share = self.pacer.share.mean();
        let plays = self.left_micros() / self.settings.price_micros.max(1) as f64;
        // After n tries, plays * (1 - share)^n plays are still unbilled. This is the n that leaves `MISSED_PLAYS`.
        let tries = (plays / MISSED_PLAYS).ln().max(0.0) / -(1.0 - share).max(f64::MIN_POSITIVE).ln();
        let escrow_ms = self.settings.escrow_ms(self.pacer.life_ms()) as f64;
        // The last few plays matter less to a larger budget.
        let needed_ms = tries * escrow_ms / (1.0 + plays / FEW_PLAYS);

        // Limit the result to a small part of the flight. `needed_ms` assumes that each try keeps its money reserved for as
        // long as possible, so it would often be the whole flight.
        let flight_ms = self.settings.flight_ms() as f64;
        let all_plays = self.pacer.plays(self.settings.goal.amount() as f64);
        let fits_a_try = escrow_ms <= LAST_PLAYS_SHARE * flight_ms;
        let flight_share = if fits_a_try { LAST_PLAYS_SHARE } else { LAST_PLAYS_SHARE / 2.0 };
        needed_ms.min(flight_share.max(LAST_PLAYS / all_plays) * flight_ms)
    }

    /// The money that this plan may reserve for tokens per opportunity from now on. It spreads the remaining money over the
    /// opportunities until the horizon, and corrects for a lead or a lag. It is `None` while nothing is known of the
    /// traffic.
    fn rho_micros(&self, now_ms: u64) -> Option<f64> {
        let traffic = &self.pacer.traffic;
        let reached_ms = self.reached_ms(now_ms);
        let expected = traffic.expected(reached_ms, self.horizon_ms(reached_ms))?.max(self.rest_of_batch(now_ms));
        // At least one opportunity is assumed, so that the last one may spend all that is left.
        let even_micros = self.left_micros() / expected.max(1.0) / self.pacer.share.mean();
        let planned_micros = even_micros * self.course(reached_ms).haste();

        // Limit the rate so that the unbilled money lasts until reserved money is given back. At a higher rate the money
        // would run out now and then, and chance instead of value would decide which opportunities are bought.
        let mut opportunities_per_turn = traffic.expected(reached_ms, reached_ms + self.pacer.turn_ms() as u64)?;
        if traffic.batches().is_some() {
            opportunities_per_turn = opportunities_per_turn.min(expected);
        }
        let unbilled_micros = self.settings.goal.amount().saturating_sub(self.settled_micros + self.holds.late_micros);
        Some(planned_micros.min(unbilled_micros as f64 / opportunities_per_turn.max(1.0)))
    }

    /// The rate of plays that would spend the rest of the budget by the end of the flight, at this hour of the week.
    fn needed_plays_per_ms(&self) -> f64 {
        let shape = self.pacer.traffic.shape();
        let now_ms = self.pacer.last.now_ms;
        let rest = shape.mass(now_ms.max(self.settings.start_ms), self.settings.end_ms);
        self.pacer.plays(self.left_micros()) * shape.weight(hour_of_week(now_ms)) / rest.max(1.0)
    }

    /// Returns the plan's total plays, the plays that are due by `now_ms`, and the plays that are billed or expected to
    /// bill.
    fn course(&self, now_ms: u64) -> Course {
        let plays = self.pacer.plays(self.settings.goal.amount().saturating_sub(self.settings.plan_from_micros) as f64);
        let shape = self.pacer.traffic.shape();
        let from_ms = self.settings.plan_starts_ms();
        let whole = shape.mass(from_ms, self.horizon_ms(now_ms));
        let part = if whole > 0.0 { (shape.mass(from_ms, now_ms) / whole).min(1.0) } else { 1.0 };
        Course { plays, due: plays * part, done: plays - self.pacer.plays(self.left_micros()) }
    }

    /// Limits the wins of all nodes together, so that the expected plays exceed the due ones by at most the share [`LEAD`]
    /// of the plan. The throttle's credit grows as further plays become due. There is no limit once that lead covers the
    /// whole plan.
    fn throttle(&self) -> Throttle {
        let at_ms = self.pacer.last.now_ms.max(self.settings.plan_starts_ms());
        // A batch may spend all that is due until the next one.
        let ahead_ms = self.pacer.traffic.batches().map_or(0, |batches| batches.longest_ms as u64);
        let Course { plays, mut due, mut done } = self.course(at_ms + ahead_ms);
        // Before its first step, the pacer does not know what has been spent since the plan began.
        if self.pacer.last.now_ms == 0 {
            due = 0.0;
            done = 0.0;
        }
        let allowed = due + plays * LEAD;
        if allowed >= plays || plays <= 1.0 {
            return Throttle::OPEN;
        }
        let plays_per_win = self.pacer.share.mean();
        let shape = self.pacer.traffic.shape();
        let rest = shape.mass(at_ms, self.horizon_ms(at_ms)).max(1.0);
        let plays_per_ms = (plays - due) * shape.weight(hour_of_week(at_ms)) / rest;
        let credit = ((allowed - done) / plays_per_win) as f32;
        Throttle { at_ms, credit, credit_per_ms: (plays_per_ms / plays_per_win) as f32 }
    }

    /// Limits the wins of all nodes after a surge of traffic, so that the billed plays lead the plan by at most
    /// [`SURGE_LEAD`].
    ///
    /// A surge distorts the learned shape of the week and the learned billable share. This limit therefore uses the prior
    /// shape and the recent peak of the share, and plans until the end of the flight instead of the horizon. It does not
    /// apply to steady traffic, where it made small budgets buy worse opportunities (a value ratio of 0.66 instead of
    /// 0.71).
    fn surge_throttle(&self) -> Throttle {
        let pacer = self.pacer;
        let settings = Settings { daily_cap_micros: 0, ..self.settings };
        let plays = pacer.plays(settings.goal.amount() as f64);
        let share = pacer.peak_share.at_least(pacer.share.mean());
        // Also treat a dip of the billable share as a surge. That detects the start of a large campaign, which has no
        // earlier traffic to compare with, but whose skips arrive before its streams.
        let has_surged = pacer.surge.was_seen() || pacer.share.mean() < SURGE_DIP * share;
        if !has_surged || plays <= 1.0 || pacer.traffic.batches().is_some() {
            return Throttle::OPEN;
        }
        let shape = pacer.traffic.prior();
        let at_ms = pacer.last.now_ms.max(settings.plan_starts_ms());
        let planned = pacer.plays(settings.planned_micros(shape, at_ms) as f64);
        // Subtract one play, because a cell still bids while any fraction of the throttle's credit is left.
        let allowed = planned + (SURGE_LEAD * plays).max(SURGE_LEAD_PLAYS) - 1.0;
        if allowed >= plays {
            return Throttle::OPEN;
        }
        // The open placements count with what they are expected to bill, plus a margin for chance.
        let undecided = pacer.plays(self.holds.undecided_micros());
        let by_chance = SURGE_DEVIATIONS * (undecided * share * (1.0 - share)).sqrt();
        let billing = (pacer.plays(self.holds.expected_micros(share)) + by_chance).min(undecided);
        let room = allowed - pacer.plays(self.settled_micros as f64 + self.holds.silent_micros() as f64) - billing;
        let plays_per_ms =
            (plays - planned) * shape.weight(hour_of_week(at_ms)) / shape.mass(at_ms, settings.end_ms).max(1.0);
        // The throttle's credit is not divided by the billable share, because every new placement may bill.
        Throttle { at_ms, credit: room as f32, credit_per_ms: plays_per_ms as f32 }
    }
}

impl Course {
    /// The factor on an even spending rate with which the campaign returns to its plan within the next few plays. It is
    /// above 1 if the campaign is behind, and below 1 if it is ahead. See [`WINDOW`].
    fn haste(&self) -> f64 {
        let Self { plays, due, done } = *self;
        let due = due.min(done + CHANCE_LAG_PLAYS.max(CHANCE_LAG * plays));
        let window = (WINDOW * plays * plays).max(1.0);
        if window >= plays - due || done >= plays {
            return 1.0;
        }
        // The first factor makes up the difference within `window` plays. The ratio after it avoids correcting twice,
        // because the even rate already spreads the difference over the rest of the flight.
        let haste = (1.0 + (due - done) / window) * (plays - due) / (plays - done);
        haste.clamp(HASTE_MIN, HASTE_MAX)
    }
}
