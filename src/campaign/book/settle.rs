//! Applies outcomes. This is a hot path, so bits are set in place and memory is seldom allocated.

use std::{collections::BTreeMap, sync::Arc};

use andante_machine::mutant;

use crate::{
    book::{
        Book, Played,
        allowance::{Allowance, Note, TokenState},
        apply::refused,
        day::HOUR_MS,
        delete::DeletedCampaign,
        feed::TokenRow,
        heard::groups::FrequencyLimit,
        history::{Tally, buckets::Count, recent::Entry},
        limits::{OUTCOMES_PER_COMMAND_MAX, TIME_MAX_MS},
        plays,
        plays::Change,
    },
    proto::{Counters, FeedEvent, Kind, Outcome, OutcomeStatus, Refusal, Reply, Settle},
};

/// What an outcome does to its token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Debits the budget, and counts as this kind.
    Bill(Note),
    /// Records the outcome without billing.
    Note(Note),
    /// Frees the money of a token that was not used.
    Release,
    /// Frees the money of a hold-out, or of a play that is over. The token still counts for the frequency cap.
    Finish,
    /// Changes nothing.
    Nothing,
}

/// One of the facts that an outcome states. An ordinary outcome states only its kind.
#[derive(Clone, Copy)]
pub(super) enum Fact {
    /// This kind of event happened.
    Event(Kind),
    /// The track was shown or played. This matters only to a campaign that pays for impressions.
    Started,
    /// The token will not bill any more.
    Over,
}

/// The rules that a command sets for all its outcomes.
pub(super) struct Rules<'a> {
    /// The time of the command.
    pub(super) now_ms: u64,
    /// Whether several reports about the same play count as one play.
    one_play: bool,
    /// The time at which the plays count for frequency caps and tracks. `None` means that they do not count.
    heard_ms: Option<u64>,
    /// Whether a full group of listeners overflows into further groups.
    overflows: bool,
    /// The time at which a campaign without a history begins one. `None` means that it does not.
    pub(super) archives_ms: Option<u64>,
    /// The names of the surfaces by number.
    surfaces: &'a BTreeMap<u32, String>,
}

/// The outcomes that count against a campaign's quality, unless the same play also counts as a stream.
const NEGATIVE_NOTES: [Note; 2] = [Note::ShortStream, Note::Skip];

impl Book {
    pub(super) fn settle(&mut self, settle: &Settle) -> Reply {
        if settle.outcomes.len() > OUTCOMES_PER_COMMAND_MAX {
            return refused(Refusal::Invalid, "too many outcomes in one command");
        }
        let rules = self.rules(settle);
        let mut reply = Reply { outcomes: Vec::with_capacity(settle.outcomes.len()), ..Reply::default() };
        for outcome in &settle.outcomes {
            let status = self.outcome(outcome, &rules, &mut reply.billed_micros);
            reply.outcomes.push(status.into());
        }
        reply
    }

