//! The command line backs up a cluster under load and restores the backup into a cluster of another size.

use andante_api::v1::OutcomeStatus;
use andante_testkit::cluster::until;
use tokio::runtime::Runtime;

use crate::common::{
    Mode, Workload,
    workload::{CAMPAIGNS, import, place, request, spec, stream},
};

/// The campaigns that get no traffic, in addition to those of the workload.
const QUIET_CAMPAIGNS: usize = 400;
const REFUSED: i32 = 4;

#[test]
fn a_backup_under_load_is_restored_into_a_cluster_of_another_size() {
    let mode = Mode::counted();
    let runtime = Runtime::new().expect("a runtime");
    let old = mode.start(3);
    let client = mode.client(&runtime, old.addresses());
    runtime.block_on(import(&client, (CAMPAIGNS..CAMPAIGNS + QUIET_CAMPAIGNS).map(spec)));
    let load = Workload::start(&old, &mode);
    load.run_one_phase();
    let placement = until("a placement", || runtime.block_on(place(&client, &request([0]))).ok()?.pop());

    let folder = tempfile::tempdir().expect("a temporary folder");
    let dir = folder.path().join("backup");
    let dir = dir.to_str().expect("text");
    let created = old.json(0, &["backup", "create", dir]);
    assert_eq!(created["campaigns"], CAMPAIGNS + QUIET_CAMPAIGNS);
    let verified = old.json(0, &["backup", "verify", dir]);
    assert!(created.as_object().expect("an object").iter().all(|(key, value)| verified[key] == *value), "{verified}");
    let into_the_old_cluster = old.try_command(0, &["backup", "restore", dir]);
    assert_eq!(into_the_old_cluster.status.code(), Some(REFUSED), "the cluster has campaigns");
    load.finish();
    drop(old);

    let new = Mode { shards: 7, ..mode.clone() }.start(2);
    let restored = new.json(0, &["backup", "restore", dir]);
    assert_eq!((&restored["backup"], &restored["incarnation"]), (&verified, &2.into()));
    let client = mode.client(&runtime, new.addresses());
    for status in [OutcomeStatus::Billed, OutcomeStatus::Duplicate] {
        let reported = runtime.block_on(client.report(vec![stream(placement.token.clone())])).expect("an answer");
        assert_eq!(reported[0].status, status, "the token is from the old cluster");
    }
}
