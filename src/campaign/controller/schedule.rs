//! Decides when a cell's next step is due.
//!
//! On the leader, a step runs the controller. On another node, a step sends a report to the leader. A step costs the
//! same however little it learns, so a campaign with little traffic steps seldom. The cost of many campaigns therefore
//! follows their traffic and not their number.
//!
//! The leader's answer can make a follower's cell [`Quiet`]. The cell then reports far less often, until it issues a token
//! or needs something from the leader.
//!
//! A node calls each leader once a second anyway. A report that asks for nothing waits for that *regular call*, so that
//! the calls between two nodes do not grow with their campaigns.

use crate::{explain::NO_TRAFFIC_MS, pacing::SAMPLES};

/// A flight that has traffic throughout gets at least this many steps.
const STEPS_MIN: u64 = 1_000;
/// Longest interval between two steps of a cell that has reached its step threshold.
pub const BUSY_INTERVAL_MAX_MS: u64 = 1_000;
/// The time between a node's regular calls to a leader. A busy cell reports in each of them.
pub const CALL_EVERY_MS: u64 = BUSY_INTERVAL_MAX_MS;
/// The longest interval of a cell below its step threshold. The limit grows in proportion to that threshold.
const SLOW_INTERVAL_MAX_MS: u64 = 30_000;
/// A quiet follower reports when it has counted this many opportunities.
pub const QUIET_OPPORTUNITIES: u64 = 64;
/// A quiet follower that has traffic throughout reports at least this often in a flight.
const QUIET_REPORTS_MIN: u64 = 100;
/// Longest interval of a quiet follower. With a longer one, the leader could conclude that the campaign has no traffic.
const QUIET_MAX_MS: u64 = NO_TRAFFIC_MS - 10_000;
/// The step threshold of a new campaign. The pacer learns this many values in one step.
pub const FIRST_STEP_THRESHOLD: u64 = SAMPLES as u64;
/// The leader requests the next allowance when the current one lasts for this many ticks. A grant takes two.
pub const LOOKAHEAD_TICKS: u64 = 3;
/// Other nodes request it this early, so that their tokens outlast an election if the leader dies.
const FOLLOWER_LOOKAHEAD_MS: u64 = 3_000;
/// A follower without an allowance repeats its request after this many ticks, as long as the leader has tokens.
const TICKS_BETWEEN_REQUESTS: u64 = 2;
/// A due step may wait for as long as this many opportunities usually take to arrive.
const DELAY_OPPORTUNITIES: u64 = 4;
/// The longest delay of a cell for which a claim or another node waits.
const URGENT_DELAY_MAX_MS: u64 = 500;

/// One moment, read from both clocks of a node.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// UTC milliseconds, for flights and allowances.
    pub now_ms: u64,
    /// Monotonic milliseconds, for intervals.
    pub monotonic_ms: u64,
}

/// The node that a cell is on.
#[derive(Clone, Copy, Debug)]
pub struct Site {
    /// The time between two ticks.
    pub tick_ms: u64,
    /// Whether the node runs the campaign's actor.
    pub is_leader: bool,
}

impl Site {
    /// How long before the end of an allowance the next one is requested.
    #[inline]
    fn lookahead_ms(self) -> u64 {
        if self.is_leader { LOOKAHEAD_TICKS * self.tick_ms } else { FOLLOWER_LOOKAHEAD_MS }
    }
}

/// How many new opportunities justify a step, after the pacer has learned from `learned` of them. The more the pacer
/// knows, the less a few new ones change.
#[inline]
pub fn step_threshold(learned: u64) -> u64 {
    (2 * learned).clamp(FIRST_STEP_THRESHOLD, 4 * FIRST_STEP_THRESHOLD)
}

/// How long a follower may postpone its report, if this many `nodes` bid for the campaign. The time is short enough for all
/// nodes together to cause the steps that a flight needs.
///
/// Weights change quickly while they are new, so the time is at most `steady_ms`. That is how long the actor has paced
/// the campaign with its current settings.
pub fn quiet_ms(flight_ms: u64, nodes: usize, steady_ms: u64) -> u64 {
    let reports = (STEPS_MIN / nodes.max(1) as u64).max(QUIET_REPORTS_MIN);
    (flight_ms / reports).min(QUIET_MAX_MS).min(steady_ms)
}