    pub(super) fn rules<'a>(&self, settle: &'a Settle) -> Rules<'a> {
        let (Settle { one_play, overflows, surfaces, .. }, now_ms) = (settle, self.time(settle.now_ms));
        let (heard_ms, archives_ms) = ((settle.now_ms > 0).then_some(now_ms), settle.archives.then_some(now_ms));
        Rules { now_ms, one_play: *one_play, heard_ms, overflows: *overflows, archives_ms, surfaces }
    }

    /// Applies each fact of an outcome, and returns the status that matters most. If the outcome bills, its amount is
    /// appended to `billed`.
    fn outcome(&mut self, outcome: &Outcome, rules: &Rules<'_>, billed: &mut Vec<u64>) -> OutcomeStatus {
        if outcome.measured {
            let is_new = self.count_placement(outcome, rules.now_ms);
            if outcome.kind() == Kind::Claimed {
                return if is_new { OutcomeStatus::Recorded } else { OutcomeStatus::Duplicate };
            }
        }
        let statuses = facts(outcome).into_iter().flatten().map(|fact| self.fact(outcome, fact, rules, billed));
        let rank = |status: &OutcomeStatus| match status {
            OutcomeStatus::Billed | OutcomeStatus::BilledLate | OutcomeStatus::Unfunded => 5,
            OutcomeStatus::RefusedClosed => 4,
            // Every hold-out is released, so its events say what else happened.
            OutcomeStatus::Released if outcome.hold_out => 0,
            OutcomeStatus::Released => 3,
            OutcomeStatus::Duplicate => 1,
            // A tail knows only what has become of the money.
            OutcomeStatus::ClosedUnknown => 0,
            _ => 2,
        };
        statuses.max_by_key(rank).expect("an outcome states at least one fact")
    }

    /// Counts a token as a placement for lift, unless that was done before. Returns whether it was counted now.
    fn count_placement(&mut self, outcome: &Outcome, now_ms: u64) -> bool {
        let Outcome { number, sequence, listener, hold_out, .. } = *outcome;
        let Some(at) = self.position(outcome.campaign, outcome.incarnation) else { return false };
        let state = self.state_mut(at);
        let allowance = state.open.get_mut(&number).or_else(|| state.closed.get_mut(&number));
        let is_new =
            allowance.is_some_and(|allowance| sequence < allowance.n && Arc::make_mut(allowance).measure(sequence));
        if is_new {
            self.mark_allowance(at, number);
            self.record_lift(at, listener, if hold_out { Count::HeldOut } else { Count::Placements }, 1, now_ms);
        }
        is_new
    }

    /// Applies a fact that concerns a forgotten allowance, or the money of a closed one with a late window.
    #[cold]
    fn fact_after_closing(
        &mut self,
        at: u32,
        outcome: &Outcome,
        fact: Fact,
        rules: &Rules<'_>,
        billed: &mut Vec<u64>,
    ) -> OutcomeStatus {
        match self.known_token(at, outcome) {
            // A hold-out has no money, and a tail records nothing else.
            Ok(token) if outcome.hold_out && token.is_in_tail() => OutcomeStatus::ClosedUnknown,
            Ok(token) => match action(outcome, fact, self.state(at).spec.billable, token.min_stream_ms) {
                Some(action) => self.late_fact(at, outcome, (token, action), rules, billed),
                None => OutcomeStatus::InvalidEvent,
            },
            Err(status) => status,
        }
    }

    pub(super) fn fact(
        &mut self,
        outcome: &Outcome,
        fact: Fact,
        rules: &Rules<'_>,
        billed: &mut Vec<u64>,
    ) -> OutcomeStatus {
        let Some(at) = self.by_key.get(&outcome.campaign).copied() else {
            return self.status_after_deletion(outcome, fact, rules).unwrap_or(OutcomeStatus::UnknownCampaign);
        };
        let (number, sequence) = (outcome.number, outcome.sequence);
        let is_other_incarnation = self.state(at).incarnation != outcome.incarnation && !mutant!(IncarnationIgnored);
        if is_other_incarnation {
            return self.status_after_deletion(outcome, fact, rules).unwrap_or(OutcomeStatus::InvalidToken);
        }
        if number == 0 || number >= self.state(at).next_allowance {
            return OutcomeStatus::InvalidToken;
        }
        let state = self.state_mut(at);
        let spec = &*state.spec;
        let is_open = state.open.contains_key(&number);
        let allowances = if is_open { &mut state.open } else { &mut state.closed };
        let allowance = allowances.get_mut(&number);
        let min_stream_ms = allowance.as_ref().and_then(|allowance| allowance.min_stream_ms);
        let Some(action) = action(outcome, fact, spec.billable, min_stream_ms.unwrap_or(spec.min_stream_ms)) else {
            return OutcomeStatus::InvalidEvent;
        };
        let Some(allowance) = allowance else {
            return self.fact_after_closing(at, outcome, fact, rules, billed);
        };
        if sequence >= allowance.n {
            return OutcomeStatus::InvalidToken;
        }
        let may_be_late = allowance.late_window_ms > 0 && !outcome.on_time_only;
        let moves_money = matches!(action, Action::Bill(_) | Action::Release | Action::Finish);
        if !is_open && may_be_late && moves_money && allowance.token(sequence) == TokenState::Outstanding {
            return self.fact_after_closing(at, outcome, fact, rules, billed);
        }
        let issued_ms = issued_ms(outcome, allowance.granted_ms);
        let day = allowance.day_of(issued_ms);
        #[cfg(andante_mutants)]
        if matches!(action, Action::Bill(_)) && bills_again(allowance, sequence) {
            billed.push(allowance.price_micros);
            let tally = Tally { micros: allowance.price_micros.cast_signed(), billed: 1, ..Tally::default() };
            let entry = history_entry(outcome, issued_ms, day, tally, rules);
            let status = self.bill_again(at, number);
            if status == OutcomeStatus::Billed {
                self.record_outcome(at, None, &entry, rules.archives_ms);
            }
            return status;
        }
        let was_stream = rules.one_play && is_stream(allowance, sequence, spec.billable);
        if let Some(status) = status_if_unchanged(allowance, sequence, action, was_stream) {
            if status == OutcomeStatus::RefusedClosed {
                state.counters.refused_closed += 1;
                self.mark(at, super::records::Part::Ledger);
                self.delta(at).counters.refused_closed += 1;
            }
            return status;
        }

        let is_capped = FrequencyLimit::from(spec).is_set();
        let is_forgotten = outcome.last && outcome.stream_ms < spec.min_stream_ms && mutant!(FinishedPlayForgotten);
        let is_first_play = is_capped && !allowance.is_heard(sequence);
        // The outcomes of hold-outs say nothing about the promotion, so they have counters of their own.
        let note = action.note().filter(|_| !outcome.hold_out);
        let held_out = u64::from(outcome.hold_out && action == Action::Finish);
        let held_out_streams = u64::from(outcome.hold_out && action == Action::Note(Note::Stream));
        let becomes_stream = rules.one_play && note == Some(Note::Stream);
        let taken_back =
            NEGATIVE_NOTES.map(|note| (becomes_stream && allowance.is_noted(note, sequence)).then_some(note));
        let counted = note.filter(|note| !(was_stream && NEGATIVE_NOTES.contains(note)));
        let was_skipped = NEGATIVE_NOTES.iter().any(|note| allowance.is_noted(*note, sequence));
        let change = counted.filter(|_| outcome.track != 0).and_then(|note| change_of_play(note, was_skipped));
        let price_micros = allowance.price_micros;
        let is_billed = matches!(action, Action::Bill(_));
        let mut added = Counters { billed: is_billed.into(), held_out, held_out_streams, ..Counters::default() };
        let mut removed = Counters::default();
        counted.into_iter().for_each(|note| *note.counter(&mut added) += 1);
        taken_back.into_iter().flatten().for_each(|note| *note.counter(&mut removed) += 1);
        let tally = Tally::of(if is_billed { price_micros } else { 0 }, &added) - Tally::of(0, &removed);
        let allowance = Arc::make_mut(allowance);
        let status = match action {
            Action::Bill(_) => {
                allowance.settle(sequence);
                state.counters.billed += 1;
                billed.push(if spec.counts_plays { 0 } else { price_micros });
                OutcomeStatus::Billed
            }
            Action::Release => {
                allowance.release(sequence);
                state.counters.released += 1;
                OutcomeStatus::Released
            }
            Action::Finish => {
                allowance.finish(sequence);
                state.counters.released += 1;
                OutcomeStatus::Released
            }
            Action::Note(note) => {
                allowance.note(note, sequence);
                OutcomeStatus::Recorded
            }
            Action::Nothing => unreachable!("it changes nothing"),
        };
        state.counters.held_out += held_out;
        state.counters.held_out_streams += held_out_streams;
        let is_complete = allowance.is_open() && allowance.outstanding() == 0;
        if let Some(note) = counted {
            *note.counter(&mut state.counters) += 1;
        }
        for note in taken_back.into_iter().flatten() {
            let count = note.counter(&mut state.counters);
            *count = count.saturating_sub(1);
        }
        if let (Some(change), Some(now_ms)) = (change, rules.heard_ms) {
            let Outcome { track, surface, usual_skips_permille, .. } = *outcome;
            plays::record(&mut state.tracks, track, change, usual_skips_permille, now_ms);
            self.effects.played.push(Played { surface, track, change });
        }
        match action {
            Action::Bill(_) => self.change_ledger(at, |ledger| ledger.settle(price_micros)),
            Action::Release | Action::Finish => self.change_ledger(at, |ledger| ledger.give_back(1, price_micros)),
            Action::Note(_) | Action::Nothing => {}
        }

        if !tally.is_empty() {
            self.record_outcome(at, None, &history_entry(outcome, issued_ms, day, tally, rules), rules.archives_ms);
        }
        if outcome.measured && action.note() == Some(Note::Stream) {
            let count = if outcome.hold_out { Count::HeldOutStreams } else { Count::Streams };
            self.record_lift(at, outcome.listener, count, 1, rules.now_ms);
        }
        if is_billed && outcome.measured {
            self.record_lift(at, outcome.listener, Count::Micros, price_micros, rules.now_ms);
        }
        if is_billed && may_be_late {
            self.late.observe(issued_ms, rules.now_ms, false);
            self.changes.meta = true;
        }
        let event = if is_billed { FeedEvent::Billed } else { FeedEvent::Recorded };
        let row = TokenRow { event, outcome, note: action.note(), price_micros, issued_ms, day };
        self.feed_token(at, row, rules.now_ms, |_| {});
        self.mark_allowance(at, number);
        let delta = self.delta(at);
        match action {
            Action::Bill(_) => {
                delta.settled_micros += price_micros;
                delta.counters.billed += 1;
            }
            Action::Release | Action::Finish => {
                delta.released_micros += price_micros;
                delta.counters.released += 1;
            }
            Action::Note(_) | Action::Nothing => {}
        }
        delta.counters.held_out += held_out;
        delta.counters.held_out_streams += held_out_streams;
        if let Some(note) = counted {
            *note.counter(&mut delta.counters) += 1;
        }
        for note in taken_back.into_iter().flatten() {
            *note.counter(&mut delta.taken_back) += 1;
        }
        if is_capped && (action == Action::Release || is_forgotten) {
            self.count_for_cap(at, outcome, None, rules.overflows);
        } else if is_first_play && rules.heard_ms.is_some() {
            self.count_for_cap(at, outcome, rules.heard_ms, rules.overflows);
        }
        if is_complete {
            self.close(at, number);
        }
        status
    }

    /// Returns the status for a token of a deleted campaign, or `None` if the deletion is no longer remembered. The
    /// status is the same as if all the campaign's allowances were closed, except that nothing new is recorded.
    fn status_after_deletion(&self, outcome: &Outcome, fact: Fact, rules: &Rules<'_>) -> Option<OutcomeStatus> {
        let DeletedCampaign { deletion, closed } = &**self.deletions.get((outcome.campaign, outcome.incarnation))?;
        let (number, sequence) = (outcome.number, outcome.sequence);
        if number == 0 || number >= deletion.next_allowance {
            return Some(OutcomeStatus::InvalidToken);
        }
        let allowance = closed.get(&number);
        let min_stream_ms = allowance.and_then(|allowance| allowance.min_stream_ms).unwrap_or(deletion.min_stream_ms);
        let Some(action) = action(outcome, fact, deletion.billable, min_stream_ms) else {
            return Some(OutcomeStatus::InvalidEvent);
        };
        let Some(allowance) = allowance else {
            return Some(OutcomeStatus::ClosedUnknown);
        };
        if sequence >= allowance.n {
            return Some(OutcomeStatus::InvalidToken);
        }
        let was_stream = rules.one_play && is_stream(allowance, sequence, deletion.billable);
        Some(status_if_unchanged(allowance, sequence, action, was_stream).unwrap_or(OutcomeStatus::UnknownCampaign))
    }
}

