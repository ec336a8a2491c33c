//! Probes: ordinary tests that this binary runs once more, each in a process of its own with a traced, failing or small
//! disk.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::skip::or_skip;

/// The directory of a probe in a process of its own.
const DIR: &str = "ANDANTE_TEST_PROBE_DIR";

/// A disk that is soon full, but large enough for the stores.
const SMALL_DISK: &str = "size=16m";

/// Runs a probe in a directory of its own.
pub(crate) fn probe(run: impl FnOnce(&Path)) {
    let own = tempfile::tempdir().unwrap();
    let dir = env::var_os(DIR).map_or_else(|| own.path().to_owned(), PathBuf::from);
    run(&dir);
}

/// Whether this probe runs in a process of its own. Otherwise no sync fails and no disk is full.
pub(crate) fn is_alone() -> bool {
    env::var_os(DIR).is_some()
}

/// Runs a probe under strace and returns the calls that concern files; `None`, with a message on the terminal, where
/// that is not possible.
pub(crate) fn trace(probe: &str, options: &[&str]) -> Option<String> {
    or_skip(probe, works(Command::new("strace").args(["-f", "-o", "/dev/null", "true"])))?;
    let dir = tempfile::tempdir().unwrap();
    let calls = dir.path().join("calls");
    let mut command = Command::new("strace");
    command
        .args(["-f", "-y", "-e", "trace=openat,fsync,fdatasync,rename,renameat,renameat2", "-o"])
        .arg(&calls)
        .args(options);
    run(command, probe, dir.path());
    Some(fs::read_to_string(calls).unwrap())
}

/// Runs a probe in a directory with a small disk of its own, visible only to it. Skipped, with a message on the
/// terminal, where that is not possible.
pub(crate) fn on_small_disk(probe: &str) {
    let mount = |dir: &Path| {
        let mut command = Command::new("unshare");
        let then = format!("mount -t tmpfs -o {SMALL_DISK} none \"$0\" && exec \"$@\"");
        command.args(["--map-root-user", "--mount", "sh", "-c", &then]).arg(dir);
        command
    };
    let dir = tempfile::tempdir().unwrap();
    if or_skip(probe, works(mount(dir.path()).arg("true"))).is_some() {
        run(mount(dir.path()), probe, dir.path());
    }
}

/// Runs a probe by a command that takes the program as its last arguments.
fn run(mut command: Command, probe: &str, dir: &Path) {
    command.arg(env::current_exe().unwrap()).args(["--exact", probe]).env(DIR, dir);
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    // A name that matches no test would succeed, too.
    assert!(output.status.success() && printed.contains(" 1 passed;"), "{probe} failed or did not run:\n{printed}");
}

/// Checks that a command that a probe needs works on this machine.
fn works(command: &mut Command) -> Result<(), String> {
    let works = command.stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok_and(|status| status.success());
    works.then_some(()).ok_or_else(|| format!("{} does not work here", command.get_program().display()))
}
