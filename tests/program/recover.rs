//! Recovers one node after the majority of its cluster is lost, and backs up a stopped node, with real processes.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use andante_api::v1;
use andante_client::{Client, ClientConfig, Deadlines};
use andante_cluster::env::{Clock as _, SystemClock};
use serde_json::Value;
use tokio::{runtime::Runtime, task::JoinSet};

use andante_testkit::cluster::{Cluster, Setup, copy_dir, until};
use andante_testkit::slates;

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");
const HOUR_MS: u64 = 3_600_000;
const PRICE_MICROS: u64 = 1_000;
const CAMPAIGNS: usize = 12;
/// Requests at once.
const WORKERS: usize = 4;
/// Deadline of each call: an election of a slow program takes less.
const DEADLINE: Duration = Duration::from_secs(15);
/// Exit code of a node that was removed from its cluster.
const FORGOTTEN: i32 = 71;
/// Exit code of a node that has writes which the recovered cluster lacks.
const HAS_LOST_WRITES: i32 = 72;
const REFUSED: i32 = 4;
/// The node that survives.
const SURVIVOR: usize = 2;

fn name(i: usize) -> String {
    format!("c{i}")
}

fn spec(i: usize) -> v1::CampaignSpec {
    let now_ms = SystemClock::default().now_ms();
    v1::CampaignSpec {
        name: name(i),
        owner: "label".into(),
        track_ids: vec![format!("track-{i}")],
        start_ms: now_ms - HOUR_MS,
        end_ms: now_ms + HOUR_MS,
        budget_micros: 1_000_000_000_000,
        price_micros: PRICE_MICROS,
        hold_ms: 60_000,
        ..Default::default()
    }
}

fn client(runtime: &Runtime, addresses: Vec<String>) -> Client {
    let _inside = runtime.enter();
    let config = ClientConfig { deadlines: Deadlines::each(DEADLINE), ..ClientConfig::new(addresses) };
    Client::production(config).expect("a client")
}

/// The number of billed streams that were acknowledged to clients, for each campaign.
type Acknowledged = Arc<Mutex<BTreeMap<String, u64>>>;

/// Workers that request placements and report a stream for each.
struct Load {
    acknowledged: Acknowledged,
    // Aborted when dropped.
    _workers: JoinSet<()>,
}

impl Load {
    fn start(runtime: &Runtime, client: &Client, acknowledged: &Acknowledged) -> Self {
        let mut workers = JoinSet::new();
        for worker in 0..WORKERS {
            workers.spawn_on(work(client.clone(), acknowledged.clone(), worker), runtime.handle());
        }
        Self { acknowledged: acknowledged.clone(), _workers: workers }
    }

    fn billed(&self) -> u64 {
        self.acknowledged.lock().expect("no panic").values().sum()
    }

    fn until_billed(&self, more: u64) {
        let begun = self.billed();
        until("streams to be billed", || (self.billed() >= begun + more).then_some(()));
    }
}

async fn work(client: Client, acknowledged: Acknowledged, worker: usize) {
    for turn in 0..usize::MAX {
        let tracks: Vec<String> = (0..3).map(|i| format!("track-{}", (3 * turn + i) % CAMPAIGNS)).collect();
        let request = slates::request(&tracks.iter().map(String::as_str).collect::<Vec<_>>());
        let request = v1::BuildSlateRequest { listener_id: format!("listener-{worker}-{turn}"), ..request };
        // Nodes die meanwhile.
        let Ok(slate) = client.request_slate(&request).await else { continue };
        let placements: Vec<v1::Placement> = slate.placements().cloned().collect();
        if placements.is_empty() {
            continue;
        }
        let event = |placement: &v1::Placement| v1::OutcomeEvent {
            last: false,
            token: placement.token.clone(),
            kind: v1::OutcomeKind::Stream.into(),
            stream_ms: 60_000,
            new_listener: false,
        };
        let Ok(reported) = client.report(placements.iter().map(event).collect()).await else { continue };
        let mut acknowledged = acknowledged.lock().expect("no panic");
        for (placement, _) in placements.into_iter().zip(reported).filter(|(_, fate)| fate.acknowledged()) {
            *acknowledged.entry(placement.campaign).or_default() += 1;
        }
    }
}

