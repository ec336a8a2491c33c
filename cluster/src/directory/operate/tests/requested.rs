//! Operations that an operator begins.

use super::*;

#[test]
fn a_drained_node_gives_up_its_leaders_first_and_holds_nothing_in_the_end() {
    let mut world = World::new(5, 5);
    let id = world.drain(2).expect("begins");
    let operation = world.operation(id);
    let led = operation.steps.iter().take_while(|step| step.to_ids.len() == 3 && step.to_ids.contains(&2)).count();
    assert_eq!((led, operation.steps.len()), (1, 4), "one leader, then three replicas");
    world.run();
    let operation = world.operation(id);
    assert_eq!(operation.state(), OperationState::Done, "{operation:?}");
    assert_eq!(operation.result, "4 of 4 steps are done; node 2 has no replicas and leads no shard");
    assert!(world.now().replicas.values().all(|here| here.settled() && !here.nodes.contains(&2)));
    assert!(world.now().nodes[&2].is_cordoned(u64::MAX));
    world.check();
    assert_eq!(plan(&world.seen(Duration::ZERO).observed(&world.now()), Goal::Empty(2)), Ok(Vec::new()));
}

#[test]
fn a_drain_ends_when_its_node_has_given_up_its_vote_or_says_that_the_node_keeps_it() {
    let mut world = World::new(1, 4);
    world.voters = [1, 2, 3].into();
    let id = world.drain(2).expect("begins");
    world.execute(Duration::ZERO);
    world.arrive(0);
    world.execute(Duration::ZERO);
    assert_eq!(world.now().drained(), [2].into());
    assert_eq!(world.operation(id).state(), OperationState::Running);
    let result = |world: &World| match execute::next(&world.now(), &world.seen(Duration::ZERO)) {
        Some(Command::EndOperation(end)) => end.result,
        other => panic!("{other:?}"),
    };
    world.away.insert(4);
    assert!(result(&world).ends_with("node 2 keeps its vote for the directory, because no other node can take it"));
    world.away.clear();
    world.voters = [1, 3, 4].into();
    assert!(result(&world).ends_with("node 2 has no replicas and leads no shard"));
}

#[test]
fn what_can_not_succeed_is_refused_with_the_reason() {
    let mut world = World::new(4, 3);
    let why = world.begin(OperationKind::Decommission, 3, Goal::Empty(3)).expect_err("refused");
    assert_eq!(
        why,
        "without node 3 shard 0 would have 2 replicas instead of 3: there are no other nodes; add a node first"
    );
    let mut world = World::new(4, 4);
    world.away.insert(1);
    let why = world.drain(2).expect_err("refused");
    assert!(why.contains("node 1 does not answer"), "{why}");
    world.away.clear();
    world.drain(2).expect("begins");
    assert_eq!(world.drain(2).expect_err("refused"), "operation 1 already works on node 2; cancel it first");
    let move_it = Goal::Move { shard: ShardId(1), from: 3, to: 1 };
    let why = world.begin(OperationKind::Move, 0, move_it).expect_err("refused");
    assert_eq!(why, "operation 1 works on shard 1");
}

#[test]
fn a_decommissioned_node_is_forgotten_only_when_nobody_needs_it() {
    let mut world = World::new(6, 4);
    let id = world.begin(OperationKind::Decommission, 4, Goal::Empty(4)).expect("begins");
    let end = |state: OperationState| {
        Command::EndOperation(EndOperation { operation_id: id, state: state.into(), ..Default::default() })
    };
    assert!(matches!(world.tell(end(OperationState::Done)), Reply::Refused(_)), "there are steps left");
    assert!(!world.now().has_forgotten(4));
    world.run();
    assert_eq!(world.operation(id).state(), OperationState::Done);
    assert_eq!(world.now().nodes.keys().copied().collect::<Vec<_>>(), [1, 2, 3]);
    let forgotten: Vec<NodeId> = (1..9).filter(|node| world.now().has_forgotten(*node)).collect();
    assert_eq!(forgotten, [4], "the nodes after it are yet to come");
    world.check();
}

