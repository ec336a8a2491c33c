//! Decides what a fact does to its token. These functions read no book and change nothing.

use andante_machine::mutant;

use super::{
    Rules,
    change::{CapCount, Change, Counter, Mark, Money},
    facts::Fact,
    find::{Missing, Place, Token},
};
use crate::{
    book::{
        allowance::{Fate, Marks, Note, TokenState},
        history::buckets::Count,
        plays,
    },
    proto::{FeedEvent, Kind, Outcome, OutcomeStatus as Status},
};

/// A change with its status. If the fact changes nothing, the error has only the status.
type Decision = Result<Change, Status>;

/// What a fact asks for, under the terms of its token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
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

/// The outcomes that count against a campaign's quality, unless the same play also counts as a stream.
const NEGATIVE_NOTES: [Note; 2] = [Note::ShortStream, Note::Skip];

/// The status of a fact whose token the book does not know.
pub(super) fn without_token(missing: Missing, fact: Fact) -> Status {
    match missing {
        Missing::Campaign => Status::UnknownCampaign,
        Missing::Forgotten | Missing::Lost | Missing::Sequence if fact == Fact::Invalid => Status::InvalidEvent,
        Missing::Allowance | Missing::Sequence => Status::InvalidToken,
        Missing::Forgotten => Status::ClosedUnknown,
        Missing::Lost => Status::Lost,
    }
}

/// `can_fund` says whether free money pays for the token. It is called only for a late billing.
#[inline]
pub(super) fn decide(
    token: &Token,
    outcome: &Outcome,
    fact: Fact,
    rules: &Rules<'_>,
    can_fund: impl FnOnce() -> bool,
) -> Decision {
    // A reversal may overtake the play's report. It then only ends the play.
    let is_reserved = token.fate == Fate::Unused && matches!(token.place, Place::Open(_));
    if fact == Fact::Reversed && !is_reserved {
        return reversal(token);
    }
    let action = action(token, outcome, fact).ok_or(Status::InvalidEvent)?;
    let (marks, is_open) = match token.place {
        Place::Open(marks) => (marks, true),
        Place::Closed(marks) => (marks, false),
        // A hold-out has no money, and its outcomes say nothing about the promotion.
        Place::Tail(_) if outcome.hold_out => return Err(Status::ClosedUnknown),
        Place::Tail(_) => {
            return match action {
                Action::Note(note) if rules.follows_late_reports && Note::REMEMBERED.contains(&note) => {
                    late_note(token, outcome, action, rules)
                }
                _ => late(token, outcome, action, rules, can_fund),
            };
        }
    };
    let was_stream = rules.one_play && is_stream(marks, token.billable);
    let unchanged = status_if_unchanged(marks, is_open, action, was_stream);
    if token.at.is_none() {
        // A deleted campaign repeats its earlier answers, and records nothing new.
        return Err(unchanged.unwrap_or(Status::UnknownCampaign));
    }
    let moves_money = matches!(action, Action::Bill(_) | Action::Release | Action::Finish);
    if !is_open && moves_money && marks.state == TokenState::Outstanding && may_be_late(token, outcome) {
        return late(token, outcome, action, rules, can_fund);
    }
    #[cfg(andante_mutants)]
    if matches!(action, Action::Bill(_)) && bills_again(token, marks) && can_fund() {
        // It uses free money, so that the totals still add up.
        let added = [Some(Counter::Granted), Some(Counter::Billed), None];
        return Ok(Change { money: Money::BillFree, added, ..Change::new(Status::Billed) });
    }
    match unchanged {
        None => Ok(punctual(token, marks, outcome, action, rules)),
        Some(Status::RefusedClosed) => {
            let added = [Some(Counter::RefusedClosed), None, None];
            Ok(Change { added, ..Change::new(Status::RefusedClosed) })
        }
        Some(status) => Err(status),
    }
}

/// Returns `None` for a kind that callers cannot report.
fn action(token: &Token, outcome: &Outcome, fact: Fact) -> Option<Action> {
    let note = match fact {
        Fact::Impression => Note::Impression,
        Fact::Stream if outcome.stream_ms >= token.min_stream_ms => Note::Stream,
        Fact::Stream => Note::ShortStream,
        Fact::Skip => Note::Skip,
        Fact::Save => Note::Save,
        Fact::NotUsed => return Some(Action::Release),
        Fact::Started if token.billable == Kind::Impression as i32 => Note::Impression,
        Fact::Started => return Some(Action::Nothing),
        Fact::Over | Fact::Reversed => return Some(Action::Finish),
        Fact::Invalid => return None,
    };
    let is_billable = match note {
        Note::Impression => token.billable == Kind::Impression as i32,
        Note::Stream => token.billable == Kind::Stream as i32,
        Note::ShortStream | Note::Skip | Note::Save => false,
    };
    let bills = is_billable && (!outcome.hold_out || mutant!(HoldOutBills));
    Some(if bills { Action::Bill(note) } else { Action::Note(note) })
}

