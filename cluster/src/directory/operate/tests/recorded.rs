//! Replays the logs in `tests/logs`, which released programs have recorded. Nodes of different versions apply the same
//! log of the directory during an upgrade, so every later version must give the same replies and digests.
//!
//! If one of these tests fails, undo the change to the directory. Never record the log of a released level again.

use std::{collections::HashSet, fs, io::Write as _, mem::discriminant, path::Path};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{
    Record,
    directory::{OtherNode, SEVERAL_NODES},
    proto::{PutSetting, RaiseFeatureLevel, RaiseIncarnation, RemoveServeOnlyNode, UpdateNode},
};

/// The level up to which a new log upgrades its clusters.
const LEVEL: u32 = 8;
const SHARDS: u32 = 3;

/// A file of `tests/logs` is this message. The index 1 begins another cluster.
#[derive(Message)]
struct Log {
    #[prost(message, repeated, tag = "1")]
    steps: Vec<Applied>,
}

/// An encoded command, its reply, and the digest of the directory afterwards.
#[derive(PartialEq, Message)]
pub(super) struct Applied {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(bytes = "bytes", tag = "2")]
    command: Bytes,
    #[prost(message, required, tag = "3")]
    reply: DirectoryReply,
    #[prost(fixed64, tag = "4")]
    digest: u64,
}

impl Applied {
    /// Only the wording of a refusal may change between versions, so it is left out.
    pub(super) fn new(index: u64, command: Bytes, reply: Bytes, machine: &DirectoryMachine) -> Self {
        let mut reply = DirectoryReply::decode(reply).unwrap();
        if let Some(Reply::Refused(why)) = &mut reply.reply {
            why.clear();
        }
        Self { index, command, reply, digest: machine.digest() }
    }

    fn command(&self) -> Command {
        DirectoryCommand::decode(self.command.clone()).unwrap().command.unwrap()
    }
}

/// Applies a log to a directory that restarts from its stored records now and then.
fn replay(log: &Log) {
    let (mut machine, _) = DirectoryMachine::new();
    let mut store = BTreeMap::new();
    for step in &log.steps {
        if step.index == 1 {
            store.clear();
        }
        if step.index % 37 == 1 {
            machine.restore(&mut store.clone().into_iter().map(|(key, value)| Record { key, value })).unwrap();
        }
        let reply = machine.apply(step.index, &step.command);
        assert_eq!(&Applied::new(step.index, step.command.clone(), reply, &machine), step, "{:?}", step.command());
        for change in machine.take_changes() {
            match change.value {
                Some(value) => store.insert(change.key, value),
                None => store.remove(&change.key),
            };
        }
    }
}

/// Checks that every command has succeeded, every kind of operation has begun, and every kind of reply has come.
fn assert_complete(log: &Log) {
    let replies: HashSet<_> = log.steps.iter().flat_map(|step| &step.reply.reply).map(discriminant).collect();
    let mut commands = HashSet::new();
    let mut operations = BTreeSet::new();
    let mut has_several_nodes = false;
    for step in log.steps.iter().filter(|step| matches!(step.reply.reply, Some(Reply::Done(_)))) {
        commands.insert(discriminant(&step.command()));
        if let Command::BeginOperation(begin) = step.command() {
            let operation = begin.operation.unwrap();
            operations.insert(operation.kind);
            has_several_nodes |= !operation.others.is_empty();
        }
    }
    assert_eq!((replies.len(), commands.len()), (3, 16), "{commands:?}");
    assert_eq!(operations, (1..=OperationKind::Replicate as i32).collect());
    assert!(has_several_nodes, "no operation has emptied several nodes");
}

#[test]
fn recorded_logs_have_every_released_command_and_give_the_same_replies_and_digests() {
    let mut log = Log::default();
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/logs")).unwrap() {
        log.merge(&fs::read(file.unwrap().path()).unwrap()[..]).unwrap();
    }
    assert_complete(&log);
    replay(&log);
}

/// Also records the log of a new level, if `ANDANTE_RECORD_LOGS` names a file that does not exist yet.
#[test]
fn new_logs_give_the_same_results_after_restarts() {
    let mut log = Log::default();
    for nodes in 1..=7 {
        let mut rng = StdRng::seed_from_u64(nodes);
        let mut world = World::new(SHARDS, nodes);
        for feature_level in 2..=LEVEL {
            upgrade(&mut world, feature_level);
            (0..120).for_each(|_| step(&mut world, &mut rng));
        }
        log.steps.extend(world.log);
    }
    replay(&log);
    if let Some(path) = std::env::var_os("ANDANTE_RECORD_LOGS") {
        assert_complete(&log);
        fs::File::create_new(path).unwrap().write_all(&log.encode_to_vec()).unwrap();
    }
}

