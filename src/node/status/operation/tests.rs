use std::time::Duration;

use andante_cluster::{
    directory::{self, NodeInfo, OperationState, Replicas},
    report::{FollowerReport, GroupReport, LeaderReport},
};

use super::*;

const SHARD: ShardId = ShardId(0);

fn directory(here: Replicas) -> Directory {
    let nodes = (1..=4).map(|node| (node, NodeInfo::default())).collect();
    Directory { nodes, replicas: [(SHARD, here)].into(), ..Default::default() }
}

fn on_its_way() -> Replicas {
    Replicas { nodes: vec![1, 2, 3], target: vec![1, 2, 4], ..Default::default() }
}

/// Node 1 leads; the others follow as told: how many entries they lack, and of how many bytes they have how many.
fn reports(voters: &[NodeId], followers: &[(NodeId, u64, u64, u64)]) -> Reports {
    let follower = |&(node_id, lag, snapshot_bytes_sent, snapshot_bytes): &(NodeId, u64, u64, u64)| FollowerReport {
        node_id,
        matched: 100_000 - lag,
        last_reply_ms_ago: 5,
        snapshot_bytes_sent,
        snapshot_bytes,
        snapshot_ms: 4_000,
    };
    let leader = LeaderReport {
        voters: voters.to_vec(),
        followers: followers.iter().map(follower).collect(),
        ..Default::default()
    };
    let group = GroupReport { group: 1, term: 3, applied: 0, last_log: 100_000, leader: Some(leader) };
    let first = NodeReport { node_id: 1, groups: vec![group], ..Default::default() };
    let others = (2..=4).map(|node_id| (node_id, Ok(NodeReport { node_id, ..Default::default() })));
    std::iter::once((1, Ok(first))).chain(others).collect()
}

#[test]
fn what_a_move_waits_for_is_named() {
    let directory = directory(on_its_way());
    let gone = {
        let mut reports = reports(&[1, 2, 3], &[(2, 0, 0, 0), (3, 0, 0, 0)]);
        reports.insert(4, Err("connection refused".into()));
        reports
    };
    let full = {
        let mut reports = reports(&[1, 2, 3], &[(2, 0, 0, 0), (4, 9, 5, 70)]);
        for node_id in [2, 4] {
            reports.insert(node_id, Ok(NodeReport { node_id, disk_low: true, ..Default::default() }));
        }
        reports
    };
    let lost = [2, 3].map(|node| (node, Err("connection refused".to_owned()))).into();
    let table = [
        (Reports::new(), "the shard has no leader"),
        (lost, "the shard has no leader: nodes [2, 3] do not answer"),
        (full, "node 4 has almost no free disk space"),
        (gone, "node 4 does not answer: connection refused"),
        (reports(&[1, 2, 3], &[(2, 0, 0, 0)]), "node 4 is being added"),
        (reports(&[1, 2, 3], &[(2, 0, 0, 0), (4, 9, 5, 70)]), "node 4 is receiving a snapshot"),
        (reports(&[1, 2, 3], &[(2, 0, 0, 0), (4, 5_000, 0, 0)]), "node 4 is 5000 log entries behind"),
        (reports(&[1, 2, 3], &[(2, 0, 0, 0), (4, 10, 0, 0)]), "the shard is switching to its new set of replicas"),
        (reports(&[1, 2, 4], &[(2, 0, 0, 0), (4, 10, 0, 0)]), ""),
    ];
    for (reports, expected) in table {
        assert_eq!(waits_for(SHARD, &directory, &reports), expected);
    }
    let other_leader = Replicas { target: vec![2, 1, 4], ..on_its_way() };
    let arrived = reports(&[1, 2, 4], &[(2, 0, 0, 0), (4, 0, 0, 0)]);
    assert_eq!(
        waits_for(SHARD, &self::directory(other_leader), &arrived),
        "leadership is moving from node 1 to node 2"
    );
}

fn moving() -> Operation {
    let mut step = OperationStep { to_ids: vec![1, 2, 4], why: "node 3 is being emptied".into(), ..Default::default() };
    step.set_state(StepState::Moving);
    let mut done = OperationStep { shard: 1, ..Default::default() };
    done.set_state(StepState::Done);
    let spec = v1::OperationSpec { kind: OperationKind::Drain.into(), node_id: 3, ..Default::default() };
    let mut operation = record(&spec, "anna".into(), String::new());
    (operation.operation_id, operation.steps, operation.begun_ms) = (7, vec![done, step], 1_000);
    operation.set_state(OperationState::Running);
    operation
}

