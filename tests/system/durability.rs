//! Durability with real processes: a node is traced, is killed, and loses power.
//!
//! Some tests need strace, or root and loop devices.
//!
//! | tests | what they show |
//! |---|---|
//! | [`strace`] | No report is answered before the sync that covers it has returned. |
//! | [`kill`], [`power_loss`], [`sync_error`] | No acknowledged billing is lost when the node ends abruptly. |
//! | [`no_sync`] | These tests fail for a program that does not sync. |

mod check;
mod digests;
mod disk;
mod http2;
mod kill;
mod load;
mod no_sync;
mod node;
mod power_loss;
mod strace;
mod sync_error;
mod syscalls;
