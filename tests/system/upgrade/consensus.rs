//! Raft between the latest released program and this one, whose versions of openraft may differ.
//!
//! Each cluster has one *odd* node, which runs the other program. Every majority without one of the others needs it.

use std::path::Path;

use andante_api::v1::ShardStatus;
use andante_testkit::{
    cluster::{Cluster, until},
    skip::or_skip,
};

use super::{LEVEL_8, unpack};
use crate::{
    common::{Mode, Workload},
    failover::operations::operate,
};

const ODD: usize = 2;
const SNAPSHOT_EVERY_ENTRIES: u64 = 16;

/// Waits until the only shard has a leader that writes and satisfies a condition.
#[track_caller]
fn until_shard(cluster: &Cluster, what: &str, holds: impl Fn(&ShardStatus) -> bool) -> ShardStatus {
    let writes = |shard: &ShardStatus| shard.leader != 0 && shard.probe_error.is_empty();
    cluster.until_status(what, |status| writes(&status.shards[0]) && holds(&status.shards[0])).shards.remove(0)
}

fn transfer(cluster: &Cluster, to: usize) -> ShardStatus {
    let status = cluster.until_healthy();
    let id = cluster.node_id(&status, to);
    if status.shards[0].target[0] != id {
        operate(cluster, &["transfer", "0", "--to", &id.to_string()]);
    }
    until_shard(cluster, "the successor to lead", |shard| shard.leader == id)
}

fn play(usual: &Path, odd: &Path) {
    let mode = Mode { program: usual.into(), shards: 1, ..Mode::counted() };
    let snapshots = format!("settings.snapshot_every_entries={SNAPSHOT_EVERY_ENTRIES}");
    let level = LEVEL_8.0.to_string();
    let mut cluster = Cluster::start(mode.setup(2).with_args(&["--set", &snapshots, "--feature-level", &level]));
    assert_eq!(cluster.add(), ODD);
    cluster.members[ODD].binary = odd.into();
    cluster.restart(ODD);
    cluster.until_status("the odd node to vote", |status| status.survives == 1);
    cluster.until_balanced();
    let mut load = Workload::start(&cluster, &mode);

    // Only the other program can vote for the odd node.
    for to in [ODD, 1] {
        transfer(&cluster, to);
    }
    load.end_period("during the transfers");

    // The two that remain run different programs, and need each other's vote.
    let before = transfer(&cluster, 1);
    cluster.kill(1);
    until_shard(&cluster, "an election", |shard| shard.leader != before.leader);
    load.run_one_phase();
    cluster.restart(1);
    cluster.until_healthy();
    load.end_period("during the election");

    // Only the other program can send the odd node a snapshot.
    let failed_snapshots = |cluster: &Cluster| -> f64 {
        let failed = |node: usize| cluster.members[node].metric("andante_snapshot_failed_snapshots_total");
        (0..ODD).filter_map(failed).sum()
    };
    let failed_before = failed_snapshots(&cluster);
    cluster.kill(ODD);
    until("the leader to purge what the odd node lacks", || (failed_snapshots(&cluster) > failed_before).then_some(()));
    cluster.restart(ODD);
    let installed = || cluster.members[ODD].metric("andante_snapshot_installed_snapshots_total");
    until("the odd node to install a snapshot", || installed().filter(|count| *count > 0.0));

    // The audit now reads the ledgers that came with the snapshot.
    transfer(&cluster, ODD);
    load.run_one_phase();
    load.finish();
}

#[test]
fn a_new_node_elects_takes_over_and_catches_up_among_released_ones() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let Some(released) = or_skip("Raft among released nodes", unpack(LEVEL_8.1, dir.path())) else { return };
    play(&released, &Mode::counted().program);
}

#[test]
fn a_released_node_elects_takes_over_and_catches_up_among_new_ones() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let Some(released) = or_skip("Raft with a released node", unpack(LEVEL_8.1, dir.path())) else { return };
    play(&Mode::counted().program, &released);
}
