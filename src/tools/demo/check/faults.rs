//! Causes the faults of the check, and counts those that the ranker has met.

use std::time::Duration;

use andante_api::v1;
use andante_client::Client;
use anyhow::Context as _;
use parking_lot::Mutex;
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use tokio::time::{Instant, sleep};

use super::{LOOK_EVERY, NODES, record::Record};
use crate::demo::{Progress, cluster::LocalCluster};

/// A node stays down for this long after the first request that meets its crash.
const DOWN_MIN: Duration = Duration::from_millis(1_500);
/// A ranker may wait for the node that is down. The node therefore returns after this time and two runs of the command.
const DOWN_MAX: Duration = Duration::from_secs(10);
/// A crashed actor is back within about this time.
const ACTOR_DOWN: Duration = Duration::from_millis(200);

pub(super) struct Faults<'a> {
    pub(super) cluster: &'a mut LocalCluster,
    pub(super) client: &'a Client,
    pub(super) campaigns: Vec<String>,
    pub(super) record: &'a Mutex<Record>,
    pub(super) progress: &'a Progress,
}

impl Faults<'_> {
    /// Each round crashes an actor and the next node, and then moves a shard. It returns once the command is over.
    pub(super) async fn cause(mut self, seed: u64) -> anyhow::Result<()> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut nodes = Vec::from_iter(0..NODES);
        nodes.shuffle(&mut rng);
        self.until(|record| record.requests() > 0).await;
        for node in nodes.into_iter().cycle() {
            sleep(Duration::from_millis(rng.random_range(500..1_500))).await;
            if self.record.lock().is_over {
                break;
            }
            self.crash_actor(&mut rng).await?;
            if !self.crash_node(node).await? && self.record.lock().run_ends.is_empty() {
                // Only the end of the first run shows how long a node must stay down to meet a call.
                self.progress.enter("waiting for the command's next run");
                let requests = self.record.lock().requests();
                self.until(|record| !record.run_ends.is_empty() || record.requests() > requests).await;
                self.crash_node(node).await?;
            }
            self.move_shard(&mut rng).await?;
        }
        Ok(())
    }

    async fn crash_actor(&self, rng: &mut StdRng) -> anyhow::Result<()> {
        let campaign = self.campaigns.choose(rng).context("there is no track")?;
        if self.cluster.crash_actor(campaign).await {
            let calls = self.record.lock().calls();
            sleep(ACTOR_DOWN).await;
            let record = &mut *self.record.lock();
            record.actor_crashes.add(record.calls() > calls);
        }
        Ok(())
    }

    /// Keeps a node down until the others have had a request and a report. Returns whether they have had a request.
    async fn crash_node(&mut self, node: usize) -> anyhow::Result<bool> {
        self.progress.enter(format!("node {} is down", node + 1));
        self.cluster.crash(node).await?;
        self.record.lock().crash(node);
        let requests = self.record.lock().requests();
        let reports = self.record.lock().reports;
        let crashed = Instant::now();
        let is_late = |record: &Record| crashed.elapsed() > DOWN_MAX + 2 * record.shortest_run.unwrap_or_default();
        self.until(|record| record.requests() > requests || is_late(record)).await;
        tokio::join!(sleep(DOWN_MIN), self.until(|record| record.reports > reports || is_late(record)));
        let is_met = self.record.lock().requests() > requests;
        self.record.lock().node_crashes.add(is_met);
        self.cluster.start_again(node).await?;
        Ok(is_met)
    }

    async fn move_shard(&self, rng: &mut StdRng) -> anyhow::Result<()> {
        let status = self.client.cluster_status().await?;
        let v1::ShardStatus { shard, target, .. } = status.shards.choose(rng).context("there is no shard")?;
        let to_node_id = (1..=NODES as u64).find(|node| !target.contains(node)).context("no node has room")?;
        self.progress.enter(format!("shard {shard} is moving to node {to_node_id}"));
        let kind = v1::OperationKind::Move.into();
        let spec = v1::OperationSpec { kind, shard: *shard, from_node_id: target[0], to_node_id, ..Default::default() };
        let calls = self.record.lock().calls();
        self.cluster.operate(spec).await?;
        let record = &mut *self.record.lock();
        record.moves.add(record.calls() > calls);
        Ok(())
    }

    /// The wait also ends with the command, whose runs have a time limit.
    async fn until(&self, is_due: impl Fn(&Record) -> bool) {
        let has_ended = |record: &Record| is_due(record) || record.is_over;
        while !has_ended(&self.record.lock()) {
            sleep(LOOK_EVERY).await;
        }
    }
}
