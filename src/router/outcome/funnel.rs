//! Counts reported plays in the funnel.

use andante_api::v1::{OutcomeEvent, OutcomeKind, OutcomeResult, OutcomeStatus};
use andante_base::funnel::{Counts, Step};

use crate::{
    funnel::{Cause, Surface},
    router::Router,
};

impl Router {
    /// Counts an event on the surface with this number, if it reports a play that could have billed.
    pub(super) fn count_play_in_funnel(&self, surface: u16, event: &OutcomeEvent, result: &OutcomeResult) {
        let surface = Surface::Numbered(surface);
        let reported = Counts::of([(Step::Reports, 1)]);
        let is_play = matches!(event.kind(), OutcomeKind::Stream | OutcomeKind::Skip);
        match result.status() {
            OutcomeStatus::Billed => self.funnels.count(surface, Counts::of([(Step::Reports, 1), (Step::Billed, 1)])),
            // The caller will repeat the event, or has done so.
            OutcomeStatus::Unspecified
            | OutcomeStatus::Unavailable
            | OutcomeStatus::Unknown
            | OutcomeStatus::Duplicate => {}
            // The play was billable, but the budget is spent.
            OutcomeStatus::RefusedClosed if result.late => {}
            _ if event.kind() == OutcomeKind::NotUsed => {}
            OutcomeStatus::Released | OutcomeStatus::Recorded if !is_play => {}
            OutcomeStatus::Released | OutcomeStatus::Recorded => {
                self.funnels.count_loss(surface, reported, Step::Billed, || why_not_billed(event));
            }
            OutcomeStatus::RefusedClosed
            | OutcomeStatus::ClosedUnknown
            | OutcomeStatus::InvalidToken
            | OutcomeStatus::UnknownCampaign
            | OutcomeStatus::InvalidEvent => {
                let cause = || Cause::Text(format!("reports are refused: {}", result.detail).into());
                self.funnels.count_loss(surface, reported, Step::Billed, cause);
            }
        }
    }
}

/// Why the book has taken a play without billing it.
fn why_not_billed(event: &OutcomeEvent) -> Cause {
    if event.kind() == OutcomeKind::Skip && !event.last {
        Cause::Text("plays are reported as skips".into())
    } else if event.stream_ms < andante_campaign::limits::MIN_STREAM_DEFAULT_MS {
        Cause::ShortPlay(event.stream_ms)
    } else {
        Cause::Text(
            "long plays do not bill. Their placements were released earlier, or their campaigns want longer plays or \
             impressions"
                .into(),
        )
    }
}
