//! The state that scores, claims and outcomes share on one node.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use andante_actor::cell::{OptInAccess, ScoreQuery};
use andante_base::{blocked::Blocked, feature, settings::SettingsInForce, work::Workload};
use andante_campaign::{guardrails::RecentPlacements, merge::chance, token::TokenKeys};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    decision_log::DecisionLog,
    exchange::SharedCalls,
    forecast_counts::Counters,
    funnel::Funnels,
    learned::{demand::Demand, listener_cost::ListenerCosts, sources::Sources},
    settle::{Collector, PeerAnswerer, Settler},
    surfaces::Surfaces,
    topology::Topology,
};

/// Answers the requests for slates and scores, and the outcome reports of one node.
pub struct Router {
    pub(crate) topology: Arc<Topology>,
    /// The tracks and owners that may not be promoted.
    pub blocked: Arc<Blocked>,
    /// The sampled decisions that wait for their readers.
    pub decision_log: Arc<DecisionLog>,
    /// The meter of each surface.
    pub listener_costs: Arc<ListenerCosts>,
    /// The counts for forecasts.
    pub counters: Arc<Counters>,
    /// How far the traffic of each surface gets.
    pub funnels: Funnels,
    pub(crate) cluster_id: [u8; 16],
    pub(crate) keys: ArcSwap<TokenKeys>,
    /// The highest feature level of the cluster that the router has seen.
    level: AtomicU32,
    pub(crate) surfaces: Surfaces,
    pub(crate) settings: SettingsInForce,
    pub(crate) workload: Arc<Workload>,
    pub(crate) demand: Demand,
    pub(crate) sources: Sources,
    pub(crate) shared_calls: SharedCalls,
    /// The latest placements for requests with a history.
    pub(crate) recent_placements: Mutex<RecentPlacements>,
    /// Gives each start of each node its own random choices.
    pub(crate) seed_salt: u64,
    pub(crate) settler: Arc<Settler>,
    pub(crate) collector: Arc<Collector>,
    collecting: JoinHandle<()>,
}

impl Router {
    /// Starts the proposers of all shards. `keys` are the keys of placement tokens.
    pub fn start(
        topology: Arc<Topology>,
        counters: Arc<Counters>,
        keys: TokenKeys,
        settings: SettingsInForce,
        workload: Arc<Workload>,
    ) -> Arc<Self> {
        let Topology { host, clock, metrics, .. } = &*topology;
        let settler = Settler::start(topology.clone());
        let collector = Collector::new(clock.clone());
        let collecting = host.tasks().vital("collect_outcomes", collector.clone().run(settler.clone()));
        let identity = host.identity();
        let seed_salt = xxh3_64_with_seed(&identity.cluster_id, chance(identity.node_id, identity.boot_id));
        let router = Arc::new(Self {
            blocked: Arc::new(Blocked::start(host.clone())),
            decision_log: Arc::new(DecisionLog::new(metrics.clone())),
            listener_costs: Arc::default(),
            counters,
            funnels: Funnels::default(),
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
            recent_placements: Mutex::default(),
            settler,
            collector,
            collecting,
        });
        router.topology.host.set_answerer(PeerAnswerer::new(&router.settler, &router.counters));
        router
    }

    /// The cluster's feature level. It never falls, so the directory is read only until it has reached this program's.
    pub fn feature_level(&self) -> u32 {
        if self.level.load(Ordering::Relaxed) < feature::FEATURE_LEVEL {
            self.level.fetch_max(feature::level(&self.topology.host.directory().borrow()), Ordering::Relaxed);
        }
        self.level.load(Ordering::Relaxed)
    }

    /// The requests for slates that clients sent to this node.
    pub fn demand(&self) -> &Demand {
        &self.demand
    }

    /// The cluster's incarnation in the placement tokens that this node mints.
    pub fn incarnation(&self) -> u32 {
        self.keys.load().cluster_incarnation()
    }

    /// The ids of the clusters from which this one was restored, once it accepts their tokens.
    pub fn former_clusters(&self) -> Vec<[u8; 16]> {
        self.keys.load().former_clusters().copied().collect()
    }

    /// Mints and opens placement tokens with these keys from now on.
    pub fn set_token_keys(&self, keys: TokenKeys) {
        self.keys.store(Arc::new(keys));
    }

    /// The query of a request, with the time now. The fields that only bids need are neutral.
    pub(crate) fn score_query(&self, listener: u64, surface: u64, market: &[u8]) -> ScoreQuery<'static> {
        ScoreQuery {
            now_ms: self.topology.clock.now_ms(),
            monotonic_ms: self.topology.clock.monotonic_ms(),
            listener,
            history: None,
            surface,
            market: market.try_into().unwrap_or_default(),
            is_dry_run: false,
            typical_relevance: 1.0,
            skip_margin: 1.0,
            opt_ins: OptInAccess::NoLimit,
            seed: 0,
        }
    }

    /// Ends the wait of the patient outcomes. Returns whether all of them have their results.
    pub fn flush_outcomes(&self) -> bool {
        self.collector.flush();
        self.collector.is_idle()
    }

    /// Stops settling. The results of outcomes in flight may stay unknown.
    pub fn stop(&self) {
        self.collecting.abort();
        self.collector.stop();
        self.settler.stop();
        self.surfaces.stop();
    }
}
