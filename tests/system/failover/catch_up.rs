//! A node that was down for long catches up by snapshots while the others serve.

use std::time::Duration;

use andante_testkit::{
    cluster::{Cluster, until},
    inject::show,
};

use crate::common::{Mode, Workload, workload::Period};

/// The position of the node that is down.
const ABSENT: usize = 2;
/// The absent node misses the entries of this many snapshots in each shard, so the leaders have purged what it needs.
const SNAPSHOTS_MISSED: u64 = 3;

/// Returns what the load saw while the node caught up.
fn catch_up(mode: &Mode, snapshot_every_entries: u64) -> Period {
    let setting = format!("settings.snapshot_every_entries={snapshot_every_entries}");
    let mut cluster = Cluster::start(mode.setup(3).with_args(&["--set", &setting]));
    cluster.until_healthy();
    let mut load = Workload::start(&cluster, mode);
    load.run_one_phase();

    cluster.kill(ABSENT);
    let before = cluster
        .until_status("every shard to have a leader", |status| status.shards.iter().all(|shard| shard.leader != 0));
    cluster.until_status("the logs to grow", |now| {
        let mut shards = now.shards.iter().zip(&before.shards);
        shards.all(|(now, before)| now.last_log >= before.last_log + SNAPSHOTS_MISSED * snapshot_every_entries)
    });
    load.end_period("while the node was down");

    cluster.restart(ABSENT);
    until("the node to install a snapshot of every shard", || {
        let installed = cluster.members[ABSENT].metric("andante_snapshot_installed_snapshots_total")?;
        (installed >= f64::from(mode.shards)).then_some(())
    });
    until("the node to be in sync", || cluster.is_in_step(ABSENT).then_some(()));
    let catching_up = load.end_period("while the node caught up");
    load.finish();
    catching_up
}

#[test]
fn no_request_fails_while_a_node_catches_up_by_snapshots() {
    catch_up(&Mode::counted(), 16);
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_scores_stay_quick_while_a_node_catches_up_by_snapshots() {
    const SCORE_P99_MAX: Duration = Duration::from_millis(100);
    let catching_up = catch_up(&Mode::timed(), 100);
    show(format!("while a node caught up: {catching_up}"));
    assert!(catching_up.score_p99() <= SCORE_P99_MAX);
}
