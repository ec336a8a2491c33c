//! Clusters of one, two and three nodes, and votes for the directory.

use super::*;
use crate::proto::RaiseFeatureLevel;

/// A cluster in which the newer of two replicas is a standby.
fn with_standbys(shards: u32, nodes: u64) -> World {
    let mut world = World::new(shards, nodes);
    world.done(Command::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 3 }));
    world
}

fn are_on(world: &World, nodes: &[NodeId]) -> bool {
    let is_there = |here: &Replicas| here.settled() && here.nodes.len() == nodes.len();
    world.now().replicas.values().all(|here| is_there(here) && nodes.iter().all(|node| here.nodes.contains(node)))
}

#[test]
fn a_cluster_shrinks_to_one_node_and_says_what_it_does_not_survive_any_more() {
    let mut world = with_standbys(6, 3);
    let copies = "node 2 is only a standby and can't take over by itself. A third node makes the cluster safe";
    let alone = "if node 1 is lost, all data that is not in a backup is lost too";
    for (node, left, weakness) in [(3, &[1, 2][..], copies), (2, &[1][..], alone)] {
        world.drain(node).expect_err("a node that stays needs another one for its replicas");
        let id = world.begin(OperationKind::Decommission, node, Goal::Remove(node)).expect("begins");
        world.run();
        let ended = world.operation(id);
        assert_eq!(ended.state(), OperationState::Done, "{ended:?}");
        assert!(ended.result.ends_with(weakness), "{}", ended.result);
        assert!(are_on(&world, left) && world.now().replicas.values().all(|here| here.target[0] == 1));
        world.check();
        assert_eq!(world.come_to_rest(), 0, "nothing is left to do");
    }
    world.begin(OperationKind::Decommission, 1, Goal::Remove(1)).expect_err("it is the last one");
}

#[test]
fn two_nodes_of_an_older_program_are_led_by_the_older_one_as_soon_as_both_know_standbys() {
    let mut world = World::new(2, 2);
    let led_by = |world: &World| [0, 1].map(|shard| world.replicas(shard).target[0]);
    let ordered = |world: &World| automatic::order_pairs(&world.now(), &world.seen(Duration::ZERO));
    assert_eq!((led_by(&world), ordered(&world)), ([1, 2], Vec::new()));
    world.done(Command::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 3 }));
    world.away = [1].into();
    assert_eq!(ordered(&world), [], "it can't lead now");
    world.away.clear();
    let targets = ordered(&world).into_iter().map(|step| Target { shard: step.shard.0, node_ids: step.to }).collect();
    let placement_generation = world.generation();
    world.done(Command::SetTargets(SetTargets { targets, placement_generation }));
    assert_eq!((led_by(&world), ordered(&world)), ([1, 1], Vec::new()));
}

#[test]
fn the_first_node_can_leave_as_well() {
    let mut world = with_standbys(4, 1);
    let second = world.join();
    world.come_to_rest();
    assert!(are_on(&world, &[1, second]));
    let id = world.begin(OperationKind::Decommission, 1, Goal::Remove(1)).expect("begins");
    world.run();
    assert_eq!(world.operation(id).state(), OperationState::Done);
    assert!(are_on(&world, &[second]));
}

#[test]
fn a_cluster_does_not_shrink_while_a_node_that_it_would_be_left_to_is_away() {
    let mut world = with_standbys(3, 3);
    let id = world.begin(OperationKind::Decommission, 3, Goal::Remove(3)).expect("begins");
    world.away = [2].into();
    world.run();
    let ended = world.operation(id);
    assert_eq!(ended.state(), OperationState::Failed, "{ended:?}");
    assert!(are_on(&world, &[1, 2, 3]));
    assert!(world.now().nodes[&3].cordon.is_none());
}

#[test]
fn a_standby_that_is_lost_is_replaced_by_the_next_node_and_may_come_back() {
    let mut world = with_standbys(4, 1);
    world.join();
    world.come_to_rest();
    (world.away, world.gone) = ([2].into(), [2].into());
    assert_eq!(world.come_to_rest(), 0, "node 1 goes on alone");
    world.join();
    world.come_to_rest();
    assert!(are_on(&world, &[1, 3]), "{:?}", world.now().replicas);
    (world.away, world.gone) = Default::default();
    world.come_to_rest();
    assert!(are_on(&world, &[1, 2, 3]), "{:?}", world.now().replicas);
}

#[test]
fn a_vote_for_the_directory_is_moved_like_a_replica() {
    let to = |from, to| Goal::Move { shard: ShardId(OperationStep::DIRECTORY), from, to };
    let mut older = World::new(1, 5);
    older.voters = [1, 2, 3].into();
    let why = older.begin(OperationKind::Move, 0, to(2, 4)).expect_err("older nodes do not know it");
    assert_eq!(why, format!("there is no shard {}", OperationStep::DIRECTORY));

    let mut world = with_standbys(1, 5);
    world.voters = [1, 2, 3].into();
    let id = world.begin(OperationKind::Move, 0, to(2, 4)).expect("begins");
    let refused = world.begin(OperationKind::Move, 0, to(3, 5)).expect_err("one after the other");
    assert_eq!(refused, format!("operation {id} works on the directory"));
    world.execute(Duration::ZERO);
    assert_eq!(world.operation(id).steps[0].state(), StepState::Moving);
    world.voters = [1, 3, 4].into();
    world.execute(Duration::ZERO);
    assert_eq!(world.operation(id).state(), OperationState::Done, "its leader says so");

    let id = world.begin(OperationKind::Move, 0, to(3, 5)).expect("begins");
    world.execute(Duration::ZERO);
    world.change(id, OperationState::Cancelling, None);
    world.execute(Duration::ZERO);
    assert_eq!(world.operation(id).state(), OperationState::Cancelled);
}
