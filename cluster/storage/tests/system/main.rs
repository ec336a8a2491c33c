//! The real stores on disks that are traced, fail or fill up. These tests need `strace` and `unshare`.

#[path = "../common/common.rs"]
mod common;
mod probe;
mod real_disks;
mod real_syncs;
// This crate does not depend on andante-testkit, so that its tests need not wait for the server to compile.
#[allow(unreachable_pub, reason = "the file belongs to a library")]
#[path = "../../../../tests/kit/skip.rs"]
mod skip;
