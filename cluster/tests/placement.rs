//! Guarantees of plans for replicas and leaders, for any initial placement.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    time::Duration,
};

use andante_cluster::{
    NodeId, ShardId,
    directory::{Directory, NodeInfo, Operation, OperationKind, OperationState, OperationStep, Replicas, StepState},
    placement::{
        Observation, Place, PlanInput, Progress, REPLICATION,
        automatic::{FILLS_AT_ONCE, next_steps, turn_back},
        check::{check, check_change},
        execute,
        load::Load,
        membership::{self, Electorate, Group, Members},
        plan::{Goal, Step, plan},
    },
};
use proptest::prelude::*;

/// Nodes and where shards are; moves arrive one by one.
#[derive(Debug, Clone)]
struct Cluster {
    nodes: BTreeSet<NodeId>,
    replicas: BTreeMap<ShardId, Replicas>,
    /// Whether the newer of two replicas is a standby.
    has_standbys: bool,
    /// Replicas copied.
    copied: usize,
    /// Changes of a preferred leader without a move.
    passed_on: usize,
}

impl Cluster {
    fn new(shards: u32, has_standbys: bool) -> Self {
        let here = Replicas::formed_on(1);
        let replicas = (0..shards).map(|shard| (ShardId(shard), here.clone())).collect();
        Self { nodes: BTreeSet::from([1]), replicas, has_standbys, copied: 0, passed_on: 0 }
    }

    fn add_nodes(&mut self, count: u64) {
        let last = self.nodes.last().copied().unwrap_or(0);
        self.nodes.extend(last + 1..=last + count);
    }

    fn observed(&self) -> PlanInput {
        let nodes = self.nodes.iter().map(|node| (*node, Place::open())).collect();
        let replicas = self.replicas.clone();
        let has_standbys = self.has_standbys;
        PlanInput { nodes, replicas, has_standbys, ..PlanInput::default() }
    }

    fn plan(&self) -> Vec<Step> {
        next_steps(&self.observed(), Goal::Balance)
    }

    /// Takes as many of the next steps as a rebalance does; false: there are none.
    fn step(&mut self) -> bool {
        let observed = self.observed();
        let free = FILLS_AT_ONCE as usize - self.arriving().count();
        let plan: Vec<Step> = self.plan().into_iter().take(free).collect();
        for Step { shard, from, to, why } in &plan {
            assert_eq!(check_change(&observed, &observed.replicas[shard], to), Ok(()), "{shard}: {why}");
            let replicas = self.replicas.get_mut(shard).expect("a known shard");
            assert!(replicas.settled() && replicas.target == *from, "{shard} is on its way: {why}");
            assert!(to.len() >= REPLICATION.min(self.nodes.len()), "{to:?}");
            let added = to.iter().filter(|node| !from.contains(node)).count();
            self.copied += added;
            self.passed_on += usize::from(added == 0);
            replicas.target.clone_from(to);
        }
        !plan.is_empty()
    }

    fn arriving(&self) -> impl Iterator<Item = (ShardId, Vec<NodeId>)> {
        self.replicas.iter().filter(|(_, replicas)| !replicas.settled()).map(|(shard, replicas)| {
            (*shard, replicas.target.iter().filter(|node| !replicas.nodes.contains(node)).copied().collect())
        })
    }

    /// One of the shards in transit arrives. The caller chooses which one.
    fn arrive(&mut self, choice: usize) {
        let arriving: Vec<ShardId> = self.arriving().map(|(shard, _)| shard).collect();
        if let Some(shard) = arriving.get(choice % arriving.len().max(1)) {
            let replicas = self.replicas.get_mut(shard).expect("a known shard");
            replicas.nodes.clone_from(&replicas.target);
            replicas.nodes.sort_unstable();
        }
    }

    /// Everything arrives, in some order, until there is nothing left to plan.
    fn settle(&mut self, choices: &[usize]) {
        let mut choices = choices.iter().cycle();
        let bound = 10 * (self.replicas.len() + 1) * self.nodes.len();
        for _ in 0..bound {
            let stepped = self.step();
            if !stepped && self.arriving().next().is_none() {
                return;
            }
            self.arrive(*choices.next().expect("cycles"));
        }
        panic!("no end after {bound} steps");
    }

    fn count(&self, nodes_of: impl Fn(&Replicas) -> &[NodeId]) -> BTreeMap<NodeId, usize> {
        let mut count: BTreeMap<NodeId, usize> = self.nodes.iter().map(|node| (*node, 0)).collect();
        for node in self.replicas.values().flat_map(nodes_of) {
            *count.get_mut(node).expect("a known node") += 1;
        }
        count
    }

