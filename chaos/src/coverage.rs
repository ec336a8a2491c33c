//! Which RPCs the simulation must call. A sweep of `ci` fails if one of them has never succeeded, so a new RPC that
//! writes needs either a workload or a line in this file.

use std::collections::BTreeSet;

use andante_base::rpc::Method;

/// The least number of different RPCs that must succeed, including those that only read.
const CALLED_MIN: usize = 65;

/// The RPCs that write and have no workload, each with the reason.
const LEFT_OUT: &[(Method, &str)] = &[
    (Method::CreateJoinToken, "It needs TLS between the nodes. The runs under real faults call it."),
    (Method::ReplaceAuthority, "It needs TLS between the nodes. The tests of the real program call it."),
    (Method::ReserveFeedBatch, "Only the exporter calls it, which needs files and threads and has tests of its own."),
    (
        Method::ReportBackups,
        "Only the backup scheduler calls it, which needs files and threads and has tests of its own.",
    ),
];

/// One sentence for each gap, given the names of the RPCs that have succeeded.
pub(crate) fn gaps(called: &BTreeSet<String>) -> Vec<String> {
    let mut gaps = Vec::new();
    for method in Method::ALL.iter().filter(|method| method.writes() && !called.contains(method.name())) {
        if LEFT_OUT.iter().all(|(left_out, _)| left_out != method) {
            gaps.push(format!("no call of {} succeeded, and chaos/src/coverage.rs gives no reason", method.name()));
        }
    }
    if called.len() < CALLED_MIN {
        gaps.push(format!("only {} RPCs succeeded, but {CALLED_MIN} must", called.len()));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::rpc::CALLED;

    #[test]
    fn every_rpc_that_writes_has_either_a_workload_or_a_reason() {
        let mut called: BTreeSet<String> = CALLED.iter().map(|method| method.name().to_owned()).collect();
        assert_eq!(gaps(&called), Vec::<String>::new());
        assert!(LEFT_OUT.iter().all(|(method, _)| method.writes() && !CALLED.contains(method)), "a reason is stale");
        called.remove("RecordPayment");
        assert!(gaps(&called)[0].contains("RecordPayment"));
    }
}
