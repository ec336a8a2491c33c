//! Stops a node: it hands over its shards, returns its unissued tokens and closes its stores.

use std::sync::atomic::Ordering;

use andante_actor::node::NodeMessage;
use andante_cluster::host::Standing;
use andante_macros::boxed;
use anyhow::Context;
use futures::future::join_all;
use tokio::{
    task::JoinHandle,
    time::{Duration, Instant, sleep, timeout_at},
};

use super::{Node, StateDigest};

/// Time for actors to return their unused tokens when the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// While most nodes are unreachable, a stopping node waits only this long for them. It cannot hand over or return
/// anything without them.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a stopping node checks whether most nodes are unreachable.
const CHECK_EVERY: Duration = Duration::from_millis(50);

impl Node {
    /// Transfers leadership of this node's shards to other nodes, which takes some seconds at most. The node still
    /// serves requests meanwhile; the new leaders hand out tokens of their own while this node's actors end and return
    /// theirs. A single node keeps its shards. [`Node::ready`] is an error from now on.
    #[boxed]
    pub async fn hand_over(&self) {
        self.leaving.store(true, Ordering::Relaxed);
        match self.unless_cut_off(self.host.hand_over()).await {
            Some(kept) => tracing::info!(kept, "leadership handed over"),
            None => tracing::warn!("most nodes are unreachable, so no other node can take over the shards"),
        }
    }

    /// Runs `work`, which needs other nodes. `None`: it was given up, since most of them are out of reach.
    async fn unless_cut_off<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let cut_off = async {
            let mut last = Instant::now() + CUT_OFF_TIMEOUT;
            while Instant::now() < last {
                sleep(CHECK_EVERY).await;
                if self.host.standing() == Standing::WithMajority {
                    last = Instant::now() + CUT_OFF_TIMEOUT;
                }
            }
        };
        tokio::select! {
            done = work => Some(done),
            () = cut_off => None,
        }
    }

    /// Ends all actors and returns the tokens that they did not hand out. From then on only outcomes change the state.
    #[boxed]
    pub async fn drain(&self) {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        self.ticker.abort();
        // In parallel: shards with leaders on other nodes wait for these.
        let drained = (0..self.info.shards as usize).map(|shard| async move {
            let drained = self.supervisor.call(|reply| NodeMessage::Drain { shard, reply }, None);
            if timeout_at(deadline, drained).await.is_err() {
                tracing::warn!(
                    shard,
                    "a shard did not drain in time; its unused money returns when its allowances close"
                );
            }
        });
        // The posts for lift have no caller whose request would keep the node running.
        let posted = timeout_at(deadline, async {
            while !self.router.flush_outcomes() {
                sleep(CHECK_EVERY).await;
            }
        });
        let drained = async {
            tokio::join!(join_all(drained), self.exchange.give_back(), posted, self.router.counters.forward(&self.host))
        };
        if self.unless_cut_off(drained).await.is_none() {
            tracing::warn!(
                "most nodes are unreachable; the money of unissued tokens returns when their allowances close"
            );
        }
    }

    /// Hands over, drains, writes everything to disk and closes. The server must have drained before.
    ///
    /// # Errors
    /// The disk's. Nothing acknowledged is lost.
    #[boxed]
    pub async fn shutdown(&self) -> anyhow::Result<()> {
        self.hand_over().await;
        self.drain().await;
        self.week_recorder.stop().await;
        self.end_tasks();
        self.recorder.stop().await;
        self.router.counters.save().await;
        self.supervisor.stop(None);
        self.host.shutdown().await.context("the node did not stop cleanly")?;
        // Only on request, since it reads all campaigns.
        if tracing::enabled!(tracing::Level::DEBUG) {
            for (shard, (applied, digest)) in self.digests().await?.into_iter().enumerate() {
                let StateDigest { applied, digest } = StateDigest::new(applied, digest);
                tracing::debug!(shard, ?applied, %digest, "closed");
            }
        }
        Ok(())
    }

    /// Ends at once. To other nodes this looks like a crash: the node hands over no shard and returns no token. This
    /// process can open the data again (for `andante demo` and tests).
    ///
    /// # Errors
    /// The disk's. Nothing acknowledged is lost.
    #[boxed]
    pub async fn halt(&self) -> anyhow::Result<()> {
        self.end_tasks();
        // Close the connections first. Otherwise a follower could be told that an actor has failed, and stop issuing tokens.
        let halted = self.host.halt().await;
        self.supervisor.kill();
        halted.context("the node did not stop cleanly")
    }

    /// Ends the background tasks. Actors and host go on.
    fn end_tasks(&self) {
        self.host.tasks().expect_ends();
        self.ticker.abort();
        self.tasks.iter().for_each(JoinHandle::abort);
        self.router.stop();
    }
}

/// Without [`Node::shutdown`] a node ends as in a crash. Nothing acknowledged is lost.
impl Drop for Node {
    fn drop(&mut self) {
        self.end_tasks();
        self.supervisor.kill();
    }
}
