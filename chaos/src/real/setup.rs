//! The conditions of a run.

use std::{fmt, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use super::schedule::{Kind, Layout};

pub(super) const SHARDS: u32 = 4;

/// How a run sets up and uses its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Flow {
    /// A prepaid label, an opt-in and a serve-only node.
    Recommended,
    /// Campaigns that staff have booked, without a label, credit or a register.
    Older,
}

impl Flow {
    /// Twelve seeds in a row have both flows with each layout.
    pub fn of(seed: u64) -> Self {
        if seed.is_multiple_of(4) { Self::Older } else { Self::Recommended }
    }
}

impl fmt::Display for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self).ok_or(fmt::Error)?;
        f.write_str(value.get_name())
    }
}

/// The conditions of a run.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The seed of the schedule.
    pub seed: u64,
    /// The size of the cluster.
    pub layout: Layout,
    /// How the cluster is set up and used.
    pub flow: Flow,
    /// The program of the nodes.
    pub program: PathBuf,
    /// The earlier program with which the nodes begin, if they are upgraded before the faults.
    pub upgrade_from: Option<PathBuf>,
    /// The seeded bug that the nodes run with.
    pub mutant: Option<String>,
    /// The kinds of faults to draw from.
    pub kinds: Vec<Kind>,
    /// No fault begins after this time.
    pub length: Duration,
    /// The time that the cluster has to react when a fault begins or ends.
    pub settle: Duration,
    /// The clients' deadline for each call.
    pub deadline: Duration,
    /// Whether this process has namespaces of its own, in which it may create hosts.
    pub isolated: bool,
    /// The folder for the timeline and the nodes' logs.
    pub out: PathBuf,
    /// The command that repeats the run.
    pub command: String,
}

impl Setup {
    /// The number of the serve-only node, if the run has one. It comes after the nodes of the layout.
    pub(super) fn serve_only(&self) -> Option<usize> {
        (self.flow == Flow::Recommended).then_some(self.layout.nodes)
    }

    /// The number of all nodes.
    pub(super) fn hosts(&self) -> usize {
        self.layout.nodes + usize::from(self.serve_only().is_some())
    }
}
