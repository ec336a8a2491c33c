//! The parts of this machine that a run uses: addresses, network namespaces, packet filters and disks.
//!
//! An isolated run has network, mount and process namespaces of its own. The kernel removes everything that the run has
//! set up when the run ends, even if it is killed.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;
use tokio::process::Command;

use super::schedule::{Fault, Kind};

/// The command that runs a program in namespaces of its own.
pub const ISOLATE: [&str; 7] = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
/// The size of a node's disk. The image is a sparse file.
const DISK_MIB: u64 = 512;
/// A link with a small MTU drops longer packets.
const SMALL_MTU_BYTES: u32 = 1_300;

/// Runs a shell script with arguments, and returns what it prints.
async fn sh(script: &str, args: &[&Path]) -> anyhow::Result<String> {
    let output = Command::new("sh").args(["-ec", script, "sh"]).args(args).stdin(Stdio::null()).output().await;
    let output = output.context("sh cannot be started")?;
    ensure!(output.status.success(), "`{script}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Whether this user can create namespaces, which needs root, `unshare` and `ip`.
pub async fn can_isolate() -> bool {
    sh(&format!("{} ip link add bridge0 type bridge", ISOLATE.join(" ")), &[]).await.is_ok()
}

/// Sends a signal, such as `STOP`, to a process.
pub(super) async fn signal(pid: u32, name: &str) -> anyhow::Result<()> {
    sh(&format!("kill -s {name} {pid}"), &[]).await.map(drop)
}

/// The hosts of a run's nodes.
#[derive(Debug)]
pub(super) struct Machine {
    dir: tempfile::TempDir,
    nodes: usize,
    isolated: bool,
    has_filters: bool,
    has_disks: bool,
    /// The library that shifts a process's clock.
    faketime: Option<PathBuf>,
    /// The library that delays a process's syncs.
    slow_syncs: Option<PathBuf>,
    has_rates: bool,
}

impl Machine {
    /// Sets up one host for each node. Without isolation, the hosts are addresses on loopback.
    pub(super) async fn set_up(dir: &Path, nodes: usize, isolated: bool) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("hosts-").tempdir_in(dir)?;
        let found =
            sh("find /usr/lib /usr/lib64 -maxdepth 3 -name libfaketimeMT.so.1 2>/dev/null | head -1", &[]).await?;
        let faketime = (!found.is_empty()).then(|| found.into());
        let source = dir.path().join("slow_syncs.c");
        let library = dir.path().join("slow_syncs.so");
        std::fs::write(&source, include_str!("slow_syncs.c"))?;
        let slow_syncs = sh(r#"cc -shared -fPIC "$1" -o "$2""#, &[&source, &library]).await.is_ok().then_some(library);
        let has_filters = false;
        let has_rates = false;
        let mut machine =
            Self { dir, nodes, isolated, has_filters, has_disks: isolated, faketime, slow_syncs, has_rates };
        if isolated {
            let bridge = "mount -t tmpfs tmpfs /run; ip link set lo up; ip link add bridge0 up type bridge
                          ip address add 10.77.0.100/24 dev bridge0";
            sh(bridge, &[]).await?;
            for node in 0..nodes {
                let ip = machine.ip(node);
                let name = format!("host{node}");
                // `gso_max_segs` keeps each packet as small as it would be on a wire.
                let host = format!(
                    "ip netns add {name}; ip link add {name} up master bridge0 type veth peer name eth0 netns {name}
                     ip -n {name} address add {ip}/24 dev eth0; ip -n {name} link set eth0 up gso_max_segs 1
                     ip -n {name} link set lo up"
                );
                sh(&host, &[]).await?;
            }
            machine.has_filters = machine.filter(&[]).await.is_ok();
            machine.has_rates = machine.limit_rate(0, Some(64)).await.and(machine.limit_rate(0, None).await).is_ok();
        }
        for node in 0..nodes {
            std::fs::create_dir(machine.disk(node))?;
            machine.shift_clock(node, 0)?;
            // The image is removed at once, so that its space returns when the run ends.
            let mount = format!(
                r#"truncate -s {DISK_MIB}M "$1.img"; mkfs.ext4 -q -m 0 "$1.img"; mount -o loop "$1.img" "$1"; rm "$1.img""#
            );
            machine.has_disks = machine.has_disks && sh(&mount, &[&machine.disk(node)]).await.is_ok();
        }
        Ok(machine)
    }

    /// The kinds of faults that this machine cannot inject, each with what it lacks.
    pub(super) fn impossible(&self) -> Vec<(Kind, &'static str)> {
        let lacks = |kind| match kind {
            Kind::Overload | Kind::Kill | Kind::Freeze | Kind::Zone | Kind::Disaster => None,
            Kind::Clock => self.faketime.is_none().then_some("libfaketime"),
            Kind::SlowDisk | Kind::SlowDisks => self.slow_syncs.is_none().then_some("a C compiler"),
            _ if !self.isolated => Some("root and network namespaces"),
            Kind::SlowLink | Kind::SlowLinks => (!self.has_rates).then_some("tc"),
            Kind::Disk => (!self.has_disks).then_some("mkfs.ext4 and loop devices"),
            Kind::Partition | Kind::OneWay | Kind::Link | Kind::Loss | Kind::Mtu => {
                (!self.has_filters).then_some("nft")
            }
        };
        Kind::value_variants().iter().filter_map(|kind| Some((*kind, lacks(*kind)?))).collect()
    }

    pub(super) fn ip(&self, node: usize) -> Ipv4Addr {
        // On loopback, the process id keeps simultaneous runs apart.
        let [.., high, low] = std::process::id().to_be_bytes();
        let host = node as u8 + 1;
        if self.isolated { Ipv4Addr::new(10, 77, 0, host) } else { Ipv4Addr::new(127, 1 + high % 63, low, host) }
    }

    /// A command that runs a program on a node's host.
    pub(super) fn command(&self, node: usize, program: &Path) -> Command {
        let mut command = Command::new(if self.isolated { Path::new("ip") } else { program });
        if self.isolated {
            command.args(["netns", "exec", &format!("host{node}")]).arg(program);
        }
        let libraries = self.slow_syncs.iter().chain(&self.faketime).map(|library| library.display().to_string());
        command.env("LD_PRELOAD", libraries.collect::<Vec<_>>().join(":"));
        command.env("SLOW_SYNCS_LINK", self.sync_link(node)).env("FAKETIME_TIMESTAMP_FILE", self.clock_file(node));
        command.envs([("FAKETIME_CACHE_DURATION", "1"), ("DONT_FAKE_MONOTONIC", "1"), ("NO_FAKE_STAT", "1")]);
        command
    }

    /// The folder at which a node's disk is mounted.
    pub(super) fn disk(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("disk-{node}"))
    }

    /// The file from which libfaketime reads a node's shift.
    fn clock_file(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("clock-{node}"))
    }

    pub(super) fn shift_clock(&self, node: usize, seconds: i64) -> anyhow::Result<()> {
        let next = self.dir.path().join("clock-next");
        std::fs::write(&next, format!("{seconds:+}\n"))?;
        Ok(std::fs::rename(next, self.clock_file(node))?)
    }

    fn sync_link(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("sync-{node}"))
    }

    /// Makes each sync of a node take this much longer, or ends that.
    pub(super) fn delay_syncs(&self, node: usize, delay_ms: Option<i64>) -> std::io::Result<()> {
        match delay_ms {
            Some(delay_ms) => std::os::unix::fs::symlink(delay_ms.to_string(), self.sync_link(node)),
            None => std::fs::remove_file(self.sync_link(node)),
        }
    }

    /// Limits what a node's host can send, or ends that.
    pub(super) async fn limit_rate(&self, node: usize, kbit_per_second: Option<i64>) -> anyhow::Result<()> {
        let change = match kbit_per_second {
            Some(rate) => format!("add dev eth0 root tbf rate {rate}kbit burst 4kb latency 400ms"),
            None => "del dev eth0 root".to_owned(),
        };
        sh(&format!("tc -n host{node} qdisc {change}"), &[]).await.map(drop)
    }

    /// Fills a node's disk, except for `left_mib`.
    pub(super) async fn fill_disk(&self, node: usize, left_mib: i64) -> anyhow::Result<()> {
        // `fallocate` asks for more than the disk has. It fails, but the file keeps the space that it was given.
        let script = format!(
            r#"fallocate -l {DISK_MIB}M "$1/filler" 2>/dev/null || true; truncate -s -{left_mib}M "$1/filler"
               stat -f -c '%a %S' "$1" | {{ read -r blocks size; echo $((blocks * size >> 20)); }}"#
        );
        let free_mib: i64 = sh(&script, &[&self.disk(node)]).await?.parse()?;
        ensure!(free_mib <= left_mib + 4, "the disk of node {} still has {free_mib} MiB", node + 1);
        Ok(())
    }

    pub(super) fn free_disk(&self, node: usize) -> anyhow::Result<()> {
        Ok(std::fs::remove_file(self.disk(node).join("filler"))?)
    }

    /// Replaces the packet filters of all hosts with those of these faults.
    pub(super) async fn filter(&self, faults: &[Fault]) -> anyhow::Result<()> {
        for to in 0..self.nodes {
            let rules = (0..self.nodes).filter(|from| *from != to).flat_map(|from| {
                let rule = move |condition| format!("ip saddr {} {condition} counter drop;", self.ip(from));
                faults.iter().filter_map(move |fault| drops(fault, from, to)).map(rule)
            });
            let chain = format!("type filter hook input priority 0; {}", rules.collect::<String>());
            sh(
                &format!("ip netns exec host{to} nft 'flush ruleset; table ip faults {{ chain in {{ {chain} }}; }}'"),
                &[],
            )
            .await?;
        }
        Ok(())
    }

    /// The number of packets that the present filters have dropped.
    pub(super) async fn dropped_packets(&self) -> anyhow::Result<u64> {
        let rules = sh("ip -all netns exec nft list ruleset", &[]).await?;
        Ok(rules.split(" packets ").skip(1).filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum())
    }

    /// Unmounts the disks, so that their folders can be removed.
    pub(super) async fn tear_down(self) {
        if self.isolated {
            // A disk that stays mounted only leaves an empty folder behind.
            let _ = sh(r#"umount --lazy "$1"/disk-*"#, &[self.dir.path()]).await;
        }
    }
}

