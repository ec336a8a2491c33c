//! A cluster in three zones survives the loss of each, also after an outage has crowded its replicas.
#![cfg(target_os = "linux")]

use andante_api::v1::{ClusterHealth, GetClusterStatusResponse};
use andante_testkit::cluster::{Cluster, Setup};

fn survives_every_zone(status: &GetClusterStatusResponse) -> bool {
    status.health() == ClusterHealth::Healthy && status.zones.iter().filter(|zone| zone.survives_loss).count() == 3
}

#[test]
fn replicas_and_voters_are_spread_again_when_a_zone_returns_and_then_outlive_another_zone() {
    let args_of = ["a", "a", "b", "c"].map(|zone| vec!["--zone".to_owned(), zone.to_owned()]).into();
    let mut cluster = Cluster::start(Setup { args_of, ..Setup::new(env!("CARGO_BIN_EXE_andante"), 4, 2) });
    let status = cluster.until_status("replicas and voters to be spread", survives_every_zone);
    let lost = cluster.node_id(&status, 3);
    cluster.command(0, &["cluster", "settings", "--set", "heal_after_ms=5000"]);

    cluster.kill(3);
    let crowded = cluster.until_status("zone a to take over the replicas and the vote", |status| {
        let mut groups = status.shards.iter().chain(&status.directory);
        groups.all(|group| group.leader != 0 && group.replicas.iter().all(|one| !one.voter || one.node_id != lost))
    });
    assert_eq!((&crowded.zones[0].stopped_shards[..], crowded.zones[0].stops_directory), (&[0, 1][..], true));

    cluster.restart(3);
    cluster.until_status("replicas and voters to be spread again", survives_every_zone);
    cluster.kill(0);
    cluster.kill(1);
    cluster.until_status("everything to answer without zone a", |status| {
        status.health() == ClusterHealth::Degraded
            && status.nodes.iter().filter(|node| node.error.is_empty()).count() == 2
    });
    cluster.command(2, &["track", "block", "song", "--reason", "a write to the directory"]);
}
