//! Operations from beginning to end: machine, planner and executor together, with shards that arrive when they like and
//! nodes that come and go.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use tokio::sync::watch;

use super::*;
use crate::{
    Machine,
    directory::Replicas,
    placement::{
        Observation, UnderWay,
        automatic::{self, FILLS_AT_ONCE},
        execute,
        plan::{Goal, plan},
    },
    proto::{
        AddNode, Bootstrap, ClusterRecord, ConfirmLevel, ConfirmReplicas, DirectoryCommand, DirectoryReply, NodeRecord,
        SetTargets, Target, directory_command::Command,
    },
};

mod few_nodes;
mod random;
mod rebalance;
mod recorded;
mod requested;

const TIMEOUT_MS: u64 = 60_000;

/// A directory, and the shards that it speaks of.
struct World {
    machine: DirectoryMachine,
    watch: watch::Receiver<Arc<Directory>>,
    index: u64,
    away: BTreeSet<NodeId>,
    /// Those that are away for good.
    gone: BTreeSet<NodeId>,
    /// The directory's voters, where they matter.
    voters: BTreeSet<NodeId>,
    /// Time that has passed beside the commands.
    waited_ms: u64,
    log: Vec<recorded::Applied>,
}

impl World {
    /// Shards on three of the nodes each, with leaders taking turns.
    fn new(shards: u32, nodes: u64) -> Self {
        let (machine, watch) = DirectoryMachine::new();
        let (away, gone, voters) = Default::default();
        let mut world = Self { machine, watch, index: 0, away, gone, voters, waited_ms: 0, log: Vec::new() };
        let cluster =
            ClusterRecord { cluster_id: vec![7; 16].into(), incarnation: 1, shard_count: shards, ..Default::default() };
        let node = NodeRecord { node_id: 1, address: "n:1".into(), feature_level: 3, ..Default::default() };
        world.done(Command::Bootstrap(Bootstrap { cluster: Some(cluster), node: Some(node) }));
        for _ in 2..=nodes {
            world.join();
        }
        let spread = |shard: u32| (0..nodes.min(3)).map(|at| 1 + (u64::from(shard) + at) % nodes).collect();
        let targets = (0..shards).map(|shard| Target { shard, node_ids: spread(shard) }).collect();
        let placement_generation = world.generation();
        world.done(Command::SetTargets(SetTargets { targets, placement_generation }));
        (0..shards).for_each(|shard| world.arrive(shard));
        world.done(Command::ConfirmLevel(ConfirmLevel { node_id: nodes }));
        world
    }

    fn join(&mut self) -> NodeId {
        let next = self.now().cluster.as_ref().expect("formed").last_node_id + 1;
        let address = format!("n:{next}");
        let join_nonce = Bytes::from(vec![next as u8; 16]);
        self.done(Command::AddNode(AddNode { address, feature_level: 3, join_nonce, ..Default::default() })).node_id
    }

    fn now(&self) -> Arc<Directory> {
        self.watch.borrow().clone()
    }

    fn generation(&self) -> u64 {
        self.now().cluster.as_ref().expect("formed").placement_generation
    }

    fn tell(&mut self, command: Command) -> Reply {
        self.index += 1;
        let command = Bytes::from(DirectoryCommand { command: Some(command) }.encode_to_vec());
        let reply = self.machine.apply(self.index, &command);
        self.log.push(recorded::Applied::new(self.index, command, reply.clone(), &self.machine));
        DirectoryReply::decode(reply).expect("decodes").reply.expect("set")
    }

    fn done(&mut self, command: Command) -> DirectoryDone {
        match self.tell(command) {
            Reply::Done(done) => done,
            refused => panic!("{refused:?}"),
        }
    }

    fn replicas(&self, shard: u32) -> Replicas {
        self.now().replicas[&ShardId(shard)].clone()
    }

