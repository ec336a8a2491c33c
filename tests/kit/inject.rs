//! Faults for a running process: signals, and system calls that fail or report a false success.

use std::{
    io::Write as _,
    process::{Child, Command, Stdio},
};

use crate::until::until;

/// Checks that processes can be traced on this machine.
///
/// # Errors
/// The reason why they cannot.
pub fn strace() -> Result<(), String> {
    let output = Command::new("strace").args(["-f", "-o", "/dev/null", "true"]).output();
    let output = output.map_err(|e| format!("strace: {e}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("strace: {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()))
}

/// Prints a line even if the test passes, in which case the harness hides ordinary output.
pub fn show(text: impl AsRef<str>) {
    // A failure to print cannot be reported anywhere.
    let _ = writeln!(std::io::stderr(), "{}", text.as_ref());
}

/// Sends a signal, such as `TERM`, to a process. After `STOP` it waits until all threads have stopped.
pub fn signal(pid: u32, name: &str) {
    let sent = Command::new("sh").args(["-c", "kill -$0 $1", name, &pid.to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()), "SIG{name} cannot be sent to process {pid}");
    if name == "STOP" {
        until_all_threads(pid, "the process to stop", |status| field(status, "State:").starts_with('T'));
    }
}

/// Waits until `holds` accepts the status file of every thread of a process. Threads that have ended are ignored.
fn until_all_threads(pid: u32, what: &str, holds: impl Fn(&str) -> bool) {
    until(what, || {
        let Ok(tasks) = std::fs::read_dir(format!("/proc/{pid}/task")) else { return Some(()) };
        let mut statuses = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("status")).ok());
        statuses.all(|status| holds(&status) || field(&status, "State:").starts_with('Z')).then_some(())
    });
}

fn field<'a>(status: &'a str, name: &str) -> &'a str {
    status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim()
}

/// Changes the results of a process's system calls until this value is dropped or the process ends.
pub struct Injection(Child);

impl Injection {
    /// Starts the injection in all threads of a process. `what` has the syntax of strace's `inject=`.
    pub fn attach(pid: u32, what: &str) -> Self {
        let inject = format!("inject={what}");
        let child = Command::new("strace")
            .args(["-f", "-q", "-o", "/dev/null", "-e", &inject, "-p", &pid.to_string()])
            .stdin(Stdio::null())
            .spawn()
            .expect("strace starts");
        let injection = Self(child);
        let tracer = injection.0.id().to_string();
        until_all_threads(pid, "all threads to be traced", |status| field(status, "TracerPid:") == tracer);
        injection
    }
}

impl Drop for Injection {
    fn drop(&mut self) {
        // Both calls fail if strace has already ended with the process that it traced.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
