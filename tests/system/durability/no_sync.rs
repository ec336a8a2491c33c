//! The other durability tests are only worth something if they fail for a program that does not sync.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use andante_testkit::inject::strace;

use super::{disk::Disk, load, node, power_loss::lose_unsynced_billings, strace::trace_reports};
use crate::common::succeed;

#[test]
#[ignore = "compiles the project once more, and needs strace and root"]
fn a_program_without_syncs_fails_the_strace_test_and_the_power_loss_test() {
    let disk = strace().and_then(|()| Disk::new()).expect("the machine has strace and loop devices");
    let program = build_without_syncs();

    let mut traced = node::prepare();
    traced.members[0].binary.clone_from(&program);
    let verdict = trace_reports(&mut traced);
    assert!(verdict.proven == 0 && !verdict.broken.is_empty(), "{verdict:?}");

    let mut node = node::prepare_on(&disk.path());
    node.members[0].binary = program;
    node.restart(0);
    let load = load::start(&node);
    lose_unsynced_billings(&disk, &mut node, &load);
}

/// Builds a program that does not sync its log. The build shares the compiled dependencies with the tests, but neither
/// replaces the ordinary program nor makes it stale.
fn build_without_syncs() -> PathBuf {
    let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let target = scratch.join("without-syncs");
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(env!("CARGO_MANIFEST_DIR")).env("ANDANTE_BUILD_WITHOUT_SYNCS", "1");
    // Naming the examples selects the same features of the dependencies as the tests do.
    cargo.args(["build", "--locked", "--bin", "andante", "--examples"]);
    // Only the finished program goes to the target folder. The intermediate files are those of the tests.
    cargo.arg("--target-dir").arg(&target).env("CARGO_BUILD_BUILD_DIR", scratch.parent().expect("the build folder"));
    // The variable works only with debug assertions. They also give this crate and its dependents other file names.
    cargo.args(["--config", "profile.dev.package.andante-storage.debug-assertions=true"]);
    // Cargo sets these variables for a test, and some build scripts run again when they change.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(name);
        }
    }
    succeed(&mut cargo).unwrap_or_else(|why| panic!("{why}"));
    target.join("debug/andante")
}