/// Lets a follower's cell postpone its next report while it issues no token. The default value postpones nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quiet {
    /// The report is due this long after the previous one.
    pub interval_ms: u64,
    /// The quiet ends early when the cell has counted this many opportunities.
    pub opportunities: u64,
}

impl Quiet {
    /// How a follower's cell may postpone its report after the leader has answered with `interval_ms` (see [`quiet_ms`]).
    /// `is_supplied` says that the cell has tokens, or knows that it must take them from the leader. A cell that is not
    /// supplied reports at its first opportunity, to ask for an allowance.
    pub fn after_answer(interval_ms: u64, is_supplied: bool) -> Self {
        match interval_ms {
            0 => Self::default(),
            _ => Self { interval_ms, opportunities: if is_supplied { QUIET_OPPORTUNITIES } else { 1 } },
        }
    }
}

/// How often a cell steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cadence {
    /// The monotonic time of the previous step.
    pub last_step_ms: u64,
    /// The longest time until the next step, if there is traffic. It is 0 before the first step.
    pub interval_ms: u64,
    /// The opportunities that the pacer has learned from. It stays 0 on a follower.
    pub learned: u64,
}

impl Cadence {
    /// The cadence after a step that found `opportunities` new ones. The new interval is the time that is expected to
    /// pass until the step threshold is reached again.
    pub fn after_step(self, site: Site, monotonic_ms: u64, opportunities: u64, flight_ms: u64) -> Self {
        let learned = if site.is_leader { self.learned + opportunities } else { 0 };
        let threshold = step_threshold(learned);
        let slow_max_ms = SLOW_INTERVAL_MAX_MS * threshold / FIRST_STEP_THRESHOLD;
        let elapsed_ms = monotonic_ms.saturating_sub(self.last_step_ms);
        let interval_ms = if self.interval_ms == 0 {
            // The first step cannot measure a rate.
            site.tick_ms
        } else if opportunities >= threshold {
            // A busy cell steps at every tick at first, and then less and less often.
            (2 * self.interval_ms).min(BUSY_INTERVAL_MAX_MS)
        } else {
            // Without any opportunity, the cell gets the longest interval.
            let until_threshold_ms =
                elapsed_ms.saturating_mul(threshold).checked_div(opportunities).unwrap_or(slow_max_ms);
            until_threshold_ms.clamp(self.interval_ms.min(slow_max_ms), slow_max_ms)
        };
        let interval_ms = interval_ms.max(site.tick_ms).min(flight_ms / STEPS_MIN);
        Self { last_step_ms: monotonic_ms, interval_ms, learned }
    }

    /// How long a due step may wait if a node cannot make all steps at once, as at midnight. That is the time in which
    /// the cell usually gets a few opportunities, so each waiting cell loses about the same number.
    pub fn delay_max_ms(self, monotonic_ms: u64, backlog: Backlog) -> u64 {
        // Estimate the time between two opportunities from the cadence and from the backlog, and use the shorter one.
        let by_cadence_ms = self.interval_ms / step_threshold(self.learned);
        let elapsed_ms = monotonic_ms.saturating_sub(self.last_step_ms);
        let by_backlog_ms = elapsed_ms.checked_div(backlog.opportunities).unwrap_or(u64::MAX);
        let delay_ms = DELAY_OPPORTUNITIES * by_cadence_ms.min(by_backlog_ms);
        if backlog.is_urgent { delay_ms.min(URGENT_DELAY_MAX_MS) } else { delay_ms }
    }
}

/// What is left of a cell's allowance.
#[derive(Clone, Copy, Debug)]
pub struct Supply {
    /// Tokens that are not issued yet.
    pub tokens: u32,
    /// They may be issued until this time, in UTC milliseconds.
    pub issue_until_ms: u64,
}

impl Supply {
    /// The monotonic time at which the allowance has expired, so that its unissued tokens must be given back.
    fn return_ms(self, at: Moment) -> u64 {
        at.monotonic_ms + (self.issue_until_ms + 1).saturating_sub(at.now_ms)
    }
}

