//! Tells the counters for forecasts about slates.

use andante_campaign::forecast::Request;

use super::{scoring::Scoring, take::Placed};
use crate::{
    forecast_counts::{Fate, slot},
    router::Router,
};

impl Router {
    /// Counts a request, with the placements of its reply.
    pub(super) fn count_request<L>(&self, scoring: &Scoring<L>, placed: &Placed) {
        let Scoring { call, query, surface, candidates, organic, skipped, .. } = scoring;
        let counters = &self.counters;
        let placements = placed.placements.len();
        counters.note(surface.number, Fate::Offered, placements);
        counters.note(surface.number, Fate::Claimed, if placed.options.hold_out { 0 } else { placements });
        let counted = Request {
            now_ms: query.now_ms,
            seed: scoring.id,
            listener: query.listener,
            surface: &call.fields.surface,
            slot: slot(surface.number),
            market: query.market,
            tracks: candidates.tracks,
            relevances: &candidates.relevances,
            typical_relevance: query.typical_relevance,
            organic,
            skipped,
            room: scoring.room,
        };
        counters.count(&counted, self.workload.is_overloaded());
    }
}
