//! Tells the counters for forecasts about score requests.

use andante_campaign::{forecast::Request, score::Intent};

use super::scoring::Scoring;
use crate::{
    forecast_counts::{Fate, slot},
    router::Router,
};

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
}
