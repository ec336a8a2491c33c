//! What clients notice when nodes of a cluster die, stop and restart: three real processes, mutual TLS between them,
//! live load throughout.
//!
//! - [`kill`]: `kill -9` of a node, repeated. [`rolling`]: graceful restarts of all nodes, one after the other.
//! - [`catch_up`]: a node that was down for long catches up by snapshots. [`idle`]: the cost of an idle cluster.
//! - [`operations`]: shards are moved, nodes drained, decommissioned and replaced.
//! - [`backup`]: a backup is restored into a cluster of another size.
//! - [`status`]: the output of `andante cluster status` meanwhile.
//! - [`workload`]: scores and outcomes with a record of what was acknowledged, compared with the ledgers at the end.
//! - [`probe`]: small requests to each shard measure how long it was unavailable.

mod asker;
mod backup;
mod catch_up;
mod idle;
mod kill;
mod operations;
mod probe;
mod rolling;
mod status;
mod workload;

use andante_testkit::inject;

use andante_testkit::cluster;

use std::{
    io::Write as _,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Shards of the clusters here.
const SHARDS: u32 = 12;

/// The program under test: the one just built, or `FAILOVER_PROGRAM`, an optimised one for measurements.
fn program() -> PathBuf {
    std::env::var_os("FAILOVER_PROGRAM").map_or_else(|| env!("CARGO_BIN_EXE_andante").into(), PathBuf::from)
}

/// Whether that program is slow: without optimisation everything takes many times as long.
fn slow() -> bool {
    cfg!(debug_assertions) && std::env::var_os("FAILOVER_PROGRAM").is_none()
}

/// Factor for the time limits of a slow program: three nodes, the load and the probes share two cores.
const SLOW_TIMES: u32 = 8;

/// One request in this many may fail with a slow program: on a busy machine an election may take longer still.
const SLOW_PART: u64 = 50;

/// Factor for the program's time limits. The tests report the durations of a slow program, but do not judge them.
fn patience() -> u32 {
    if slow() { SLOW_TIMES } else { 1 }
}

/// Workers of the load.
fn workers() -> usize {
    if slow() { 2 } else { 8 }
}

/// Two clusters at once would disturb each other's figures.
fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    // A failed test leaves nothing behind.
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Prints figures even when the test passes.
fn tell(text: impl AsRef<str>) {
    // A failure to print can't be reported anywhere.
    let _ = writeln!(std::io::stderr(), "{}", text.as_ref());
}
