//! Ordinary mistakes and bad moments, with real processes: disks restored from old copies, a disk without room for a
//! snapshot, a slow move of a busy shard, clients that say nothing, a node that stands still, nodes stopped together.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::{Command, Output},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use andante_api::v1::{
    CampaignSpec, GetServerInfoRequest, PauseCampaignRequest, ResumeCampaignRequest, ScoreRequest,
    score_service_client::ScoreServiceClient, server_service_client::ServerServiceClient,
};
use andante_client::{Client, ClientConfig};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_testkit::inject;
use futures::future::join_all;
use serde_json::Value;
use tokio::{runtime::Runtime, task::JoinSet, time::timeout};
use tonic::transport::Channel;

use andante_testkit::cluster::{Cluster, Setup, until};

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");
/// Exit code of a node that had to stop.
const FATAL: i32 = 70;
/// Exit code of a command that was refused.
const REFUSED: i32 = 4;
/// A trouble is named within this time.
const NAMED_WITHIN: Duration = Duration::from_secs(10);
/// After this time Docker kills a container that was told to stop.
const KILLED_AFTER: Duration = Duration::from_secs(10);

/// One cluster after the other: on a few cores they would slow each other down.
fn alone() -> MutexGuard<'static, ()> {
    static ALONE: Mutex<()> = Mutex::new(());
    // A failed test leaves nothing behind.
    ALONE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn status(cluster: &Cluster) -> Option<Value> {
    serde_json::from_slice(&cluster.try_command(0, &["cluster", "status", "--json"]).stdout).ok()
}

/// Waits until the status names a trouble, and checks that it took not too long.
fn named(cluster: &Cluster, text: &str) {
    let begun = Instant::now();
    until(text, || {
        let status = status(cluster)?;
        let mut troubles = status["troubles"].as_array()?.iter().filter_map(|trouble| trouble["text"].as_str());
        troubles.any(|said| said.contains(text)).then_some(())
    });
    assert!(begun.elapsed() < NAMED_WITHIN, "{text}: after {:?}", begun.elapsed());
}

fn create(cluster: &Cluster, name: &str) -> Output {
    let campaign = ["campaign", "create", name, "--owner", "o", "--track", "t", "--end", "+2h"];
    let money = ["--budget-micros", "5000000", "--price-micros", "2000"];
    cluster.try_command(0, &[&campaign[..], &money].concat())
}

/// A campaign whose record has some 32 KB.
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

/// Imports large campaigns; returns the client that did it.
fn import(runtime: &Runtime, cluster: &Cluster, campaigns: usize) -> Client {
    runtime.block_on(async {
        let client = Client::production(ClientConfig::new(cluster.addresses())).expect("a client");
        let imported = client.import_campaigns((0..campaigns).map(large).collect(), |_| {}).await.expect("imports");
        assert_eq!(imported.failed, 0, "{:?}", imported.failures);
        client
    })
}

fn signal(pid: u32, name: &str) {
    let sent = Command::new("sh").args(["-c", "kill -$0 $1", name, &pid.to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()), "{name} can't be sent");
}

#[test]
fn old_copies_of_most_disks_are_refused_and_one_takes_its_former_place_on_request() {
    let _alone = alone();
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 2));
    cluster.until_healthy();
    let copies = [1, 2].map(|i| {
        assert!(cluster.terminate(i).success());
        let copy = cluster.dir().join(format!("copy-{i}"));
        let copied = Command::new("cp").arg("-a").args([&cluster.members[i].data_dir, &copy]).status();
        assert!(copied.is_ok_and(|status| status.success()));
        cluster.run(i);
        cluster.until_ready(i);
        copy
    });
    until("a campaign", || create(&cluster, "kept").status.success().then_some(()));

    (1..3).for_each(|i| cluster.kill(i));
    let latest = cluster.members[1].data_dir.clone();
    for (i, copy) in (1..).zip(copies) {
        cluster.members[i].data_dir = copy;
        cluster.run(i);
        let (exit, said) = (cluster.until_ended(i).code(), cluster.members[i].tail());
        assert!(exit == Some(FATAL) && said.contains("the data here is an old copy"), "{exit:?}: {said}");
    }
    named(&cluster, "has an old copy of the data of node");

    cluster.members[1].data_dir = latest;
    cluster.run(1);
    cluster.until_ready(1);
    cluster.command(1, &["campaign", "get", "kept"]);

    // The latest data of the other one is lost.
    cluster.members[2].args.push("--take-over".into());
    cluster.run(2);
    cluster.until_ready(2);
    until("the copy to take its former place, as node 4", || {
        let status = status(&cluster)?;
        let nodes: Vec<u64> = status["nodes"].as_array()?.iter().filter_map(|node| node["node"].as_u64()).collect();
        let is_whole = |shard: &Value| shard["under_replicated"] == false && shard["operation"] == 0;
        let are_whole = status["shards"].as_array()?.iter().all(is_whole);
        (are_whole && nodes.len() == 3 && nodes.contains(&4)).then_some(())
    });
    cluster.command(2, &["campaign", "get", "kept"]);
}

