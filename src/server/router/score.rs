//! Scores a request: look up the campaigns, read their cells, merge the offers. It needs no await and no message, and
//! no lock except a cell's own for an instant. [`super::place`] takes tokens for the winners, and [`super::fanout`]
//! asks other nodes for what is not here.

use andante_cluster::ShardId;
use andante_machine::mutant;
use tokio::time::Instant;

use super::{Router, place::Placing};
use crate::{
    cell::{Bid, Cell, ScoreQuery, track_key},
    topology::{Entry, Route, ShardSet, TrackEntries},
};
use andante_api::v1::{self, MissingReason};
use andante_campaign::{
    merge::{Offer, best_per_candidate, chance},
    token::{listener_hash, surface_hash},
};

/// The cells of so many campaigns stay in the caches of a processor.
const CACHED_CAMPAIGNS: usize = 500;

/// The result of scoring on this node.
pub(super) enum LocalScore {
    /// The reply.
    Complete(v1::ScoreResponse),
    /// Other nodes must be asked.
    Partial(Box<PartialScore>),
}

/// What this node knows of a reply, and what is needed to request the rest.
pub(super) struct PartialScore {
    pub(super) query: ScoreQuery,
    pub(super) lookup: Lookup<TrackEntries>,
    pub(super) coverage: ShardCoverage,
    pub(super) found: Found,
}

/// How far a request is.
pub(super) enum Found {
    /// The offers of this node: others score some of the shards.
    Offers(Vec<Offer>),
    /// All scores, and the winners so far. Some winners need a token from their leader.
    Winners(Vec<v1::CandidateScore>, Placing),
}

/// The campaigns of a request's candidates: each track is hashed and looked up once.
pub(super) struct Lookup<L> {
    /// The hash of each candidate's track.
    pub(super) tracks: Vec<u64>,
    /// The campaigns of each candidate.
    pub(super) lists: Vec<Option<L>>,
}

impl<L: AsRef<[Entry]>> Lookup<L> {
    /// The campaigns of a candidate.
    pub(super) fn entries(&self, candidate: usize) -> &[Entry] {
        self.lists.get(candidate).and_then(Option::as_ref).map_or(&[], AsRef::as_ref)
    }

    /// The campaign behind an offer.
    pub(super) fn entry(&self, offer: &Offer) -> Option<&Entry> {
        self.entries(offer.candidate as usize).iter().find(|entry| entry.key() == offer.campaign)
    }

    /// The best score of each candidate.
    pub(super) fn scores(&self, request: &v1::ScoreRequest, offers: &[Offer]) -> Vec<v1::CandidateScore> {
        let best = best_per_candidate(request.candidates.len(), offers);
        let score = |(candidate, best): (&v1::Candidate, Option<Offer>)| v1::CandidateScore {
            track_id: candidate.track_id.clone(),
            score: best.map_or(0.0, |offer| offer.score),
            campaign: best.and_then(|offer| self.entry(&offer)).map(Entry::name).unwrap_or_default(),
        };
        request.candidates.iter().zip(best).map(score).collect()
    }
}

/// The shards with campaigns for a request, each routed once.
#[derive(Debug, Clone, Default)]
pub(super) struct ShardCoverage {
    /// All of them.
    asked: ShardSet,
    /// Scored on other nodes.
    remote: ShardSet,
    /// Not scored.
    missing: ShardSet,
    reasons: Vec<(ShardId, MissingReason)>,
}

impl ShardCoverage {
    /// Whether a shard is scored on this node. Calls `route` only for the shard's first campaign.
    #[inline]
    fn is_local(&mut self, shard: ShardId, route: impl FnOnce() -> Result<Route, MissingReason>) -> bool {
        if !self.asked.has(shard) {
            self.asked.put(shard);
            match route() {
                Ok(Route::Local) => {}
                Ok(Route::Remote(_)) => self.remote.put(shard),
                Ok(Route::NoLeader) => self.set_missing(shard, MissingReason::NoLeader),
                Err(reason) => self.set_missing(shard, reason),
            }
        }
        !self.missing.has(shard) && !self.remote.has(shard)
    }

    /// A shard is not scored, although its campaigns could compete.
    pub(super) fn set_missing(&mut self, shard: ShardId, reason: MissingReason) {
        self.asked.put(shard);
        if !self.missing.has(shard) {
            self.missing.put(shard);
            self.reasons.push((shard, reason));
        }
    }

    /// The shards that other nodes score.
    pub(super) fn remote(&self) -> &ShardSet {
        &self.remote
    }
}