/// Returns `None` if the action changes the token. `was_stream` says whether its play already counts as a stream.
fn status_if_unchanged(marks: Marks, is_open: bool, action: Action, was_stream: bool) -> Option<Status> {
    match (marks.state, action) {
        (TokenState::Released, _) | (TokenState::Finished, Action::Bill(_) | Action::Release | Action::Finish) => {
            Some(Status::Released)
        }
        (_, Action::Nothing) | (TokenState::Settled, Action::Bill(_) | Action::Release | Action::Finish) => {
            Some(Status::Duplicate)
        }
        // The closing has freed the money already.
        (TokenState::Outstanding, Action::Finish) => (!is_open).then_some(Status::Duplicate),
        (TokenState::Outstanding, Action::Bill(_) | Action::Release) => (!is_open).then_some(Status::RefusedClosed),
        (_, Action::Note(note)) => {
            (marks.has(note) || was_stream && note == Note::ShortStream).then_some(Status::Duplicate)
        }
    }
}

/// The change for a new fact about a token in its allowance.
#[inline]
fn punctual(token: &Token, marks: Marks, outcome: &Outcome, action: Action, rules: &Rules<'_>) -> Change {
    let (status, mark, money, counter, note) = match action {
        Action::Bill(note) => (Status::Billed, Mark::Settled, Money::BillReserved, Some(Counter::Billed), Some(note)),
        Action::Note(note) => (Status::Recorded, Mark::Note(note), Money::Stays, None, Some(note)),
        Action::Release => (Status::Released, Mark::Released, Money::Release, Some(Counter::Released), None),
        Action::Finish => (Status::Released, Mark::Finished, Money::Release, Some(Counter::Released), None),
        Action::Nothing => unreachable!("it changes nothing"),
    };
    // With `one_play`, a stream outweighs a skip of the same play, in whichever order they come.
    let is_outweighed =
        |note: &Note| rules.one_play && NEGATIVE_NOTES.contains(note) && is_stream(marks, token.billable);
    // The outcomes of hold-outs say nothing about the promotion, so they have counters of their own.
    let counted = note.filter(|note| !outcome.hold_out && !is_outweighed(note));
    let held_out = match action {
        Action::Finish if outcome.hold_out => Some(Counter::HeldOut),
        Action::Note(Note::Stream) if outcome.hold_out => Some(Counter::HeldOutStreams),
        _ => None,
    };
    let [short, skip] = outweighed(marks, counted, rules);
    let is_billed = status == Status::Billed;
    let streams = if outcome.hold_out { Count::HeldOutStreams } else { Count::Streams };
    // With `measures_late`, the stream has been counted already.
    let counts_stream = note == Some(Note::Stream) && !outcome.measures_late;
    let lift = [counts_stream.then_some(streams), is_billed.then_some(Count::Micros)];
    Change {
        status,
        mark: Some(mark),
        money,
        added: [counter, counted.map(Counter::Note), held_out],
        taken_back: [short, skip, None],
        is_late: false,
        play: counted.filter(|_| outcome.track != 0 && rules.counts_listeners).and_then(|note| play(marks, note)),
        lift: if outcome.measured { lift } else { [None; 2] },
        teaches_lateness: is_billed && may_be_late(token, outcome),
        row: Some((if is_billed { FeedEvent::Billed } else { FeedEvent::Recorded }, note)),
        cap: cap_count(token, marks, outcome, action, rules),
    }
}

/// The counters that a newly counted stream takes back, because its play had counted as short or skipped.
#[inline]
fn outweighed(marks: Marks, counted: Option<Note>, rules: &Rules<'_>) -> [Option<Counter>; 2] {
    let is_stream = rules.one_play && counted == Some(Note::Stream);
    NEGATIVE_NOTES.map(|note| (is_stream && marks.has(note)).then_some(Counter::Note(note)))
}

/// What a newly counted note says about the track. A play that is reported as both short and skipped counts once.
fn play(marks: Marks, note: Note) -> Option<plays::Change> {
    let was_skipped = marks.is_skipped();
    match note {
        Note::Stream if was_skipped => Some(plays::Change::StreamedAfterSkip),
        Note::Stream => Some(plays::Change::Streamed),
        Note::ShortStream | Note::Skip => (!was_skipped).then_some(plays::Change::Skipped),
        Note::Save => Some(plays::Change::Saved),
        Note::Impression => None,
    }
}