/// The facts that show how long a cell's allowance will last.
#[derive(Clone, Copy, Debug)]
pub struct Outlook {
    /// The node that the cell is on.
    pub site: Site,
    /// How often the cell steps.
    pub cadence: Cadence,
    /// Tokens issued since the previous step.
    pub takes: u64,
    /// The cell's allowance, if it has one.
    pub supply: Option<Supply>,
}

/// The work that waits for a cell's next step.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// Opportunities since the previous step, including those that other nodes have reported.
    pub opportunities: u64,
    /// Unissued tokens wait to be given back, or a claim or another node waits for an allowance.
    pub is_urgent: bool,
    /// The cell is on a follower that may get an allowance, and the leader had tokens when it last answered.
    pub may_request: bool,
    /// How long the leader's latest answer lets a follower postpone its report.
    pub quiet: Quiet,
    /// The leader's latest answer lets the cell be quiet for at least [`CALL_EVERY_MS`]. This is false while the weights are
    /// new and change quickly, and in a flight that lasts only minutes.
    pub is_steady: bool,
    /// A bid or a winner has found no token on this follower, and its request for an allowance is still open.
    pub misses_tokens: bool,
    /// The leader has recalled the unissued tokens that wait to be given back.
    pub is_recalled: bool,
}

impl Outlook {
    /// Whether the allowance will be used up within the lookahead, at the rate of takes since the previous step.
    #[inline]
    pub fn is_used_up_soon(&self, monotonic_ms: u64) -> bool {
        let left = self.supply.map_or(0, |supply| u64::from(supply.tokens));
        let elapsed_ms = monotonic_ms.saturating_sub(self.cadence.last_step_ms).max(self.site.tick_ms);
        left == 0 || self.takes.saturating_mul(self.site.lookahead_ms()) >= left.saturating_mul(elapsed_ms)
    }

    /// Whether the cell has no allowance, or one that will be used up or expire within the lookahead.
    pub fn runs_out(&self, at: Moment) -> bool {
        let expires_soon = |supply: Supply| supply.issue_until_ms <= at.now_ms + self.site.lookahead_ms();
        self.supply.is_none_or(expires_soon) || self.is_used_up_soon(at.monotonic_ms)
    }

    /// The monotonic time at which the cell's next step is due. That is now if urgent work waits or the tokens are running
    /// out. Otherwise it is the regular time, or earlier if an allowance must be requested or given back.
    pub fn due_ms(&self, at: Moment, backlog: Backlog) -> u64 {
        if backlog.is_urgent || self.needs_more(at) {
            return at.monotonic_ms;
        }
        let regular_ms = self.regular_ms(backlog);
        match self.supply {
            // Step in time to request the next allowance. If a step has already tried that, step when this one expires.
            Some(supply) => regular_ms.min(self.renewal_ms(supply, at).unwrap_or(supply.return_ms(at))),
            None if backlog.may_request && !self.is_quiet(backlog) => {
                regular_ms.min(self.cadence.last_step_ms + TICKS_BETWEEN_REQUESTS * self.site.tick_ms)
            }
            None => regular_ms,
        }
    }

    /// The monotonic time at which a follower's cell reports, if its node's next regular call to the leader is at `call_ms`.
    /// A report waits for a regular call, unless the cell needs tokens or new weights, or answers a recall.
    ///
    /// On a large cluster, most cells have only a few opportunities and win none. Their requests for allowances are a
    /// precaution, and wait too.
    pub fn report_ms(&self, at: Moment, backlog: Backlog, call_ms: u64) -> u64 {
        let due_ms = self.due_ms(at, backlog);
        let needs_tokens = backlog.misses_tokens || self.takes > 0;
        let has_tokens = self.supply.is_some_and(|supply| supply.tokens > 0);
        let asks_for_allowance = needs_tokens && !has_tokens && backlog.may_request;
        if asks_for_allowance || !backlog.is_steady || backlog.is_recalled || self.needs_more(at) {
            return due_ms;
        }
        // Choose the last call before the regular step time, so that a cell which issues tokens reports in every call.
        let later_calls = self.regular_ms(backlog).saturating_sub(call_ms) / CALL_EVERY_MS;
        let with_call_ms = call_ms + later_calls * CALL_EVERY_MS;
        if backlog.opportunities >= FIRST_STEP_THRESHOLD {
            // Report as soon as the step is due, because this may be a burst after a pause, with outdated weights.
            return with_call_ms.min(due_ms);
        }
        let report_ms = with_call_ms.min(due_ms.max(call_ms));
        if needs_tokens
            && let Some(supply) = self.supply
            && let Some(renewal_ms) = self.renewal_ms(supply, at)
        {
            return report_ms.min(renewal_ms);
        }
        report_ms
    }

