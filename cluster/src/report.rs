//! The report of a node about its groups, as it is sent.

pub use crate::proto::{
    FollowerReport, GroupReport, LeaderReport, LinkReport, LoadReport, ReportResponse as NodeReport,
};

impl LoadReport {
    /// The work that moves with the leadership.
    pub fn work_per_s(&self) -> u64 {
        self.tasks_per_s.saturating_add(self.writes_per_s)
    }
}
