//! Operations report the truth: what is reported as done is done, and nothing is left behind. Every shard has enough
//! target nodes at any time, and every bucket belongs to one shard. The second of two replicas does not vote.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_cluster::{
    BUCKETS, NodeId, ShardId,
    directory::{Directory, Operation, OperationKind, OperationState, OperationStep, Replicas, StepState},
    host::{Leadership, Standing},
    placement::{REPLICATION, fitness::SLOW_SYNC},
};
use andante_server::node::Node;

use super::{Found, Oracle};
use crate::{markers::Markers, world::World};

/// Checks happen at this interval, because reading all directories takes time.
const CHECK_EVERY_MS: u64 = 20;
/// The other nodes hear within this time that a node is fit again.
const KNOWN_WITHIN_MS: u64 = 5_000;

/// The state of the oracle.
pub(super) struct Operations {
    markers: Arc<Markers>,
    /// The latest directory of each node.
    directories: BTreeMap<usize, Arc<Directory>>,
    /// Steps whose end was checked.
    ended: BTreeMap<(u64, usize), StepState>,
    /// Steps that only hand over a leadership, and whose new leader has led since they began.
    led: BTreeSet<(u64, usize)>,
    /// When each node was last unfit or in maintenance.
    hindered_ms: BTreeMap<NodeId, u64>,
    /// When each step was first seen after it had begun.
    begun_ms: BTreeMap<(u64, usize), u64>,
    /// The last observed state of each operation.
    states: BTreeMap<u64, OperationState>,
}

/// Whether a step copies a shard to a new node.
fn moves(step: &OperationStep) -> bool {
    step.to_ids.iter().any(|node| !step.from_ids.contains(node))
}

/// Whether the preferred leader of a step leads its shard, according to any node.
fn is_led(world: &World, step: &OperationStep) -> bool {
    let leader = |node: &Node| match *node.host().leadership(ShardId(step.shard)).borrow() {
        Leadership::Leader { .. } => Some(node.info().node_id),
        Leadership::Follower { leader } => leader,
    };
    world.running().any(|(_, node)| leader(&node).is_some_and(|leader| step.to_ids.first() == Some(&leader)))
}

/// The nodes that may be unfit or in maintenance, according to what this node has measured or stored.
fn hindered(node: &Node, directory: &Directory) -> impl Iterator<Item = NodeId> {
    let host = node.host();
    let is_ailing = host.unfit().is_some()
        || host.sync_time() >= SLOW_SYNC
        || host.disk_full()
        || host.standing() == Standing::CutOff;
    let maintained = directory.nodes.iter().filter(|(_, info)| info.is_in_maintenance()).map(|(id, _)| *id);
    let damaged = host.differing().into_iter().map(|(id, _)| id);
    maintained.chain(damaged).chain(is_ailing.then(|| host.identity().node_id))
}

/// The voters and learners of a shard that is on these nodes. Of two the older one votes, so that the shard goes on
/// without the other.
fn members_on(nodes: &[NodeId]) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
    let mut voters: BTreeSet<NodeId> = nodes.iter().copied().collect();
    let standby = if voters.len() == 2 { voters.pop_last() } else { None };
    (voters, standby.into_iter().collect())
}

impl Operations {
    pub(super) fn new(markers: Arc<Markers>) -> Self {
        let (directories, ended, led, hindered_ms, begun_ms, states) = Default::default();
        Self { markers, directories, ended, led, hindered_ms, begun_ms, states }
    }

    fn check(&mut self, world: &World, directory: &Directory) -> Found {
        // Without a node that leaves the cluster, a shard may have no place for one of three replicas.
        let leaving = directory.open_operations().filter(|operation| operation.forgets_node()).count();
        let nodes = directory.nodes.len().saturating_sub(leaving);
        let shards = directory.buckets.iter().map(|shard| ShardId(u32::from(*shard)));
        let owned = shards.filter(|shard| directory.replicas.contains_key(shard)).count();
        if owned != usize::from(BUCKETS) {
            return Err(format!("only {owned} of {BUCKETS} buckets belong to a shard with replicas"));
        }
        for (shard, here) in &directory.replicas {
            if !here.all().all(|node| directory.nodes.contains_key(&node)) {
                return Err(format!("{shard} is on a node that does not exist: {here:?}"));
            }
            // A growing shard has fewer nodes at first, and never loses one unless its step is reverted. A node that
            // is both a member and a former target was not known to be a member when the target was set. The second of
            // two nodes does not count: it is dropped if it is gone, or if the shard moves to another single node.
            let known: Vec<NodeId> = here.nodes.iter().copied().filter(|node| !here.former.contains(node)).collect();
            let voters = Replicas::voters_among(&known, directory.has_standbys()).len();
            let most = voters.min(REPLICATION).min(nodes);
            let step = directory.operation_on(*shard).map(|(_, step)| step);
            let is_reverted = step.is_some_and(|step| step.is_under_way() && step.from_ids == here.target);
            if here.target.len() < most && !is_reverted {
                let steps = directory.operations.values().flat_map(|operation| &operation.steps);
                let steps: Vec<_> = steps.filter(|step| step.shard == shard.0).collect();
                return Err(format!("{shard} has fewer target nodes than replicas: {here:?}; its steps: {steps:?}"));
            }
        }
        for (node, info) in &directory.nodes {
            let by = info.cordon.as_ref().and_then(|cordon| directory.operations.get(&cordon.operation_id));
            let Some(by) = by.filter(|by| !by.is_open()) else { continue };
            if by.state() != OperationState::Done {
                return Err(format!("node {node} is still cordoned by {by:?}, which has ended"));
            }
            if directory.replicas.values().any(|here| here.all().any(|holder| holder == *node)) {
                return Err(format!("node {node} was drained but still has replicas: {:?}", directory.replicas));
            }
        }
        for operation in directory.operations.values() {
            self.check_operation(world, directory, operation)?;
        }
        Ok(())
    }