    fn assert_level(&self) {
        let led = self.count(|replicas| &replicas.target[..1]);
        let mut counts = vec![("replicas", self.count(|replicas| &replicas.target))];
        if self.has_standbys && self.nodes.len() == 2 {
            assert_eq!(led[&1], self.replicas.len(), "the cluster goes on without the second node");
        } else {
            counts.push(("preferred leaders", led));
        }
        for (what, count) in counts {
            let most = count.values().max();
            let fewest = count.values().min();
            assert!(most <= fewest.map(|fewest| fewest + 1).as_ref(), "{what}: {count:?}");
        }
        let replication = REPLICATION.min(self.nodes.len());
        assert!(self.replicas.values().all(|replicas| replicas.settled() && replicas.target.len() == replication));
        assert!(self.plan().is_empty(), "nothing left to do");
    }

    /// The fewest replicas that have to be copied to give each shard its number and balance the nodes.
    fn fewest_copies(&self) -> usize {
        let replication = REPLICATION.min(self.nodes.len());
        let missing: usize = self.replicas.values().map(|replicas| replication - replicas.target.len()).sum();
        let total = self.replicas.len() * replication;
        let nodes = self.nodes.len();
        let mut loads: Vec<usize> = self.count(|replicas| &replicas.target).into_values().collect();
        loads.sort_unstable_by(|a, b| b.cmp(a));
        let shares = (0..nodes).map(|at| total / nodes + usize::from(at < total % nodes));
        let short: usize = loads.iter().zip(shares).map(|(load, share)| share.saturating_sub(*load)).sum();
        missing.max(short)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..Default::default() })]

    #[test]
    fn shards_spread_over_nodes_as_they_come(
        shards in 1..=32u32,
        has_standbys in any::<bool>(),
        arrivals in prop::collection::vec((1..4u64, 0..200usize), 1..4),
        choices in prop::collection::vec(any::<usize>(), 1..40),
    ) {
        let mut cluster = Cluster::new(shards, has_standbys);
        for (nodes, moves_before_the_next) in arrivals {
            cluster.add_nodes(nodes);
            for at in 0..moves_before_the_next {
                cluster.step();
                cluster.arrive(choices[at % choices.len()]);
            }
        }
        cluster.settle(&choices);
        cluster.assert_level();
    }

    #[test]
    fn no_more_is_copied_than_has_to_be_and_leaders_are_passed_on_once(
        shards in 1..=48u32,
        first in 0..4u64,
        then in 1..5u64,
        choices in prop::collection::vec(any::<usize>(), 1..40),
    ) {
        let mut cluster = Cluster::new(shards, false);
        for nodes in [first, then] {
            cluster.add_nodes(nodes);
            let fewest = cluster.fewest_copies();
            (cluster.copied, cluster.passed_on) = (0, 0);
            cluster.settle(&choices);
            cluster.assert_level();
            prop_assert_eq!(cluster.copied, fewest);
            prop_assert!(cluster.passed_on <= shards as usize);
        }
    }

    #[test]
    fn the_members_of_a_group_arrive_from_wherever_they_are(
        voters in prop::collection::btree_set(1..7u64, 1..4),
        next_voters in prop::option::of(prop::collection::btree_set(1..7u64, 1..4)),
        learners in prop::collection::btree_set(1..7u64, 0..3),
        target in prop::collection::btree_set(1..7u64, 1..4),
        leader in any::<prop::sample::Index>(),
        has_standbys in any::<bool>(),
    ) {
        let voter_sets: Vec<BTreeSet<NodeId>> = std::iter::once(voters.clone()).chain(next_voters).collect();
        let all: BTreeSet<NodeId> = voter_sets.iter().flatten().copied().collect();
        let leader = *leader.get(&all.iter().copied().collect::<Vec<_>>());
        let learners = learners.difference(&all).copied().collect();
        let near = Progress { matched: Some(5), last_reply_ago: Some(Duration::ZERO) };
        let progress = (1..7).map(|node| (node, near)).collect();
        let mut group = Group { leader, voter_sets, learners, configured_at: 5, committed: true, last_log: 5, progress };
        let wanted = Members::of_shard(&target.into_iter().collect::<Vec<_>>(), has_standbys);
        let mut steps = 0;
        loop {
            let step = membership::next(&group, &wanted);
            if step == membership::Step::Done {
                break;
            }
            if let membership::Step::ChangeVoters(voters) = &step {
                let fewest = group.voter_sets[0].len().min(wanted.voters.len());
                prop_assert!(voters.len() >= fewest, "{step:?} of {group:?}");
            }
            obey(&mut group, step, !wanted.learners.is_empty());
            steps += 1;
            prop_assert!(steps <= 8, "{group:?}");
        }
        prop_assert_eq!(&group.voter_sets, std::slice::from_ref(&wanted.voters));
        prop_assert!(group.learners == wanted.learners && wanted.voters.contains(&group.leader));
    }

    #[test]
    fn the_directory_survives_as_many_failures_as_before_whoever_is_away(
        nodes in 1..9u64,
        voters in prop::collection::btree_set(1..9u64, 1..=5),
        away in prop::collection::btree_set(1..9u64, 0..5),
        gone in prop::collection::btree_set(1..9u64, 0..5),
        leader in any::<prop::sample::Index>(),
    ) {
        let nodes: BTreeSet<NodeId> = (1..=nodes).collect();
        let voters: BTreeSet<NodeId> = voters.intersection(&nodes).copied().collect();
        let answers = |node: &&NodeId| !away.contains(*node);
        // The voters that may still fail while there is a majority; below 0 there is none.
        let survives = |voters: &BTreeSet<NodeId>| {
            voters.iter().filter(answers).count() as isize - (voters.len() / 2 + 1) as isize
        };
        prop_assume!(survives(&voters) >= 0);
        let leader = *leader.get(&voters.iter().filter(answers).copied().collect::<Vec<_>>());
        let near = Progress { matched: Some(5), last_reply_ago: Some(Duration::ZERO) };
        let mut group = Group {
            leader,
            voter_sets: vec![voters.clone()],
            learners: nodes.difference(&voters).copied().collect(),
            configured_at: 5,
            committed: true,
            last_log: 5,
            progress: nodes.iter().filter(answers).map(|node| (*node, near)).collect(),
        };
        let gone = gone.intersection(&away).copied().collect();
        let electorate = Electorate { nodes, gone, ..Electorate::default() };
        for steps in 0.. {
            prop_assert!(steps <= 8, "{group:?}");
            let step = membership::next(&group, &Members::of_directory(&group, &electorate));
            if step == membership::Step::Done {
                break;
            }
            obey(&mut group, step, true);
            prop_assert!(group.voter_sets.iter().all(|voters| survives(voters) >= 0), "{group:?}");
        }
        prop_assert!(survives(&group.voter_sets[0]) >= survives(&voters), "{voters:?} became {group:?}");
    }

    #[test]
    fn a_cluster_shrinks_to_its_last_node_in_any_order(
        shards in 1..=16u32,
        order in Just((1..=3u64).collect::<Vec<_>>()).prop_shuffle(),
        choices in prop::collection::vec(any::<usize>(), 1..40),
    ) {
        let mut cluster = Cluster::new(shards, true);
        cluster.add_nodes(2);
        cluster.settle(&choices);
        let [first, second, last] = order[..] else { panic!("three nodes") };
        for node in [first, second] {
            let observed = cluster.observed();
            prop_assert!(plan(&observed, Goal::Empty(node)).is_err(), "a drain keeps all replicas");
            let steps = plan(&observed, Goal::Remove(node)).expect("there is a way");
            prop_assert_eq!(check(&observed, Goal::Remove(node), &steps), Ok(()));
            prop_assert_eq!(copies(&steps), 0, "the others have everything");
            cluster.replicas = after(&observed, &steps).replicas;
            cluster.nodes.remove(&node);
            let older = cluster.nodes.first().copied();
            prop_assert!(cluster.replicas.values().all(|here| here.target.first().copied() == older));
            prop_assert_eq!(cluster.plan(), Vec::new(), "it is balanced");
        }
        let why = plan(&cluster.observed(), Goal::Remove(last)).expect_err("it is the last one");
        prop_assert!(why.contains("there are no other nodes"), "{}", why);
    }
}

