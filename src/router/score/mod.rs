//! Answers requests for slates, offers, slots and previews.

mod build_slate;
mod call;
mod candidates;
mod coverage;
mod explain;
mod fanout;
mod for_peers;
mod forecast_counts;
mod local;
mod log_records;
mod odds;
mod reply;
mod run;
mod runs;
mod scoring;
mod slate;
mod winners;

pub use self::call::{ScoreCall, SlateCall};
