//! The program opens the data of every released feature level. For each level, `tests/data/formats` has the data
//! directory that its program left when it was killed at work, and what must be read from it. `make.sh` creates them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use andante_base::feature::{FEATURE_LEVEL, PREVIOUS_RELEASE};
use andante_testkit::cluster::{Cluster, Setup, until};
use serde_json::{Value, json};

/// The highest feature level that was released.
pub(crate) const RELEASED_LEVEL: u32 = 8;
const _: () = assert!(FEATURE_LEVEL <= RELEASED_LEVEL + 1, "a released level has no data directory here");
/// From level 5 on, a sample has an adjustment that charges this amount.
const ADJUSTED_MICROS: u64 = 7_000_000;
/// From level 6 on, a sample has a closed month whose two plays and one adjustment add up to this amount.
const CLOSED_MICROS: u64 = 3_002_000;

fn sample_file(level: u32, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/data/formats/level-{level}.{extension}"))
}

fn sample_json(level: u32, extension: &str) -> Value {
    serde_json::from_slice(&std::fs::read(sample_file(level, extension)).expect("the sample has the file"))
        .expect("JSON")
}

/// A single node with a copy of a level's data directory.
fn setup(level: u32) -> Setup {
    Setup { archive: Some(sample_file(level, "tar.gz")), ..Setup::new(env!("CARGO_BIN_EXE_andante"), 1, 2) }
}

/// Reports a stream, and returns the result.
fn report(cluster: &Cluster, token: &Value, stream_ms: &str) -> Value {
    let token = token.as_str().expect("a token");
    cluster.json(0, &["outcome", token, "--kind", "stream", "--length", &format!("{stream_ms}ms")])["results"][0].take()
}

/// Checks that `new` contains everything of `old`. `new` may have fields that later programs added.
pub(crate) fn contains(new: &Value, old: &Value, path: &str) {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            // An explanation describes one moment, and an etag only means something to the program that issued it.
            for (key, old) in old.iter().filter(|(key, _)| !["explanation", "etag"].contains(&key.as_str())) {
                contains(new.get(key).unwrap_or(&Value::Null), old, &format!("{path}.{key}"));
            }
        }
        (Value::Array(new), Value::Array(old)) => {
            assert_eq!(new.len(), old.len(), "{path}");
            new.iter().zip(old).enumerate().for_each(|(i, (new, old))| contains(new, old, &format!("{path}[{i}]")));
        }
        (new, old) => assert_eq!(new, old, "{path}"),
    }
}

/// The digests come from the program of each level. Those of level 1 come from the program of level 2.
#[test]
fn the_data_of_every_released_level_has_the_digests_that_the_released_programs_computed() {
    for level in 1..=RELEASED_LEVEL {
        let cluster = Cluster::stopped(setup(level));
        let data_dir = cluster.members[0].data_dir.to_str().expect("text");
        let digests = cluster.json(0, &["debug", "digest", "--data-dir", data_dir]);
        contains(&digests, &sample_json(level, "digests.json"), &format!("level {level}"));
    }
}

#[test]
fn the_data_of_every_released_level_opens_and_can_be_used() {
    (1..=RELEASED_LEVEL).for_each(open_and_use);
}