    /// A shard's leader has brought its members to where they are wanted, if enough of them answer.
    fn arrive(&mut self, shard: u32) {
        let Replicas { nodes, target, target_revision, .. } = self.replicas(shard);
        let has_standbys = self.now().has_standbys();
        let alive = |nodes: &[NodeId]| {
            let voters = Replicas::voters_among(nodes, has_standbys);
            2 * voters.iter().filter(|node| !self.away.contains(node)).count() > voters.len()
        };
        let voters = Replicas::voters_among(&target, has_standbys);
        let mut awaited = target.iter().filter(|node| !nodes.contains(node) || !voters.contains(node));
        if alive(&nodes) && alive(&target) && awaited.all(|node| !self.away.contains(node)) {
            let membership_index = self.index;
            let confirm =
                ConfirmReplicas { shard, node_ids: target, membership_index, target_revision, ..Default::default() };
            self.done(Command::ConfirmReplicas(confirm));
        }
    }

    /// What the directory's leader sees; steps have taken so long.
    fn seen(&self, taken: Duration) -> Observation {
        let now = self.now();
        let is_there = |node: &&NodeId| !self.away.contains(node);
        let leader = |replicas: &Replicas| {
            let preferred = replicas.target.iter().filter(|node| replicas.nodes.contains(node));
            preferred.chain(&replicas.nodes).find(is_there).copied()
        };
        let so_far = UnderWay { taken, led_by: None };
        let steps = now
            .open_operations()
            .flat_map(|operation| (0..operation.steps.len()).map(move |at| ((operation.operation_id, at), so_far)));
        Observation {
            now_ms: self.index + self.waited_ms,
            gone: self.gone.clone(),
            directory_voters: Some(self.voters.clone()).into_iter().filter(|voters| !voters.is_empty()).collect(),
            leaders: now.replicas.iter().filter_map(|(shard, here)| Some((*shard, leader(here)?))).collect(),
            away: self.away.iter().map(|node| (*node, Duration::from_secs(9))).collect(),
            under_way: steps.collect(),
            ..Observation::default()
        }
    }

