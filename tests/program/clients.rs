//! The Rust client against a real node, and the gRPC service configuration for other languages.

use std::time::{Duration, SystemTime};

use andante_api::v1;
use andante_client::{
    BatcherConfig, History, HoldOut, OutcomeBatcher, RankRequest, Slate, event,
    v1::{GetLiftRequest, LiftGroup, ReversalStatus, RotateTokenKeysRequest},
};
use andante_testkit::cluster::until;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::common::Mode;

#[test]
fn the_rust_client_holds_out_listeners_reverses_plays_and_drops_keys() {
    let mode = Mode::counted();
    let runtime = Runtime::new().expect("a runtime");
    let cluster = mode.start(1);
    let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
    let money = ["--budget-micros", "10000000000", "--price-micros", "1000"];
    assert!(cluster.command(0, &[&campaign[..], &money].concat()).status.success());
    let client = mode.client(&runtime, cluster.addresses());

    let hold_out = HoldOut::new(0.5, "spring").expect("a valid share");
    let mut promoted = Vec::new();
    let mut held_out = Vec::new();
    for listener in (0..20).map(|number| format!("listener-{number}")) {
        let request = RankRequest::new(&listener, "radio", "SE", [("other-7", 1.0), ("nl-01", 0.99)]);
        let (first, placement) = until("a placement", || {
            let slate = runtime.block_on(client.build_slate(&request, 1, &hold_out));
            assert!(slate.error.is_none(), "{slate:?}");
            let placement = slate.held_out.first().or(slate.tracks[0].placement.as_ref())?.clone();
            Some((slate.tracks[0].track_id.clone(), placement))
        });
        let (group, expected) =
            if hold_out.contains(&listener) { (&mut held_out, "other-7") } else { (&mut promoted, "nl-01") };
        assert_eq!(first, expected);
        group.push(placement.token);
    }
    let plays = [&promoted[0], &promoted[1], &held_out[0]].map(|token| event::played(token, Duration::from_secs(187)));
    assert!(runtime.block_on(client.report(plays.into())).expect("reports").iter().all(|play| play.acknowledged()));
    let group = |tokens: &[Vec<u8>], streams| Some(LiftGroup { placements: tokens.len() as u64, streams });
    until("lift to count both groups", || {
        let lift = runtime.block_on(client.lift(GetLiftRequest::default())).expect("answers");
        (lift.promoted == group(&promoted, 2) && lift.held_out == group(&held_out, 1)).then_some(())
    });

    let reverse = |token: &Vec<u8>| {
        let results = runtime.block_on(client.reverse(vec![token.clone()], "stream farm")).expect("answers");
        (results[0].status, results[0].credited_micros)
    };
    assert_eq!(reverse(&promoted[0]), (ReversalStatus::Reversed, 1_000));
    assert_eq!(reverse(&promoted[0]), (ReversalStatus::Duplicate, 0));
    assert_eq!(reverse(&promoted[2]), (ReversalStatus::NotBilled, 0));
    runtime.block_on(client.rotate_token_keys(RotateTokenKeysRequest { drop_old: true })).expect("drops the keys");
    assert_eq!(reverse(&promoted[1]), (ReversalStatus::InvalidToken, 0));
}

