//! Applies outcomes and reversals. Punctual, late and reversed plays all take the same three steps:
//!
//! 1. `find` looks the token up in its allowance or in the campaign's tail.
//! 2. `decide` returns the status, and one `change` that describes all effects. It is a pure function.
//! 3. `record` enters that change in the token, the ledger, the history, the lift and the feed.
//!
//! `facts` first splits an outcome into what it states, `measure` counts its placement and its stream for lift, and
//! `audience` counts its listener. A *fact* is one such statement, for example "streamed" or "the play is over". Every
//! outcome runs this code, so it avoids allocations.

mod audience;
mod change;
mod decide;
mod facts;
mod find;
mod measure;
mod preload;
mod record;

use std::collections::BTreeMap;

use self::facts::{Fact, Facts};
use crate::{
    book::{Book, cap_plays::Recording, limits::OUTCOMES_PER_COMMAND_MAX, refusals::refused},
    proto::{Kind, Outcome, OutcomeStatus, Refusal, Reply, Reverse, Settle},
};

/// The rules that a command sets for all its outcomes. Older commands lack some of them, and must keep their meaning.
struct Rules<'a> {
    /// The time of the command.
    now_ms: u64,
    /// Whether several reports about the same play count as one play.
    one_play: bool,
    /// Whether the plays count for frequency caps and for their tracks.
    counts_listeners: bool,
    /// How the plays are recorded for frequency caps.
    recording: Recording,
    /// Whether a campaign without a history begins one.
    archives: bool,
    /// Whether histories count tracks and listeners by month and by week.
    by_period: bool,
    /// Whether a track's plays are counted for each surface.
    by_surface: bool,
    /// Whether late plays count for their tracks, and a tail records the outcomes that do not bill.
    follows_late_reports: bool,
    /// The names of the surfaces by number.
    surfaces: &'a BTreeMap<u32, String>,
    /// The command, if it is a reversal.
    reversal: Option<&'a Reverse>,
}

impl Outcome {
    /// Whether the outcome was reported with a placement id instead of a token. An id does not name the listener.
    pub fn lacks_listener(&self) -> bool {
        self.seal != 0 && self.listener == 0
    }
}

impl Book {
    /// Applies outcomes in order. The reply has one status for each outcome, and one amount for each that was billed.
    pub(super) fn settle(&mut self, settle: &Settle) -> Reply {
        if settle.outcomes.len() > OUTCOMES_PER_COMMAND_MAX {
            return refused(Refusal::Invalid, "too many outcomes in one command");
        }
        let rules = self.rules(settle, None);
        if rules.by_period {
            // From the first such command on, removed campaigns keep their labels, so that reports can filter by them.
            self.keep_labels();
        }
        let mut reply = Reply { outcomes: Vec::with_capacity(settle.outcomes.len()), ..Reply::default() };
        for outcomes in settle.outcomes.chunks(preload::OUTCOMES_AT_ONCE) {
            self.preload(outcomes);
            for outcome in outcomes {
                let status = self.settle_outcome(outcome, &rules, &mut reply.billed_micros);
                reply.outcomes.push(status.into());
            }
        }
        reply
    }

    /// Credits plays that must not be paid for. The status of each token is REVERSED, DUPLICATE if it was reversed before,
    /// or RELEASED if it had not billed.
    pub(super) fn reverse(&mut self, reverse: &Reverse) -> Reply {
        let tokens = match &reverse.tokens {
            Some(tokens) if tokens.outcomes.len() <= OUTCOMES_PER_COMMAND_MAX => tokens,
            _ => return refused(Refusal::Invalid, "the tokens are missing, or there are too many"),
        };
        let rules = self.rules(tokens, Some(reverse));
        let mut reply = Reply::default();
        for outcome in &tokens.outcomes {
            // Nothing can be credited to a campaign that was removed, even while its deletion is remembered.
            let status = match self.position(outcome.campaign, outcome.incarnation) {
                Some(_) => self.apply_fact(outcome, Fact::Reversed, &rules, &mut reply.billed_micros),
                None => OutcomeStatus::UnknownCampaign,
            };
            reply.outcomes.push(status.into());
        }
        reply
    }

