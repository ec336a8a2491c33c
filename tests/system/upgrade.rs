//! Upgrades. A cluster uses a new feature level only once every node supports it, clients notice nothing of the
//! upgrade, and the cluster refuses older programs afterwards.
//!
//! A rolling upgrade starts from the latest release, and a cluster of an older one is stopped for its upgrade. The
//! released programs come from `../shared/released`. The test of formats opens the data that they left behind.
#![cfg(target_os = "linux")]

mod consensus;
mod label;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use andante_api::v1::{self, OutcomeKind, OutcomeStatus};
use andante_base::feature::FEATURE_LEVEL;
use andante_client::{CallError, Client, Reported};
use andante_cluster::env::Env;
use andante_server::node::{Node, NodeConfig};
use andante_testkit::{
    cluster::{Cluster, Setup, WAIT_MAX, until},
    skip::or_skip,
};
use andante_tools::verify::MIN_STREAM_MS;
use serde_json::Value;
use tokio::runtime::Runtime;
use tonic::{Code, Status};

use crate::{
    common::{ANDANTE, Mode, Workload, repository, succeed, workload},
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

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_raises_its_level_and_refuses_older_programs() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let old = start_single(dir.path(), 1).await.expect("starts");
    stop(old).await;

    let new = start_single(dir.path(), FEATURE_LEVEL).await.expect("opens what level 1 left");
    let mut directory = new.host().directory();
    let raised = directory.wait_for(|now| now.cluster.as_ref().is_some_and(|c| c.feature_level == FEATURE_LEVEL));
    drop(tokio::time::timeout(WAIT_MAX, raised).await.expect("is raised in time").expect("the host lives"));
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
        Self { clients, runtime }
    }

    /// Gets a token from a finished slate.
    fn slate_token(&self, node: usize) -> Vec<u8> {
        let request = || workload::request([Self::CAMPAIGN]);
        let place = || self.runtime.block_on(workload::place(&self.clients[node], &request()));
        until("a placement", || place().expect("builds a slate").pop()).token
    }

    /// Gets the scores from one node, and has another finish a proposal that follows them.
    fn proposed_token(&self, scoring: usize, finishing: usize) -> Result<Option<Vec<u8>>, CallError> {
        let mut slate = v1::BuildSlateRequest { own_slate: true, ..workload::request([Self::CAMPAIGN]) };
        // The campaign's track moves behind the own slate.
        slate.track_ids.rotate_left(1);
        slate.relevances.rotate_left(1);
        let proposal = (1..=slate.slate_length).collect();
        let request = v1::GetScoresRequest { slate: Some(slate), explain: false };
        let seed = self.runtime.block_on(self.clients[scoring].get_scores(&request))?.seed;
        let request = v1::FinishSlateRequest { slate: request.slate, proposal, seed };
        let finished = self.runtime.block_on(self.clients[finishing].finish_slate(&request))?.slate.expect("a slate");
        Ok(finished.placements().next().map(|placement| placement.token.clone()))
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
        // Each program accepts the tokens of the other.
        let old = node + 1;
        self.end_play(node, &self.slate_token(old), PLAYED, OutcomeStatus::Billed);
        self.end_play(old, &self.slate_token(node), SKIPPED_LATE, OutcomeStatus::Billed);
        self.end_play(old, &self.slate_token(node), SKIPPED_EARLY, OutcomeStatus::Released);
        for (asked, code) in [(old, Code::Unimplemented), (node, Code::FailedPrecondition)] {
            let refusal = self.proposed_token(asked, asked).expect_err("neither program takes proposals yet");
            assert_eq!(refusal.status().map(Status::code), Some(code));
        }
    }

    /// Uses proposals in the upgraded cluster, and bills a token from before the upgrade.
    fn use_upgraded_cluster(&self, old_token: &[u8]) {
        let new_token = || until("a placement", || self.proposed_token(0, 1).ok()?);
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
        assert_eq!(rows, [(v1::ReportRowKind::Named, 6)]);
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
        let mut command = Command::new(ANDANTE);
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
    let mut command = Command::new(ANDANTE);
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

/// Replaces the latest release node by node, under a load of which no request may fail. If the upgrade is held, one
/// node goes back to the released program before the upgrade is finalized.
fn upgrade_node_by_node(is_held: bool) {
    let (released_level, commit) = LEVEL_8;
    let dir = tempfile::tempdir().expect("a temporary folder");
    let test = format!("the upgrade from level {released_level}");
    let Some(released) = or_skip(&test, unpack(commit, dir.path())) else { return };
    let mode = Mode { program: released.clone(), ..Mode::counted() };
    let mut cluster = mode.start(3);
    cluster.until_status("the released level", |status| status.feature_level == released_level);
    let mut load = Workload::start(&cluster, &mode);
    let ranker = Ranker::new(&cluster, &mode);
    let old_token = ranker.slate_token(0);
    let mut switch = |cluster: &mut Cluster, i: usize, to_new: bool| {
        assert_eq!(level(cluster, i), released_level, "the level has not risen");
        let member = &mut cluster.members[i];
        member.binary = if to_new { ANDANTE.into() } else { released.clone() };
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
    cluster.members[0].binary.clone_from(&released);
    cluster.members[0].args.clear();
    assert_refuses(&mut cluster, 0, released_level);
    // The cluster refuses the released program on a new node too.
    cluster.members[0].binary = ANDANTE.into();
    for node in 0..3 {
        cluster.run(node);
    }
    cluster.until_healthy();
    let new = cluster.add();
    cluster.members[new].binary = released;
    assert_refuses(&mut cluster, new, released_level);
}

#[track_caller]
fn assert_refuses(cluster: &mut Cluster, node: usize, older: u32) {
    cluster.run(node);
    assert!(!cluster.until_ended(node).success());
    assert_names_both_levels(cluster.members[node].tail().lines().last().expect("an error"), older);
}

/// Kills all nodes of an older release, and starts this program on their data.
fn restart_as_this_program(cluster: &mut Cluster) {
    let released_level = level(cluster, 0);
    for node in 0..3 {
        cluster.kill(node);
        cluster.members[node].binary = ANDANTE.into();
    }
    cluster.run(0);
    cluster.run(1);
    until("the cluster to say what it waits for", || {
        let refused = new_command(cluster, &["campaign", "list", "--timeout", "1s"]);
        assert!(!refused.status.success(), "{refused:?}");
        String::from_utf8_lossy(&refused.stderr).contains(&format!("feature level {released_level}")).then_some(())
    });
    cluster.run(2);
    until_raised(cluster);
    cluster.until_healthy();
}

fn upgrade_with_a_stop((released_level, commit): Release) {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let test = format!("the upgrade from level {released_level}");
    let Some(released) = or_skip(&test, unpack(commit, dir.path())) else { return };
    let mut cluster = Mode { program: released, ..Mode::counted() }.start(3);
    cluster.until_status("the released level", |status| status.feature_level == released_level);
    let runtime = Runtime::new().expect("a runtime");
    let client = Mode::counted().client(&runtime, cluster.addresses());
    let create = v1::CreateCampaignRequest { spec: Some(Ranker::spec()), request_id: "before".into() };
    runtime.block_on(client.create_campaign(create)).expect("creates");

    restart_as_this_program(&mut cluster);
    let request = || workload::request([Ranker::CAMPAIGN]);
    let placement = until("a placement", || runtime.block_on(workload::place(&client, &request())).ok()?.pop());
    let reported = runtime.block_on(client.report(vec![workload::stream(placement.token)])).expect("reports");
    assert!(reported[0].acknowledged(), "{reported:?}");
    let load = Workload::start(&cluster, &Mode::counted());
    load.run_one_phase();
    load.finish();
    assert_equal_replicas(&mut cluster);
}

#[test]
fn a_cluster_of_level_2_upgrades_by_stopping_all_nodes() {
    upgrade_with_a_stop(LEVEL_2);
}

#[test]
#[ignore = "repeats the upgrade from level 2"]
fn clusters_of_the_levels_3_to_7_upgrade_by_stopping_all_nodes() {
    for release in [LEVEL_3, LEVEL_4, LEVEL_5, LEVEL_6, LEVEL_7] {
        upgrade_with_a_stop(release);
    }
}

#[test]
fn the_program_of_level_8_is_replaced_without_a_failed_request() {
    upgrade_node_by_node(false);
}

#[test]
fn a_held_upgrade_from_level_8_can_go_back_until_it_is_finalized() {
    upgrade_node_by_node(true);
}

#[test]
fn a_node_that_joins_with_a_hold_takes_the_clusters_level_and_can_go_back() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let (released_level, commit) = LEVEL_8;
    let Some(released) = or_skip("a join during a held upgrade", unpack(commit, dir.path())) else { return };
    let mut cluster = Cluster::start(Setup::new(&released, 2, 1));
    let new = cluster.add();
    (cluster.members[new].binary, cluster.members[new].args) = (ANDANTE.into(), vec!["--hold-upgrade".into()]);
    cluster.restart(new);
    let status = cluster.until_status("the new node to get its replica", |status| status.survives == 1);
    assert!(status.nodes.iter().all(|node| node.feature_level == released_level), "{:?}", status.nodes);

    cluster.terminate(new);
    (cluster.members[new].binary, cluster.members[new].args) = (released, Vec::new());
    cluster.restart(new);
    assert_eq!(cluster.until_healthy().feature_level, released_level);
}
