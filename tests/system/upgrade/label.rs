//! A label keeps its credit, its opt-in and its plays while the nodes and `ingest` are upgraded.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    process::Command,
};

use andante_api::{
    json::{token_from_text, token_to_text},
    v1,
};
use andante_client::Client;
use andante_testkit::{
    cluster::{Cluster, until},
    inject::signal,
    skip::or_skip,
};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tonic::Code;

use super::{
    LEVEL_5, LEVEL_6, LEVEL_7, LEVEL_8, REFUSED, Release, assert_equal_replicas, level, new_command,
    restart_as_this_program, unpack, until_raised,
};
use crate::common::{ANDANTE, Killed, Mode, Workload, workload};

const TRACKS: [&str; 2] = ["paid", "opted-in"];
/// The pacer assumes that a killed node has issued some of its tokens. At this price, they are too few to put it ahead of plan.
const PRICE_MICROS: u64 = 1;
/// The plays of each track at each stage of the upgrade.
const PLAYS: u64 = 5;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// A label with a campaign and an opt-in, whose plays reach the cluster only through a log.
struct Label {
    client: Client,
    runtime: Runtime,
    released: PathBuf,
    addresses: String,
    log: File,
    /// The number of logged plays of each campaign.
    played: BTreeMap<String, u64>,
}

impl Label {
    /// Gives the label a credit of 120.00, and books 90.00 of it.
    fn new(cluster: &Cluster, mode: &Mode) -> Self {
        for line in [
            "cluster settings --set listener_cost_limit=0.5",
            "owner set-credit north 100.00",
            "owner pay north 20.00 --reference march",
            "opt-in set --track opted-in --owner north --yes",
            "campaign create spring --owner north --track paid --budget 90.00 --price 0.000001 --end +1h",
        ] {
            cluster.command(0, &words(line));
        }
        let runtime = Runtime::new().expect("a runtime");
        let client = mode.client(&runtime, cluster.addresses());
        fs::create_dir(cluster.dir().join("plays")).expect("creates");
        let log = File::create(cluster.dir().join("plays/today.jsonl")).expect("creates");
        Self {
            client,
            runtime,
            released: mode.program.clone(),
            addresses: cluster.addresses().join(","),
            log,
            played: BTreeMap::new(),
        }
    }

