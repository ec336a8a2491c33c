//! Markets with frequency caps, listeners who return, and more nodes than replicas.

use std::sync::Arc;

use andante_api::v1::CampaignSpec;
use andante_tools::market::{DAY_MS, Options, Recording, Report, START_MS, run};

const MINUTE_MS: u64 = 60_000;
/// The number of nodes, and whether the requests carry a history.
const CLUSTERS: [(usize, bool); 3] = [(1, false), (12, false), (12, true)];

/// Each of 15 listeners asks for a slate of these candidates every half hour, twelve times. A campaign is named by the first
/// letter of its tracks, and has a cap for a day.
fn radio(candidates: &[(&str, f64)], caps: &[(char, u32)], options: Options) -> Report {
    let (track_ids, relevances): (Vec<&str>, Vec<f64>) = candidates.iter().copied().unzip();
    let request = |number: u64| {
        let at_ms = START_MS + number * 2 * MINUTE_MS;
        let listener = number % 15;
        format!(
            r#"{{"at_ms": {at_ms}, "listener": {listener}, "track_ids": {track_ids:?}, "relevances": {relevances:?}}}"#
        )
    };
    let mut recording = Recording::read(&(0..180).map(request).collect::<Vec<_>>().join("\n")).unwrap();
    let campaign = |&(letter, frequency_cap): &(char, u32)| CampaignSpec {
        name: letter.into(),
        owner: letter.into(),
        track_ids: track_ids.iter().filter(|id| id.starts_with(letter)).map(|id| id.to_string()).collect(),
        budget_micros: 1_000_000,
        price_micros: 10,
        start_ms: START_MS,
        end_ms: START_MS + DAY_MS,
        frequency_cap,
        ..CampaignSpec::default()
    };
    recording.add_campaigns((2..).zip(caps.iter().map(campaign)).collect(), START_MS).unwrap();
    let report = run(&Options { recording: Some(Arc::new(recording)), ..options }).unwrap();
    let measured = report.measured_cost.unwrap();
    let returned = report.allocation.listener_cost;
    assert!((measured / returned - 1.0).abs() < 0.05, "the nodes measured {measured}, and the slates cost {returned}");
    report
}

fn five_rivals(options: Options) -> Report {
    let candidates = [("x", 1.0), ("a", 0.99), ("b", 0.91), ("c", 0.83), ("d", 0.75), ("e", 0.67)];
    radio(
        &candidates,
        &['a', 'b', 'c', 'd', 'e'].map(|letter| (letter, 3)),
        Options { slate_length: Some(1), ..options },
    )
}

#[test]
fn a_node_without_the_replica_gives_the_next_best_campaign_its_turn() {
    for (nodes, sends_history) in CLUSTERS {
        assert_eq!(
            five_rivals(Options { nodes, sends_history, ..Options::default() }).placements,
            180,
            "{nodes} nodes, {sends_history}"
        );
    }
}

#[test]
fn an_album_wins_no_more_positions_than_its_cap_has_room_for() {
    let candidates = [("x1", 1.0), ("x2", 0.99), ("a1", 0.8), ("a2", 0.8), ("a3", 0.8), ("b", 0.6)];
    for (nodes, sends_history) in CLUSTERS {
        let options = Options { nodes, sends_history, slate_length: Some(2), ..Options::default() };
        assert_eq!(
            radio(&candidates, &[('a', 1), ('b', 0)], options).placements,
            15 + 180,
            "{nodes} nodes, {sends_history}"
        );
    }
}

#[test]
fn a_cap_holds_if_the_reports_come_a_day_later() {
    for (nodes, sends_history) in CLUSTERS {
        let options = Options {
            nodes,
            sends_history,
            slate_length: Some(1),
            report_after_ms: Some(DAY_MS),
            ..Options::default()
        };
        assert_eq!(
            radio(&[("x", 1.0), ("a", 0.9)], &[('a', 3)], options).placements,
            15 * 3,
            "{nodes} nodes, {sends_history}"
        );
    }
}

#[test]
fn with_a_history_twelve_nodes_ask_the_leader_for_no_more_tokens_than_without_a_cap() {
    let calls = |frequency_cap, sends_history| {
        let market = Options { campaigns: 5, requests: 3_000, flight_ms: 10 * MINUTE_MS, ..Options::default() };
        let market = Options { nodes: 12, slate_length: Some(10), demand: 50.0, optimum_slates: 0, ..market };
        let report = run(&Options { frequency_cap, sends_history, ..market }).unwrap();
        report.exchange.unwrap().calls_for_tokens as f64 / report.placements as f64
    };
    let [uncapped, with_history, without] = [calls(0, false), calls(3, true), calls(3, false)];
    assert!(with_history <= 1.05 * uncapped && without > 2.0 * uncapped, "{uncapped} {with_history} {without}");
}
