//! Whether a node that is up is fit to lead. Elections, hand-overs, plans and the status all ask [`unfit`].
//!
//! A slow disk and a failing link count only in comparison with the other nodes. If all nodes have them, no node is
//! unfit, so a cluster that can write can always elect.

use std::{collections::VecDeque, fmt, time::Duration};

/// From this time for a sync on, a disk is slow.
pub const SLOW_SYNC: Duration = Duration::from_millis(100);
/// A slow disk makes its node unfit if another node's disk is this many times as quick.
const SLOWER_FACTOR: u32 = 3;
/// A write may wait for three syncs of a vote, and then take three of its own. Two more allow for variation.
const SYNCS_OF_A_WRITE: u32 = 8;
/// Beyond this time for a sync, a disk counts as stalled, and nothing waits any longer for it.
const AWAITED_SYNC_MAX: Duration = Duration::from_secs(3);
/// The sync time is the median of this many measurements, so that a single slow sync changes nothing.
const MEASUREMENTS: usize = 5;

/// What a node reports about itself, and what others have found out about it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vitals {
    /// How long a sync of its log takes. It is zero while that is not known, as after a start.
    pub sync: Duration,
    /// Its disk has no room left for the work of a leader.
    pub is_disk_full: bool,
    /// It was cut off repeatedly, and has not been back for long enough.
    pub has_failing_link: bool,
    /// One of its replicas differs from the majority.
    pub has_other_data: bool,
}

/// Why a node should lead nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit {
    /// One of its replicas differs from the majority.
    OtherData,
    /// Its disk is full.
    DiskFull,
    /// Its link keeps failing.
    FailingLink,
    /// Its disk is much slower than another node's.
    SlowDisk,
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherData => "its data differs from that of the majority",
            Self::DiskFull => "its disk is full",
            Self::FailingLink => "its link keeps failing",
            Self::SlowDisk => "its disk is slow",
        })
    }
}

/// Why a node is unfit beside the `others` that are up and can hold shards. The worst reason comes first.
pub fn unfit(own: &Vitals, others: &[Vitals]) -> Option<Unfit> {
    let is_quicker = |other: &Vitals| !other.sync.is_zero() && other.sync * SLOWER_FACTOR <= own.sync;
    if own.has_other_data {
        Some(Unfit::OtherData)
    } else if own.is_disk_full {
        Some(Unfit::DiskFull)
    } else if own.has_failing_link && have_most_good_links(others) {
        Some(Unfit::FailingLink)
    } else {
        (own.sync >= SLOW_SYNC && others.iter().any(is_quicker)).then_some(Unfit::SlowDisk)
    }
}

/// Whether a node whose link keeps failing should turn its clients away. A node that has just come back has heard from
/// no `others` yet, and stays out of service until it knows that they are no better off.
pub fn should_leave_service(others: &[Vitals]) -> bool {
    others.is_empty() || have_most_good_links(others)
}

fn have_most_good_links(nodes: &[Vitals]) -> bool {
    2 * nodes.iter().filter(|node| !node.has_failing_link).count() > nodes.len()
}

/// How much longer than usual a write may take on a disk with this time for a sync.
pub fn write_allowance(sync: Duration) -> Duration {
    if sync < SLOW_SYNC / 2 { Duration::ZERO } else { sync.min(AWAITED_SYNC_MAX) * SYNCS_OF_A_WRITE }
}

/// Whether a disk with this time for a sync is slow, but has not stalled.
pub fn is_only_slow(sync: Duration) -> bool {
    (SLOW_SYNC..AWAITED_SYNC_MAX).contains(&sync)
}

/// Estimates the time of a sync. An idle disk keeps its latest estimate.
#[derive(Debug, Default)]
pub struct SyncTimes(VecDeque<Duration>);

impl SyncTimes {
    /// Adds an interval in which these syncs have ended and taken this time. `waiting` is the time since which a write
    /// has been waiting without any sync ending, or zero.
    pub fn add(&mut self, syncs: u64, micros: u64, waiting: Duration) {
        let ended = micros.checked_div(syncs).map(|micros| Duration::from_micros(micros.max(1)));
        if let Some(measured) = ended.or((!waiting.is_zero()).then_some(waiting)) {
            self.0.truncate(MEASUREMENTS - 1);
            self.0.push_front(measured);
        }
    }

    /// The estimate. It is zero until there are enough measurements.
    pub fn get(&self) -> Duration {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable_by(|one, other| other.cmp(one));
        sorted.get(MEASUREMENTS / 2).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn syncing(ms: u64) -> Vitals {
        Vitals { sync: Duration::from_millis(ms), ..Vitals::default() }
    }

    #[test]
    fn slow_disks_and_failing_links_count_only_beside_better_ones() {
        let well = syncing(2);
        let failing = Vitals { has_failing_link: true, ..syncing(2) };
        let full = Vitals { is_disk_full: true, ..well };
        let damaged = Vitals { has_other_data: true, ..well };
        for (own, others, expected) in [
            (well, [well, failing], None),
            (syncing(99), [well, well], None),
            (syncing(400), [syncing(400), well], Some(Unfit::SlowDisk)),
            (syncing(1_000), [syncing(400), syncing(1_000)], None),
            (syncing(400), [syncing(400), syncing(0)], None),
            (failing, [well, well], Some(Unfit::FailingLink)),
            (failing, [well, failing], None),
            (full, [full, full], Some(Unfit::DiskFull)),
            (damaged, [syncing(900), full], Some(Unfit::OtherData)),
        ] {
            assert_eq!(unfit(&own, &others), expected, "{own:?} beside {others:?}");
        }
        assert_eq!(unfit(&Vitals { has_failing_link: true, ..syncing(900) }, &[]), None);
    }

    #[test]
    fn a_node_with_a_failing_link_serves_only_if_it_knows_that_the_others_fail_too() {
        let well = syncing(2);
        let failing = Vitals { has_failing_link: true, ..syncing(2) };
        assert!(should_leave_service(&[]) && should_leave_service(&[well]) && should_leave_service(&[well, well]));
        assert!(!should_leave_service(&[failing]) && !should_leave_service(&[well, failing]));
    }

    #[test]
    fn a_disk_is_slow_however_few_syncs_end_but_not_after_a_single_slow_one() {
        let mut times = SyncTimes::default();
        let second = Duration::from_secs(1);
        (0..9).for_each(|_| times.add(100, 200_000, Duration::ZERO));
        times.add(1, 900_000, Duration::ZERO);
        assert_eq!(times.get(), Duration::from_millis(2));
        (1..=5).for_each(|waited| times.add(0, 0, second * waited));
        assert_eq!(times.get(), 3 * second, "the disk has stalled");
        (0..60).for_each(|_| times.add(0, 0, Duration::ZERO));
        assert_eq!(times.get(), 3 * second, "an idle minute says nothing");
        (0..3).for_each(|_| times.add(1, 1_000, Duration::ZERO));
        assert_eq!(times.get(), Duration::from_millis(1));
    }
}
