//! The disk refuses a sync under load.

use andante_testkit::{
    inject::{Injection, strace},
    skip::skip,
};

use super::{
    digests, load,
    node::{self, FATAL},
};

#[test]
fn a_node_whose_sync_fails_stops_and_has_acknowledged_nothing_that_is_lost() {
    if let Err(why) = strace() {
        return skip("the test of failing syncs", &why);
    }
    let mut node = node::prepare();
    node.restart(0);
    let load = load::start(&node);
    load.run_one_phase();
    // The writes succeed, and only the sync reports the error.
    let injection = Injection::attach(node.members[0].pid().expect("the node runs"), "fsync,fdatasync:error=EIO");
    assert_eq!(node.until_ended(0).code(), Some(FATAL));
    drop(injection);
    digests::stored(&node);
    node.restart(0);
    load::finish(load);
}