/// Checks that the money of every acknowledged stream is settled or reserved, so that it cannot be spent again.
fn nothing_is_spent_twice(runtime: &Runtime, client: &Client, acknowledged: &Acknowledged) {
    let acknowledged = acknowledged.lock().expect("no panic").clone();
    for i in 0..CAMPAIGNS {
        let campaign = runtime.block_on(client.get_campaign(&name(i))).expect("answers");
        let ledger = campaign.ledger.unwrap_or_default();
        let budget_micros = campaign.spec.as_ref().map_or(0, |spec| spec.budget_micros);
        let used_micros = ledger.settled_micros + ledger.open_micros;
        let acknowledged = acknowledged.get(&name(i)).copied();
        let acknowledged = acknowledged.unwrap_or(0);
        assert!(acknowledged * PRICE_MICROS <= used_micros, "{}: {acknowledged} were billed, but {ledger:?}", name(i));
        assert!(used_micros <= budget_micros, "{}: overspent: {ledger:?}", name(i));
    }
}

fn recover(cluster: &Cluster, more: &[&str]) -> Value {
    let dir = cluster.members[SURVIVOR].data_dir.display().to_string();
    let args = ["cluster", "recover", "--data-dir", &dir, "--yes", "--json"];
    let said = cluster.command(SURVIVOR, &[&args[..], more].concat());
    let said: Value = serde_json::from_slice(&said.stdout).expect("JSON");
    assert_eq!((&said["recovered"], said["removed"].as_array().map(Vec::len)), (&Value::from(true), Some(2)));
    assert!(cluster.members[SURVIVOR].data_dir.join("recovered.json").is_file());
    said
}

#[test]
fn one_node_of_three_is_recovered_and_spends_nothing_twice() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 4));
    cluster.until_healthy();
    let runtime = Runtime::new().expect("a runtime");
    let acknowledged = Acknowledged::default();
    let all = client(&runtime, cluster.addresses());
    runtime.block_on(all.import_campaigns((0..CAMPAIGNS).map(spec).collect(), |_| {})).expect("imports");
    let load = Load::start(&runtime, &all, &acknowledged);
    load.until_billed(100);
    // The first node stops early, so it has no write that the survivor lacks.
    cluster.kill(0);
    cluster.until_status("new leaders", |status| status.health() == v1::ClusterHealth::Degraded);
    load.until_billed(50);
    (1..3).for_each(|i| cluster.kill(i));
    drop(load);
    fs::remove_dir_all(&cluster.members[1].data_dir).expect("the disk is gone");

    recover(&cluster, &[]);
    cluster.run(SURVIVOR);
    cluster.until_ready(SURVIVOR);
    let left = client(&runtime, vec![cluster.members[SURVIVOR].grpc.to_string()]);
    nothing_is_spent_twice(&runtime, &left, &acknowledged);
    assert_eq!(cluster.json(SURVIVOR, &["cluster", "resume"])["was_paused"], true);
    let load = Load::start(&runtime, &left, &acknowledged);
    load.until_billed(30);
    drop(load);
    nothing_is_spent_twice(&runtime, &left, &acknowledged);

    // A node that was believed to be lost comes back.
    cluster.run(0);
    assert_eq!(cluster.until_ended(0).code(), Some(FORGOTTEN));
}

