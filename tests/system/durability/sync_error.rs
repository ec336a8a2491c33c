//! The disk refuses a sync in the middle of a replay.

use andante_testkit::{
    inject::{Injection, strace},
    skip::skip,
};

use super::{
    digests,
    node::{self, FATAL},
    replay::{Replay, moments},
};

#[test]
fn a_node_whose_sync_fails_stops_and_has_acknowledged_nothing_that_is_lost() {
    if let Err(why) = strace() {
        return skip("the test of failing syncs", &why);
    }
    let mut node = node::prepare();
    node.restart(0);
    let mut replay = Replay::start(&node);
    replay.until_billed(moments(1)[0]);
    // The writes succeed, and only the sync reports the error.
    let injection = Injection::attach(node.members[0].pid().expect("the node runs"), "fsync,fdatasync:error=EIO");
    assert_eq!(node.until_ended(0).code(), Some(FATAL));
    drop(injection);
    digests::stored(&node);
    node.restart(0);
    replay.check_promises(&node);
}
