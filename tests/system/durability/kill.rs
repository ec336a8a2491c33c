//! `kill -9` under load.

use andante_testkit::{inject::strace, skip::skip};

use super::{digests, load, node};

const KILLS: usize = 3;
/// A starting node is killed when one of its threads reaches its first sync, at the next start its second, and so on.
const FATAL_SYNCS: [usize; 6] = [1, 2, 3, 4, 6, 9];

#[test]
fn a_killed_node_loses_nothing_acknowledged_bills_nothing_twice_and_overspends_nothing() {
    let mut node = node::prepare();
    node.restart(0);
    let load = load::start(&node);
    for _ in 0..KILLS {
        load.run_one_phase();
        node.kill(0);
        digests::stored(&node);
        node.restart(0);
    }
    load::finish(load);

    assert!(node.terminate(0).success());
    let at_the_stop = digests::logged(&node);
    assert!(!at_the_stop.is_empty(), "the node logs its hashes when it stops");
    assert_eq!(digests::stored(&node), at_the_stop, "a graceful stop and a start change nothing");
}

#[test]
fn a_node_killed_while_it_recovers_loses_nothing_either() {
    if let Err(why) = strace() {
        return skip("the test of kills during recovery", &why);
    }
    let mut node = node::prepare();
    node.restart(0);
    let load = load::start(&node);
    load.run_one_phase();
    node.kill(0);
    let mut died = 0;
    for sync in FATAL_SYNCS {
        let inject = format!("inject=fsync,fdatasync:signal=KILL:when={sync}");
        let strace = ["strace", "-D", "-f", "-q", "--seccomp-bpf", "-o", "/dev/null", "-e", &inject];
        node.members[0].wrapper = strace.map(str::to_owned).into();
        node.run(0);
        match node.until_ready_or_ended(0) {
            Ok(()) => node.kill(0),
            Err(_) => died += 1,
        }
        digests::stored(&node);
    }
    assert!(died > 0, "no start reached one of these syncs");
    node.members[0].wrapper.clear();
    node.restart(0);
    load::finish(load);
}
