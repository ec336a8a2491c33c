//! The command line against a real node: exit codes, JSON, errors in sentences, a graceful end.

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Output, Stdio},
};

use serde_json::{Value, json};

use andante_testkit::until::until;

use crate::common::slate;

const ANDANTE: &str = env!("CARGO_BIN_EXE_andante");

/// A node as a process of its own; it is killed if a test fails.
struct Node {
    process: Child,
    addr: String,
    dir: tempfile::TempDir,
}

impl Node {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let data_dir = dir.path().join("data");
        Self::start_with(dir, &data_dir, &[])
    }

    fn start_with(dir: tempfile::TempDir, data_dir: &Path, more: &[&str]) -> Self {
        let mut process = Command::new(ANDANTE)
            .args([
                "node",
                "--grpc",
                "127.0.0.1:0",
                "--http",
                "127.0.0.1:0",
                "--peer",
                "127.0.0.1:0",
                "--shards",
                "2",
                "--json",
                "--data-dir",
            ])
            .arg(data_dir)
            .args(more)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("starts");
        let mut line = String::new();
        let stdout = process.stdout.take().expect("is piped");
        BufReader::new(stdout).read_line(&mut line).expect("says where it listens");
        let running: Value = serde_json::from_str(&line).expect("a line of JSON");
        let addr = running["grpc"].as_str().expect("an address").to_owned();
        Self { process, addr, dir }
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(ANDANTE);
        command.args(args).env("ANDANTE_ADDR", &self.addr).current_dir(&self.dir);
        command
    }

    fn andante(&self, args: &[&str]) -> (i32, Value, String) {
        read(&self.command(args).output().expect("runs"))
    }

    /// The exit code, and what people see.
    fn shown(&self, args: &[&str]) -> (i32, String) {
        let output = self.command(args).output().expect("runs");
        let text = [output.stdout, output.stderr].concat();
        (output.status.code().expect("a code"), String::from_utf8(text).expect("text"))
    }

    /// Creates a campaign for two hours.
    fn create(&self, name: &str, more: &[&str]) -> Value {
        let flags = ["--owner", "label", "--end", "+2h", "--budget", "5.00", "--price", "0.002", "--json"];
        let (code, created, error) = self.andante(&[&["campaign", "create", name][..], &flags, more].concat());
        assert_eq!(code, 0, "{error}");
        created["campaign"]["spec"].clone()
    }

    fn spec(&self, name: &str) -> Value {
        let (code, got, error) = self.andante(&["campaign", "get", name, "--json"]);
        assert_eq!(code, 0, "{error}");
        got["campaign"]["spec"].clone()
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        std::fs::write(self.dir.path().join(name), text).expect("writes");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn read(output: &Output) -> (i32, Value, String) {
    let json = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
    (output.status.code().expect("a code"), json, String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn campaigns_are_handled_from_a_shell_and_the_node_ends_well() {
    let mut node = Node::start();
    let flags = ["--owner", "label", "--track", "t1,t2", "--end", "+2h", "--price-micros", "1000", "--json"];
    let create = |name: &'static str, budget: &'static str| {
        [&["campaign", "create", name, "--budget-micros", budget][..], &flags].concat()
    };
    let (code, created, _) = node.andante(&create("c1", "5000000"));
    assert_eq!((code, &created["campaign"]["state"]), (0, &Value::from("ACTIVE")));
    assert_eq!(created["campaign"]["phase"], "RUNNING");
    assert_eq!(created["campaign"]["spec"]["track_ids"], serde_json::json!(["t1", "t2"]));

    let (code, _, error) = node.andante(&create("c1", "5000000"));
    let error: Value = serde_json::from_str(&error).expect("errors are JSON too");
    assert_eq!((code, &error["error"]["reason"]), (4, &Value::from("ALREADY_EXISTS")));
    let (code, _, error) = node.andante(&create("C2", "1"));
    let error: Value = serde_json::from_str(&error).expect("errors are JSON too");
    let fields: Vec<&str> =
        error["error"]["violations"].as_array().expect("a list").iter().filter_map(|v| v["field"].as_str()).collect();
    assert_eq!((code, fields), (4, vec!["spec.name", "spec.budget_micros"]));

    let (code, updated, _) = node.andante(&["campaign", "update", "c1", "--budget-micros", "6000000", "--json"]);
    assert_eq!((code, &updated["campaign"]["spec"]["budget_micros"]), (0, &Value::from(6_000_000)));
    let (code, _, error) = node.andante(&["campaign", "update", "c1", "--etag", "1-1", "--hold", "400000"]);
    assert_eq!(code, 4);
    assert!(error.contains("the current etag is 1-2"), "{error}");
    let (code, _, error) = node.andante(&["campaign", "update", "c1", "--hold", "20000"]);
    assert!(code == 0 && error.contains("a hold time of at least 35 seconds"), "{code}: {error}");
    let (code, _, error) = node.andante(&["campaign", "update", "c1", "--hold", "60000"]);
    assert!(code == 0 && error.starts_with("warning: the hold time is 1 minute"), "{code}: {error}");
    let (code, paused, _) = node.andante(&["campaign", "pause", "c1", "--json"]);
    assert_eq!((code, &paused["campaign"]["state"]), (0, &Value::from("PAUSED")));

    let import = node.dir.path().join("import.jsonl");
    std::fs::write(
        &import,
        "{\"name\": \"c3\", \"owner\": \"o\", \"track_ids\": [\"t\"], \"end_ms\": \"+1h\", \"budget_micros\": 9, \
         \"price_micros\": 3}\n{\"name\": \"c4\"}\n",
    )
    .expect("writes");
    let (code, imported, _) = node.andante(&["campaign", "import", "import.jsonl", "--json"]);
    assert_eq!((code, &imported["created"], &imported["failed"]), (8, &Value::from(1), &Value::from(1)));

    let (code, listed, _) = node.andante(&["campaign", "list", "--json"]);
    let names: Vec<&str> =
        listed["campaigns"].as_array().expect("a list").iter().filter_map(|c| c["spec"]["name"].as_str()).collect();
    assert_eq!((code, names), (0, vec!["c1", "c3"]));
    let (code, listed, _) = node.andante(&["campaign", "list", "--state", "paused", "--limit", "1", "--json"]);
    assert_eq!((code, &listed["campaigns"][0]["spec"]["name"]), (0, &Value::from("c1")));
    assert_eq!(listed["more"], false, "the other campaign is not paused");
    for (state, expected) in
        [("running", vec!["c3"]), ("ACTIVE", vec!["c3"]), ("paused", vec!["c1"]), ("scheduled", vec![])]
    {
        let (code, listed, error) = node.andante(&["campaign", "list", "--state", state, "--json"]);
        let campaigns = listed["campaigns"].as_array().expect(&error);
        let names: Vec<&str> = campaigns.iter().filter_map(|c| c["spec"]["name"].as_str()).collect();
        assert_eq!((code, names), (0, expected), "{state}");
    }
    let (code, _, error) = node.andante(&["campaign", "get", "nobody"]);
    assert_eq!((code, error.trim()), (3, "error: there is no campaign \"nobody\""));

    let (code, scored, _) = node.andante(&[
        "score",
        "--listener",
        "l",
        "--market",
        "SE",
        "--candidate",
        "t1:0.5",
        "--candidate",
        "t1:0.7",
        "--model",
        "tower-3",
        "--slate-length",
        "1",
        "--json",
    ]);
    assert_eq!(
        (code, &scored["tracks"][0]["track_id"], &scored["tracks"][0]["relevance"]),
        (0, &json!("t1"), &json!(0.7))
    );
    let (code, reported, _) = node.andante(&["outcome", "AAAA", "--kind", "skip", "--json"]);
    assert_eq!((code, &reported["results"][0]["status"]), (4, &Value::from("INVALID_TOKEN")));
    let (code, info, _) = node.andante(&["server", "info", "--json"]);
    assert_eq!((code, &info["shards"]), (0, &Value::from(2)));

    let stop = Command::new("kill").args(["-TERM", &node.process.id().to_string()]).status();
    assert!(stop.expect("kill runs").success());
    assert_eq!(node.process.wait().expect("ends").code(), Some(0));
    let (code, _, error) = node.andante(&["campaign", "list"]);
    assert_eq!(code, 5);
    assert!(error.starts_with("error: no node answers at http://127.0.0.1:"), "{error}");
}

#[test]
fn scores_are_shown_and_the_plays_of_a_proposal_are_billed() {
    let node = Node::start();
    node.create("c", &["--track", "t", "--frequency-cap", "none"]);
    let run = |line: &str| node.andante(&line.split(' ').collect::<Vec<_>>());
    let show = |line: &str| node.shown(&line.split(' ').collect::<Vec<_>>());
    let score =
        "score --listener l --market SE --candidate a:1,b:1,c:1,d:1,e:1,t:0.999,other:-0.003 --slate-length 5 --arm 3";
    let scores = run(&format!("{score} --scores --json")).1["scores"].take();
    assert!(scores[0] == 0.0 && scores[5].as_f64() > Some(0.0), "{scores}");
    let place = |more: &str| {
        until("a placement", || {
            let (code, finished, error) = run(&format!("{score} --proposal t,a,b,c,d --json{more}"));
            assert_eq!(code, 0, "{finished} {error}");

            [&finished["tracks"][0]["placement"], &finished["held_out"][0]]
                .into_iter()
                .find(|found| found.is_object())
                .cloned()
        })
    };
    let token = |placement: &Value| placement["token"].as_str().expect("a token").to_owned();

    let placement = place("");
    assert_eq!((&placement["track_id"], &placement["price_micros"]), (&json!("t"), &json!(2_000)));
    let played = show(&format!("outcome {} --kind stream --length 3m --last", token(&placement)));
    assert_eq!(played, (0, "BILLED\nbilled 0.002\n".to_owned()));

    let [short, long] = [place(""), place("")].map(|placement| token(&placement));
    let rows = format!("{short},skip,4000,true\n{long},stream,{},true\n{long},skip,40000,true\n", u64::MAX);
    node.write("plays.csv", format!("token,kind,stream_ms,last\n{rows}"));
    let (code, reported, error) = run("outcome --file plays.csv --json");
    let results = reported["results"].as_array().expect(&error).iter();
    let results: Value = results.map(|result| json!([result["status"], result["billed_micros"]])).collect();
    assert_eq!((code, results), (4, json!([["RELEASED", 0], ["INVALID_EVENT", 0], ["BILLED", 2_000]])));

    node.write("group.json", json!({"hold_out_share": 0.5, "hold_out": true}).to_string());
    let held_out = place(" --file group.json");
    assert_eq!((&held_out["hold_out"], &held_out["price_micros"]), (&json!(true), &json!(0)));
    until("the hold-out to be counted", || {
        show("campaign get c").1.contains("held out       1 placement,").then_some(())
    });
    let (code, watched) = show("campaign watch c --count 1");
    assert!(code == 0 && watched.contains(" placed ") && watched.contains("%  RUNNING"), "{watched}");

    assert_eq!(run("campaign pause c").0, 0);
    let explain = "score --listener l --market SE --candidate t:0.9,a:1 --slate-length 1 --explain";
    until("the pause to be explained", || show(explain).1.contains("NOT_ACTIVE").then_some(()));
}

#[test]
fn errors_name_what_was_typed_and_give_amounts_in_both_units() {
    let node = Node::start();
    node.create("c", &["--track", "t"]);
    node.write("amounts.csv", "name,owner,tracks,end,budget,price\nd,o,t,+1d,5.00,0\n");
    node.write("micros.csv", "name,owner,tracks,end,budget_micros,price_micros\nd,o,t,+1d,10,20\n");
    node.write("no-end.csv", "name,owner,tracks,budget,price\nd,o,t,5.00,0.02\n");
    node.write("d.json", r#"{"name": "d", "owner": "o", "track_ids": ["t"], "budget_micros": 5, "price_micros": 0}"#);
    for (command, exit, expected) in [
        ("campaign update c --price 0", 4, "--price: is required and must be at least 0.000001"),
        (
            "campaign update c --price-micros 0",
            4,
            "--price-micros: is required and must be at least 0.000001 (1 micro)",
        ),
        ("campaign update c --price 6", 4, "--budget: must be at least as high as the price, which is 6.00"),
        ("campaign update c --price 0 --dry-run", 4, "failed: --price: is required and must be at least 0.000001"),
        ("campaign update --for-owner label --end -1h", 4, "--end: must be in the future"),
        ("campaign update c --hold 2h", 4, "--hold: must be from 10 seconds to 1 hour"),
        ("campaign update c --hold 5", 4, "--hold: must be from 10 seconds to 1 hour"),
        ("campaign update c --market UK", 4, "--market: \"UK\" is not an ISO 3166-1 country code"),
        ("campaign update c --hold 1m", 0, "warning: the hold time is 1 minute, which is shorter"),
        (
            "campaign update c --price 2",
            0,
            "because the price is 2.00. If that is the price of a thousand deliveries, use 0.002",
        ),
        ("campaign create d", 4, "--track: at least one track is required"),
        (
            "campaign create --file d.json",
            4,
            "\n  price_micros: is required and must be at least 0.000001 (1 micro)\n  --end: is required",
        ),
        ("campaign import amounts.csv", 4, "line 2, d: price: is required and must be at least 0.000001"),
        (
            "campaign import micros.csv",
            4,
            "d: budget_micros: must be at least as high as the price, which is 0.00002 (20 micros)",
        ),
        ("campaign import no-end.csv", 4, "line 2, d: end: is required"),
        ("score --listener l --market SE --candidate t:1,:1 --slate-length 1", 4, "--candidate, track id of entry 2: "),
        (
            "score --listener l --market SE --candidate t:1,:1 --slate-length 1 --scores",
            4,
            "--candidate, track id of entry 2: ",
        ),
        ("score --listener l --market SE --candidate t:1 --slate-length 501", 4, "--slate-length: "),
        ("outcome AAAA --kind skip --last", 2, "--last needs the play's total length"),
    ] {
        let (code, text) = node.shown(&command.split(' ').collect::<Vec<_>>());
        assert!(code == exit && text.contains(expected) && !text.contains("spec."), "{command}: {code}: {text}");
    }
}

#[test]
fn the_help_gives_the_defaults_that_a_new_campaign_gets() {
    let node = Node::start();
    let (_, help) = node.shown(&["campaign", "create", "--help"]);
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut typed = vec!["--track", "t", "--frequency-cap", "1"];
    let plain = node.create("plain", &typed);
    let fields = [
        ("--billable", "billable"),
        ("--min-stream", "min_stream_ms"),
        ("--hold", "hold_ms"),
        ("--relevance-floor", "relevance_floor"),
        ("--relative-floor", "relative_floor"),
        ("--boost-cap", "boost_cap"),
        ("--frequency-window", "frequency_window_ms"),
        ("--expected-billable-share", "expected_billable_share"),
    ];
    for (option, _) in fields {
        let (_, text) = help.split_once(&format!("{option} <")).expect("the help has the option");
        let (_, default) = text.split_once("Default for a new campaign: ").expect("the help gives a default");
        typed.extend([option, default.split(' ').next().expect("a word").trim_end_matches('.')]);
    }
    let spelled_out = node.create("spelled-out", &typed);
    for (option, field) in fields {
        assert_eq!(spelled_out[field], plain[field], "{option}");
    }
}

/// A table as a spreadsheet of another country saves it: other separators, columns in another order, every cell quoted.
fn saved_again(table: &str) -> String {
    let rows = table.trim_start_matches('\u{feff}').lines().map(|line| {
        let mut cells: Vec<String> = line.split(',').map(|cell| cell.replace('"', "")).collect();
        cells.reverse();
        // Amounts and other numbers with decimals.
        let is_number = |cell: &String| cell.parse::<f64>().is_ok();
        cells.iter_mut().filter(|cell| is_number(cell)).for_each(|cell| *cell = cell.replace('.', ","));
        cells.iter().map(|cell| format!("\"{cell}\"")).collect::<Vec<_>>().join(";")
    });
    format!("\u{feff}{}\r\n", rows.collect::<Vec<_>>().join("\r\n"))
}

#[test]
fn campaigns_go_to_a_spreadsheet_and_back() {
    let node = Node::start();
    node.create("2026-01", &["--track", "007", "--market", "SE,NO", "--tag", "genre=folk,lang=sv"]);
    node.create("spring-ep", &["--track", "nl-01, nl-02", "--relevance-floor", "0.25"]);
    node.create("paused", &["--track", "p"]);
    node.create("over", &["--track", "o"]);
    assert_eq!(node.andante(&["campaign", "pause", "paused"]).0, 0);
    assert_eq!(node.andante(&["campaign", "end", "over"]).0, 0);

    let (code, exported) = node.shown(&["campaign", "export"]);
    assert!(code == 0 && exported.starts_with("\u{feff}name,owner,tracks,"), "{exported}");
    assert!(exported.contains("\n'2026-01,label,'007,"), "no spreadsheet may take them for numbers: {exported}");
    node.write("plain.csv", &exported);
    node.write("saved.csv", saved_again(&exported));
    let (code, noted) = node.shown(&["campaign", "export", "--format", "json", "--output", "campaigns.json"]);
    assert!(code == 0 && noted.contains("exported 4 campaigns to campaigns.json"), "{noted}");
    for file in ["plain.csv", "saved.csv", "campaigns.json"] {
        let (code, text) = node.shown(&["campaign", "import", file]);
        assert!(code == 0 && text.starts_with("0 created, 3 unchanged, 0 failed, 1 skipped\n"), "{file}: {text}");
        assert!(text.contains("over: the campaign is ENDED in the file"), "{text}");
    }

    // Somebody edits a cell.
    let edited = exported.replacen(",5.00,", ",6.50,", 1);
    node.write("edited.csv", saved_again(&edited));
    let (code, refused) = node.shown(&["campaign", "import", "edited.csv"]);
    let difference = "line 2, 2026-01: the campaign exists, but its settings differ: the budget is 5.00 now but \
                      6.50 in the import";
    assert!(code == 4 && refused.contains(difference) && refused.contains("--update"), "{refused}");
    let update = ["campaign", "import", "edited.csv", "--update"];
    let (code, trial) = node.shown(&[&update[..], &["--dry-run"]].concat());
    assert!(code == 0 && trial.contains("1 updated") && trial.contains("2026-01: budget 5.00 -> 6.50"), "{trial}");
    assert_eq!(node.spec("2026-01")["budget_micros"], 5_000_000, "a trial changes nothing");
    let (code, updated) = node.shown(&update);
    assert!(code == 0 && updated.starts_with("0 created, 1 updated, 2 unchanged, 0 failed"), "{updated}");
    assert_eq!(node.spec("2026-01")["budget_micros"], 6_500_000);

    // What was paused or ended does not run in another cluster.
    let other = Node::start();
    other.write("campaigns.json", std::fs::read(node.dir.path().join("campaigns.json")).expect("reads"));
    let (code, imported, _) = other.andante(&["campaign", "import", "campaigns.json", "--json"]);
    let skipped: Vec<&str> =
        imported["skipped"].as_array().expect("a list").iter().filter_map(|skipped| skipped["name"].as_str()).collect();
    assert_eq!((code, &imported["created"], skipped), (0, &json!(2), vec!["over", "paused"]));
    assert_eq!(other.andante(&["campaign", "get", "paused"]).0, 3);
}

#[test]
fn options_and_files_mean_what_people_write() {
    let node = Node::start();
    let spec = node.create("a", &["--track", "a-1, a-2", "--tag", "genre=folk,lang=sv", "--market", "se"]);
    assert_eq!(spec["track_ids"], json!(["a-1", "a-2"]));
    assert_eq!((&spec["labels"], &spec["markets"]), (&json!({"genre": "folk", "lang": "sv"}), &json!(["SE"])));

    let update = |more: &[&str]| node.shown(&[&["campaign", "update", "a"][..], more].concat());
    let (code, text) = update(&["--add-track", "a-3", "--remove-tag", "lang"]);
    assert!(code == 0 && text.contains("changed        tracks: added a-3"), "{text}");
    assert!(text.contains("changed        tags: removed lang=sv"), "{text}");
    let (code, text) = update(&["--track", "a-4"]);
    assert!(code == 0 && text.contains("tracks: removed a-1, a-2, a-3; added a-4"), "{text}");
    assert_eq!(update(&["--remove-market", "SE"]).0, 4, "no market would mean all");
    assert_eq!(update(&["--clear", "markets", "--budget-micros", "7000000"]).0, 0);
    assert_eq!((&node.spec("a")["markets"], &node.spec("a")["budget_micros"]), (&json!([]), &json!(7_000_000)));
    assert_eq!(update(&["--budget-micros", "7.00"]).0, 2);

    // What a command prints can be edited and given back, or become another campaign.
    let (_, got, _) = node.andante(&["campaign", "get", "a", "--json"]);
    node.write("a.json", got.to_string().replace("\"budget_micros\":7000000", "\"budget_micros\":8000000"));
    let (code, text) = update(&["--file", "a.json", "--price", "0.004"]);
    assert!(code == 0 && text.contains("budget 7.00 -> 8.00") && text.contains("price 0.002 -> 0.004"), "{text}");
    let (code, copy, error) = node.andante(&["campaign", "create", "b", "--file", "a.json", "--owner", "o", "--json"]);
    assert!(code == 0 && error.is_empty(), "{error}");
    let copied = ["name", "owner", "track_ids"].map(|field| &copy["campaign"]["spec"][field]);
    assert_eq!(copied, [&json!("b"), &json!("o"), &json!(["a-4"])]);
    let (code, text) = node.shown(&["campaign", "update", "b", "--file", "a.json"]);
    assert!(code == 2 && text.contains("the file names the campaign \"a\", not \"b\""), "{text}");
}

#[test]
fn a_change_of_owner_for_several_campaigns_shows_the_warnings_of_each() {
    let node = Node::start();
    for name in ["a", "b"] {
        node.create(name, &["--track", name]);
    }
    let (code, text) = node.shown(&["campaign", "update", "--for-owner", "label", "--owner", "buyer", "--hold", "40s"]);
    assert!(code == 0 && text.contains("warning: a: the hold time") && text.contains("warning: b: "), "{text}");
}

#[test]
fn many_campaigns_change_at_once() {
    let node = Node::start();
    for name in ["a", "b", "c"] {
        node.create(name, &["--track", name, "--tag", "season=spring"]);
    }
    node.create("other", &["--track", "x"]);
    assert_eq!(node.andante(&["campaign", "update", "other", "--owner", "somebody"]).0, 0);
    let campaign = |args: &[&str]| node.andante(&[&["campaign"][..], args, &["--json"]].concat());
    let state = |name: &str| campaign(&["get", name]).1["campaign"]["state"].clone();

    let (code, trial, _) = campaign(&["pause", "--for-owner", "label", "--dry-run"]);
    assert_eq!((code, &trial["done"], &trial["campaigns"][0]["result"]), (0, &json!(3), &json!("RUNNING -> PAUSED")));
    assert_eq!(state("a"), "ACTIVE");
    assert_eq!(campaign(&["pause", "--for-owner", " label "]).0, 0);
    assert_eq!((state("a"), state("c"), state("other")), (json!("PAUSED"), json!("PAUSED"), json!("ACTIVE")));
    node.write("names.txt", "name\r\na\r\nb\r\nnobody\r\n");
    let (code, resumed, _) = campaign(&["resume", "--for-file", "names.txt"]);
    assert_eq!((code, &resumed["done"], &resumed["failed"]), (8, &json!(2), &json!(1)));
    assert_eq!((state("a"), state("c")), (json!("ACTIVE"), json!("PAUSED")));
    let (code, paused, _) = campaign(&["pause", "a", "b,c"]);
    assert_eq!((code, &paused["done"], state("b")), (0, &json!(3), json!("PAUSED")));

    let (code, text) = node.shown(&["campaign", "update", "--for-tag", "season=spring", "--budget", "9.00"]);
    assert!(code == 0 && text.contains("budget 5.00 -> 9.00") && text.ends_with("3 done, 0 failed\n"), "{text}");
    assert_eq!(campaign(&["end", "--for-tag", "season"]).0, 4, "ending several campaigns needs a yes");
    assert_eq!(campaign(&["end", "--for-tag", "season", "--yes"]).0, 0);
    assert_eq!(campaign(&["pause", "--for-tag", "season"]).0, 3, "they are over");
    assert_eq!(campaign(&["pause", "--for-owner", "nobody"]).0, 3);
    assert_eq!(campaign(&["pause", "a", "--for-owner", "label"]).0, 2, "which of them?");
    assert_eq!(campaign(&["delete", "a", "other"]).0, 4, "deleting several campaigns needs a yes");
    assert_eq!(state("other"), "ACTIVE");
    assert_eq!(campaign(&["delete", "--for-owner", ""]).0, 2, "not all of them");
}

#[test]
fn a_file_that_takes_several_calls_is_told_as_one() {
    let node = Node::start();
    let end = node.create("first", &["--track", "t"])["end_ms"].clone();
    // A row of these takes 30 KB.
    let tracks = |row: usize| (0..500).map(|track| format!("{row:030}{track:030}")).collect::<Vec<_>>().join("; ");
    let mut rows: Vec<String> = (0..300).map(|row| format!("c{row},o,{},{end},5.00,0.002", tracks(row))).collect();
    rows[298] = "wrong,o,t,+2h,5.00,6.00".to_owned();
    rows[299] = rows[0].clone();
    node.write("large.csv", format!("name,owner,tracks,end,budget,price\n{}\n", rows.join("\n")));
    for (flags, before, exit) in [(&["--dry-run"][..], "dry run: ", 4), (&[], "", 8)] {
        // An unoptimised node on a busy core needs more than the default time to check 4 MB.
        let (code, text) = node.shown(&[&["campaign", "import", "large.csv", "--timeout", "120s"][..], flags].concat());
        assert!(text.starts_with(&format!("{before}298 created, 1 unchanged, 1 failed")), "{text}");
        assert!(code == exit && text.contains("line 300, wrong: "), "{code}: {text}");
    }
}

#[test]
fn money_is_not_deleted_without_a_word() {
    let node = Node::start();
    node.create("spent", &["--track", "t"]);
    node.create("unused", &["--track", "u"]);
    until("money to be reserved", || {
        node.andante(&slate::command("t").split(' ').collect::<Vec<_>>());
        let (_, got, _) = node.andante(&["campaign", "get", "spent", "--json"]);
        got["campaign"]["ledger"]["open_micros"].as_u64().filter(|open| *open > 0)
    });
    let (code, refused) = node.shown(&["campaign", "delete", "spent"]);
    assert!(code == 4 && refused.contains("reserved") && refused.contains("delete spent --yes"), "{refused}");
    let (_, got, _) = node.andante(&["campaign", "get", "spent", "--json"]);
    assert_eq!(got["campaign"]["state"], "ACTIVE");
    assert_eq!(node.andante(&["campaign", "delete", "spent", "--yes"]).0, 0);

    assert_eq!(node.andante(&["campaign", "delete", "unused"]).0, 0, "nothing is lost");
    let (code, text) = node.shown(&["campaign", "get", "unused"]);
    assert!(code == 3 && text.contains("--deleted"), "{text}");
    let (code, text) = node.shown(&["campaign", "get", "unused", "--deleted"]);
    assert!(code == 0 && text.contains("\ndeleted "), "{text}");
}

#[test]
fn commands_end_when_nobody_reads_them_and_write_no_control_codes() {
    let node = Node::start();
    node.create("a", &["--track", "t"]);
    for args in [
        &["campaign", "watch", "a", "--every", "100ms"][..],
        &["campaign", "watch", "a", "--every", "100ms", "--json"],
        &["cluster", "status", "--watch", "--every", "1000ms"],
    ] {
        let mut watching = node.command(args).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("starts");
        let mut line = String::new();
        let mut reader = BufReader::new(watching.stdout.take().expect("is piped"));
        reader.read_line(&mut line).expect("says something");
        assert!(!line.is_empty() && !line.contains('\u{1b}'), "{args:?}: {line:?}");
        drop(reader);
        let ended = until("the command to end", || watching.try_wait().expect("can be asked"));
        assert_eq!(ended.code(), Some(0), "{args:?}");
    }
}

#[test]
fn a_node_that_logs_json_writes_nothing_else() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let mut command = Command::new(ANDANTE);
    command.args(["node", "--log-format", "json", "--grpc=127.0.0.1:0", "--http=127.0.0.1:0", "--peer=127.0.0.1:0"]);
    command.env("ANDANTE_SERVICE_HOST", "10.0.0.1");
    let ended = command.arg("--data-dir").arg(file.path()).output().expect("runs");
    assert_eq!((ended.status.code(), ended.stdout), (Some(1), vec![]));
    let said = String::from_utf8(ended.stderr).expect("text");
    let lines: Vec<Value> = said.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let last = lines.last().expect("it says why");
    assert_eq!((&lines[0]["severity"], &last["severity"]), (&"WARNING".into(), &"ERROR".into()));
    let why = last["fields"]["message"].as_str().expect("a text");
    assert!(why.contains("can't start: data directory: "), "{why}");
}

#[test]
fn a_file_that_is_not_there_is_no_wrong_usage() {
    for command in [&["campaign", "import", "none.json"][..], &["score", "--file", "none.json"]] {
        let output = Command::new(ANDANTE).args(command).output().expect("runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{command:?}: {said}");
        assert!(said.contains("none.json can't be read: No such file"), "{said}");
    }
}

#[test]
fn a_configuration_is_checked_without_starting_anything() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let check = |args: &[&str]| {
        let command = Command::new(ANDANTE).args(["node", "--check", "--json"]).args(args).current_dir(&dir).output();
        read(&command.expect("runs"))
    };
    let (code, checked, _) = check(&["--shards", "3"]);
    assert_eq!((code, &checked["valid"]), (0, &Value::from(true)));
    let (code, checked, _) = check(&["--grpc", "0.0.0.0:7400", "--auth", "off"]);
    assert_eq!((code, &checked["valid"]), (2, &Value::from(false)));
    std::fs::write(dir.path().join("wrong.pem"), "no certificate").expect("writes");
    let files: [(&[&str], bool, &str); 3] = [
        (
            &["--tls=on", "--tls-cert=wrong.pem", "--tls-key=wrong.pem"],
            false,
            "tls_cert wrong.pem, tls_key wrong.pem: ",
        ),
        // It may be checked elsewhere than where the node runs.
        (&["--tls=on", "--tls-cert=none.pem", "--tls-key=none.key"], true, "tls_cert none.pem, tls_key none.key: "),
        (&["--join=a:1", "--join-token-file=none.txt"], true, "join_token_file: none.txt can't be read"),
    ];
    for (flags, valid, named) in files {
        let (code, checked, _) = check(flags);
        assert_eq!((code, &checked["valid"]), (if valid { 0 } else { 2 }, &Value::from(valid)), "{flags:?}");
        let said = &checked[if valid { "missing" } else { "problem" }];
        assert!(said.as_str().is_some_and(|why| why.contains(named)), "{checked}");
    }
    std::fs::remove_file(dir.path().join("wrong.pem")).expect("removes");
    let (code, _, error) = check(&["--set", "no.such=1"]);
    assert_eq!(code, 2);
    assert!(error.contains("unknown key `no.such`"), "{error}");
    assert_eq!(std::fs::read_dir(&dir).expect("lists").count(), 0, "nothing was written");
}

#[test]
fn wrong_usage_and_help_have_their_own_exit_codes() {
    let code = |args: &[&str]| Command::new(ANDANTE).args(args).output().expect("runs").status.code();
    assert_eq!(code(&["--help"]), Some(0));
    assert_eq!(code(&["campaign", "--help"]), Some(0));
    assert_eq!(code(&["completions", "bash"]), Some(0));
    assert_eq!(code(&["nonsense"]), Some(2));
    assert_eq!(code(&["score"]), Some(2));
    assert_eq!(code(&["bench", "--candidates", "30", "--promoted", "31"]), Some(2));
}

#[test]
fn a_token_and_the_authority_get_a_caller_through_tls() {
    let folder = || tempfile::tempdir().expect("a temporary folder");
    let kept = folder();
    let file = |name: &str| kept.path().join(name).to_str().expect("text").to_owned();
    let data_dir = kept.path().join("data");
    let ca = file("ca.pem");
    let stranger = file("stranger.pem");
    let token = file("data/operator.token");
    {
        let node = Node::start_with(folder(), &data_dir, &["--auth", "on"]);
        let (code, told, error) = node.andante(&["access", "ca", "--token-file", &token, "--json"]);
        assert_eq!(code, 0, "{error}");
        std::fs::write(&ca, told["certificate_pem"].as_str().expect("a certificate")).expect("writes");
    }
    let node = Node::start_with(folder(), &data_dir, &["--auth", "on", "--tls", "on"]);
    let (_, port) = node.addr.rsplit_once(':').expect("a port");
    // The client finds the address that answers.
    let addresses = format!("127.0.0.1:1,localhost:{port}");
    let list = |more: &[&str]| {
        let fixed = ["campaign", "list", "--json", "--timeout", "5s", "--addr", &addresses];
        node.andante(&[&fixed[..], more].concat())
    };
    let (code, listed, error) = list(&["--ca", &ca, "--token-file", &token]);
    assert_eq!((code, &listed["campaigns"]), (0, &serde_json::json!([])), "{error}");

    let (code, _, error) = list(&["--ca", &ca]);
    assert!(code == 4 && error.contains("UNAUTHENTICATED"), "{code}: {error}");
    let (code, _, error) = list(&["--ca", &ca, "--token", "of-nobody"]);
    assert!(code == 4 && error.contains("UNAUTHENTICATED") && !error.contains("of-nobody"), "{code}: {error}");
    // The node's certificate is not from this authority.
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    std::fs::write(&stranger, made.cert.pem()).expect("writes");
    let (code, _, error) = list(&["--ca", &stranger, "--token-file", &token]);
    assert!(code == 5 && error.contains("certificate"), "{code}: {error}");
}
