//! Splits an outcome into the facts that it states. Each fact is idempotent, so the order of reports does not matter.

use andante_machine::mutant;

use crate::proto::{Kind, Outcome};

/// One thing that a caller says about a token. An ordinary outcome states only its kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fact {
    Impression,
    /// The track was played for the outcome's `stream_ms`.
    Stream,
    Skip,
    Save,
    NotUsed,
    /// The track was shown or played. This matters only to a campaign that pays for impressions.
    Started,
    /// The token will not bill any more.
    Over,
    /// The play must not be paid for.
    Reversed,
    /// The outcome has a kind that callers cannot report.
    Invalid,
}

/// The fact of an outcome's kind, and its further facts in the order in which they are applied.
pub(super) fn facts(outcome: &Outcome) -> (Fact, [Option<Fact>; 3]) {
    let event = match outcome.kind() {
        Kind::Impression => Fact::Impression,
        Kind::Stream => Fact::Stream,
        Kind::Skip => Fact::Skip,
        Kind::Save => Fact::Save,
        Kind::NotUsed if outcome.hold_out => Fact::Over,
        Kind::NotUsed => Fact::NotUsed,
        Kind::ShortStream | Kind::Claimed | Kind::Unspecified => Fact::Invalid,
    };
    // A track that was shown and never played is no short stream.
    let length = (outcome.last && event != Fact::Stream && outcome.stream_ms > 0).then_some(Fact::Stream);
    let further = match event {
        Fact::Over | Fact::NotUsed | Fact::Invalid => [None; 3],
        _ if outcome.hold_out && !mutant!(HoldOutBills) => [length, Some(Fact::Over), None],
        _ if outcome.last => [length, (event != Fact::Impression).then_some(Fact::Started), Some(Fact::Over)],
        _ => [None; 3],
    };
    (event, further)
}
