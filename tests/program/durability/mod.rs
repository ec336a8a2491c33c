//! Durability proven with real processes: a node is traced by strace, is killed, and loses power.
//!
//! Each test runs the `andante` binary. What a machine lacks (strace, root, loop devices) is a visible skip, and a
//! failure where `CI=true` promises it.
//!
//! - [`strace`]: no Report is answered before the sync that covers it. Judged by [`check`], a function of the trace.
//! - [`kill`]: `kill -9` in the middle of a replay. [`power_loss`]: a power loss, and the proof that the test can fail.
//! - [`sync_error`]: a sync fails, while the writes before it succeeded.
//! - [`no_sync`]: the proof that these tests fail for a build with the sync switched off.
//! - [`node`], [`replay`]: the processes. [`digests`]: what a stopped node's state hashes to. [`disk`]: a disk whose
//!   power can be cut. [`inject`]: system calls that lie or fail. [`http2`], [`syscalls`]: what a trace shows.

mod check;
mod digests;
mod disk;
mod http2;
mod kill;
mod no_sync;
mod node;
mod power_loss;
mod replay;
mod strace;
mod sync_error;
mod syscalls;
mod tools;

use andante_testkit::inject;
