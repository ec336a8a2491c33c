//! A visitor pastes the commands that `andante demo --keep` prints.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use andante_testkit::cluster::until;
use serde_json::Value;

use crate::common::{ANDANTE, Killed, succeed};

#[test]
fn the_showcase_is_set_up_and_each_thing_to_try_has_its_effect() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let mut demo = Command::new(ANDANTE);
    demo.args(["demo", "--keep", "--json", "--days", "0"]).env("TMPDIR", dir.path()).stdout(Stdio::piped());
    let mut demo = Killed(demo.spawn().expect("starts"));
    let line = BufReader::new(demo.0.stdout.take().expect("is piped")).lines().next().expect("a line").expect("text");
    let shown: Value = serde_json::from_str(&line).expect("JSON");
    let text = |value: &Value| value.as_str().unwrap_or_else(|| panic!("{line}")).to_owned();
    let printed = |words: &str| {
        let output =
            Command::new(ANDANTE).args(words.split(' ')).env("ANDANTE_ADDR", text(&shown["addresses"][0])).output();
        String::from_utf8(output.expect("runs").stdout).expect("text")
    };
    let until_it_prints = |words: &str, part: &str| until(part, || printed(words).contains(part).then_some(()));
    let pasted = |what: &str, more: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {} {more}", text(&shown["try"][what]))]).stderr(Stdio::null());
        shell
    };
    assert!(!printed("cluster status").contains("open item"));
    until_it_prints("cluster status", "the archive is");

    succeed(&mut pasted("crash an actor", "")).expect("writes");
    until_it_prints("campaign explain cassette-orchard --json", r#""restarts":1"#);
    until_it_prints("cluster activity", "of a campaign crashed on node");
    let led_by_first = || printed("cluster shards --json").matches(r#""leader":1,"#).count();
    assert!(printed("cluster rebalance --dry-run").contains("balances leaderships"));
    succeed(&mut pasted("rebalance", "--wait")).expect("rebalances");
    until("even leaderships", || (2..=3).contains(&led_by_first()).then_some(()));
    succeed(&mut pasted("stop a node", "")).expect("writes");
    until_it_prints("cluster status --json", r#""kind":"node_silent""#);
    succeed(&mut pasted("start it again", "")).expect("writes");
    until_it_prints("cluster can-stop", "yes");
    let _added = Killed(pasted("add a node", "").stdout(Stdio::null()).spawn().expect("starts"));
    until_it_prints("cluster nodes", "rack-4");
}
