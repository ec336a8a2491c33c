//! Answers other nodes' routers, which ask for tokens that only this node has.

use std::iter::repeat;

use andante_actor::cell::ScoreQuery;
use andante_api::CANDIDATES_MAX;
use andante_campaign::{score::Intent, token::Origin};
use tonic::Status;

use super::history::history_from_peer;
use crate::{
    exchange::{Carried, SHARED_REQUESTS_MAX},
    peer::v1,
    router::Router,
};

impl Router {
    /// Tokens for another node's winners or quotes, and answers to the reports that came with them.
    pub fn take_for_peer(&self, request: &v1::TakeRequest) -> Result<v1::TakeResponse, Status> {
        if request.further.len() >= SHARED_REQUESTS_MAX {
            return Err(Status::invalid_argument(format!(
                "expected at most {SHARED_REQUESTS_MAX} requests in one call"
            )));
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
        let mut history = history_from_peer(request);
        let mut take = |campaign: u64, track: u64| {
            let shard = self.topology.shards.get(self.topology.host.shard_of(campaign))?;
            let cell = shard.cell(campaign).filter(|_| shard.hosts_actors())?;
            let origin = Origin { surface, arm, track, ..Origin::default() };
            let counted = ScoreQuery { history: history.as_ref(), ..query };
            let token = self.mint_slot(&counted, &cell, cell.take_for_peer(&counted)?, origin, request.hold_ms).ok()?;
            history.iter_mut().for_each(|history| history.add(campaign, query.now_ms));
            Some(token.for_peer())
        };
        // Nodes before feature level 4 send no tracks.
        let tracks = request.tracks.iter().copied().chain(repeat(0));
        request
            .campaigns
            .iter()
            .zip(tracks)
            .map(|(campaign, track)| take(*campaign, track).unwrap_or_default())
            .collect()
    }
}
