//! The layer above, as its counterparts on other nodes use it.

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::{NodeId, ShardId};

/// The layer above, as its counterparts on other nodes use it.
pub trait Answerer: Send + Sync + 'static {
    /// Answers a question of another node. Called in the order in which a node asked them; neither the call nor the
    /// future may block. An empty answer means that the outcome is unknown (as after a panic).
    fn answer(&self, from: NodeId, question: Bytes) -> BoxFuture<'static, Bytes>;

    /// Reads of a shard on all nodes that this node has learned of as its leader since it started. They are only shown.
    fn reads(&self, shard: ShardId) -> u64 {
        let _ = shard;
        0
    }

    /// Tasks beside writes that this node has done as a shard's leader since it started. Rebalancing adds them to the
    /// writes, so a task should cost about as much as a write, and their number should not depend on who leads.
    fn tasks(&self, shard: ShardId) -> u64 {
        let _ = shard;
        0
    }

    /// Writes of a shard that its replica here has applied since this node started, where one command can carry
    /// several. `None`: one per command.
    fn writes(&self, shard: ShardId) -> Option<u64> {
        let _ = shard;
        None
    }
}
