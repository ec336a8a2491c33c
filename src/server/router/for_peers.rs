//! Answers other nodes' routers, which ask for offers and tokens that only this node has.

use std::iter::repeat;

use andante_cluster::ShardId;
use tonic::Status;

use super::Router;
use crate::{cell::ScoreQuery, peer::v1, topology::ShardSet};
use andante_campaign::explain::LostReason;

/// The most candidates in a request, which is the API's limit.
const CANDIDATES_MAX: usize = 500;
/// The most campaigns with lost offers in a request.
const LOSSES_MAX: usize = 4_096;

impl Router {
    /// Offers for another node's request, from the shards that are scored here.
    pub(crate) fn offers_for_peer(&self, request: &v1::ScoreRequest) -> Result<v1::ScoreResponse, Status> {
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
        let surface = request.surface as u16;
        let typical_relevance = if request.typical_relevance > 0.0 {
            request.typical_relevance
        } else {
            self.sources.typical(surface, "", request.relevances.iter().copied())
        };
        let query = self.score_query(request.listener, surface, &request.market, request.placing);
        let query = ScoreQuery { typical_relevance, seed: request.seed, ..query };
        let catalog = self.topology.catalog.pin();
        for (i, (track, relevance)) in request.tracks.iter().zip(&request.relevances).enumerate() {
            let entries = catalog.entries(*track).map_or(&[][..], AsRef::as_ref);
            for entry in entries.iter().filter(|entry| served.has(entry.shard())) {
                let cell = &entry.cell;
                if let Some(bid) = cell.offer(&query, *track, *relevance) {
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

    /// Tokens for another node's winners.
    pub(crate) fn take_for_peer(&self, request: &v1::TakeRequest) -> Result<v1::TakeResponse, Status> {
        let count = request.campaigns.len();
        if count > CANDIDATES_MAX {
            return Err(Status::invalid_argument(format!(
                "expected at most {CANDIDATES_MAX} campaigns, but got {count}"
            )));
        }
        let query = self.score_query(request.listener, request.surface as u16, &request.market, true);
        let take = |campaign: &u64| {
            let shard = self.topology.host.shard_of(*campaign);
            let shard = self.topology.shards.get(shard).filter(|shard| shard.hosts_actors());
            let token = shard
                .and_then(|shard| shard.cell(*campaign))
                .and_then(|cell| self.take_token(&query, &cell, request.hold_ms).ok());
            match token {
                Some(token) => v1::Taken { token: token.bytes.to_vec(), expires_ms: token.expires_ms },
                None => v1::Taken::default(),
            }
        };
        Ok(v1::TakeResponse { taken: request.campaigns.iter().map(take).collect() })
    }
}
