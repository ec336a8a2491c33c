//! The other nodes refuse a copy of a node's data, but never the node itself, at whatever moment it was killed.

use std::fs;

use andante_testkit::cluster::{Cluster, Setup, copy_dir, until};

/// The exit code of a node that had to stop.
const FATAL: i32 = 70;
/// The position of the node that is copied.
const ORIGINAL: usize = 2;

/// Runs a node until it ends. Returns its exit code and what it logged in this run.
fn run_to_end(cluster: &mut Cluster, i: usize) -> (Option<i32>, String) {
    let earlier = cluster.members[i].logged().len();
    cluster.run(i);
    (cluster.until_ended(i).code(), cluster.members[i].logged().split_off(earlier))
}

/// Waits until all three nodes work. The status itself stays degraded for a while, because it names the refused copies.
fn until_all_work(cluster: &Cluster) {
    cluster.until_status("all nodes to work", |status| {
        status.nodes.iter().all(|node| node.error.is_empty())
            && status.shards.iter().chain(&status.directory).all(|shard| shard.leader != 0 && !shard.under_replicated)
    });
}

#[test]
fn copies_of_a_node_are_refused_and_the_node_itself_is_not() {
    let mut cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 3, 2));
    cluster.until_healthy();
    let copy = cluster.add();

    // If the original writes during the copying, the copy's log looks damaged, and the test makes another copy.
    let address = cluster.members[ORIGINAL].peer;
    let (exit, logged) = until("a copy to be refused because the original runs", || {
        copy_dir(&cluster.members[ORIGINAL].data_dir, &cluster.members[copy].data_dir);
        Some(run_to_end(&mut cluster, copy)).filter(|(_, logged)| logged.contains(&format!(" at {address}")))
    });
    assert_eq!(exit, Some(FATAL), "{logged}");
    until_all_work(&cluster);

    // The original starts again after it was killed at each step of its admission.
    let points = cluster.dir().join("points");
    fs::create_dir(&points).expect("a folder");
    cluster.members[ORIGINAL].args = ["--crash-points", points.to_str().expect("text")].map(str::to_owned).into();
    for point in ["after-a-start-is-admitted", "after-a-start-is-marked"] {
        cluster.kill(ORIGINAL);
        fs::write(points.join(point), "").expect("the folder can be written");
        assert_eq!(run_to_end(&mut cluster, ORIGINAL).0, None, "the node aborts at {point}");
        cluster.restart(ORIGINAL);
    }

    // The original has started since the copy was made, so the copy is refused even while the original is down.
    cluster.kill(ORIGINAL);
    let (exit, logged) = run_to_end(&mut cluster, copy);
    assert!(exit == Some(FATAL) && logged.contains("old copy"), "{exit:?}: {logged}");
    cluster.restart(ORIGINAL);
    until_all_work(&cluster);
}
