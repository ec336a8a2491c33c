//! Decides what a fact does to its token. These functions read no book and change nothing.
//!
//! A *fact* is one thing that a report says about a token, such as "streamed". A *note* is a kind of outcome that the book
//! stores for a token, and the token's *marks* are its notes and the state of its money. Its *fate* says whether it is
//! unused, billed, reversed or void, which means that it will never bill.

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

/// The change that a fact causes. `Err` is not a failure, but carries the status of a fact that changes nothing.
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

/// Decides what a fact changes. `can_fund` says whether the campaign has enough free money for the token. It can be slow,
/// so it is called only for a late billing.
#[inline]
pub(super) fn decide(
    token: &Token,
    outcome: &Outcome,
    fact: Fact,
    rules: &Rules<'_>,
    can_fund: impl FnOnce() -> bool,
) -> Decision {
    // A reversal has its own decision, unless it arrives before the play's report. The money is then still reserved, and the
    // reversal frees it below as `Action::Finish`.
    let is_reserved = token.fate == Fate::Unused && matches!(token.place, Place::Open(_));
    if fact == Fact::Reversed && !is_reserved {
        return reversal(token);
    }
    let action = action(token, outcome, fact).ok_or(Status::InvalidEvent)?;
    let (marks, is_open) = match token.place {
        Place::Open(marks) => (marks, true),
        Place::Closed(marks) => (marks, false),
        // Ignore a hold-out in the tail. It has no money, and its outcomes say nothing about the promotion.
        Place::Tail(_) if outcome.hold_out => return Err(Status::ClosedUnknown),
        Place::Tail(_) => {
            // The tail can store some kinds of outcomes that do not bill. Everything else follows the rules for late plays.
            let is_remembered = matches!(action, Action::Note(note) if Note::REMEMBERED.contains(&note));
            if is_remembered && rules.follows_late_reports {
                return late_note(token, outcome, action, rules);
            }
            return late(token, outcome, action, rules, can_fund);
        }
    };
    let was_stream = rules.one_play && is_stream(marks, token.billable);
    let unchanged = status_if_unchanged(marks, is_open, action, was_stream);
    if token.at.is_none() {
        // A deleted campaign repeats its earlier answers, and records nothing new.
        return Err(unchanged.unwrap_or(Status::UnknownCampaign));
    }
    // If the allowance has closed before the token was billed or released, the token may still use its late window.
    let moves_money = matches!(action, Action::Bill(_) | Action::Release | Action::Finish);
    if !is_open && moves_money && marks.state == TokenState::Outstanding && may_be_late(token, outcome) {
        return late(token, outcome, action, rules, can_fund);
    }
    #[cfg(andante_mutants)]
    if matches!(action, Action::Bill(_)) && bills_again(token, marks) && can_fund() {
        // The seeded bug bills from free money, so that the totals still add up.
        let mut change = Change { money: Money::BillFree, ..Change::new(Status::Billed) };
        change.added.push(Counter::Granted);
        change.added.push(Counter::Billed);
        return Ok(change);
    }
    match unchanged {
        None => Ok(punctual(token, marks, outcome, action, rules)),
        Some(Status::RefusedClosed) => {
            // The token stays as it is, but the campaign counts the refusal.
            let mut change = Change::new(Status::RefusedClosed);
            change.added.push(Counter::RefusedClosed);
            Ok(change)
        }
        Some(status) => Err(status),
    }
}

/// Translates a fact into the action that it asks for under the token's terms. For example, a stream bills only if it is
/// long enough, the campaign pays for streams, and the token is no hold-out. Returns `None` for a kind that callers cannot
/// report.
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

/// Returns the status of an action that repeats an earlier one or comes too late, and `None` if the action changes the
/// token. `was_stream` says whether the token's play already counts as a stream.
fn status_if_unchanged(marks: Marks, is_open: bool, action: Action, was_stream: bool) -> Option<Status> {
    if marks.state == TokenState::Released {
        return Some(Status::Released);
    }
    match action {
        Action::Nothing => Some(Status::Duplicate),
        Action::Note(note) if marks.has(note) => Some(Status::Duplicate),
        Action::Note(Note::ShortStream) if was_stream => Some(Status::Duplicate),
        Action::Note(_) => None,
        Action::Bill(_) | Action::Release | Action::Finish => match marks.state {
            TokenState::Released | TokenState::Finished => Some(Status::Released),
            TokenState::Settled => Some(Status::Duplicate),
            TokenState::Outstanding if is_open => None,
            // Closing the allowance has already freed the money.
            TokenState::Outstanding if action == Action::Finish => Some(Status::Duplicate),
            TokenState::Outstanding => Some(Status::RefusedClosed),
        },
    }
}