/// Some loads are nothing, some are far above the others.
fn some_load() -> impl Strategy<Value = Load> {
    let some = || prop_oneof![Just(0), 0..2_000u64, 0..50_000u64];
    (some(), some(), some())
        .prop_map(|(tasks_per_s, writes_per_s, mb)| Load { work_per_s: tasks_per_s + writes_per_s, bytes: mb << 20 })
}

/// Shards on some of a few nodes in some zones. Some nodes accept no replicas, and one may be down.
fn some_cluster() -> impl Strategy<Value = PlanInput> {
    let node = (0..4u32, prop::bool::weighted(0.8));
    let nodes = prop::collection::vec(node, 3..9);
    let shard = (prop::collection::vec(any::<prop::sample::Index>(), 3), some_load());
    (nodes, 0..18_u64, prop::collection::vec(shard, 1..20)).prop_map(|(nodes, away, shards)| {
        let loads = (0..).map(ShardId).zip(shards.iter().map(|(_, load)| *load)).collect();
        let zone = |zone: u32| if zone == 0 { String::new() } else { format!("zone-{zone}") };
        let place = |(at, takes): (u32, bool)| Place { zone: zone(at), takes, ..Place::open() };
        let mut nodes: BTreeMap<NodeId, Place> = (1..).zip(nodes.into_iter().map(place)).collect();
        if let Some(away) = nodes.get_mut(&away) {
            (away.takes, away.leads) = (false, false);
        }
        let replicas = shards.into_iter().map(|(choices, _)| {
            let mut free: Vec<NodeId> = nodes.keys().copied().collect();
            let target: Vec<NodeId> = choices.iter().map(|choice| free.remove(choice.index(free.len()))).collect();
            Replicas { nodes: target.clone(), target, ..Replicas::default() }
        });
        let replicas = (0..).map(ShardId).zip(replicas).collect();
        PlanInput { nodes, replicas, loads, has_standbys: false, replication_factor: 0 }
    })
}

