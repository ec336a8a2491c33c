//! The power fails in the middle of a replay.

use andante_testkit::{
    cluster::Cluster,
    inject::{Injection, strace},
    skip::skip,
};

use super::{
    digests,
    disk::Disk,
    node::{self, FATAL},
    replay::{Replay, moments},
};

const LOSSES: usize = 2;
/// The billings that are acknowledged without a real sync before the power fails.
const UNSYNCED_BILLINGS: usize = 300;
/// The exit code of a command that does not find a campaign.
const NOT_FOUND: i32 = 3;

#[test]
fn a_power_loss_loses_nothing_acknowledged_bills_nothing_twice_and_overspends_nothing() {
    let disk = match Disk::new() {
        Ok(disk) => disk,
        Err(why) => return skip("the test of power losses", &why),
    };
    let mut node = node::prepare_on(&disk.path());
    node.restart(0);
    let mut replay = Replay::start(&node);
    let mut small_budgets = node::spend_small_budgets(&node);
    for moment in moments(LOSSES) {
        replay.until_billed(moment);
        disk.cut_power();
        assert_eq!(node.until_ended(0).code(), Some(FATAL));
        disk.power_on();
        digests::stored(&node);
        node.restart(0);
    }
    replay.check_promises(&node);
    small_budgets.end_outage();
    small_budgets.finish();
}

#[test]
fn the_test_of_power_losses_fails_when_syncs_lie() {
    let disk = match strace().and_then(|()| Disk::new()) {
        Ok(disk) => disk,
        Err(why) => return skip("the proof that the test of power losses can fail", &why),
    };
    let mut node = node::prepare_on(&disk.path());
    node.restart(0);
    let mut replay = Replay::start(&node);
    // After the first billing, the node's identity and the campaigns are on the disk.
    replay.until_billed(1);
    let _lies = Injection::attach(node.members[0].pid().expect("the node runs"), "fsync,fdatasync:retval=0");
    lose_unsynced_billings(&disk, &mut node, &mut replay);
}

/// Cuts the power of a node whose syncs do nothing, and checks that the loss is noticed. Either the node refuses to
/// start, or the replay finds that something is missing.
pub(super) fn lose_unsynced_billings(disk: &Disk, node: &mut Cluster, replay: &mut Replay) {
    let synced = replay.until_billed(1);
    replay.until_billed(synced + UNSYNCED_BILLINGS);
    disk.cut_power();
    node.kill(0);
    disk.power_on();
    node.run(0);
    if node.until_ready_or_ended(0).is_err() {
        return assert!(node.members[0].tail().contains("damage"), "the node refuses to start for another reason");
    }
    match replay.finish() {
        Ok(verdict) => {
            let found = |name: &str| verdict[name].as_u64() > Some(0);
            assert!(verdict["ok"] == false && (found("lost_outcomes") || found("double_billed")), "{verdict}");
        }
        Err((exit, printed)) => assert_eq!(exit.code(), Some(NOT_FOUND), "{printed}"),
    }
}
