//! Operators' daily work with real processes: maintenance, safe restarts, five replicas, and a node with a new disk.

use std::{fs, os::unix::fs::PermissionsExt as _};

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse};
use andante_testkit::cluster::{Cluster, Setup, until};

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");
const REFUSED: i32 = 4;
const NOT_NOW: i32 = 10;

fn exit(cluster: &Cluster, args: &[&str]) -> Option<i32> {
    cluster.try_command(0, args).status.code()
}

/// Whether every shard and the directory have a leader and accept writes, and every shard has this many voters.
fn all_serve(status: &GetClusterStatusResponse, voters: usize) -> bool {
    let mut groups = status.shards.iter().chain(&status.directory);
    groups.all(|group| group.leader != 0 && group.probe_error.is_empty())
        && status.shards.iter().all(|shard| shard.replicas.iter().filter(|replica| replica.voter).count() == voters)
}

#[test]
fn a_node_in_maintenance_keeps_its_replicas_and_leads_nothing_even_after_a_restart() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 3));
    let id = cluster.node_id(&cluster.until_balanced(), 2);
    let node = id.to_string();
    let other = "1";
    cluster.command(0, &["cluster", "transfer", "directory", "--to", &node, "--wait"]);
    cluster.command(0, &["cluster", "maintain", &node, "--reason", "new kernel", "--wait"]);
    let is_idle = |status: &GetClusterStatusResponse| {
        let mut groups = status.shards.iter().chain(&status.directory);
        all_serve(status, 3) && groups.all(|group| group.leader != id)
    };
    cluster.until_status("the node to lead nothing", is_idle);
    assert_eq!(exit(&cluster, &["cluster", "transfer", "0", "--to", &node]), Some(REFUSED));

    cluster.command(0, &["cluster", "can-stop", &node, "--wait", "2m"]);
    assert_eq!(exit(&cluster, &["cluster", "can-stop", other]), Some(NOT_NOW), "two nodes would be down");
    assert!(cluster.terminate(2).success());
    // The restart also takes away rights that an earlier release had left on the data directory.
    let dir = cluster.members[2].data_dir.clone();
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).expect("the directory is ours");
    cluster.restart(2);
    assert_eq!(fs::metadata(&dir).expect("is there").permissions().mode() & 0o777, 0o700);
    assert!(cluster.members[2].get("/servingz").is_some_and(|response| response.starts_with("HTTP/1.1 200")));
    let status = cluster.until_status("the node to still lead nothing", is_idle);
    assert!(status.notes.iter().any(|note| note.text.contains("maintenance") && note.text.contains("new kernel")));

    cluster.command(0, &["cluster", "end-maintenance", &node]);
    assert!(cluster.until_balanced().shards.iter().any(|shard| shard.leader == id));

    cluster.command(0, &["cluster", "can-stop", "--wait", "2m"]);
    cluster.kill(2);
    assert_eq!(exit(&cluster, &["cluster", "can-stop", other]), Some(NOT_NOW), "a node has just died");
}

#[test]
fn five_replicas_survive_two_killed_nodes_and_can_become_three_again() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 5, 2));
    cluster.until_healthy();
    assert_eq!(exit(&cluster, &["cluster", "replicate", "4"]), Some(REFUSED));
    // The command is refused while the cluster still spreads its shards over the new nodes.
    let replicate = |cluster: &Cluster, factor| {
        let args = ["cluster", "replicate", factor, "--moves-at-once", "2", "--wait"];
        until("the new factor", || (exit(cluster, &args) == Some(0)).then_some(()));
    };
    replicate(&cluster, "5");
    let status = cluster.until_status("five voters", |status| all_serve(status, 5) && status.survives == 2);
    assert_eq!(status.replication_factor, 5);

    let victims = [3, 4];
    let ids = victims.map(|i| cluster.node_id(&status, i));
    for (shard, id) in ["0", "directory"].into_iter().zip(ids) {
        cluster.command(0, &["cluster", "transfer", shard, "--to", &id.to_string(), "--wait"]);
    }
    victims.into_iter().for_each(|i| cluster.kill(i));
    cluster.until_status("all shards to serve without two nodes", |status| {
        all_serve(status, 5) && status.nodes.iter().filter(|node| !node.error.is_empty()).count() == 2
    });
    victims.into_iter().for_each(|i| cluster.restart(i));
    cluster.until_healthy();
    replicate(&cluster, "3");
    cluster.until_status("three voters", |status| all_serve(status, 3) && status.replication_factor == 3);
}

#[test]
fn a_node_that_returns_with_an_empty_disk_takes_only_the_replicas_of_its_predecessor() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 4, 4));
    let before = cluster.until_status("all four nodes to have three replicas", |status| {
        let is_moving = status.shards.iter().any(|shard| shard.operation_id != 0);
        status.health() == ClusterHealth::Healthy && !is_moving && status.nodes.iter().all(|node| node.replicas == 3)
    });
    let former = cluster.node_id(&before, 3);
    cluster.kill(3);
    fs::remove_dir_all(&cluster.members[3].data_dir).expect("the disk is gone");
    cluster.restart(3);
    let after = cluster.until_status("the former node to be removed", |status| {
        status.health() == ClusterHealth::Healthy && status.nodes.iter().all(|node| node.node_id != former)
    });
    let new = cluster.node_id(&after, 3);
    for (before, after) in before.shards.iter().zip(&after.shards) {
        let mut expected: Vec<u64> =
            before.target.iter().map(|node| if *node == former { new } else { *node }).collect();
        let mut target = after.target.clone();
        expected.sort_unstable();
        target.sort_unstable();
        assert_eq!(target, expected, "shard {}", after.shard);
    }
}