/// What a plan leads to.
fn after(observed: &PlanInput, steps: &[Step]) -> PlanInput {
    let mut observed = observed.clone();
    for step in steps {
        let here = observed.replicas.get_mut(&step.shard).expect("a known shard");
        (here.nodes, here.target) = (step.to.clone(), step.to.clone());
    }
    observed
}

fn copies(steps: &[Step]) -> usize {
    steps.iter().map(|step| step.added().count()).sum()
}

/// Replicas that share a zone with another one of their shard.
fn crowded(observed: &PlanInput) -> usize {
    let zone = |node: &NodeId| Some(&observed.nodes[node].zone).filter(|zone| !zone.is_empty());
    let of = |here: &Replicas| {
        let zones: Vec<_> = here.target.iter().filter_map(zone).collect();
        zones.len() - zones.iter().collect::<BTreeSet<_>>().len()
    };
    observed.replicas.values().map(of).sum()
}

proptest! {
    #[test]
    fn a_plan_that_was_carried_out_leaves_nothing_to_plan(observed in some_cluster()) {
        let steps = plan(&observed, Goal::Balance).expect("there is always a way");
        prop_assert_eq!(check(&observed, Goal::Balance, &steps), Ok(()));
        let levelled = after(&observed, &steps);
        prop_assert_eq!(plan(&levelled, Goal::Balance), Ok(Vec::new()));
        prop_assert!(crowded(&levelled) <= crowded(&observed));
        // Beside counts alone, loads make nothing worse.
        let by_count = plan(&PlanInput { loads: BTreeMap::new(), ..observed.clone() }, Goal::Balance).expect("a way");
        let by_count = after(&observed, &by_count);
        prop_assert!(most(&levelled).1 <= most(&by_count).1, "bytes");
        let zones: BTreeSet<&str> = observed.nodes.values().map(|node| node.zone.as_str()).collect();
        if observed.nodes.values().all(|node| node.takes && !node.zone.is_empty()) && zones.len() >= REPLICATION {
            prop_assert_eq!(crowded(&levelled), 0, "there is a zone for each replica");
        }
    }

    #[test]
    fn levelling_copies_no_more_than_has_to_be(observed in some_cluster()) {
        // Here only the number of replicas on each node counts.
        let nodes = observed.nodes.keys().map(|node| (*node, Place::open())).collect();
        let observed = PlanInput { nodes, loads: BTreeMap::new(), ..observed };
        let steps = plan(&observed, Goal::Balance).expect("there is always a way");
        let nodes = observed.nodes.keys().copied().collect();
        let cluster = Cluster { nodes, replicas: observed.replicas, has_standbys: false, copied: 0, passed_on: 0 };
        prop_assert_eq!(copies(&steps), cluster.fewest_copies());
    }

    #[test]
    fn what_happens_by_itself_is_judged_to_be_right(
        observed in some_cluster(),
        most in 1..=3usize,
        levels in any::<bool>(),
        gone in prop::collection::btree_set(1..9u64, 0..3),
    ) {
        let mut observed = observed;
        for here in observed.replicas.values_mut() {
            here.nodes.truncate(most);
            here.target.truncate(most);
        }
        let mut replicas = observed.replicas.clone();
        for Step { shard, to, why, .. } in next_steps(&observed, if levels { Goal::Balance } else { Goal::Replicate }) {
            prop_assert_eq!(check_change(&observed, &replicas[&shard], &to), Ok(()), "{}", why);
            prop_assert!(levels || to.len() > replicas[&shard].target.len(), "nothing else moves: {to:?}");
            replicas.get_mut(&shard).expect("a known shard").target = to;
        }
        // Some nodes go away while shards are on their way to them.
        let directory = Directory { replicas: replicas.clone(), ..Directory::default() };
        let mut observed = PlanInput { replicas, ..observed };
        for (_, place) in observed.nodes.iter_mut().filter(|(node, _)| gone.contains(node)) {
            (place.takes, place.leads) = (false, false);
        }
        for Step { shard, to, why, .. } in turn_back(&directory, &gone) {
            prop_assert_eq!(check_change(&observed, &observed.replicas[&shard], &to), Ok(()), "{}", why);
        }
    }

    #[test]
    fn emptying_a_node_copies_what_it_has_and_no_more(observed in some_cluster(), node in any::<prop::sample::Index>()) {
        let node = 1 + node.index(observed.nodes.len()) as NodeId;
        let held = observed.replicas.values().filter(|here| here.target.contains(&node)).count();
        match plan(&observed, Goal::Empty(node)) {
            Ok(steps) => {
                prop_assert_eq!(check(&observed, Goal::Empty(node), &steps), Ok(()));
                prop_assert_eq!(copies(&steps), held);
                prop_assert_eq!(plan(&after(&observed, &steps), Goal::Empty(node)), Ok(Vec::new()));
            }
            Err(why) => {
                let has_room = |here: &Replicas| {
                    observed.nodes.iter().any(|(other, place)| place.takes && *other != node && !here.target.contains(other))
                };
                let stuck = observed.replicas.values().any(|here| here.target.contains(&node) && !has_room(here));
                prop_assert!(stuck, "{why}");
            }
        }
    }
}

