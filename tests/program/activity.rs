//! `andante cluster activity` and `andante debug bundle` on real nodes.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt as _, process::Command};

use andante_cli::exit_code::{REFUSED, UNAVAILABLE};
use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::Value;

use crate::common::slate;
use crate::common::{ANDANTE, console::Guarded};

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn has(texts: &[Value], part: &str) -> bool {
    texts.iter().any(|text| text.to_string().contains(part))
}

fn scores(activity: &Value) -> u64 {
    items(&activity["periods"]).iter().filter_map(|period| period["calls"][0]["count"].as_u64()).sum()
}

/// Waits until the first node reports so many scores and all of these events.
fn until_shown(cluster: &Cluster, expected_scores: u64, events: &[&str]) -> Value {
    until(&format!("{expected_scores} scores and {events:?}"), || {
        let activity = cluster.json(0, &["cluster", "activity"]);
        let has_events = events.iter().all(|event| has(items(&activity["events"]), event));
        (has_events && scores(&activity) == expected_scores).then_some(activity)
    })
}

#[test]
fn the_last_hour_survives_restarts_and_a_bundle_survives_the_loss_of_the_majority() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 3, 2));
    let status = cluster.until_balanced();
    let [first, second, third] = [0, 1, 2].map(|i| cluster.node_id(&status, i));
    // The metric says how many calls there were, because the command may repeat one.
    let mut scored = 0;
    for i in [0, 2] {
        cluster
            .command(i, &["score", "--listener", "l", "--market", "SE", "--candidate", "t:0.9", "--slate-length", "1"]);
        scored +=
            cluster.members[i].metric(r#"andante_rpc_duration_seconds_count{method="BuildSlate"}"#).unwrap() as u64;
    }
    cluster.command(1, &["cluster", "settings", "--set", "heal_after_ms=30m"]);
    let changed = "heal_after_ms changed from 300000 to 1800000";
    let joined = format!("node {third} joined");
    let activity = until_shown(&cluster, scored, &[changed, &joined, "(rebalance) is done", "became the leader"]);
    for node in items(&activity["nodes"]) {
        assert_eq!(node["version"], env!("CARGO_PKG_VERSION"));
        for key in ["uptime_ms", "memory_bytes", "disk_used_bytes", "disk_free_bytes"] {
            assert!(node[key].as_u64() > Some(0), "{key}: {node}");
        }
    }
    for metric in ["process_resident_memory", "disk_used", "disk_free"] {
        assert!(cluster.members[0].metric(&format!("andante_{metric}_bytes")) > Some(10_000.0), "{metric}");
    }

    assert!(cluster.terminate(2).success());
    cluster.restart(2);
    let activity =
        until_shown(&cluster, scored, &[&format!("node {third} stopped"), &format!("node {third} restarted")]);
    assert_eq!(items(&activity["events"]).iter().filter(|event| event["kind"] == "settings").count(), 1);
    assert!(!has(items(&activity["events"]), "crash"), "{activity}");

    until("contact with the third node", || cluster.members[0].status().filter(|status| status.survives == 1));
    cluster.kill(2);
    let lost = until("the loss of the third node", || {
        let activity = cluster.json(0, &["cluster", "activity"]);
        has(items(&activity["events"]), &format!("lost contact with node {third}")).then_some(activity)
    });
    assert!(scores(&lost) < scored && has(items(&lost["nodes"]), &format!("node {third} did not answer")), "{lost}");
    cluster.restart(2);
    until_shown(&cluster, scored, &["restarted after a crash", &format!("reached node {third} again")]);

    cluster.kill(1);
    cluster.kill(2);
    let file = cluster.dir().join("bundle.json");
    let addresses = cluster.addresses().join(",");
    let bundle = ["debug", "bundle", "--addr", &addresses, "--timeout", "5s", "--out", file.to_str().unwrap()];
    let written = cluster.json(0, &bundle);
    let read: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(written["missing"], read["missing"]);
    for part in [format!("the node at {}", cluster.addresses()[1]), format!("node {second} did not answer")] {
        assert!(has(items(&read["missing"]), &part), "{part} is not in {}", read["missing"]);
    }
    assert_eq!(read["addresses"][0]["status"]["health"], "unavailable");
    assert_eq!(read["settings"]["heal_after_ms"], 1_800_000);
    assert!(has(items(&read["activity"]["events"]), changed));
    let own = &read["nodes"][first.to_string()];
    assert!(has(items(&own["log"]), " INFO ") && has(items(&own["metrics"]), "andante_known_nodes 3"), "{own}");
    assert_eq!(own["configuration"]["shards"], "2 (flag --shards)");

    cluster.kill(0);
    fs::remove_file(&file).unwrap();
    assert_eq!(cluster.try_command(0, &bundle).status.code(), Some(UNAVAILABLE.into()));
    assert!(!file.exists());

    // A damaged file costs only the figures.
    fs::write(cluster.members[0].data_dir.join("activity"), [0xff; 100]).unwrap();
    (0..3).for_each(|i| cluster.run(i));
    cluster.until_ready(0);
    assert!(has(items(&cluster.json(0, &["cluster", "activity"])["events"]), &format!("node {first} started with")));
}

