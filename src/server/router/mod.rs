//! Any node answers any client: the router finds the shards of a request, calls their nodes in parallel under a
//! deadline, and merges the replies.
//!
//! The handlers have validated the requests. Replies name what is missing or unknown.
//!
//! - `shards`, `catalog`: each shard's leader, and each track's campaigns; `follow` keeps both current.
//! - `score`, `place`: what this node's cells answer to a score request; `fanout`: what only other nodes can.
//! - `exchange`: reports of cells to their campaigns' owners, and what these decide; `listeners`: frequency caps on many
//!   nodes; `listing`: campaigns for nodes without a replica.
//! - `outcome`, `campaigns`, `reads`: outcomes, writes and reads, at the shard's leader.
//! - `backup`: backup and restore of whole shards.
//! - `demand`: requests by market; `sources`: the scales of their relevance.
//! - `serve`: the services for other nodes' routers.

mod backup;
mod campaigns;
mod catalog;
mod demand;
mod exchange;
mod fanout;
mod follow;
mod listeners;
mod listing;
mod outcome;
mod place;
mod reads;
mod score;
mod serve;
mod settle;
mod shards;
mod sources;

use std::{collections::BTreeMap, sync::Arc};

use andante_cluster::{NodeId, ShardId, env::Clock, host::Host};
use arc_swap::ArcSwap;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
    time::Instant,
};

pub use self::{
    backup::ShardParts,
    catalog::Catalog,
    follow::start as follow,
    serve::{RouterSlot, routes},
    shards::Shards,
};
use self::{demand::Demand, exchange::Holdings, listeners::Listeners, score::LocalScore, sources::Sources};
use crate::{
    actor::{NodeClock, Proposer, Shard},
    metrics::Metrics,
    peer::Links,
    settings::Settings,
    status::CatalogLag,
};
use andante_api::v1;
use andante_campaign::{proto, token::TokenKeys};

/// The router of one node.
pub struct Router {
    me: NodeId,
    host: Arc<Host>,
    shards: Shards,
    catalog: Arc<Catalog>,
    links: Links,
    keys: ArcSwap<TokenKeys>,
    clock: Arc<NodeClock>,
    settings: Arc<Settings>,
    metrics: Arc<Metrics>,
    demand: Demand,
    sources: Sources,
    holdings: Holdings,
    listeners: Listeners,
    /// Whether the catalog has been in sync with every shard.
    ready: watch::Sender<bool>,
    proposers: Mutex<Vec<JoinHandle<()>>>,
    /// Limits how many shards are read for backups at once.
    backups: Arc<Semaphore>,
}

/// Arguments of [`Router::new`].
pub struct RouterParts {
    /// The node.
    pub host: Arc<Host>,
    /// Its shards, in the order of their ids.
    pub shards: Vec<Arc<Shard>>,
    /// Fed by the replicas.
    pub catalog: Arc<Catalog>,
    /// Keys of delivery tokens.
    pub keys: TokenKeys,
    /// The node's clock.
    pub clock: Arc<NodeClock>,
    /// For durations.
    pub source: Arc<dyn Clock>,
    /// Settings.
    pub settings: Arc<Settings>,
    /// Metrics.
    pub metrics: Arc<Metrics>,
}

/// A campaign, as of one consistent read.
#[derive(Debug, Clone)]
pub struct CampaignView {
    /// Settings, state, ledger.
    pub campaign: Arc<proto::Campaign>,
    /// Open allowances.
    pub open_allowances: u32,
    /// Why it does not deliver as planned; empty if it does.
    pub explanation: String,
}

/// Pacing of a campaign, now.
#[derive(Debug, Clone)]
pub struct PacingView {
    /// The campaign.
    pub view: CampaignView,
    /// UTC milliseconds.
    pub now_ms: u64,
    /// What should be billed by now, micros.
    pub planned_micros: u64,
    /// The multiplier.
    pub mu: f64,
    /// Learned probability that a placement becomes billable.
    pub billable_share: f64,
    /// Money in open allowances that is not expected to be billed, micros.
    pub stranded_micros: u64,
}

