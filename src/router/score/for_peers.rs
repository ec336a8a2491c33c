//! Answers other nodes' routers, which ask for bids that only this node can make.

use std::iter::repeat;

use andante_actor::cell::{BidContext, OptInAccess, ScoreQuery};
use andante_api::CANDIDATES_MAX;
use andante_campaign::{
    explain::LostReason, guardrails::History, listener_cost::Ceiling, opt_in::OptInTerms, score::Intent,
};
use andante_cluster::ShardId;
use tonic::Status;

use crate::{peer::v1, router::Router, topology::ShardSet};

/// The most campaigns with lost offers in a request.
const LOSSES_MAX: usize = 4_096;

impl Router {
    /// Offers for another node's request, from the shards that are scored here.
    pub fn offers_for_peer(&self, request: &v1::ScoreRequest) -> Result<v1::ScoreResponse, Status> {
        let count = request.tracks.len();
        if count > CANDIDATES_MAX || request.relevances.len() != count {
            return Err(Status::invalid_argument(format!(
                "expected at most {CANDIDATES_MAX} tracks with one relevance each, but got {count} tracks and {} relevances",
                request.relevances.len()
            )));
        }
        self.count_losses(request)?;
        let mut response = v1::ScoreResponse::default();
        let mut served = ShardSet::default();
        for shard in request.shards.iter().copied().map(ShardId) {
            if self.topology.shards.scores(shard, self.topology.clock.monotonic_ms()) {
                served.put(shard);
            } else {
                response.silent.push(self.topology.unanswered(shard, String::new()));
            }
        }
        let surface = request.surface;
        let typical_relevance = if request.typical_relevance > 0.0 {
            request.typical_relevance
        } else {
            self.sources.typical(surface, "", request.relevances.iter().copied())
        };
        let intent = match (request.offers, request.placing) {
            (true, _) => Intent::Offers,
            (false, true) => Intent::Slots,
            (false, false) => Intent::Preview,
        };
        let query = self.score_query(request.listener, surface, &request.market, intent);
        let skip_margin = self.settings.load().settings.skip_margin;
        let opt_ins = match (request.cutoff, request.opt_in) {
            (None, _) => OptInAccess::NoSlate,
            (Some(_), None) => OptInAccess::NoLimit,
            (Some(_), Some(v1::OptInTerms { ceiling, floor_share, crowded_out })) => {
                OptInAccess::Open(OptInTerms { ceiling, floor_share, is_crowded_out: crowded_out })
            }
        };
        // The calling node applies the caps if it has the history, so an empty one lets every bid pass.
        let history = request.has_history.then(History::default);
        let query = ScoreQuery {
            history: history.as_ref(),
            typical_relevance,
            skip_margin,
            opt_ins,
            seed: request.seed,
            ..query
        };
        let ceiling = Ceiling { boost: request.ceiling, usual_micros: request.usual_price_micros };
        let context = BidContext {
            has_slate: request.cutoff.is_some(),
            cutoff: request.cutoff.unwrap_or(request.slot_cutoff),
            ceiling,
            has_choice: request.has_choice,
        };
        let catalog = self.topology.catalog.pin();
        for (i, (track, relevance)) in request.tracks.iter().zip(&request.relevances).enumerate() {
            let entries = catalog.entries(*track).map_or(&[][..], AsRef::as_ref);
            for entry in entries.iter().filter(|entry| served.has(entry.shard())) {
                let cell = &entry.cell;
                if self.blocked.stops(&cell.view().settings.owner, *track) {
                    continue;
                }
                if let Some(bid) = cell.bid_alone(&query, context, (*track, *relevance)) {
                    if intent == Intent::Offers {
                        cell.traffic().offered();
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

    fn count_losses(&self, request: &v1::ScoreRequest) -> Result<(), Status> {
        let count = request.lost_campaigns.len();
        if count > LOSSES_MAX || request.lost_slots.len() != count || request.lost_shares.len() != count {
            return Err(Status::invalid_argument("lost_campaigns has too many entries, or its counts are missing"));
        }
        // Older nodes don't tell them apart.
        let tracks = request.lost_tracks.iter().copied().chain(repeat(0));
        let counts = request.lost_slots.iter().zip(&request.lost_shares).zip(tracks);
        for (campaign, ((slots, shares), tracks)) in request.lost_campaigns.iter().zip(counts) {
            if let Some(cell) =
                self.topology.shards.get(self.topology.host.shard_of(*campaign)).and_then(|shard| shard.cell(*campaign))
            {
                cell.traffic().lost_many(LostReason::NoSlot, *slots);
                cell.traffic().lost_many(LostReason::PromotedShare, *shares);
                cell.traffic().lost_many(LostReason::SharedTrack, tracks);
            }
        }
        Ok(())
    }
}