/// Whether a word could be a key of 24 bytes or more, in hexadecimal digits or in base64.
fn is_like_a_key(word: &str) -> bool {
    let has = |kind: fn(&u8) -> bool| word.as_bytes().iter().any(kind);
    let is_hex = word.len() >= 48 && word.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hex || word.len() >= 32 && has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase) && has(u8::is_ascii_digit)
}

#[test]
fn a_bundle_has_no_secret_and_only_operators_get_one() {
    const LISTENER: &str = "listener-anna";
    const PASSWORD: &str = "collector-password";
    const BUCKET_KEY: &str = "bucket-secret-key";
    let mut node = Guarded::start();
    let join_token = node.run("access join-token");
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    node.cluster.kill(0);
    node.cluster.members[0].env.extend([
        ("ANDANTE_JOIN_TOKEN", join_token.clone().into()),
        ("ANDANTE_OTLP_ENDPOINT", format!("http://anna:{PASSWORD}@{}", collector.local_addr().unwrap()).into()),
        ("AWS_SECRET_ACCESS_KEY", BUCKET_KEY.into()),
    ]);
    node.cluster.restart(0);

    let label = node.run("access token create label --role campaign --owner northlight");
    let reader = node.run("access token create office --role reader --all-owners");
    node.run("owner set-terms northlight --set credit-limit=500.00");
    node.run("campaign create spring --owner northlight --track t --end +3d --budget 500.00 --price 0.02");
    let placement = until("a placement", || {
        let score = format!("{} --json", slate::command_for(LISTENER, "t"));
        slate::token(&serde_json::from_str(&node.run(&score)).ok()?)
    });
    node.run(&format!("outcome --kind stream --length 187s --last -- {placement}"));
    node.run("access rotate-keys");
    // An operator pastes secrets where they do not belong.
    node.run(&format!("cluster cordon 1 --reason pasted,{reader},s3://id:{BUCKET_KEY}@music"));

    let run = |token: &str, line: &str| {
        let mut command = Command::new(ANDANTE);
        command.args(line.split(' ')).env("ANDANTE_ADDR", node.cluster.members[0].grpc.to_string());
        command.env("ANDANTE_CA", node.cluster.dir().join("ca.pem")).env("AWS_SECRET_ACCESS_KEY", BUCKET_KEY);
        command.env("ANDANTE_TOKEN", token).output().unwrap()
    };
    let text = String::from_utf8(run(&node.operator, "debug bundle --out -").stdout).unwrap();
    let bundle: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(items(&bundle["missing"]), [] as [Value; 0]);
    assert_eq!(bundle["operations"][0]["reason"], "pasted,(hidden),s3://(hidden)@music");
    assert!(bundle["nodes"]["1"]["configuration"]["join_token"].as_str().unwrap().starts_with("\"(secret)\""));
    let tokens = [&node.operator, &label, &reader, &join_token, &placement];
    for secret in tokens.map(|token| &token[token.len() - 20..]).into_iter().chain([
        LISTENER,
        PASSWORD,
        BUCKET_KEY,
        "PRIVATE KEY",
    ]) {
        assert!(!text.contains(secret), "the bundle contains {secret}");
    }
    // The test cannot read the keys that the cluster keeps to itself, so it looks for anything like them. Only the
    // authority's public fingerprint may look like one.
    let keys = |text: &str| -> Vec<String> {
        let others = text.split_whitespace().filter(|word| !word.contains("SHA256:"));
        let words = others
            .flat_map(|word| word.split(|letter: char| !letter.is_ascii_alphanumeric() && !"+-_".contains(letter)));
        words.filter(|word| is_like_a_key(word)).map(str::to_owned).collect()
    };
    assert_eq!((keys(&text), keys(&join_token).len()), (Vec::new(), 1));

    for token in [&label, &reader] {
        for line in ["debug bundle --out -", "cluster activity"] {
            let refused = run(token, line);
            assert_eq!((refused.status.code(), refused.stdout.len()), (Some(REFUSED.into()), 0), "{line}");
        }
    }
}
