//! Nodes stop cleanly without a quorum.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use andante_testkit::{
    cluster::{Cluster, Setup},
    inject::show,
    optimised_program,
};

use crate::common::ANDANTE;

/// Docker kills a container that has not ended this long after SIGTERM.
const DOCKER_KILLS_AFTER: Duration = Duration::from_secs(10);

/// Stops the last node of three after the others were killed. Returns how long that took.
fn stop_the_last_node(program: &Path) -> Duration {
    let mut cluster = Cluster::start(Setup::new(program, 3, 2));
    cluster.until_healthy();
    cluster.kill(0);
    cluster.kill(1);
    let begun = Instant::now();
    assert!(cluster.terminate(2).success());
    begun.elapsed()
}

/// Stops three nodes at the same moment. Returns how long that took.
fn stop_all_nodes_together(program: &Path) -> Duration {
    let mut cluster = Cluster::start(Setup::new(program, 3, 4));
    cluster.until_healthy();
    let begun = Instant::now();
    cluster.members.iter().for_each(|member| member.signal("TERM"));
    (0..3).for_each(|i| assert!(cluster.until_ended(i).success(), "node {i}"));
    begun.elapsed()
}

#[test]
fn a_node_whose_peers_are_gone_stops_cleanly() {
    stop_the_last_node(ANDANTE.as_ref());
}

#[test]
fn nodes_that_are_stopped_together_stop_cleanly() {
    stop_all_nodes_together(ANDANTE.as_ref());
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_nodes_without_a_quorum_stop_before_docker_kills_them() {
    let last = stop_the_last_node(&optimised_program());
    let together = stop_all_nodes_together(&optimised_program());
    show(format!("the last node of three stopped in {last:.1?}, and three nodes together in {together:.1?}"));
    assert!(last.max(together) < DOCKER_KILLS_AFTER);
}