fn open_and_use(level: u32) {
    let mut expected = sample_json(level, "json");
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("is after 1970").as_millis();
    for campaign in expected["campaigns"]["campaigns"].as_array_mut().expect("a list") {
        // The flights end a year after the sample was made.
        let has_finished = campaign["spec"]["end_ms"].as_u64().is_some_and(|end_ms| u128::from(end_ms) <= now_ms);
        if has_finished && campaign["state"] != "ENDED" {
            campaign["phase"] = "FINISHED".into();
        }
    }
    let configured = ["--set", "settings.skew_margin_ms=6000", "--set", "settings.promoted_share=0.5"];
    let mut cluster = Cluster::start(setup(level).with_args(&configured));
    contains(&cluster.json(0, &["campaign", "list"]), &expected["campaigns"], &format!("level {level}"));

    // A token that was outstanding when the old program died bills once. A token that had billed does not bill again.
    let status = |cluster: &Cluster, token: &str, ms: &str| report(cluster, &expected[token], ms)["status"].take();
    assert_eq!(status(&cluster, "open_token", "60000"), "BILLED", "level {level}");
    assert_eq!(status(&cluster, "open_token", "60000"), "DUPLICATE", "level {level}");
    assert_eq!(status(&cluster, "settled_token", "60000"), "DUPLICATE", "level {level}");

    // Level 1 has no cluster settings, so the cluster takes them from the node's configuration. From level 2 on the
    // stored settings apply, whatever the configuration says.
    let margin = |cluster: &Cluster| cluster.json(0, &["cluster", "settings"])["skew_margin_ms"].take();
    assert_eq!(margin(&cluster), if level == 1 { 6_000 } else { 5_000 }, "level {level}");
    cluster.until_status("the newest level", |status| status.feature_level == FEATURE_LEVEL);
    cluster.command(0, &["cluster", "settings", "--set", "skew_margin_ms=7000"]);

    // Old allowances follow the rules of the newest level, in which several reports of one play count as one.
    assert_eq!(status(&cluster, "open_token", "10000"), "DUPLICATE", "level {level}");
    assert!(cluster.terminate(0).success());
    // A cluster takes over the node's promoted share when it reaches level 4. From then on the sample has one.
    cluster.members[0].args.iter_mut().for_each(|arg| *arg = arg.replace("promoted_share=0.5", "promoted_share=0.9"));
    cluster.restart(0);
    let promoted_share = if level < 4 { 0.5 } else { 0.75 };
    assert_eq!(cluster.json(0, &["cluster", "settings"])["promoted_share"], promoted_share, "level {level}");
    assert_eq!(margin(&cluster), 7_000, "level {level}");
}

#[test]
fn an_older_cluster_keeps_its_rules_until_the_operator_applies_the_defaults() {
    for level in 1..=RELEASED_LEVEL {
        let cluster = Cluster::start(setup(level));
        let run = |line: &str| cluster.json(0, &line.split(' ').collect::<Vec<_>>());
        let create = |name: &str| {
            let line = format!("campaign create {name} --owner o --track t --end +1d --budget 5.00 --price 0.01");
            run(&line)["campaign"]["spec"].take()
        };
        let stored = run("cluster settings");
        let is_told = || run("cluster status").to_string().contains("older_defaults");
        until("the finding", || is_told().then_some(()));
        check(&cluster, "cluster settings", &json!({"frequency_cap": 0, "restrict_labels": false}));
        assert_eq!(run("cluster setup")["applied"], false, "level {level}");
        let rules = json!({"frequency_cap": 0, "late_window_ms": stored["late_window_ms"]});
        contains(&create("before"), &rules, &format!("level {level}"));
        let campaigns = run("campaign list");

        assert_eq!(run("cluster setup --yes")["applied"], true, "level {level}");
        let old_specs = |list: &Value| -> Vec<Value> {
            list["campaigns"].as_array().expect("a list").iter().map(|campaign| campaign["spec"].clone()).collect()
        };
        assert_eq!(old_specs(&run("campaign list")), old_specs(&campaigns), "level {level}");
        let spec = create("after");
        assert!(spec["frequency_cap"] == 3 && spec["late_window_ms"] != 0, "level {level}: {spec}");
        assert!(!is_told(), "level {level}");
    }
}

/// The content of every file below a folder.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("lists") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(contents(&path));
        } else {
            files.insert(path.clone(), std::fs::read(path).expect("reads"));
        }
    }
    files
}