/// The nftables condition for the packets from one node to another that a fault drops, if it drops any.
fn drops(fault: &Fault, from: usize, to: usize) -> Option<String> {
    let at_node = [from, to].contains(&fault.node);
    let on_link = at_node && [from, to].contains(&fault.other);
    match fault.kind {
        Kind::Partition if at_node => Some(String::new()),
        Kind::OneWay if to == fault.node => Some(String::new()),
        Kind::Link if on_link => Some(String::new()),
        Kind::Loss if at_node => Some(format!("numgen random mod 100 < {}", fault.amount)),
        Kind::Mtu if on_link => Some(format!("meta length > {SMALL_MTU_BYTES}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_drops_packets_only_on_its_own_links() {
        let links = |kind| -> Vec<(usize, usize)> {
            let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
            let fault = Fault { kind, node: 0, other: 1, amount: 5 };
            pairs.into_iter().filter(|(from, to)| drops(&fault, *from, *to).is_some()).collect()
        };
        assert_eq!(links(Kind::Partition), [(0, 1), (1, 0), (0, 2), (2, 0)]);
        assert_eq!(links(Kind::Loss), links(Kind::Partition));
        assert_eq!(links(Kind::OneWay), [(1, 0), (2, 0)]);
        assert_eq!(links(Kind::Link), [(0, 1), (1, 0)]);
        assert_eq!(links(Kind::Mtu), links(Kind::Link));
        assert_eq!(links(Kind::Kill), []);
    }
}