/// A frequency cap counts a play at its first outcome, unless the token was not used, its claim has counted, or the ranker
/// does the counting.
fn cap_count(token: &Token, marks: Marks, outcome: &Outcome, action: Action, rules: &Rules<'_>) -> Option<CapCount> {
    let is_forgotten = outcome.last && outcome.stream_ms < token.min_stream_ms && mutant!(FinishedPlayForgotten);
    if !token.has_frequency_cap || token.is_capped_at_claim || outcome.lacks_listener() || outcome.has_history {
        None
    } else if action == Action::Release || is_forgotten {
        Some(CapCount::NotPlayed)
    } else {
        (rules.counts_listeners && !marks.is_played()).then_some(CapCount::Played)
    }
}

/// The decision for a token in its late window. It bills from free money, because its allowance has closed.
#[cold]
fn late(
    token: &Token,
    outcome: &Outcome,
    action: Action,
    rules: &Rules<'_>,
    can_fund: impl FnOnce() -> bool,
) -> Decision {
    let note = match (token.fate, action) {
        // A tail has no bits for other events.
        (_, Action::Note(_) | Action::Nothing) => return Err(Status::ClosedUnknown),
        (Fate::Billed | Fate::Reversed, _) | (Fate::Void, Action::Finish) => return Err(Status::Duplicate),
        (Fate::Void, Action::Release) => return Err(Status::Released),
        (Fate::Void, Action::Bill(_)) => return Err(Status::RefusedClosed),
        (Fate::Unused, Action::Bill(_)) if outcome.on_time_only => return Err(Status::RefusedClosed),
        (Fate::Unused, Action::Release | Action::Finish) => return Ok(new_fate(Status::Released, Fate::Void)),
        (Fate::Unused, Action::Bill(note)) => note,
    };
    let marks = token.marks(outcome);
    let counted = rules.follows_late_reports.then_some(note);
    let play = counted.filter(|_| outcome.track != 0).and_then(|note| play(marks, note));
    let [short, skip] = outweighed(marks, counted, rules);
    if !can_fund() {
        return Ok(Change {
            play,
            added: [Some(Counter::Unfunded), None, None],
            teaches_lateness: true,
            row: Some((FeedEvent::Unfunded, Some(note))),
            ..new_fate(Status::Unfunded, Fate::Void)
        });
    }
    Ok(Change {
        money: Money::BillFree,
        added: [Counter::Billed, Counter::BilledLate, Counter::Note(note)].map(Some),
        taken_back: [Some(Counter::Expired), short, skip],
        play,
        lift: [(outcome.measured && outcome.measures_late).then_some(Count::Micros), None],
        teaches_lateness: true,
        row: (!mutant!(FeedSkipsLate)).then_some((FeedEvent::BilledLate, Some(note))),
        ..new_fate(Status::BilledLate, Fate::Billed)
    })
}

/// The decision for an outcome that does not bill, if its token is in a tail. It counts like a punctual one, except
/// that the frequency cap and the lift no longer wait for it.
#[cold]
fn late_note(token: &Token, outcome: &Outcome, action: Action, rules: &Rules<'_>) -> Decision {
    let marks = token.marks(outcome);
    let was_stream = rules.one_play && is_stream(marks, token.billable);
    match status_if_unchanged(marks, false, action, was_stream) {
        Some(status) => Err(status),
        None => {
            Ok(Change { is_late: true, lift: [None; 2], cap: None, ..punctual(token, marks, outcome, action, rules) })
        }
    }
}

/// The decision for the reversal of a token that has no reserved money.
#[cold]
fn reversal(token: &Token) -> Decision {
    let credit = Change {
        money: Money::Credit,
        added: [Some(Counter::Reversed), None, None],
        row: Some((FeedEvent::Reversed, None)),
        ..new_fate(Status::Reversed, Fate::Reversed)
    };
    match token.fate {
        Fate::Billed => Ok(credit),
        Fate::Reversed if mutant!(ReversedTwice) => Ok(Change { mark: None, ..credit }),
        Fate::Reversed => Err(Status::Duplicate),
        Fate::Unused => Ok(new_fate(Status::Released, Fate::Void)),
        Fate::Void => Err(Status::Released),
    }
}

/// The change that gives a new fate to a token without reserved money.
fn new_fate(status: Status, fate: Fate) -> Change {
    Change { mark: Some(Mark::Fate(fate)), is_late: true, ..Change::new(status) }
}

fn may_be_late(token: &Token, outcome: &Outcome) -> bool {
    token.has_late_window && !outcome.on_time_only
}

/// Whether a token's play counts as a stream. If streams are billable, every settled token is one.
fn is_stream(marks: Marks, billable: i32) -> bool {
    marks.has(Note::Stream) || billable == Kind::Stream as i32 && marks.state == TokenState::Settled
}

/// Whether a seeded bug bills this token although it is settled or released.
#[cfg(andante_mutants)]
fn bills_again(token: &Token, marks: Marks) -> bool {
    match marks.state {
        TokenState::Released | TokenState::Finished => mutant!(ReleasedSettles),
        TokenState::Settled => token.is_restored && mutant!(DedupSkippedAfterRestore),
        TokenState::Outstanding => false,
    }
}
