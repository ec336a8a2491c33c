//! Scores a request with this node's cells. It never waits and sends no message. It locks only one cell at a time, and
//! only briefly.

use andante_actor::{
    auction::Auction,
    cell::{ScoreQuery, track_key},
};
use andante_api::v1::MissingReason;
use andante_campaign::{guardrails::listener_room, token::listener_hash};
use andante_cluster::ShardId;
use andante_machine::mutant;
use tokio::time::Instant;

use super::{
    call::SlateCall,
    candidates::Candidates,
    coverage::ShardCoverage,
    measure::Reply,
    runs::CACHED_CAMPAIGNS,
    scoring::{Asked, Scoring},
    slate,
    winners::Placing,
};
use crate::{
    router::Router,
    topology::{Route, Topology, TrackEntries},
};

/// The result of scoring on this node.
pub(super) enum LocalScore<'a, R> {
    /// The reply.
    Complete(R),
    /// Other nodes must be asked.
    Partial(Box<(Scoring<'a, TrackEntries>, Found)>),
}

/// What this node has found before it must ask other nodes.
pub(super) enum Found {
    /// The auction has the bids of this node. Other nodes score some of the shards.
    Bids,
    /// The winners so far. Some of them need a token from their leader.
    Winners(Box<Placing>),
}

impl Router {
    /// Scores the campaigns of this node. Returns the reply if no other node is needed.
    pub(super) fn score_locally<'a, R: Reply>(&self, asked: Asked<'a>, deadline: Instant) -> LocalScore<'a, R> {
        let Asked { call, slate, surface, history } = asked;
        let request = &call.fields;
        let in_time = Instant::now() < deadline;
        let listener = listener_hash(&request.listener_id);
        let candidates = Candidates::of(call);
        let relevances = candidates.relevances.iter().copied();
        let settings = &self.settings.load().settings;
        let organic = slate::organic(request, slate, &candidates);
        let source = slate::source(request, surface.hash);
        let limits = settings.limits(&request.surface);
        let explains = request.explain || self.decision_log.samples(listener);
        let (ceiling, opt_ins) = self.listener_costs.ceilings(source, limits);
        let mut auction = Auction::new(&organic, ceiling, settings.protect_rivals);
        auction.passes_out_of_reach = !explains && !request.dry_run;
        let query = ScoreQuery {
            typical_relevance: if request.dry_run {
                self.sources.peek(surface.hash, &request.model, relevances)
            } else {
                self.sources.typical(surface.hash, &request.model, relevances)
            },
            skip_margin: settings.skip_margin,
            opt_ins: opt_ins.into(),
            is_dry_run: request.dry_run,
            history,
            seed: self.sources.seed(self.seed_salt),
            ..self.score_query(listener, surface.hash, request.market.as_bytes())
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
            claims: slate.map(SlateCall::claim_options),
            explains,
            surface,
            candidates,
            organic,
            context: auction.context,
            auction,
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
        scoring.collect_bids(|coverage, shard| {
            let route =
                || if in_time { Ok(self.route(shard, query.monotonic_ms)) } else { Err(MissingReason::Deadline) };
            coverage.is_local(shard, route)
        });
        if !scoring.coverage.remote().is_empty() {
            return LocalScore::Partial(Box::new((scoring.into_owned(), Found::Bids)));
        }
        let mut placing = Placing::new(&scoring);
        self.take_here(&mut scoring, &mut placing, |_| false);
        if placing.waits_for_leaders() {
            return LocalScore::Partial(Box::new((scoring.into_owned(), Found::Winners(Box::new(placing)))));
        }
        LocalScore::Complete(self.finish(scoring, placing, |_| false))
    }

    /// The node that scores a shard. While the shard has no leader, its former leader does that if it can be reached,
    /// because its cells still issue the tokens of their open allowances.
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
}
