//! Events, and what the answer to one means.

use std::fmt;

use andante_api::v1::{OutcomeEvent, OutcomeKind, OutcomeStatus};
use andante_client::Reported;

/// Shortest billable stream of a campaign without a setting of its own, in milliseconds.
pub const MIN_STREAM_MS: u64 = 30_000;

/// One event to report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event {
    /// What the listener did.
    pub kind: OutcomeKind,
    /// The playing time of a stream.
    pub stream_ms: u64,
    /// Whether this is the last report of its play. Only [`Event::end_of_play`] sets it.
    last: bool,
}

/// The result of one event that only this client reports, after all attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventResult {
    /// Acknowledged: the ledger has the event, once.
    Counted,
    /// The skip of a last report was recorded. It released nothing, because the token's allowance had closed.
    RecordedLate,
    /// Refused, because the token's allowance had closed. The event does not count.
    TooLate,
    /// Not applied by any attempt before the timeout.
    NotApplied,
    /// No attempt had a conclusive answer, so the event may or may not have been applied.
    Unknown,
    /// An answer that breaks the contract.
    Wrong(OutcomeStatus),
}

impl Event {
    /// An event without a playing time.
    pub const fn of(kind: OutcomeKind) -> Self {
        Event { kind, stream_ms: 0, last: false }
    }

    /// A stream.
    pub const fn stream(stream_ms: u64) -> Self {
        Event { kind: OutcomeKind::Stream, stream_ms, last: false }
    }

    /// The last report of a play with this total length. It is a skip if the play is too short to bill.
    pub const fn end_of_play(stream_ms: u64) -> Self {
        let kind = if stream_ms < MIN_STREAM_MS { OutcomeKind::Skip } else { OutcomeKind::Stream };
        Event { kind, stream_ms, last: true }
    }

    /// Whether this is the last report of a play that does not bill.
    pub fn ends_unbilled(self) -> bool {
        self.last && self.kind == OutcomeKind::Skip
    }

    /// The message that reports this event for a token.
    pub fn for_token(self, token: &[u8]) -> OutcomeEvent {
        OutcomeEvent {
            token: token.to_vec(),
            kind: self.kind.into(),
            stream_ms: self.stream_ms,
            last: self.last,
            new_listener: false,
        }
    }

    /// The answer to the first report, for a campaign that bills streams of the default length.
    pub fn expected(self) -> OutcomeStatus {
        match self.kind {
            OutcomeKind::Stream if self.stream_ms >= MIN_STREAM_MS => OutcomeStatus::Billed,
            OutcomeKind::NotUsed => OutcomeStatus::Released,
            _ if self.ends_unbilled() => OutcomeStatus::Released,
            _ => OutcomeStatus::Recorded,
        }
    }

    /// The result according to the last answer. DUPLICATE acknowledges the event only if an earlier attempt may have
    /// been applied; otherwise the node counted an event that was never sent.
    pub fn result(self, reported: &Reported) -> EventResult {
        match reported.status {
            status if status == self.expected() => EventResult::Counted,
            // A token that was released stays RELEASED however often its last report is repeated.
            OutcomeStatus::Recorded if self.ends_unbilled() => EventResult::RecordedLate,
            OutcomeStatus::Duplicate if self.ends_unbilled() && reported.maybe_applied => EventResult::RecordedLate,
            OutcomeStatus::Duplicate if reported.maybe_applied => EventResult::Counted,
            OutcomeStatus::RefusedClosed => EventResult::TooLate,
            OutcomeStatus::ClosedUnknown if reported.maybe_applied => EventResult::Unknown,
            OutcomeStatus::ClosedUnknown => EventResult::TooLate,
            OutcomeStatus::Unavailable => EventResult::NotApplied,
            OutcomeStatus::Unknown => EventResult::Unknown,
            other => EventResult::Wrong(other),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            _ if self.last => write!(f, "the last report of a play of {} ms", self.stream_ms),
            OutcomeKind::Stream => write!(f, "a stream of {} ms", self.stream_ms),
            kind => write!(f, "the outcome {}", kind.as_str_name()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_means_what_the_event_and_earlier_attempts_allow() {
        use EventResult::*;
        use OutcomeStatus as S;
        let stream = Event::stream(30_000);
        let short = Event::stream(29_999);
        let unused = Event::of(OutcomeKind::NotUsed);
        let played = Event::end_of_play(30_000);
        let skipped = Event::end_of_play(29_999);
        let table = [
            (played, S::Billed, false, Counted),
            (played, S::Released, false, Wrong(S::Released)),
            (skipped, S::Released, false, Counted),
            (skipped, S::Billed, false, Wrong(S::Billed)),
            (skipped, S::Recorded, false, RecordedLate),
            (skipped, S::Duplicate, true, RecordedLate),
            (skipped, S::Duplicate, false, Wrong(S::Duplicate)),
            (stream, S::Billed, false, Counted),
            (stream, S::Billed, true, Counted),
            (stream, S::Duplicate, true, Counted),
            (stream, S::Duplicate, false, Wrong(S::Duplicate)),
            (stream, S::Recorded, false, Wrong(S::Recorded)),
            (short, S::Recorded, false, Counted),
            (short, S::Billed, false, Wrong(S::Billed)),
            (unused, S::Released, false, Counted),
            (stream, S::Released, false, Wrong(S::Released)),
            (stream, S::RefusedClosed, true, TooLate),
            (stream, S::ClosedUnknown, true, Unknown),
            (stream, S::ClosedUnknown, false, TooLate),
            (stream, S::Unavailable, false, NotApplied),
            (stream, S::Unknown, true, Unknown),
            (stream, S::InvalidToken, false, Wrong(S::InvalidToken)),
        ];
        for (event, status, maybe_applied, expected) in table {
            let reported = Reported {
                status,
                billed_micros: 0,
                detail: String::new(),
                maybe_applied,
                late: false,
                lost: false,
                placement_id: String::new(),
                tries: 1,
            };
            assert_eq!(event.result(&reported), expected, "{event:?} {reported:?}");
        }
    }
}
