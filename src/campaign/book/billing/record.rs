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
    proto::{Outcome, OutcomeStatus as Status},
};

impl Book {
    /// Enters a decided change in the campaign, its history, the lift, the feed, the frequency cap and the token. If the
    /// change bills or credits money, the amount is appended to `amounts`.
    ///
    /// The campaign changes first, because the history and the feed read its totals. The token is marked last, because that
    /// may close its allowance and thereby remove a deleted campaign.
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
        let is_open = matches!(token.place, Place::Open(_));
        let uses_reserve = matches!(change.money, Money::BillReserved | Money::Release);
        assert!(is_open || !uses_reserve, "only an open allowance has reserved money");
        // The reply must have an amount for exactly these statuses, because its reader pairs them by their order.
        let has_amount = matches!(change.status, Status::Billed | Status::BilledLate | Status::Reversed);
        let is_charged = matches!(change.money, Money::BillReserved | Money::BillFree | Money::Credit);
        assert_eq!(has_amount, is_charged, "the status says whether money was billed or credited");

        let now_ms = rules.now_ms;
        let is_credit = change.money == Money::Credit;
        let owner = self.other_owner(at, token, outcome.number, is_credit);
        self.change_money(at, |state| {
            if has_amount {
                // A campaign whose budget is a number of plays bills no money, so its amount is 0.
                amounts.push(if state.spec.counts_plays { 0 } else { token.price_micros });
            }
            change_campaign(state, token, outcome, change, rules);
        });

        let tally = change.tally(token);
        if !tally.is_empty() {
            let entry = history_entry(token, outcome, tally, change.is_late, rules);
            let new_history_ms = if rules.archives { Some(now_ms) } else { None };
            self.record_outcome(at, owner.as_deref(), &entry, new_history_ms);
        }
        if let Some(streams) = change.lift_stream {
            self.record_lift(at, outcome, streams, 1, now_ms);
        }
        if change.lift_money {
            self.record_lift(at, outcome, Count::Micros, token.price_micros, now_ms);
        }
        if let Some((event, note)) = change.row {
            let Token { price_micros, issued_ms, day, .. } = *token;
            let reversal = if is_credit { rules.reversal } else { None };
            let row = TokenRow { event, outcome, note, price_micros, issued_ms, day, owner, reversal };
            self.feed_token(at, row, now_ms);
        }
        if change.teaches_lateness {
            self.late.observe(token.issued_ms, now_ms, change.is_late);
            self.changes.meta = true;
        }
        match change.cap {
            Some(CapCount::Played) => self.count_for_cap(at, outcome, Some(now_ms), rules.recording),
            Some(CapCount::NotPlayed) => self.count_for_cap(at, outcome, None, rules.recording),
            None => {}
        }
        let was_awaited_late = token.has_late_window && token.fate == Fate::Unused && !is_open;
        if was_awaited_late {
            // A budget cut reserves the price of each earlier token that can still bill late. Once this token's fate is decided,
            // take its price out of those reserves.
            if matches!(change.mark, Some(Mark::Fate(_))) {
                self.change_cut_reserves(at, outcome.number, -token.price_micros.cast_signed());
            }
            self.end_silence(token, outcome, change, now_ms);
        }