    fn begin(&mut self, kind: OperationKind, node: NodeId, goal: Goal) -> Result<u64, String> {
        let now = self.now();
        let seen = self.seen(Duration::ZERO);
        let steps = match kind {
            OperationKind::Heal => automatic::heal(&now, &seen, node)?.operation.unwrap_or_default().steps,
            _ => {
                let is_directory = matches!(goal, Goal::Move { shard: ShardId(OperationStep::DIRECTORY), .. });
                let observed = if is_directory { seen.observed_voters(&now, false) } else { seen.observed(&now) };
                plan(&observed, goal)?.into_iter().map(OperationStep::from).collect()
            }
        };
        let mut operation = Operation {
            node_id: node,
            owner: "ops".into(),
            steps,
            moves_at_once: 2,
            step_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        operation.set_kind(kind);
        let placement_generation = self.generation();
        match self.tell(Command::BeginOperation(BeginOperation { operation: Some(operation), placement_generation })) {
            Reply::Done(done) => Ok(done.operation_id),
            Reply::Refused(why) => Err(why),
            other => panic!("{other:?}"),
        }
    }

    fn cordon(&mut self, node: NodeId, until_ms: u64) {
        let moves_at_once = 1;
        let step_timeout_ms = TIMEOUT_MS;
        let mut cordon = Operation { node_id: node, until_ms, moves_at_once, step_timeout_ms, ..Default::default() };
        cordon.set_kind(OperationKind::Cordon);
        self.done(Command::BeginOperation(BeginOperation { operation: Some(cordon), ..Default::default() }));
    }

    fn drain(&mut self, node: NodeId) -> Result<u64, String> {
        self.begin(OperationKind::Drain, node, Goal::Empty(node))
    }

    fn change(&mut self, id: u64, state: OperationState, cancel_shard: Option<u32>) -> Reply {
        let state = state.into();
        self.tell(Command::ChangeOperation(ChangeOperation {
            operation_id: id,
            state,
            cancel_shard,
            ..Default::default()
        }))
    }

    /// The first step of an operation gets on.
    fn tell_step(&mut self, id: u64, state: StepState) {
        let state = state.into();
        self.done(Command::AdvanceStep(AdvanceStep { operation_id: id, state, ..Default::default() }));
    }

    /// The executor does what it can at once.
    fn execute(&mut self, taken: Duration) {
        for _ in 0..1_000 {
            let Some(command) = execute::next(&self.now(), &self.seen(taken)) else { return };
            let said = format!("{command:?}");
            let reply = self.tell(command);
            assert!(matches!(reply, Reply::Done(_)), "{said} was refused: {reply:?}");
        }
        panic!("the executor never rests");
    }

    /// Nobody waits for nodes that are gone for good.
    fn turn_back(&mut self) {
        let back = automatic::turn_back(&self.now(), &self.gone);
        let targets: Vec<_> = back.into_iter().map(|step| Target { shard: step.shard.0, node_ids: step.to }).collect();
        if !targets.is_empty() {
            let placement_generation = self.generation();
            self.done(Command::SetTargets(SetTargets { targets, placement_generation }));
        }
    }

    /// Everything arrives, in order, until no operation is open. What can't arrive is given up in time.
    fn run(&mut self) {
        for round in 0..1_000 {
            self.execute(Duration::from_millis(if round < 100 { 0 } else { TIMEOUT_MS }));
            self.turn_back();
            let now = self.now();
            if now.open_operations().next().is_none() && now.replicas.values().all(Replicas::settled) {
                return;
            }
            (0..now.replicas.len() as u32).for_each(|shard| self.arrive(shard));
        }
        panic!("no end: {:?}", self.now().open_operations().collect::<Vec<_>>());
    }

    /// What the directory's leader does for nodes that have joined, if no operation gets on; `false`: nothing.
    fn rebalance(&mut self) -> bool {
        let now = self.now();
        let seen = self.seen(Duration::ZERO);
        let is_away = |node| self.away.contains(&node);
        let is_busy = now.open_operations().any(|operation| execute::makes_progress(&now, operation, &is_away));
        let next = if is_busy { None } else { automatic::rebalance(&now, &seen) };
        next.map(|command| self.done(command)).is_some()
    }

    /// Everything arrives, and time passes, until the directory's leader has nothing left to do. The operations it needed.
    fn come_to_rest(&mut self) -> usize {
        let before = self.now().operations.len();
        for _ in 0..100 {
            self.run();
            self.waited_ms += 600_000;
            if !self.rebalance() {
                return self.now().operations.len() - before;
            }
        }
        panic!("no rest: {:?}", self.now().operations.values().rev().take(3).collect::<Vec<_>>());
    }

    /// The replicas of each node.
    fn held(&self) -> BTreeMap<NodeId, usize> {
        let now = self.now();
        let holds = |node: &NodeId| now.replicas.values().filter(|here| here.nodes.contains(node)).count();
        now.nodes.keys().map(|node| (*node, holds(node))).collect()
    }

    fn operation(&self, id: u64) -> Arc<Operation> {
        self.now().operations[&id].clone()
    }

    /// What must hold at any moment.
    fn check(&self) {
        let now = self.now();
        for operation in now.operations.values() {
            assert!(!operation.result.contains("failed the safety check"), "{operation:?}");
        }
        for (shard, here) in &now.replicas {
            assert!(here.all().all(|node| now.nodes.contains_key(&node)), "{shard}: {here:?}");
            assert!(here.target.len() >= now.nodes.len().min(3), "{shard}: {here:?}");
        }
        for (id, node) in &now.nodes {
            let by = node.cordon.as_ref().map_or(0, |cordon| cordon.operation_id);
            let Some(operation) = now.operations.get(&by).filter(|operation| !operation.is_open()) else { continue };
            assert_eq!(operation.state(), OperationState::Done, "an exclusion is left behind: {node:?}");
            let holds = now.replicas.values().any(|here| here.all().any(|here| here == *id));
            assert!(!holds, "something has gone back to node {id}, which was emptied");
        }
    }
}
