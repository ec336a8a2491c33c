//! Reverses plays. A credit stands beside the ledger, so settled money never decreases and the budget does not grow.

use andante_machine::mutant;

use crate::{
    book::{
        Book,
        apply::refused,
        archive::CHECKED,
        histories,
        history::{Dimension, Tally},
        late_outcomes::KnownToken,
        limits::OUTCOMES_PER_COMMAND_MAX,
        records::Part,
        settle::{Fact, Rules},
        tails::remembered::Fate,
    },
    proto::{Counters, FeedEvent, FeedRow, Outcome, OutcomeStatus, Refusal, Reply, Reverse},
};

impl Book {
    /// The status of each token is REVERSED, DUPLICATE if it was reversed before, or RELEASED if it had not billed.
    pub(super) fn reverse(&mut self, reverse: &Reverse) -> Reply {
        let Some(tokens) = reverse.tokens.as_ref().filter(|tokens| tokens.outcomes.len() <= OUTCOMES_PER_COMMAND_MAX)
        else {
            return refused(Refusal::Invalid, "the tokens are missing, or there are too many");
        };
        let (rules, mut reply) = (self.rules(tokens), Reply::default());
        for outcome in &tokens.outcomes {
            let status = self.reverse_token(outcome, reverse, &rules, &mut reply.billed_micros);
            reply.outcomes.push(status.unwrap_or_else(|status| status).into());
        }
        reply
    }

    fn reverse_token(
        &mut self,
        outcome: &Outcome,
        reverse: &Reverse,
        rules: &Rules<'_>,
        credited: &mut Vec<u64>,
    ) -> Result<OutcomeStatus, OutcomeStatus> {
        let at = self.position(outcome.campaign, outcome.incarnation).ok_or(OutcomeStatus::UnknownCampaign)?;
        if !(1..self.state(at).next_allowance).contains(&outcome.number) {
            return Err(OutcomeStatus::InvalidToken);
        }
        let mut token = self.known_token(at, outcome)?;
        match token.fate {
            Fate::Reversed if !mutant!(ReversedTwice) => return Ok(OutcomeStatus::Duplicate),
            Fate::Reversed => {}
            Fate::Billed => self.set_fate(at, outcome, &mut token, Fate::Reversed),
            // The reversal may have overtaken the play's report.
            Fate::Unused if token.is_open => return Ok(self.fact(outcome, Fact::Over, rules, credited)),
            Fate::Unused => {
                self.set_fate(at, outcome, &mut token, Fate::Void);
                return Ok(OutcomeStatus::Released);
            }
            Fate::Void => return Ok(OutcomeStatus::Released),
        }
        let (owner, credited_micros) = (self.billed_owner(at, &token), token.price_micros);
        let state = self.state_mut(at);
        state.counters.reversed += 1;
        state.counters.credited_micros += credited_micros;
        credited.push(if state.spec.counts_plays { 0 } else { credited_micros });
        self.mark(at, Part::Ledger);
        let tally = Tally::of(0, &Counters { reversed: 1, credited_micros, ..Counters::default() });
        self.record_outcome(at, Some(&owner), &token.entry(outcome, tally, rules), rules.archives_ms);
        self.feed_token(at, token.row(FeedEvent::Reversed, outcome), rules.now_ms, |row: &mut FeedRow| {
            (row.owner, row.reason, row.author) = (owner, reverse.reason.clone(), reverse.author.clone());
        });
        Ok(OutcomeStatus::Reversed)
    }

    /// The owner who was billed for a token. If several owners were billed on its day, it is the latest one whose
    /// billings of that day cover the credit.
    fn billed_owner(&self, at: u32, token: &KnownToken) -> String {
        let state = self.state(at);
        let history = histories::read(Some(state), &self.archive.records(state.id())).expect(CHECKED);
        let covers =
            |tally: Tally| tally.micros.saturating_sub(tally.credited_micros) >= token.price_micros.cast_signed();
        let billed = history.periods(Dimension::Day).filter(|row| row.number == token.day && covers(row.tally)).last();
        billed.map_or(&*state.spec.owner, |row| row.owner).to_owned()
    }
}
