//! Credentials that change or expire while nodes and commands run.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Command,
};

use andante_api::v1::ClusterHealth;
use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::{Value, json};

use crate::common::{ANDANTE, Killed, Mode, Workload, andante, console::Guarded};

const REFUSED: i32 = 4;
const UNAVAILABLE: i32 = 5;
const NOT_COMPLETE: i32 = 6;

fn step(cluster: &Cluster, step: &str) -> Value {
    cluster.json(0, &["access", "replace-ca", step, "--yes", "--wait", "10m"])
}

#[track_caller]
fn assert_fails(mut command: Command, code: i32, why: &str) {
    let output = command.output().expect("runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && said.contains(why), "{}: {said}", output.status);
}

#[test]
fn the_authority_is_replaced_under_load_while_nodes_stop_and_join() {
    let mode = Mode::counted();
    let mut cluster = mode.start(3);
    cluster.until_balanced();
    let load = Workload::start(&cluster, &mode);
    let old = step(&cluster, "status")["authorities"][0].clone();
    assert_fails(andante(&cluster, &["access", "replace-ca", "switch"]), REFUSED, "replace-ca start");

    // A node that is down does not trust the new authority, which therefore must not sign.
    let down = cluster.node_id(&cluster.until_healthy(), 2);
    assert!(cluster.terminate(2).success());
    for held in ["start", "switch"] {
        let command = andante(&cluster, &["access", "replace-ca", held, "--yes", "--wait", "1s"]);
        assert_fails(command, NOT_COMPLETE, "Start each node");
    }
    let prepared = until("the other nodes", || {
        Some(step(&cluster, "status")).filter(|status| status["waiting_node_ids"] == json!([down]))
    });
    assert_eq!((&prepared["stage"], &prepared["authorities"][0]), (&json!("prepared"), &old));
    let new = prepared["authorities"][1].clone();
    cluster.restart(2);
    assert_eq!(step(&cluster, "switch")["authorities"], json!([new, old]));
    load.run_one_phase();

    // The first join token pins the old authority. The node that joins with a new one replays the directory's history.
    let joiner = cluster.add();
    cluster.run(joiner);
    until("the refusal", || cluster.members[joiner].logged().contains("Create a new join token").then_some(()));
    cluster.kill(joiner);
    let token = cluster.json(0, &["access", "join-token"]);
    cluster.members[joiner].env.push(("ANDANTE_JOIN_TOKEN", token["join_token"].as_str().expect("a token").into()));
    cluster.restart(joiner);
    let finished = step(&cluster, "finish");
    assert_eq!(finished, json!({"stage": "single", "authorities": [new], "waiting_node_ids": [], "done": true}));

    // After a restart, all connections of a node have certificates of the new authority.
    cluster.until_balanced();
    assert!(cluster.terminate(1).success());
    cluster.restart(1);
    cluster.until_healthy();
    load.run_one_phase();
    load.finish();
}

#[test]
fn a_serve_only_node_takes_part_in_a_replacement_and_shows_in_the_last_hour() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 2, 2));
    cluster.until_balanced();
    let server = cluster.add();
    cluster.members[server].args.push("--serve-only".into());
    cluster.restart(server);
    let id = cluster.node_id(&cluster.until_status("the new node", |status| status.nodes.len() == 3), server);
    let answers = || {
        let activity = cluster.json(0, &["cluster", "activity"]);
        activity["nodes"].as_array()?.iter().any(|node| node["node"] == id && node["error"] == "").then_some(())
    };
    until("its activity", answers);

    // It cannot confirm the new authority while it is frozen, and the cluster forgets it only after a minute.
    cluster.members[server].signal("STOP");
    let start = andante(&cluster, &["access", "replace-ca", "start", "--wait", "1s"]);
    assert_fails(start, NOT_COMPLETE, &id.to_string());
    cluster.members[server].signal("CONT");
    step(&cluster, "switch");
    assert_eq!(step(&cluster, "finish")["done"], true);
    assert!(cluster.terminate(1).success());
    cluster.restart(1);
    until("its link to the restarted node", || {
        let activity = cluster.json(1, &["cluster", "activity"]);
        activity["nodes"].as_array()?.iter().all(|node| node["error"] == "").then_some(())
    });
}