#[test]
fn a_node_is_forgotten_when_it_does_not_vote_for_the_directory_any_more() {
    let mut world = World::new(1, 5);
    world.begin(OperationKind::Decommission, 5, Goal::Empty(5)).expect("begins");
    let table: [(&[&[NodeId]], bool); 4] = [
        (&[&[1, 2, 5]], false),
        (&[&[1, 2, 5], &[1, 2, 3]], false),
        (&[&[1, 2, 3], &[1, 2, 5]], false),
        (&[&[1, 2, 3]], true),
    ];
    for (voter_sets, expected) in table {
        let directory_voters = voter_sets.iter().map(|voters| voters.iter().copied().collect()).collect();
        let seen = Observation { directory_voters, ..world.seen(Duration::ZERO) };
        assert_eq!(execute::next(&world.now(), &seen).is_some(), expected, "{voter_sets:?}");
    }
}

#[test]
fn a_leadership_is_handed_over_when_nobody_can_be_taking_it_just_now() {
    let mut world = World::new(1, 3);
    world.begin(OperationKind::Transfer, 0, Goal::Lead { shard: ShardId(0), node: 2 }).expect("begins");
    let moves = execute::next(&world.now(), &world.seen(Duration::ZERO)).expect("its turn comes");
    world.tell(moves);
    // Node 2 leads now. If it did so before, it may be handing over to node 1, which was wanted until then.
    for (led_by, taken_ms, is_done) in [(Some(1), 0, true), (Some(2), 0, false), (Some(2), 2_000, true)] {
        let so_far = UnderWay { taken: Duration::from_millis(taken_ms), led_by };
        let leaders = [(ShardId(0), 2)].into();
        let under_way = [((1, 0), so_far)].into();
        let seen = Observation { leaders, under_way, ..world.seen(Duration::ZERO) };
        assert_eq!(execute::next(&world.now(), &seen).is_some(), is_done, "led by {led_by:?}, {taken_ms} ms");
    }
}

#[test]
fn a_step_does_not_begin_whose_target_can_not_take_it_any_more() {
    let mut world = World::new(1, 4);
    let to_4 = Goal::Move { shard: ShardId(0), from: 3, to: 4 };
    world.begin(OperationKind::Move, 0, to_4).expect("begins");
    let refused = |world: &World, seen: &Observation| match execute::next(&world.now(), seen) {
        Some(Command::AdvanceStep(step)) if step.state() == StepState::Failed => step.note,
        other => panic!("{other:?}"),
    };
    let seen = world.seen(Duration::ZERO);
    let full = Observation { full: [4].into(), ..seen.clone() };
    assert_eq!(refused(&world, &full), "node 4 has hardly any disk space left");
    let silent = Observation { away: [(4, Duration::ZERO)].into(), ..seen.clone() };
    assert_eq!(refused(&world, &silent), "node 4 does not answer");
    world.cordon(4, 0);
    assert_eq!(refused(&world, &seen), "node 4 is cordoned");
}

#[test]
fn a_node_may_be_forgotten_that_a_paused_operation_means_to_fill() {
    let mut world = World::new(2, 6);
    let to_5 = Goal::Move { shard: ShardId(0), from: 1, to: 5 };
    let paused = world.begin(OperationKind::Move, 0, to_5).expect("begins");
    world.change(paused, OperationState::Paused, None);
    let id = world.begin(OperationKind::Decommission, 5, Goal::Empty(5)).expect("begins");
    world.execute(Duration::ZERO);
    assert_eq!(world.operation(id).state(), OperationState::Done);
    world.change(paused, OperationState::Running, None);
    world.run();
    let operation = world.operation(paused);
    assert_eq!(operation.state(), OperationState::Failed);
    assert_eq!(operation.steps[0].note, "node 5 no longer exists");
    world.check();
}