    /// Whether the takes since the previous step will soon use up the allowance. It requires new takes, so that a grant
    /// which was just refused is not requested again at once.
    fn needs_more(&self, at: Moment) -> bool {
        self.supply.is_some() && self.takes > 0 && self.is_used_up_soon(at.monotonic_ms)
    }

    /// Whether a follower's cell may still postpone its report, because it has issued no token and has seen few
    /// opportunities.
    fn is_quiet(&self, backlog: Backlog) -> bool {
        self.takes == 0 && backlog.opportunities < backlog.quiet.opportunities
    }

    /// The monotonic time of the next step by the cell's cadence, without regard to the end of its allowance. A busy cell
    /// has a shorter interval, and a quiet follower has a longer one.
    fn regular_ms(&self, backlog: Backlog) -> u64 {
        let Self { site, cadence, takes, supply } = *self;
        // A follower that issues tokens reports often, so that it soon learns when the actor has failed.
        let is_busy = supply.is_none()
            || (takes > 0 && !site.is_leader)
            || backlog.opportunities >= step_threshold(cadence.learned);
        let interval_ms = if is_busy { cadence.interval_ms.min(BUSY_INTERVAL_MAX_MS) } else { cadence.interval_ms };
        let quiet_ms = if self.is_quiet(backlog) { backlog.quiet.interval_ms } else { 0 };
        cadence.last_step_ms + interval_ms.max(quiet_ms)
    }

