//! How long clients wait after `kill -9` of a leader. The counted test is in `tests/program/failover.rs`.

use std::time::Duration;

use andante_testkit::inject::show;

use crate::common::{Mode, kill::kill_leaders, probe::Success};

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_placements_go_on_when_a_leader_is_killed_and_reports_wait_about_a_second() {
    /// This is shorter than any election, so scores and placements cannot have waited for one.
    const SERVING_GAP_MAX: Duration = Duration::from_millis(500);
    const REPORT_GAP_P95: Duration = Duration::from_millis(1_500);
    const REPORT_GAP_MAX: Duration = Duration::from_secs(3);
    // The warm-up takes three seconds. A node that has just started holds no tokens, and gets none without a leader.
    let gaps = kill_leaders(&Mode::timed(), 6, 75);
    show(format!("gaps of the shards whose leader was killed:{gaps}"));
    assert!(gaps.longest(Success::Score) <= SERVING_GAP_MAX);
    assert!(gaps.longest(Success::Placement) <= SERVING_GAP_MAX);
    assert!(gaps.percentile(Success::Report, 95) <= REPORT_GAP_P95);
    assert!(gaps.longest(Success::Report) <= REPORT_GAP_MAX);
}
