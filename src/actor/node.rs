//! Supervises the shards of a node and ticks them.
//!
//! The node has one timer. A shard gets a tick only if this node leads it and there is traffic or something is due:
//! idle shards cost one comparison per tick. A node with few actors ticks its shards together, so that their log entries
//! share a sync. A node with many spreads them over the tick, so that their work leaves a processor to scores.

use std::{collections::HashMap, sync::Arc};

use andante_base::{clock::NodeClock, metrics::Metrics};
use andante_campaign::proto::Holder;
use andante_cluster::host::Host;
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::time::{Duration, MissedTickBehavior, interval};

use super::{messages::ShardMessage, shard_args::ShardArgs, supervisor::ShardSupervisor};
use crate::shard::Shard;

/// With more running actors than this, the shards get their ticks one after the other.
const ACTORS_TOGETHER_MAX: i64 = 10_000;

/// Messages to the node's supervisor.
#[derive(Debug)]
pub enum NodeMessage {
    /// Tick the shards that need it.
    Tick,
    /// Tick the shard at this position if it needs it.
    TickShard(usize),
    /// Make a campaign's actor panic; replies with its holder, if it was running.
    Crash {
        /// Position of its shard.
        shard: usize,
        /// The campaign.
        key: u64,
        /// The reply.
        reply: RpcReplyPort<Option<Holder>>,
    },
    /// Drain a shard.
    Drain {
        /// Its position.
        shard: usize,
        /// Sent when all its unissued tokens are given back.
        reply: RpcReplyPort<()>,
    },
}

/// The supervisor.
pub struct NodeSupervisor;

/// State of the node's supervisor.
pub struct NodeState {
    shards: Vec<ShardArgs>,
    supervisors: Vec<Option<ActorRef<ShardMessage>>>,
    positions: HashMap<ActorId, usize>,
    host: Arc<Host>,
    clock: Arc<NodeClock>,
    metrics: Arc<Metrics>,
}

impl Actor for NodeSupervisor {
    type Msg = NodeMessage;
    type State = NodeState;
    type Arguments = Vec<ShardArgs>;

    async fn pre_start(
        &self,
        myself: ActorRef<Self::Msg>,
        shards: Vec<ShardArgs>,
    ) -> Result<NodeState, ActorProcessingErr> {
        let first = shards.first().ok_or("a node has at least one shard")?;
        let mut state = NodeState {
            host: first.host.clone(),
            clock: first.clock.clone(),
            metrics: first.metrics.clone(),
            supervisors: vec![None; shards.len()],
            positions: HashMap::new(),
            shards,
        };
        for position in 0..state.shards.len() {
            state.start(&myself, position).await?;
        }
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: NodeMessage,
        state: &mut NodeState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            NodeMessage::Tick => state.tick(&myself).await,
            NodeMessage::TickShard(position) => state.tick_shard(&myself, position).await,
            NodeMessage::Crash { shard, key, reply } => state.forward(shard, ShardMessage::Crash(key, reply)),
            NodeMessage::Drain { shard, reply } => state.forward(shard, ShardMessage::Drain(reply)),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut NodeState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(actor, error) => state.ended(&actor, &error.to_string()),
            SupervisionEvent::ActorTerminated(actor, _, reason) => {
                state.ended(&actor, reason.as_deref().unwrap_or("it stopped"));
            }
            _ => {}
        }
        Ok(())
    }
}

impl NodeState {
    async fn start(&mut self, myself: &ActorRef<NodeMessage>, position: usize) -> Result<(), ActorProcessingErr> {
        let args = self.shards[position].clone();
        let (actor, _) = Actor::spawn_linked(None, ShardSupervisor, args, myself.get_cell()).await?;
        self.positions.insert(actor.get_id(), position);
        self.supervisors[position] = Some(actor);
        Ok(())
    }

    async fn tick(&mut self, myself: &ActorRef<NodeMessage>) {
        // The clock of a serve-only node counts only for that node itself.
        let me = self.host.identity().node_id;
        let voters = 1 + self.host.directory().borrow().nodes.keys().filter(|node| **node != me).count();
        if self.clock.check(voters) {
            if self.clock.trusted() {
                tracing::info!("the wall clock is trusted again: allowances are closed as usual");
            } else {
                tracing::error!(
                    drift_ms = self.clock.drift_ms(),
                    "the wall clock stepped beyond the skew margin: scores and outcomes continue, but no allowance is \
                     closed and nothing is purged until it steps back, most nodes show the same time, or an operator \
                     confirms it"
                );
            }
        }
        self.metrics.clock_trusted.set(self.clock.trusted().into());
        let is_crowded = self.metrics.actors_alive.get() > ACTORS_TOGETHER_MAX;
        for position in 0..self.shards.len() {
            let shard = &self.shards[position].shard;
            if is_crowded && shard.hosts_actors() {
                // A change between the two ways must not delay a tick by a whole one, which would count as a hang.
                let span = Duration::from_millis(shard.local.tick_ms) * 3 / 4;
                let delay = span * position as u32 / self.shards.len() as u32;
                myself.send_after(delay, move || NodeMessage::TickShard(position));
            } else {
                self.tick_shard(myself, position).await;
            }
        }
    }

    async fn tick_shard(&mut self, myself: &ActorRef<NodeMessage>, position: usize) {
        match &self.supervisors[position] {
            Some(supervisor) if needs_tick(&self.shards[position].shard, &self.clock) => {
                drop(supervisor.send_message(ShardMessage::Tick));
            }
            Some(_) => {}
            // A supervisor that can't start is started again at the next tick: no other backoff is needed.
            None => {
                if let Err(error) = self.start(myself, position).await {
                    tracing::error!(shard = %self.shards[position].shard.id, %error, "shard supervisor did not start");
                    self.shards[position].shard.failures.supervisor.lock().add(&error.to_string());
                }
            }
        }
    }

    fn forward(&self, position: usize, message: ShardMessage) {
        // Without a supervisor the message is dropped, and with it the reply port: the caller gets an error.
        if let Some(Some(supervisor)) = self.supervisors.get(position) {
            drop(supervisor.send_message(message));
        }
    }

    fn ended(&mut self, actor: &ActorCell, reason: &str) {
        if let Some(position) = self.positions.remove(&actor.get_id()) {
            tracing::error!(shard = %self.shards[position].shard.id, reason, "shard supervisor ended; restarting it");
            self.shards[position].shard.failures.supervisor.lock().add(reason);
            self.supervisors[position] = None;
        }
    }
}

/// Followers need no ticks: only the log changes their cells.
fn needs_tick(shard: &Shard, clock: &NodeClock) -> bool {
    shard.hosts_actors()
        && (shard.local.needs_tick(clock.monotonic_ms())
            || shard.is_due_dirty()
            || clock.now_ms() >= shard.next_due_ms())
}

/// Sends ticks until the node's supervisor ends. Missed ticks are skipped.
pub async fn send_ticks(supervisor: ActorRef<NodeMessage>, tick_ms: u64, metrics: Arc<Metrics>) {
    let mut ticks = interval(Duration::from_millis(tick_ms));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let planned = ticks.tick().await;
        metrics.tick_lag.observe_micros(planned.elapsed().as_micros() as u64);
        if supervisor.send_message(NodeMessage::Tick).is_err() {
            return;
        }
    }
}