    fn check_operation(&mut self, world: &World, directory: &Directory, operation: &Operation) -> Found {
        let id = operation.operation_id;
        let kind = operation.kind();
        let state = operation.state();
        // Nodes receive changes one after the other; an operation that has ended stays so.
        let before = self.states.get(&id).copied();
        if before.is_none() || before != Some(state) && !operation.is_open() {
            self.states.insert(id, state);
            let node = operation.node_id;
            let result = &operation.result;
            world.monitor.line(world.now_ms(), &format!("operation {id}, {kind:?}, node {node}: {state:?} {result}"));
            if (kind, state) == (OperationKind::Drain, OperationState::Done) {
                self.markers.hit("node-drained");
            }
        }
        let is_removed = state == OperationState::Done && operation.forgets_node();
        if is_removed && directory.nodes.contains_key(&operation.node_id) {
            return Err(format!(
                "operation {id} reports node {} as removed, but the directory lists it",
                operation.node_id
            ));
        }
        for (at, step) in operation.steps.iter().enumerate().filter(|(_, step)| step.is_under_way() || !step.is_open())
        {
            let begun_ms = *self.begun_ms.entry((id, at)).or_insert(world.now_ms());
            if step.is_open() || self.ended.insert((id, at), step.state()).is_some() {
                continue;
            }
            // A node may receive the end of a step together with later changes: only a shard that no later step moves
            // can be checked.
            let here = &directory.replicas[&ShardId(step.shard)];
            let is_untouched = here.target == step.to_ids
                && directory.operation_on(ShardId(step.shard)).is_none_or(|(_, next)| !next.is_under_way());
            let hindered_ms = step.to_ids.first().and_then(|heir| self.hindered_ms.get(heir));
            let was_hindered = hindered_ms.is_some_and(|at_ms| at_ms + KNOWN_WITHIN_MS >= begun_ms);
            let crash_ms =
                step.to_ids.first().and_then(|heir| world.led_at_crash_ms.get(&(*heir, ShardId(step.shard))));
            let has_led = self.led.contains(&(id, at)) || crash_ms.is_some_and(|at_ms| *at_ms >= begun_ms);
            match step.state() {
                StepState::Done if is_untouched && !here.settled() => {
                    return Err(format!(
                        "operation {id} reports shard {} as moved, but it is not: {here:?}",
                        step.shard
                    ));
                }
                StepState::Done if moves(step) => self.markers.hit("replica-moved"),
                // A finished step with a note does not claim that the leadership has moved.
                StepState::Done if !step.note.is_empty() && was_hindered => {
                    self.markers.hit("transfer-to-unfit-node-skipped")
                }
                StepState::Done if !has_led && !is_led(world, step) => {
                    return Err(format!("operation {id} reports a leadership as transferred, but it is not: {step:?}"));
                }
                StepState::Done if world.running().all(|(_, node)| node.host().sync_time() >= SLOW_SYNC) => {
                    self.markers.hit("transferred-on-slow-disks");
                }
                StepState::Cancelled | StepState::Failed if step.begun_ms != 0 && moves(step) => {
                    self.markers.hit("move-taken-back");
                }
                _ => {}
            }
            if operation.kind() == OperationKind::Heal && step.state() == StepState::Done {
                self.markers.hit("lost-replica-rebuilt");
            }
        }
        Ok(())
    }
}

impl Oracle for Operations {
    fn name(&self) -> &'static str {
        "operations"
    }

    fn tick(&mut self, world: &World) -> Found {
        let checks = world.now_ms().is_multiple_of(CHECK_EVERY_MS);
        for (position, node) in world.running() {
            let directory = node.host().directory().borrow().clone();
            // At every tick: a node may take a leadership over, and crash a moment later.
            for operation in directory.open_operations() {
                let steps = operation.steps.iter().enumerate();
                let hand_over = steps.filter(|(_, step)| step.state() == StepState::Moving && !moves(step));
                let led = hand_over.filter(|(_, step)| is_led(world, step));
                self.led.extend(led.map(|(at, _)| (operation.operation_id, at)));
            }
            if checks {
                self.hindered_ms.extend(hindered(&node, &directory).map(|id| (id, world.now_ms())));
            }
            let is_new = || self.directories.get(&position).is_none_or(|known| !Arc::ptr_eq(known, &directory));
            if checks && directory.cluster.is_some() && is_new() {
                self.check(world, &directory)?;
                self.directories.insert(position, directory);
            }
        }
        Ok(())
    }

    /// At the end each shard has exactly the members in the directory.
    fn audit(&mut self, world: &World) -> Found {
        for (position, node) in world.running() {
            let directory = node.host().directory().borrow().clone();
            for (shard, here) in &directory.replicas {
                let id = node.info().node_id;
                if node.host().has_replica(*shard) != here.nodes.contains(&id) {
                    let name = position + 1;
                    return Err(format!(
                        "node-{name}, node {id}: its replica of {shard} does not match the directory: {here:?}"
                    ));
                }
                let status = node.host().status(*shard);
                let members: (BTreeSet<NodeId>, BTreeSet<NodeId>) =
                    (status.voters.into_iter().collect(), status.learners.into_iter().collect());
                if here.nodes.contains(&id) && members != members_on(&here.nodes) {
                    let (voters, learners) = members;
                    return Err(format!(
                        "{shard} has voters {voters:?} and learners {learners:?}, but the directory lists {here:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}