#[cfg(andante_mutants)]
impl Book {
    /// For a mutant: bills a token despite its bitmaps. It uses free money, so that the totals still add up.
    fn bill_again(&mut self, at: u32, number: u32) -> OutcomeStatus {
        let state = self.state_mut(at);
        let allowance = state.open.get(&number).or_else(|| state.closed.get(&number)).expect("it was just found");
        let price_micros = allowance.price_micros;
        if self.change_ledger(at, |ledger| ledger.grant(1, price_micros)) == 0 {
            return OutcomeStatus::Duplicate;
        }
        self.change_ledger(at, |ledger| ledger.settle(price_micros));
        let state = self.state_mut(at);
        state.counters.granted += 1;
        state.counters.billed += 1;
        self.mark_allowance(at, number);
        let delta = self.delta(at);
        delta.settled_micros += price_micros;
        delta.counters.billed += 1;
        OutcomeStatus::Billed
    }
}

/// Whether a seeded bug bills this token though it is settled or released.
#[cfg(andante_mutants)]
fn bills_again(allowance: &Allowance, sequence: u32) -> bool {
    match allowance.token(sequence) {
        TokenState::Released | TokenState::Finished => mutant!(ReleasedSettles),
        TokenState::Settled => allowance.dirty_in == 0 && mutant!(DedupSkippedAfterRestore),
        TokenState::Outstanding => false,
    }
}

