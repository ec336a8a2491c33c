//! Tells the counters for forecasts about requests and outcomes.

use andante_api::v1::{OutcomeEvent, OutcomeKind, OutcomeResult, OutcomeStatus};
use andante_campaign::{forecast::Request, limits::MIN_STREAM_DEFAULT_MS, score::Intent};

use super::{Router, score::Scoring};
use crate::counters::{Fate, slot};

impl Router {
    /// Counts a request that can promote at most `room` tracks, with the offers and the placements of its reply.
    pub(super) fn count_request<L>(&self, scoring: &Scoring<L>, room: usize, offers: usize, placements: usize) {
        let Scoring { request, query, surface, candidates, organic, skipped, .. } = scoring;
        if query.intent == Intent::Preview || request.dry_run {
            return;
        }
        let counters = &self.counters;
        counters.note(surface.number, Fate::Offered, offers);
        counters.note(surface.number, Fate::PlacedInSlot, placements);
        let counted = Request {
            now_ms: query.now_ms,
            seed: query.seed,
            listener: query.listener,
            surface: &request.surface,
            slot: slot(surface.number),
            market: query.market,
            has_offers: query.intent == Intent::Offers,
            tracks: candidates.tracks,
            relevances: &candidates.relevances,
            typical_relevance: query.typical_relevance,
            organic,
            skipped,
            room,
        };
        counters.count(&counted, self.workload.is_overloaded());
    }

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
