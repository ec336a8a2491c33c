//! Scores a request with this node's cells. It never waits and sends no message. It locks only one cell at a time, and
//! only briefly.

use andante_actor::{
    auction::Auction,
    cell::{ScoreQuery, track_key},
};
use andante_api::v1::{self, MissingReason};
use andante_campaign::{
    guardrails::{listener_room, slate_placements},
    token::listener_hash,
};
use andante_cluster::ShardId;
use andante_machine::mutant;
use tokio::time::Instant;

use super::{
    candidates::Candidates,
    coverage::ShardCoverage,
    organic::organic,
    runs::CACHED_CAMPAIGNS,
    scoring::{Asked, Kind, Scoring},
    winners::Placing,
};
use crate::{
    learned::listener_cost::Source,
    router::Router,
    topology::{CatalogRef, Route, Topology, TrackEntries},
};

/// The result of building a slate on this node.
pub(super) enum LocalSlate<'a> {
    Complete(v1::BuildSlateResponse),
    Partial(Box<Partial<'a>>),
}

/// A slate for which other nodes must be asked.
pub(super) struct Partial<'a> {
    pub(super) scoring: Scoring<'a, TrackEntries>,
    /// The winners so far, of which some need a token from their leader. It is `None` while bids are missing.
    pub(super) placing: Option<Placing>,
}

