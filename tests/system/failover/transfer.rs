//! An operator transfers the leadership of shards.

use std::time::{Duration, Instant};

use andante_api::v1::ClusterHealth;
use andante_testkit::inject::show;

use super::operations::operate;
use crate::common::{
    Mode,
    probe::{Gaps, Probes, Success},
};

/// A node waits at least this long for a shard's new leader before its status calls the shard unavailable.
const STATUS_WAITS: Duration = Duration::from_millis(1_300);

/// Transfers the leadership of `count` shards while they are probed, and returns their gaps.
fn transfer(mode: &Mode, count: usize) -> Gaps {
    let cluster = mode.start(3);
    let status = cluster.until_balanced();
    let probes = Probes::start(&cluster, mode);
    let mut gaps = Gaps::default();
    probes.until_reported(3);
    for shard in &status.shards[..count] {
        let begun = Instant::now();
        operate(&cluster, &["transfer", &shard.shard.to_string(), "--to", &shard.target[1].to_string()]);
        probes.until_reported(1);
        gaps.add(&probes, shard.shard as usize, begun);
    }
    probes.finish();
    gaps
}

#[test]
fn no_request_fails_while_leaderships_are_transferred() {
    transfer(&Mode::counted(), 3);
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_a_transfer_of_leadership_pauses_its_shard_for_at_most_100_ms() {
    const PAUSE_MAX: Duration = Duration::from_millis(100);
    // The probes of more shards would fill a core of the unoptimised test program, and cause the gaps that they measure.
    let gaps = transfer(&Mode { shards: 3, ..Mode::timed() }, 3);
    show(format!("gaps of the shards whose leadership was transferred:{gaps}"));
    for success in [Success::Score, Success::Placement, Success::Report] {
        assert!(gaps.longest(success) <= PAUSE_MAX, "{success:?}");
    }
}

#[test]
fn the_status_waits_for_a_transfer_of_leadership_instead_of_reporting_an_outage() {
    let cluster = Mode { shards: 1, ..Mode::counted() }.start(3);
    let nodes = cluster.until_balanced().shards.remove(0).target;
    for to in nodes.iter().cycle().skip(1).take(6) {
        std::thread::scope(|scope| {
            let transfer = scope.spawn(|| operate(&cluster, &["transfer", "0", "--to", &to.to_string()]));
            // There is no pause between the requests, because the shard is without a leader for milliseconds only.
            loop {
                let asked = Instant::now();
                let status = cluster.members[0].status().expect("the node answers");
                let is_outage = status.health() == ClusterHealth::Unavailable;
                assert!(!is_outage || asked.elapsed() >= STATUS_WAITS, "{}", status.verdict);
                if transfer.is_finished() {
                    break;
                }
            }
        });
    }
}