        self.add_effects(at, token, outcome, change, now_ms);
        self.mark_token(at, &mut token.place, outcome, change.mark);
    }

    /// Counts a report for a silent token in its late window as played or as dropped, which means that it will not bill.
    /// From these counts, the shard estimates how many of the other silent tokens will still bill.
    #[cold]
    fn end_silence(&mut self, token: &Token, outcome: &Outcome, change: &Change, now_ms: u64) {
        let Some(silences) = &mut self.silences else { return };
        let is_dropped = matches!(change.mark, Some(Mark::Fate(_) | Mark::Note(Note::Skip | Note::ShortStream)));
        let is_played = change.teaches_lateness;
        let was_skipped = token.marks(outcome).is_skipped();
        let report = if is_played && was_skipped {
            Report::PlayedAfterSkip
        } else if is_played {
            Report::Played
        } else if is_dropped && !was_skipped {
            Report::Dropped
        } else {
            // The report does not say whether the token will bill, or an earlier skip was already counted.
            return;
        };
        silences.end(report, token.issued_ms, now_ms);
        self.changes.meta = true;
    }

    /// Stores the change's mark with the token, in its allowance or in the campaign's tail. An open allowance is closed if
    /// no token is left that could bill. `self.mark` only flags the campaign's ledger as changed, so that it is saved.
    #[inline]
    fn mark_token(&mut self, at: u32, place: &mut Place, outcome: &Outcome, mark: Option<Mark>) {
        let Outcome { number, sequence, .. } = *outcome;
        match (place, mark) {
            (Place::Open(_) | Place::Closed(_), Some(mark)) => {
                let is_used_up = self.change_allowance(at, number, |allowance| {
                    mark.store(allowance, sequence);
                    allowance.is_open() && allowance.outstanding() == 0
                });
                if is_used_up {
                    self.close(at, number);
                }
            }
            (Place::Tail(found), Some(Mark::Fate(fate))) if fate != Fate::Billed || !mutant!(LateBillForgotten) => {
                found.set_fate(sequence, fate, &mut self.archive);
                self.mark_unsaved(at, Part::Ledger);
            }
            (Place::Tail(found), Some(Mark::Note(note))) => {
                found.note(note, sequence, &mut self.archive);
                self.mark_unsaved(at, Part::Ledger);
            }
            // The token stays as it is, but the campaign's counters have changed.
            _ => self.mark_unsaved(at, Part::Ledger),
        }
    }

    /// Adds the change to the command's effects, from which the actors and the cells learn of it.
    #[inline]
    fn add_effects(&mut self, at: u32, token: &Token, outcome: &Outcome, change: &Change, at_ms: u64) {
        if let Some(change) = change.play {
            self.effects.played.push(Played { surface: outcome.surface, track: outcome.track, change, at_ms });
        }
        let delta = self.delta(at);
        delta.settled_micros += change.billed_micros(token);
        if change.money == Money::Release {
            delta.released_micros += token.price_micros;
        }
        change.count(token, &mut delta.counters);
        change.take_back(&mut delta.taken_back, u64::saturating_add);
    }
}

/// Applies a change to the campaign's ledger, its counters and the recent plays of the outcome's track.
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
        let surface = if rules.by_surface { Some(outcome.surface) } else { None };
        plays::record_on(&mut state.tracks, (outcome.track, surface), play, outcome.usual_skips_permille, rules.now_ms);
    }
}

impl Mark {
    /// Writes this mark into an allowance, for the token with this sequence number.
    #[inline]
    fn store(self, allowance: &mut Allowance, sequence: u32) {
        match self {
            Self::Settled => allowance.settle(sequence),
            Self::Released => allowance.release(sequence),
            Self::Finished => allowance.finish(sequence),
            Self::Note(note) => assert!(allowance.note(note, sequence), "a kind is noted once"),
            Self::Fate(fate) => allowance.set_fate(sequence, fate),
        }
    }
}

/// Builds the entry that adds `tally` to the campaign's history. It belongs to the hour and the day in which the token was
/// issued. A late entry also names the hour in which it has arrived.
#[inline]
fn history_entry<'a>(token: &Token, outcome: &Outcome, tally: Tally, is_late: bool, rules: &Rules<'a>) -> Entry<'a> {
    Entry {
        hour: (token.issued_ms / HOUR_MS) as u32,
        day: token.day,
        late_in_hour: if is_late { Some((rules.now_ms / HOUR_MS) as u32) } else { None },
        by_period: rules.by_period,
        track: outcome.track,
        surface: rules.surfaces.get(&outcome.surface).map_or("", String::as_str),
        market: outcome.market as u16,
        arm: outcome.arm as u16,
        tally,
    }
}
