//! Answers other nodes' routers, which ask for offers and tokens that only this node has.

use std::iter::repeat;

use andante_actor::cell::{BidTerms, OptInAccess, ScoreQuery};
use andante_campaign::{explain::LostReason, listener_cost::Ceiling, opt_in::OptInTerms, score::Intent, token::Origin};
use andante_cluster::ShardId;
use tonic::Status;

use super::{Router, mint::Token, takes::REQUESTS_MAX};
use crate::{exchange::Carried, peer::v1, topology::ShardSet};

/// The most candidates in a request, which is the API's limit.
const CANDIDATES_MAX: usize = 500;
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
        let query = ScoreQuery { typical_relevance, skip_margin, opt_ins, seed: request.seed, ..query };
        let ceiling = Ceiling { boost: request.ceiling, usual_micros: request.usual_price_micros };
        let terms = BidTerms {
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
                if let Some(bid) = cell.bid_alone(&query, terms, (*track, *relevance)) {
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

    /// Tokens for another node's winners or quotes, and answers to the reports that came with them.
    pub fn take_for_peer(&self, request: &v1::TakeRequest) -> Result<v1::TakeResponse, Status> {
        if request.further.len() >= REQUESTS_MAX {
            return Err(Status::invalid_argument(format!("expected at most {REQUESTS_MAX} requests in one call")));
        }
        let first = self.take_for_one(request)?;
        let further = request.further.iter().map(|request| self.take_for_one(request)).collect::<Result<_, _>>()?;
        Ok(v1::TakeResponse { further, ..first })
    }

    fn take_for_one(&self, request: &v1::TakeRequest) -> Result<v1::TakeResponse, Status> {
        let count = request.campaigns.len().max(request.quotes.len()).max(request.reports.len());
        if count > CANDIDATES_MAX {
            return Err(Status::invalid_argument(format!(
                "expected at most {CANDIDATES_MAX} campaigns, quotes or reports, but got {count}"
            )));
        }
        let taken = if request.quotes.is_empty() { self.slots_for_peer(request) } else { self.claim_for_peer(request) };
        Ok(v1::TakeResponse { taken, answers: Carried::answer(&self.topology, request), further: Vec::new() })
    }

    fn slots_for_peer(&self, request: &v1::TakeRequest) -> Vec<v1::Taken> {
        let query = self.score_query(request.listener, request.surface, &request.market, Intent::Slots);
        let surface = request.surface_number as u16;
        let arm = request.arm as u16;
        let take = |(campaign, track): (&u64, u64)| {
            let shard = self.topology.shards.get(self.topology.host.shard_of(*campaign));
            let cell = shard.filter(|shard| shard.hosts_actors()).and_then(|shard| shard.cell(*campaign));
            let cell = cell.filter(|cell| cell.inbox().admits_take(query.now_ms));
            let origin = Origin { surface, arm, track, ..Origin::default() };
            let token = cell.and_then(|cell| self.take_token(&query, &cell, origin, request.hold_ms).ok());
            token.map(Token::for_peer).unwrap_or_default()
        };
        // Nodes before feature level 4 send no tracks.
        let tracks = request.tracks.iter().copied().chain(repeat(0));
        request.campaigns.iter().zip(tracks).map(take).collect()
    }
}
