//! What the nodes send each other apart from Raft must not grow with shards or campaigns.

use std::sync::Arc;

use andante_base::metrics::PeerCall;

use super::{Found, Oracle};
use crate::{
    markers::Markers,
    world::{World, client::Stage},
};

/// Calls are counted for this long.
const WINDOW_MS: u64 = 6_000;
/// The end of the work has reached all nodes after this time.
const IDLE_AFTER_MS: u64 = 3_000;
/// Replicas call their leader often for ten seconds after the last token of a capped campaign.
const IDLE_AFTER_TRAFFIC_MS: u64 = 10_000 + IDLE_AFTER_MS;
/// A new cluster has asked for its first allowances after this time.
const BUSY_AFTER_MS: u64 = 15_000;
/// What a node may send to another one in a second, on average. An idle node makes one call. The rest leaves room for
/// the edges of the window and for the status's own rounds.
const IDLE_MAX: f64 = 1.5;
/// A node with traffic also asks for allowances, which last only seconds in a plan.
const BUSY_MAX: f64 = 2.0;
/// In a smaller cluster, most pairs of nodes share a shard, and often tell each other the tokens of capped campaigns.
const BUSY_NODES_MIN: u32 = 12;

/// Counts the calls and stream messages of an idle cluster. In a large plan without faults, it also counts the exchange under load.
pub(super) struct Calls {
    markers: Arc<Markers>,
    /// The present stage, and when it began.
    stage: (Stage, u64),
    /// The latest time at which clients began new work.
    traffic_ms: u64,
    window: Option<Window>,
}

struct Window {
    ends_ms: u64,
    /// The position, the boot id and the count of each node at the beginning.
    counts: Vec<(usize, u64, u64)>,
}

impl Calls {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        Self { markers, stage: (Stage::Setup, 0), traffic_ms: 0, window: None }
    }

    fn judge(&self, world: &World, window: &Window, is_idle: bool) -> Found {
        let after = counts(world, is_idle);
        let is_same =
            |(before, after): (&(usize, u64, u64), &(usize, u64, u64))| (before.0, before.1) == (after.0, after.1);
        if after.len() < 2 || after.len() != window.counts.len() || !window.counts.iter().zip(&after).all(is_same) {
            return Ok(());
        }
        let sent: u64 = window.counts.iter().zip(&after).map(|(before, after)| after.2 - before.2).sum();
        let pairs = after.len() * (after.len() - 1);
        let rate = sent as f64 / pairs as f64 / (WINDOW_MS as f64 / 1_000.0);
        let (load, max) = if is_idle { ("an idle", IDLE_MAX) } else { ("a busy", BUSY_MAX) };
        if rate > max {
            return Err(format!(
                "in {load} cluster, each node sent each other one {rate:.1} calls and messages a second"
            ));
        }
        if !is_idle {
            self.markers.hit("busy-calls-counted");
        } else if world.replicas().len() < after.len() * world.plan.shards as usize {
            self.markers.hit("idle-calls-counted");
        }
        Ok(())
    }
}

/// Under load, clients cause reads, changes and calls for tokens, so only the exchange counts.
fn counts(world: &World, is_idle: bool) -> Vec<(usize, u64, u64)> {
    let count = |(position, node): (usize, Arc<andante_server::node::Node>)| {
        let metrics = node.metrics();
        let all = || PeerCall::ALL.iter().map(|call| metrics.peer.count(*call)).sum::<u64>();
        let count =
            if is_idle { all() + metrics.catalog_messages.get() } else { metrics.peer.count(PeerCall::Exchange) };
        (position, node.info().boot_id, count)
    };
    world.running().map(count).collect()
}

impl Oracle for Calls {
    fn name(&self) -> &'static str {
        "calls"
    }

    fn tick(&mut self, world: &World) -> Found {
        let now_ms = world.now_ms();
        let stage = world.stage.now();
        if stage != self.stage.0 {
            self.stage = (stage, now_ms);
            self.window = None;
        }
        if stage.has_new_work() {
            self.traffic_ms = now_ms;
        }
        let plan = &world.plan;
        let after_ms = match stage {
            // A reader of the feed keeps asking the shards for rows.
            Stage::Finished if plan.load.feed_limit_bytes == 0 && !world.is_beyond() => {
                IDLE_AFTER_MS.max((self.traffic_ms + IDLE_AFTER_TRAFFIC_MS).saturating_sub(self.stage.1))
            }
            Stage::Faults if plan.nodes >= BUSY_NODES_MIN && plan.schedule.is_empty() && !plan.load.operations => {
                BUSY_AFTER_MS
            }
            _ => return Ok(()),
        };
        let is_idle = stage == Stage::Finished;
        if now_ms == self.stage.1 + after_ms && world.is_whole() {
            self.window = Some(Window { ends_ms: now_ms + WINDOW_MS, counts: counts(world, is_idle) });
        }
        match self.window.take_if(|window| now_ms >= window.ends_ms) {
            Some(window) => self.judge(world, &window, is_idle),
            None => Ok(()),
        }
    }
}
