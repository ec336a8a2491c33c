//! Applies the outcomes that come in a late window. They bill from free money, because their allowances have closed.

use std::sync::Arc;

use andante_machine::mutant;

use crate::{
    book::{
        Book,
        allowance::Note,
        day::HOUR_MS,
        feed::TokenRow,
        history::{Tally, recent::Entry},
        records::Part,
        settle::{Action, Rules, history_entry, issued_ms},
        tails,
        tails::{Found, remembered::Fate},
    },
    proto::{Counters, FeedEvent, Outcome, OutcomeStatus},
};

/// A token that the book still knows, either from its allowance or from the campaign's tail.
pub(super) struct KnownToken {
    pub(super) fate: Fate,
    pub(super) price_micros: u64,
    pub(super) min_stream_ms: u64,
    pub(super) issued_ms: u64,
    pub(super) day: u32,
    /// Whether its allowance is open.
    pub(super) is_open: bool,
    tail: Option<Found>,
}

impl KnownToken {
    pub(super) fn is_in_tail(&self) -> bool {
        self.tail.is_some()
    }

    /// The token's row of the feed.
    pub(super) fn row<'a>(&self, event: FeedEvent, outcome: &'a Outcome) -> TokenRow<'a> {
        let Self { price_micros, issued_ms, day, .. } = *self;
        TokenRow { event, outcome, note: None, price_micros, issued_ms, day }
    }

    /// Its entry in the history, for something that happens to it now.
    pub(super) fn entry<'a>(&self, outcome: &Outcome, tally: Tally, rules: &Rules<'a>) -> Entry<'a> {
        let late_in_hour = Some((rules.now_ms / HOUR_MS) as u32);
        Entry { late_in_hour, ..history_entry(outcome, self.issued_ms, self.day, tally, rules) }
    }
}

impl Book {
    /// Looks up a token of the campaign at this position.
    ///
    /// # Errors
    /// The status of a token that is forgotten or was never issued.
    pub(super) fn known_token(&self, at: u32, outcome: &Outcome) -> Result<KnownToken, OutcomeStatus> {
        let (state, Outcome { number, sequence, .. }) = (self.state(at), *outcome);
        if let Some(allowance) = state.open.get(&number).or_else(|| state.closed.get(&number)) {
            let issued_ms = issued_ms(outcome, allowance.granted_ms);
            let token = || KnownToken {
                fate: allowance.fate(sequence),
                price_micros: allowance.price_micros,
                min_stream_ms: allowance.min_stream_ms.unwrap_or(state.spec.min_stream_ms),
                issued_ms,
                day: allowance.day_of(issued_ms),
                is_open: allowance.is_open(),
                tail: None,
            };
            return (sequence < allowance.n).then(token).ok_or(OutcomeStatus::InvalidToken);
        }
        let found = tails::find(state.id(), number, &self.archive).ok_or(OutcomeStatus::ClosedUnknown)?;
        let (allowance, issued_ms) = (found.allowance(), issued_ms(outcome, 0));
        if sequence >= allowance.n {
            return Err(OutcomeStatus::InvalidToken);
        }
        Ok(KnownToken {
            fate: allowance.fate(sequence),
            price_micros: allowance.price_micros,
            min_stream_ms: allowance.min_stream_ms,
            issued_ms,
            day: allowance.day_of(issued_ms),
            is_open: false,
            tail: Some(found),
        })
    }

    /// Stores what has become of a token.
    pub(super) fn set_fate(&mut self, at: u32, outcome: &Outcome, token: &mut KnownToken, fate: Fate) {
        let Outcome { number, sequence, .. } = *outcome;
        match token.tail.take() {
            Some(_) if fate == Fate::Billed && mutant!(LateBillForgotten) => {}
            Some(found) => found.set_fate(sequence, fate, &mut self.archive),
            None => {
                let state = self.state_mut(at);
                let allowances = if token.is_open { &mut state.open } else { &mut state.closed };
                Arc::make_mut(allowances.get_mut(&number).expect("it was just found")).set_fate(sequence, fate);
                self.mark_allowance(at, number);
            }
        }
    }

    /// Applies one fact to a token whose allowance has closed and has a late window.
    pub(super) fn late_fact(
        &mut self,
        at: u32,
        outcome: &Outcome,
        (mut token, action): (KnownToken, Action),
        rules: &Rules<'_>,
        billed: &mut Vec<u64>,
    ) -> OutcomeStatus {
        match (token.fate, action) {
            // The archive has no bits for other events.
            (_, Action::Note(_) | Action::Nothing) => OutcomeStatus::ClosedUnknown,
            (Fate::Billed | Fate::Reversed, _) | (Fate::Void, Action::Finish) => OutcomeStatus::Duplicate,
            (Fate::Void, Action::Release) => OutcomeStatus::Released,
            (Fate::Void, Action::Bill(_)) => OutcomeStatus::RefusedClosed,
            (Fate::Unused, Action::Bill(_)) if outcome.on_time_only => OutcomeStatus::RefusedClosed,
            (Fate::Unused, Action::Bill(note)) => self.bill_late(at, outcome, (token, note), rules, billed),
            (Fate::Unused, Action::Release | Action::Finish) => {
                self.set_fate(at, outcome, &mut token, Fate::Void);
                OutcomeStatus::Released
            }
        }
    }

    fn bill_late(
        &mut self,
        at: u32,
        outcome: &Outcome,
        (mut token, note): (KnownToken, Note),
        rules: &Rules<'_>,
        billed: &mut Vec<u64>,
    ) -> OutcomeStatus {
        let (state, KnownToken { price_micros, day, .. }) = (self.state(at), &token);
        let (price_micros, is_capped) = (*price_micros, state.spec.daily_cap_micros > 0 && !mutant!(LateIgnoresCap));
        let is_funded = state.ledger.free_micros() >= price_micros
            && (!is_capped || state.left_micros_on(*day, self.settled_on(state, *day)) >= price_micros);
        self.set_fate(at, outcome, &mut token, if is_funded { Fate::Billed } else { Fate::Void });
        let count = |counters: &mut Counters| {
            if is_funded {
                counters.billed += 1;
                counters.billed_late += 1;
                *note.counter(counters) += 1;
            } else {
                counters.unfunded += 1;
            }
        };
        let (mut added, micros) = (Counters::default(), if is_funded { price_micros } else { 0 });
        count(&mut added);
        self.change_ledger(at, |ledger| ledger.settle_late(micros));
        let state = self.state_mut(at);
        count(&mut state.counters);
        if is_funded {
            state.counters.expired -= 1;
            billed.push(if state.spec.counts_plays { 0 } else { micros });
        }
        let delta = self.delta(at);
        count(&mut delta.counters);
        delta.settled_micros += micros;
        self.mark(at, Part::Ledger);
        self.record_outcome(at, None, &token.entry(outcome, Tally::of(micros, &added), rules), rules.archives_ms);
        self.late.observe(token.issued_ms, rules.now_ms, true);
        self.changes.meta = true;
        let (event, status) = match is_funded {
            true => (FeedEvent::BilledLate, OutcomeStatus::BilledLate),
            false => (FeedEvent::Unfunded, OutcomeStatus::Unfunded),
        };
        if !(is_funded && mutant!(FeedSkipsLate)) {
            self.feed_token(at, TokenRow { note: Some(note), ..token.row(event, outcome) }, rules.now_ms, |_| {});
        }
        status
    }
}