/// Builds the change for a new fact that has come in time. It bills the token from its reserved money, records an outcome
/// that does not bill, or frees the token's money.
#[inline]
fn punctual(token: &Token, marks: Marks, outcome: &Outcome, action: Action, rules: &Rules<'_>) -> Change {
    let mut change;
    match action {
        Action::Bill(note) => {
            change = Change { mark: Some(Mark::Settled), money: Money::BillReserved, ..Change::new(Status::Billed) };
            change.added.push(Counter::Billed);
            change.lift_money = outcome.measured;
            change.teaches_lateness = may_be_late(token, outcome);
            change.row = Some((FeedEvent::Billed, Some(note)));
            count_note(&mut change, token, marks, outcome, note, rules);
        }
        Action::Note(note) => {
            change = Change { mark: Some(Mark::Note(note)), ..Change::new(Status::Recorded) };
            if outcome.hold_out && note == Note::Stream {
                change.added.push(Counter::HeldOutStreams);
            }
            change.row = Some((FeedEvent::Recorded, Some(note)));
            count_note(&mut change, token, marks, outcome, note, rules);
        }
        Action::Release | Action::Finish => {
            let mark = if action == Action::Release { Mark::Released } else { Mark::Finished };
            change = Change { mark: Some(mark), money: Money::Release, ..Change::new(Status::Released) };
            change.added.push(Counter::Released);
            if outcome.hold_out && action == Action::Finish {
                change.added.push(Counter::HeldOut);
            }
            change.row = Some((FeedEvent::Recorded, None));
        }
        Action::Nothing => unreachable!("the caller has found that the action changes the token"),
    }
    change.cap = cap_count(token, marks, outcome, action, rules);
    change
}

/// Adds to `change` what a token's new note counts for: the lift, the campaign's counters and the plays of the track.
#[inline]
fn count_note(change: &mut Change, token: &Token, marks: Marks, outcome: &Outcome, note: Note, rules: &Rules<'_>) {
    // A stream of a listener in a lift measurement counts for lift. If the token also measures late plays,
    // `Book::count_stream` has counted the stream already.
    if note == Note::Stream && outcome.measured && !outcome.measures_late {
        change.lift_stream = Some(if outcome.hold_out { Count::HeldOutStreams } else { Count::Streams });
    }
    // A hold-out was not promoted, so its outcomes say nothing about the campaign or its track.
    if outcome.hold_out {
        return;
    }
    // Do not count a skip or a short stream of a play that already counts as a stream. The stream outweighs both.
    if rules.one_play && NEGATIVE_NOTES.contains(&note) && is_stream(marks, token.billable) {
        return;
    }
    change.added.push(Counter::Note(note));
    take_back_outweighed(change, marks, note, rules);
    if outcome.track != 0 && rules.counts_listeners {
        change.play = play(marks, note);
    }
}

/// If the new note is a stream, takes back the earlier counts of the same play as short or skipped.
#[inline]
fn take_back_outweighed(change: &mut Change, marks: Marks, note: Note, rules: &Rules<'_>) {
    if !rules.one_play || note != Note::Stream {
        return;
    }
    for negative in NEGATIVE_NOTES {
        if marks.has(negative) {
            change.taken_back.push(Counter::Note(negative));
        }
    }
}

/// Returns how a new note changes the track's counts of streams, skips and saves, if it does. A short stream counts as a
/// skip, so a play that is reported as both counts once.
fn play(marks: Marks, note: Note) -> Option<plays::Change> {
    let was_skipped = marks.is_skipped();
    match note {
        Note::Stream if was_skipped => Some(plays::Change::StreamedAfterSkip),
        Note::Stream => Some(plays::Change::Streamed),
        Note::ShortStream | Note::Skip if was_skipped => None,
        Note::ShortStream | Note::Skip => Some(plays::Change::Skipped),
        Note::Save => Some(plays::Change::Saved),
        Note::Impression => None,
    }
}

/// Decides whether a new fact counts the token as played or as not played for the campaign's frequency cap. Returns `None`
/// if the cap does not change. A play is counted once, at its first outcome.
fn cap_count(token: &Token, marks: Marks, outcome: &Outcome, action: Action, rules: &Rules<'_>) -> Option<CapCount> {
    if !token.has_frequency_cap || outcome.lacks_listener() {
        return None;
    }
    // The play was counted when its token was claimed, or the ranker counts it in the listener's history.
    if token.is_capped_at_claim || outcome.has_history {
        return None;
    }
    let is_short = outcome.last && outcome.stream_ms < token.min_stream_ms;
    if action == Action::Release || (is_short && mutant!(FinishedPlayForgotten)) {
        return Some(CapCount::NotPlayed);
    }
    if rules.counts_listeners && !marks.is_played() { Some(CapCount::Played) } else { None }
}

