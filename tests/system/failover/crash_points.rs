//! The node that carries out a move dies at each of its steps, and another node finishes the move.

use std::path::Path;

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse};
use andante_testkit::cluster::{Cluster, until};
use serde_json::Value;

use crate::common::Mode;

/// A node that reaches one of these points aborts if it finds a file of that name, and removes the file first.
const CRASH_POINTS: [&str; 10] = [
    "before-step-begins",
    "after-step-begins",
    "after-learners-are-added",
    "before-leader-hands-over",
    "after-leader-hands-over",
    "after-voters-change",
    "before-step-is-done",
    "after-step-is-done",
    "before-operation-ends",
    "after-operation-ends",
];

/// Runs a subcommand of `andante cluster` that may fail. The caller checks its effect.
fn attempt(cluster: &Cluster, asked: usize, args: &[&str]) {
    cluster.try_command(asked, &[&["cluster"], args].concat());
}

/// Makes the directory's leader, which carries out operations, the preferred leader of the only shard. That one node
/// then reaches all crash points.
fn until_executor_leads(cluster: &Cluster, asked: usize) -> GetClusterStatusResponse {
    until("the directory's leader to lead the shard", || {
        let status = cluster.members[asked].status().filter(|status| status.health() == ClusterHealth::Healthy)?;
        let executor = status.directory.as_ref()?.leader;
        let shard = &status.shards[0];
        let last = shard.target[2].to_string();
        let to = executor.to_string();
        if !shard.target.contains(&executor) {
            attempt(cluster, asked, &["move", "0", "--from", &last, "--to", &to, "--wait"]);
        } else if shard.target[0] != executor {
            attempt(cluster, asked, &["transfer", "0", "--to", &to, "--wait"]);
        } else if shard.leader == executor && shard.operation_id == 0 {
            return Some(status);
        }
        None
    })
}

/// Moves one replica while a node dies at a crash point. Returns the position of a node that stayed up.
fn move_with_crash(cluster: &mut Cluster, asked: usize, point: &str, folder: &Path) -> usize {
    let status = until_executor_leads(cluster, asked);
    let nodes = &status.shards[0].target;
    // The leader hands over only if its own replica moves.
    let from = if point.ends_with("leader-hands-over") { nodes[0] } else { nodes[1] };
    let to = status.nodes.iter().map(|node| node.node_id).find(|node| !nodes.contains(node)).expect("five nodes");
    let asked = cluster.position(&status, to);

    std::fs::write(folder.join(point), "").expect("the folder can be written");
    // The executor may die before it answers.
    attempt(cluster, asked, &["move", "0", "--from", &from.to_string(), "--to", &to.to_string(), "--reason", point]);
    let (dead, exit) = until(&format!("a node to die at {point}"), || {
        cluster.members.iter_mut().enumerate().find_map(|(i, member)| Some((i, member.try_ended()?)))
    });
    assert!(!exit.success() && !folder.join(point).exists(), "node {dead} ended with {exit} before {point}");
    let asked = if asked == dead { (dead + 1) % cluster.members.len() } else { asked };

    let ended = until("the operation to end", || {
        let listed = cluster.try_command(asked, &["cluster", "ops", "list", "--json"]).stdout;
        let operations: Vec<Value> = serde_json::from_slice(&listed).ok()?;
        operations.into_iter().find(|operation| operation["reason"] == point && operation["ended_ms"] != 0)
    });
    assert_eq!(ended["state"], "done", "the executor died at {point}: {ended}");
    let now = until("the status", || cluster.members[asked].status()).shards.remove(0).target;
    assert!(now.contains(&to) && !now.contains(&from) && now.len() == 3, "the executor died at {point}: {now:?}");
    cluster.run(dead);
    asked
}

#[test]
fn a_move_ends_at_whatever_step_its_executor_dies() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let setup = Mode { shards: 1, ..Mode::counted() }.setup(5);
    let mut cluster = Cluster::start(setup.with_args(&["--crash-points", folder.path().to_str().expect("text")]));
    // The test never asks the node that has just started, because that node may not know the shard's new nodes yet.
    let mut asked = 0;
    for point in CRASH_POINTS {
        asked = move_with_crash(&mut cluster, asked, point, folder.path());
    }
}