impl Action {
    /// The kind that is recorded, if any.
    fn note(self) -> Option<Note> {
        match self {
            Self::Bill(note) | Self::Note(note) => Some(note),
            Self::Release | Self::Finish | Self::Nothing => None,
        }
    }
}

/// Returns the status of an outcome that changes nothing, or `None` if the outcome changes something. `was_stream` says
/// whether the token's play already counts as a stream.
fn status_if_unchanged(
    allowance: &Allowance,
    sequence: u32,
    action: Action,
    was_stream: bool,
) -> Option<OutcomeStatus> {
    match (allowance.token(sequence), action) {
        (TokenState::Released, _) | (TokenState::Finished, Action::Bill(_) | Action::Release | Action::Finish) => {
            Some(OutcomeStatus::Released)
        }
        (_, Action::Nothing) | (TokenState::Settled, Action::Bill(_) | Action::Release | Action::Finish) => {
            Some(OutcomeStatus::Duplicate)
        }
        // The closing has freed the money already.
        (TokenState::Outstanding, Action::Finish) => (!allowance.is_open()).then_some(OutcomeStatus::Duplicate),
        (TokenState::Outstanding, Action::Bill(_) | Action::Release) => {
            (!allowance.is_open()).then_some(OutcomeStatus::RefusedClosed)
        }
        (_, Action::Note(note)) => {
            let is_known = allowance.is_noted(note, sequence) || was_stream && note == Note::ShortStream;
            is_known.then_some(OutcomeStatus::Duplicate)
        }
    }
}

