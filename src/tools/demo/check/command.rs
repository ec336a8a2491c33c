//! Runs the team's command, and leaves none of its processes behind.

use std::{
    ffi::OsString,
    fs,
    io::stderr,
    os::unix::process::CommandExt as _,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::time::{Instant, sleep};

use super::{LOOK_EVERY, RUN_MAX};

/// The time from SIGTERM to SIGKILL.
const GRACE: Duration = Duration::from_secs(10);

/// Each run has a process group of its own, so that a signal reaches its children too.
pub(super) struct TeamCommand {
    command: Command,
    running: Option<Child>,
    /// The groups that still have processes.
    groups: Vec<Pid>,
}

impl TeamCommand {
    pub(super) fn new(words: &[OsString], addresses: &[String]) -> anyhow::Result<Self> {
        let (program, arguments) = words.split_first().context("there is no command")?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(stderr()).process_group(0);
        command.env("ANDANTE_ADDR", addresses.join(",")).env_remove("ANDANTE_TOKEN").env_remove("ANDANTE_CA");
        Ok(Self { command, running: None, groups: Vec::new() })
    }

    /// Runs the command once. If the future is dropped, the command goes on until [`TeamCommand::end`].
    pub(super) async fn run(&mut self) -> anyhow::Result<ExitStatus> {
        let child = self.command.spawn();
        let child = child.with_context(|| format!("{} cannot be started", self.command.get_program().display()))?;
        self.groups.push(Pid::from_child(&child));
        self.running = Some(child);
        let deadline = Instant::now() + RUN_MAX;
        loop {
            sleep(LOOK_EVERY).await;
            if let Some(status) = self.look() {
                return Ok(status);
            }
            ensure!(Instant::now() < deadline, "the command did not end within {} minutes", RUN_MAX.as_secs() / 60);
        }
    }

    /// Returns the status of a run that has just ended. Empty groups are forgotten, because the system reuses their numbers.
    fn look(&mut self) -> Option<ExitStatus> {
        let status = self.running.as_mut().and_then(|child| child.try_wait().ok().flatten());
        if status.is_some() {
            self.running = None;
        }
        self.groups.retain(|group| test_kill_process_group(*group).is_ok());
        status
    }

    /// Asks all remaining processes to end, and kills those that take too long.
    pub(super) async fn end(mut self) {
        self.add_groups_of_children();
        self.signal(Signal::TERM);
        let deadline = Instant::now() + GRACE;
        while !self.groups.is_empty() && Instant::now() < deadline {
            sleep(LOOK_EVERY).await;
            self.look();
        }
    }

    /// A program such as `timeout` puts its child into a group of its own.
    fn add_groups_of_children(&mut self) {
        let processes = Process::all();
        let is_ours = |process: &Process, groups: &[Pid]| groups.contains(&process.group);
        while let Some(child) = processes.iter().find(|child| {
            !is_ours(child, &self.groups)
                && processes.iter().any(|parent| parent.id == child.parent && is_ours(parent, &self.groups))
        }) {
            self.groups.push(child.group);
        }
    }

    fn signal(&self, signal: Signal) {
        for group in &self.groups {
            // This fails if the group's last process has just ended.
            let _ = kill_process_group(*group, signal);
        }
    }
}

struct Process {
    id: Pid,
    parent: Pid,
    group: Pid,
}

impl Process {
    /// The list is empty on a system without `/proc`.
    fn all() -> Vec<Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| Self::parse(&fs::read_to_string(entry.path().join("stat")).ok()?)).collect()
    }

    /// Reads a line such as `17 (python) S 12 17 …`. The name may contain spaces and parentheses.
    fn parse(stat: &str) -> Option<Self> {
        let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
        let mut after_state = stat.rsplit_once(") ")?.1.split(' ').skip(1);
        let id = pid(stat.split(' ').next()?)?;
        Some(Self { id, parent: pid(after_state.next()?)?, group: pid(after_state.next()?)? })
    }
}

impl Drop for TeamCommand {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