impl Router {
    /// Scores the campaigns of this node; the reply, if these are all.
    pub(super) fn score_locally(&self, request: &v1::ScoreRequest, deadline: Instant) -> LocalScore {
        let in_time = Instant::now() < deadline;
        let (listener, surface) = (listener_hash(&request.listener_id), surface_hash(&request.surface));
        let relevances = request.candidates.iter().map(|candidate| candidate.relevance);
        let query = ScoreQuery {
            typical_relevance: self.sources.typical(surface, &request.model, relevances),
            seed: self.sources.seed(listener),
            ..self.score_query(listener, surface, request.market.as_bytes(), request.slots > 0)
        };
        let catalog = self.topology.catalog.pin();
        let mut coverage = ShardCoverage::default();
        for shard in self.topology.catalog.stale_shards().iter().filter(|_| !mutant!(CatalogGapHidden)) {
            coverage.set_missing(shard, MissingReason::Catalog);
        }
        let tracks: Vec<u64> = request.candidates.iter().map(|candidate| track_key(&candidate.track_id)).collect();
        let lookup = Lookup { lists: tracks.iter().map(|track| catalog.entries(*track)).collect(), tracks };
        if self.topology.catalog.campaigns() > CACHED_CAMPAIGNS {
            let entries = lookup.lists.iter().flatten().flat_map(|list| list.as_ref());
            Cell::preload(&entries.map(|entry| &*entry.cell).collect::<Vec<_>>());
        }
        let mut offers = Vec::with_capacity(request.candidates.len());
        for (i, candidate) in request.candidates.iter().enumerate() {
            for entry in lookup.entries(i) {
                let shard = entry.shard();
                let route =
                    || if in_time { Ok(self.route(shard, query.monotonic_ms)) } else { Err(MissingReason::Deadline) };
                if coverage.is_local(shard, route)
                    && let Some(bid) = entry.cell.offer(&query, lookup.tracks[i], candidate.relevance)
                {
                    offers.push(offer(&query, i, entry.key(), bid));
                }
            }
        }
        if !coverage.remote.is_empty() {
            return partial(query, lookup, coverage, Found::Offers(offers));
        }
        let scores = lookup.scores(request, &offers);
        let mut placing = Placing::new(self, request, if query.placing { offers } else { Vec::new() });
        placing.take_here(self, request, &query, &lookup, |_| false);
        if placing.waits_for_leaders() {
            return partial(query, lookup, coverage, Found::Winners(scores, placing));
        }
        placing.report_losses(&lookup);
        LocalScore::Complete(self.response(scores, placing.placements, &coverage))
    }

    /// The node that scores a shard. Without a known leader this is the latest one, if it can be reached: its cells
    /// still issue the tokens of their open allowances.
    pub(super) fn route(&self, shard: ShardId, monotonic_ms: u64) -> Route {
        match self.topology.shards.route(shard, self.topology.me, monotonic_ms) {
            Route::NoLeader => {
                let last = self.topology.shards.last_leader(shard).filter(|node| *node != self.topology.me);
                last.filter(|node| self.topology.host.away(*node).is_none()).map_or(Route::NoLeader, Route::Remote)
            }
            known => known,
        }
    }

    /// The query of a request, with the time now. Its source is not known yet.
    pub(super) fn score_query(&self, listener: u64, surface: u16, market: &[u8], placing: bool) -> ScoreQuery {
        ScoreQuery {
            now_ms: self.topology.clock.now_ms(),
            monotonic_ms: self.topology.clock.monotonic_ms(),
            listener,
            surface,
            market: market.try_into().unwrap_or_default(),
            placing,
            typical_relevance: 1.0,
            seed: 0,
        }
    }

    /// Makes the reply, and counts its content.
    pub(super) fn response(
        &self,
        scores: Vec<v1::CandidateScore>,
        mut placements: Vec<v1::Placement>,
        coverage: &ShardCoverage,
    ) -> v1::ScoreResponse {
        // Placements of later rounds may have higher scores than those of earlier ones.
        placements.sort_by(|a, b| b.score.total_cmp(&a.score));
        self.topology.metrics.candidates.inc_by(scores.len() as u64);
        self.topology.metrics.promotable.inc_by(scores.iter().filter(|score| score.score > 0.0).count() as u64);
        self.topology.metrics.placements.inc_by(placements.len() as u64);
        let mut missing: Vec<_> = coverage
            .reasons
            .iter()
            .inspect(|(_, reason)| self.topology.metrics.missing_shard(*reason))
            .map(|(shard, reason)| v1::MissingShard { shard: shard.0, reason: (*reason).into() })
            .collect();
        missing.sort_unstable_by_key(|missing| missing.shard);
        if !missing.is_empty() && mutant!(CoverageSaysAll) {
            missing.clear();
        }
        let asked = coverage.asked.len();
        let coverage = v1::Coverage { shards_asked: asked, shards_answered: asked - missing.len() as u32, missing };
        v1::ScoreResponse { scores, placements, coverage: Some(coverage) }
    }
}

/// A campaign's offer for the candidate at this position.
pub(super) fn offer(query: &ScoreQuery, candidate: usize, campaign: u64, bid: Bid) -> Offer {
    let Bid { score, price_micros } = bid;
    Offer { candidate: candidate as u32, campaign, score, price_micros, chance: chance(query.seed, campaign) }
}

/// The reply needs other nodes: from now on it owns what it has found in the catalog.
fn partial(query: ScoreQuery, lookup: Lookup<&TrackEntries>, coverage: ShardCoverage, found: Found) -> LocalScore {
    let lists = lookup.lists.into_iter().map(|list| list.cloned()).collect();
    let lookup = Lookup { tracks: lookup.tracks, lists };
    LocalScore::Partial(Box::new(PartialScore { query, lookup, coverage, found }))
}