/// Does what consensus does, where former voters become learners or not.
fn obey(group: &mut Group, step: membership::Step, keeps_removed_voters: bool) {
    use membership::Step::*;
    match step {
        FinishJoint => {
            let gone = group.voter_sets.remove(0);
            assert!(!gone.is_empty());
            if keeps_removed_voters {
                group.learners.extend(gone.difference(&group.voter_sets[0]));
            }
            // A leader that has changed itself away is followed by one of the voters.
            if !group.voter_sets[0].contains(&group.leader) {
                group.leader = *group.voter_sets[0].first().expect("voters");
            }
        }
        AddLearners(nodes) => group.learners.extend(nodes),
        ChangeVoters(voters) => {
            let members = group.voter_sets[0].union(&group.learners).copied().collect::<BTreeSet<_>>();
            assert!(voters.is_subset(&members), "only members vote");
            assert!(voters.contains(&group.leader), "the leader goes last");
            group.learners.retain(|node| !voters.contains(node));
            group.voter_sets.push(voters);
        }
        HandOver(node) => {
            assert!(group.voter_sets[0].contains(&node));
            group.leader = node;
        }
        RemoveLearners(nodes) => group.learners.retain(|node| !nodes.contains(node)),
        Done | Commit | CatchUp(_) | Successor(_) => panic!("nothing to wait for: {step:?} of {group:?}"),
    }
}

#[test]
fn the_largest_cluster_of_shards_spreads_too() {
    let mut cluster = Cluster::new(256, true);
    for nodes in [2, 2, 60] {
        cluster.add_nodes(nodes);
        while cluster.step() {
            while cluster.arriving().next().is_some() {
                cluster.arrive(0);
            }
        }
        cluster.assert_level();
    }
}

#[test]
fn a_plan_is_wrong_if_somebody_leads_who_can_not_or_a_zone_gets_more_replicas() {
    let place = |zone: &str, leads| Place { zone: zone.into(), takes: leads, leads, ..Place::open() };
    let nodes = [(1, place("a", true)), (2, place("b", true)), (3, place("c", false)), (4, place("b", true))].into();
    let target = vec![1, 2, 3];
    let here = Replicas { nodes: target.clone(), target: target.clone(), ..Replicas::default() };
    let observed = PlanInput { nodes, replicas: [(ShardId(0), here)].into(), ..PlanInput::default() };
    let table: [(Goal, [NodeId; 3], Result<(), &str>); 4] = [
        (Goal::Balance, [2, 1, 3], Ok(())),
        (Goal::Balance, [3, 1, 2], Err("step 0, shard 0: node 3 can't lead the shard")),
        (Goal::Balance, [1, 2, 4], Err("shard 0: nodes [1, 2, 4] would put more replicas in one zone than before")),
        (Goal::Empty(3), [1, 2, 4], Ok(())),
    ];
    for (goal, to, expected) in table {
        let step = Step { shard: ShardId(0), from: target.clone(), to: to.to_vec(), why: String::new() };
        assert_eq!(check(&observed, goal, &[step]), expected.map_err(str::to_owned), "{goal:?} {to:?}");
    }
}

#[test]
fn no_shard_is_wanted_where_it_can_not_be() {
    let closed = Place { takes: false, ..Place::open() };
    let nodes = [(1, Place::open()), (2, Place::open()), (3, closed.clone()), (4, closed), (5, Place::open())].into();
    let here = Replicas { nodes: vec![1, 2, 3], target: vec![1, 2, 3], ..Replicas::default() };
    let observed = PlanInput { nodes, ..PlanInput::default() };
    let table: [(&[NodeId], Result<(), &str>); 7] = [
        (&[2, 3, 5], Ok(())),
        (&[3, 1, 2], Ok(())),
        (&[1, 2, 4], Err("node 4 accepts no new replicas")),
        (&[1, 2, 6], Err("there is no node 6")),
        (&[1, 2], Err("the shard needs 3 replicas, but the new nodes are [1, 2]")),
        (&[1, 2, 2], Err("the new nodes [1, 2, 2] include one node twice")),
        (&[1, 2, 3], Err("the shard is already assigned to nodes [1, 2, 3]")),
    ];
    for (to, expected) in table {
        assert_eq!(check_change(&observed, &here, to), expected.map_err(str::to_owned), "{to:?}");
    }
}