#[test]
fn an_operation_says_how_far_it_is_and_how_long_it_takes() {
    let reports = reports(&[1, 2, 3], &[(2, 0, 0, 0), (4, 9, 20, 80)]);
    let mut operation = moving();
    operation.changes = vec![ChangeOperation { reason: "a busy evening".into(), ..Default::default() }];
    let shown = to_wire(&operation, &directory(on_its_way()), Some(&reports), 5_000);
    // One of two steps has ended after 4 s, but what is copied takes longer.
    assert_eq!((shown.steps_ended, shown.left_ms, shown.steps.len()), (1, 12_000, 2));
    let change = shown.changes[0].request.as_ref().expect("is always there");
    assert_eq!(change.reason, "a busy evening");
    let step = &shown.steps[1];
    assert_eq!((step.bytes_done, step.bytes_total, step.bytes_per_second), (20, 80, 5));
    assert_eq!(step.waits_for, "node 4 is receiving a snapshot");

    let shown = to_wire(&moving(), &directory(on_its_way()), None, 5_000);
    assert_eq!(shown.left_ms, 4_000, "without reports the steps are all there is");
}

#[test]
fn a_step_says_why_it_can_not_begin() {
    let mut operation = moving();
    operation.steps[1].set_state(StepState::Waiting);
    let mut directory = directory(on_its_way());
    directory.operations.insert(7, operation.clone().into());
    let reports = reports(&[1, 2, 3], &[(2, 0, 0, 0), (4, 9, 20, 80)]);
    let remark =
        |directory: &Directory| to_wire(&operation, directory, Some(&reports), 5_000).steps[1].waits_for.clone();
    assert_eq!(remark(&directory), "it is still moving to [1, 2, 4]: node 4 is receiving a snapshot");
    directory.replicas.insert(SHARD, Replicas { target: vec![1, 2, 3], ..on_its_way() });
    assert_eq!(remark(&directory), "", "its turn comes");
}

#[test]
fn an_operation_says_which_shard_and_nodes_it_was_asked_for() {
    let begun = |spec: v1::OperationSpec, to_ids: Vec<NodeId>| {
        let mut operation = record(&spec, "anna".into(), String::new());
        let step = OperationStep { shard: 5, from_ids: vec![1, 2, 3], to_ids, ..Default::default() };
        let again = OperationStep { shard: 5, from_ids: vec![1, 2, 3], to_ids: vec![6, 2, 3], ..Default::default() };
        operation.steps = vec![step, again];
        let shown = to_wire(&operation, &Directory::default(), None, 0).spec.expect("is always there");
        let asked = v1::OperationSpec { moves_at_once: 1, step_timeout_ms: 600_000, ..spec };
        assert_eq!(shown, asked);
        title(&shown)
    };
    let of = |kind: OperationKind| v1::OperationSpec { kind: kind.into(), shard: 5, ..Default::default() };
    let moved = v1::OperationSpec { from_node_id: 3, to_node_id: 4, ..of(OperationKind::Move) };
    assert_eq!(begun(moved, vec![1, 2, 4]), "move shard 5 from node 3 to node 4");
    let transferred = v1::OperationSpec { node_id: 2, ..of(OperationKind::Transfer) };
    assert_eq!(begun(transferred, vec![2, 1, 3]), "transfer shard 5 to node 2");
}

#[test]
fn an_operation_says_how_much_it_has_copied_and_how_much_is_left() {
    let step = |state: StepState, copy_bytes| {
        let from_ids = vec![1, 2, 3];
        let to_ids = vec![1, 4, 5];
        let mut step = OperationStep { shard: SHARD.0, from_ids, to_ids, copy_bytes, ..Default::default() };
        step.set_state(state);
        step
    };
    let steps = [(StepState::Done, 30), (StepState::Cancelled, 7), (StepState::Waiting, 50), (StepState::Moving, 160)];
    let steps = steps.map(|(state, bytes)| step(state, bytes)).into();
    let operation = Operation { steps, ..moving() };
    let copied = |followers: &[(NodeId, u64, u64, u64)]| {
        let shown =
            to_wire(&operation, &directory(on_its_way()), Some(&reports(&[1, 2, 3], followers)), operation.begun_ms);
        (shown.bytes_done, shown.bytes_total, shown.bytes_per_second, shown.left_ms)
    };
    assert_eq!(copied(&[]), (30, 240, 0, 0), "nothing has begun to be copied");
    // Node 5 has its part already; node 4 gets 5 bytes a second.
    assert_eq!(copied(&[(4, 9, 20, 80), (5, 0, 0, 0)]), (30 + 20 + 80, 240, 5, 22_000));

    let planned = BeginOperation { operation: Some(operation.clone()), placement_generation: 1 };
    assert_eq!(plan_to_wire(&planned).steps.iter().map(|step| step.bytes_total).sum::<u64>(), 240);
}