/// Which campaigns to list.
#[derive(Debug, Clone, Default)]
pub struct ListFilter {
    /// Only this owner's.
    pub owner: Option<String>,
    /// Only those with this label (and value).
    pub label: Option<(String, Option<String>)>,
    /// Only those in this state.
    pub state: Option<proto::State>,
}

/// Why a read failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No replica could confirm that its state is current. Retry after a while.
    #[error("not read: {reason}")]
    Unavailable {
        /// The reason.
        reason: String,
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
    /// Too much in flight. Retry after a while.
    #[error("too many reads in flight")]
    Overloaded {
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
}

/// Why a write did not succeed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// The book refused it; nothing changed. The caller must change the request.
    #[error("{detail}")]
    Refused {
        /// The kind of refusal.
        refusal: proto::Refusal,
        /// The reason.
        detail: String,
        /// With BUDGET_TOO_LOW: the lowest budget possible now.
        lowest_budget_micros: u64,
        /// The campaign as it is, if it exists.
        campaign: Option<Box<proto::Campaign>>,
    },
    /// This request was applied before, and its campaign was deleted since.
    #[error("this request was applied before, and its campaign was deleted since")]
    Gone,
    /// Surely not applied, for a temporary reason. Retry after a while.
    #[error("not applied: {reason}")]
    Unavailable {
        /// The reason.
        reason: String,
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
    /// Surely not applied: a limit is reached. A retry alone does not help.
    #[error("not applied: {reason}")]
    Full {
        /// The limit, and what helps.
        reason: String,
    },
    /// Too much in flight; surely not applied. Retry after a while.
    #[error("too many writes in flight")]
    Overloaded {
        /// When a retry makes sense.
        retry_after_ms: u64,
    },
    /// May or may not have been applied. Retry with the same id to find out.
    #[error("the write may or may not have been applied; retry with the same request id to find out")]
    Unknown,
}

impl Router {
    /// A router that knows no leaders and no campaigns of other nodes yet: [`follow`] learns them.
    pub fn new(parts: RouterParts) -> Arc<Self> {
        let RouterParts { host, shards, catalog, keys, clock, source, settings, metrics } = parts;
        let (me, boot_id) = (host.identity().node_id, host.identity().boot_id);
        let mut proposers = Vec::new();
        let shards = Shards::new(shards.into_iter().map(|shard| {
            let (proposer, task) = Proposer::start(host.clone(), shard.id, clock.clone(), metrics.clone());
            proposers.push(task);
            catalog.set_stale(shard.id);
            (shard, proposer)
        }));
        let dial = {
            let host = host.clone();
            Arc::new(move |node| host.peer(node))
        };
        let links = Links::new(dial, source, metrics.clone());
        let router = Arc::new(Self {
            me,
            host,
            shards,
            catalog,
            links,
            keys: ArcSwap::from_pointee(keys),
            clock,
            settings,
            metrics,
            demand: Demand::default(),
            sources: Sources::default(),
            holdings: Holdings::default(),
            listeners: Listeners::new(boot_id),
            ready: watch::Sender::new(false),
            proposers: Mutex::new(proposers),
            backups: Arc::new(Semaphore::new(backup::SHARDS_AT_ONCE)),
        });
        router.host.set_answerer(settle::PeerAnswerer(Arc::downgrade(&router)));
        router
    }

    /// All shards, also those without a replica on this node, in the order of their ids.
    pub fn shards(&self) -> impl Iterator<Item = &Arc<Shard>> {
        self.shards.iter()
    }

    /// The campaigns of the cluster by their tracks.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The requests for placements that clients sent to this node.
    pub(crate) fn demand(&self) -> &Demand {
        &self.demand
    }

    /// The cluster's incarnation in the delivery tokens that this node mints.
    pub fn incarnation(&self) -> u32 {
        self.keys.load().cluster_incarnation()
    }

    /// Mints and opens delivery tokens with these keys from now on.
    pub(crate) fn set_token_keys(&self, keys: TokenKeys) {
        self.keys.store(Arc::new(keys));
    }

    /// Scores the candidates of a valid request and takes tokens for at most `slots` winners before `deadline`.
    /// Always replies. The coverage names missing shards: all of them, if the deadline has passed already.
    pub async fn score(&self, request: &v1::ScoreRequest, deadline: Instant) -> v1::ScoreResponse {
        if request.slots > 0 {
            self.demand.count(&request.market);
        }
        match self.score_locally(request, deadline) {
            LocalScore::Complete(response) => response,
            // Boxed, so that requests without a remote part have small futures.
            LocalScore::Partial(part) => Box::pin(self.score_remotely(request, *part, deadline)).await,
        }
    }

    /// Whether the node can serve requests: its catalog has been in sync with every shard. The reason if not.
    pub(crate) fn ready(&self) -> Result<(), String> {
        if *self.ready.borrow() {
            return Ok(());
        }
        let stale = self.catalog.stale_shards();
        match stale.iter().next() {
            Some(shard) => Err(format!("the catalog is not in sync with {} shards yet, e.g. {shard}", stale.len())),
            None => Ok(()),
        }
    }

    /// Resolves when the node can serve requests.
    pub(crate) async fn until_ready(&self) {
        // The sender lives as long as the router.
        let mut ready = self.ready.subscribe();
        let _ready = ready.wait_for(|ready| *ready).await;
    }

    /// How far the catalogs of all nodes are behind, without nodes that do not reply.
    pub async fn catalog_lags(&self, deadline: Instant) -> BTreeMap<NodeId, CatalogLag> {
        let nodes: Vec<NodeId> = self.host.directory().borrow().nodes.keys().copied().collect();
        let lag = |node: NodeId| async move {
            if node == self.me {
                return Some((node, self.own_lag()));
            }
            let vitals = self.links.vitals(node, deadline).await.ok()?;
            let (shards_behind, entries) = (vitals.catalog_shards_behind, vitals.catalog_lag_entries);
            Some((node, CatalogLag { shards_behind, entries }))
        };
        join_all(nodes.into_iter().map(lag)).await.into_iter().flatten().collect()
    }

    /// How far the catalog of this node is behind.
    fn own_lag(&self) -> CatalogLag {
        let entries = self.catalog_lag().filter_map(|(_, lag)| lag).max().unwrap_or(0);
        CatalogLag { shards_behind: self.catalog.stale_shards().len(), entries }
    }

    /// How many log entries the catalog is behind each shard; `None` if it is stale.
    pub fn catalog_lag(&self) -> impl Iterator<Item = (ShardId, Option<u64>)> + '_ {
        (0..self.shards.count() as u32).map(ShardId).map(|shard| {
            let lag = match self.position(shard) {
                Some((applied, last)) if self.catalog.is_in_sync(shard) => Some(last.saturating_sub(applied)),
                _ => self.catalog.lag_entries(shard),
            };
            (shard, lag)
        })
    }

    /// Stops settling. The results of outcomes in flight may stay unknown.
    pub(crate) fn stop(&self) {
        self.proposers.lock().drain(..).for_each(|task| task.abort());
    }

    /// A shard got in sync. Once all shards are, the node is ready and stays so.
    fn shard_synced(&self) {
        if self.catalog.stale_shards().is_empty() {
            self.ready.send_replace(true);
        }
    }

    /// The local replica's position in its shard's log: the last entry applied, and the last one known.
    fn position(&self, shard: ShardId) -> Option<(u64, u64)> {
        if !self.host.has_replica(shard) {
            return None;
        }
        let status = self.host.status(shard);
        let applied = status.applied.unwrap_or(0);
        Some((applied, status.last_log.unwrap_or(0).max(applied)))
    }
}
