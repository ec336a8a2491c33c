//! A trace of a node's system calls shows that no report is answered before its effect is on the disk.

use andante_api::v1::OutcomeStatus;
use andante_testkit::{
    cluster::{Cluster, until},
    inject::strace,
    skip::skip,
};
use tokio::runtime::Runtime;

use super::{
    check::{Verdict, check},
    node,
};
use crate::common::{
    Mode,
    workload::{import, place, request, spec, stream},
};

/// Every call that can carry a request, a reply or a log entry, and the syncs.
const CALLS: &str = "trace=fsync,fdatasync,read,readv,recvfrom,recvmsg,write,writev,sendto,sendmsg,pwrite64,pwritev";
/// The longest string that the trace shows. No message of this test is longer, and the parser refuses a cut one.
const STRING_BYTES: &str = "16384";
/// There are enough campaigns to involve several shards.
const CAMPAIGNS: usize = 6;
/// The reports that are sent one at a time.
const ONE_BY_ONE: usize = 24;
/// The reports that are sent together over one connection, so that they share syncs.
const AT_ONCE: usize = 24;

#[test]
fn no_report_is_answered_before_the_sync_that_covers_it_returned() {
    if let Err(why) = strace() {
        return skip("the trace of a node's syncs", &why);
    }
    assert_eq!(trace_reports(&mut node::prepare()), Verdict { proven: ONE_BY_ONE + AT_ONCE, broken: Vec::new() });
}

/// Starts the node under strace, bills some tokens, and judges the trace.
pub(super) fn trace_reports(node: &mut Cluster) -> Verdict {
    let file = node.dir().join("trace");
    let strace = ["strace", "-D", "-f", "-tt", "-yy", "-xx", "--seccomp-bpf", "-s", STRING_BYTES, "-e", CALLS, "-o"];
    node.members[0].wrapper = strace.into_iter().chain(file.to_str()).map(str::to_owned).collect();
    node.restart(0);
    let pid = node.members[0].pid().expect("the node runs");

    let runtime = Runtime::new().expect("a runtime");
    let client = Mode::counted().client(&runtime, node.addresses());
    runtime.block_on(import(&client, (0..CAMPAIGNS).map(spec)));
    let mut tokens = Vec::new();
    until("enough placements", || {
        let placements = runtime.block_on(place(&client, &request(0..CAMPAIGNS))).expect("a reply");
        tokens.extend(placements.into_iter().map(|placement| placement.token));
        (tokens.len() >= ONE_BY_ONE + AT_ONCE).then_some(())
    });
    tokens.truncate(ONE_BY_ONE + AT_ONCE);
    let bill = async |token: &Vec<u8>| {
        let reported = client.report(vec![stream(token.clone())]).await.expect("an answer");
        assert_eq!(reported[0].status, OutcomeStatus::Billed);
    };
    tokens[..ONE_BY_ONE].iter().for_each(|token| runtime.block_on(bill(token)));
    runtime.block_on(futures::future::join_all(tokens[ONE_BY_ONE..].iter().map(bill)));

    node.kill(0);
    let of_the_node = format!("{pid} ");
    let trace = until("the end of the trace", || {
        let text = String::from_utf8_lossy(&std::fs::read(&file).ok()?).into_owned();
        let last = text.lines().rev().find(|line| line.starts_with(&of_the_node))?;
        last.ends_with("+++ killed by SIGKILL +++").then_some(text)
    });
    check(&trace, &tokens).expect("the trace shows every report")
}
