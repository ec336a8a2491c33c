//! `kill -9` of a leader under load.

use std::time::Instant;

use andante_testkit::cluster::{Cluster, Setup};

use super::{
    Mode, Workload,
    probe::{Gaps, Probes},
};

/// Kills the node that leads most shards and starts it again, `kills` times. Before each kill, every shard acknowledges
/// `warm_up_reports` probes. Returns the gaps of the shards that lost their leader.
pub(crate) fn kill_leaders(mode: &Mode, kills: usize, warm_up_reports: usize) -> Gaps {
    // Replies stay complete only if a new leader is elected within five seconds.
    let mut cluster = Cluster::start(Setup { alone: true, ..mode.setup(3) });
    cluster.until_healthy();
    let mut load = Workload::start(&cluster, mode);
    let probes = Probes::start(&cluster, mode);
    let mut gaps = Gaps::default();
    for _ in 0..kills {
        probes.until_reported(warm_up_reports);
        let status = cluster.until_healthy();
        let leader = status.nodes.iter().max_by_key(|node| node.leads).expect("three nodes").node_id;
        let victim = cluster.position(&status, leader);
        let killed = Instant::now();
        cluster.kill(victim);
        probes.until_reported(2);
        load.run_one_phase();
        for shard in status.shards.iter().filter(|shard| shard.leader == leader) {
            gaps.add(&probes, shard.shard as usize, killed);
        }
        load.end_period("while a leader was dead");
        cluster.restart(victim);
        cluster.until_healthy();
        load.end_period("while a killed node came back");
    }
    probes.finish();
    load.finish();
    gaps
}