#[test]
fn a_node_is_drained_only_when_nothing_may_go_back_there() {
    let mut world = World::new(1, 5);
    let to_4 = Goal::Move { shard: ShardId(0), from: 3, to: 4 };
    let moved = world.begin(OperationKind::Move, 0, to_4).expect("begins");
    world.execute(Duration::ZERO);
    world.arrive(0);
    let id = world.drain(3).expect("begins");
    // Who leads the shard is not known yet: its step may still time out.
    let seen = Observation { leaders: BTreeMap::new(), ..world.seen(Duration::ZERO) };
    assert_eq!(execute::next(&world.now(), &seen), None);
    let end = EndOperation { operation_id: id, state: OperationState::Done.into(), ..Default::default() };
    assert!(matches!(world.tell(Command::EndOperation(end)), Reply::Refused(_)));
    world.change(moved, OperationState::Cancelling, None);
    world.run();
    assert_eq!(world.operation(id).state(), OperationState::Done);
    world.check();
}

#[test]
fn who_has_not_seen_the_latest_change_changes_nothing() {
    let mut world = World::new(5, 5);
    let id = world.drain(2).expect("begins");
    let expected_revision = world.operation(id).revision;
    let pause = || {
        let state = OperationState::Paused.into();
        Command::ChangeOperation(ChangeOperation { operation_id: id, state, expected_revision, ..Default::default() })
    };
    assert!(matches!(world.change(id, OperationState::Running, None), Reply::Done(_)));
    let revision = world.operation(id).revision;
    assert!(revision > expected_revision);
    assert_eq!(world.tell(pause()), Reply::Mismatch(RevisionMismatch { revision }));
    assert_eq!(world.operation(id).state(), OperationState::Running);
}

#[test]
fn what_is_cancelled_goes_back_and_leaves_nothing_behind() {
    let mut world = World::new(5, 5);
    let before = world.now().replicas.clone();
    let id = world.drain(2).expect("begins");
    // Leaders are handed over, and the first replicas are on their way.
    world.execute(Duration::ZERO);
    let moving: Vec<u32> = (0..5).filter(|shard| !world.replicas(*shard).settled()).collect();
    assert_eq!(moving.len(), 2, "two at once");
    assert!(matches!(world.change(id, OperationState::Cancelling, None), Reply::Done(_)));
    for shard in &moving {
        let here = world.replicas(*shard);
        assert!(!here.settled() && here.all().any(|node| !before[&ShardId(*shard)].nodes.contains(&node)));
    }
    world.run();
    let operation = world.operation(id);
    assert_eq!(
        (operation.state(), operation.result.as_str()),
        (OperationState::Cancelled, "cancelled: 1 of 4 steps are done")
    );
    assert!(world.now().nodes[&2].cordon.is_none(), "no exclusion is left behind");
    assert!(world.now().replicas.iter().all(|(shard, here)| here.settled() && same(here, &before[shard])));
    world.check();
}

#[test]
fn a_cordon_that_a_drain_took_the_place_of_is_back_when_it_is_cancelled() {
    for until_ms in [0, 8_000_000] {
        let mut world = World::new(1, 5);
        world.cordon(3, until_ms);
        let own = world.now().nodes[&3].cordon.clone();
        let id = world.drain(3).expect("begins");
        assert!(world.now().nodes[&3].is_cordoned(u64::MAX), "it gets nothing new however long it takes");
        world.change(id, OperationState::Cancelling, None);
        world.run();
        assert!(own.is_some() && world.now().nodes[&3].cordon == own);
    }
}

fn same(here: &Replicas, before: &Replicas) -> bool {
    here.nodes.iter().all(|node| before.nodes.contains(node))
}

