//! System calls that lie or fail, in a process that runs.

use std::{
    io::Write as _,
    process::{Child, Command, Stdio},
};

use crate::until::until;

/// Whether processes can be traced here.
///
/// # Errors
/// Why not.
pub fn strace() -> Result<(), String> {
    let output = Command::new("strace").args(["-f", "-o", "/dev/null", "true"]).output();
    let output = output.map_err(|e| format!("strace: {e}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("strace: {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()))
}

/// Reports a skipped test past the harness, which hides the output of tests that pass. With `CI=true` the machine has
/// what is needed, so that a skip is a failure.
pub fn skip(test: &str, why: &str) {
    assert!(std::env::var("CI").as_deref() != Ok("true"), "{test} can't run: {why}");
    // A failure to print can't be reported anywhere.
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
}

/// Changes the results of a process's system calls, until this is dropped or the process ends.
pub struct Injection(Child);

impl Injection {
    /// Begins the injection for all threads of a process; `what` as for strace's `inject=`.
    pub fn attach(pid: u32, what: &str) -> Self {
        let inject = format!("inject={what}");
        let child = Command::new("strace")
            .args(["-f", "-q", "-o", "/dev/null", "-e", &inject, "-p", &pid.to_string()])
            .stdin(Stdio::null())
            .spawn()
            .expect("strace starts");
        let injection = Self(child);
        let tracer = injection.0.id().to_string();
        until("all threads of the node to be traced", || {
            // A process that ended meanwhile, perhaps of what was injected, has no thread to wait for.
            let Ok(tasks) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return Some(()) };
            let traced = |status: &str| {
                let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
                field("TracerPid:") == Some(&tracer) || field("State:").is_some_and(|state| state.starts_with('Z'))
            };
            // A thread that has just ended has no status.
            let mut statuses = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("status")).ok());
            statuses.all(|status| traced(&status)).then_some(())
        });
        injection
    }
}

impl Drop for Injection {
    fn drop(&mut self) {
        // Both fail when strace has ended already, with the process that it traced.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
