//! The watches that this node has open at other nodes, and the news that they have brought.

use andante_cluster::{NodeId, ShardId};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::peer::v1::{Stamps, WatchHeartbeat};

/// The open watch of each shard.
pub(crate) struct Watching(Box<[Mutex<Option<Open>>]>);

struct Open {
    node: NodeId,
    stamps: Option<Stamps>,
    heartbeats: watch::Sender<WatchHeartbeat>,
}

/// Lists a watch as open until it is dropped.
pub(super) struct OpenWatch<'a> {
    slot: &'a Mutex<Option<Open>>,
    /// The heartbeats that the exchange has received for it.
    pub(super) heartbeats: watch::Receiver<WatchHeartbeat>,
}

impl Watching {
    pub(super) fn new(shards: usize) -> Self {
        Self((0..shards).map(|_| Mutex::default()).collect())
    }

    /// Records that this node has begun to watch a shard at another node.
    pub(super) fn open(&self, shard: ShardId, node: NodeId) -> OpenWatch<'_> {
        let (sender, heartbeats) = watch::channel(WatchHeartbeat::default());
        let slot = &self.0[shard.0 as usize];
        *slot.lock() = Some(Open { node, stamps: None, heartbeats: sender });
        OpenWatch { slot, heartbeats }
    }

    /// The node at which a shard is watched.
    pub(crate) fn node(&self, shard: ShardId) -> Option<NodeId> {
        self.0[shard.0 as usize].lock().as_ref().map(|open| open.node)
    }

    /// The stamps in the latest message of a shard's watch.
    pub(super) fn stamps(&self, shard: ShardId) -> Option<Stamps> {
        self.0[shard.0 as usize].lock().as_ref()?.stamps
    }

    /// Passes a heartbeat from this node to its watch.
    pub(crate) fn deliver(&self, node: NodeId, heartbeat: WatchHeartbeat) {
        let Some(slot) = self.0.get(heartbeat.shard as usize) else { return };
        if let Some(open) = slot.lock().as_ref().filter(|open| open.node == node) {
            open.heartbeats.send_replace(heartbeat);
        }
    }
}

impl OpenWatch<'_> {
    pub(super) fn set_stamps(&self, stamps: Option<Stamps>) {
        if let Some(open) = &mut *self.slot.lock() {
            open.stamps = stamps;
        }
    }
}

impl Drop for OpenWatch<'_> {
    fn drop(&mut self) {
        *self.slot.lock() = None;
    }
}
