//! The offline market describes what a live cluster does.

use andante_testkit::{
    cluster::{Cluster, Setup},
    inject::show,
    optimised_program,
};
use serde_json::Value;

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");

/// Plays the same market offline and on a cluster of three nodes.
fn play(setup: Setup, options: &str) -> [Value; 2] {
    let cluster = Cluster::start(setup);
    cluster.until_balanced();
    let addresses = cluster.addresses().join(",");
    let mut offline = std::process::Command::new(ANDANTE);
    offline.args(["market", "--json", "--nodes", "3"]).args(options.split(' '));
    let mut live = std::process::Command::new(&cluster.members[0].binary);
    live.args(["market", "--json", "--live", "--timeout-ms", "60000", "--addr", &addresses]).args(options.split(' '));
    let reports = [offline, live].map(|mut command| {
        let output = command.output().expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).expect("JSON")
    });
    let running = cluster.json(0, &["campaign", "list", "--state", "running"]);
    assert_eq!(running["campaigns"].as_array().map(Vec::len), Some(0), "{running}");
    reports
}

#[test]
fn a_live_market_sends_every_request_and_leaves_no_campaign_running() {
    let options = "--flight 10s --speed 270 --reports complete --campaigns 6 --plays 20-50 --requests 1000 --edits";
    for report in play(Setup::new(ANDANTE, 3, 2), options) {
        assert_eq!([&report["requests"], &report["overspend_micros"]], [1_000, 0]);
        assert_eq!(report["progress"].as_array().map(Vec::len), Some(4));
    }
}

#[test]
#[ignore = "depends on the machine's speed: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_the_offline_market_agrees_with_a_live_cluster() {
    let options = "--flight 60s --speed 120 --campaigns 40 --plays 30-300 --requests 6000 --disliked 0.2 --edits";
    let [offline, live] = play(Setup::new(optimised_program(), 3, 4), options);
    let figure = |report: &Value, pointer: &str| report.pointer(pointer).and_then(Value::as_f64).expect("a number");
    let mut shares = vec!["/liked_utilisation/2".to_owned()];
    for sample in 0..4 {
        shares.extend(["billed", "stranded", "stranded_reported"].map(|name| format!("/progress/{sample}/{name}")));
    }
    for pointer in shares {
        let [offline, live] = [&offline, &live].map(|report| figure(report, &pointer));
        show(format!("{pointer}: {offline:.3} offline and {live:.3} live"));
        // Stranded money depends on the moments of the grants. Two live runs differ in it by up to five points.
        let tolerance = if pointer.contains("stranded") { 0.05 } else { 0.03 };
        assert!((offline - live).abs() <= tolerance, "{pointer}");
    }
    for pointer in ["/placements", "/skips"] {
        let [offline, live] = [&offline, &live].map(|report| figure(report, pointer));
        show(format!("{pointer}: {offline} offline and {live} live"));
        assert!((live / offline - 1.0).abs() <= 0.15, "{pointer}");
    }
    assert_eq!([&offline["at_old_price"], &live["at_old_price"]], [0, 0]);
}
