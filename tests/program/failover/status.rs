//! The output of `andante cluster status`, for people and for scripts, while nodes die and restart.

use std::thread;

use serde_json::Value;

use crate::failover::{
    alone,
    cluster::{Cluster, Setup, until},
    program,
};

/// Few shards: these tests are about nodes.
const STATUS_SHARDS: u32 = 4;
/// The node that receives the queries. It keeps running.
const ASKED: usize = 0;
/// Leaderships that move while the status is asked for.
const HAND_OVERS: usize = 12;

/// The exit code and the output of the command.
fn status(cluster: &Cluster, more: &[&str]) -> (i32, String) {
    let output = cluster.try_command(ASKED, &[&["cluster", "status"], more].concat());
    (output.status.code().expect("it ends by itself"), String::from_utf8(output.stdout).expect("text"))
}

/// Waits until the outputs for scripts and for people both say this. Returns the one for scripts.
fn becomes(cluster: &Cluster, exit: i32, health: &str, verdict: &str) -> Value {
    let line = format!("{health}: {verdict}");
    until(&line, || {
        let (code, text) = status(cluster, &["--json"]);
        let json: Value = serde_json::from_str(&text).ok()?;
        let says = json["verdict"].as_str().is_some_and(|says| says.starts_with(verdict));
        let (code_for_people, text) = status(cluster, &[]);
        let says_to_people = text.lines().any(|said| said.starts_with(&line));
        let agrees = says && says_to_people && json["health"] == health && code == exit && code_for_people == exit;
        agrees.then_some(json)
    })
}

#[test]
fn the_status_tells_people_and_scripts_the_same_while_nodes_die_and_come_back() {
    let _alone = alone();
    let mut cluster = Cluster::start(Setup::new(program(), 3, STATUS_SHARDS));
    let healthy = "all 4 shards answer; survives 1 more failure";
    let seen = becomes(&cluster, 0, "healthy", healthy);
    assert_eq!(seen["survives"], 1);
    let id = |i: usize| {
        let address = Value::from(cluster.members[i].peer.to_string());
        let nodes = seen["nodes"].as_array().expect("nodes");
        let node = nodes.iter().find(|node| node["address"] == address).expect("it is listed");
        assert_eq!(node["up"], true);
        node["node"].clone()
    };
    let (second, third) = (id(1), id(2));

    cluster.kill(2);
    // The shards and the directory have two of three replicas each.
    let verdict = format!(
        "every shard answers, but node {third} does not answer, 5 shards are under-replicated; survives no further \
         failure"
    );
    let seen = becomes(&cluster, 10, "degraded", &verdict);
    assert_eq!(seen["survives"], 0);
    for node in seen["nodes"].as_array().expect("nodes") {
        let (is_up, error) = (node["up"] == true, node["error"].as_str().expect("text"));
        assert_eq!((is_up, error.is_empty()), (node["node"] != third, node["node"] != third), "{node}");
    }

    cluster.kill(1);
    let seen = becomes(&cluster, 11, "unavailable", "4 of 4 shards do not answer (shard 0: ");
    assert_eq!(seen["survives"], 0);
    let up = seen["nodes"].as_array().expect("nodes").iter().filter(|node| node["up"] == true).count();
    assert_eq!(up, 1, "neither {second} nor {third}");
    let output = cluster.try_command(1, &["cluster", "status"]);
    assert_eq!(output.status.code(), Some(5), "whoever asks a dead node learns nothing of the others");

    for i in [1, 2] {
        cluster.run(i);
    }
    for i in [1, 2] {
        cluster.until_ready(i);
    }
    becomes(&cluster, 0, "healthy", healthy);
}

#[test]
fn a_leadership_on_its_way_is_no_outage() {
    let _alone = alone();
    let cluster = Cluster::start(Setup::new(program(), 3, STATUS_SHARDS));
    becomes(&cluster, 0, "healthy", "all 4 shards answer");
    let (mut asked, mut outages) = (0, Vec::new());
    thread::scope(|scope| {
        let hand_overs = scope.spawn(|| {
            for to in ["1", "2", "3"].iter().cycle().take(HAND_OVERS) {
                let transfer = ["cluster", "transfer", "0", "--to", to, "--reason", "a test", "--wait"];
                let output = cluster.try_command(ASKED, &transfer);
                assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            }
        });
        while !hand_overs.is_finished() && outages.is_empty() {
            let (code, text) = status(&cluster, &[]);
            asked += 1;
            outages.extend((code == 11).then_some(text));
        }
    });
    assert!(outages.is_empty(), "after {asked} answers: {}", outages[0]);
    assert!(asked >= HAND_OVERS, "{asked}");
}