#[test]
fn a_shard_that_has_lost_all_its_nodes_does_not_keep_the_others_from_being_rebuilt() {
    let place = |node| Place { takes: node > 3, leads: node > 3, ..Place::open() };
    let here = |nodes: [NodeId; 3]| Replicas { nodes: nodes.to_vec(), target: nodes.to_vec(), ..Replicas::default() };
    let observed = PlanInput {
        nodes: (1..=7).map(|node| (node, place(node))).collect(),
        replicas: [(ShardId(0), here([1, 2, 3])), (ShardId(1), here([1, 4, 5]))].into(),
        ..PlanInput::default()
    };
    let steps = plan(&observed, Goal::Empty(1)).expect("there is a way");
    assert_eq!(check(&observed, Goal::Empty(1), &steps), Ok(()));
}

#[test]
fn a_new_node_gets_its_share_from_shards_that_can_move() {
    let place = |node| Place { takes: !(4..6).contains(&node), leads: !(4..6).contains(&node), ..Place::open() };
    let here = |nodes: [NodeId; 3]| Replicas { nodes: nodes.to_vec(), target: nodes.to_vec(), ..Replicas::default() };
    let all = [[4, 5, 1], [4, 5, 2], [4, 5, 3], [1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 2, 4], [2, 3, 5]];
    let observed = PlanInput {
        nodes: (1..=6).map(|node| (node, place(node))).collect(),
        replicas: (0..).map(ShardId).zip(all.map(here)).collect(),
        ..PlanInput::default()
    };
    let steps = next_steps(&observed, Goal::Balance);
    let moved: Vec<u32> = steps.iter().map(|step| step.shard.0).collect();
    assert!(moved.iter().all(|shard| *shard >= 3), "{moved:?} can't all move: the first three have one node of three");
    assert_eq!(steps.iter().filter(|step| step.to.contains(&6)).count(), 4, "{steps:?}");
    assert!(plan(&observed, Goal::Balance).expect("there is a way").iter().all(|step| step.shard.0 >= 3));
}

/// The load of the busiest node, and the data of the fullest one.
fn most(observed: &PlanInput) -> (u64, u64) {
    let mut has: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for (shard, here) in &observed.replicas {
        let load = observed.loads[shard];
        has.entry(here.target[0]).or_default().0 += load.work_per_s;
        here.target.iter().for_each(|node| has.entry(*node).or_default().1 += load.bytes);
    }
    (has.values().map(|has| has.0).max().unwrap_or(0), has.values().map(|has| has.1).max().unwrap_or(0))
}

#[test]
fn who_has_much_more_to_keep_than_others_exchanges_shards_with_them() {
    const GIB: u64 = 1 << 30;
    let on = |target: [NodeId; 3]| Replicas { nodes: target.into(), target: target.into(), ..Replicas::default() };
    let shards = [(on([1, 2, 3]), GIB), (on([2, 3, 1]), GIB), (on([4, 5, 6]), 0), (on([5, 6, 4]), 0)];
    let observed = PlanInput {
        nodes: (1..=6).map(|node| (node, Place::open())).collect(),
        loads: (0..)
            .map(ShardId)
            .zip(shards.iter().map(|(_, bytes)| Load { bytes: *bytes, ..Load::default() }))
            .collect(),
        replicas: (0..).map(ShardId).zip(shards.into_iter().map(|(here, _)| here)).collect(),
        has_standbys: true,
        replication_factor: 0,
    };
    assert_eq!(most(&observed).1, 2 * GIB);
    let steps = plan(&observed, Goal::Balance).expect("there is always a way");
    assert_eq!(check(&observed, Goal::Balance, &steps), Ok(()));
    let levelled = after(&observed, &steps);
    assert_eq!(most(&levelled).1, GIB, "{steps:?}");
    let copies = |node| levelled.replicas.values().filter(|here| here.target.contains(&node)).count();
    assert_eq!((1..=6).map(copies).collect::<Vec<_>>(), [2; 6], "as many shards each as before");
}

#[test]
fn who_has_much_more_to_do_than_others_exchanges_shards_with_them() {
    let nodes: BTreeMap<NodeId, Place> = (1..=3).map(|node| (node, Place::open())).collect();
    let led_by = |first: NodeId| {
        let target: Vec<NodeId> = (0..3).map(|at| 1 + (first - 1 + at) % 3).collect();
        Replicas { nodes: target.clone(), target, ..Replicas::default() }
    };
    let replicas: BTreeMap<ShardId, Replicas> = (0..6).map(|at| (ShardId(at), led_by(1 + u64::from(at) / 2))).collect();
    let with = |calls: [u64; 6]| {
        let load = |work_per_s: u64| Load { work_per_s, bytes: 0 };
        let loads = (0..).map(ShardId).zip(calls.map(load)).collect();
        PlanInput { nodes: nodes.clone(), replicas: replicas.clone(), loads, has_standbys: true, replication_factor: 0 }
    };
    let level = |calls| plan(&with(calls), Goal::Balance).expect("there is always a way");
    assert_eq!(level([900, 0, 0, 0, 0, 0]), [], "not worth a change");
    assert_eq!(level([70, 70, 0, 0, 0, 0]), [], "not worth a change");
    assert_eq!(level([9_000, 0, 0, 0, 0, 0]), [], "nobody can be helped");
    assert_eq!(level([5_500, 4_500, 4_000, 5_000, 4_000, 4_000]), [], "level enough");
    let steps = level([9_000, 8_000, 1_000, 1_000, 500, 500]);
    assert!(steps.len() == 1 && steps.iter().all(|step| step.why == "balances load"), "{steps:?}");
    assert_eq!(copies(&steps), 0);
    let observed = with([9_000, 8_000, 1_000, 1_000, 500, 500]);
    assert_eq!((most(&observed).0, most(&after(&observed, &steps)).0), (17_000, 9_000));
}

