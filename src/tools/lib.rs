//! Tools beside a cluster: load with verification, backtests, backups.
//!
//! - [`trace`] reads recorded traffic. [`backtest`] runs the pacing code on it, offline; [`replay`] plays it against a running
//!   cluster.
//! - [`market`] plays many campaigns on the pacing code, offline.
//! - [`bench`] sends requests at a constant rate, and measures latency and cost.
//! - [`demo`] plays a synthetic day against its own cluster.
//! - [`verify`] compares acknowledged events with the ledgers, for `replay` and `demo`.
//! - [`backup`] saves all campaigns in a directory, and restores them into a new cluster.

pub mod backtest;
pub mod backup;
pub mod bench;
mod chance;
mod chart;
pub mod demo;
pub mod market;
pub mod recover;
pub mod replay;
pub mod trace;
pub mod verify;
mod week;
