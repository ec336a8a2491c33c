//! Scores a request: look up the campaigns, read their cells, merge the bids. It needs no await and no message, and no
//! lock except a cell's own for an instant. [`super::place`] picks the winners, [`super::fanout`] asks other nodes for
//! what is not here, and [`super::reply`] makes the response.

use std::sync::Arc;

use andante_actor::{
    auction::Auction,
    cell::{Bid, BidTerms, Cell, OptInAccess, ScoreQuery, track_key},
};
use andante_api::v1::{self, DecisionReason, MissingReason};
use andante_base::{blocked::OwnerBlocks, feature};
use andante_campaign::{
    guardrails::listener_room,
    merge::{Offer, chance},
    score::Intent,
    slate::Organic,
    token::listener_hash,
};
use andante_cluster::ShardId;
use andante_machine::mutant;
use tokio::time::Instant;

use super::{
    Router, ScoreCall,
    candidates::Candidates,
    coverage::ShardCoverage,
    place::Placing,
    reply::Scored,
    runs::{CACHED_CAMPAIGNS, Run, Runs},
    slate,
};
use crate::topology::{Entry, Route, Topology, TrackEntries};

/// The result of scoring on this node.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(super) enum LocalScore<'a> {
    /// The reply.
    Complete(Scored<'a>),
    /// Other nodes must be asked.
    Partial(Box<(Scoring<'a, TrackEntries>, Found)>),
}

/// How far a request is.
pub(super) enum Found {
    /// The bids of this node. Other nodes score some of the shards.
    Offers(Vec<Offer>),
    /// The winners so far. Some of them need a token from their leader.
    Winners(Box<Placing>),
}

/// A request's surface.
#[derive(Clone, Copy)]
pub(super) struct Surface {
    pub(super) hash: u64,
    /// The number that tokens record, or 0.
    pub(super) number: u16,
}

/// A request in progress. `L` borrows the catalog's lists, or owns them once other nodes must be asked.
pub(super) struct Scoring<'a, L> {
    /// The request without its candidates.
    pub(super) request: &'a v1::ScoreRequest,
    pub(super) query: ScoreQuery,
    /// Whether the reasons of all decisions are needed, for the caller or for the decision log.
    pub(super) explains: bool,
    pub(super) surface: Surface,
    pub(super) candidates: Candidates<'a>,
    pub(super) organic: Organic,
    /// Present if the request says where its slate ends.
    pub(super) auction: Option<Auction>,
    pub(super) terms: BidTerms,
    /// The sorted hashes of the tracks that the listener has skipped.
    pub(super) skipped: Vec<u64>,
    /// The cluster's promoted share, and how many more promoted tracks the listener may have.
    pub(super) promoted_share: f64,
    pub(super) listener_room: usize,
    /// The campaigns of each candidate. A repeat or a blocked track has none.
    lists: Vec<Option<L>>,
    /// Whether the node has more cells than stay in the processor's caches.
    needs_preload: bool,
    /// With `explains`, the position and the campaigns of each blocked candidate.
    pub(super) blocked: Vec<(usize, TrackEntries)>,
    /// The blocks of single owners, if there are any.
    pub(super) owner_blocks: Option<Arc<OwnerBlocks>>,
    pub(super) coverage: ShardCoverage,
    /// With `explains`, the candidate, the campaign and the reason of each bid that a cell did not make.
    pub(super) refusals: Vec<(u32, u64, DecisionReason)>,
}

impl<L: AsRef<[Entry]>> Scoring<'_, L> {
    /// The campaigns of a candidate.
    pub(super) fn entries(&self, candidate: usize) -> &[Entry] {
        self.lists.get(candidate).and_then(Option::as_ref).map_or(&[], AsRef::as_ref)
    }

    /// The campaign behind an offer.
    pub(super) fn entry(&self, offer: &Offer) -> Option<&Entry> {
        self.entries(offer.candidate as usize).get(offer.place as usize)
    }

    /// The score that the reply shows for a bid of this campaign. Without a slate, bids compete before the ceiling applies.
    pub(super) fn shown_score(&self, cell: &Cell, score: f64) -> f64 {
        if self.terms.has_slate || self.terms == BidTerms::OPEN {
            score
        } else {
            score.min(cell.view().ceiling(self.terms))
        }
    }

    /// Appends the bids of this node's cells in the shards that `is_local` accepts. The auction keeps those of opt-ins.
    pub(super) fn collect_bids(
        &mut self,
        offers: &mut Vec<Offer>,
        mut is_local: impl FnMut(&mut ShardCoverage, ShardId) -> bool,
    ) {
        let query = &self.query;
        let is_dry_run = self.request.dry_run;
        let mut runs = Runs::of(&self.lists, self.needs_preload);
        offers.reserve(runs.bids());
        self.auction.iter_mut().for_each(|auction| auction.bids.reserve(runs.bids()));
        while let Some(Run { candidate: i, first_place, entries }) = runs.next(|candidate, cell| {
            self.auction.as_ref().is_none_or(|auction| auction.reads(cell, self.candidates.relevances[candidate]))
        }) {
            let track = self.candidates.tracks[i];
            let relevance = self.candidates.relevances[i];
            let excluded = self.why_excluded(i);
            let owner_blocks = self.owner_blocks.as_deref().filter(|blocks| blocks.concern(track));
            for (place, entry) in
                (first_place..).zip(entries).filter(|(_, entry)| is_local(&mut self.coverage, entry.shard()))
            {
                let bid = match (excluded, &mut self.auction) {
                    _ if owner_blocks.is_some_and(|blocks| blocks.stops(&entry.cell.view().settings.owner, track)) => {
                        Err(DecisionReason::TrackBlocked)
                    }
                    (Some(DecisionReason::Organic), _) => Err(entry.cell.pass_organic(query, track, is_dry_run)),
                    (Some(reason), _) => Err(reason),
                    (None, Some(auction)) => {
                        auction.bid(query, &entry.cell, (i as u32, place), (track, relevance), is_dry_run)
                    }
                    (None, None) => entry
                        .cell
                        .bid_without_slate(query, self.terms, (track, relevance), is_dry_run)
                        .map(|bid| Some(offer(query, (i as u32, place), entry.key(), bid))),
                };
                match bid {
                    Ok(offer) => offers.extend(offer),
                    Err(reason) if self.explains => self.refusals.push((i as u32, entry.key(), reason)),
                    Err(_) => {}
                }
            }
        }
    }

    /// Why no campaign may promote a candidate in this request.
    #[inline]
    pub(super) fn why_excluded(&self, candidate: usize) -> Option<DecisionReason> {
        if self.listener_room == 0 {
            Some(DecisionReason::ListenerCap)
        } else if self.organic.contains(candidate as u32, self.candidates.relevances[candidate]) {
            Some(DecisionReason::Organic)
        } else {
            self.skipped.binary_search(&self.candidates.tracks[candidate]).ok().map(|_| DecisionReason::Skipped)
        }
    }
}

