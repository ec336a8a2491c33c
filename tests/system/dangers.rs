//! Ordinary mistakes and bad moments with real processes: disks restored from old copies, a disk without room for a
//! snapshot, a slow move of a busy shard, clients that send nothing, and a node that is suspended for a moment.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Output},
    time::{Duration, Instant},
};

use andante_api::v1::{
    BuildSlateRequest, CampaignSpec, GetServerInfoRequest, PauseCampaignRequest, ResumeCampaignRequest,
    server_service_client::ServerServiceClient, slate_service_client::SlateServiceClient,
};
use andante_client::Client;
use andante_cluster::env::{Clock as _, SystemClock};
use andante_testkit::{
    cluster::{Cluster, Setup, WAIT_MAX, copy_dir, until},
    inject::show,
    optimised_program,
    skip::skip,
};
use futures::future::join_all;
use tokio::{
    runtime::Runtime,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::Channel;

use crate::{
    common::{ANDANTE, Mode, succeed, workload},
    failover::operations::operate,
};

/// The exit code of a node that had to stop.
const FATAL: i32 = 70;
/// The exit code of a command that was refused.
const REFUSED: i32 = 4;

/// Waits until the status names a trouble with this text. Returns how long that took.
#[track_caller]
fn until_named(cluster: &Cluster, text: &str) -> Duration {
    let begun = Instant::now();
    cluster.until_status(text, |status| status.troubles.iter().any(|trouble| trouble.text.contains(text)));
    begun.elapsed()
}

fn create(cluster: &Cluster, name: &str) -> Output {
    let campaign = ["campaign", "create", name, "--owner", "o", "--track", "t", "--end", "+2h"];
    let money = ["--budget-micros", "5000000", "--price-micros", "2000", "--request-id", name];
    cluster.try_command(0, &[&campaign[..], &money].concat())
}

/// A campaign whose record takes about 32 KB.
fn large(i: usize) -> CampaignSpec {
    CampaignSpec {
        name: format!("large-{i}"),
        owner: "o".into(),
        track_ids: (0..500).map(|track| format!("{i:032}{track:032}")).collect(),
        end_ms: SystemClock::default().now_ms() + 3_600_000,
        budget_micros: 5_000_000,
        price_micros: 2_000,
        ..Default::default()
    }
}

/// Imports large campaigns, and returns the client that did it.
fn import(runtime: &Runtime, cluster: &Cluster, campaigns: usize) -> Client {
    let client = Mode::counted().client(runtime, cluster.addresses());
    runtime.block_on(workload::import(&client, (0..campaigns).map(large)));
    client
}

/// Restores old copies of two disks of three. Returns how long the status took to name them.
fn restore_old_copies(program: &Path) -> Duration {
    let mut cluster = Cluster::start(Setup::new(program, 3, 2));
    let copies = [1, 2].map(|i| {
        cluster.until_healthy();
        assert!(cluster.terminate(i).success());
        let copy = cluster.dir().join(format!("copy-{i}"));
        copy_dir(&cluster.members[i].data_dir, &copy);
        cluster.restart(i);
        copy
    });
    cluster.until_healthy();
    until("a campaign", || create(&cluster, "kept").status.success().then_some(()));

    (1..3).for_each(|i| cluster.kill(i));
    let latest = cluster.members[1].data_dir.clone();
    for (i, copy) in (1..).zip(copies) {
        cluster.members[i].data_dir = copy;
        cluster.run(i);
        assert_eq!(cluster.until_ended(i).code(), Some(FATAL));
        assert!(cluster.members[i].tail().contains("old copy"));
    }
    let named_after = until_named(&cluster, "old copy");

    cluster.members[1].data_dir = latest;
    cluster.restart(1);
    cluster.command(1, &["campaign", "get", "kept"]);

    // The latest data of the third node is lost, so its old copy replaces it as a new node.
    cluster.members[2].args.push("--take-over".into());
    cluster.restart(2);
    cluster.until_status("the copy to take its former place as node 4", |status| {
        let are_whole = status.shards.iter().all(|shard| !shard.under_replicated && shard.operation_id == 0);
        are_whole && status.nodes.len() == 3 && status.nodes.iter().any(|node| node.node_id == 4)
    });
    cluster.command(2, &["campaign", "get", "kept"]);
    named_after
}

#[test]
fn old_copies_of_most_disks_are_refused_and_one_takes_its_former_place_on_request() {
    restore_old_copies(ANDANTE.as_ref());
}

#[test]
fn a_node_that_takes_over_forgets_the_campaigns_of_its_old_copy() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 4, 1));
    let status = cluster.until_balanced();
    until("a campaign", || create(&cluster, "ended").status.success().then_some(()));
    // The first node runs the commands, so another one with a replica is copied.
    let node_id = *status.shards[0].target.iter().find(|id| cluster.position(&status, **id) != 0).expect("three");
    let i = cluster.position(&status, node_id);
    let decision = |cluster: &Cluster| {
        let score =
            ["score", "--listener", "l", "--market", "SE", "--candidate", "t:1", "--slate-length", "1", "--explain"];
        cluster.json(i, &score)["decisions"][0]["reason"]
            .as_str()
            .filter(|reason| *reason != "UNKNOWN")
            .map(str::to_owned)
    };
    until("the node to know the campaign", || decision(&cluster));
    assert!(cluster.terminate(i).success());
    let copy = cluster.dir().join("copy");
    copy_dir(&cluster.members[i].data_dir, &copy);
    cluster.restart(i);
    cluster.until_healthy();
    // Without replicas of its own, the former node leaves none to the new one.
    operate(&cluster, &["drain", &node_id.to_string()]);
    cluster.command(0, &["campaign", "end", "ended"]);

    cluster.kill(i);
    cluster.members[i].data_dir = copy;
    cluster.members[i].args.push("--take-over".into());
    cluster.restart(i);
    until("the new node to know that the campaign has ended", || {
        decision(&cluster).filter(|reason| reason == "NOT_ACTIVE")
    });
}

