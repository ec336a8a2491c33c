//! Tells the counters for forecasts about outcomes.

use andante_api::v1::{OutcomeEvent, OutcomeKind, OutcomeResult, OutcomeStatus};
use andante_campaign::limits::MIN_STREAM_DEFAULT_MS;

use crate::{forecast_counts::Fate, router::Router};

impl Router {
    /// Counts the outcome of a placement on the surface with this number, if it decides whether the placement bills.
    pub(super) fn count_outcome(&self, surface: u16, event: &OutcomeEvent, result: &OutcomeResult) {
        let is_long = event.stream_ms >= MIN_STREAM_DEFAULT_MS;
        let fate = match (result.status(), event.kind()) {
            (OutcomeStatus::Billed, kind) if is_long || kind == OutcomeKind::Stream => Fate::Streamed,
            (OutcomeStatus::Billed, _) => Fate::BilledImpression,
            // The play was billable, but no money was left for it.
            (OutcomeStatus::RefusedClosed, _) if result.late => Fate::Streamed,
            (OutcomeStatus::Released, OutcomeKind::NotUsed) => Fate::Unused,
            (OutcomeStatus::Released, _) => Fate::Skipped,
            (OutcomeStatus::Recorded, OutcomeKind::Skip | OutcomeKind::Stream) if !is_long => Fate::Skipped,
            _ => return,
        };
        self.counters.note(surface, fate, 1);
    }
}
