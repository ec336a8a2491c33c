//! The conditions of a run.

use std::{path::PathBuf, time::Duration};

use super::schedule::{Kind, Layout};

pub(super) const SHARDS: u32 = 4;

/// The conditions of a run.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The seed of the schedule.
    pub seed: u64,
    /// The size of the cluster.
    pub layout: Layout,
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
    /// The number of the serve-only node. It comes after the nodes of the layout.
    pub(super) fn serve_only(&self) -> usize {
        self.layout.nodes
    }

    /// The number of all nodes.
    pub(super) fn hosts(&self) -> usize {
        self.layout.nodes + 1
    }
}
