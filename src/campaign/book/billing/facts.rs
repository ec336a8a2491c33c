//! Splits an outcome into the facts that it states. Each fact is idempotent, so the order of reports does not matter.

use andante_machine::mutant;

use crate::proto::{Kind, Outcome};

/// One statement that an outcome makes about a token. Most outcomes make one, which is their kind. The last report of a play makes
/// several, such as `Started`, `Stream` and `Over`.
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

/// All facts of one outcome. The last report of a play also gives the play's length, and says that the play is over.
pub(super) struct Facts {
    /// The fact that the outcome's kind states.
    pub(super) event: Fact,
    stream: Option<Fact>,
    started: Option<Fact>,
    over: Option<Fact>,
}

impl Facts {
    /// Splits an outcome into its facts. For example, a last report of a skip after 40 seconds states the skip, a stream of
    /// 40 seconds, that the track was started, and that the play is over.
    #[inline]
    pub(super) fn of(outcome: &Outcome) -> Self {
        let event = match outcome.kind() {
            Kind::Impression => Fact::Impression,
            Kind::Stream => Fact::Stream,
            Kind::Skip => Fact::Skip,
            Kind::Save => Fact::Save,
            Kind::NotUsed if outcome.hold_out => Fact::Over,
            Kind::NotUsed => Fact::NotUsed,
            Kind::ShortStream | Kind::Claimed | Kind::Unspecified => Fact::Invalid,
        };
        let mut facts = Self { event, stream: None, started: None, over: None };
        if matches!(event, Fact::Over | Fact::NotUsed | Fact::Invalid) {
            return facts;
        }
        // A length of 0 means that the track was shown and never played, which must not count as a short stream.
        if outcome.last && event != Fact::Stream && outcome.stream_ms > 0 {
            facts.stream = Some(Fact::Stream);
        }
        if outcome.hold_out && !mutant!(HoldOutBills) {
            // A hold-out never bills, so its first report already frees its money.
            facts.over = Some(Fact::Over);
        } else if outcome.last {
            if event != Fact::Impression {
                facts.started = Some(Fact::Started);
            }
            facts.over = Some(Fact::Over);
        }
        facts
    }

    /// Whether the outcome says for how long the track was played.
    pub(super) fn has_stream(&self) -> bool {
        self.event == Fact::Stream || self.stream.is_some()
    }

    /// The facts that are applied after the event. [`Fact::Over`] comes last, because the token cannot bill after it.
    #[inline]
    pub(super) fn implied(&self) -> impl Iterator<Item = Fact> {
        [self.stream, self.started, self.over].into_iter().flatten()
    }
}