impl<'a> Scoring<'a, &TrackEntries> {
    /// The reply needs other nodes, so from now on the request owns what it has found in the catalog.
    fn partial(self, found: Found) -> LocalScore<'a> {
        let Self {
            request,
            query,
            explains,
            surface,
            candidates,
            organic,
            auction,
            terms,
            skipped,
            promoted_share,
            listener_room,
            lists,
            needs_preload,
            blocked,
            owner_blocks,
            coverage,
            refusals,
        } = self;
        let lists = lists.into_iter().map(|list| list.cloned()).collect();
        let scoring = Scoring {
            request,
            query,
            explains,
            surface,
            candidates,
            organic,
            auction,
            terms,
            skipped,
            promoted_share,
            listener_room,
            lists,
            needs_preload,
            blocked,
            owner_blocks,
            coverage,
            refusals,
        };
        LocalScore::Partial(Box::new((scoring, found)))
    }
}

impl Router {
    /// Scores the campaigns of this node; the reply, if these are all.
    pub(super) fn score_locally<'a>(&self, call: &'a ScoreCall, surface: Surface, deadline: Instant) -> LocalScore<'a> {
        let request = &call.fields;
        let in_time = Instant::now() < deadline;
        let listener = listener_hash(&request.listener_id);
        let candidates = Candidates::of(call);
        let relevances = candidates.relevances.iter().copied();
        let settings = &self.settings.load().settings;
        let organic = slate::organic(request, &candidates.relevances);
        let source = slate::source(request, surface.hash);
        let limits = settings.limits(&request.surface, self.feature_level());
        let explains = request.explain || self.decision_log.samples(listener);
        let (terms, auction, opt_ins) = if organic.has_slate() {
            let (ceiling, opt_ins) = self.listener_costs.ceilings(source, limits);
            let mut auction = Auction::new(&organic, ceiling, settings.protect_rivals);
            let is_exact = explains || request.dry_run || intent(request) == Intent::Preview;
            auction.passes_out_of_reach = !is_exact && self.feature_level() >= feature::OUT_OF_REACH;
            (auction.terms, Some(auction), opt_ins.into())
        } else {
            (self.unmeasured_terms(source, limits, intent(request), &candidates.relevances), None, OptInAccess::NoSlate)
        };
        let query = ScoreQuery {
            typical_relevance: if request.dry_run {
                self.sources.peek(surface.hash, &request.model, relevances)
            } else {
                self.sources.typical(surface.hash, &request.model, relevances)
            },
            skip_margin: settings.skip_margin,
            opt_ins,
            seed: self.sources.seed(self.seed_salt),
            ..self.score_query(listener, surface.hash, request.market.as_bytes(), intent(request))
        };
        let catalog = self.topology.catalog.pin();
        let mut coverage = ShardCoverage::default();
        for shard in self.topology.catalog.stale_shards().iter().filter(|_| !mutant!(CatalogGapHidden)) {
            coverage.set_missing(shard, MissingReason::Catalog);
        }
        let mut lists = catalog.entries_of_each(candidates.tracks);
        candidates.repeats().iter().for_each(|(repeat, _)| lists[*repeat] = None);
        let blocked_tracks = self.blocked.hashes();
        let mut blocked = Vec::new();
        if !blocked_tracks.is_empty() {
            for (position, (list, track)) in lists.iter_mut().zip(candidates.tracks).enumerate() {
                let entries = list.take_if(|_| blocked_tracks.contains(track)).filter(|_| explains);
                blocked.extend(entries.map(|entries| (position, entries.clone())));
            }
        }
        let mut skipped: Vec<u64> = request.skipped_track_ids.iter().map(track_key).collect();
        skipped.sort_unstable();
        let mut scoring = Scoring {
            request,
            query,
            explains,
            surface,
            candidates,
            organic,
            auction,
            terms,
            skipped,
            promoted_share: settings.promoted_share,
            listener_room: listener_room(settings.listener_cap, request.promoted_recently),
            lists,
            needs_preload: self.topology.catalog.campaigns() > CACHED_CAMPAIGNS,
            blocked,
            owner_blocks: self.blocked.of_owners().clone(),
            coverage,
            refusals: Vec::new(),
        };
        let mut offers = Vec::new();
        scoring.collect_bids(&mut offers, |coverage, shard| {
            let route =
                || if in_time { Ok(self.route(shard, query.monotonic_ms)) } else { Err(MissingReason::Deadline) };
            coverage.is_local(shard, route)
        });
        if !scoring.coverage.remote().is_empty() {
            return scoring.partial(Found::Offers(offers));
        }
        let mut placing = Placing::new(&scoring, offers);
        placing.take_here(self, &scoring, |_| false);
        if placing.waits_for_leaders() {
            return scoring.partial(Found::Winners(Box::new(placing)));
        }
        placing.count_here(&scoring, |_| false);
        LocalScore::Complete(self.scored(scoring, placing))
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

    /// Whether this node can score any shard, by itself or through a leader that it can reach.
    pub fn can_score(&self) -> bool {
        let Topology { catalog, clock, host, shards, .. } = &*self.topology;
        let stale = catalog.stale_shards();
        let monotonic_ms = clock.monotonic_ms();
        shards.iter().filter(|shard| !stale.has(shard.id)).any(|shard| match self.route(shard.id, monotonic_ms) {
            Route::Local => true,
            Route::Remote(node) => host.away(node).is_none() && !host.is_out_of_service(),
            Route::NoLeader => false,
        })
    }

    /// The query of a request, with the time now. The fields that only bids need are neutral.
    pub(super) fn score_query(&self, listener: u64, surface: u64, market: &[u8], intent: Intent) -> ScoreQuery {
        ScoreQuery {
            now_ms: self.topology.clock.now_ms(),
            monotonic_ms: self.topology.clock.monotonic_ms(),
            listener,
            surface,
            market: market.try_into().unwrap_or_default(),
            intent,
            typical_relevance: 1.0,
            skip_margin: 1.0,
            opt_ins: OptInAccess::NoSlate,
            seed: 0,
        }
    }
}

/// What a valid request asks for.
pub(super) fn intent(request: &v1::ScoreRequest) -> Intent {
    match request.slots {
        _ if request.offers => Intent::Offers,
        0 => Intent::Preview,
        _ => Intent::Slots,
    }
}

/// The offer of the campaign that has this place among those of the candidate at this position.
pub(super) fn offer(query: &ScoreQuery, (candidate, place): (u32, u32), campaign: u64, bid: Bid) -> Offer {
    let Bid { score, price_micros } = bid;
    Offer { candidate, place, campaign, score, price_micros, chance: chance(query.seed, campaign) }
}