/// A small disk in memory, unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(at: PathBuf) -> Result<Self, String> {
        fs::create_dir(&at).expect("made");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=160m", "tmpfs"]).arg(&at).output();
        let mounted = mounted.map_err(|e| format!("mount: {e}"))?;
        if mounted.status.success() { Ok(Self(at)) } else { Err(String::from_utf8_lossy(&mounted.stderr).into()) }
    }

    /// Writes a file that leaves so many bytes free.
    fn fill(&self, left_bytes: u64) -> PathBuf {
        let free = Command::new("df").args(["--block-size=1", "--output=avail"]).arg(&self.0).output().expect("df");
        let free = String::from_utf8(free.stdout).expect("text");
        let free_bytes: u64 = free.lines().last().and_then(|line| line.trim().parse().ok()).expect("a number");
        let filler = self.0.join("filler");
        let mut file = File::create(&filler).expect("made");
        io::copy(&mut io::repeat(0).take(free_bytes - left_bytes), &mut file).expect("there is room");
        filler
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a process that is still ending must not keep it.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn a_disk_without_room_for_a_snapshot_stops_no_node_and_campaigns_can_be_deleted() {
    /// Their snapshot has 13 MB.
    const CAMPAIGNS: usize = 400;
    const LEFT_BYTES: u64 = 10 << 20;
    let _alone = alone();
    let args = ["--set", "settings.min_free_bytes=20000000"].map(str::to_owned).into();
    let mut cluster = Cluster::start(Setup { args, ..Setup::new(ANDANTE, 1, 1) });
    let disk = match SmallDisk::mount(cluster.dir().join("small")) {
        Ok(disk) => disk,
        Err(why) => return inject::skip("a_disk_without_room_for_a_snapshot_stops_no_node", &why),
    };
    assert!(cluster.terminate(0).success());
    let data_dir = disk.0.join("data");
    let copied = Command::new("cp").arg("-a").args([&cluster.members[0].data_dir, &data_dir]).status();
    assert!(copied.is_ok_and(|status| status.success()));
    cluster.members[0].data_dir = data_dir;
    cluster.run(0);
    cluster.until_ready(0);
    let runtime = Runtime::new().expect("a runtime");
    drop(import(&runtime, &cluster, CAMPAIGNS));
    assert!(cluster.terminate(0).success());

    let filler = disk.fill(LEFT_BYTES);
    cluster.members[0].args.extend(["--set", "settings.snapshot_every_entries=10"].map(str::to_owned));
    cluster.run(0);
    cluster.until_ready(0);
    until("a snapshot to be due", || {
        for change in ["pause", "resume"] {
            cluster.command(0, &["campaign", change, "large-0"]);
        }
        cluster.members[0].logged().contains("no new snapshot").then_some(())
    });
    named(&cluster, "is full");
    let explained = cluster.command(0, &["campaign", "get", "large-0"]).stdout;
    assert!(String::from_utf8_lossy(&explained).contains("the disk of its node is full"));
    assert_eq!(create(&cluster, "refused").status.code(), Some(REFUSED));
    cluster.command(0, &["campaign", "delete", "large-1"]);

    fs::remove_file(filler).expect("removed");
    until("campaigns to be accepted again", || create(&cluster, "accepted").status.success().then_some(()));
    assert!(cluster.terminate(0).success());
}

#[test]
fn a_throttled_move_of_a_busy_shard_arrives() {
    /// At the lowest rate their snapshot takes five seconds, in which the log is cut many times.
    const CAMPAIGNS: usize = 10;
    let _alone = alone();
    let args = ["--set", "settings.snapshot_every_entries=20"].map(str::to_owned).into();
    let cluster = Cluster::start(Setup { args, ..Setup::new(ANDANTE, 4, 1) });
    cluster.until_healthy();
    let runtime = Runtime::new().expect("a runtime");
    let client = import(&runtime, &cluster, CAMPAIGNS);
    let mut writers = JoinSet::new();
    for i in 0..CAMPAIGNS {
        writers.spawn_on(pause_and_resume(client.clone(), large(i).name), runtime.handle());
    }

    let before = status(&cluster).expect("a status");
    let here = before["shards"][0]["target"].as_array().expect("its nodes");
    let mut nodes = before["nodes"].as_array().expect("nodes").iter().map(|node| &node["node"]);
    let to = nodes.find(|node| !here.contains(node)).expect("a node without a replica").to_string();
    let from = here.last().expect("a replica").to_string();
    let how = ["--bytes-per-second", "65536", "--step-timeout", "60s", "--wait"];
    cluster.command(0, &[&["cluster", "move", "0", "--from", &from, "--to", &to][..], &how].concat());
    let after = status(&cluster).expect("a status");
    let [before, after] = [before, after].map(|status| status["shards"][0]["last_log"].as_u64().expect("a number"));
    assert!(after - before > 100, "only {} entries were written meanwhile", after - before);
}

/// Changes a campaign until the task is aborted.
async fn pause_and_resume(client: Client, name: String) {
    loop {
        // The leader may change meanwhile.
        let _ = client.pause_campaign(PauseCampaignRequest { name: name.clone(), ..Default::default() }).await;
        let _ = client.resume_campaign(ResumeCampaignRequest { name: name.clone(), ..Default::default() }).await;
    }
}

#[test]
fn clients_that_say_nothing_keep_nobody_out_and_hold_up_no_stop() {
    const PLACES: usize = 16;
    /// The first bytes of HTTP/2 with empty settings (RFC 9113, sections 3.4 and 6.5).
    const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let _alone = alone();
    let args = vec!["--set".to_owned(), format!("max_connections={PLACES}")];
    let mut cluster = Cluster::start(Setup { args, ..Setup::new(ANDANTE, 1, 1) });
    let (grpc, http) = (cluster.members[0].grpc, cluster.members[0].http);
    let connect = |address: SocketAddr, said: &[u8]| {
        let mut client = TcpStream::connect(address).expect("connects");
        client.write_all(said).expect("writes");
        client
    };
    let silent: Vec<TcpStream> = (0..=PLACES).map(|_| connect(grpc, b"")).collect();
    // Within the command's ten seconds.
    cluster.command(0, &["server", "info"]);
    drop(silent);

    // As if their machines were gone.
    let gone = [connect(grpc, b""), connect(grpc, GREETING), connect(http, b""), connect(http, b"GET /livez HTTP")];
    // Connections are accepted in order.
    cluster.command(0, &["server", "info"]);
    assert!(cluster.members[0].ready());
    let begun = Instant::now();
    assert!(cluster.terminate(0).success());
    assert!(begun.elapsed() < Duration::from_secs(6), "after {:?}", begun.elapsed());
    drop(gone);
}

#[test]
fn a_node_that_stands_still_for_a_moment_breaks_no_connection() {
    /// What callers of scores wait, and how many give up together.
    const HASTE: Duration = Duration::from_millis(20);
    const HASTY: usize = 50;
    let _alone = alone();
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let (pid, uri) = (cluster.members[0].pid().expect("it runs"), format!("http://{}", cluster.members[0].grpc));
    let answers = Runtime::new().expect("a runtime").block_on(async {
        let channel = Channel::from_shared(uri).expect("an address").connect().await.expect("connects");
        let ask = || {
            let mut client = ServerServiceClient::new(channel.clone());
            async move { client.get_server_info(GetServerInfoRequest {}).await }
        };
        ask().await.expect("is answered");
        signal(pid, "STOP");
        let mut patient = JoinSet::new();
        for _ in 0..HASTY {
            patient.spawn(ask());
        }
        for _ in 0..10 {
            let hasty = (0..HASTY).map(|_| {
                let mut client = ScoreServiceClient::new(channel.clone());
                async move { timeout(HASTE, client.score(ScoreRequest::default())).await }
            });
            assert!(join_all(hasty).await.iter().all(Result::is_err), "the node stands still");
        }
        signal(pid, "CONT");
        patient.join_all().await
    });
    for answer in answers {
        answer.expect("the connection lives");
    }
}

#[test]
fn nodes_that_are_stopped_together_end_before_docker_kills_them() {
    let _alone = alone();
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 4));
    cluster.until_healthy();
    let begun = Instant::now();
    cluster.members.iter().for_each(|member| signal(member.pid().expect("it runs"), "TERM"));
    for i in 0..3 {
        assert!(cluster.until_ended(i).success(), "{}", cluster.members[i].tail());
    }
    assert!(begun.elapsed() < KILLED_AFTER, "after {:?}", begun.elapsed());
}
