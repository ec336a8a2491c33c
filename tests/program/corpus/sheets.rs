//! Which campaigns and tracks are read from people's sheets. Each case finds the node without campaigns and tracks.

use serde_json::{Value, json};

use super::{
    cases,
    node::{Node, items, string},
    records::check,
};

/// Runs a command on each file of a suite. `describe` gets the command's result, unless the whole file was refused.
fn check_suite(node: &Node, suite: &str, command: &str, describe: impl Fn(&Value) -> Vec<String>) {
    let mut answers = Vec::new();
    for case in cases::read(suite) {
        node.write(&case.name, &case.content);
        let reply = node.attempt(&format!("{command} {} {}", case.name, case.options));
        let mut parts = vec![format!("exit {}", reply.code)];
        match reply.result() {
            Value::Null => parts.push("refused".to_owned()),
            result => parts.extend(describe(result)),
        }
        answers.push((case.name, parts.join(" | ")));
    }
    check(suite, answers, str::eq);
}

/// The `key` of an object, followed by those fields of `usual` in which the object has another value.
fn described(object: &Value, key: &str, usual: &Value) -> String {
    let mut words = Vec::new();
    for (field, value) in usual.as_object().expect("an object") {
        if object[field] != *value {
            words.push(format!(" {field}={}", object[field]));
        }
    }
    words.sort();
    format!("{}{}", string(&object[key]), words.concat())
}

#[test]
fn plans_give_the_released_campaigns() {
    // Most plans book January 2090 in UTC for the same money. Leaving that out keeps the answers short.
    let usual = json!({
        "owner": "north", "start_ms": 3_786_912_000_000_u64, "end_ms": 3_789_590_400_000_u64, "time_zone": "",
        "budget_micros": 100_000_000, "price_micros": 20_000, "track_ids": [], "markets": [], "surfaces": [],
        "labels": {}, "display_name": "", "billable": "STREAM", "min_stream_ms": 30_000, "hold_ms": 2_700_000,
        "relevance_floor": 0.0, "relative_floor": 0.0, "boost_cap": 1.0, "expected_billable_share": 0.5,
        "frequency_cap": 0, "frequency_window_ms": 0, "daily_cap_micros": 0, "goal_plays": 0, "daily_cap_plays": 0,
        "late_window_ms": 0,
    });
    let node = Node::start();
    check_suite(&node, "plans", "campaign import --time-zone UTC", |result| {
        let exported = node.run("campaign export");
        let specs = Vec::from_iter(items(exported.result()).iter().map(|campaign| &campaign["spec"]));
        let names = Vec::from_iter(specs.iter().map(|spec| string(&spec["name"])));
        if !names.is_empty() {
            node.run(&format!("campaign delete --yes {}", names.join(" ")));
        }
        let mut parts = Vec::from_iter(specs.iter().map(|spec| described(spec, "name", &usual)));
        parts.extend(items(&result["failures"]).iter().map(|failure| format!("failed {}", failure["name"])));
        parts
    });
}

#[test]
fn catalogues_give_the_released_register() {
    let usual = json!({"title": "", "artist": "", "isrc": "", "owner": "", "eligible": true, "ineligible_reason": ""});
    let node = Node::start();
    check_suite(&node, "catalogues", "track import", |result| {
        let listed = node.run("track list");
        let tracks = items(&listed.result()["tracks"]);
        let ids = Vec::from_iter(tracks.iter().map(|track| string(&track["track_id"])));
        if !ids.is_empty() {
            node.run(&format!("track remove --yes {}", ids.join(" ")));
        }
        let mut parts = Vec::from_iter(tracks.iter().map(|track| described(track, "track_id", &usual)));
        parts.extend(items(&result["failures"]).iter().map(|failure| format!("bad line {}", failure["line"])));
        parts
    });
}

#[test]
fn lists_give_the_released_opt_ins() {
    let usual = json!({"artist": ""});
    let node = Node::start();
    node.run("cluster settings --set listener_cost_limit=0.01");
    check_suite(&node, "lists", "opt-in set --owner north --dry-run", |result| {
        let tracks = items(&result["tracks"]);
        let mut parts = Vec::from_iter(tracks.iter().map(|track| described(track, "track_id", &usual)));
        parts.sort();
        parts.extend(items(&result["refused_lines"]).iter().map(|line| format!("bad line {line}")));
        parts
    });
}
