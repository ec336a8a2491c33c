//! Tells the counters for forecasts about score requests.

use andante_campaign::forecast::Request;

use super::{scoring::Scoring, winners::Placing};
use crate::{
    forecast_counts::{Fate, slot},
    router::Router,
};

impl Router {
    /// Counts a request, with the offers and the placements of its reply.
    pub(super) fn count_request<L>(&self, scoring: &Scoring<L>, placing: &Placing) {
        let Scoring { request, query, surface, candidates, organic, skipped, .. } = scoring;
        if request.dry_run {
            return;
        }
        let counters = &self.counters;
        let placements = placing.placements.len();
        if let Some(claims) = scoring.claims {
            counters.note(surface.number, Fate::Offered, placements);
            counters.note(surface.number, Fate::Claimed, if claims.hold_out { 0 } else { placements });
        } else {
            counters.note(surface.number, Fate::Offered, placing.offers.len());
        }
        let counted = Request {
            now_ms: query.now_ms,
            seed: query.seed,
            listener: query.listener,
            surface: &request.surface,
            slot: slot(surface.number),
            market: query.market,
            tracks: candidates.tracks,
            relevances: &candidates.relevances,
            typical_relevance: query.typical_relevance,
            organic,
            skipped,
            room: placing.room,
        };
        counters.count(&counted, self.workload.is_overloaded());
    }
}