#[test]
fn an_upgrade_cannot_be_held_on_data_from_before_the_previous_release() {
    for level in 1..PREVIOUS_RELEASE {
        let mut cluster = Cluster::stopped(setup(level).with_args(&["--hold-upgrade"]));
        let before = contents(&cluster.members[0].data_dir);
        cluster.run(0);
        assert!(cluster.until_ready_or_ended(0).is_err_and(|status| !status.success()), "level {level}");
        let logged = cluster.members[0].logged();
        assert!(logged.contains("an upgrade can be held only from level 8 on"), "level {level}: {logged}");
        let after = contents(&cluster.members[0].data_dir);
        let changed: Vec<_> =
            before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path)).collect();
        assert!(changed.is_empty(), "level {level}: {changed:?}");
    }
    let held = Cluster::start(setup(PREVIOUS_RELEASE).with_args(&["--hold-upgrade"]));
    assert_eq!(held.until_healthy().feature_level, PREVIOUS_RELEASE);
    held.command(0, &["cluster", "finalize"]);
    held.until_status("the newest level", |status| status.feature_level == FEATURE_LEVEL);
}

#[test]
fn a_token_of_level_4_has_an_id_that_joins_with_the_feed_and_reverses_nothing() {
    let cluster = Cluster::start(setup(4));
    let billed = report(&cluster, &sample_json(4, "json")["open_token"], "60000");
    let id = billed["placement_id"].as_str().expect("an id");
    let rows = feed_rows(&cluster.command(0, &["feed", "read", "invoices", "--json"]).stdout);
    assert_eq!(rows.iter().filter(|row| row["kind"] == "billing" && row["placement_id"] == id).count(), 1);
    let refused = cluster.try_command(0, &["reverse", id, "--reason", "fraud", "--json"]);
    let refused: Value = serde_json::from_slice(&refused.stdout).expect("JSON");
    let result = &refused["results"][0];
    assert!(result["status"] == "INVALID_TOKEN" && result["detail"].to_string().contains("with its token"), "{result}");
}

/// Parses the rows of a feed and sorts them, because the rows of different shards come in any order.
fn feed_rows(lines: &[u8]) -> Vec<Value> {
    let rows = serde_json::Deserializer::from_slice(lines).into_iter();
    let mut rows: Vec<Value> = rows.map(|row| row.expect("JSON")).collect();
    rows.sort_by_key(|row| (row["shard"].as_u64(), row["position"].as_u64()));
    rows
}

#[test]
fn data_from_level_4_on_keeps_its_reports_feed_late_plays_blocks_and_bound_tokens() {
    for level in 4..=RELEASED_LEVEL {
        let sample = sample_json(level, "json");
        let mut cluster = Cluster::start(setup(level));
        check_answers(&cluster, &sample, level);
        check_feed(&cluster, level);
        check_late_plays(&cluster, &sample);
        check_block(&cluster);
        assert!(cluster.terminate(0).success());
        cluster.members[0].args = vec!["--auth".into(), "on".into()];
        cluster.restart(0);
        check_bound_token(&cluster, sample["bound_token"].as_str().expect("a token"));
    }
}

#[test]
fn data_from_level_5_on_keeps_its_payments_adjustments_credit_and_opt_ins() {
    for level in 5..=RELEASED_LEVEL {
        let cluster = Cluster::start(setup(level));
        let omitting = json!([{"name": "anonymous", "omits_listeners": true}, {"omits_listeners": false}]);
        for (line, expected) in [
            ("owner get north", json!({"usage": {"campaigns": 1, "booked_micros": 50_000_000 + ADJUSTED_MICROS}})),
            ("owner pay north 20.00 --reference invoice-1", json!({"repeated": true})),
            ("owner get north", json!({"owner": {"credit_limit_micros": 120_000_000, "paid_micros": 20_000_000}})),
            ("owner get north", json!({"usage": {"free_credit_micros": 70_000_000 - ADJUSTED_MICROS}})),
            ("adjust note-1 --owner north --charge 7.00 --reason again", json!({"repeated": true})),
            ("opt-in show --owner north", json!({"selection": {"next_month": {"tracks": 2, "artists": 2}}})),
            ("campaign get barred", json!({"campaign": {"barred_tracks": [{"track_id": "n-2"}]}})),
            ("cluster settings", json!({"listener_cap": 300, "balance_after_ms": 3_600_000})),
            ("feed status", json!({"readers": omitting})),
        ] {
            check(&cluster, line, &expected);
        }
    }
}

