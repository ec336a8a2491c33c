//! An honest verdict: whatever is wrong with real nodes is named within ten seconds, with the command that comes next.
//! And what is wrong can't be taken for a cluster: no second one is formed by mistake, and no client changes sides.

use std::{
    path::Path,
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use andante_api::v1::{ClusterHealth, CreateCampaignRequest, GetClusterStatusResponse};
use andante_client::{Client, ClientConfig, Deadlines};
use andante_cluster::env::Clock;
use andante_server::node::BackupReport;
use andante_testkit::{
    cluster::{Cluster, Setup, until},
    inject,
    served::{self, Served, spec},
    skip::skip,
};
use andante_virtual_time::{VirtualClock, wait_a_moment};
use serde_json::Value;

use crate::common::{ANDANTE, Killed};

/// A trouble is named within this time.
const NAMED_WITHIN: Duration = Duration::from_secs(10);
const JOIN: &str = "andante access join-token";

/// Waits until the status has this remark under one of its keys, and checks what comes next and the time that it took.
fn named(cluster: &Cluster, key: &str, text: &str, next: &str) {
    let begun = Instant::now();
    let remark = until(text, || {
        let said = cluster.try_command(0, &["cluster", "status", "--json"]).stdout;
        let status: Value = serde_json::from_slice(&said).ok()?;
        let says = |remark: &&Value| remark["text"].as_str().is_some_and(|said| said.contains(text));
        status[key].as_array()?.iter().find(says).cloned()
    });
    assert_eq!(remark["command"], next, "{remark}");
    assert!(begun.elapsed() < NAMED_WITHIN, "{text}: after {:?}", begun.elapsed());
}

#[test]
fn what_ails_a_node_is_named_with_what_comes_next() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 2));
    let id = cluster.node_id(&cluster.until_healthy(), 2);
    let third = cluster.members[2].peer;

    assert!(cluster.terminate(2).success());
    let explain = format!("andante cluster explain node {id}");
    named(&cluster, "troubles", &format!("({third}) does not answer"), &explain);
    let text = String::from_utf8(cluster.try_command(0, &["cluster", "status"]).stdout).expect("text");
    let under: Vec<&str> = text.lines().skip_while(|line| !line.starts_with("degraded: ")).skip(1).collect();
    assert!(under[0].contains("does not answer") && under[1] == format!("next: {explain}"), "{text}");

    // No disk has as much.
    let none = format!("settings.min_free_bytes={}", 1u64 << 50);
    cluster.members[2].args = vec!["--set".to_owned(), none];
    cluster.run(2);
    cluster.until_ready(2);
    named(&cluster, "troubles", &format!("({third}) is nearly full"), "");

    if let Err(why) = inject::strace() {
        return skip("what_ails_a_node_is_named_with_what_comes_next: a slow disk", &why);
    }
    let pid = cluster.members[1].pid().expect("it runs");
    let slow = inject::Injection::attach(pid, "fsync,fdatasync:delay_exit=200000");
    let slow_disk = format!("({}) is slow", cluster.members[1].peer);
    cluster.until_status("the slow disk", |status| status.troubles.iter().any(|one| one.text.contains(&slow_disk)));
    named(&cluster, "troubles", "It leads nothing while other disks are quicker", JOIN);
    drop(slow);
}

#[test]
fn a_copy_of_a_node_is_named() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 2));
    cluster.until_healthy();
    assert!(cluster.terminate(2).success());
    let copy = cluster.dir().join("copy");
    let copied = Command::new("cp").arg("-a").arg(&cluster.members[2].data_dir).arg(&copy).status();
    assert!(copied.is_ok_and(|status| status.success()));
    cluster.run(2);
    cluster.until_ready(2);

    let [grpc, http, peer] = [3, 4, 5].map(|spare| cluster.members[2].ports.address(spare).to_string());
    let mut node = node(&copy, &["--grpc", &grpc, "--http", &http, "--peer", &peer]);
    let mut clone = Killed(node.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("starts"));
    named(&cluster, "troubles", "has a copy of its data and is refused", JOIN);
    until("the copy to end", || clone.0.try_wait().expect("it is our child"));
}

#[test]
fn two_nodes_are_told_what_they_are_worth() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 2, 2));
    named(&cluster, "notes", "Add a third node so that the cluster survives", JOIN);
}

/// Real time, with steps of the wall clock.
#[derive(Default)]
struct Stepping {
    base: VirtualClock,
    stepped_ms: AtomicU64,
}