#[test]
fn the_rust_client_keeps_its_own_slate_and_reaches_a_cap_by_its_history() {
    let mode = Mode::counted();
    let runtime = Runtime::new().expect("a runtime");
    let cluster = mode.start(1);
    let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
    let limits = ["--budget", "10000", "--price", "0.001", "--frequency-cap", "1"];
    assert!(cluster.command(0, &[&campaign[..], &limits].concat()).status.success());
    let client = mode.client(&runtime, cluster.addresses());
    let candidates = [("seed", 0.1), ("b", 1.0), ("", 0.2), ("a", 1.4), ("x", 0.99), ("y", 0.99), ("nl-01", 0.98)];
    let request = RankRequest::new("anna", "radio", "SE", candidates);
    let build = |history: &History| {
        runtime.block_on(client.with_history(history).build_own_slate(&request, 4, &["seed"], &HoldOut::default()))
    };
    let promoted = |history: &History| {
        until("a placement", || Some(build(history)).filter(|slate| slate.placements().count() > 0))
    };
    let order = |slate: &Slate| slate.tracks.iter().map(|track| track.track_id.clone()).collect::<Vec<_>>();

    let mut history = History::default();
    let slate = promoted(&history);
    assert_eq!(order(&slate), ["seed", "nl-01", "", "a"]);
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
    history.record(&slate, now.as_millis() as u64).expect("is valid");
    let capped = build(&history);
    assert!(capped.error.is_none(), "{:?}", capped.error);
    assert_eq!(order(&capped), ["seed", "b", "", "a"]);
    // The node has stored nothing, so the history alone decides.
    history.record_not_used(&slate.placements().next().expect("a placement").token);
    promoted(&history);
}

#[test]
fn a_rust_program_that_ends_without_closing_its_batcher_still_reports_its_plays() {
    let mode = Mode::counted();
    let cluster = mode.start(1);
    let campaign = ["campaign", "create", "spring-ep", "--owner", "northlight", "--track", "nl-01", "--end", "+2h"];
    assert!(cluster.command(0, &[&campaign[..], &["--budget", "10000", "--price", "0.001"]].concat()).status.success());
    let runtime = Runtime::new().expect("a runtime");
    let client = mode.client(&runtime, cluster.addresses());
    let request = RankRequest::new("anna", "radio", "SE", [("other-7", 1.0), ("nl-01", 0.99)]);
    let placement = until("a placement", || {
        runtime.block_on(client.build_slate(&request, 1, &HoldOut::default())).placements().next().cloned()
    });
    let play = event::played(&placement.token, Duration::from_secs(187));
    let _never_closed = runtime.block_on(async {
        let outcomes =
            OutcomeBatcher::new(client, BatcherConfig { max_age: Duration::from_secs(3_600), ..Default::default() });
        drop(outcomes.send(play.clone()).expect("accepts"));
        outcomes
    });
    drop(runtime);

    let runtime = Runtime::new().expect("a runtime");
    let client = mode.client(&runtime, cluster.addresses());
    assert_eq!(runtime.block_on(client.report(vec![play])).expect("reports")[0].status, v1::OutcomeStatus::Duplicate);
}

#[test]
fn the_service_configuration_repeats_all_calls_but_those_that_count_each_time() {
    let config: Value = serde_json::from_str(include_str!("../../src/client/service-config.json")).expect("JSON");
    let entries = config["methodConfig"].as_array().expect("a list");
    let entry_of = |service: &str, method: Option<&str>| {
        let is_it = |name: &Value| name["service"] == service && name["method"].as_str() == method;
        entries.iter().find(|entry| entry["name"].as_array().is_some_and(|names| names.iter().any(is_it)))
    };
    let mut once = Vec::new();
    let mut endless = Vec::new();
    let protos = FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("descriptors");
    for file in protos.file.iter().filter(|file| file.package() == "andante.v1") {
        for service in &file.service {
            let name = format!("andante.v1.{}", service.name());
            for method in service.method.iter().map(|method| method.name()) {
                let entry = entry_of(&name, Some(method)).or_else(|| entry_of(&name, None));
                let entry = entry.unwrap_or_else(|| panic!("{name}/{method} is missing"));
                if entry["retryPolicy"].is_null() {
                    once.push(method.to_owned());
                }
                if entry["timeout"].is_null() {
                    endless.push(method.to_owned());
                }
            }
        }
    }
    once.sort();
    assert_eq!(once, ["CreateJoinToken", "CreateToken", "RotateTokenKeys"]);
    endless.sort();
    assert_eq!(endless, ["ReadFeed", "WatchDecisions", "WatchPacing"]);
}
