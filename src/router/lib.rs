//! Scores, claims and outcomes. Any node answers any client, and calls other nodes only for what it cannot do itself.
//!
//! The handlers have validated the requests. Replies name what is missing or unknown.
//!
//! - `call` decodes a score request.
//! - `score` collects the bids of this node's cells for the `candidates`, and `place` picks the winners. `reply` makes
//!   the response, with its `coverage` and its `decisions`.
//! - `runs` orders the cells that a request reads, and `slate` passes a request with a slate length to the auction.
//! - `claim` exchanges quotes for tokens, and `mint` signs each token. `build_slate` scores and claims in one call.
//! - `fanout` and `takes` ask other nodes for what is not here, and `for_peers` answers their calls.
//! - `outcome` checks the tokens of outcomes, and `settle` sends them to the leader of their shard. Patient ones first
//!   wait in the `collector`.
//! - `reverse` credits billed plays, and `sampling` makes the records of the decision log.
//! - `counting` feeds the counters for forecasts.
//! - `demand` counts requests by market, `sources` learns the scale of their relevance, and `surfaces` numbers their
//!   surfaces.
//!
//! The router finds its way with the [`topology`], and calls other nodes through [`peer`]. The [`exchange`] carries the
//! reports of cells to their leaders.

mod build_slate;
mod call;
mod candidates;
mod claim;
mod collector;
pub mod counters;
mod counting;
mod coverage;
pub mod decision_log;
mod decisions;
mod demand;
pub mod exchange;
mod fanout;
mod for_peers;
mod learner;
pub mod listener_cost;
mod mint;
mod odds;
mod outcome;
pub mod peer;
mod place;
mod reply;
mod reverse;
mod runs;
mod sampling;
mod score;
mod settle;
mod slate;
mod sources;
mod surfaces;
mod takes;
pub mod topology;

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use andante_api::v1;
use andante_base::{blocked::Blocked, feature, settings::SettingsInForce, work::Workload};
use andante_campaign::{
    merge::chance,
    score::Intent,
    token::{TokenKeys, surface_hash},
};
use arc_swap::ArcSwap;
use tokio::{task::JoinHandle, time::Instant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::call::{ScoreCall, SlateCall};
use self::{
    collector::Collector,
    demand::Demand,
    reply::Scored,
    score::{LocalScore, Surface, intent},
    settle::Settler,
    sources::Sources,
    surfaces::Surfaces,
    takes::SharedCalls,
};
use crate::{counters::Counters, decision_log::DecisionLog, listener_cost::ListenerCosts, topology::Topology};

/// Answers the score requests, claims and outcome reports of one node.
pub struct Router {
    topology: Arc<Topology>,
    /// The tracks and owners that may not be promoted.
    pub blocked: Arc<Blocked>,
    /// The sampled decisions that wait for their readers.
    pub decision_log: Arc<DecisionLog>,
    /// The meter of each surface.
    pub listener_costs: Arc<ListenerCosts>,
    /// The counts for forecasts.
    pub counters: Arc<Counters>,
    cluster_id: [u8; 16],
    keys: ArcSwap<TokenKeys>,
    /// The highest feature level of the cluster that the router has seen.
    level: AtomicU32,
    surfaces: Surfaces,
    settings: SettingsInForce,
    workload: Arc<Workload>,
    demand: Demand,
    sources: Sources,
    shared_calls: SharedCalls,
    /// Gives each start of each node its own random choices.
    seed_salt: u64,
    settler: Arc<Settler>,
    collector: Arc<Collector>,
    collecting: JoinHandle<()>,
}

impl Router {
    /// Starts the proposers of all shards. `keys` are the keys of delivery tokens.
    pub fn start(
        topology: Arc<Topology>,
        counters: Arc<Counters>,
        keys: TokenKeys,
        settings: SettingsInForce,
        workload: Arc<Workload>,
    ) -> Arc<Self> {
        let Topology { host, clock, metrics, .. } = &*topology;
        let settler = Settler::start(topology.clone(), &workload);
        let collector = Collector::new(clock.clone());
        let collecting = host.tasks().vital("collect_outcomes", collector.clone().run(settler.clone()));
        let identity = host.identity();
        let seed_salt = xxh3_64_with_seed(&identity.cluster_id, chance(identity.node_id, identity.boot_id));
        let router = Arc::new(Self {
            blocked: Arc::new(Blocked::start(host.clone())),
            decision_log: Arc::new(DecisionLog::new(metrics.clone())),
            listener_costs: Arc::default(),
            counters,
            cluster_id: identity.cluster_id,
            keys: ArcSwap::from_pointee(keys),
            level: AtomicU32::new(0),
            seed_salt,
            surfaces: Surfaces::start(host.clone(), clock.clone()),
            topology,
            settings,
            workload,
            demand: Demand::default(),
            sources: Sources::default(),
            shared_calls: SharedCalls::default(),
            settler,
            collector,
            collecting,
        });
        router.topology.host.set_answerer(settle::PeerAnswerer(Arc::downgrade(&router)));
        router
    }

    /// The cluster's feature level. It never falls, so the directory is read only until it has reached this program's.
    pub fn feature_level(&self) -> u32 {
        if self.level.load(Ordering::Relaxed) < feature::FEATURE_LEVEL {
            self.level.fetch_max(feature::level(&self.topology.host.directory().borrow()), Ordering::Relaxed);
        }
        self.level.load(Ordering::Relaxed)
    }

    /// The requests for offers or slots that clients sent to this node.
    pub fn demand(&self) -> &Demand {
        &self.demand
    }

    /// The cluster's incarnation in the delivery tokens that this node mints.
    pub fn incarnation(&self) -> u32 {
        self.keys.load().cluster_incarnation()
    }

    /// Mints and opens delivery tokens with these keys from now on.
    pub fn set_token_keys(&self, keys: TokenKeys) {
        self.keys.store(Arc::new(keys));
    }

    /// Scores the candidates of a valid request before `deadline`, and makes offers or takes tokens for the winners.
    /// Always replies. The coverage names missing shards: all of them, if the deadline has passed already.
    pub async fn score(&self, request: &v1::ScoreRequest, deadline: Instant) -> v1::ScoreResponse {
        self.score_call(&request.into(), deadline).await
    }

    /// Like [`Router::score`], for a request as the handler decodes it.
    pub async fn score_call(&self, call: &ScoreCall, deadline: Instant) -> v1::ScoreResponse {
        self.score_everywhere(call, deadline).await.response
    }

    async fn score_everywhere<'a>(&'a self, call: &'a ScoreCall, deadline: Instant) -> Scored<'a> {
        let request = &call.fields;
        let mut surface = Surface { hash: surface_hash(&request.surface), number: 0 };
        if intent(request) != Intent::Preview {
            self.demand.count(&request.market);
            match self.surfaces.known(surface.hash, deadline) {
                Some(number) => surface.number = number,
                None if self.feature_level() < feature::OFFERS => {}
                None => {
                    let promotes = || self.may_promote(call);
                    surface.number = Box::pin(self.surfaces.assign(&request.surface, promotes, deadline)).await;
                }
            }
        }
        match self.score_locally(call, surface, deadline) {
            LocalScore::Complete(scored) => scored,
            // Boxed, so that requests without a remote part have small futures.
            LocalScore::Partial(part) => Box::pin(self.score_remotely(part.0, part.1, deadline)).await,
        }
    }

    /// Whether a campaign promotes one of the candidates, or the catalog cannot tell.
    fn may_promote(&self, call: &ScoreCall) -> bool {
        let catalog = self.topology.catalog.pin();
        candidates::Candidates::of(call).tracks.iter().any(|track| catalog.entries(*track).is_some())
            || self.topology.catalog.stale_shards().iter().next().is_some()
    }

    /// Ends the wait of the patient outcomes. Returns whether all of them have their results.
    pub fn flush_outcomes(&self) -> bool {
        self.collector.flush();
        self.collector.is_idle()
    }

    /// Stops settling. The results of outcomes in flight may stay unknown.
    pub fn stop(&self) {
        self.collecting.abort();
        self.settler.stop();
        self.surfaces.stop();
    }
}
