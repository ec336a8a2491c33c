//! Tools that put load on a cluster, check it from the outside, or run the pacing code offline.
//!
//! - [`trace`] reads recorded traffic. [`backtest`] runs the pacing code on it offline, and [`replay`] plays it against a
//!   running cluster.
//! - [`market`] runs many competing campaigns on the pacing code, offline.
//! - [`bench`](mod@bench) sends requests at a constant rate and measures latency and CPU time.
//! - [`demo`] plays a synthetic day against a cluster of its own.
//! - [`load`] is the driver that decides when each request of `bench`, `demo` and `replay` starts.
//! - [`verify`] compares acknowledged events with the ledgers, for `replay` and `demo`.

pub mod backtest;
pub mod bench;
mod chance;
pub mod chart;
pub mod demo;
pub mod load;
pub mod market;
pub mod replay;
mod slate;
pub mod trace;
pub mod verify;
mod week;