impl Clock for Stepping {
    fn now_ms(&self) -> u64 {
        self.base.now_ms() + self.stepped_ms.load(Ordering::SeqCst)
    }

    fn monotonic_micros(&self) -> u64 {
        self.base.monotonic_micros()
    }
}

/// Waits for a trouble that this begins with, and returns the command that comes next.
async fn next_after(served: &Served, text: &str) -> String {
    let named = async {
        loop {
            let status = status(served).await;
            if let Some(trouble) = status.troubles.into_iter().find(|trouble| trouble.text.starts_with(text)) {
                return trouble.command;
            }
            wait_a_moment().await;
        }
    };
    tokio::time::timeout(NAMED_WITHIN, named).await.unwrap_or_else(|_| panic!("nobody says {text:?}"))
}

async fn status(served: &Served) -> GetClusterStatusResponse {
    served.node.cluster_status(tokio::time::Instant::now() + NAMED_WITHIN).await
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_stepped_and_a_backup_that_is_missing_are_named() {
    let clock = Arc::new(Stepping::default());
    let served = Served::start_as(served::Setup { clock: clock.clone(), ..Default::default() }).await;
    assert_eq!(status(&served).await.health(), ClusterHealth::Healthy);

    clock.stepped_ms.store(3_600_000, Ordering::SeqCst);
    let next = next_after(&served, "the clock of node 1 (").await;
    assert_eq!(next, "andante server confirm-clock");
    served.node.confirm_clock(clock.now_ms()).await.expect("the clock is right");

    let target = "/backups".to_owned();
    let keeper = "a program".to_owned();
    let report = BackupReport {
        target,
        keeper,
        every_ms: 60_000,
        latest_ms: clock.now_ms() - 3_600_000,
        leaving: false,
        archived_ms: 0,
    };
    let deadline = tokio::time::Instant::now() + NAMED_WITHIN;
    served.node.report_backups(&report, deadline).await.expect("is noted");
    let next = next_after(&served, "no new backup in /backups").await;
    assert_eq!(next, "andante backup run /backups --once --every 1m --keep 1000000");
    served.stop().await;
}

fn node(data_dir: &Path, args: &[&str]) -> Command {
    let mut node = Command::new(ANDANTE);
    node.args(["node", "--data-dir"]).arg(data_dir).args(args).stdin(Stdio::null());
    node
}

#[test]
fn a_node_beyond_loopback_forms_a_cluster_only_if_it_is_asked_to() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let data_dir = dir.path().join("not-mounted");
    // An address for documentation, which no machine has: nothing ever listens there.
    let started = |more: &[&str]| {
        let output = node(&data_dir, &[&["--grpc=192.0.2.1:7400"][..], more].concat()).output().expect("runs");
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8(output.stderr).expect("text")
    };
    let refused = started(&[]);
    assert!(refused.contains("mount its volume") && refused.contains("`andante node --form ...`"), "{refused}");
    assert!(!data_dir.exists(), "nothing was changed");
    let asked = started(&["--form"]);
    assert!(asked.contains("can't listen on 192.0.2.1:7400"), "{asked}");
}

#[test]
fn a_client_does_not_change_sides() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    // A creation that timed out may have been applied, and each later one would then be refused.
    let deadlines = Deadlines::each(Duration::from_secs(20));
    let config = ClientConfig { deadlines, ..ClientConfig::new(cluster.addresses()) };
    let client = {
        let _inside = runtime.enter();
        Client::production(config).expect("a valid configuration")
    };
    let create = |name: &str| {
        let request = CreateCampaignRequest { spec: Some(spec(name)), ..Default::default() };
        runtime.block_on(client.create_campaign(request))
    };
    // Its leader may just have been elected.
    until("a campaign", || create("before").ok());

    let mounted = cluster.members[0].data_dir.clone();
    cluster.kill(0);
    cluster.members[0].data_dir = cluster.dir().join("not-mounted");
    cluster.run(0);
    cluster.until_ready(0);
    let error = create("astray").expect_err("this node belongs to another cluster");
    assert!(error.to_string().contains("belongs to another cluster than before"), "{error}");
    let listed = cluster.command(0, &["campaign", "list", "--json"]).stdout;
    assert!(!String::from_utf8_lossy(&listed).contains("astray"), "the other cluster has carried out nothing");

    cluster.kill(0);
    cluster.members[0].data_dir = mounted;
    cluster.run(0);
    cluster.until_ready(0);
    until("the client to be content", || create("after").ok());
}