/// A command in the background, with the file that gets its output.
struct Running(Killed, PathBuf);

impl Running {
    /// Starts a command that trusts the file `ca.pem` and has the access token in the file `token`.
    fn start(node: &Guarded, name: &str, line: &str) -> Self {
        let printed = node.cluster.dir().join(name);
        let file = File::create(&printed).expect("the folder can be written");
        let mut command = with_files(node, "ca.pem", line);
        command.stdout(file.try_clone().expect("a second handle")).stderr(file);
        Self(Killed(command.spawn().expect("starts")), printed)
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.1).expect("is there")
    }

    /// Waits until the command has printed a text this often.
    #[track_caller]
    fn until_it_prints(&mut self, text: &str, times: usize) {
        until(text, || {
            assert!(self.0.0.try_wait().expect("is our child").is_none(), "it has ended: {}", self.printed());
            (self.printed().matches(text).count() >= times).then_some(())
        });
    }
}

fn with_files(node: &Guarded, ca: &str, line: &str) -> Command {
    let mut command = andante(&node.cluster, &line.split(' ').collect::<Vec<_>>());
    command.current_dir(node.cluster.dir()).args(["--ca", ca, "--token-file", "token"]);
    command
}

fn write(node: &Guarded, name: &str, text: &str) {
    fs::write(node.cluster.dir().join(name), text).expect("the folder can be written");
}

fn create(node: &Guarded, name: &str) {
    node.run(&format!("campaign create {name} --owner o --track t --end +1h --budget 1.00 --price 0.01"));
}

#[test]
fn clients_keep_the_old_authority_until_the_switch_and_running_commands_follow_their_file() {
    let mut node = Guarded::start();
    write(&node, "token", &node.operator);
    write(&node, "old.pem", &node.authority_pem);
    let succeeds = |node: &Guarded, ca| with_files(node, ca, "campaign list").output().expect("runs").status.success();
    let mut follower = Running::start(&node, "feed", "feed read audit --follow --timeout 10m");
    follower.until_it_prints("Created the reader", 1);

    node.run("access replace-ca start --wait 10m");
    assert!(succeeds(&node, "old.pem") && node.run("cluster status").contains("trust two authorities"));
    assert_fails(with_files(&node, "old.pem", "access replace-ca switch --yes"), REFUSED, "The file in --ca lacks");
    write(&node, "ca.pem", &node.run("access ca"));
    assert_fails(with_files(&node, "ca.pem", "access replace-ca switch"), REFUSED, "add --yes");
    assert_fails(with_files(&node, "ca.pem", "access replace-ca finish"), REFUSED, "replace-ca switch");

    node.run("access replace-ca switch --yes --wait 10m");
    assert_fails(with_files(&node, "old.pem", "campaign list"), UNAVAILABLE, "another authority");
    node.run("access replace-ca cancel --wait 10m");
    assert!(succeeds(&node, "old.pem"));
    assert_eq!(node.run("access ca"), node.authority_pem.trim());

    node.run("access replace-ca start --wait 10m");
    write(&node, "ca.pem", &node.run("access ca"));
    node.run("access replace-ca switch --yes --wait 10m");
    node.run("access replace-ca finish --wait 10m");
    write(&node, "ca.pem", &node.run("access ca"));
    node.cluster.kill(0);
    node.cluster.restart(0);
    assert!(succeeds(&node, "ca.pem") && !succeeds(&node, "old.pem"));
    create(&node, "after-the-restart");
    follower.until_it_prints("after-the-restart", 1);
}

