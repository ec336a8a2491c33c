//! The processes of the nodes, and the faults that happen to them.

use std::{
    fs::OpenOptions,
    path::PathBuf,
    process::{ExitStatus, Stdio},
};

use anyhow::{Context as _, ensure};
use tokio::{process::Child, time::timeout};

use super::{
    machine::{Machine, signal},
    schedule::{Fault, Kind, zone_of},
    setup::{SHARDS, Setup},
    wait::WAIT_MAX,
};

/// The exit code of a node that cannot go on, for example because its disk is completely full.
const FATAL: i32 = 70;
/// What a serve-only node prints when it ends because the cluster no longer lists it.
const FORGOTTEN: &str = "the cluster has forgotten this serve-only node";

/// The nodes of a run. Dropping it kills them.
#[derive(Debug)]
pub(super) struct Nodes<'a> {
    setup: &'a Setup,
    machine: &'a Machine,
    processes: Vec<Option<Child>>,
    /// How many of the first nodes have been upgraded, if the run begins with an earlier program.
    upgraded: usize,
    /// The number of shards with which the first node forms a cluster.
    shards: u32,
    /// The token with which the other nodes join the first one.
    pub(super) join_token: String,
    /// How often the serve-only node has ended because the cluster had forgotten it.
    pub(super) times_forgotten: u64,
    /// The length of the serve-only node's log before its latest start.
    earlier_log_bytes: usize,
}

impl<'a> Nodes<'a> {
    pub(super) fn new(setup: &'a Setup, machine: &'a Machine) -> Self {
        let processes = (0..setup.hosts()).map(|_| None).collect();
        Self {
            setup,
            machine,
            processes,
            upgraded: 0,
            shards: SHARDS,
            join_token: String::new(),
            times_forgotten: 0,
            earlier_log_bytes: 0,
        }
    }

    /// A node's address for clients.
    pub(super) fn address(&self, node: usize) -> String {
        format!("{}:7400", self.machine.ip(node))
    }

    /// The addresses of the nodes that can hold shards.
    pub(super) fn addresses(&self) -> Vec<String> {
        (0..self.setup.layout.nodes).map(|node| self.address(node)).collect()
    }

    fn log(&self, node: usize) -> PathBuf {
        self.setup.out.join(format!("node-{}.log", node + 1))
    }

    /// The access token that the first node has written when it formed the cluster.
    pub(super) fn operator_token(&self) -> std::io::Result<String> {
        Ok(std::fs::read_to_string(self.machine.disk(0).join("data/operator.token"))?.trim().to_owned())
    }

    /// Starts a node, without waiting until it is ready.
    pub(super) fn start(&mut self, node: usize) -> anyhow::Result<()> {
        let Setup { program, upgrade_from, deadline, mutant, .. } = self.setup;
        let program = upgrade_from.as_ref().filter(|_| node >= self.upgraded).unwrap_or(program);
        let machine = self.machine;
        let log = OpenOptions::new().create(true).append(true).open(self.log(node))?;
        let mut command = machine.command(node, program);
        command.args(["node", "--tls", "on", "--auth", "on", "--insecure-http", "--shards", &self.shards.to_string()]);
        command.arg("--data-dir").arg(machine.disk(node).join("data"));
        for (flag, port) in [("--grpc", 7400), ("--http", 7401), ("--peer", 7402)] {
            command.args([flag, &format!("{}:{port}", machine.ip(node))]);
        }
        command.args(["--zone", &format!("zone-{}", zone_of(node) + 1)]);
        command.args(["--set", "settings.min_free_bytes=33554432"]);
        command.args(["--set", &format!("settings.score_deadline_ms={}", deadline.as_millis())]);
        if self.setup.serve_only() == node {
            let peers: Vec<String> = (0..node).map(|peer| format!("{}:7402", machine.ip(peer))).collect();
            command.args(["--serve-only", "--join", &peers.join(",")]).env("ANDANTE_JOIN_TOKEN", &self.join_token);
            self.earlier_log_bytes = log.metadata()?.len() as usize;
        } else if node > 0 {
            command.args(["--join", &format!("{}:7402", machine.ip(0))]).env("ANDANTE_JOIN_TOKEN", &self.join_token);
        } else if self.join_token.is_empty() {
            command.arg("--form");
        }
        command.env_remove("ANDANTE_PROGRAM").envs(mutant.iter().map(|id| ("ANDANTE_MUTANT", id)));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        self.processes[node] = Some(command.spawn().with_context(|| format!("{} cannot start", program.display()))?);
        Ok(())
    }

