//! Checks a cluster from the outside, for `demo` and the tests with real processes: reports outcomes, records
//! what was acknowledged, and compares the ledgers with this record.
//!
//! The checks trust no answer: each acknowledged event must be in the ledgers exactly once. Slates and
//! billed amounts must agree with the campaigns' settings.

mod audit;
mod billings;
mod client;
mod findings;
mod outcome;
mod slates;
mod tally;
pub mod workload;

pub use audit::{Audit, compare_ledgers, repeat_tokens, stream_released_tokens};
pub use billings::Billings;
pub use client::{MeteredClient, Timeouts};
pub use findings::Findings;
pub use outcome::{Event, EventResult, MIN_STREAM_MS};
pub use tally::{Count, Tally};