/// A node closes no further month until an operator confirms its clock, so these answers hold on any later date.
#[test]
fn data_from_level_6_on_keeps_its_accounts_closed_months_stops_and_late_saves() {
    for level in 6..=RELEASED_LEVEL {
        let sample = sample_json(level, "json");
        let text = |key: &str| sample[key].as_str().expect("text");
        let cluster = Cluster::start(setup(level));
        check_account(&cluster, text("closed_month"), level);
        check_closed_month(&cluster, text("closed_month"));
        check_paused_opt_in(&cluster, text("carrier"), text("closed_month"));
        check(&cluster, "cluster settings", &json!({"displaced_share_limit": 0.4}));
        let save = format!("outcome {} --kind save", text("punctual_token"));
        check(&cluster, &save, &json!({"results": [{"status": "DUPLICATE"}]}));
        check(&cluster, "report --campaign late", &json!({"total": {"saves": 1}}));
    }
}

#[test]
fn data_from_level_8_on_bills_the_token_of_a_request_with_a_history_once() {
    for level in 8..=RELEASED_LEVEL {
        let token = sample_json(level, "json")["with_history_token"].take();
        let cluster = Cluster::start(setup(level));
        assert_eq!(report(&cluster, &token, "60000")["status"], "BILLED", "level {level}");
        assert_eq!(report(&cluster, &token, "60000")["status"], "DUPLICATE", "level {level}");
        let campaign = json!({"campaign": {"spec": {"frequency_cap": 1}, "ledger": {"billed": 2}}});
        check(&cluster, "campaign get returning", &campaign);
    }
}

/// Runs a command, and checks that its answer contains `expected`.
fn check(cluster: &Cluster, line: &str, expected: &Value) {
    contains(&cluster.json(0, &line.split(' ').collect::<Vec<_>>()), expected, line);
}

fn check_account(cluster: &Cluster, closed_month: &str, level: u32) {
    // Level 7 rounded the month when it closed it. A month of level 6 is rounded after the upgrade.
    let (rounded_at, balance_micros) = if level == 6 { (10, -11_998_000) } else { (2, -12_000_000) };
    let mut entries = vec![
        json!({"event": "adjustment", "id": "note-0", "amount_micros": 3_000_000}),
        json!({"event": "month_closed", "id": closed_month, "balance_micros": CLOSED_MICROS}),
        json!({"event": "terms"}),
        json!({"event": "suspended", "reason": "invoice overdue"}),
        json!({"event": "reinstated"}),
        json!({"event": "payment", "id": "kept", "amount_micros": -10_000_000}),
        json!({"event": "payment", "id": "corrected", "amount_micros": -50_000_000}),
        json!({"event": "correction", "id": "corrected", "amount_micros": 45_000_000}),
        json!({"event": "payment", "id": "cancelled", "amount_micros": -8_000_000}),
        json!({"event": "correction", "id": "cancelled", "amount_micros": 8_000_000, "balance_micros": balance_micros}),
    ];
    entries.insert(rounded_at, json!({"event": "rounding", "id": closed_month, "amount_micros": -2_000}));
    until_rounded(cluster);
    check(cluster, "owner journal west", &json!({"entries": entries}));
    let unchanged = json!({"repeated": true, "owner": {"paid_micros": 15_000_000, "credit_limit_micros": 55_000_000}});
    for payment in
        ["10.00 --reference kept", "5.00 --reference corrected --correct", "0 --reference cancelled --correct"]
    {
        check(cluster, &format!("owner pay west {payment}"), &unchanged);
    }
    let corrected_again = json!({"repeated": false, "owner": {"paid_micros": 16_000_000}});
    check(cluster, "owner pay west 6.00 --reference corrected --correct", &corrected_again);
}

