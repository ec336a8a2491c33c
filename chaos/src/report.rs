//! The result of a run: one line of JSON on standard output.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::plan::Plan;

/// Least simulated time under faults for a seed to count.
pub const FAULTS_MS_MIN: u64 = 60_000;
/// Least number of acknowledged settles for a seed to count.
pub const SETTLES_MIN: u64 = 1_000;
/// Least number of kinds of faults with a visible effect for a seed to count.
pub const KINDS_MIN: usize = 3;

/// One run's result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The broken promise; `None`: all held.
    pub violation: Option<Violation>,
    /// Simulated time, milliseconds.
    pub simulated_ms: u64,
    /// Of that, with faults.
    pub faults_ms: u64,
    /// Settles that were acknowledged to clients.
    pub settles: u64,
    /// Faults by name.
    pub faults: BTreeMap<String, FaultCount>,
    /// How often each marked situation came up.
    pub markers: BTreeMap<String, u64>,
    /// The RPCs of which a call succeeded.
    #[serde(default)]
    pub rpcs: BTreeSet<String>,
    /// The trace's hash, in hexadecimal: equal in each run of the same plan.
    pub trace: String,
    /// Events in the trace.
    pub events: u64,
    /// How often the chosen mutant's line ran; `None`: none was chosen.
    pub mutant_hits: Option<u64>,
    /// The plan that was played.
    pub plan: Plan,
    /// Nodes, faults, leaders and the broken promise in the order they came, as lines of text.
    pub timeline: Vec<String>,
}

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The oracle that found it. This is also its class: a shorter schedule must break the same promise.
    pub oracle: String,
    /// What is broken.
    pub what: String,
    /// When the oracle found it, simulated milliseconds.
    pub at_ms: u64,
}

/// How often a fault came.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCount {
    /// Times it was drawn and began.
    pub begun: u64,
    /// Of these, with a visible effect.
    pub seen: u64,
}

impl Report {
    /// The situations that the plan expects, and that did not come up.
    pub fn missed(&self) -> Vec<String> {
        let came_up = |situation: &String| self.markers.get(situation).is_some_and(|count| *count > 0);
        self.plan.expects.iter().filter(|situation| !came_up(situation)).cloned().collect()
    }

    /// Why the run does not count as one of those that held; `None`: it counts.
    pub fn falls_short(&self) -> Option<String> {
        let kinds = self.faults.values().filter(|count| count.seen > 0).count();
        if self.faults_ms < FAULTS_MS_MIN {
            Some(format!("{} ms under faults, not {FAULTS_MS_MIN}", self.faults_ms))
        } else if self.settles < SETTLES_MIN {
            Some(format!("{} acknowledged settles, not {SETTLES_MIN}", self.settles))
        } else if kinds < KINDS_MIN {
            Some(format!("{kinds} kinds of faults with a visible effect, not {KINDS_MIN}"))
        } else {
            None
        }
    }
}