#[test]
fn a_node_that_missed_the_end_starts_paused_and_revives_no_revoked_token() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 4));
    cluster.until_healthy();
    let runtime = Runtime::new().expect("a runtime");
    let acknowledged = Acknowledged::default();
    let all = client(&runtime, cluster.addresses());
    runtime.block_on(all.import_campaigns((0..CAMPAIGNS).map(spec).collect(), |_| {})).expect("imports");
    let load = Load::start(&runtime, &all, &acknowledged);
    let token_ids = |cluster: &Cluster, node: usize| -> Vec<String> {
        let client = client(&runtime, vec![cluster.members[node].grpc.to_string()]);
        runtime
            .block_on(client.list_tokens(v1::ListTokensRequest {}))
            .expect("lists")
            .access_tokens
            .into_iter()
            .map(|token| token.id)
            .collect()
    };
    let first_ids = token_ids(&cluster, 0);
    cluster.command(0, &["access", "token", "create", "seller", "--role", "seller"]);
    let seller = token_ids(&cluster, 0).into_iter().find(|id| !first_ids.contains(id)).expect("was created");
    until("the survivor to have the token", || token_ids(&cluster, SURVIVOR).contains(&seller).then_some(()));
    load.until_billed(100);
    cluster.kill(SURVIVOR);
    let killed_ms = SystemClock::default().now_ms();
    load.until_billed(100);
    until("the revocation", || {
        cluster.try_command(0, &["access", "token", "revoke", &seller]);
        (!token_ids(&cluster, 0).contains(&seller)).then_some(())
    });
    (0..2).for_each(|i| cluster.kill(i));
    drop(load);

    let said = recover(&cluster, &[]);
    assert_eq!((&said["may_lack_writes"], &said["paused"]), (&Value::from(true), &Value::from(true)));
    assert!(said["latest_ms"].as_u64().is_some_and(|ms| (killed_ms - HOUR_MS..=killed_ms).contains(&ms)), "{said}");
    cluster.run(SURVIVOR);
    cluster.until_ready(SURVIVOR);
    let left = client(&runtime, vec![cluster.members[SURVIVOR].grpc.to_string()]);
    for i in 0..CAMPAIGNS {
        let explanation = runtime.block_on(left.get_campaign(&name(i))).expect("answers").explanation;
        assert_eq!(explanation, "the whole cluster is paused after a restore or a recovery");
    }
    let status = cluster.json(SURVIVOR, &["cluster", "status"]).to_string();
    assert!(status.contains("andante cluster resume"), "{status}");
    let [new_id] = &token_ids(&cluster, SURVIVOR)[..] else { panic!("only a new operator's token exists") };
    assert!(*new_id != seller && !first_ids.contains(new_id));

    // A node that was believed to be lost comes back with the billings that the survivor missed.
    cluster.run(0);
    assert_eq!(cluster.until_ended(0).code(), Some(HAS_LOST_WRITES));
    assert!(cluster.members[0].tail().contains("Keep this data directory"), "{}", cluster.members[0].tail());
}

#[test]
fn old_copies_with_writes_of_their_own_are_used_only_on_request() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 1));
    cluster.until_healthy();
    let runtime = Runtime::new().expect("a runtime");
    let create = |cluster: &Cluster, node: usize, i: usize| {
        let client = client(&runtime, vec![cluster.members[node].grpc.to_string()]);
        let request = v1::CreateCampaignRequest { request_id: name(i), spec: Some(spec(i)) };
        until("a campaign", || runtime.block_on(client.create_campaign(request.clone())).ok());
    };
    let dir = |cluster: &Cluster, node: usize| cluster.members[node].data_dir.clone();
    let old = [0, 1].map(|node| cluster.dir().join(format!("old-{node}")));
    (0..2).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| copy_dir(&dir(&cluster, node), &old[node]));
    (0..2).for_each(|node| cluster.run(node));
    cluster.until_healthy();
    create(&cluster, SURVIVOR, 0);
    cluster.until_status("every replica to have it", |status| {
        status.shards[0].replicas.iter().all(|r| r.lag_entries == 0)
    });
    // A node stores what it has learned of the others' starts only once a second.
    until("the survivor's disk to show that both copies are old", || {
        let image = cluster.dir().join("image");
        cluster.members[SURVIVOR].signal("STOP");
        copy_dir(&dir(&cluster, SURVIVOR), &image);
        cluster.members[SURVIVOR].signal("CONT");
        let [image, first, second] = [&image, &old[0], &old[1]].map(|dir| dir.display().to_string());
        let args = ["cluster", "recover", "--json", "--data-dir", &image, "--other", &first, &second];
        let summary: Value = serde_json::from_slice(&cluster.try_command(SURVIVOR, &args).stdout).ok()?;
        (summary["shards"][0]["old_copies"].as_array()?.len() == 2).then_some(())
    });
    assert!(cluster.terminate(SURVIVOR).success());

    // The two copies start without the survivor, elect a leader and accept a write.
    (0..2).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| copy_dir(&old[node], &dir(&cluster, node)));
    (0..2).for_each(|node| cluster.run(node));
    create(&cluster, 0, 1);
    (0..2).for_each(|node| cluster.kill(node));

    let [first, second, survivor] = [0, 1, SURVIVOR].map(|node| dir(&cluster, node).display().to_string());
    let others = ["--other", &first, "--other", &second];
    let args = [&["cluster", "recover", "--data-dir", &survivor, "--yes", "--json"], &others[..]].concat();
    let refused = cluster.try_command(SURVIVOR, &args);
    assert_eq!(refused.status.code(), Some(REFUSED), "{refused:?}");
    let fork = serde_json::from_slice::<Value>(&refused.stdout).expect("JSON")["forks"][0].take();
    assert!(fork["replica"]["writes"].as_u64() > Some(0) && fork["old_copy"]["writes"].as_u64() > Some(0), "{fork}");

    recover(&cluster, &[&others[..], &["--prefer", &fork["replica"]["node"].to_string()]].concat());
    cluster.restart(SURVIVOR);
    let exists = |i| cluster.try_command(SURVIVOR, &["campaign", "get", &name(i)]).status.success();
    assert_eq!([exists(0), exists(1)], [true, false]);
}