#[test]
fn shards_and_nodes_are_explained_in_sentences() {
    let mut directory = directory(on_its_way());
    let reports = reports(&[1, 2, 3], &[(2, 0, 0, 0), (4, 9, 20, 80)]);
    let joined = "it is moving to nodes [1, 2, 4]";
    let reasons = explain_shard(SHARD, &directory, &reports).expect("there is one");
    assert_eq!(
        reasons,
        [
            "shard 0 is on nodes [1, 2, 3], and node 1 leads it",
            joined,
            "the move is waiting because node 4 is receiving a snapshot"
        ]
    );
    directory.operations.insert(7, moving().into());
    let reasons = explain_shard(SHARD, &directory, &reports).expect("there is one");
    assert_eq!(reasons[1], "operation 7 (drain node 3, by anna) is moving it to nodes [1, 2, 4]");
    let reasons = explain_node(3, &directory, &reports, None, 0).expect("there is one");
    assert_eq!(
        reasons,
        ["node 3 is up. It holds 1 replica and leads 0 shards", "operation 7 (drain node 3, by anna) is in progress"]
    );
    assert!(
        explain_node(9, &directory, &reports, None, 0).is_none()
            && explain_shard(ShardId(9), &directory, &reports).is_none()
    );
}

#[test]
fn of_a_node_that_is_away_is_said_what_becomes_of_its_replicas() {
    let said = |heal_after: Option<u64>, obstacle: Option<&str>| {
        let lasts = Duration::from_millis(40_900);
        let heal_after = heal_after.map(Duration::from_secs);
        Absence { lasts, heal_after, obstacle: obstacle.map(str::to_owned) }.to_string()
    };
    let table = [
        (said(Some(300), None), "it has been unreachable for 40 s. At 300 s its replicas are rebuilt on other nodes"),
        (
            said(None, None),
            "it has been unreachable for 40 s. Its replicas are not rebuilt, because heal_after_ms is 0",
        ),
        (
            said(Some(300), Some("there are too few nodes")),
            "it has been unreachable for 40 s. Its replicas cannot be rebuilt on other nodes: there are too few nodes",
        ),
    ];
    for (said, expected) in table {
        assert_eq!(said, expected);
    }
    let directory = directory(on_its_way());
    let absence = Absence::default();
    let explained = |node| explain_node(node, &directory, &Reports::new(), Some(&absence), 0).expect("there is one");
    assert!(explained(3).contains(&absence.to_string()));
    assert!(!explained(4).contains(&absence.to_string()), "nothing of it is missing");
}

#[test]
fn a_plan_names_what_the_cluster_does_not_survive_without_a_node() {
    let removed = |kind: OperationKind, nodes: u64, node_id, voters: &[NodeId]| {
        let cluster = directory::Cluster {
            id: [7; 16],
            incarnation: 1,
            shards: 1,
            feature_level: 3,
            last_node_id: nodes,
            placement_generation: 1,
            last_operation_id: 0,
            balanced_node_id: nodes,
            replication_factor: 0,
        };
        let nodes = (1..=nodes).map(|node| (node, NodeInfo::default())).collect();
        let directory = Directory { cluster: Some(cluster), nodes, ..Default::default() };
        let spec = v1::OperationSpec { kind: kind.into(), node_id, ..Default::default() };
        would_be(&spec, &directory, &voters.iter().copied().collect())
    };
    let copies =
        "After that, node 2 is only a standby and can't take over by itself. A third node makes the cluster safe";
    let alone = "After that, if node 1 is lost, all data that is not in a backup is lost too";
    let table = [
        (
            removed(OperationKind::Decommission, 5, 4, &[1, 2, 3]),
            "node 4 would be removed from the cluster and would stop".to_owned(),
        ),
        (
            removed(OperationKind::Replace, 5, 3, &[1, 2, 3]),
            "node 3 would be removed from the cluster. Another node would take over its vote in the directory"
                .to_owned(),
        ),
        (
            removed(OperationKind::Decommission, 3, 3, &[1, 2, 3]),
            format!("node 3 would be removed from the cluster and would stop. {copies}"),
        ),
        (removed(OperationKind::Replace, 2, 2, &[1]), format!("node 2 would be removed from the cluster. {alone}")),
    ];
    for (would_be, expected) in table {
        assert_eq!(would_be, expected);
    }
}