    /// Stops the first node that has the earlier program in good order, and starts it with the new one.
    pub(super) async fn upgrade_next(&mut self) -> anyhow::Result<()> {
        let node = self.upgraded;
        self.signal(node, "TERM").await?;
        if let Some(mut process) = self.processes[node].take() {
            let status = timeout(WAIT_MAX, process.wait()).await.context("it did not stop")??;
            ensure!(status.success(), "it stopped with {status}");
        }
        self.upgraded += 1;
        self.start(node)
    }

    /// Makes the faults begin.
    pub(super) async fn inject(&mut self, faults: &[Fault]) -> anyhow::Result<()> {
        for fault @ &Fault { kind, node, amount, .. } in faults {
            match kind {
                Kind::Kill => self.kill(node).await?,
                Kind::Zone => {
                    for member in (0..self.processes.len()).filter(|member| zone_of(*member) == zone_of(node)) {
                        self.kill(member).await?;
                    }
                }
                Kind::Freeze => self.signal(node, "STOP").await?,
                Kind::Clock => self.machine.shift_clock(node, amount)?,
                Kind::Disk => self.machine.fill_disk(node, amount).await?,
                Kind::SlowDisk | Kind::SlowDisks | Kind::SlowLink | Kind::SlowLinks => {
                    self.slow(fault, Some(amount)).await?
                }
                Kind::Partition | Kind::OneWay | Kind::Link | Kind::Loss | Kind::Mtu | Kind::Overload => {}
                Kind::Disaster => unreachable!("a disaster is not part of the schedule"),
            }
        }
        if faults.iter().any(|fault| fault.kind.drops_packets()) {
            self.machine.filter(faults).await?;
        }
        Ok(())
    }

    /// Ends the faults, and starts the nodes that do not run. Returns the nodes that ended without a good reason.
    pub(super) async fn heal(&mut self, faults: &[Fault]) -> anyhow::Result<Vec<(usize, ExitStatus)>> {
        if faults.iter().any(|fault| fault.kind.drops_packets()) {
            self.machine.filter(&[]).await?;
        }
        for fault @ &Fault { kind, node, .. } in faults {
            match kind {
                Kind::Freeze => self.signal(node, "CONT").await?,
                Kind::Clock => self.machine.shift_clock(node, 0)?,
                Kind::Disk => self.machine.free_disk(node)?,
                _ if kind.is_slow() => self.slow(fault, None).await?,
                _ => {}
            }
        }
        let mut ended = Vec::new();
        for node in 0..self.processes.len() {
            if let Some(process) = &mut self.processes[node] {
                let Some(status) = process.try_wait()? else { continue };
                let had_no_space = |fault: &Fault| (fault.kind, fault.node, fault.amount) == (Kind::Disk, node, 0);
                let is_fatal = status.code() == Some(FATAL);
                if is_fatal && self.was_forgotten(node)? {
                    self.times_forgotten += 1;
                } else if !(is_fatal && faults.iter().any(had_no_space)) {
                    ended.push((node, status));
                }
            }
            self.start(node)?;
        }
        Ok(ended)
    }

    /// Whether this is the serve-only node, and its latest process has said that the cluster has forgotten it.
    fn was_forgotten(&self, node: usize) -> std::io::Result<bool> {
        if self.setup.serve_only() != node {
            return Ok(false);
        }
        let log = std::fs::read(self.log(node))?;
        Ok(String::from_utf8_lossy(&log[self.earlier_log_bytes..]).contains(FORGOTTEN))
    }

    async fn slow(&self, fault: &Fault, amount: Option<i64>) -> anyhow::Result<()> {
        for node in fault.slowed(self.processes.len()) {
            match fault.kind {
                Kind::SlowDisk | Kind::SlowDisks => self.machine.delay_syncs(node, amount)?,
                _ => self.machine.limit_rate(node, amount).await?,
            }
        }
        Ok(())
    }

    /// Kills all nodes and deletes their data. The next cluster has this many shards.
    pub(super) async fn lose_all(&mut self, shards: u32) -> anyhow::Result<()> {
        // All processes get the signal before the first one is awaited, so that none outlives the others.
        for process in self.processes.iter_mut().flatten() {
            process.start_kill()?;
        }
        for node in 0..self.processes.len() {
            self.kill(node).await?;
            let data = self.machine.disk(node).join("data");
            if data.exists() {
                std::fs::remove_dir_all(data)?;
            }
        }
        self.shards = shards;
        self.join_token.clear();
        Ok(())
    }

    pub(super) async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        if let Some(mut process) = self.processes[node].take() {
            process.kill().await?;
        }
        Ok(())
    }

    async fn signal(&self, node: usize, name: &str) -> anyhow::Result<()> {
        match self.processes[node].as_ref().and_then(Child::id) {
            Some(pid) => signal(pid, name).await,
            None => Ok(()),
        }
    }
}