    /// Collects the rules under which a command's outcomes are applied. [`Rules`] explains each one. Most are flags of the
    /// command, so that a command of an older release, which lacks the flag, keeps its meaning when the log is replayed.
    fn rules<'a>(&self, settle: &'a Settle, reversal: Option<&'a Reverse>) -> Rules<'a> {
        Rules {
            now_ms: self.time(settle.now_ms),
            one_play: settle.one_play,
            // The oldest commands have no time, and a play without a time cannot count for a cap or a track.
            counts_listeners: settle.now_ms > 0,
            recording: Recording { overflows: settle.overflows, pages_plays: settle.pages_plays },
            archives: settle.archives,
            by_period: settle.by_period && settle.archives,
            by_surface: settle.by_surface,
            follows_late_reports: self.silences.is_some(),
            surfaces: &settle.surfaces,
            reversal,
        }
    }

    /// Counts an outcome for lift if its token is part of a lift measurement, and applies each of its facts. Returns the
    /// status with the highest [`precedence`]. A billed amount is appended to `amounts`.
    fn settle_outcome(&mut self, outcome: &Outcome, rules: &Rules<'_>, amounts: &mut Vec<u64>) -> OutcomeStatus {
        let facts = Facts::of(outcome);
        if outcome.measured {
            let is_new = self.count_placement(outcome, rules);
            // A claim says only that the token was issued, so it has no facts about the play.
            if outcome.kind() == Kind::Claimed {
                return if is_new { OutcomeStatus::Recorded } else { OutcomeStatus::Duplicate };
            }
            if outcome.measures_late && facts.has_stream() {
                self.count_stream(outcome, rules.now_ms);
            }
        }
        let mut status = self.apply_fact(outcome, facts.event, rules, amounts);
        for fact in facts.implied() {
            let next = self.apply_fact(outcome, fact, rules, amounts);
            if precedence(next, outcome) >= precedence(status, outcome) {
                status = next;
            }
        }
        status
    }

    /// Applies one fact to its token. If that bills or credits money, the amount is appended to `amounts`.
    fn apply_fact(
        &mut self,
        outcome: &Outcome,
        fact: Fact,
        rules: &Rules<'_>,
        amounts: &mut Vec<u64>,
    ) -> OutcomeStatus {
        let found = self.find(outcome);
        // The frequency cap must learn that a track was not played, even if it is too late to free the token's money.
        if fact == Fact::NotUsed && find::is_silent_after_closing(&found) {
            self.release_for_cap(outcome);
        }
        let mut token = match found {
            Ok(token) => token,
            Err(missing) => return decide::without_token(missing, fact),
        };
        let decision = decide::decide(&token, outcome, fact, rules, || self.can_fund(&token, outcome.number));
        if rules.by_period {
            let status = match &decision {
                Ok(change) => change.status,
                Err(unchanged) => *unchanged,
            };
            self.count_listener(&token, outcome, fact, status, rules.now_ms);
        }
        match decision {
            Ok(change) => {
                self.record(&mut token, outcome, &change, rules, amounts);
                change.status
            }
            Err(unchanged) => unchanged,
        }
    }
}

/// Ranks the statuses of an outcome's facts. The caller gets only one of them, so a status about money comes first.
fn precedence(status: OutcomeStatus, outcome: &Outcome) -> u8 {
    match status {
        OutcomeStatus::Billed | OutcomeStatus::BilledLate | OutcomeStatus::Unfunded => 5,
        OutcomeStatus::RefusedClosed => 4,
        // A hold-out's token is always released, so that status would tell the caller nothing.
        OutcomeStatus::Released if outcome.hold_out => 0,
        OutcomeStatus::Released => 3,
        OutcomeStatus::Duplicate => 1,
        // The book has forgotten this fact, but it may still know whether the token has billed.
        OutcomeStatus::ClosedUnknown => 0,
        _ => 2,
    }
}
