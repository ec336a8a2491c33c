//! Enters a decided change in the book. No other code bills or credits a play.

use andante_machine::mutant;

use super::{
    Rules,
    change::{CapCount, Change, Mark, Money},
    find::{Place, Token},
};
use crate::{
    book::{
        Book, CampaignState, Played,
        allowance::{Allowance, Fate, Note},
        day::HOUR_MS,
        feed::TokenRow,
        history::{Tally, buckets::Count, recent::Entry},
        plays,
        silences::Report,
        unsaved::Part,
    },
    proto::Outcome,
};

impl Book {
    /// Records a punctual, late or reversed play. If it bills or credits money, the amount is appended to `amounts`.
    ///
    /// The campaign changes first, because the history and the feed read its totals. Closing an allowance may remove a
    /// deleted campaign, so it comes last.
    #[inline]
    pub(super) fn record(
        &mut self,
        token: &mut Token,
        outcome: &Outcome,
        change: &Change,
        rules: &Rules<'_>,
        amounts: &mut Vec<u64>,
    ) {
        let at = token.at.expect("a deleted campaign does not change");
        let now_ms = rules.now_ms;
        let owner = self.other_owner(at, token, outcome.number, change.money == Money::Credit);
        self.change_money(at, |state| {
            if !matches!(change.money, Money::Stays | Money::Release) {
                amounts.push(if state.spec.counts_plays { 0 } else { token.price_micros });
            }
            change_campaign(state, token, outcome, change, rules);
        });
        let tally = change.tally(token);
        if !tally.is_empty() {
            let entry = history_entry(token, outcome, tally, change.is_late, rules);
            self.record_outcome(at, owner.as_deref(), &entry, rules.archives.then_some(now_ms));
        }
        for count in change.lift.into_iter().flatten() {
            let amount = if count == Count::Micros { token.price_micros } else { 1 };
            self.record_lift(at, outcome, count, amount, now_ms);
        }
        if let Some((event, note)) = change.row {
            let Token { price_micros, issued_ms, day, .. } = *token;
            let reversal = rules.reversal.filter(|_| change.money == Money::Credit);
            self.feed_token(
                at,
                TokenRow { event, outcome, note, price_micros, issued_ms, day, owner, reversal },
                now_ms,
            );
        }
        if change.teaches_lateness {
            self.late.observe(token.issued_ms, now_ms, change.is_late);
            self.changes.meta = true;
        }
        if let Some(count) = change.cap {
            self.count_for_cap(at, outcome, (count == CapCount::Played).then_some(now_ms), rules.recording);
        }
        if token.has_late_window && token.fate == Fate::Unused && !matches!(token.place, Place::Open(_)) {
            if matches!(change.mark, Some(Mark::Fate(_))) {
                self.change_cut_reserves(at, outcome.number, -token.price_micros.cast_signed());
            }
            self.end_silence(token, outcome, change, now_ms);
        }
        self.add_effects(at, token, outcome, change, now_ms);
        self.mark_token(at, &mut token.place, outcome, change.mark);
    }

    /// Counts a report for an unused token in its late window, if it shows whether the token will bill.
    #[cold]
    fn end_silence(&mut self, token: &Token, outcome: &Outcome, change: &Change, now_ms: u64) {
        let Some(silences) = &mut self.silences else { return };
        let is_dropped = matches!(change.mark, Some(Mark::Fate(_) | Mark::Note(Note::Skip | Note::ShortStream)));
        let report = match (change.teaches_lateness, token.marks(outcome).is_skipped()) {
            (true, true) => Report::PlayedAfterSkip,
            (true, false) => Report::Played,
            (false, false) if is_dropped => Report::Dropped,
            (false, _) => return,
        };
        silences.end(report, token.issued_ms, now_ms);
        self.changes.meta = true;
    }

    /// Stores the token's mark, and closes its allowance if no token is left that could bill.
    #[inline]
    fn mark_token(&mut self, at: u32, place: &mut Place, outcome: &Outcome, mark: Option<Mark>) {
        let Outcome { number, sequence, .. } = *outcome;
        match (place, mark) {
            (Place::Open(_) | Place::Closed(_), Some(mark)) => {
                if self.change_allowance(at, number, |allowance| mark.store(allowance, sequence)) {
                    self.close(at, number);
                }
            }
            (Place::Tail(found), Some(Mark::Fate(fate))) if fate != Fate::Billed || !mutant!(LateBillForgotten) => {
                found.set_fate(sequence, fate, &mut self.archive);
                self.mark(at, Part::Ledger);
            }
            (Place::Tail(found), Some(Mark::Note(note))) => {
                found.note(note, sequence, &mut self.archive);
                self.mark(at, Part::Ledger);
            }
            _ => self.mark(at, Part::Ledger),
        }
    }

    /// Tells the actors and the cells.
    #[inline]
    fn add_effects(&mut self, at: u32, token: &Token, outcome: &Outcome, change: &Change, at_ms: u64) {
        if let Some(change) = change.play {
            self.effects.played.push(Played { surface: outcome.surface, track: outcome.track, change, at_ms });
        }
        let delta = self.delta(at);
        delta.settled_micros += change.billed_micros(token);
        delta.released_micros += if change.money == Money::Release { token.price_micros } else { 0 };
        change.count(token, &mut delta.counters);
        change.take_back(&mut delta.taken_back, u64::saturating_add);
    }
}

/// Changes the ledger, the counters and the plays of the track.
#[inline]
fn change_campaign(state: &mut CampaignState, token: &Token, outcome: &Outcome, change: &Change, rules: &Rules<'_>) {
    match change.money {
        Money::BillReserved => state.ledger.settle(token.price_micros),
        Money::BillFree => state.ledger.settle_late(token.price_micros),
        Money::Release => state.ledger.give_back(1, token.price_micros),
        Money::Stays | Money::Credit => {}
    }
    change.count(token, &mut state.counters);
    change.take_back(&mut state.counters, u64::saturating_sub);
    if let Some(play) = change.play {
        let place = (outcome.track, rules.by_surface.then_some(outcome.surface));
        plays::record_on(&mut state.tracks, place, play, outcome.usual_skips_permille, rules.now_ms);
    }
}

impl Mark {
    /// Returns whether the allowance is open and has no token left that could bill.
    #[inline]
    fn store(self, allowance: &mut Allowance, sequence: u32) -> bool {
        match self {
            Self::Settled => allowance.settle(sequence),
            Self::Released => allowance.release(sequence),
            Self::Finished => allowance.finish(sequence),
            Self::Note(note) => assert!(allowance.note(note, sequence), "a kind is noted once"),
            Self::Fate(fate) => allowance.set_fate(sequence, fate),
        }
        allowance.is_open() && allowance.outstanding() == 0
    }
}

#[inline]
fn history_entry<'a>(token: &Token, outcome: &Outcome, tally: Tally, is_late: bool, rules: &Rules<'a>) -> Entry<'a> {
    Entry {
        hour: (token.issued_ms / HOUR_MS) as u32,
        day: token.day,
        late_in_hour: is_late.then_some((rules.now_ms / HOUR_MS) as u32),
        by_period: rules.by_period,
        track: outcome.track,
        surface: rules.surfaces.get(&outcome.surface).map_or("", String::as_str),
        market: outcome.market as u16,
        arm: outcome.arm as u16,
        tally,
    }
}
