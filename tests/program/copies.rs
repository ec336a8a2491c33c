//! Copies of a node's data in real processes: other nodes refuse them within moments, and never the node itself, whenever
//! it was killed.

use std::{
    fs::{self, File},
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::{Command, Stdio},
};

use serde_json::Value;

use andante_testkit::cluster::{Cluster, Setup, until};

const PROGRAM: &str = env!("CARGO_BIN_EXE_andante");
/// Exit code of a node that had to stop.
const FATAL: i32 = 70;

/// Starts a node with a copy of another one's data, at other addresses; returns its exit code and what it said.
fn run_copy(cluster: &Cluster, of: usize) -> (Option<i32>, String) {
    let (data, log) = (cluster.dir().join("copy"), cluster.dir().join("copy.log"));
    if data.exists() {
        fs::remove_dir_all(&data).expect("removed");
    }
    let from = &cluster.members[of].data_dir;
    let copied = Command::new("cp").arg("-a").args([from, &data]).status();
    assert!(copied.is_ok_and(|status| status.success()), "{} can't be copied", from.display());
    start_elsewhere(cluster, &data, &log)
}

/// Runs a node from this folder until it ends.
fn start_elsewhere(cluster: &Cluster, data: &Path, log: &Path) -> (Option<i32>, String) {
    let IpAddr::V4(ip) = cluster.members[0].peer.ip() else { panic!("nodes listen on 127/8") };
    let [_, _, high, low] = ip.octets();
    let ip = Ipv4Addr::new(127, 100, high, low);
    let output = File::create(log).expect("a log");
    let mut command = Command::new(PROGRAM);
    command.args(["node", "--log-format", "json", "--data-dir"]).arg(data);
    for (flag, port) in [("--grpc", 7400), ("--http", 7401), ("--peer", 7402)] {
        command.args([flag, &format!("{ip}:{port}")]);
    }
    command.stdin(Stdio::null()).stdout(output.try_clone().expect("a second handle")).stderr(output);
    let mut child = command.spawn().expect("it starts");
    let ended = until("the copy to end", || child.try_wait().expect("it is our child"));
    (ended.code(), fs::read_to_string(log).expect("readable"))
}

/// Waits until nothing is wrong but the copies, of which the status speaks for a while.
fn until_undisturbed(cluster: &Cluster) {
    until("the cluster to work as before", || {
        let said = cluster.try_command(0, &["cluster", "status", "--json"]).stdout;
        let status: Value = serde_json::from_slice(&said).ok()?;
        let is_refused = |trouble: &Value| trouble["text"].as_str().is_some_and(|text| text.contains("is refused"));
        status["troubles"].as_array()?.iter().all(is_refused).then_some(())
    });
}

#[test]
fn copies_of_a_node_are_refused_and_the_node_itself_is_not() {
    let mut cluster = Cluster::start(Setup::new(PROGRAM, 3, 2));
    cluster.until_healthy();
    let refused = format!(" runs at {}", cluster.members[2].peer);

    // If the node writes meanwhile, its log looks damaged in the copy, and the next copy is tried.
    let (exit, said) = until("a copy to be refused as one", || {
        Some(run_copy(&cluster, 2)).filter(|(_, said)| said.contains(&refused))
    });
    assert_eq!(exit, Some(FATAL), "{said}");
    until_undisturbed(&cluster);

    // Killed at each step of being admitted, it starts again.
    let points = cluster.dir().join("points");
    fs::create_dir(&points).expect("made");
    cluster.members[2].args = ["--crash-points", points.to_str().expect("text")].map(str::to_owned).into();
    for point in ["after-a-start-is-admitted", "after-a-start-is-marked"] {
        cluster.kill(2);
        fs::write(points.join(point), "").expect("written");
        cluster.run(2);
        assert!(!cluster.until_ended(2).success(), "{point}");
        cluster.run(2);
        cluster.until_ready(2);
    }

    // The copy is refused for good: the node has started since.
    cluster.kill(2);
    let (data, log) = (cluster.dir().join("copy"), cluster.dir().join("copy.log"));
    let (exit, said) = start_elsewhere(&cluster, &data, &log);
    assert!(exit == Some(FATAL) && said.contains("the data here is an old copy"), "{exit:?}: {said}");
    cluster.run(2);
    cluster.until_ready(2);
    until_undisturbed(&cluster);
}