/// The campaign and the track were renamed later, so only the stored statement and the former track have the first names.
fn check_closed_month(cluster: &Cluster, month: &str) {
    let rows = json!([
        {"campaign": "past", "display_name": "First Name", "billed": 2, "due_micros": 2_000},
        {"kind": "ADJUSTMENT", "key": "note-0", "due_micros": 3_000_000},
    ]);
    let statement = json!({"is_final": true, "may_be_incomplete": false, "due_micros": CLOSED_MICROS, "rows": rows});
    check(cluster, &format!("report {month} --statement"), &statement);
    let tracks = json!({"rows": [{"key": "t-past", "title": "First Title"}, {"kind": "ADJUSTMENT"}]});
    check(cluster, &format!("report {month} --by track"), &tracks);
}

/// The track `w-1` was blocked before the pause, and `w-2` was withdrawn during it.
fn check_paused_opt_in(cluster: &Cluster, opt_in_part: &str, closed_month: &str) {
    let export = cluster.json(0, &["opt-in", "export", &format!("{closed_month}-01..2099-12-31"), "--owner", "west"]);
    contains(&export["records"], &json!([{"track_id": "w-1"}, {"track_id": "w-2"}]), "the export");
    let until_ms = |record: usize| export["records"][record]["until_ms"].as_u64().expect("a number");
    assert!(until_ms(0) < until_ms(1), "the block has stopped its track first: {export}");

    check(cluster, "opt-in add --track w-2 --owner west --yes", &json!({"after": {"stopped_tracks": 2}}));
    let paused = json!({"campaign": {"state": "PAUSED", "spec": {"track_ids": ["w-1", "w-2"]}}});
    check(cluster, &format!("campaign get {opt_in_part}"), &paused);
}

/// Before level 9, held-out listeners could reach a cap sooner than the others. The counts show only without the cap.
fn check_lift_under_listener_cap(cluster: &Cluster, line: &str, answer: &Value) {
    check(cluster, line, &json!({"campaigns": 0, "campaigns_biased": 1, "estimate": null}));
    let cap = cluster.json(0, &["cluster", "settings"])["listener_cap"].clone();
    cluster.command(0, &["cluster", "settings", "--set", "listener_cap=0"]);
    check(cluster, line, answer);
    cluster.command(0, &["cluster", "settings", "--set", &format!("listener_cap={cap}")]);
}

/// Reports, lift, change logs, blocks, journals and access tokens read as they did with the released program.
fn check_answers(cluster: &Cluster, sample: &Value, level: u32) {
    for (line, answer) in sample["answers"].as_object().expect("answers by command") {
        let mut answer = answer.clone();
        if line == "owner journal west" && level == 6 {
            // The month of 3.002 keeps its amount, and gets a rounding.
            let rounding = json!({"event": "rounding", "amount_micros": -2_000, "balance_micros": -12_000_000});
            answer["entries"].as_array_mut().expect("a list").push(rounding);
            until_rounded(cluster);
        }
        if line == "lift capped" && level >= 5 {
            check_lift_under_listener_cap(cluster, line, &answer);
            continue;
        }
        check(cluster, line, &answer);
    }
    let spent = match level {
        4 => 68_000,
        5 => 68_000 + ADJUSTED_MICROS,
        6 | 7 => 68_000 + ADJUSTED_MICROS + CLOSED_MICROS,
        _ => 69_000 + ADJUSTED_MICROS + CLOSED_MICROS,
    };
    let billed = match level {
        4 | 5 => 68,
        6 | 7 => 70,
        _ => 71,
    };
    let total =
        json!({"billed": billed, "spent_micros": spent, "reversed": 1, "credited_micros": 1_000, "held_out": 2});
    contains(&cluster.json(0, &["report"])["total"], &total, "the report");
    let capped = json!({
        "spec": {"daily_cap_micros": 2_000_000_000_000_u64, "time_zone": "Europe/Stockholm"},
        "ledger": {"billed": 3, "held_out": 2, "held_out_streams": 1},
    });
    contains(&cluster.json(0, &["campaign", "get", "capped"])["campaign"], &capped, "capped");
    assert_eq!(report(cluster, &sample["held_out_token"], "60000")["status"], "DUPLICATE");
}