/// A small disk in memory. Dropping it unmounts it.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Result<Self, String> {
        let dir = tempfile::tempdir().expect("a temporary folder");
        succeed(Command::new("mount").args(["-t", "tmpfs", "-o", "size=160m", "tmpfs"]).arg(dir.path()))?;
        Ok(Self(dir))
    }

    /// Writes a file that leaves this many bytes free.
    fn fill(&self, left_bytes: u64) -> PathBuf {
        let free =
            succeed(Command::new("df").args(["--block-size=1", "--output=avail"]).arg(self.0.path())).expect("df");
        let free_bytes: u64 = free.lines().last().and_then(|line| line.trim().parse().ok()).expect("a number");
        let filler = self.0.path().join("filler");
        let mut file = File::create(&filler).expect("a file");
        io::copy(&mut io::repeat(0).take(free_bytes - left_bytes), &mut file).expect("there is room");
        filler
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The unmount is lazy, so that a process that is still ending cannot prevent it.
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

/// Leaves a node too little room for a snapshot. Returns how long the status took to name the full disk.
fn fill_the_disk(program: &Path, disk: &SmallDisk) -> Duration {
    /// The snapshot of these campaigns takes 13 MB.
    const CAMPAIGNS: usize = 400;
    const LEFT_BYTES: u64 = 10 << 20;
    let mut cluster =
        Cluster::stopped(Setup::new(program, 1, 1).with_args(&["--set", "settings.min_free_bytes=20000000"]));
    cluster.members[0].data_dir = disk.0.path().join("data");
    cluster.restart(0);
    drop(import(&Runtime::new().expect("a runtime"), &cluster, CAMPAIGNS));
    assert!(cluster.terminate(0).success());

    let filler = disk.fill(LEFT_BYTES);
    cluster.members[0].args.extend(["--set", "settings.snapshot_every_entries=10"].map(str::to_owned));
    cluster.restart(0);
    until("a snapshot to be due", || {
        for change in ["pause", "resume"] {
            cluster.command(0, &["campaign", change, "large-0"]);
        }
        cluster.members[0].logged().contains("no new snapshot").then_some(())
    });
    let named_after = until_named(&cluster, "is full");
    let explanation = cluster.json(0, &["campaign", "get", "large-0"])["campaign"]["explanation"].to_string();
    assert!(explanation.contains("disk") && explanation.contains("full"), "{explanation}");
    assert_eq!(create(&cluster, "refused").status.code(), Some(REFUSED));
    cluster.command(0, &["campaign", "delete", "large-1"]);

    fs::remove_file(filler).expect("the filler can be removed");
    until("campaigns to be accepted again", || create(&cluster, "accepted").status.success().then_some(()));
    assert!(cluster.terminate(0).success());
    named_after
}

#[test]
fn a_disk_without_room_for_a_snapshot_stops_no_node_and_campaigns_can_be_deleted() {
    match SmallDisk::mount() {
        Ok(disk) => _ = fill_the_disk(ANDANTE.as_ref(), &disk),
        Err(why) => skip("the test of a disk without room for a snapshot", &why),
    }
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM, root and a quiet machine"]
fn timed_the_status_names_old_copies_and_a_full_disk_within_ten_seconds() {
    let copies = restore_old_copies(&optimised_program());
    let disk = fill_the_disk(&optimised_program(), &SmallDisk::mount().expect("a tmpfs can be mounted"));
    show(format!("the status named old copies after {copies:.1?} and a full disk after {disk:.1?}"));
    assert!(copies.max(disk) < Duration::from_secs(10));
}

#[test]
fn a_throttled_move_of_a_busy_shard_arrives() {
    /// At the lowest rate, the snapshot of these campaigns takes five seconds.
    const CAMPAIGNS: usize = 10;
    const WRITERS: usize = 4;
    const SNAPSHOT_EVERY_ENTRIES: u64 = 10;
    let setting = format!("settings.snapshot_every_entries={SNAPSHOT_EVERY_ENTRIES}");
    let cluster = Cluster::start(Setup::new(ANDANTE, 4, 1).with_args(&["--set", &setting]));
    cluster.until_healthy();
    let runtime = Runtime::new().expect("a runtime");
    let client = import(&runtime, &cluster, CAMPAIGNS);
    for i in 0..WRITERS {
        runtime.spawn(pause_and_resume(client.clone(), large(i).name));
    }

    // Every move must arrive. On a slow machine it may take several until the log is purged often enough during one.
    until("a move during which the log is purged five times", || {
        let before = cluster.until_healthy();
        let nodes = &before.shards[0].target;
        let to = before.nodes.iter().map(|node| node.node_id).find(|node| !nodes.contains(node)).expect("four nodes");
        let from = nodes[2].to_string();
        let to = to.to_string();
        let how = ["--bytes-per-second", "65536", "--step-timeout", "150s", "--wait"];
        cluster.command(0, &[&["cluster", "move", "0", "--from", &from, "--to", &to][..], &how].concat());
        let written = cluster.until_healthy().shards[0].last_log - before.shards[0].last_log;
        (written > 5 * SNAPSHOT_EVERY_ENTRIES).then_some(())
    });
}

/// Changes a campaign again and again until the runtime ends.
async fn pause_and_resume(client: Client, name: String) {
    loop {
        // A call may fail, because the leader may change meanwhile.
        let _ = client.pause_campaign(PauseCampaignRequest { name: name.clone(), ..Default::default() }).await;
        let _ = client.resume_campaign(ResumeCampaignRequest { name: name.clone(), ..Default::default() }).await;
        sleep(Duration::from_millis(100)).await;
    }
}

/// Connects clients that send nothing, and then stops the node. Returns how long the stop took.
fn stop_beside_silent_clients(program: &Path) -> Duration {
    const CONNECTIONS_MAX: usize = 16;
    /// The first bytes of HTTP/2 with empty settings (RFC 9113, sections 3.4 and 6.5).
    const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    // A node that waited for these clients to drain would take longer than the test waits for it.
    let limit = format!("max_connections={CONNECTIONS_MAX}");
    let drain = format!("drain_ms={}", 2 * WAIT_MAX.as_millis());
    let mut cluster = Cluster::start(Setup::new(program, 1, 1).with_args(&["--set", &limit, "--set", &drain]));
    let grpc = cluster.members[0].grpc;
    let http = cluster.members[0].http;
    let connect = |address: SocketAddr, sent: &[u8]| {
        let mut client = TcpStream::connect(address).expect("a connection");
        client.write_all(sent).expect("the node accepts data");
        client
    };
    let silent: Vec<TcpStream> = (0..=CONNECTIONS_MAX).map(|_| connect(grpc, b"")).collect();
    cluster.command(0, &["server", "info"]);
    drop(silent);
    until("the warning", || cluster.members[0].logged().contains("all connections are in use").then_some(()));

    // These clients behave as if their machines were gone.
    let _gone = [connect(grpc, b""), connect(grpc, GREETING), connect(http, b""), connect(http, b"GET /livez HTTP")];
    // The node accepts connections in order, so it has accepted those when it answers these.
    cluster.command(0, &["server", "info"]);
    assert!(cluster.members[0].ready());
    let begun = Instant::now();
    assert!(cluster.terminate(0).success());
    begun.elapsed()
}

#[test]
fn silent_clients_neither_keep_others_out_nor_prevent_a_stop() {
    stop_beside_silent_clients(ANDANTE.as_ref());
}

#[test]
#[ignore = "judges durations: needs ANDANTE_PROGRAM and a quiet machine"]
fn timed_silent_clients_delay_a_stop_by_less_than_six_seconds() {
    let took = stop_beside_silent_clients(&optimised_program());
    show(format!("a node with silent clients stopped in {took:.1?}"));
    assert!(took < Duration::from_secs(6));
}

#[test]
fn a_node_that_is_suspended_for_a_moment_breaks_no_connection() {
    /// The deadline of the scores that are given up meanwhile.
    const SHORT_DEADLINE: Duration = Duration::from_millis(20);
    const CALLS_AT_ONCE: usize = 50;
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let node = &cluster.members[0];
    let answers = Runtime::new().expect("a runtime").block_on(async {
        let endpoint = Channel::from_shared(format!("http://{}", node.grpc)).expect("an address");
        let channel = endpoint.connect().await.expect("a connection");
        let ask = || {
            let mut client = ServerServiceClient::new(channel.clone());
            async move { client.get_server_info(GetServerInfoRequest {}).await }
        };
        ask().await.expect("an answer");
        node.signal("STOP");
        let waiting: JoinSet<_> = (0..CALLS_AT_ONCE).map(|_| ask()).collect();
        for _ in 0..10 {
            let scores = (0..CALLS_AT_ONCE).map(|_| {
                let mut client = SlateServiceClient::new(channel.clone());
                async move { timeout(SHORT_DEADLINE, client.build_slate(BuildSlateRequest::default())).await }
            });
            assert!(join_all(scores).await.iter().all(Result::is_err), "the node is suspended");
        }
        node.signal("CONT");
        waiting.join_all().await
    });
    for answer in answers {
        answer.expect("the connection survives");
    }
}
