//! An operator moves shards, and drains, decommissions and replaces nodes under load.

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse};
use andante_testkit::{cluster::Cluster, inject::show};

use crate::common::{Mode, Workload, workload::Period};

/// The exit code of a node that was removed from its cluster.
const REMOVED: i32 = 71;

/// Runs an operation through the first node, and checks that it ends as done.
#[track_caller]
pub(crate) fn operate(cluster: &Cluster, args: &[&str]) {
    let ended = cluster.json(0, &[&["cluster"], args, &["--wait", "--reason", "a test", "--timeout", "60s"]].concat());
    assert_eq!(ended["state"], "done", "{ended}");
}

/// Plans moves of single replicas, leaders among them, as shard, source and target. Each goes to the node that has the
/// fewest replicas by then.
fn plan_moves(status: &GetClusterStatusResponse, count: usize) -> Vec<[String; 3]> {
    let mut placements: Vec<Vec<u64>> = status.shards.iter().map(|shard| shard.target.clone()).collect();
    let plan = |step: usize| {
        let shard = step % placements.len();
        let replicas = |node: &u64| placements.iter().filter(|nodes| nodes.contains(node)).count();
        let spare = status.nodes.iter().map(|node| node.node_id).filter(|node| !placements[shard].contains(node));
        let to = spare.min_by_key(replicas).expect("five nodes");
        let from = std::mem::replace(&mut placements[shard][shard % 3], to);
        [shard as u64, from, to].map(|number| number.to_string())
    };
    (0..count).map(plan).collect()
}

/// What the load saw in each part of the scenario.
struct Periods {
    undisturbed: Period,
    moving: Period,
    emptying: Period,
    replacing: Period,
}

fn move_drain_and_replace(mode: &Mode, moves: usize) -> Periods {
    let mut cluster = mode.start(5);
    let status = cluster.until_balanced();
    let [killed, decommissioned, drained] = [2, 3, 4].map(|i| cluster.node_id(&status, i).to_string());
    let mut load = Workload::start(&cluster, mode);
    load.run_one_phase();
    load.end_period("at the start");

    // Undisturbed periods alternate with the moves, so that other work on the machine affects both alike.
    let mut undisturbed = Period::default();
    let mut moving = Period::default();
    for [shard, from, to] in &plan_moves(&status, moves) {
        let args = ["move", shard, "--from", from, "--to", to];
        // Starting the program costs more than a move, so the undisturbed period starts it too.
        cluster.command(0, &[&["cluster"], &args[..], &["--dry-run"]].concat());
        load.run_one_phase();
        undisturbed.add(&load.end_period("between two moves"));
        operate(&cluster, &args);
        moving.add(&load.end_period("while a replica moved"));
    }

    operate(&cluster, &["drain", &drained]);
    operate(&cluster, &["uncordon", &drained]);
    operate(&cluster, &["rebalance"]);
    operate(&cluster, &["decommission", &decommissioned]);
    assert_eq!(cluster.until_ended(3).code(), Some(REMOVED));
    let emptying = load.end_period("while nodes were drained and decommissioned");

    cluster.kill(2);
    cluster.until_status("every shard to answer again", |status| status.health() == ClusterHealth::Degraded);
    load.run_one_phase();
    load.end_period("after a node was killed");
    operate(&cluster, &["replace", &killed]);
    cluster.until_healthy();
    let replacing = load.end_period("while the killed node was replaced");
    load.finish();
    Periods { undisturbed, moving, emptying, replacing }
}

#[test]
fn no_request_fails_while_shards_move_and_nodes_are_drained_decommissioned_and_replaced() {
    move_drain_and_replace(&Mode::counted(), 2);
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_operations_cost_little_latency_and_at_most_half_of_the_throughput() {
    /// While shards move, the 99th percentile of the score latency grows at most by this factor.
    const P99_GROWTH_MAX: f64 = 1.5;
    let Periods { undisturbed, moving, emptying, replacing } = move_drain_and_replace(&Mode::timed(), 16);
    show(format!(
        "undisturbed: {undisturbed}\nmoving replicas: {moving}\nemptying nodes: {emptying}\n\
         replacing a node: {replacing}"
    ));
    for period in [&moving, &emptying, &replacing] {
        assert!(period.billed_per_second() >= undisturbed.billed_per_second() / 2.0, "{period}");
    }
    assert!(moving.score_p99() <= undisturbed.score_p99().mul_f64(P99_GROWTH_MAX));
}
