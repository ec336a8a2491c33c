//! Automatic balancing in a model of a cluster, whose operations end at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    f64::consts::TAU,
    sync::Arc,
    time::Duration,
};

use andante_cluster::{
    NodeId, ShardId,
    directory::{Cluster, Directory, NodeInfo, Operation, OperationState, Replicas, StepState},
    placement::{
        Observation, PlanInput,
        balancer::{Balancer, Decision, Look, look_every},
        check::check,
        load::{Load, Loads},
        plan::{Goal, Step, plan},
    },
};
use proptest::prelude::*;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const PERIOD: Duration = Duration::from_secs(600);
const HOUR: Duration = Duration::from_secs(3_600);
const LEVEL: u32 = 5;

struct World {
    directory: Directory,
    seen: Observation,
    supported_level: u32,
    balancer: Balancer,
    now: Duration,
    /// The latest reason to wait.
    waits: Option<String>,
}

impl World {
    /// Nodes in the zones a, b and c by turns, with the placement that they get when they join.
    fn new(nodes: u64, shards: u32) -> Self {
        let node = |id: NodeId| (id, NodeInfo { zone: ["c", "a", "b"][id as usize % 3].into(), ..NodeInfo::default() });
        let cluster = Cluster {
            id: [1; 16],
            incarnation: 1,
            shards,
            feature_level: LEVEL,
            last_node_id: nodes,
            placement_generation: 1,
            last_operation_id: 0,
            balanced_node_id: nodes,
            replication_factor: 0,
        };
        let directory = Directory {
            cluster: Some(cluster),
            nodes: (1..=nodes).map(node).collect(),
            replicas: (0..shards).map(|shard| (ShardId(shard), Replicas::formed_on(1))).collect(),
            ..Directory::default()
        };
        let seen = Observation::default();
        let balancer = Balancer::default();
        let mut world = Self { directory, seen, supported_level: LEVEL, balancer, now: Duration::ZERO, waits: None };
        world.apply(Goal::Balance, &[]);
        world
    }

    fn assign(&mut self, shard: ShardId, to: Vec<NodeId>) {
        self.seen.leaders.insert(shard, to[0]);
        self.directory.replicas.insert(shard, Replicas { nodes: to.clone(), target: to, ..Replicas::default() });
        self.directory.cluster.as_mut().expect("is formed").placement_generation += 1;
    }

    fn observed(&self, work: &[u64]) -> PlanInput {
        PlanInput { loads: loads(work), ..self.seen.observed(&self.directory) }
    }

    /// Carries out an operator's plan, and returns its steps.
    fn apply(&mut self, goal: Goal, work: &[u64]) -> Vec<Step> {
        let steps = plan(&self.observed(work), goal).expect("can be planned");
        assert_eq!(check(&self.observed(work), goal, &steps), Ok(()));
        for step in &steps {
            self.assign(step.shard, step.to.clone());
        }
        steps
    }

    /// Lets time pass. `work` gives the work of each shard at a moment. Returns the operations that began.
    fn pass(&mut self, time: Duration, work: impl Fn(Duration) -> Vec<u64>) -> Vec<Operation> {
        let until = self.now + time;
        let mut begun = Vec::new();
        while self.now < until {
            self.now += look_every(PERIOD);
            self.seen.now_ms = self.now.as_millis() as u64;
            let directory = &self.directory;
            let seen = &self.seen;
            let loads = &loads(&work(self.now));
            let look =
                Look { at: self.now, period: PERIOD, directory, seen, loads, supported_level: self.supported_level };
            match self.balancer.look(&look) {
                Decision::Stay => self.waits = None,
                Decision::Wait(why) => self.waits = Some(why),
                Decision::Begin(command) => begun.push(self.finish(command.operation.expect("has an operation"))),
            }
        }
        begun
    }

    fn finish(&mut self, mut operation: Operation) -> Operation {
        for step in &mut operation.steps {
            self.assign(ShardId(step.shard), step.to_ids.clone());
            step.set_state(StepState::Done);
            step.ended_ms = self.seen.now_ms;
        }
        operation.set_state(OperationState::Done);
        self.directory.operations.insert(self.seen.now_ms, Arc::new(operation.clone()));
        operation
    }

    fn busiest(&self, work: &[u64]) -> u64 {
        let mut sums: BTreeMap<NodeId, u64> = BTreeMap::new();
        self.seen.leaders.values().zip(work).for_each(|(node, work)| *sums.entry(*node).or_default() += work);
        sums.into_values().max().unwrap_or(0)
    }

