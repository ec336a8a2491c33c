//! Upgrades. A cluster uses a new feature level only once every node supports it, clients notice nothing of the
//! upgrade, and the cluster refuses older programs afterwards.
//!
//! The released programs come from `../shared/released`. Level 1 had no clusters, so this program stands in for it with
//! `--feature-level 1`. The test of formats opens the data that the released programs left behind.
#![cfg(target_os = "linux")]

mod consensus;
mod label;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use andante_api::v1::{self, OutcomeKind, OutcomeStatus};
use andante_base::feature::{FEATURE_LEVEL, OFFERS};
use andante_campaign::{
    proto::{Refusal, State},
    token::{TOKEN_V1_BYTES, TOKEN_V2_BYTES},
    version::Version,
};
use andante_client::{CallError, Client, Reported};
use andante_cluster::env::Env;
use andante_management::WriteError;
use andante_server::node::{Node, NodeConfig};
use andante_testkit::{
    campaign::spec,
    cluster::{Cluster, PATIENCE, Setup, until},
    served::why,
    skip::or_skip,
};
use andante_tools::verify::{MIN_STREAM_MS, workload::request_for_slots};
use serde_json::Value;
use tokio::{runtime::Runtime, time::Instant};
use tonic::Code;

use crate::{
    common::{Mode, Workload, desk::Desk, repository, succeed, workload},
    failover::restart_gracefully,
};

