//! The report of a node about its groups, as it is sent.

pub use crate::proto::{
    FollowerReport, GroupReport, LeaderReport, LinkReport, LoadReport, ReportResponse as NodeReport,
};
