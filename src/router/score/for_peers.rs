//! Answers other nodes' routers, which ask for bids that only this node can make.

use andante_actor::cell::{BidContext, Candidate, OptInAccess, ScoreQuery};
use andante_api::CANDIDATES_MAX;
use andante_campaign::{guardrails::ListenerHistory, listener_cost::Ceiling, opt_in::OptInTerms};
use andante_cluster::ShardId;
use tonic::Status;

use crate::{peer::v1, router::Router, topology::ShardSet};

impl Router {
    /// Bids for another node's request, from the shards that are scored here.
    pub fn offers_for_peer(&self, request: &v1::ScoreRequest) -> Result<v1::ScoreResponse, Status> {
        let count = request.tracks.len();
        if count > CANDIDATES_MAX || request.relevances.len() != count {
            return Err(Status::invalid_argument(format!(
                "expected at most {CANDIDATES_MAX} tracks with one relevance each, but got {count} tracks and {} relevances",
                request.relevances.len()
            )));
        }
        let mut response = v1::ScoreResponse::default();
        let mut served = ShardSet::default();
        for shard in request.shards.iter().copied().map(ShardId) {
            if self.topology.shards.scores(shard, self.topology.clock.monotonic_ms()) {
                served.put(shard);
            } else {
                response.silent.push(self.topology.unanswered(shard, String::new()));
            }
        }
        // Only a node of feature level 8 asks for slots, or for bids without a slate.
        let Some(cutoff) = request.cutoff.filter(|_| request.offers == request.placing) else { return Ok(response) };
        let query = self.score_query(request.listener, request.surface, &request.market);
        let skip_margin = self.settings.load().settings.skip_margin;
        let opt_ins = match request.opt_in {
            None => OptInAccess::NoLimit,
            Some(v1::OptInTerms { ceiling, floor_share, crowded_out }) => {
                OptInAccess::Open(OptInTerms { ceiling, floor_share, is_crowded_out: crowded_out })
            }
        };
        // The calling node applies the caps if it has the history, so an empty one lets every bid pass.
        let history = request.has_history.then(ListenerHistory::default);
        let query = ScoreQuery {
            history: history.as_ref(),
            typical_relevance: request.typical_relevance,
            is_dry_run: !request.offers,
            skip_margin,
            opt_ins,
            seed: request.seed,
            ..query
        };
        let ceiling = Ceiling { boost: request.ceiling, usual_micros: request.usual_price_micros };
        let context = BidContext { cutoff, ceiling, has_choice: request.has_choice };
        let catalog = self.topology.catalog.pin();
        for (i, (track, relevance)) in request.tracks.iter().zip(&request.relevances).enumerate() {
            let entries = catalog.entries(*track).map_or(&[][..], AsRef::as_ref);
            for entry in entries.iter().filter(|entry| served.has(entry.shard())) {
                let cell = &entry.cell;
                if self.blocked.stops(&cell.view().settings.owner, *track) {
                    continue;
                }
                if let Some(bid) = cell.bid_alone(&query, context, Candidate { track: *track, relevance: *relevance }) {
                    if !query.is_dry_run {
                        cell.traffic().expect_placement();
                        cell.traffic().won();
                    }
                    response.candidates.push(i as u32);
                    response.campaigns.push(cell.key);
                    response.scores.push(bid.score);
                    response.prices_micros.push(bid.price_micros);
                }
            }
        }
        Ok(response)
    }
}
