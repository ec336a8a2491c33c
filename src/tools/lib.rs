//! Tools that put load on a cluster, check it from the outside, or run the pacing code offline.
//!
//! - [`market`] runs many competing campaigns on the pacing code, offline.
//! - [`bench`](mod@bench) sends requests at a constant rate and measures latency and CPU time.
//! - [`demo`] plays a synthetic day against a cluster of its own.
//! - [`load`] is the driver that decides when each request of `bench`, `demo` and `verify` starts.
//! - [`verify`] compares acknowledged events with the ledgers, for `demo` and the tests with real processes.

pub mod bench;
mod chance;
pub mod chart;
pub mod demo;
pub mod load;
pub mod market;
mod slate;
pub mod verify;
mod week;
