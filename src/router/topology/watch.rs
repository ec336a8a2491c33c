//! Streams the campaigns of a local replica to a node that has none: first a snapshot, then the changes.
//!
//! The watching node must also learn that nothing has changed. It calls this node once a second anyway, and the answer has
//! a heartbeat for each of its watches. A stream sends heartbeats of its own only while those calls are missing.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use andante_cluster::{NodeId, ShardId};
use futures::{Stream, stream};
use parking_lot::Mutex;
use tokio::{
    sync::mpsc,
    time::{Duration, Instant, sleep_until},
};

use super::{Topology, catalog::Watched};
use crate::peer::v1;

/// Without calls from the watching node, a stream sends a message at least this often.
pub(super) const WATCH_HEARTBEAT: Duration = Duration::from_secs(1);
/// A call makes the streams' own heartbeats unnecessary for this long.
pub(super) const CALL_LASTS: Duration = Duration::from_millis(2_400);
/// The low bits of a version on the wire are the catalog's. The high bits hold the boot id, so that no version of an
/// earlier start is taken for a current one.
const VERSION_BITS: u32 = 40;

/// When each node has last got heartbeats in the answer to a call.
#[derive(Default)]
pub(super) struct Watchers(Mutex<BTreeMap<NodeId, Instant>>);

impl Watchers {
    /// Until when a node needs no heartbeat in its streams.
    fn served_until(&self, node: NodeId) -> Option<Instant> {
        self.0.lock().get(&node).map(|called| *called + CALL_LASTS)
    }

    /// Drops the nodes that have stopped calling.
    pub(super) fn forget_silent(&self) {
        self.0.lock().retain(|_, called| called.elapsed() < CALL_LASTS);
    }
}

impl Topology {
    /// Starts a watch of a shard for another node. Returns `None` if this node has no replica of it that is in sync.
    pub fn watch(
        self: Arc<Self>,
        shard: ShardId,
        watcher: NodeId,
    ) -> Option<impl Stream<Item = v1::WatchCatalogResponse> + Send> {
        // The snapshot is taken afterwards, so it is at least as new as this index.
        let (index, _) = self.watchable_position(shard)?;
        let Watched { snapshot, changes } = self.catalog.watch(shard);
        let topology = Arc::downgrade(&self);
        let watch = Watch { topology, shard, watcher, snapshot, changes, index, version: 0, sent: Instant::now() };
        Some(stream::unfold(watch, |mut watch| async move { Some((watch.next().await?, watch)) }))
    }

    /// The heartbeats for a node that watches these shards here.
    pub(crate) fn heartbeats(&self, watcher: NodeId, shards: &[u32]) -> Vec<v1::WatchHeartbeat> {
        if !shards.is_empty() {
            self.watchers.0.lock().insert(watcher, Instant::now());
        }
        let heartbeat = |shard: ShardId| {
            // The version is read afterwards, so it covers every change up to this index.
            let (index, last) = self.watchable_position(shard)?;
            let version = self.wire_version(self.catalog.version(shard));
            Some(v1::WatchHeartbeat { shard: shard.0, version, index, unapplied: last - index })
        };
        shards.iter().filter_map(|shard| heartbeat(ShardId(*shard))).collect()
    }

    fn watchable_position(&self, shard: ShardId) -> Option<(u64, u64)> {
        self.shards.get(shard)?;
        self.position(shard).filter(|_| self.catalog.is_local_in_sync(shard))
    }

    fn wire_version(&self, version: u64) -> u64 {
        (self.host.identity().boot_id << VERSION_BITS) + version
    }
}

/// A follower's stream.
struct Watch {
    topology: Weak<Topology>,
    shard: ShardId,
    watcher: NodeId,
    snapshot: super::catalog::Parts,
    changes: mpsc::Receiver<v1::WatchCatalogResponse>,
    /// The index, the catalog's version and the time of the previous message.
    index: u64,
    version: u64,
    sent: Instant,
}

impl Watch {
    /// The next message; `None`: the follower must start again.
    async fn next(&mut self) -> Option<v1::WatchCatalogResponse> {
        let mut message = match self.snapshot.next() {
            Some(part) => part,
            None => self.change_or_heartbeat().await?,
        };
        let topology = self.topology.upgrade()?;
        (_, message.last_index) = topology.position(self.shard)?;
        message.index = message.index.max(self.index);
        message.previous_index = std::mem::replace(&mut self.index, message.index);
        self.version = message.version;
        self.sent = Instant::now();
        message.version = topology.wire_version(self.version);
        let book = topology.shards.get(self.shard)?.book();
        message.stamps = Some(v1::Stamps { accounts: book.accounts_stamp(), rights: book.rights_stamp() });
        Some(message)
    }

    async fn change_or_heartbeat(&mut self) -> Option<v1::WatchCatalogResponse> {
        loop {
            let topology = self.topology.upgrade()?;
            let served_until = topology.watchers.served_until(self.watcher).unwrap_or(self.sent);
            let due = served_until.max(self.sent + WATCH_HEARTBEAT);
            if due <= Instant::now() {
                // Every change up to this index is in the queue by now.
                let (index, _) = topology.position(self.shard)?;
                return match self.changes.try_recv() {
                    Ok(change) => Some(change),
                    Err(mpsc::error::TryRecvError::Disconnected) => None,
                    Err(mpsc::error::TryRecvError::Empty) => {
                        Some(v1::WatchCatalogResponse { index, version: self.version, ..Default::default() })
                    }
                };
            }
            drop(topology);
            tokio::select! {
                biased;
                change = self.changes.recv() => return change,
                () = sleep_until(due) => {}
            }
        }
    }
}
