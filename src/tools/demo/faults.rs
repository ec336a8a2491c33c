//! The faults of the day: an actor crashes, then a node.

use std::time::Duration;

use andante_base::words::counted;
use anyhow::{Context, ensure};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    demo::{Flight, Progress, cluster::LocalCluster, traffic::Day},
    verify::MeteredClient,
};

/// When the actor crashes, as a share of the day.
pub(super) const ACTOR_CRASH_AT: f64 = 0.35;
/// When a node crashes, or the only node restarts. The unissued tokens of a crashed node stay reserved for the rest of
/// the compressed day, so the crash comes in the evening, when nodes hold few of them.
pub(super) const NODE_CRASH_AT: f64 = 0.75;
/// When the crashed node starts again.
const NODE_START_AT: f64 = 0.85;
/// On an overloaded machine, the shards may be electing leaders when a crash is due. The crash then waits this long at most.
const VICTIM_WAIT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The faults and their effects.
pub(super) struct Faults {
    /// The campaign whose actor crashed.
    pub(super) campaign: String,
    /// The placements that this campaign had billed before the crash.
    pub(super) billed_before: u64,
    /// Shards that lost their leader in the crash.
    pub(super) shards: usize,
    /// The downtime of a single node. With several nodes, the time from the restart until the cluster was healthy.
    pub(super) recovery: Duration,
}

/// Injects the faults at their times.
pub(super) async fn inject(
    cluster: &mut LocalCluster,
    client: &mut MeteredClient,
    day: &Day,
    flight: Flight,
    progress: &Progress,
) -> anyhow::Result<Faults> {
    let until = |at: f64| sleep_until(flight.at(at));
    until(ACTOR_CRASH_AT).await;
    let busiest = day.campaigns.iter().max_by_key(|c| c.spec.budget_micros / c.spec.price_micros);
    let campaign = busiest.map(|campaign| campaign.spec.name.clone()).context("the day has no campaigns")?;
    let deadline = Instant::now() + VICTIM_WAIT;
    while !cluster.crash_actor(&campaign).await {
        ensure!(
            Instant::now() < deadline,
            "the demo could not crash the actor of {campaign}, because it was not running"
        );
        sleep(LOOK_EVERY).await;
    }
    let billed_before = client.campaign(&campaign).await?.ledger.map_or(0, |ledger| ledger.billed);
    progress.enter(format!("the actor of {campaign} crashed"));

    until(NODE_CRASH_AT).await;
    if cluster.addresses().len() == 1 {
        progress.enter("restarting the node");
        let recovery = cluster.restart().await?;
        progress.enter(format!("the node restarted in {} ms", recovery.as_millis()));
        return Ok(Faults { campaign, billed_before, shards: 0, recovery });
    }
    let deadline = Instant::now() + VICTIM_WAIT;
    let (victim, shards) = loop {
        match cluster.leader_of_most() {
            (_, 0) if Instant::now() < deadline => sleep(LOOK_EVERY).await,
            found => break found,
        }
    };
    progress.enter(format!("node {}, the leader of {}, crashed", victim + 1, counted(shards as u64, "shard")));
    cluster.crash(victim).await?;
    until(NODE_START_AT).await;
    let started = Instant::now();
    cluster.start_again(victim).await?;
    progress.enter(format!("node {} has restarted and caught up", victim + 1));
    Ok(Faults { campaign, billed_before, shards, recovery: started.elapsed() })
}