#[test]
fn a_node_whose_disk_is_nearly_full_gets_nothing_and_is_named() {
    let here = Replicas { nodes: vec![1, 2, 3], target: vec![1, 2, 3], ..Replicas::default() };
    let directory = Directory {
        nodes: (1..=5).map(|node| (node, NodeInfo::default())).collect(),
        replicas: [(ShardId(0), here)].into(),
        ..Directory::default()
    };
    let observed = PlanInput::of(&directory, 0, &BTreeSet::new(), &[4].into());
    let steps = plan(&observed, Goal::Empty(3)).expect("node 5 has room");
    assert_eq!(steps.iter().flat_map(Step::added).collect::<Vec<_>>(), [5]);
    let there = plan(&observed, Goal::Move { shard: ShardId(0), from: 3, to: 4 });
    assert_eq!(there, Err("node 4 has hardly any disk space left".to_owned()));
}

#[test]
fn what_is_on_its_way_to_a_node_that_is_gone_stays_where_it_is() {
    let here = |nodes: &[NodeId], target: &[NodeId]| Replicas {
        nodes: nodes.to_vec(),
        target: target.to_vec(),
        ..Replicas::default()
    };
    let table: [[&[NodeId]; 3]; 8] = [
        [&[1, 2, 4], &[1, 4], &[1, 4, 2]],
        [&[1, 2, 3], &[4, 1, 2], &[1, 2, 3]],
        [&[1, 2, 3], &[2, 1, 4], &[2, 1, 3]],
        [&[1], &[5, 4, 1], &[5, 1]],
        [&[1, 2, 3], &[1, 4, 5], &[1, 5, 2]],
        [&[1, 2, 3], &[1, 2, 5], &[]],
        [&[1, 2, 4], &[1, 2, 5], &[]],
        [&[1, 2, 4], &[4, 2, 1], &[]],
    ];
    let gone = BTreeSet::from([4]);
    for [nodes, target, expected] in table {
        let replicas = BTreeMap::from([(ShardId(0), here(nodes, target))]);
        let place = |node| Place { takes: node != 4, leads: node != 4, ..Place::open() };
        let places = (1..=5).map(|node| (node, place(node))).collect();
        let observed = PlanInput { nodes: places, replicas: replicas.clone(), ..PlanInput::default() };
        let back = turn_back(&Directory { replicas, ..Directory::default() }, &gone);
        for Step { shard, to, .. } in &back {
            assert_eq!(check_change(&observed, &observed.replicas[shard], to), Ok(()), "{nodes:?} to {target:?}");
        }
        assert_eq!(back.first().map_or(&[][..], |step| &step.to), expected, "{nodes:?} to {target:?}");
    }
}

/// A shard on these nodes, in a cluster with standbys.
fn pair(nodes: BTreeMap<NodeId, Place>, target: &[NodeId]) -> PlanInput {
    let here = Replicas { nodes: target.to_vec(), target: target.to_vec(), ..Replicas::default() };
    PlanInput { nodes, replicas: [(ShardId(0), here)].into(), has_standbys: true, ..PlanInput::default() }
}

#[test]
fn a_standby_that_is_gone_makes_room_for_a_node_that_joins() {
    let away = |is_gone| Place { takes: false, leads: false, is_gone, ..Place::open() };
    let steps = |second: Place, third: Option<Place>| {
        let nodes = [Some(Place::open()), Some(second), third].into_iter().flatten();
        let steps = plan(&pair((1..).zip(nodes).collect(), &[1, 2]), Goal::Balance).expect("there is always a way");
        steps.into_iter().map(|step| step.to).collect::<Vec<_>>()
    };
    assert_eq!(steps(away(true), None), Vec::<Vec<NodeId>>::new(), "it may come back");
    assert_eq!(steps(away(false), Some(Place::open())), [[1, 2, 3]], "it will come back");
    assert_eq!(steps(away(true), Some(Place::open())), [[1, 3]]);
}