    /// The monotonic time at which to request the next allowance, which is one lookahead before `supply` expires. It is
    /// `None` if a step has run since that time, or if the allowance has expired.
    fn renewal_ms(&self, supply: Supply, at: Moment) -> Option<u64> {
        let expires_ms = at.monotonic_ms + supply.issue_until_ms.checked_sub(at.now_ms)?;
        let renewal_ms = expires_ms.saturating_sub(self.site.lookahead_ms());
        (self.cadence.last_step_ms < renewal_ms).then_some(renewal_ms)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const LEADER: Site = Site { tick_ms: 100, is_leader: true };
    const FOLLOWER: Site = Site { tick_ms: 100, is_leader: false };

    /// The first intervals of a follower's cell with this many opportunities a second.
    fn intervals(a_second: f64, flight_ms: u64) -> [u64; 6] {
        let mut cadence = Cadence::default();
        [(); 6].map(|()| {
            // A step needs at least one opportunity.
            let elapsed_ms = cadence.interval_ms.max((1_000.0 / a_second) as u64);
            let opportunities = (a_second * elapsed_ms as f64 / 1_000.0).round() as u64;
            cadence = cadence.after_step(FOLLOWER, cadence.last_step_ms + elapsed_ms, opportunities, flight_ms);
            cadence.interval_ms
        })
    }

    #[test]
    fn a_campaign_that_has_learned_much_waits_for_more_opportunities() {
        let interval_ms = |opportunities, learned_after: u64| {
            let before = Cadence { last_step_ms: 0, interval_ms: 100, learned: learned_after - opportunities };
            before.after_step(LEADER, 8_000, opportunities, 7 * DAY_MS).interval_ms
        };
        assert_eq!([8, 16, 32, 1_000].map(|learned| interval_ms(8, learned)), [16_000, 32_000, 64_000, 64_000]);
        assert_eq!([1, 64].map(|opportunities| interval_ms(opportunities, 1_000)), [120_000, 200]);
    }

    #[test]
    fn steps_come_seldom_with_little_traffic_and_often_with_much_of_it_or_in_a_short_flight() {
        assert_eq!(intervals(0.2, DAY_MS), [100, 30_000, 30_000, 30_000, 30_000, 30_000]);
        assert_eq!(intervals(10.0, DAY_MS), [100, 1_600, 1_000, 1_600, 1_000, 1_600]);
        assert_eq!(intervals(1_000.0, DAY_MS), [100, 200, 400, 800, 1_000, 1_000]);
        assert_eq!(intervals(0.2, 600_000), [100, 600, 600, 600, 600, 600]);
        assert_eq!(intervals(1_000.0, 20_000), [20; 6], "a flight of seconds steps at every tick");
    }

    #[test]
    fn the_next_step_is_due_when_the_table_says() {
        // The previous step was at 10,000, the interval is 30 s, and it is 10,100 now.
        let cadence = Cadence { last_step_ms: 10_000, interval_ms: 30_000, learned: 0 };
        let at = Moment { now_ms: 10_100, monotonic_ms: 10_100 };
        let supply = |tokens, issue_until_ms| Some(Supply { tokens, issue_until_ms });
        let calm = Backlog::default();
        let busy = Backlog { opportunities: FIRST_STEP_THRESHOLD, ..calm };
        let quiet = |is_supplied: bool, opportunities| Backlog {
            opportunities,
            may_request: !is_supplied,
            quiet: Quiet::after_answer(50_000, is_supplied),
            ..calm
        };
        for (case, site, takes, supply, backlog, due_ms) in [
            ("little traffic", LEADER, 1, supply(100, 99_000), calm, 40_000),
            ("the threshold is reached", LEADER, 1, supply(100, 99_000), busy, 11_000),
            ("tokens to return", LEADER, 0, supply(100, 99_000), Backlog { is_urgent: true, ..calm }, 10_100),
            ("tokens for three more ticks", LEADER, 1, supply(3, 99_000), calm, 10_100),
            ("tokens for four more ticks", LEADER, 1, supply(4, 99_000), calm, 40_000),
            ("used up, and the last grant was refused", LEADER, 0, supply(0, 99_000), calm, 40_000),
            ("expires before the regular step", LEADER, 0, supply(100, 20_000), calm, 19_700),
            ("the renewal was requested already", LEADER, 0, supply(100, 10_200), calm, 10_201),
            ("expired", LEADER, 0, supply(100, 10_099), calm, 10_100),
            ("no allowance", LEADER, 0, None, calm, 11_000),
            ("a follower renews earlier", FOLLOWER, 0, supply(100, 20_000), calm, 17_000),
            ("a follower that issues tokens", FOLLOWER, 1, supply(100, 99_000), calm, 11_000),
            ("a follower that may request", FOLLOWER, 0, None, Backlog { may_request: true, ..calm }, 10_200),
            ("a quiet follower that was refused", FOLLOWER, 0, None, quiet(true, 63), 60_000),
            ("the same with enough opportunities", FOLLOWER, 0, None, quiet(true, 64), 11_000),
            ("a quiet holder", FOLLOWER, 0, supply(100, 99_000), quiet(true, 63), 60_000),
            ("a quiet holder renews in time", FOLLOWER, 0, supply(100, 20_000), quiet(true, 1), 17_000),
            ("a token ends the quiet", FOLLOWER, 1, supply(100, 99_000), quiet(true, 1), 11_000),
            ("a quiet follower with no opportunities", FOLLOWER, 0, None, quiet(false, 0), 60_000),
            ("the same after its first opportunity", FOLLOWER, 0, None, quiet(false, 1), 10_200),
        ] {
            assert_eq!(Outlook { site, cadence, takes, supply }.due_ms(at, backlog), due_ms, "{case}");
        }
    }

    #[test]
    fn a_report_waits_for_the_regular_call_unless_it_asks_for_something() {
        // The previous report went with the call at 10,000, the interval is 30 s, and it is 10,300 now.
        let cadence = Cadence { last_step_ms: 10_030, interval_ms: 30_000, learned: 0 };
        let at = Moment { now_ms: 10_300, monotonic_ms: 10_300 };
        let supply = |tokens, issue_until_ms| Some(Supply { tokens, issue_until_ms });
        let calm = Backlog { is_steady: true, ..Backlog::default() };
        let seen = Backlog { opportunities: 1, ..calm };
        let shrinks = Backlog { is_urgent: true, ..calm };
        let may_request = Backlog { may_request: true, ..calm };
        for (case, takes, supply, backlog, report_ms) in [
            ("little traffic", 0, supply(100, 99_000), seen, 40_000),
            ("it issues tokens", 1, supply(100, 99_000), seen, 11_000),
            ("it was refused", 0, None, seen, 11_000),
            ("no opportunities", 0, None, may_request, 11_000),
            ("tokens to return", 0, supply(100, 99_000), shrinks, 11_000),
            ("expired", 0, supply(100, 10_200), calm, 11_000),
            ("a renewal as a precaution", 0, supply(100, 13_500), seen, 11_000),
            ("a renewal of tokens in use", 1, supply(100, 13_500), seen, 10_500),
            ("nearly used up", 1, supply(3, 99_000), seen, 10_300),
            ("a request as a precaution", 0, None, Backlog { opportunities: 15, ..may_request }, 11_000),
            ("a request of a busy cell", 0, None, Backlog { opportunities: 16, ..may_request }, 10_230),
            ("a winner had no token", 0, None, Backlog { misses_tokens: true, ..may_request }, 10_230),
            ("a recall", 0, None, Backlog { is_recalled: true, ..shrinks }, 10_300),
        ] {
            let outlook = Outlook { site: FOLLOWER, cadence, takes, supply };
            assert_eq!(outlook.report_ms(at, backlog, 11_000), report_ms, "{case}");
            let new = Backlog { is_steady: false, ..backlog };
            assert_eq!(outlook.report_ms(at, new, 11_000), outlook.due_ms(at, new), "{case}, with new weights");
        }
        let busy = Backlog { opportunities: FIRST_STEP_THRESHOLD, ..calm };
        for (last_step_ms, report_ms) in [(10_030, 11_000), (1_000, 2_000)] {
            let cadence = Cadence { last_step_ms, ..cadence };
            let outlook = Outlook { site: FOLLOWER, cadence, takes: 0, supply: supply(100, 99_000) };
            assert_eq!(outlook.report_ms(at, busy, 11_000), report_ms, "steady traffic, and a burst after a pause");
        }
    }

    #[test]
    fn followers_are_quiet_for_longer_in_a_long_flight_a_large_cluster_and_a_steady_campaign() {
        for (flight_ms, nodes, steady_ms, expected_ms) in [
            (30 * DAY_MS, 3, DAY_MS, 50_000),
            (30 * DAY_MS, 3, 700, 700),
            (600_000, 2, DAY_MS, 1_200),
            (600_000, 5, DAY_MS, 3_000),
            (600_000, 50, DAY_MS, 6_000),
        ] {
            assert_eq!(quiet_ms(flight_ms, nodes, steady_ms), expected_ms, "{flight_ms} {nodes} {steady_ms}");
        }
    }

    proptest! {
        #[test]
        fn a_step_is_never_due_later_than_its_interval_or_the_end_of_the_allowance(
            is_leader: bool,
            interval_ms in 0..200_000u64,
            elapsed_ms in 0..200_000u64,
            (takes, tokens, opportunities) in (0..50u64, 0..500u32, 0..100u64),
            life_left_ms in 0..100_000u64,
        ) {
            let at = Moment { now_ms: DAY_MS, monotonic_ms: 1_000 + elapsed_ms };
            let outlook = Outlook {
                site: Site { tick_ms: 100, is_leader },
                cadence: Cadence { last_step_ms: 1_000, interval_ms, learned: 0 },
                takes,
                supply: Some(Supply { tokens, issue_until_ms: DAY_MS + life_left_ms }),
            };
            let due_ms = outlook.due_ms(at, Backlog { opportunities, ..Backlog::default() });
            prop_assert!(due_ms <= at.monotonic_ms.max(1_000 + interval_ms));
            prop_assert!(due_ms <= at.monotonic_ms + life_left_ms + 1);
            let call_ms = at.monotonic_ms.next_multiple_of(CALL_EVERY_MS);
            let report_ms = outlook.report_ms(at, Backlog { opportunities, is_steady: true, ..Backlog::default() }, call_ms);
            prop_assert!(report_ms <= due_ms.max(call_ms));
        }
    }
}
