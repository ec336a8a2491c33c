//! Takes each kind of request through its stages, on this node and on others.
//!
//! Every request gets a reply. Its coverage names the missing shards, which are all of them if the deadline has passed.

use andante_api::v1;
use andante_base::work::Counted;
use andante_campaign::{guardrails::ListenerHistory, token::surface_hash};
use tokio::time::Instant;

use super::{
    call::SlateCall,
    candidates::Candidates,
    explain::{cut_to_fit, decided},
    local::LocalSlate,
    model_calls::{FinishCall, ScoresCall},
    scoring::{Asked, Kind, Scoring, Surface},
};
use crate::{
    router::Router,
    tokens::history_of,
    topology::{Entry, TrackEntries},
};

impl Router {
    /// Builds the slate of a valid request before `deadline`. `permit` is the request's admission to the pool of score
    /// calls. The permit is dropped before the request waits for an allowance, so that waiting calls do not keep out new
    /// ones.
    pub async fn build_slate(
        &self,
        call: &SlateCall,
        permit: Option<Counted<'_>>,
        deadline: Instant,
    ) -> v1::BuildSlateResponse {
        self.run_slate(call, Kind::Slate, permit, deadline).await
    }

    /// Builds the final slate from a ranker's proposal before `deadline`. A promoted track of the proposal stays only if it
    /// gets a token. `permit` is dropped before the request waits for an allowance, so that new calls are not kept out.
    pub async fn finish_slate(
        &self,
        call: &FinishCall,
        permit: Option<Counted<'_>>,
        deadline: Instant,
    ) -> v1::BuildSlateResponse {
        let kind = Kind::Proposal { tracks: &call.proposal, seed: call.seed };
        self.run_slate(&call.slate, kind, permit, deadline).await
    }

    /// Builds a slate with this node's cells, and asks other nodes only if bids or tokens are still missing then.
    async fn run_slate(
        &self,
        call: &SlateCall,
        kind: Kind<'_>,
        permit: Option<Counted<'_>>,
        deadline: Instant,
    ) -> v1::BuildSlateResponse {
        self.demand.count(&call.fields.market);
        let hash = surface_hash(&call.fields.surface);
        // Tokens record the surface as a short number, which a new surface must first be assigned.
        let number = match self.surfaces.known(hash, deadline) {
            Some(number) => number,
            None => Box::pin(self.surfaces.assign(&call.fields.surface, || self.may_promote(call), deadline)).await,
        };
        let history = history(call);
        let asked = Asked { call, kind, surface: Surface { hash, number }, history: history.as_ref() };
        let partial = match self.build_locally(asked, deadline) {
            LocalSlate::Complete(reply) => return reply,
            LocalSlate::Partial(partial) => partial,
        };
        // Boxed, so that requests without a remote part have small futures.
        Box::pin(self.build_remotely(*partial, permit, deadline)).await
    }

    /// Returns the boost of each candidate of a valid request before `deadline`. It is a dry run, so pacing learns nothing
    /// from the request. If the caller wants an explanation, a second dry run with the same seed finds the decisions.
    pub async fn get_scores(&self, call: &ScoresCall, deadline: Instant) -> v1::GetScoresResponse {
        let surface = Surface { hash: surface_hash(&call.slate.fields.surface), number: 0 };
        let history = history(&call.slate);
        let asked = Asked { call: &call.slate, kind: Kind::Scores, surface, history: history.as_ref() };
        // The result is `Ok` with the reply if this node has all bids, and otherwise `Err` with the bids so far.
        let local = {
            let catalog = self.topology.catalog.pin();
            let scoring = self.bid_locally(asked, &catalog, deadline);
            if scoring.coverage.remote().is_empty() {
                Ok(self.scores(&scoring))
            } else {
                Err(Box::new(scoring.into_owned()))
            }
        };
        let mut reply = match local {
            Ok(reply) => reply,
            Err(scoring) => self.scores(&Box::pin(self.bid_remotely(*scoring, deadline)).await),
        };
        if call.explain {
            let asked = Asked { kind: Kind::Explanation { seed: reply.seed }, ..asked };
            let scoring = self.bid_locally(asked, &self.topology.catalog.pin(), deadline).into_owned();
            explain(&mut Box::pin(self.bid_remotely(scoring, deadline)).await, &mut reply);
        }
        reply
    }

    /// Makes the reply to `GetScores` from the collected bids.
    fn scores<L: AsRef<[Entry]>>(&self, scoring: &Scoring<L>) -> v1::GetScoresResponse {
        let cells = |position: u32| scoring.entries(position as usize);
        v1::GetScoresResponse {
            scores: scoring.auction.scores(scoring.candidates.len()),
            protected_candidates: scoring.with_auction_request(|request| scoring.auction.protected(request, cells)),
            seed: scoring.query.seed,
            coverage: Some(scoring.coverage.report(&self.topology.metrics)),
            ..v1::GetScoresResponse::default()
        }
    }

    /// Whether any campaign may promote one of the candidates. That is assumed while the catalog is outdated for a shard.
    fn may_promote(&self, call: &SlateCall) -> bool {
        let catalog = self.topology.catalog.pin();
        Candidates::of(call).tracks.iter().any(|track| catalog.entries(*track).is_some())
            || self.topology.catalog.stale_shards().iter().next().is_some()
    }
}

/// The listener's recent promotions in the form that frequency caps read, if the request has them.
fn history(call: &SlateCall) -> Option<ListenerHistory> {
    call.history.as_ref().map(|given| history_of(given.campaigns(), &given.times_ms, given.keeps_measured))
}

/// Adds to `reply` why each campaign would win or lose each candidate, assuming that every winner gets a token.
fn explain(scoring: &mut Scoring<TrackEntries>, reply: &mut v1::GetScoresResponse) {
    let awarded = scoring.contest();
    let losers = scoring.conclude(&awarded, &awarded.contest.winners).losers;
    let mut decided = decided(scoring, &awarded, &losers);
    reply.decisions_omitted = cut_to_fit(&mut decided, scoring);
    reply.decisions = decided.iter().map(|decision| decision.explained(scoring)).collect();
}