/// Decides what a fact does to a token in its late window. The token's allowance has closed, so a play bills from free
/// money. If `can_fund` finds too little of it, the play is recorded as unfunded and the token will never bill.
#[cold]
fn late(
    token: &Token,
    outcome: &Outcome,
    action: Action,
    rules: &Rules<'_>,
    can_fund: impl FnOnce() -> bool,
) -> Decision {
    assert!(!matches!(token.place, Place::Open(_)), "a token with reserved money never bills from free money");
    let note = match (token.fate, action) {
        // A tail cannot store these outcomes, so the book cannot tell whether they are new.
        (_, Action::Note(_) | Action::Nothing) => return Err(Status::ClosedUnknown),
        (Fate::Billed | Fate::Reversed, _) | (Fate::Void, Action::Finish) => return Err(Status::Duplicate),
        (Fate::Void, Action::Release) => return Err(Status::Released),
        (Fate::Void, Action::Bill(_)) => return Err(Status::RefusedClosed),
        (Fate::Unused, Action::Bill(_)) if outcome.on_time_only => return Err(Status::RefusedClosed),
        (Fate::Unused, Action::Release | Action::Finish) => return Ok(new_fate(Status::Released, Fate::Void)),
        (Fate::Unused, Action::Bill(note)) => note,
    };
    let marks = token.marks(outcome);
    let mut change;
    if can_fund() {
        change = Change { money: Money::BillFree, ..new_fate(Status::BilledLate, Fate::Billed) };
        change.added.push(Counter::Billed);
        change.added.push(Counter::BilledLate);
        change.added.push(Counter::Note(note));
        // The token was counted as expired when its allowance closed.
        change.taken_back.push(Counter::Expired);
        if rules.follows_late_reports {
            take_back_outweighed(&mut change, marks, note, rules);
        }
        change.lift_money = outcome.measured && outcome.measures_late;
        if !mutant!(FeedSkipsLate) {
            change.row = Some((FeedEvent::BilledLate, Some(note)));
        }
    } else {
        change = new_fate(Status::Unfunded, Fate::Void);
        change.added.push(Counter::Unfunded);
        change.row = Some((FeedEvent::Unfunded, Some(note)));
    }
    // Count the play for the estimate of late plays and for its track, even if it is unfunded, because it has happened.
    change.teaches_lateness = true;
    if rules.follows_late_reports && outcome.track != 0 {
        change.play = play(marks, note);
    }
    Ok(change)
}

/// Decides what an outcome that does not bill, such as a skip, does to a token in the campaign's tail. The outcome is
/// recorded as if it had come in time, but changes neither the frequency cap nor the lift.
#[cold]
fn late_note(token: &Token, outcome: &Outcome, action: Action, rules: &Rules<'_>) -> Decision {
    let marks = token.marks(outcome);
    let was_stream = rules.one_play && is_stream(marks, token.billable);
    let is_open = false;
    if let Some(status) = status_if_unchanged(marks, is_open, action, was_stream) {
        return Err(status);
    }
    let change = punctual(token, marks, outcome, action, rules);
    Ok(Change { is_late: true, lift_stream: None, lift_money: false, cap: None, ..change })
}

/// Decides what a reversal does to a token that has no reserved money. A billed token is credited once, and an unused one
/// becomes void.
#[cold]
fn reversal(token: &Token) -> Decision {
    let mut credit = Change {
        money: Money::Credit,
        row: Some((FeedEvent::Reversed, None)),
        ..new_fate(Status::Reversed, Fate::Reversed)
    };
    credit.added.push(Counter::Reversed);
    match token.fate {
        Fate::Billed => Ok(credit),
        Fate::Reversed if mutant!(ReversedTwice) => Ok(Change { mark: None, ..credit }),
        Fate::Reversed => Err(Status::Duplicate),
        // There is nothing to credit yet, but a late report must not bill the play.
        Fate::Unused => Ok(new_fate(Status::Released, Fate::Void)),
        Fate::Void => Err(Status::Released),
    }
}

/// Builds a change that only sets the fate of a token without reserved money. The caller adds any other effects.
fn new_fate(status: Status, fate: Fate) -> Change {
    Change { mark: Some(Mark::Fate(fate)), is_late: true, ..Change::new(status) }
}

/// Whether the token can still bill after its allowance has closed.
fn may_be_late(token: &Token, outcome: &Outcome) -> bool {
    token.has_late_window && !outcome.on_time_only
}

/// Whether a token's play counts as a stream. If streams are billable, every settled token is one.
fn is_stream(marks: Marks, billable: i32) -> bool {
    marks.has(Note::Stream) || (billable == Kind::Stream as i32 && marks.state == TokenState::Settled)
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
