//! Counts reports in the funnel.

use andante_api::v1::{OutcomeEvent, OutcomeKind, OutcomeResult, OutcomeStatus};
use andante_base::funnel::{Step, StepCounts};
use andante_campaign::limits::MIN_STREAM_DEFAULT_MS;

use crate::{
    funnel::{Cause, Surface},
    router::Router,
};

impl Router {
    /// Counts an event on the surface with this number, if it says what has become of a placement.
    pub(super) fn count_report_in_funnel(&self, surface: u16, event: &OutcomeEvent, result: &OutcomeResult) {
        use OutcomeStatus::*;
        let surface = Surface::Numbered(surface);
        let unused = StepCounts::of([(Step::Reports, 1)]);
        let skipped = StepCounts::of([(Step::Reports, 1), (Step::Heard, 1), (Step::Unbilled, 1)]);
        let played = StepCounts::of([(Step::Reports, 1), (Step::Heard, 1), (Step::Played, 1), (Step::Unbilled, 1)]);
        let billed = StepCounts::of([(Step::Reports, 1), (Step::Heard, 1), (Step::Played, 1), (Step::Billed, 1)]);
        let unplayed = |counts: StepCounts, cause: &'static str| {
            self.funnels.count_loss(surface, counts, Step::Played, || Cause::Text(cause.into()));
        };
        match (result.status(), event.kind()) {
            (Billed, _) => self.funnels.count(surface, billed),
            // The caller will repeat the event, or has done so.
            (Unspecified | Unavailable | Unknown | Duplicate, _) => {}
            // The play was billable, but the budget is spent.
            (RefusedClosed, _) if result.late => {}
            (_, OutcomeKind::NotUsed) => unplayed(unused, "placements are reported as unused"),
            (Released | Recorded, OutcomeKind::Skip) => unplayed(skipped, "plays are reported as skips"),
            (Released | Recorded, OutcomeKind::Stream) => {
                self.funnels.count_loss(surface, played, Step::Billed, || why_not_billed(event.stream_ms));
            }
            (Released | Recorded, _) => {}
            (RefusedClosed | ClosedUnknown | InvalidToken | UnknownCampaign | InvalidEvent, _) => {
                let cause = || Cause::Text(format!("reports are refused: {}", result.detail).into());
                self.funnels.count_loss(surface, played, Step::Billed, cause);
            }
        }
    }
}

/// Why the book has taken a stream of this length without billing it.
fn why_not_billed(stream_ms: u64) -> Cause {
    if stream_ms < MIN_STREAM_DEFAULT_MS {
        return Cause::ShortPlay(stream_ms);
    }
    let cause = "long plays do not bill. Their placements were released earlier, or their campaigns want longer plays or impressions";
    Cause::Text(cause.into())
}