#[test]
fn running_commands_go_on_if_their_token_is_revoked_right_after_its_file_has_changed() {
    let node = Guarded::start();
    let new_token = || node.run("access token create robot --role operator");
    let revoke = |token: &str| node.run(&format!("access token revoke {}", token.split('_').nth(1).expect("an id")));
    let old = new_token();
    let new = new_token();
    write(&node, "token", &old);
    create(&node, "first");
    let mut commands = [
        ("watch", "campaign watch first --every 100ms --json", "settled_micros"),
        ("status", "cluster status --watch --json", "verdict"),
        ("feed", "feed read audit --follow", "Created the reader"),
        ("exporter", "feed run export --every 1s", "Exporting to"),
    ]
    .map(|(name, line, text)| {
        let mut running = Running::start(&node, name, line);
        running.until_it_prints(text, 1);
        running
    });

    write(&node, "token", &new);
    revoke(&old);
    create(&node, "second");
    let [watch, status, feed, exporter] = &mut commands;
    for (running, text) in [(watch, "settled_micros"), (status, "verdict")] {
        // One more line may have been on its way.
        running.until_it_prints(text, running.printed().matches(text).count() + 2);
    }
    feed.until_it_prints("second", 1);
    until("the exporter to acknowledge the new row", || {
        exporter.until_it_prints("Exporting to", 1);
        let status: Value = serde_json::from_str(&node.run("feed status --json")).expect("JSON");
        status["readers"].as_array()?.iter().all(|reader| reader["lag_rows"] == 0).then_some(())
    });

    // Without a successor in the file, a revoked token ends the commands that stream.
    revoke(&new);
    let [watch, _, feed, exporter] = &mut commands;
    for running in [watch, feed, exporter] {
        let ended = until("the command to end", || running.0.0.try_wait().expect("is our child"));
        assert_eq!(ended.code(), Some(REFUSED), "{}", running.printed());
    }
}

#[test]
fn an_expired_certificate_shows_in_the_status_the_metrics_and_the_log() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 2, 1));
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let [certificate, key_file] = ["cert.pem", "key.pem"].map(|name| cluster.dir().join(name));
    fs::write(&certificate, params.self_signed(&key).expect("signs").pem()).expect("the folder can be written");
    fs::write(&key_file, key.serialize_pem()).expect("the folder can be written");
    cluster.until_healthy();
    assert!(cluster.terminate(1).success());
    let files = [format!("--tls-cert={}", certificate.display()), format!("--tls-key={}", key_file.display())];
    cluster.members[1].args.extend(files.into_iter().chain(["--tls=on".to_owned()]));
    cluster.restart(1);

    let text = "expired at 2001-01-01T00:00:00Z. Renew the file";
    let status =
        cluster.until_status("the trouble", |status| status.troubles.iter().any(|one| one.text.contains(text)));
    assert!(status.health() == ClusterHealth::Degraded && status.verdict.contains("1 certificate has expired"));
    let node = &cluster.members[1];
    assert_eq!(node.logged().matches(text).count(), 1);
    assert_eq!(node.metric("andante_certificate_expiry_seconds"), Some(978_307_200.0));
    let days_left = |metric| (node.metric(metric).expect("a metric") - status.collected_ms as f64 / 1e3) / 86_400.0;
    let days = ["andante_peer_certificate_expiry_seconds", "andante_authority_expiry_seconds"].map(days_left);
    assert_eq!(days.map(f64::round), [30.0, 7_300.0]);
}

#[test]
fn a_cluster_that_waits_for_its_upgrade_keeps_its_authority() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1).with_args(&["--feature-level", "7"]));
    let authority = || cluster.command(0, &["access", "ca"]).stdout;
    let before = authority();
    let start = andante(&cluster, &["access", "replace-ca", "start", "--timeout", "2s"]);
    assert_fails(start, UNAVAILABLE, "serves nothing until every node runs this program");
    assert_eq!(authority(), before);
}
