//! The power fails under load.

use andante_testkit::{
    cluster::Cluster,
    inject::{Injection, strace},
    skip::skip,
};
use tonic::{Code, Status};

use super::{
    digests,
    disk::Disk,
    load,
    node::{self, FATAL},
};
use crate::common::Workload;

const LOSSES: usize = 2;

#[test]
fn a_power_loss_loses_nothing_acknowledged_bills_nothing_twice_and_overspends_nothing() {
    let disk = match Disk::new() {
        Ok(disk) => disk,
        Err(why) => return skip("the test of power losses", &why),
    };
    let mut node = node::prepare_on(&disk.path());
    node.restart(0);
    let load = load::start(&node);
    for _ in 0..LOSSES {
        load.run_one_phase();
        disk.cut_power();
        assert_eq!(node.until_ended(0).code(), Some(FATAL));
        disk.power_on();
        digests::stored(&node);
        node.restart(0);
    }
    load::finish(load);
}

#[test]
fn the_test_of_power_losses_fails_when_syncs_lie() {
    let disk = match strace().and_then(|()| Disk::new()) {
        Ok(disk) => disk,
        Err(why) => return skip("the proof that the test of power losses can fail", &why),
    };
    let mut node = node::prepare_on(&disk.path());
    node.restart(0);
    let load = load::start(&node);
    // After the first billings, the node's identity and the campaigns are on the disk.
    load.run_one_phase();
    let _lies = Injection::attach(node.members[0].pid().expect("the node runs"), "fsync,fdatasync:retval=0");
    lose_unsynced_billings(&disk, &mut node, &load);
}

/// Cuts the power of a node whose syncs do nothing, and checks that the loss is noticed. Either the node refuses to
/// start, or the audit finds that something is missing.
pub(super) fn lose_unsynced_billings(disk: &Disk, node: &mut Cluster, load: &Workload) {
    load.run_one_phase();
    disk.cut_power();
    node.kill(0);
    disk.power_on();
    node.run(0);
    if node.until_ready_or_ended(0).is_err() {
        return assert!(node.members[0].tail().contains("damage"), "the node refuses to start for another reason");
    }
    match load.stop_and_audit() {
        Ok((findings, _)) => assert!(findings.lost_outcomes > 0 || findings.double_billed > 0, "{findings:#?}"),
        Err(error) => assert_eq!(error.status().map(Status::code), Some(Code::NotFound), "{error}"),
    }
}
