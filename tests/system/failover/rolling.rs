//! Graceful restarts of all nodes, one after the other.

use andante_testkit::cluster::Cluster;

use crate::common::{Mode, Workload};

/// Restarts one node as an operator does, and checks that no request of the load fails meanwhile.
pub(crate) fn restart_gracefully(cluster: &mut Cluster, node: usize, load: &mut Workload) {
    load.run_one_phase();
    assert!(cluster.terminate(node).success(), "node {node} stops cleanly");
    load.run_one_phase();
    cluster.restart(node);
    cluster.until_healthy();
    load.end_period(&format!("while node {node} restarted"));
}

fn restart_all(mode: &Mode, rounds: usize) {
    let mut cluster = mode.start(3);
    let mut load = Workload::start(&cluster, mode);
    for restart in 0..3 * rounds {
        restart_gracefully(&mut cluster, restart % 3, &mut load);
    }
    load.finish();
}

#[test]
fn a_rolling_restart_fails_no_request() {
    restart_all(&Mode::counted(), 1);
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_a_rolling_restart_lets_no_request_miss_its_default_deadline() {
    restart_all(&Mode::timed(), 2);
}