#[test]
fn the_directory_is_explained_like_a_shard() {
    let led = LeaderReport { voters: vec![1, 2, 3], ..Default::default() };
    let group = GroupReport { group: 0, term: 3, leader: Some(led), ..Default::default() };
    let first = NodeReport { node_id: 1, groups: vec![group], ..Default::default() };
    let others = (2..=4).map(|node_id| (node_id, Ok(NodeReport { node_id, ..Default::default() })));
    let mut reports: Reports = std::iter::once((1, Ok(first))).chain(others).collect();
    let mut directory = directory(on_its_way());
    let votes = "node 1 leads the directory. Nodes [1, 2, 3] are its voters, and every node has a copy";
    assert_eq!(explain_directory(&directory, &reports), [votes, "no action is needed"]);
    assert_eq!(explain_directory(&directory, &Reports::new()).len(), 1);
    let reasons = explain_node(2, &directory, &reports, None, 0).expect("there is one");
    assert_eq!(reasons[1], "it is a voter of the directory");

    let spec = v1::OperationSpec {
        kind: OperationKind::Move.into(),
        shard: OperationStep::DIRECTORY,
        from_node_id: 2,
        to_node_id: 4,
        ..Default::default()
    };
    assert_eq!(title(&spec), "move the directory from node 2 to node 4");
    let from_ids = vec![1, 2, 3];
    let to_ids = vec![1, 4, 3];
    let mut step = OperationStep { shard: spec.shard, from_ids, to_ids, ..Default::default() };
    step.set_state(StepState::Moving);
    let mut operation = record(&spec, "anna".into(), String::new());
    (operation.operation_id, operation.steps) = (7, vec![step]);
    operation.set_state(OperationState::Running);
    directory.operations.insert(7, operation.clone().into());
    let moves = "operation 7 (move the directory from node 2 to node 4, by anna) is moving it to nodes [1, 4, 3]";
    assert_eq!(
        explain_directory(&directory, &reports),
        [votes, moves, "the move is waiting because node 4 is being added"]
    );
    assert_eq!(to_wire(&operation, &directory, Some(&reports), 0).steps[0].waits_for, "node 4 is being added");

    directory.operations.clear();
    reports.insert(3, Err("connection refused".into()));
    let silent = "node 3 does not answer. If it stays away, another node takes over its vote";
    assert_eq!(explain_directory(&directory, &reports), [votes, silent]);

    // Nothing can be moved, and no node can join.
    reports.insert(1, Err("connection refused".into()));
    let reasons = explain_directory(&directory, &reports);
    let [nobody, next] = reasons.as_slice() else { panic!("{reasons:?}") };
    assert!(nobody.ends_with("no node leads it") && next.contains("nodes [1, 3] do not answer. Start them"), "{next}");
    assert_eq!(leaderless(&reports).as_ref(), Some(next));
}

#[test]
fn clients_and_the_directory_have_the_same_numbers() {
    for number in 0..12 {
        let kinds = (OperationKind::try_from(number), directory::OperationKind::try_from(number));
        assert_eq!(kinds.0.map(|kind| kind.as_str_name()).ok(), kinds.1.map(|kind| kind.as_str_name()).ok());
        let states = (v1::OperationState::try_from(number), OperationState::try_from(number));
        assert_eq!(states.0.map(|state| state.as_str_name()).ok(), states.1.map(|state| state.as_str_name()).ok());
        let steps = (v1::StepState::try_from(number), StepState::try_from(number));
        assert_eq!(steps.0.map(|state| state.as_str_name()).ok(), steps.1.map(|state| state.as_str_name()).ok());
    }
}