fn upgrade(world: &mut World, feature_level: u32) {
    for (&node_id, node) in world.now().members() {
        let zone = format!("zone-{}", node_id % 3);
        world.tell(Command::UpdateNode(UpdateNode { node_id, address: node.address.clone(), feature_level, zone }));
        world.tell(Command::RaiseFeatureLevel(RaiseFeatureLevel { feature_level }));
    }
}

/// Lets an operator, a node or the executor act once. Many of their commands are stale or wrong.
fn step(world: &mut World, rng: &mut StdRng) {
    let cluster = world.now().cluster.clone().unwrap();
    let node_id = rng.random_range(1..=cluster.last_node_id + 1);
    let joining = AddNode {
        address: format!("n:{}", rng.random_range(1..12)),
        feature_level: rng.random_range(3..=LEVEL),
        join_nonce: vec![rng.random_range(1..40); 16].into(),
        zone: String::new(),
    };
    let command = match rng.random_range(0..32) {
        0 => Command::AddNode(joining),
        1 => Command::AddServeOnlyNode(joining),
        2 => Command::RemoveServeOnlyNode(RemoveServeOnlyNode { node_id }),
        3 => Command::RaiseIncarnation(RaiseIncarnation { incarnation: 1 << rng.random_range(0..40) }),
        4..7 => {
            let name = "s".repeat([0, 1, 2, 100, 101][rng.random_range(0..5)]);
            let revision = world.now().settings.get(&name).map(|setting| setting.revision);
            let expected_revision = [None, Some(0), Some(1), revision][rng.random_range(0..4)];
            let value = rng.random_bool(0.8).then(|| vec![rng.random(); 3].into());
            Command::PutSetting(PutSetting { name, value, expected_revision })
        }
        7..9 => world.log[world.log.len().saturating_sub(rng.random_range(1..9))].command(),
        9..11 => Command::ChangeOperation(ChangeOperation {
            operation_id: cluster.last_operation_id,
            state: rng.random_range(0..5),
            cancel_shard: rng.random_bool(0.3).then(|| rng.random_range(0..=SHARDS)),
            moves_at_once: rng.random_bool(0.3).then(|| rng.random_range(0..3)),
            now_ms: world.index,
            ..Default::default()
        }),
        11..19 => begin(world, node_id, rng),
        19..24 => return (0..SHARDS).filter(|_| rng.random_bool(0.7)).for_each(|shard| world.arrive(shard)),
        _ => {
            let taken = Duration::from_millis(if rng.random_bool(0.2) { TIMEOUT_MS } else { 0 });
            for _ in 0..4 {
                let Some(command) = execute::next(&world.now(), &world.seen(taken)) else { break };
                world.tell(command);
            }
            return;
        }
    };
    world.tell(command);
}

fn begin(world: &World, node_id: NodeId, rng: &mut StdRng) -> Command {
    use OperationKind::{Decommission, Drain, Heal, Move, Rebalance, Replace, Replicate, Transfer};
    let kind = OperationKind::try_from(rng.random_range(1..=Replicate as i32)).unwrap();
    let shard = ShardId(rng.random_range(0..SHARDS));
    let goal = match kind {
        Rebalance => Some(Goal::Balance),
        Move => Some(Goal::Move { shard, from: world.replicas(shard.0).target[0], to: node_id }),
        Transfer => Some(Goal::Lead { shard, node: node_id }),
        Drain | Decommission | Replace | Heal => Some(Goal::Empty(node_id)),
        _ => None,
    };
    let cluster = world.now().cluster.clone().unwrap();
    let mut others = Vec::new();
    if cluster.feature_level >= SEVERAL_NODES && rng.random_bool(0.5) {
        others.push(rng.random_range(1..=cluster.last_node_id + 1));
    }
    let observed = world.seen(Duration::ZERO).observed(&world.now()).with_leaving(&others);
    let mut steps = goal.and_then(|goal| plan(&observed, goal).ok()).unwrap_or_default();
    // The executor extends an operation whose plan falls short.
    steps.truncate(rng.random_range(1..6));
    let operation = Operation {
        kind: kind.into(),
        node_id: if matches!(kind, Rebalance | Move | Transfer | Replicate) { 0 } else { node_id },
        others: others.into_iter().map(|node_id| OtherNode { node_id, former_cordon: None }).collect(),
        owner: "ops".into(),
        request_id: rng.random_range(0..200).to_string(),
        begun_ms: world.index,
        until_ms: world.index + 30,
        steps: steps.into_iter().map(OperationStep::from).collect(),
        moves_at_once: 2,
        step_timeout_ms: TIMEOUT_MS,
        replication_factor: if kind == Replicate { rng.random_range(3..=5) } else { 0 },
        ..Default::default()
    };
    Command::BeginOperation(BeginOperation { operation: Some(operation), placement_generation: world.generation() })
}