impl Router {
    /// Builds a slate with this node's cells. The result is partial if other nodes must be asked for bids or for tokens.
    pub(super) fn build_locally<'a>(&self, asked: Asked<'a>, deadline: Instant) -> LocalSlate<'a> {
        let catalog = self.topology.catalog.pin();
        let mut scoring = self.bid_locally(asked, &catalog, deadline);
        if !scoring.coverage.remote().is_empty() {
            return LocalSlate::Partial(Box::new(Partial { scoring: scoring.into_owned(), placing: None }));
        }
        let mut placing = Placing::new(&scoring);
        self.take_here(&mut scoring, &mut placing, |_| false);
        if placing.waits_for_leaders() {
            return LocalSlate::Partial(Box::new(Partial { scoring: scoring.into_owned(), placing: Some(placing) }));
        }
        LocalSlate::Complete(self.finish(scoring, placing, |_| false))
    }

    /// Collects the bids of this node's cells. The coverage of the result names the shards that other nodes must score.
    pub(super) fn bid_locally<'a, 'c>(
        &self,
        asked: Asked<'a>,
        catalog: &'c CatalogRef<'_>,
        deadline: Instant,
    ) -> Scoring<'a, &'c TrackEntries> {
        let in_time = Instant::now() < deadline;
        let mut scoring = self.look_up(asked, catalog);
        let monotonic_ms = scoring.query.monotonic_ms;
        let is_local = |coverage: &mut ShardCoverage, shard: ShardId| {
            let route = || if in_time { Ok(self.route(shard, monotonic_ms)) } else { Err(MissingReason::Deadline) };
            coverage.is_local(shard, route)
        };
        match asked.kind {
            Kind::Slate | Kind::Explanation { .. } => {}
            Kind::Scores => scoring.auction = scoring.auction.without_cutoff(),
            Kind::Proposal { tracks, .. } => {
                // Collect bids as for a plain slate first, because pacing learns which boosts are needed only from
                // that auction. The bids for the proposal itself follow below.
                scoring.kind = Kind::Slate;
                scoring.collect_bids(is_local);
                // Treat a track as possibly boosted if it is blocked or this node's catalog is outdated. `GetScores` may
                // have given the track a score, although this node finds no campaign for it now.
                let lacks_campaigns = self.topology.catalog.stale_shards().iter().next().is_some();
                scoring.turn_to_proposal(tracks, |track| lacks_campaigns || self.blocked.hashes().contains(&track));
                scoring.kind = asked.kind;
            }
        }
        scoring.collect_bids(is_local);
        scoring
    }

    /// Prepares a request for its bids. It finds the slate without promotion, the surface's ceiling, the campaigns of each
    /// candidate, and how many winners the listener's cap and the promoted share allow.
    fn look_up<'a, 'c>(&self, asked: Asked<'a>, catalog: &'c CatalogRef<'_>) -> Scoring<'a, &'c TrackEntries> {
        let Asked { call, kind, surface, history } = asked;
        let request = &call.fields;
        let listener = listener_hash(&request.listener_id);
        let candidates = Candidates::of(call);
        let relevances = candidates.relevances.iter().copied();
        let settings = &self.settings.load().settings;
        let organic = organic(call, &candidates);
        let source = Source { surface_hash: surface.hash, surface: &request.surface, model: &request.model };
        let (ceiling, opt_ins) = self.listener_costs.ceilings(source, settings.limits(&request.surface));
        let explains = match kind {
            Kind::Slate | Kind::Proposal { .. } => self.decision_log.samples(listener),
            Kind::Scores => false,
            Kind::Explanation { .. } => true,
        };
        let mut auction = Auction::new(&organic, ceiling, settings.protect_rivals);
        auction.passes_out_of_reach = !explains;
        let id = self.sources.seed(self.seed_salt);
        let query = ScoreQuery {
            typical_relevance: if kind.is_dry_run() {
                self.sources.peek(surface.hash, &request.model, relevances)
            } else {
                self.sources.typical(surface.hash, &request.model, relevances)
            },
            skip_margin: settings.skip_margin,
            opt_ins: opt_ins.into(),
            is_dry_run: kind.is_dry_run(),
            history,
            seed: match kind {
                Kind::Proposal { seed, .. } | Kind::Explanation { seed } if seed != 0 => seed,
                _ => id,
            },
            ..self.score_query(listener, surface.hash, request.market.as_bytes())
        };
        // Report each shard with an outdated catalog as missing, because it may have campaigns that this node cannot find.
        let mut coverage = ShardCoverage::default();
        if !mutant!(CatalogGapHidden) {
            for shard in self.topology.catalog.stale_shards().iter() {
                coverage.set_missing(shard, MissingReason::Catalog);
            }
        }
        let mut lists = catalog.entries_of_each(candidates.tracks);
        for (repeat, _) in candidates.repeats() {
            lists[*repeat] = None;
        }
        let blocked = self.take_out_blocked(&mut lists, candidates.tracks, explains);
        let mut skipped: Vec<u64> = request.skipped_track_ids.iter().map(track_key).collect();
        skipped.sort_unstable();
        let room_of_listener = listener_room(settings.listener_cap, request.promoted_recently);
        let room_of_slate = slate_placements(request.slate_length, settings.promoted_share);
        Scoring {
            call,
            kind,
            query,
            id,
            explains,
            surface,
            room: room_of_slate.min(candidates.distinct()).min(room_of_listener),
            is_listener_capped: room_of_listener == 0,
            candidates,
            organic,
            auction,
            skipped,
            lists,
            needs_preload: self.topology.catalog.campaigns() > CACHED_CAMPAIGNS,
            blocked,
            owner_blocks: self.blocked.of_owners().clone(),
            coverage,
            refusals: Vec::new(),
        }
    }

    /// Removes the campaigns of blocked tracks from `lists`, so that they make no bids. If the request `explains` its
    /// decisions, returns them with the positions of their tracks.
    fn take_out_blocked(
        &self,
        lists: &mut [Option<&TrackEntries>],
        tracks: &[u64],
        explains: bool,
    ) -> Vec<(usize, TrackEntries)> {
        let blocked_tracks = self.blocked.hashes();
        let mut blocked = Vec::new();
        if blocked_tracks.is_empty() {
            return blocked;
        }
        for (position, track) in tracks.iter().enumerate() {
            if blocked_tracks.contains(track)
                && let Some(entries) = lists[position].take()
                && explains
            {
                blocked.push((position, entries.clone()));
            }
        }
        blocked
    }

    /// Returns which node scores a shard. While the shard has no leader, that is its former leader if it is reachable,
    /// because the former leader's cells still issue the tokens of their open allowances.
    pub(super) fn route(&self, shard: ShardId, monotonic_ms: u64) -> Route {
        let Topology { host, me, shards, .. } = &*self.topology;
        let route = shards.route(shard, *me, monotonic_ms);
        if route == Route::NoLeader
            && let Some(former) = shards.last_leader(shard)
            && former != *me
            && host.away(former).is_none()
        {
            return Route::Remote(former);
        }
        route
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