#[test]
fn what_can_not_be_done_with_two_nodes_is_refused_with_the_reason() {
    let away = Place { takes: false, leads: false, ..Place::open() };
    let two = |second: Place| pair([(1, Place::open()), (2, second)].into(), &[1, 2]);
    let removed = |observed: &PlanInput, node| {
        plan(observed, Goal::Remove(node)).map(|steps| steps.into_iter().map(|step| step.to).collect::<Vec<_>>())
    };
    assert_eq!(removed(&two(Place::open()), 1), Ok(vec![vec![2]]));
    assert_eq!(removed(&two(away.clone()), 2), Ok(vec![vec![1]]), "it is lost");
    let why = "if node 1 is taken out, shard 0 needs node 2, which does not answer. Start node 2 first";
    assert_eq!(removed(&two(away.clone()), 1), Err(why.to_owned()));
    let drained = plan(&two(away), Goal::Empty(1)).expect_err("no node can take its replicas");
    assert!(drained.ends_with("start node 2 first, which does not answer"), "{drained}");
    let lead = plan(&two(Place::open()), Goal::Lead { shard: ShardId(0), node: 2 });
    let why = "node 2 is a standby of shard 0: only a shard with three replicas can change its leader";
    assert_eq!(lead, Err(why.to_owned()));
    let drained = plan(&two(Place::open()), Goal::Empty(2)).expect_err("it would be no standby any more");
    assert!(drained.ends_with("add a node first, or let the cluster shrink: decommission node 2"), "{drained}");
}

#[test]
fn votes_for_the_directory_move_like_replicas() {
    let shard = ShardId(OperationStep::DIRECTORY);
    let moved = |nodes: u64, voters: &[NodeId], from, to| -> Result<Vec<Vec<NodeId>>, String> {
        let nodes = (1..=nodes).map(|node| (node, NodeInfo::default())).collect();
        let directory = Directory { nodes, ..Directory::default() };
        let directory_voters = vec![voters.iter().copied().collect()];
        let seen = Observation { directory_voters, away: [(5, Duration::ZERO)].into(), ..Observation::default() };
        let observed = seen.observed_voters(&directory, false);
        let goal = Goal::Move { shard, from, to };
        let steps = plan(&observed, goal)?;
        assert_eq!(check(&observed, goal, &steps), Ok(()));
        Ok(steps.into_iter().map(|step| step.to).collect())
    };
    let refused = |why: &str| Err(why.to_owned());
    let table = [
        (moved(5, &[1, 2, 3], 2, 4), Ok(vec![vec![1, 4, 3]])),
        (moved(5, &[1, 3, 4], 2, 4), Ok(vec![])),
        (moved(5, &[1, 2, 3], 4, 5), refused("the directory is not on node 4, but on [1, 2, 3]")),
        (moved(5, &[1, 2, 3], 2, 5), refused("node 5 does not answer")),
        (moved(5, &[1, 2, 3], 2, 6), refused("there is no node 6")),
        (
            moved(2, &[1], 1, 2),
            refused("in a cluster of two, the directory stays on the older node 1; add a node first"),
        ),
    ];
    for (moved, expected) in table {
        assert_eq!(moved, expected);
    }
}

#[test]
fn a_transfer_to_a_node_that_has_become_unfit_ends_with_a_note() {
    let step = OperationStep {
        from_ids: vec![1, 2, 3],
        to_ids: vec![2, 1, 3],
        state: StepState::Moving.into(),
        ..Default::default()
    };
    let operation = Operation {
        operation_id: 1,
        kind: OperationKind::Transfer.into(),
        state: OperationState::Running.into(),
        steps: vec![step],
        step_timeout_ms: 60_000,
        ..Default::default()
    };
    let mut directory = Directory::default();
    directory.operations.insert(1, operation.into());
    directory
        .replicas
        .insert(ShardId(0), Replicas { nodes: vec![1, 2, 3], target: vec![2, 1, 3], ..Default::default() });
    let mut seen = Observation { leaders: [(ShardId(0), 1)].into(), ..Default::default() };
    assert_eq!(execute::next(&directory, &seen), None);
    seen.yielding.insert(2);
    let command = format!("{:?}", execute::next(&directory, &seen));
    assert!(
        command.contains("Done") && command.contains("node 2 is unfit or in maintenance, so node 1 leads"),
        "{command}"
    );
}

#[test]
fn planning_is_pure() {
    const BANS: &[&str] = &[
        "std::time::Instant",
        "Instant::",
        "SystemTime",
        "tokio",
        "async ",
        ".await",
        "rand::",
        "HashMap",
        "HashSet",
        "tracing::",
        "static ",
        "std::io",
        "std::fs",
        "std::net",
        "std::env",
        "crate::host",
        "crate::raft",
    ];
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/placement");
    let mut files = 0;
    for entry in fs::read_dir(folder).expect("a folder of sources") {
        let text = fs::read_to_string(entry.expect("an entry").path()).expect("a source is readable");
        let code = text.lines().take_while(|line| !line.starts_with("#[cfg(test)]"));
        for line in code.filter(|line| !line.trim_start().starts_with("//")) {
            let line = line.replace("&'static ", "&");
            assert_eq!(BANS.iter().find(|ban| line.contains(**ban)), None, "{line}");
        }
        files += 1;
    }
    assert!(files >= 5, "the planner moved: {files} files");
}
