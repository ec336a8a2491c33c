//! The load of the groups that this node leads, from counters that are sampled regularly.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{GroupId, report::LoadReport};

/// The loads of groups since this node leads them.
#[derive(Default)]
pub(super) struct Meter(Mutex<BTreeMap<GroupId, Measured>>);

/// What a group has done since this node started.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) reads: u64,
    pub(super) writes: u64,
    pub(super) tasks: u64,
}

/// The last sample.
#[derive(Debug, Clone, Copy)]
struct Measured {
    at: Instant,
    sample: Sample,
    /// `None`: it takes two samples.
    load: Option<LoadReport>,
}

impl Measured {
    /// The next sample. Each rate is averaged with the previous one, so that a busy moment does not dominate.
    fn next(self, at: Instant, sample: Sample) -> Self {
        let millis = at.duration_since(self.at).as_millis().max(1) as u64;
        let rate = |now: u64, before: u64, known: Option<u64>| {
            let rate = now.saturating_sub(before) * 1_000 / millis;
            (rate + known.unwrap_or(rate)) / 2
        };
        let load = LoadReport {
            reads_per_s: rate(sample.reads, self.sample.reads, self.load.map(|load| load.reads_per_s)),
            writes_per_s: rate(sample.writes, self.sample.writes, self.load.map(|load| load.writes_per_s)),
            tasks_per_s: rate(sample.tasks, self.sample.tasks, self.load.map(|load| load.tasks_per_s)),
            bytes: 0,
        };
        Self { at, sample, load: Some(load) }
    }
}

impl Meter {
    /// The load of a group, without its size; `None`: this node does not lead it, or has not measured it yet.
    pub(super) fn load(&self, group: GroupId) -> Option<LoadReport> {
        self.0.lock().get(&group)?.load
    }

    /// Adds a sample of each group that this node leads, and drops all other groups. Returns whether the load of a group
    /// is still unknown.
    pub(super) fn add(&self, at: Instant, samples: impl IntoIterator<Item = (GroupId, Sample)>) -> bool {
        let mut known = self.0.lock();
        let before = std::mem::take(&mut *known);
        for (group, sample) in samples {
            let first = Measured { at, sample, load: None };
            known.insert(group, before.get(&group).map_or(first, |before| before.next(at, sample)));
        }
        known.values().any(|measured| measured.load.is_none())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rates_follow_what_is_counted() {
        let meter = Meter::default();
        let group = GroupId(3);
        let start = Instant::now();
        let add = |seconds, reads, writes, tasks| {
            meter.add(start + Duration::from_secs(seconds), [(group, Sample { reads, writes, tasks })])
        };
        assert!(add(0, 100, 7, 4) && meter.load(group).is_none(), "it takes two samples");
        assert!(!add(10, 20_100, 7, 504));
        assert_eq!(
            meter.load(group),
            Some(LoadReport { reads_per_s: 2_000, writes_per_s: 0, tasks_per_s: 50, bytes: 0 })
        );
        add(20, 20_100, 107, 804);
        assert_eq!(
            meter.load(group),
            Some(LoadReport { reads_per_s: 1_000, writes_per_s: 5, tasks_per_s: 40, bytes: 0 })
        );
        meter.add(start, []);
        assert_eq!(meter.load(group), None, "this node does not lead it any more");
    }
}