#[test]
fn news_of_a_leader_that_has_not_heard_of_the_way_back_lets_nobody_forget() {
    let mut world = World::new(1, 4);
    let to_4 = Goal::Move { shard: ShardId(0), from: 3, to: 4 };
    let id = world.begin(OperationKind::Move, 0, to_4).expect("begins");
    world.execute(Duration::ZERO);
    let old = world.replicas(0);
    world.change(id, OperationState::Cancelling, None);
    // It says which members it had before the move; node 4 may vote by now.
    let node_ids = old.nodes.clone();
    let membership_index = old.membership_index;
    let late =
        ConfirmReplicas { node_ids, membership_index, target_revision: old.target_revision, ..Default::default() };
    world.done(Command::ConfirmReplicas(late));
    assert!(world.replicas(0).all().any(|node| node == 4) && !world.replicas(0).settled());
    world.run();
    assert_eq!(world.replicas(0).all().collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn a_target_that_dies_is_given_up_in_time_and_another_one_is_found() {
    let mut world = World::new(1, 5);
    let id = world.drain(3).expect("begins");
    world.execute(Duration::ZERO);
    let chosen = *world.replicas(0).target.last().expect("three");
    assert!(chosen > 3);
    world.away.insert(chosen);
    world.arrive(0);
    world.execute(Duration::from_millis(TIMEOUT_MS - 1));
    assert_eq!(world.operation(id).steps[0].state(), StepState::Moving, "there is still time");
    world.execute(Duration::from_millis(TIMEOUT_MS));
    assert_eq!(world.operation(id).steps[0].state(), StepState::Failing);
    world.run();
    let operation = world.operation(id);
    assert_eq!(operation.steps[0].note, format!("node {chosen} does not answer within 60 s"));
    assert_eq!((operation.state(), operation.replanned), (OperationState::Done, 1), "{operation:?}");
    assert!(!world.replicas(0).nodes.contains(&3) && !world.replicas(0).nodes.contains(&chosen));
}

#[test]
fn a_transfer_that_runs_out_of_time_names_its_successor() {
    let not_taken = "node 2 did not take over the leadership within 60 s";
    for (away, note) in [(None, not_taken), (Some(3), not_taken), (Some(2), "node 2 does not answer within 60 s")] {
        let mut world = World::new(1, 3);
        let id = world.begin(OperationKind::Transfer, 0, Goal::Lead { shard: ShardId(0), node: 2 }).expect("begins");
        world.tell_step(id, StepState::Moving);
        world.away.extend(away);
        let seen = Observation { leaders: [(ShardId(0), 1)].into(), ..world.seen(Duration::from_millis(TIMEOUT_MS)) };
        world.done(execute::next(&world.now(), &seen).expect("the time is over"));
        assert_eq!(world.operation(id).steps[0].note, note, "away: {away:?}");
    }
}

#[test]
fn a_step_whose_shard_never_gets_where_it_was_going_is_given_up_in_time() {
    let mut world = World::new(1, 5);
    let targets = vec![Target { shard: 0, node_ids: vec![1, 2, 5] }];
    let placement_generation = world.generation();
    world.done(Command::SetTargets(SetTargets { targets, placement_generation }));
    let id = world.drain(2).expect("begins");
    world.execute(Duration::from_millis(TIMEOUT_MS - 1));
    assert_eq!(world.operation(id).steps[0].state(), StepState::Waiting, "there is still time");
    world.execute(Duration::from_millis(TIMEOUT_MS));
    let operation = world.operation(id);
    assert_eq!(operation.state(), OperationState::Failed, "{operation:?}");
    assert!(operation.result.contains("shard 0: it is still moving to [1, 2, 5] after 60 s"), "{operation:?}");
    assert!(world.now().nodes[&2].cordon.is_none());
}

#[test]
fn an_operation_that_would_need_too_many_steps_fails_and_says_so() {
    let mut world = World::new(5, 5);
    let id = world.drain(2).expect("begins");
    let mut now = Directory::clone(&world.now());
    let mut operation = Operation::clone(&now.operations[&id]);
    operation.steps.truncate(1);
    operation.steps[0].set_state(StepState::Failed);
    operation.steps = vec![operation.steps[0].clone(); MAX_STEPS - 1];
    now.operations.insert(id, operation.into());
    let Some(Command::EndOperation(end)) = execute::next(&now, &world.seen(Duration::ZERO)) else { panic!("goes on") };
    assert_eq!(end.state(), OperationState::Failed);
    assert!(end.result.ends_with("An operation can have at most 1024 steps"), "{}", end.result);
}

#[test]
fn an_operation_whose_command_was_refused_does_not_hold_up_the_others() {
    let mut world = World::new(2, 5);
    for (shard, from) in [(0, 1), (1, 2)] {
        world.begin(OperationKind::Move, 0, Goal::Move { shard: ShardId(shard), from, to: 5 }).expect("begins");
    }
    for (refused, expected) in [(vec![], Some(1)), (vec![1], Some(2)), (vec![1, 2], None)] {
        let seen = Observation { refused: refused.into_iter().collect(), ..world.seen(Duration::ZERO) };
        let next = execute::next(&world.now(), &seen).map(|command| match command {
            Command::AdvanceStep(step) => step.operation_id,
            other => panic!("{other:?}"),
        });
        assert_eq!(next, expected);
    }
}

#[test]
fn a_move_that_is_taken_back_does_not_wait_for_a_node_that_is_gone_for_good() {
    let mut world = World::new(1, 5);
    let id = world.begin(OperationKind::Move, 0, Goal::Move { shard: ShardId(0), from: 3, to: 4 }).expect("begins");
    world.execute(Duration::ZERO);
    // Its leader has let go of node 3, and has not said that it is done with all of it.
    let Replicas { target, target_revision, .. } = world.replicas(0);
    let node_ids = target;
    let membership_index = world.index;
    let early = ConfirmReplicas {
        node_ids,
        membership_index,
        target_revision: target_revision - 1,
        ..ConfirmReplicas::default()
    };
    world.done(Command::ConfirmReplicas(early));
    world.change(id, OperationState::Cancelling, None);
    (world.away, world.gone) = ([3].into(), [3].into());
    world.run();
    assert_eq!(world.operation(id).state(), OperationState::Cancelled);
    assert_eq!(world.replicas(0).nodes, [1, 2, 4]);
    world.check();
}

#[test]
fn a_rebalance_is_done_if_what_had_failed_was_made_at_last() {
    let mut world = World::new(3, 4);
    let targets = (0..3).map(|shard| Target { shard, node_ids: vec![1, 2, 3] }).collect();
    let placement_generation = world.generation();
    world.done(Command::SetTargets(SetTargets { targets, placement_generation }));
    (0..3).for_each(|shard| world.arrive(shard));
    let id = world.begin(OperationKind::Rebalance, 0, Goal::Balance).expect("begins");
    world.execute(Duration::ZERO);
    world.execute(Duration::from_millis(TIMEOUT_MS));
    world.run();
    let operation = world.operation(id);
    assert!(operation.steps.iter().any(|step| step.state() == StepState::Failed));
    assert_eq!((operation.state(), operation.replanned > 0), (OperationState::Done, true), "{operation:?}");
}

#[test]
fn a_paused_operation_ends_what_it_has_begun_and_no_more() {
    let mut world = World::new(5, 5);
    let id = world.drain(2).expect("begins");
    world.execute(Duration::ZERO);
    world.change(id, OperationState::Paused, None);
    for _ in 0..5 {
        (0..5).for_each(|shard| world.arrive(shard));
        world.execute(Duration::ZERO);
    }
    let states = |world: &World| world.operation(id).steps.iter().map(OperationStep::state).collect::<Vec<_>>();
    assert_eq!(states(&world), [StepState::Done, StepState::Done, StepState::Done, StepState::Waiting]);
    world.change(id, OperationState::Running, None);
    world.run();
    assert_eq!(world.operation(id).state(), OperationState::Done);
    let changes: Vec<_> = world.operation(id).changes.iter().map(ChangeOperation::state).collect();
    assert_eq!(changes, [OperationState::Paused, OperationState::Running]);
}

#[test]
fn a_throttle_holds_while_its_operation_goes_on_and_has_a_lower_limit() {
    let mut world = World::new(2, 5);
    let id = world.drain(1).expect("begins");
    let throttle = |bytes_per_second: u64| {
        let bytes_per_second = Some(bytes_per_second);
        Command::ChangeOperation(ChangeOperation { operation_id: id, bytes_per_second, ..Default::default() })
    };
    let refused = "bytes_per_second must be 0 or at least 65536, but is 65535";
    assert_eq!(world.tell(throttle(BYTES_PER_SECOND_MIN - 1)), Reply::Refused(refused.into()));
    world.done(throttle(BYTES_PER_SECOND_MIN));
    assert!(world.now().throttled().is_empty(), "nothing is on its way");
    world.execute(Duration::ZERO);
    let other = world.begin(OperationKind::Move, 0, Goal::Move { shard: ShardId(1), from: 4, to: 5 }).expect("begins");
    world.execute(Duration::ZERO);
    assert!(!world.replicas(1).settled(), "another operation is under way, and not slowed down");
    let slowed = [(ShardId(0), BYTES_PER_SECOND_MIN)].into();
    assert_eq!(world.now().throttled(), slowed);
    world.change(id, OperationState::Paused, None);
    assert_eq!(world.now().throttled(), slowed, "what is under way goes on, no quicker than before");
    world.change(id, OperationState::Running, None);
    world.run();
    assert!(world.now().throttled().is_empty() && !world.operation(other).is_open());
}

#[test]
fn a_node_that_comes_back_while_it_is_replaced_keeps_what_is_left() {
    let mut world = World::new(5, 5);
    world.away.insert(2);
    let id = world.begin(OperationKind::Heal, 2, Goal::Empty(2)).expect("begins");
    world.execute(Duration::ZERO);
    assert!(world.now().nodes[&2].cordon.is_none(), "it may come back");
    world.away.clear();
    world.run();
    assert_eq!(world.operation(id).state(), OperationState::Cancelled);
    assert!(world.now().replicas.values().any(|here| here.nodes.contains(&2)));
}

#[test]
fn an_operation_that_waits_for_another_one_says_so() {
    let mut world = World::new(1, 5);
    let id = world.drain(3).expect("begins");
    let waits_for = |world: &World| execute::waits_for(&world.now(), &world.operation(id));
    world.execute(Duration::ZERO);
    assert_eq!(waits_for(&world), None, "its step says it");
    // The step is taken back, and somebody else is quicker than the next plan.
    world.tell_step(id, StepState::Failing);
    world.arrive(0);
    world.tell_step(id, StepState::Failed);
    let other = world.begin(OperationKind::Transfer, 0, Goal::Lead { shard: ShardId(0), node: 2 }).expect("begins");
    world.change(other, OperationState::Paused, None);
    world.execute(Duration::ZERO);
    assert_eq!(waits_for(&world).as_deref(), Some("operation 2, which is paused, works on shard 0"));
    world.change(other, OperationState::Running, None);
    assert_eq!(waits_for(&world).as_deref(), Some("operation 2 works on shard 0"));
    world.run();
    assert_eq!((world.operation(id).state(), waits_for(&world)), (OperationState::Done, None));
}

#[test]
fn what_was_on_a_lost_node_is_rebuilt_beside_other_operations_and_the_rest_after_them() {
    let mut world = World::new(5, 5);
    let to_5 = Goal::Move { shard: ShardId(1), from: 4, to: 5 };
    let moved = world.begin(OperationKind::Move, 0, to_5).expect("begins");
    world.change(moved, OperationState::Paused, None);
    world.away.insert(2);
    let id = world.begin(OperationKind::Heal, 2, Goal::Empty(2)).expect("begins");
    for _ in 0..5 {
        world.execute(Duration::ZERO);
        (0..5).for_each(|shard| world.arrive(shard));
    }
    let left: Vec<u32> = (0..5).filter(|shard| world.replicas(*shard).all().any(|node| node == 2)).collect();
    assert_eq!((left, world.operation(id).is_open()), (vec![1], true));
    world.change(moved, OperationState::Running, None);
    world.run();
    let operation = world.operation(id);
    assert_eq!((operation.state(), operation.replanned), (OperationState::Done, 0), "{operation:?}");
    assert!(!world.replicas(1).nodes.contains(&2));
}

#[test]
fn shards_that_have_lost_most_of_their_nodes_hold_up_no_others() {
    let mut world = World::new(5, 5);
    world.away = [4, 5].into();
    let id = world.begin(OperationKind::Heal, 4, Goal::Empty(4)).expect("begins");
    for _ in 0..3 {
        world.execute(Duration::ZERO);
        (0..5).for_each(|shard| world.arrive(shard));
    }
    assert!(!world.replicas(1).all().any(|node| node == 4), "two of three were left");
    let now = world.now();
    let is_away = |node| node > 3;
    let operation = world.operation(id);
    let lost: Vec<&OperationStep> = operation.steps.iter().filter(|step| step.is_open()).collect();
    for step in &lost {
        assert_eq!(step.state(), StepState::Waiting);
        let why = execute::held_up(&now, step, &is_away).expect("it can't decide anything");
        assert!(why.starts_with("most of its nodes, [4, 5]"), "{why}");
    }
    assert_eq!(lost.len(), 2);
    assert!(!execute::makes_progress(&now, &operation, &is_away), "what happens by itself goes on");
    world.execute(Duration::from_millis(TIMEOUT_MS));
    let operation = world.operation(id);
    assert!(operation.result.contains("do not answer after 60 s"), "{operation:?}");
}

#[test]
fn what_has_failed_is_planned_anew_beside_shards_that_are_stuck_halfway() {
    let mut world = World::new(5, 5);
    world.away = [4].into();
    let id = world.begin(OperationKind::Heal, 4, Goal::Empty(4)).expect("begins");
    world.execute(Duration::ZERO);
    // Two shards were on their way and have lost most of their nodes; the last one was to go to the node that is lost now.
    world.away = [3, 4].into();
    let state_of = |operation: &Operation, shard: u32| {
        operation.steps.iter().filter(|step| step.shard == shard).map(OperationStep::state).collect::<Vec<_>>()
    };
    assert_eq!([1, 2].map(|shard| state_of(&world.operation(id), shard)), [[StepState::Moving], [StepState::Moving]]);
    assert!(world.operation(id).steps.iter().any(|step| step.shard == 3 && step.to_ids.contains(&3)));
    for _ in 0..3 {
        world.execute(Duration::ZERO);
        (0..5).for_each(|shard| world.arrive(shard));
    }
    assert_eq!(state_of(&world.operation(id), 3), [StepState::Failed, StepState::Done]);
    assert!(!world.replicas(3).all().any(|node| node == 4), "it is whole again");
    assert!(world.operation(id).is_open(), "two are still to come");
    world.away = [4].into();
    world.run();
    assert_eq!(world.operation(id).state(), OperationState::Done);
}

#[test]
fn a_plan_that_is_judged_to_be_wrong_is_not_carried_out() {
    let mut world = World::new(1, 4);
    let targets = vec![Target { shard: 0, node_ids: vec![3] }];
    let placement_generation = world.generation();
    world.done(Command::SetTargets(SetTargets { targets, placement_generation }));
    world.arrive(0);
    // The only replica can't be on two nodes on its way.
    let wrong = "the plan failed the safety check: step 0, shard 0: the shard is already assigned to nodes [3]";
    assert_eq!(automatic::heal(&world.now(), &world.seen(Duration::ZERO), 3), Err(wrong.to_owned()));
}

#[test]
fn a_request_that_is_repeated_begins_nothing_new() {
    let mut world = World::new(1, 3);
    let mut cordon = Operation {
        request_id: "r".into(),
        node_id: 2,
        moves_at_once: 1,
        step_timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    cordon.set_kind(OperationKind::Cordon);
    let begin = Command::BeginOperation(BeginOperation { operation: Some(cordon), ..Default::default() });
    let first = world.done(begin.clone()).operation_id;
    assert_eq!((world.done(begin).operation_id, world.now().operations.len()), (first, 1));
    assert!(world.now().nodes[&2].is_cordoned(0));
}
