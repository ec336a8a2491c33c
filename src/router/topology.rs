//! What this node knows about the cluster: the leader of each shard, and the campaigns that promote each track.
//!
//! The router, the exchange, and the reads and writes of campaigns all find their way with it.
//!
//! - `shards` is the table of shards and their leaders.
//! - `catalog` is the index from tracks to cells.
//! - `follow` keeps both up to date. For a shard without a local replica it reads another node's `watch`, which sends
//!   campaigns in the form of `listing`. The open watches are in `watching`.
//! - `clocks` reads the clocks of the other nodes.

mod catalog;
mod clocks;
mod follow;
pub(crate) mod listing;
mod shards;
mod track_filter;
mod watch;
mod watching;

use std::{collections::BTreeMap, sync::Arc};

use andante_actor::{
    cell::{CapMemory, LocalShard},
    shard::Shard,
};
use andante_base::{clock::NodeClock, metrics::Metrics, records::CatalogLag};
use andante_cluster::{NodeId, ShardId, env::Clock, host::Host};
use futures::future::join_all;
use tokio::time::Instant;

pub use self::{
    catalog::{Catalog, Entry},
    follow::start as follow,
};
pub(crate) use self::{
    catalog::{CatalogRef, TrackEntries},
    shards::{Route, ShardSet, Shards},
};
use self::{clocks::ClockReadings, watch::Watchers, watching::Watching};
use crate::peer::{
    Links,
    v1::{SilentShard, Stamps},
};

/// This node's view of the cluster, and its connections to the other nodes.
pub struct Topology {
    /// This node.
    pub me: NodeId,
    /// The host of this node's replicas.
    pub host: Arc<Host>,
    /// The shards with their leaders.
    pub shards: Shards,
    /// The index from tracks to cells.
    pub catalog: Arc<Catalog>,
    /// The clients for calls to other nodes.
    pub links: Links,
    /// The node's time.
    pub clock: Arc<NodeClock>,
    /// The node's counters.
    pub metrics: Arc<Metrics>,
    /// This node's watches at other nodes.
    pub(crate) watching: Watching,
    watchers: Watchers,
    clock_readings: ClockReadings,
    /// Whether the catalog has been in sync with every shard.
    ready: tokio::sync::watch::Sender<bool>,
}

impl Topology {
    /// Creates a view that knows no leaders yet. [`follow()`] fills it. `shards` are in the order of their ids, and
    /// `source` measures the duration of calls.
    pub fn new(
        host: Arc<Host>,
        shards: Vec<Arc<Shard>>,
        catalog: Arc<Catalog>,
        clock: Arc<NodeClock>,
        source: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Arc<Self> {
        shards.iter().for_each(|shard| catalog.set_stale(shard.id));
        let dial = {
            let host = host.clone();
            Arc::new(move |node| host.peer(node))
        };
        let links = Links::new(dial, source, metrics.clone());
        let me = host.identity().node_id;
        let watching = Watching::new(shards.len());
        let shards = Shards::new(shards);
        let ready = tokio::sync::watch::Sender::new(false);
        let watchers = Watchers::default();
        let clock_readings = ClockReadings::default();
        Arc::new(Self { me, host, shards, catalog, links, clock, metrics, watching, watchers, clock_readings, ready })
    }

    /// The latest stamps of a shard that this node watches at another node. They are `None` while it watches none.
    /// Only a read then shows whether something has changed.
    pub fn stamps(&self, shard: ShardId) -> Option<Stamps> {
        self.watching.stamps(shard)
    }

    /// The state that a shard's cells share on this node.
    pub(crate) fn local(&self, shard: ShardId) -> &LocalShard {
        &self.shards.get(shard).expect("the table has every shard").local
    }

    /// The memory of this node's frequency caps.
    pub fn cap_memory(&self) -> &CapMemory {
        self.local(ShardId(0)).cap_memory()
    }

    /// The shard's leader, if it is known and is another node.
    pub(crate) fn remote_leader(&self, shard: ShardId) -> Option<NodeId> {
        self.shards.leader(shard).filter(|leader| *leader != self.me)
    }

    /// Tells another node that this one does not answer for a shard, and which node leads it.
    pub fn unanswered(&self, shard: ShardId, reason: String) -> SilentShard {
        SilentShard { shard: shard.0, leader: self.remote_leader(shard).unwrap_or(0), reason }
    }

    /// Whether the node can serve requests: its catalog has been in sync with every shard. The reason if not.
    pub fn ready(&self) -> Result<(), String> {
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
    pub async fn until_ready(&self) {
        // The sender lives as long as `self`.
        let mut ready = self.ready.subscribe();
        let _ready = ready.wait_for(|ready| *ready).await;
    }

    /// How far the catalogs of all nodes are behind, without nodes that do not reply.
    pub async fn catalog_lags(&self, deadline: Instant) -> BTreeMap<NodeId, CatalogLag> {
        let nodes = self.host.nodes_to_ask();
        let lag = |node: NodeId| async move {
            if node == self.me {
                return Some((node, self.own_lag()));
            }
            let vitals = self.links.vitals(node, deadline).await.ok()?;
            let shards_behind = vitals.catalog_shards_behind;
            let entries = vitals.catalog_lag_entries;
            Some((node, CatalogLag { shards_behind, entries }))
        };
        join_all(nodes.into_iter().map(lag)).await.into_iter().flatten().collect()
    }

    /// How far the catalog of this node is behind.
    pub fn own_lag(&self) -> CatalogLag {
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

    /// A shard got in sync. Once all shards are, the node is ready and stays so.
    fn shard_synced(&self) {
        if self.catalog.stale_shards().is_empty() {
            self.ready.send_replace(true);
        }
    }

    /// The local replica's position in its shard's log: the last entry applied, and the last one known.
    pub fn position(&self, shard: ShardId) -> Option<(u64, u64)> {
        if !self.host.has_replica(shard) {
            return None;
        }
        let status = self.host.status(shard);
        let applied = status.applied.unwrap_or(0);
        Some((applied, status.last_log.unwrap_or(0).max(applied)))
    }
}