    /// The work of each shard, if the first shards of node 1 have `hot` and all others have `usual`.
    fn hot_on_first(&self, hot: &[u64], usual: u64) -> Vec<u64> {
        let mut hot = hot.iter().copied();
        let work = |node: &NodeId| if *node == 1 { hot.next().unwrap_or(usual) } else { usual };
        self.seen.leaders.values().map(work).collect()
    }

    fn zones_of_leaders(&self) -> BTreeSet<&str> {
        self.seen.leaders.values().map(|node| self.directory.nodes[node].zone.as_str()).collect()
    }
}

fn loads(work: &[u64]) -> Loads {
    (0..).map(ShardId).zip(work.iter().map(|work| Load { work_per_s: *work, bytes: 1 << 20 })).collect()
}

fn copies(operation: &Operation) -> usize {
    operation.steps.iter().flat_map(|step| step.to_ids.iter().filter(|node| !step.from_ids.contains(node))).count()
}

/// The least work that the busiest node can have with any choice of leaders, if that is below `best`.
fn least_possible(shards: &[(u64, Vec<NodeId>)], sums: &mut [u64], mut best: u64) -> u64 {
    let Some(((work, nodes), rest)) = shards.split_first() else { return sums.iter().copied().max().unwrap_or(0) };
    for node in nodes.iter().map(|node| *node as usize) {
        sums[node] += work;
        if sums.iter().all(|sum| *sum < best) {
            best = least_possible(rest, sums, best);
        }
        sums[node] -= work;
    }
    best
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn after_a_shift_to_one_node_the_busiest_leader_is_near_the_mean_or_as_good_as_possible(
        nodes in 3..=6_u64,
        usual in prop::collection::vec(50..1_000_u64, 8..=16),
        hot in prop::collection::vec(2_000..20_000_u64, 2..=5),
    ) {
        let mut world = World::new(nodes, usual.len() as u32);
        let work: Vec<u64> = world.hot_on_first(&hot, 0).into_iter().zip(usual).map(|(hot, usual)| hot + usual).collect();
        let replicas = world.directory.replicas.values().map(|here| here.target.clone());
        let mut shards: Vec<(u64, Vec<NodeId>)> = work.iter().copied().zip(replicas).collect();
        shards.sort_by_key(|(work, _)| std::cmp::Reverse(*work));

        let begun = world.pass(PERIOD + PERIOD / 10, |_| work.clone());
        let busiest = world.busiest(&work);
        let mean = work.iter().sum::<u64>() / nodes;
        if busiest > mean * 12 / 10 {
            // Less than 2 % is not worth a plan of its own.
            let least = least_possible(&shards, &mut [0; 7], busiest);
            prop_assert!(least == busiest || begun.is_empty() && 100 * least > 98 * busiest, "{busiest}, {least}");
        }
        let operator = world.apply(Goal::Balance, &work);
        prop_assert!(world.busiest(&work) <= busiest.max(mean * 11 / 10), "an operator's plan undoes it: {operator:?}");
    }
}

#[test]
fn a_large_cluster_ends_near_the_mean() {
    for (nodes, shards) in [(5, 64), (9, 64), (16, 256)] {
        let mut world = World::new(nodes, shards);
        let work = world.hot_on_first(&[3_000, 2_500, 2_500, 2_000, 2_000, 1_500], 400);
        assert_eq!(world.pass(PERIOD + PERIOD / 10, |_| work.clone()).len(), 1);
        assert!(world.busiest(&work) <= work.iter().sum::<u64>() / nodes * 12 / 10, "{nodes} nodes");
    }
}

/// A number from 0 to 1 that depends only on its arguments.
fn chance(seed: u64, parts: [u64; 3]) -> f64 {
    xxh3_64_with_seed(&parts.map(u64::to_le_bytes).concat(), seed) as f64 / u64::MAX as f64
}

/// The work with a daily cycle, with each measurement off by up to a half, and with bursts of two minutes.
fn noisy(seed: u64, work: &[u64], at: Duration) -> Vec<u64> {
    let cycle = 1.0 - 0.6 * (TAU * at.as_secs_f64() / 86_400.0).cos();
    let of_shard = |(shard, work): (u64, &u64)| {
        let burst = if chance(seed, [0, shard, at.as_secs() / 120]) < 0.005 { 5.0 } else { 1.0 };
        (*work as f64 * cycle * burst * (0.5 + chance(seed, [1, shard, at.as_secs()]))) as u64
    };
    (0..).zip(work).map(of_shard).collect()
}