fn check_feed(cluster: &Cluster, level: u32) {
    let mut rows = feed_rows(&cluster.command(0, &["feed", "read", "invoices", "--json"]).stdout);
    if level < 6 {
        // After the upgrade, the node adds rows by itself when it creates accounts and closes months. They bill nothing.
        assert!(rows.extract_if(.., |row| row["kind"] == "account").all(|row| row["amount_micros"] == 0));
    } else if level == 6 {
        assert_eq!(rows.extract_if(.., |row| row["event"] == "rounding").count(), 1);
    }
    let count = |kind: &str| rows.iter().filter(|row| row["kind"] == kind).count();
    let counts = match level {
        4 => [68, 1, 12, 0, 0, 0],
        5 => [68, 1, 17, 1, 0, 0],
        6 => [70, 1, 23, 2, 14, 5],
        7 => [70, 1, 23, 2, 15, 5],
        _ => [71, 1, 25, 2, 15, 5],
    };
    assert_eq!(["billing", "reversal", "change", "adjustment", "account", "rights"].map(count), counts);
    let expected = feed_rows(&std::fs::read(sample_file(level, "feed.jsonl")).expect("the sample has a feed"));
    contains(&rows.into(), &expected.into(), "the feed");
}

/// The allowance of these tokens is forgotten, so the answers come from the campaign's tail.
fn check_late_plays(cluster: &Cluster, sample: &Value) {
    for token in ["punctual_token", "late_token", "reversed_token"] {
        assert_eq!(report(cluster, &sample[token], "60000")["status"], "DUPLICATE", "{token}");
    }
    let billed_late = json!({"status": "BILLED", "late": true, "billed_micros": 1_000});
    contains(&report(cluster, &sample["unreported_token"], "60000"), &billed_late, "the unreported token");
    for (token, status) in [("reversed_token", "DUPLICATE"), ("punctual_token", "REVERSED")] {
        let reversed = cluster.json(0, &["reverse", sample[token].as_str().expect("a token"), "--reason", "fraud"]);
        assert_eq!(reversed["results"][0]["status"], status, "{token}");
    }
    let ledger = json!({"billed": 4, "billed_late": 3, "reversed": 2, "credited_micros": 2_000, "expired": 0});
    contains(&cluster.json(0, &["campaign", "get", "late"])["campaign"]["ledger"], &ledger, "late");
}

/// The stored block applies to a new campaign. The flights of the sample's own campaigns may have ended.
fn check_block(cluster: &Cluster) {
    let run = |line: &str| cluster.json(0, &line.split(' ').collect::<Vec<_>>());
    run("campaign create new --owner label --track u-running,free --end +1h --budget 1000000.00 --price 0.01");
    let score = "score --listener anna --market DE --candidate a:1,b:1,c:1,d:1,u-running:0.9999,free:0.999";
    let promoted = until("a placement", || {
        let slate = run(&format!("{score} --slate-length 4"));
        let tracks = slate["tracks"].as_array()?.iter().filter(|track| track["placement"].is_object());
        Some(tracks.map(|track| track["track_id"].clone()).collect::<Vec<_>>()).filter(|tracks| !tracks.is_empty())
    });
    assert_eq!(promoted, ["free"]);
}

/// The token may only read, and only the campaigns of its owner.
fn check_bound_token(cluster: &Cluster, token: &str) {
    let listed = cluster.json(0, &["campaign", "list", "--token", token]);
    contains(&listed["campaigns"], &json!([{"spec": {"name": "late", "owner": "indie"}}]), "the owner's campaigns");
    for (command, campaign, reason) in [("get", "running", "NOT_FOUND"), ("resume", "late", "ROLE_NEEDED")] {
        let refused = cluster.try_command(0, &["campaign", command, campaign, "--token", token, "--json"]);
        let refused: Value = serde_json::from_slice(&refused.stderr).expect("an error as JSON");
        assert_eq!(refused["error"]["reason"], reason, "{command} {campaign}");
    }
}

/// Waits until the node has rounded the month that 0.6.0 closed.
fn until_rounded(cluster: &Cluster) {
    until("the rounding", || cluster.json(0, &["owner", "journal", "west"]).to_string().find("rounding"));
}