/// The feature level and the commit of a released program.
type Release = (u32, &'static str);
const LEVEL_2: Release = (2, "0ab7525");
const LEVEL_3: Release = (3, "ab470e4");
const LEVEL_4: Release = (4, "7b7ca60");
const LEVEL_5: Release = (5, "9ed5d62");
const LEVEL_6: Release = (6, "d5e4b9a");
const LEVEL_7: Release = (7, "530ba2b");
const LEVEL_8: Release = (8, "5432b03");
const AS_LEVEL_1: [&str; 2] = ["--feature-level", "1"];
/// The exit code of a command that was refused.
const REFUSED: i32 = 4;

/// Starts a single node in this process, as a program of this feature level.
async fn start_single(data_dir: &Path, feature_level: u32) -> anyhow::Result<Node> {
    Node::start(Env::production(), NodeConfig { shards: Some(1), feature_level, ..NodeConfig::new(data_dir) }).await
}

/// Stops a node and drops it, which releases its data directory.
async fn stop(node: Node) {
    node.shutdown().await.expect("the node stops cleanly");
}

/// Checks that an error names the cluster's feature level and that of the older program.
#[track_caller]
fn assert_names_both_levels(error: &str, older: u32) {
    let names = |level: u32| error.contains(&format!("level {level}")) || error.contains(&format!("{level} only"));
    assert!(names(FEATURE_LEVEL) && names(older), "{error}");
}

/// Whether a campaign survives a repeated deletion of its predecessor of the same name.
async fn survives_a_repeated_deletion(node: &Node, name: &str) -> bool {
    let campaigns = node.campaigns();
    let deadline = Instant::now() + PATIENCE;
    let delete = || campaigns.set_state("delete", name, State::Deleting, Version::ANY, deadline);
    campaigns.create("first", spec(name), deadline).await.expect("creates");
    assert!(delete().await.expect("deletes").is_none(), "nothing is open");
    campaigns.create("second", spec(name), deadline).await.expect("creates anew");
    assert!(delete().await.expect("is answered").is_none(), "gone, as far as the sender is concerned");
    match campaigns.set_state("", name, State::Paused, Version::ANY, deadline).await {
        Ok(campaign) => campaign.is_some(),
        Err(WriteError::Refused { refusal: Refusal::NotFound, .. }) => false,
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_remembers_deletions_once_its_level_is_raised_and_refuses_older_programs() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let old = start_single(dir.path(), 1).await.expect("starts");
    assert!(!survives_a_repeated_deletion(&old, "a").await, "programs of level 1 forget deletions");
    stop(old).await;

    let new = start_single(dir.path(), FEATURE_LEVEL).await.expect("opens what level 1 left");
    let mut directory = new.host().directory();
    let raised = directory.wait_for(|now| now.cluster.as_ref().is_some_and(|c| c.feature_level == FEATURE_LEVEL));
    drop(tokio::time::timeout(PATIENCE, raised).await.expect("is raised in time").expect("the host lives"));
    assert!(survives_a_repeated_deletion(&new, "b").await, "level 2 remembers them");
    stop(new).await;

    for older in 1..FEATURE_LEVEL {
        let refused =
            start_single(dir.path(), older).await.err().expect("it must not read what a newer level wrote").to_string();
        assert_names_both_levels(&refused, older);
    }
    let again = start_single(dir.path(), FEATURE_LEVEL).await.expect("opens its own data");
    stop(again).await;
}

/// The cluster's feature level as a node reports it.
fn level(cluster: &Cluster, node: usize) -> u32 {
    until("the status", || cluster.members[node].status()).feature_level
}

/// Waits until every node knows that the cluster has the newest level.
fn until_raised(cluster: &Cluster) {
    until("the level to be raised everywhere", || (0..3).all(|i| level(cluster, i) == FEATURE_LEVEL).then_some(()));
}

/// Whether a campaign of a cluster survives a repeated deletion of its predecessor of the same name.
async fn survives_in_cluster(client: &Client, name: &str) -> bool {
    let spec = v1::CampaignSpec { name: name.into(), track_ids: vec![name.into()], ..workload::spec(0) };
    let create =
        |request_id: &str| v1::CreateCampaignRequest { spec: Some(spec.clone()), request_id: request_id.into() };
    let delete = || v1::DeleteCampaignRequest { name: name.into(), request_id: "delete".into(), ..Default::default() };
    client.create_campaign(create("first")).await.expect("creates");
    client.delete_campaign(delete()).await.expect("deletes");
    client.create_campaign(create("second")).await.expect("creates anew");
    client.delete_campaign(delete()).await.expect("is answered");
    client.get_campaign(name).await.is_ok()
}

#[test]
fn a_rolling_upgrade_fails_no_request_and_raises_the_level_with_its_last_node() {
    let mode = Mode { uses_slots: true, ..Mode::counted() };
    let runtime = Runtime::new().expect("a runtime");
    let mut cluster = Cluster::start(mode.setup(3).with_args(&AS_LEVEL_1));
    cluster.until_healthy();
    let client = mode.client(&runtime, cluster.addresses());
    assert!(!runtime.block_on(survives_in_cluster(&client, "forgotten")), "level 1 forgets deletions");
    let mut load = Workload::start(&cluster, &mode);

    let change = ["cluster", "settings", "--set", "skew_margin_ms=8000"];
    for i in 0..3 {
        for asked in 0..3 {
            assert_eq!(level(&cluster, asked), 1, "node {i} is still old");
            // An old program obeys only its own configuration, so the change would not apply everywhere.
            assert_eq!(cluster.try_command(asked, &change).status.code(), Some(REFUSED), "node {i} is still old");
        }
        cluster.members[i].args = mode.setup(3).args;
        restart_gracefully(&mut cluster, i, &mut load);
    }
    until_raised(&cluster);
    cluster.command(1, &change);
    let obeys = |i: usize| cluster.members[i].metric("andante_skew_margin_ms") == Some(8_000.0);
    until("every node to obey the change", || (0..3).all(obeys).then_some(()));
    load.run_one_phase();
    load.finish();
    assert!(runtime.block_on(survives_in_cluster(&client, "remembered")), "level 2 remembers deletions");

    // The cluster refuses an old program, both on one of its nodes and on a new node.
    assert!(cluster.terminate(2).success());
    for i in [2, cluster.add()] {
        cluster.members[i].args = AS_LEVEL_1.map(String::from).into();
        cluster.run(i);
        assert!(!cluster.until_ended(i).success());
        assert_names_both_levels(cluster.members[i].tail().lines().last().expect("an error"), 1);
    }
    cluster.members[2].args.clear();
    cluster.restart(2);
    cluster.until_healthy();
}

/// Unpacks the released program of a commit into a folder.
///
/// # Errors
/// The program is missing, or it does not run on this machine.
fn unpack(commit: &str, dir: &Path) -> Result<PathBuf, String> {
    let packed = repository(&format!("../shared/released/andante-{commit}-{}.xz", std::env::consts::ARCH));
    let program = dir.join("andante");
    // A file cannot be run while it is open for writing. If this process wrote it, the children that other tests start
    // meanwhile could keep it open.
    succeed(Command::new("sh").args(["-c", r#"xz -dc "$0" > "$1" && chmod +x "$1""#]).args([&packed, &program]))?;
    Ok(program)
}

/// The kind of a play's last report, and the play's length in milliseconds.
type Play = (OutcomeKind, u64);
const PLAYED: Play = (OutcomeKind::Stream, MIN_STREAM_MS);
const SKIPPED_LATE: Play = (OutcomeKind::Skip, MIN_STREAM_MS);
const SKIPPED_EARLY: Play = (OutcomeKind::Skip, 1_000);

/// A ranker with a campaign of its own, which uses offers and last reports during and after an upgrade.
struct Ranker {
    /// One client for each node.
    clients: Vec<Client>,
    runtime: Runtime,
    /// Whether the cluster supported offers before the upgrade.
    had_offers: bool,
}

impl Ranker {
    /// The number of the campaign. The workload does not use it.
    const CAMPAIGN: usize = workload::CAMPAIGNS;

    fn spec() -> v1::CampaignSpec {
        // The tokens outlast the whole upgrade.
        v1::CampaignSpec { hold_ms: 15 * 60_000, ..workload::spec(Self::CAMPAIGN) }
    }

    fn new(cluster: &Cluster, mode: &Mode) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let client = |address| mode.client(&runtime, vec![address]);
        let clients: Vec<Client> = cluster.addresses().into_iter().map(client).collect();
        runtime.block_on(workload::import(&clients[0], [Self::spec()]));
        Self { clients, runtime, had_offers: level(cluster, 0) >= OFFERS }
    }

    fn preview() -> v1::ScoreRequest {
        v1::ScoreRequest { slots: 0, ..request_for_slots(workload::request([Self::CAMPAIGN])) }
    }

    /// Gets a token from a request with a slot, before the cluster's level has risen.
    fn old_token(&self, node: usize) -> Vec<u8> {
        let score =
            || self.runtime.block_on(self.clients[node].score(request_for_slots(workload::request([Self::CAMPAIGN]))));
        let token = until("a placement", || score().expect("scores").placements.pop()).token;
        let bytes = if self.had_offers { TOKEN_V2_BYTES } else { TOKEN_V1_BYTES };
        assert_eq!(token.len(), bytes, "every node can read the token");
        token
    }

    fn offers(&self, node: usize) -> Result<Vec<v1::Offer>, CallError> {
        let request = v1::ScoreRequest { offers: true, ..Self::preview() };
        Ok(self.runtime.block_on(self.clients[node].score(request))?.offers)
    }

    fn claim(&self, node: usize, quote: Vec<u8>) -> Result<v1::ClaimResult, CallError> {
        // A node must ignore the history until every node can read the tokens of such a claim.
        let history = Some(v1::PromotionHistory::default());
        let request = v1::ClaimRequest { quotes: vec![quote], history, ..Default::default() };
        Ok(self.runtime.block_on(self.clients[node].claim(request))?.results.remove(0))
    }

    /// Gets an offer from one node and claims it on another.
    fn claimed_token(&self, offering: usize, claiming: usize) -> Vec<u8> {
        let offer = until("an offer", || self.offers(offering).expect("offers are supported").pop());
        let claimed = self.claim(claiming, offer.quote).expect("claims are supported");
        let token = claimed.placement.unwrap_or_else(|| panic!("{}", claimed.detail)).token;
        assert_eq!(token.len(), TOKEN_V2_BYTES);
        token
    }

    /// Sends the last report of a play. A DUPLICATE that stems from a retry of this call counts as `expected`.
    #[track_caller]
    fn end_play(&self, node: usize, token: &[u8], (kind, stream_ms): Play, expected: OutcomeStatus) -> Reported {
        let events = vec![v1::OutcomeEvent {
            token: token.to_vec(),
            kind: kind.into(),
            stream_ms,
            last: true,
            new_listener: false,
        }];
        let reported = self.runtime.block_on(self.clients[node].report(events)).expect("reports").remove(0);
        let was_retried = reported.status == OutcomeStatus::Duplicate && reported.maybe_applied;
        assert!(reported.status == expected || was_retried, "expected {expected:?}, but got {reported:?}");
        reported
    }

    /// Uses a new node while the next node is still old. It bills two tokens.
    fn use_mixed_cluster(&self, node: usize) {
        if self.had_offers {
            // Each program accepts the quotes and the tokens of the other.
            let old = node + 1;
            self.end_play(node, &self.claimed_token(node, old), PLAYED, OutcomeStatus::Billed);
            self.end_play(old, &self.claimed_token(old, node), SKIPPED_LATE, OutcomeStatus::Billed);
            self.end_play(node, &self.old_token(node), SKIPPED_EARLY, OutcomeStatus::Released);
            return;
        }
        for error in [self.offers(node).expect_err("no offers"), self.claim(node, vec![0]).expect_err("no claims")] {
            let CallError::Refused(status) = error else { panic!("{error}") };
            assert!(status.message().contains(&format!("level {OFFERS}")), "{status}");
            assert_eq!(why::<()>(Err(status)), (Code::FailedPrecondition, "UNSUPPORTED".into()));
        }
        for play in [PLAYED, SKIPPED_LATE] {
            self.end_play(node, &self.old_token(node), play, OutcomeStatus::Billed);
        }
        // An old replica would not free the token's money, so no replica may.
        self.end_play(node, &self.old_token(node), SKIPPED_EARLY, OutcomeStatus::Recorded);
    }

    /// Uses offers in the upgraded cluster, and bills a token from before the upgrade.
    fn use_upgraded_cluster(&self, old_token: &[u8]) {
        let new_token = || self.claimed_token(0, 1);
        let with_history = v1::ScoreRequest { history: Some(Default::default()), ..Self::preview() };
        for client in &self.clients {
            let uses_history =
                || self.runtime.block_on(client.score(with_history.clone())).expect("scores").used_history;
            until("a node to use the history", || uses_history().then_some(()));
        }
        let price_micros = Self::spec().price_micros;
        for token in [old_token, &new_token()] {
            let reported = self.end_play(2, token, PLAYED, OutcomeStatus::Billed);
            assert!(reported.billed_micros == price_micros || reported.maybe_applied, "{reported:?}");
        }
        self.end_play(2, &new_token(), SKIPPED_EARLY, OutcomeStatus::Released);
        let campaign = self.runtime.block_on(self.clients[0].get_campaign(&Self::spec().name)).expect("is there");
        let ledger = campaign.ledger.expect("a ledger");
        assert_eq!(
            (ledger.billed, ledger.settled_micros, ledger.short_streams),
            (6, 6 * price_micros, 3),
            "{ledger:?}"
        );
        let group_by = vec![v1::ReportDimension::Track.into()];
        let campaign = Self::spec().name;
        let report = self.clients[1].get_report(v1::GetReportRequest { group_by, campaign, ..Default::default() });
        let rows = self.runtime.block_on(report).expect("reports").rows;
        let rows: Vec<_> = rows.iter().map(|row| (row.kind(), row.figures.expect("figures").billed)).collect();
        if self.had_offers {
            assert_eq!(rows, [(v1::ReportRowKind::Named, 6)]);
        } else {
            // The token from before the upgrade names no track.
            assert_eq!(
                rows,
                [(v1::ReportRowKind::Named, 1), (v1::ReportRowKind::Opening, 4), (v1::ReportRowKind::Unknown, 1)]
            );
        }
    }
}

/// Kills the nodes and checks that all replicas are equal.
///
/// Each replica's stored state must match a replay of its log by this program, although the released program wrote a
/// part of that state. The replicas of a shard have the same log, so this holds them to the same state even if they
/// were killed at different entries.
fn assert_equal_replicas(cluster: &mut Cluster) {
    (0..3).for_each(|i| cluster.kill(i));
    let mut digests = BTreeMap::new();
    for member in &cluster.members {
        let mut command = Command::new(env!("CARGO_BIN_EXE_andante"));
        let output = command.args(["debug", "digest", "--json", "--data-dir"]).arg(&member.data_dir).output();
        let output = output.expect("runs");
        assert!(output.status.success(), "the stored state differs from the log: {output:?}");
        let shards: Vec<Value> = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(shards.len(), Mode::counted().shards as usize, "every node has a replica of every shard");
        for shard in shards {
            let entry = shard["recovered"]["applied"].as_u64();
            let digest = &shard["recovered"]["digest"];
            let first = digests.entry((shard["shard"].as_u64(), entry)).or_insert_with(|| digest.clone());
            assert_eq!(first, digest, "two replicas differ after the same entry: {shard}");
        }
    }
}

/// Runs a command of this program against the first node. The cluster's own commands use the released program.
fn new_command(cluster: &Cluster, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_andante"));
    command.args(args).env("ANDANTE_ADDR", cluster.members[0].grpc.to_string()).output().expect("runs")
}

/// Checks that this program verifies a backup that the released one made, and the other way round.
fn exchange_backups(cluster: &Cluster) {
    let [by_old, by_new] = ["by-old", "by-new"].map(|name| cluster.dir().join(name).display().to_string());
    cluster.command(0, &["backup", "create", &by_old]);
    for args in [["backup", "verify", &by_old], ["backup", "create", &by_new]] {
        let output = new_command(cluster, &args);
        assert!(output.status.success(), "{output:?}");
    }
    cluster.command(0, &["backup", "verify", &by_new]);
}

/// Replaces a released program node by node, under a load of which no request may fail. If the upgrade is held, one
/// node goes back to the released program before the upgrade is finalized.
fn upgrade_from((released_level, commit): Release, is_held: bool) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let test = format!("the upgrade from level {released_level}");
    let Some(released) = or_skip(&test, unpack(commit, dir.path())) else { return };
    let mode = Mode { program: released.clone(), uses_slots: released_level < LEVEL_7.0, ..Mode::counted() };
    let mut cluster = mode.start(3);
    cluster.until_status("the released level", |status| status.feature_level == released_level);
    let mut load = Workload::start(&cluster, &mode);
    let ranker = Ranker::new(&cluster, &mode);
    let old_token = ranker.old_token(0);
    let mut switch = |cluster: &mut Cluster, i: usize, to_new: bool| {
        assert_eq!(level(cluster, i), released_level, "the level has not risen");
        let member = &mut cluster.members[i];
        member.binary = if to_new { env!("CARGO_BIN_EXE_andante").into() } else { released.clone() };
        member.args = mode.setup(3).args;
        member.args.extend((to_new && is_held).then(|| "--hold-upgrade".to_owned()));
        restart_gracefully(cluster, i, &mut load);
    };
    for i in 0..3 {
        switch(&mut cluster, i, true);
        // The released command line works with the new node and with its neighbour, which is old at first.
        for asked in [i, (i + 1) % 3] {
            let listed = cluster.json(asked, &["campaign", "list"]);
            assert_eq!(listed["campaigns"].as_array().map(Vec::len), Some(workload::CAMPAIGNS + 1), "{test}");
        }
        if i < 2 {
            let version = |node: usize| cluster.json(node, &["server", "info"])["version"].take();
            assert_ne!(version(i), version(i + 1), "an operator can tell the programs apart");
            ranker.use_mixed_cluster(i);
            until("the last hour to name the older nodes", || {
                let activity = String::from_utf8(new_command(&cluster, &["cluster", "activity"]).stdout).ok()?;
                // From level 5 on, a node keeps a record of its activity in the last hour.
                let silent = if released_level < 5 { 2 - i } else { 0 };
                (!activity.is_empty() && activity.matches("runs an older version").count() == silent).then_some(())
            });
        }
    }
    if is_held {
        assert!(new_command(&cluster, &["cluster", "finalize", "--dry-run"]).status.success());
        exchange_backups(&cluster);
        switch(&mut cluster, 1, false);
        let refused = new_command(&cluster, &["cluster", "finalize"]);
        assert_eq!(refused.status.code(), Some(REFUSED), "one node is old again");
        switch(&mut cluster, 1, true);
        let finalized = new_command(&cluster, &["cluster", "finalize"]);
        assert!(finalized.status.success(), "{finalized:?}");
    }
    until_raised(&cluster);
    ranker.use_upgraded_cluster(&old_token);
    // Allowances from the old level are still open, and their tokens bill at the new one.
    load.run_one_phase();
    load.finish();
    assert_equal_replicas(&mut cluster);

    // The data directory is marked now, so the released program refuses it.
    cluster.members[0].binary = released;
    cluster.members[0].args.clear();
    cluster.run(0);
    assert!(!cluster.until_ended(0).success());
    assert_names_both_levels(cluster.members[0].tail().lines().last().expect("an error"), released_level);
}

#[test]
fn the_program_of_level_2_is_replaced_without_a_failed_request() {
    upgrade_from(LEVEL_2, false);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn the_program_of_level_4_is_replaced_without_a_failed_request() {
    upgrade_from(LEVEL_4, false);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn a_held_upgrade_from_level_3_can_go_back_until_it_is_finalized() {
    upgrade_from(LEVEL_3, true);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn a_held_upgrade_from_level_4_can_go_back_until_it_is_finalized() {
    upgrade_from(LEVEL_4, true);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn the_program_of_level_5_is_replaced_without_a_failed_request() {
    upgrade_from(LEVEL_5, false);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn a_held_upgrade_from_level_5_can_go_back_until_it_is_finalized() {
    upgrade_from(LEVEL_5, true);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn the_program_of_level_6_is_replaced_without_a_failed_request() {
    upgrade_from(LEVEL_6, false);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn a_held_upgrade_from_level_6_can_go_back_until_it_is_finalized() {
    upgrade_from(LEVEL_6, true);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn the_program_of_level_7_is_replaced_without_a_failed_request() {
    upgrade_from(LEVEL_7, false);
}

#[test]
#[ignore = "repeats the upgrades from the oldest and the latest level"]
fn a_held_upgrade_from_level_7_can_go_back_until_it_is_finalized() {
    upgrade_from(LEVEL_7, true);
}

#[test]
fn the_program_of_level_8_is_replaced_without_a_failed_request() {
    upgrade_from(LEVEL_8, false);
}

#[test]
fn a_held_upgrade_from_level_8_can_go_back_until_it_is_finalized() {
    upgrade_from(LEVEL_8, true);
}

#[test]
fn a_node_that_joins_with_a_hold_takes_the_clusters_level_and_can_go_back() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (released_level, commit) = LEVEL_4;
    let Some(released) = or_skip("a join during a held upgrade", unpack(commit, dir.path())) else { return };
    let mut cluster = Cluster::start(Setup::new(&released, 2, 1));
    let new = cluster.add();
    (cluster.members[new].binary, cluster.members[new].args) =
        (env!("CARGO_BIN_EXE_andante").into(), vec!["--hold-upgrade".into()]);
    cluster.restart(new);
    let status = cluster.until_status("the new node to get its replica", |status| status.survives == 1);
    assert!(status.nodes.iter().all(|node| node.feature_level == released_level), "{:?}", status.nodes);

    cluster.terminate(new);
    (cluster.members[new].binary, cluster.members[new].args) = (released, Vec::new());
    cluster.restart(new);
    assert_eq!(cluster.until_healthy().feature_level, released_level);
}

#[test]
fn this_program_edits_an_export_of_a_cluster_of_level_3_and_says_what_that_cluster_lacks() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (_, commit) = LEVEL_3;
    let Some(released) = or_skip("an export of a released cluster", unpack(commit, dir.path())) else { return };
    let cluster = Cluster::start(Setup::new(released, 1, 1));
    let run = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_andante"));
        command.args(line.split(' ')).current_dir(&dir).env("ANDANTE_ADDR", cluster.members[0].grpc.to_string());
        let output = command.output().expect("runs");
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
    };
    let (_, said) = run("campaign create c --owner o --track t --end +1d --budget 7.00 --price 0.02 --late-window 7d");
    assert!(said.contains("created without --late-window"), "{said}");
    for (export, edit, apply, budget_micros) in [
        ("campaign export", (",7.00,", ",8.00,"), "campaign import edited --update", 8_000_000),
        ("campaign get c --json", (":8000000,", ":9000000,"), "campaign update --file edited", 9_000_000),
    ] {
        std::fs::write(dir.path().join("edited"), run(export).1.replace(edit.0, edit.1)).expect("writes");
        let (code, said) = run(apply);
        assert_eq!(code, Some(0), "{said}");
        assert_eq!(cluster.json(0, &["campaign", "get", "c"])["campaign"]["spec"]["budget_micros"], budget_micros);
    }
    for line in ["lift c", "access rotate-keys --drop-old --yes", "campaign update c --late-window 7d"] {
        assert_eq!(run(line).0, Some(REFUSED), "{line}");
    }
}

#[test]
fn a_backup_by_a_released_program_is_complete_or_fails() {
    let test = "a_backup_by_a_released_program_is_complete_or_fails";
    let desk = Desk::new();
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a temporary folder"));
    let programs = [unpack(LEVEL_3.1, dirs[0].path()), unpack(LEVEL_4.1, dirs[1].path())];
    let [Some(level_3), Some(level_4)] = programs.map(|program| or_skip(test, program)) else { return };
    for line in [
        "campaign create spring --owner northlight --track nl-01 --end +1h --budget 1.00 --price 0.01",
        "cluster settings --set promoted_share=0.2 --set listener_cap=3",
        "track block nl-02 --reason dispute",
        "track block nl-03 --owner northlight --reason rights",
        "owner set-terms --default",
    ] {
        desk.run(line);
    }
    let back_up = |program: &Path, target: &str| {
        let mut command = Command::new(program);
        succeed(command.args(["backup", "run", target, "--once", "--addr", &desk.0.addresses()[0]]))
    };
    let refused = back_up(&level_3, &desk.path("level-3")).expect_err("it would save too little");
    assert!(refused.contains("only a part of its data"), "{refused}");

    let target = desk.path("level-4");
    back_up(&level_4, &target).unwrap_or_else(|why| panic!("{why}"));
    let name = desk.json(&format!("backup list {target}"))[0]["name"].as_str().expect("a name").to_owned();
    let restored = Desk::new();
    restored.run(&format!("backup restore {target}/{name}"));
    for line in ["track blocked --with-owners", "owner list"] {
        assert_eq!(restored.json(line), desk.json(line), "{line}");
    }
    let settings = restored.json("cluster settings");
    assert_eq!((settings["promoted_share"].as_f64(), settings["listener_cap"].as_u64()), (Some(0.2), Some(3)));
}