/// When a token was issued. The time of its grant stands in if the token does not say.
pub(super) fn issued_ms(outcome: &Outcome, granted_ms: u64) -> u64 {
    match outcome.issued_s {
        0 => granted_ms.min(TIME_MAX_MS),
        seconds => u64::from(seconds) * 1_000,
    }
}

/// Returns an outcome as the campaign's history counts it.
#[inline]
pub(super) fn history_entry<'a>(
    outcome: &Outcome,
    issued_ms: u64,
    day: u32,
    tally: Tally,
    rules: &Rules<'a>,
) -> Entry<'a> {
    Entry {
        hour: (issued_ms / HOUR_MS) as u32,
        day,
        late_in_hour: None,
        track: outcome.track,
        surface: rules.surfaces.get(&outcome.surface).map_or("", String::as_str),
        market: outcome.market as u16,
        arm: outcome.arm as u16,
        tally,
    }
}

/// What a newly counted outcome changes for its track. A play that is reported as both short and skipped counts once.
fn change_of_play(note: Note, was_skipped: bool) -> Option<Change> {
    match note {
        Note::Stream if was_skipped => Some(Change::StreamedAfterSkip),
        Note::Stream => Some(Change::Streamed),
        Note::ShortStream | Note::Skip => (!was_skipped).then_some(Change::Skipped),
        Note::Save => Some(Change::Saved),
        Note::Impression => None,
    }
}

/// Returns whether a token's play counts as a stream. If streams are billable, every settled token is one.
fn is_stream(allowance: &Allowance, sequence: u32, billable: i32) -> bool {
    allowance.is_noted(Note::Stream, sequence) || billable == Kind::Stream as i32 && allowance.is_settled(sequence)
}

/// The facts that an outcome states, in the order in which they are applied.
fn facts(outcome: &Outcome) -> [Option<Fact>; 4] {
    let kind = outcome.kind();
    let event = Some(Fact::Event(kind));
    // A track that was shown and never played is no short stream.
    let length = (outcome.last && kind != Kind::Stream && outcome.stream_ms > 0).then_some(Fact::Event(Kind::Stream));
    match kind {
        Kind::ShortStream | Kind::Claimed | Kind::Unspecified => [event, None, None, None],
        Kind::NotUsed if outcome.hold_out => [Some(Fact::Over), None, None, None],
        Kind::NotUsed => [event, None, None, None],
        _ if outcome.hold_out && !mutant!(HoldOutBills) => [event, length, Some(Fact::Over), None],
        _ if outcome.last => [event, length, (kind != Kind::Impression).then_some(Fact::Started), Some(Fact::Over)],
        _ => [event, None, None, None],
    }
}

/// Returns what one fact of an outcome does, or `None` for a kind that callers cannot report.
fn action(outcome: &Outcome, fact: Fact, billable: i32, min_stream_ms: u64) -> Option<Action> {
    let note = match fact {
        Fact::Event(Kind::Impression) => Note::Impression,
        Fact::Event(Kind::Stream) if outcome.stream_ms >= min_stream_ms => Note::Stream,
        Fact::Event(Kind::Stream) => Note::ShortStream,
        Fact::Event(Kind::Skip) => Note::Skip,
        Fact::Event(Kind::Save) => Note::Save,
        Fact::Event(Kind::NotUsed) => return Some(Action::Release),
        Fact::Event(Kind::ShortStream | Kind::Claimed | Kind::Unspecified) => return None,
        Fact::Started if billable == Kind::Impression as i32 => Note::Impression,
        Fact::Started => return Some(Action::Nothing),
        Fact::Over => return Some(Action::Finish),
    };
    let is_billable = match note {
        Note::Impression => billable == Kind::Impression as i32,
        Note::Stream => billable == Kind::Stream as i32,
        Note::ShortStream | Note::Skip | Note::Save => false,
    };
    let bills = is_billable && (!outcome.hold_out || mutant!(HoldOutBills));
    Some(if bills { Action::Bill(note) } else { Action::Note(note) })
}
