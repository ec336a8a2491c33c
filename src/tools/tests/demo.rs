//! Runs the demo on one node that keeps its data in memory. These tests use the real clock, because the demo measures
//! the machine and connects over TCP. `tests/system/demo.rs` runs it on three nodes.

use std::sync::Arc;

use andante_cluster::{
    env::{Env, OsThreads, SystemClock, SystemRng, TcpNetwork},
    storage::memory::MemoryStores,
};
use andante_tools::demo::{self, Options, Progress};

fn env() -> Env {
    Env {
        clock: Arc::new(SystemClock::default()),
        network: Arc::new(TcpNetwork),
        rng: Arc::new(SystemRng),
        blocking: Arc::new(OsThreads),
        stores: Arc::new(MemoryStores::default()),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_day_with_a_crash_and_a_restart_keeps_every_promise() {
    let dir = tempfile::tempdir().unwrap();
    // A debug build on a busy machine sustains this rate.
    let options = Options { seconds: 5, requests_per_s: Some(200), nodes: 1, seed: 1 };
    let outcome = demo::run(options, &env, dir.path(), Arc::new(Progress::default())).await.unwrap();
    let verdict = &outcome.verdict;
    assert!(verdict.ok, "{verdict}");
    assert!(verdict.billed > 0 && verdict.billed_after_crash > 0 && verdict.waited > 0, "{verdict}");
    assert_eq!(verdict.incomplete, 0, "{verdict}");
    assert!((1..verdict.placements).contains(&verdict.proposed_placements), "both flows place tracks: {verdict}");
    assert_eq!((verdict.net_gain, verdict.listener_cost_limit), (verdict.billed as i64, 0.01), "{verdict}");
    assert!(verdict.listener_cost > 0.0 && verdict.listener_cost <= 0.011, "{verdict}");
    assert!(outcome.html.contains("The listener cost was") && outcome.html.contains("were a net gain"));
    assert!(verdict.released > 0 && verdict.placements >= verdict.billed + verdict.released, "{verdict}");
    assert!(outcome.html.contains("every promise kept"));
    assert_eq!(verdict.to_string().contains("This build is unoptimised"), cfg!(debug_assertions), "{verdict}");
    assert_eq!(outcome.html.contains("latency, unoptimised build"), cfg!(debug_assertions));
    assert!(outcome.html.find("<svg") < outcome.html.find("<table") && !outcome.html.contains("_STATUS_"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_load_that_the_machine_does_not_sustain_is_shed_and_the_day_keeps_its_length() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { seconds: 5, requests_per_s: Some(30_000), nodes: 1, seed: 1 };
    let outcome = demo::run(options, &env, dir.path(), Arc::new(Progress::default())).await.unwrap();
    let verdict = &outcome.verdict;
    assert!(verdict.ok, "{verdict}");
    assert_eq!(verdict.requests + verdict.dropped_requests, 150_000, "{verdict}");
    assert!(verdict.dropped_requests > 0 && verdict.to_string().contains("instead of 30000 planned"), "{verdict}");
}