    /// Gets a placement of a track, and returns its campaign and its token.
    fn place(&self, track: &str) -> Option<(String, Vec<u8>)> {
        // Any boost lifts the track over its rival.
        let track_ids = vec!["rival".to_owned(), track.to_owned()];
        let request = v1::BuildSlateRequest {
            track_ids,
            relevances: vec![1.0, 0.9999],
            slate_length: 1,
            ..workload::request([])
        };
        match self.runtime.block_on(self.client.request_slate(&request)) {
            Ok(slate) => {
                slate.placements().next().map(|placement| (placement.campaign.clone(), placement.token.clone()))
            }
            Err(error) if error.status().is_some_and(|status| status.code() == Code::Unimplemented) => {
                self.claim_offer(track)
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// The same with the command line of a release that has no `BuildSlate`.
    fn claim_offer(&self, track: &str) -> Option<(String, Vec<u8>)> {
        let run = |line: String| -> Value {
            let options = ["--json", "--timeout", "60s", "--addr", &self.addresses];
            let output = Command::new(&self.released).args(words(&line)).args(options).output();
            serde_json::from_slice(&output.expect("runs").stdout).expect("JSON")
        };
        let listener = workload::request([]).listener_id;
        let scored = run(format!(
            "score --listener {listener} --market SE --candidate rival:1,{track}:0.9999 --slate-length 1 --offers"
        ));
        let claimed = run(format!("claim {}", scored["offers"][0]["quote"].as_str()?));
        let placement = &claimed["results"][0]["placement"];
        Some((
            placement["campaign"].as_str()?.to_owned(),
            token_from_text(placement["token"].as_str()?).expect("a token"),
        ))
    }

    /// Appends new plays of both tracks to the log.
    fn play(&mut self) {
        for track in (0..PLAYS).flat_map(|_| TRACKS) {
            let (campaign, token) = until("a placement", || self.place(track));
            let row = json!({"token": token_to_text(&token), "kind": "stream", "stream_ms": 187_000, "last": true});
            self.log.write_all(format!("{row}\n").as_bytes()).expect("writes");
            *self.played.entry(campaign).or_default() += 1;
        }
    }

    /// Waits until the ledgers have the logged plays, and checks that they have no others.
    fn until_billed(&self) {
        assert_eq!(self.played.len(), TRACKS.len(), "each track has stayed in its campaign");
        for (name, played) in &self.played {
            let read = || self.runtime.block_on(self.client.get_campaign(name)).expect("reads").ledger;
            let ledger = until("the plays to be billed", || read().filter(|ledger| ledger.streams >= *played));
            let price = if name == "spring" { PRICE_MICROS } else { 0 };
            assert_eq!((ledger.streams, ledger.settled_micros), (*played, played * price), "{name}");
        }
    }
}

/// Starts `ingest` of a program on the label's log.
fn ingest(program: &Path, cluster: &Cluster) -> Killed {
    let mut command = Command::new(program);
    command.args(words("ingest plays --state progress --every 100ms --timeout 60s")).current_dir(cluster.dir());
    Killed(command.env("ANDANTE_ADDR", cluster.addresses().join(",")).spawn().expect("starts"))
}

fn stop(mut ingest: Killed) {
    signal(ingest.0.id(), "TERM");
    assert!(until("ingest to end", || ingest.0.try_wait().expect("it is our child")).success());
}

/// Books a new campaign of the label through a node, and returns the exit code.
fn book(cluster: &Cluster, node: usize, budget: &str) -> Option<i32> {
    let line = format!("campaign create more --owner north --track more --budget {budget} --price 0.01 --end +1h");
    cluster.try_command(node, &words(&format!("{line} --timeout 60s"))).status.code()
}

#[test]
fn credit_an_opt_in_and_a_play_log_carry_on_through_an_upgrade_from_level_5() {
    upgrade_with_a_label(LEVEL_5);
}

#[test]
#[ignore = "repeats the upgrade from level 5"]
fn credit_an_opt_in_and_a_play_log_carry_on_through_an_upgrade_from_level_6() {
    upgrade_with_a_label(LEVEL_6);
}

#[test]
#[ignore = "repeats the upgrade from level 5"]
fn credit_an_opt_in_and_a_play_log_carry_on_through_an_upgrade_from_level_7() {
    upgrade_with_a_label(LEVEL_7);
}

#[test]
fn credit_an_opt_in_and_a_play_log_carry_on_through_an_upgrade_from_level_8() {
    upgrade_with_a_label(LEVEL_8);
}

fn upgrade_with_a_label((released_level, commit): Release) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let test = format!("a label's upgrade from level {released_level}");
    let Some(released) = or_skip(&test, unpack(commit, dir.path())) else { return };
    let mode = Mode { program: released.clone(), ..Mode::counted() };
    let mut cluster = mode.start(3);
    cluster.until_status("the released level", |status| status.feature_level == released_level);
    let mut label = Label::new(&cluster, &mode);
    let selection =
        |cluster: &Cluster| cluster.json(0, &words("opt-in show --owner north"))["selection"]["etag"].take();
    let selected = selection(&cluster);

    let mut reader = ingest(&released, &cluster);
    if released_level == LEVEL_8.0 {
        reader = upgrade_node_by_node(&mut cluster, &mode, &mut label, reader);
    } else {
        label.play();
        label.until_billed();
        stop(reader);
        label.play();
        restart_as_this_program(&mut cluster);
        reader = ingest(Path::new(ANDANTE), &cluster);
    }
    until_raised(&cluster);
    label.play();
    label.until_billed();
    stop(reader);
    assert_eq!(fs::read(cluster.dir().join("progress/rejects.jsonl")).unwrap_or_default(), b"");

    assert!(selected.is_string() && selection(&cluster) == selected);
    // The leader moves the owners of level 5 to their accounts in the background.
    let account = until("the payment to be in the account", || {
        let account = new_command(&cluster, &words("owner get north --json")).stdout;
        let account: Value = serde_json::from_slice(&account).expect("JSON");
        assert_eq!(account["usage"]["free_credit_micros"], 30_000_000, "{account}");
        (account["owner"]["paid_micros"] == 20_000_000).then_some(account)
    });
    assert_eq!(account["usage"]["free_credit_micros"], 30_000_000, "{account}");
    assert_eq!([book(&cluster, 0, "30.01"), book(&cluster, 0, "30.00")], [Some(REFUSED), Some(0)]);
    assert_equal_replicas(&mut cluster);
}

/// Upgrades the nodes under load, and `ingest` in between. Returns the new `ingest`.
fn upgrade_node_by_node(cluster: &mut Cluster, mode: &Mode, label: &mut Label, mut reader: Killed) -> Killed {
    let mut load = Workload::start(cluster, mode);
    for node in 0..3 {
        assert_eq!(level(cluster, node), LEVEL_8.0);
        label.play();
        assert!(cluster.terminate(node).success());
        label.play();
        cluster.members[node].binary = ANDANTE.into();
        cluster.restart(node);
        cluster.until_healthy();
        load.run_one_phase();
        load.end_period(&format!("while node {node} was upgraded"));
        label.until_billed();
        for asked in 0..3 {
            assert_eq!(book(cluster, asked, "30.01"), Some(REFUSED), "node {asked} keeps the credit limit");
        }
        if node == 1 {
            // The new program continues the released one's progress, while the cluster still has the old level.
            stop(reader);
            label.play();
            reader = ingest(Path::new(ANDANTE), cluster);
        }
    }
    load.finish();
    reader
}