/// Plays a day on which the first shards of node 1 are hot. One operation must relieve the node, and none may follow.
fn balances_once_in_a_day(nodes: u64, hot: &[u64], noise: Option<u64>) {
    let mut world = World::new(nodes, 16);
    let work = world.hot_on_first(hot, 500);
    let before = world.busiest(&work);
    let load = |at| noise.map_or_else(|| work.clone(), |seed| noisy(seed, &work, at));
    assert_eq!(world.pass(HOUR, load).len(), 1);
    assert!(world.busiest(&work) < before * 3 / 4);
    assert_eq!(world.pass(23 * HOUR, load), []);
}

#[test]
fn steady_load_moves_nothing_after_the_first_balance() {
    balances_once_in_a_day(3, &[4_000, 4_000, 3_000], None);
}

#[test]
fn noisy_load_moves_nothing_after_the_first_balance() {
    balances_once_in_a_day(3, &[4_000, 4_000, 3_000], Some(1));
}

/// No placement is even then, and several are nearly as good as the best.
#[test]
fn noisy_load_moves_nothing_again_if_a_few_shards_outweigh_all_others() {
    balances_once_in_a_day(5, &[9_000, 8_800, 8_600], Some(2));
}

#[test]
fn noise_alone_moves_nothing() {
    assert_eq!(World::new(4, 16).pass(24 * HOUR, |at| noisy(4, &[1_000; 16], at)), []);
}

#[test]
fn an_imbalance_must_last_and_then_only_leaderships_move() {
    let mut world = World::new(3, 6);
    let even = vec![1_000; 6];
    let uneven = world.hot_on_first(&[4_000, 4_000], 1_000);
    assert_eq!(world.pass(PERIOD, |_| even.clone()), []);
    assert_eq!(world.pass(PERIOD * 8 / 10, |_| uneven.clone()), []);
    assert_eq!(world.pass(PERIOD / 5, |_| even.clone()), []);
    assert_eq!(world.pass(PERIOD * 8 / 10, |_| uneven.clone()), []);
    let [begun] = &world.pass(PERIOD, |_| uneven.clone())[..] else { panic!("one operation begins") };
    assert_eq!((copies(begun), world.busiest(&uneven)), (0, 4_000));
    assert_eq!(
        begun.reason,
        "for 600 s, node 1 had a leader work of 8000 per second, against a mean of 4000. The busiest node will have 4000"
    );
}

#[test]
fn replicas_move_if_the_busy_shards_share_their_nodes() {
    let mut world = World::new(6, 12);
    for shard in 0..12 {
        let first = u64::from(shard / 6 * 3);
        world.assign(ShardId(shard), (0..3).map(|at| 1 + first + (u64::from(shard) + at) % 3).collect());
    }
    let work = [[3_000; 6], [100; 6]].concat();
    let [begun] = &world.pass(3 * PERIOD, |_| work.clone())[..] else { panic!("one operation begins") };
    assert!(copies(begun) >= 3 && world.busiest(&work) <= 3_100 * 12 / 10, "{begun:?}");
    let holds = |node| world.directory.replicas.values().filter(|here| here.target.contains(&node)).count();
    assert_eq!((1..=6).map(holds).collect::<Vec<_>>(), [6; 6]);
}

#[test]
fn a_leadership_does_not_soon_return_to_the_node_that_was_relieved_of_it() {
    let mut world = World::new(3, 6);
    // Only two nodes may lead, so a shard that moves again can only move back.
    world.seen.leader_zones = ["a".into(), "b".into()].into();
    for shard in 0..6 {
        world.assign(ShardId(shard), if shard < 3 { vec![1, 2, 3] } else { vec![2, 1, 3] });
    }
    let [first] = &world.pass(2 * PERIOD, |_| vec![5_000, 5_000, 0, 0, 0, 0])[..] else { panic!("one begins") };
    // Now the shard that has moved is one of two that make its new node too busy, and the local search picks it.
    let mut work = vec![0, 0, 0, 5_000, 0, 0];
    work[first.steps[0].shard as usize] = 5_000;
    assert_eq!(world.pass(4 * PERIOD, |_| work.clone()), []);
    assert_eq!(world.pass(3 * PERIOD, |_| work.clone()).len(), 1);
}

