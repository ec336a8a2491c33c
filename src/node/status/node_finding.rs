//! What may be wrong with a node that answers.

use std::time::Duration;

use andante_base::finding::Kind;
use andante_cluster::{
    NodeId,
    placement::fitness::{SLOW_SYNC, is_only_slow},
};

use super::{Condition, Seen, differences};

/// The state store writes the changes of a full shard within some seconds.
const RECORDS_WAIT_MAX_MS: u64 = 25_000;

/// Clients that back off cause only a few refusals a second, however many slates they hold back.
const REFUSED_SLATES_MIN: u64 = 2;

/// The additional flaw of a disk that is so slow that elections no longer wait for it.
pub(super) const DISK_STALLED: &str = "disk stalled";

/// A node's flaws in a few words each.
pub(super) fn flaws_of(seen: &Seen<'_>, node: NodeId) -> Vec<String> {
    let node_findings = NodeFinding::ALL.into_iter().filter(|node_finding| node_finding.is_of(seen, node));
    let mut flaws: Vec<String> = node_findings.map(|node_finding| node_finding.name().to_owned()).collect();
    let sync = Duration::from_micros(seen.conditions.get(&node).map_or(0, |condition| condition.sync_micros));
    if NodeFinding::DiskSlow.is_of(seen, node) && !is_only_slow(sync) {
        flaws.push(DISK_STALLED.to_owned());
    }
    flaws
}

/// Something that is wrong with a node although it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeFinding {
    /// One of its replicas differs from the majority.
    OtherData,
    /// Its link keeps failing.
    FailingLink,
    /// It is near its memory limit, so the cluster accepts no new campaigns.
    MemoryShort,
    /// It has no disk space, so it gives up its leaderships.
    DiskFull,
    /// It accepts no new campaigns or replicas because it has little disk space.
    DiskLow,
    /// Its log is slow.
    DiskSlow,
    /// Its state store does not write.
    StoreHangs,
    /// It does not trust its clock.
    ClockUntrusted,
    /// It does not vote, because it has a new address and may be a copy.
    Tentative,
    /// It refuses slates, because it gets more than it can answer.
    Overloaded,
}

impl NodeFinding {
    /// All of them, the worst first.
    pub(super) const ALL: [Self; 10] = [
        Self::OtherData,
        Self::Tentative,
        Self::DiskFull,
        Self::DiskLow,
        Self::MemoryShort,
        Self::Overloaded,
        Self::StoreHangs,
        Self::DiskSlow,
        Self::FailingLink,
        Self::ClockUntrusted,
    ];

    /// Whether a node has it.
    pub(super) fn is_of(self, seen: &Seen<'_>, node: NodeId) -> bool {
        let report = seen.reports.get(&node).and_then(|report| report.as_ref().ok());
        // A serve-only node sends only its condition.
        if report.is_none() && !seen.directory.serve_only.contains_key(&node) {
            return false;
        }
        let has = |is_so: fn(&Condition) -> bool| seen.conditions.get(&node).is_some_and(is_so);
        match self {
            Self::OtherData => {
                has(|condition| condition.has_other_data)
                    || differences(seen.conditions).iter().any(|found| found.damaged().contains(&node))
            }
            Self::FailingLink => has(|condition| condition.failing_link),
            Self::MemoryShort => has(|condition| condition.memory_short),
            Self::DiskFull => has(|condition| condition.disk_full),
            Self::DiskLow => report.is_some_and(|report| report.disk_low) && !Self::DiskFull.is_of(seen, node),
            Self::DiskSlow => has(|condition| u128::from(condition.sync_micros) >= SLOW_SYNC.as_micros()),
            Self::StoreHangs => has(|condition| condition.records_wait_ms >= RECORDS_WAIT_MAX_MS),
            Self::ClockUntrusted => has(|condition| condition.clock_untrusted),
            Self::Tentative => has(|condition| condition.tentative),
            Self::Overloaded => has(|condition| condition.refused_slates_per_second >= REFUSED_SLATES_MIN),
        }
    }

    pub(super) fn kind(self) -> Kind {
        match self {
            Self::OtherData => Kind::ReplicasDiffer,
            Self::FailingLink => Kind::LinkFails,
            Self::MemoryShort => Kind::MemoryLow,
            Self::DiskFull => Kind::DiskFull,
            Self::DiskLow => Kind::DiskLow,
            Self::DiskSlow => Kind::DiskSlow,
            Self::StoreHangs => Kind::StateStoreHangs,
            Self::ClockUntrusted => Kind::ClockUntrusted,
            Self::Tentative => Kind::AddressUnconfirmed,
            Self::Overloaded => Kind::CallsFail,
        }
    }

    /// In a few words.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::OtherData => "data differs",
            Self::FailingLink => "link keeps failing",
            Self::MemoryShort => "memory nearly full",
            Self::DiskFull => "disk full",
            Self::DiskLow => "disk nearly full",
            Self::DiskSlow => "disk slow",
            Self::StoreHangs => "state store hangs",
            Self::ClockUntrusted => "clock not trusted",
            Self::Tentative => "new address not confirmed",
            Self::Overloaded => "overloaded",
        }
    }

    /// As part of a sentence. `nodes` includes the noun, as in "node 2" or "nodes 1, 3".
    pub(super) fn of_nodes(self, nodes: &str) -> String {
        match self {
            Self::OtherData => format!("the data of {nodes} differs from that of the majority"),
            Self::FailingLink => format!("the link of {nodes} keeps failing"),
            Self::MemoryShort => format!("the memory of {nodes} is nearly full"),
            Self::DiskFull => format!("the disk of {nodes} is full"),
            Self::DiskLow => format!("the disk of {nodes} is nearly full"),
            Self::DiskSlow => format!("the disk of {nodes} is slow"),
            Self::StoreHangs => format!("the state store of {nodes} hangs"),
            Self::ClockUntrusted => format!("the clock of {nodes} is not trusted"),
            Self::Tentative => format!("the new address of {nodes} is not confirmed"),
            Self::Overloaded => format!("the CPUs of {nodes} are overloaded"),
        }
    }
}
