//! The output and the exit code of `andante cluster status` while nodes die and restart.

use andante_api::v1::ClusterHealth;
use andante_testkit::cluster::{Cluster, until};
use serde_json::Value;

use crate::common::Mode;

const UNAVAILABLE: i32 = 5;
const DEGRADED: i32 = 10;
const SHARDS_UNAVAILABLE: i32 = 11;

/// Waits until the JSON output, the text output and both exit codes agree on this health, and the JSON satisfies
/// `holds`. Returns the JSON.
#[track_caller]
fn until_shown(cluster: &Cluster, health: &str, exit_code: i32, holds: impl Fn(&Value) -> bool) -> Value {
    let status = |more: &[&str]| {
        let output = cluster.try_command(0, &[&["cluster", "status"], more].concat());
        (output.status.code() == Some(exit_code)).then(|| String::from_utf8(output.stdout).expect("text"))
    };
    until(&format!("the status to be {health}"), || {
        let json: Value = serde_json::from_str(&status(&["--json"])?).ok().filter(&holds)?;
        let verdict = format!("{health}: {}", json["verdict"].as_str()?);
        // The details in parentheses differ from call to call.
        let verdict = verdict.split(" (").next()?;
        (json["health"] == health && status(&[])?.lines().any(|line| line.starts_with(verdict))).then_some(json)
    })
}

/// The ids of the nodes that a status shows as down. Exactly those must have an error.
fn down(status: &Value) -> Vec<u64> {
    let nodes = status["nodes"].as_array().expect("nodes");
    assert!(nodes.iter().all(|node| (node["up"] == true) == (node["error"] == "")), "{status}");
    nodes.iter().filter(|node| node["up"] == false).filter_map(|node| node["node"].as_u64()).collect()
}

#[test]
fn the_status_tells_people_and_scripts_the_same_while_nodes_die_and_come_back() {
    let mut cluster = Mode::counted().start(3);
    let third = cluster.node_id(&cluster.until_healthy(), 2);
    let healthy = until_shown(&cluster, "healthy", 0, |_| true);
    assert_eq!((&healthy["survives"], down(&healthy)), (&1.into(), vec![]));

    cluster.kill(2);
    let degraded = until_shown(&cluster, "degraded", DEGRADED, |status| {
        let shards = status["shards"].as_array().expect("shards");
        down(status) == [third] && shards.iter().all(|shard| shard["under_replicated"] == true)
    });
    assert_eq!(degraded["survives"], 0);
    assert!(degraded["verdict"].as_str().is_some_and(|text| text.contains(&format!("node {third} "))), "{degraded}");

    cluster.kill(1);
    cluster.until_status("the shards to fail", |status| status.health() == ClusterHealth::Unavailable);
    let unavailable = until_shown(&cluster, "unavailable", SHARDS_UNAVAILABLE, |status| down(status).len() == 2);
    assert_eq!(unavailable["survives"], 0);
    let through_a_dead_node = cluster.try_command(1, &["cluster", "status"]);
    assert_eq!(through_a_dead_node.status.code(), Some(UNAVAILABLE));

    cluster.run(1);
    cluster.run(2);
    cluster.until_healthy();
    assert_eq!(until_shown(&cluster, "healthy", 0, |_| true)["survives"], 1);
}