#[test]
fn the_balancer_waits_for_a_calm_cluster_and_then_for_a_whole_period() {
    type Disturbance = fn(&mut World);
    let table: [(&str, Disturbance); 7] = [
        ("node 2 does not answer", |world| world.seen.away = [(2, Duration::ZERO)].into()),
        ("the disk of node 3 is nearly full", |world| world.seen.full = [3].into()),
        ("node 3 is in maintenance", |world| world.seen.yielding = [3].into()),
        ("an upgrade is under way or held", |world| world.supported_level += 1),
        ("shard 0 is not led by its preferred leader", |world| world.seen.leaders.clear()),
        ("shard 0 is moving", |world| world.directory.replicas.values_mut().for_each(|here| here.former = vec![9])),
        ("operation 7 has not ended", |world| {
            let paused = Operation { operation_id: 7, state: OperationState::Paused.into(), ..Operation::default() };
            world.directory.operations.insert(7, Arc::new(paused));
        }),
    ];
    for (why, disturb) in table {
        let mut world = World::new(3, 6);
        let work = world.hot_on_first(&[4_000, 4_000], 1_000);
        assert_eq!(world.pass(PERIOD * 9 / 10, |_| work.clone()), [], "{why}");
        let calm = (world.directory.clone(), world.seen.clone(), LEVEL);
        disturb(&mut world);
        assert_eq!((world.pass(2 * PERIOD, |_| work.clone()), world.waits.as_deref()), (Vec::new(), Some(why)));
        (world.directory, world.seen, world.supported_level) = calm;
        assert_eq!(world.pass(PERIOD * 9 / 10, |_| work.clone()), [], "{why}");
        assert_eq!(world.pass(PERIOD / 5, |_| work.clone()).len(), 1, "{why}");
    }
}

#[test]
fn plans_and_the_balancer_keep_leaders_in_the_preferred_zones() {
    let preferring = |zones: &[&str]| {
        let mut world = World::new(6, 16);
        world.seen.leader_zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
        world
    };
    let mut world = preferring(&["a", "b"]);
    let [begun] = &world.pass(3 * PERIOD, |_| vec![0; 16])[..] else { panic!("one operation begins") };
    assert_eq!((begun.reason.as_str(), copies(begun)), ("for 600 s, leaders were outside the preferred zones", 0));
    let work = world.hot_on_first(&[5_000; 4], 100);
    assert_eq!(world.pass(3 * PERIOD, |_| work.clone()).len(), 1);
    assert!(world.busiest(&work) <= work.iter().sum::<u64>() / 4 * 12 / 10);
    assert_eq!(world.zones_of_leaders(), ["a", "b"].into());

    let mut world = preferring(&["a", "b"]);
    world.apply(Goal::Balance, &[]);
    let led = |node| world.seen.leaders.values().filter(|leader| **leader == node).count();
    assert_eq!([1, 2, 3, 4, 5, 6].map(led), [4, 4, 0, 4, 4, 0]);
    assert_eq!(world.apply(Goal::Balance, &[]), []);
    world.apply(Goal::Empty(1), &[]);
    assert_eq!(world.zones_of_leaders(), ["a", "b"].into());

    let mut world = preferring(&["c"]);
    world.apply(Goal::Balance, &[]);
    world.apply(Goal::Empty(3), &[]);
    assert_eq!(world.zones_of_leaders(), ["c"].into(), "the other node of the zone takes over with its new replicas");
    let from = world.directory.replicas[&ShardId(0)].target.clone();
    let away = [Step { shard: ShardId(0), to: from.iter().rev().copied().collect(), from, why: String::new() }];
    let refused = check(&world.observed(&[]), Goal::Balance, &away);
    assert_eq!(refused, Err("shard 0: its leader would leave the preferred zones".to_owned()));

    assert_eq!(preferring(&["gone"]).pass(2 * PERIOD, |_| vec![0; 16]), [], "a zone without nodes is ignored");
}

#[test]
fn a_node_that_is_back_without_replicas_gets_its_share() {
    let mut world = World::new(4, 8);
    world.apply(Goal::Empty(4), &[]);
    let [begun] = &world.pass(3 * PERIOD, |_| vec![0; 8])[..] else { panic!("one operation begins") };
    assert_eq!(begun.reason, "for 600 s, replicas or their bytes were spread unevenly over the nodes");
    assert_eq!(copies(begun), 4, "it shares zone a with node 1");
}
