//! Runs the demo on three nodes that keep their data in memory.

use std::sync::Arc;

use andante_testkit::served::Setup;
use andante_tools::demo::{self, Options, Progress};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_day_in_which_a_leader_dies_keeps_every_promise() {
    let dir = tempfile::tempdir().expect("a folder");
    let env = || Setup::on_real_time().env();
    let options = Options { seconds: 10, requests_per_s: Some(100), nodes: 3, seed: 1 };
    let outcome = demo::run(options, &env, dir.path(), Arc::new(Progress::default())).await.expect("runs");
    let verdict = &outcome.verdict;
    assert!(verdict.ok, "{verdict}");
    assert!(verdict.billed > 0 && verdict.billed_after_crash > 0 && verdict.shards_left > 0, "{verdict}");
    // The restarted node gets no request before its catalog has caught up.
    assert_eq!(verdict.incomplete_by_reason.get("MISSING_REASON_CATALOG"), None, "{verdict}");
}