/// Length and time of the last change of all files below a folder.
fn files(dir: &Path, to: &mut BTreeMap<PathBuf, (u64, SystemTime)>) {
    for entry in fs::read_dir(dir).expect("lists").map(|entry| entry.expect("an entry")) {
        let metadata = entry.metadata().expect("is there");
        if metadata.is_dir() {
            files(&entry.path(), to);
        }
        to.insert(entry.path(), (metadata.len(), metadata.modified().expect("has a time")));
    }
}

#[test]
fn a_backup_from_a_stopped_nodes_disk_equals_one_of_the_running_node() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 4));
    let runtime = Runtime::new().expect("a runtime");
    let node = client(&runtime, cluster.addresses());
    runtime.block_on(node.import_campaigns((0..CAMPAIGNS).map(spec).collect(), |_| {})).expect("imports");
    // The test makes no placements, because reserved money would become free between the two backups.

    let data_dir = cluster.members[0].data_dir.clone();
    let from = data_dir.display().to_string();
    let stopped = cluster.dir().join("a");
    let running = cluster.dir().join("b");
    let [to_stopped, to_running] = [&stopped, &running].map(|dir| dir.display().to_string());
    let from_directory = ["backup", "create", "--from-directory", &from, &to_stopped, "--json"];
    let refused = cluster.try_command(0, &from_directory);
    assert_eq!(refused.status.code(), Some(4), "the node runs");
    assert!(!stopped.exists());
    cluster.kill(0);
    let killed_ms = SystemClock::default().now_ms();

    let mut before = BTreeMap::new();
    let mut after = BTreeMap::new();
    files(&data_dir, &mut before);
    let of_stopped = cluster.command(0, &from_directory);
    files(&data_dir, &mut after);
    assert_eq!(before, after, "the data directory stays as it is");
    cluster.command(0, &["backup", "verify", &to_stopped]);

    cluster.run(0);
    cluster.until_ready(0);
    let of_running = cluster.command(0, &["backup", "create", &to_running, "--json"]);
    let [of_stopped, of_running] =
        [of_stopped, of_running].map(|said| serde_json::from_slice::<Value>(&said.stdout).expect("JSON"));
    for key in ["cluster_id", "incarnation", "campaigns", "shards", "digest"] {
        assert_eq!(of_stopped[key], of_running[key], "{key}");
    }
    let as_of_ms = of_stopped["begun_ms"].as_u64().expect("a time");
    assert!((killed_ms - HOUR_MS..=killed_ms).contains(&as_of_ms), "the backup has the date of its last entry");
}
