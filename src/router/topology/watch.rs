//! Streams the campaigns of a local replica to a node that has none: first a snapshot, then the changes.

use std::sync::{Arc, Weak};

use andante_cluster::ShardId;
use futures::{Stream, stream};
use tokio::{
    sync::mpsc,
    time::{Duration, Interval, MissedTickBehavior, interval},
};

use super::{Topology, catalog::Watched};
use crate::peer::v1;

/// A watch sends a message at least this often.
pub(super) const WATCH_HEARTBEAT: Duration = Duration::from_secs(1);

impl Topology {
    /// Starts a watch of a shard. Returns `None` if this node has no replica of it that is in sync.
    pub fn watch(self: Arc<Self>, shard: ShardId) -> Option<impl Stream<Item = v1::WatchCatalogResponse> + Send> {
        if self.shards.get(shard).is_none() || !self.host.has_replica(shard) || !self.catalog.is_local_in_sync(shard) {
            return None;
        }
        // The snapshot is taken afterwards, so it is at least as new as this index.
        let (index, _) = self.position(shard)?;
        let Watched { snapshot, changes } = self.catalog.watch(shard);
        let mut ticks = interval(WATCH_HEARTBEAT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let watch = Watch { topology: Arc::downgrade(&self), shard, snapshot, changes, index, ticks };
        Some(stream::unfold(watch, |mut watch| async move { Some((watch.next().await?, watch)) }))
    }
}

/// A follower's stream.
struct Watch {
    topology: Weak<Topology>,
    shard: ShardId,
    snapshot: super::catalog::Parts,
    changes: mpsc::Receiver<v1::WatchCatalogResponse>,
    index: u64,
    ticks: Interval,
}

impl Watch {
    /// The next message; `None`: the follower must start again.
    async fn next(&mut self) -> Option<v1::WatchCatalogResponse> {
        let mut message = match self.snapshot.next() {
            Some(part) => part,
            None => tokio::select! {
                biased;
                change = self.changes.recv() => change?,
                _ = self.ticks.tick() => v1::WatchCatalogResponse::default(),
            },
        };
        let (applied, last) = self.topology.upgrade()?.position(self.shard)?;
        if !message.snapshot && message.listed.is_empty() && message.removed.is_empty() {
            // There is no change up to here, or it is in the queue.
            message.index = applied;
        }
        message.index = message.index.max(self.index);
        message.previous_index = std::mem::replace(&mut self.index, message.index);
        message.last_index = last;
        Some(message)
    }
}
