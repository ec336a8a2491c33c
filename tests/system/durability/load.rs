//! The load under which the node of these tests ends abruptly.

use std::time::Duration;

use andante_testkit::cluster::Cluster;

use crate::common::{Mode, Workload};

/// Starts a load that always has reports in flight. A phase has 300 billings.
pub(super) fn start(node: &Cluster) -> Workload {
    Workload::start(
        node,
        &Mode { workers: 12, pause: Duration::from_millis(20), phase_billings: 300, ..Mode::counted() },
    )
}

/// Bills more tokens after the last fault, and checks the promises.
pub(super) fn finish(mut load: Workload) {
    load.run_one_phase();
    load.end_outage();
    load.finish();
}
