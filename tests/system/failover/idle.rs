//! The processor time of an idle cluster.

use std::time::{Duration, Instant};

use andante_testkit::inject::show;

use crate::common::Mode;

const SHARDS: u32 = 64;
/// How long processor time is counted.
const WINDOW: Duration = Duration::from_secs(10);
/// The unit of `/proc/PID/stat`, which is the same on all Linux systems.
const TICKS_PER_S: f64 = 100.0;
/// The share of one core that a node may use.
const CORE_SHARE_MAX: f64 = 0.05;

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_an_idle_node_uses_at_most_five_percent_of_a_core() {
    let cluster = Mode { shards: SHARDS, ..Mode::timed() }.start(3);
    cluster.until_balanced();
    let used = || [0, 1, 2].map(|i| processor_seconds(cluster.members[i].pid().expect("the node runs")));
    let before = used();
    let since = Instant::now();
    std::thread::sleep(WINDOW);
    let after = used();
    let seconds = since.elapsed().as_secs_f64();
    let shares = [0, 1, 2].map(|i| (after[i] - before[i]) / seconds);
    show(format!("three idle nodes with {SHARDS} shards use {:.1?} % of a core", shares.map(|share| share * 100.0)));
    assert!(shares.iter().all(|share| *share <= CORE_SHARE_MAX));
}

/// The user and system time that a process has used so far.
fn processor_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process runs");
    // The process name, in parentheses, may contain any character.
    let fields: Vec<&str> = stat.rsplit(')').next().expect("fields").split_whitespace().collect();
    (fields[11].parse::<f64>().expect("utime") + fields[12].parse::<f64>().expect("stime")) / TICKS_PER_S
}
