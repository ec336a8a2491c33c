//! What clients notice when the nodes of a cluster die, restart or give up shards. The nodes are real processes under
//! load.
//!
//! Most scenarios run in two [`Mode`](crate::common::Mode)s. The counted test asserts exact numbers, such as no failed request, and holds
//! for any program on any machine. The test with `timed` in its name also judges durations, so it needs an optimised
//! program and a quiet machine:
//!
//! ```sh
//! ANDANTE_PROGRAM=target/release/andante cargo test --test system -- --ignored --test-threads 1
//! ```

mod backup;
mod catch_up;
mod crash_points;
mod idle;
mod kill;
pub(crate) mod operations;
mod rolling;
mod status;
mod stuck_moves;
mod transfer;

pub(crate) use self::rolling::restart_gracefully;
