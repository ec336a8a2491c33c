//! Markets with frequency caps, listeners who return, and more nodes than replicas.

use std::sync::Arc;

use andante_api::v1::CampaignSpec;
use andante_tools::market::{DAY_MS, Options, Recording, Report, START_MS, run};

const LISTENERS: u64 = 200;
/// The number of nodes, and whether the requests carry a history.
const CLUSTERS: [(usize, bool); 3] = [(1, false), (12, false), (12, true)];

/// The listeners take turns, and each asks twelve times for a slate of these candidates. A campaign is named by the first
/// letter of its tracks, and has a cap for a day.
fn radio(every_ms: u64, candidates: &[(&str, f64)], caps: &[(char, u32)], options: Options) -> Report {
    let (track_ids, relevances): (Vec<&str>, Vec<f64>) = candidates.iter().copied().unzip();
    let request = |number: u64| {
        let at_ms = START_MS + number * every_ms;
        let listener = number % LISTENERS;
        format!(
            r#"{{"at_ms": {at_ms}, "listener": {listener}, "track_ids": {track_ids:?}, "relevances": {relevances:?}}}"#
        )
    };
    let mut recording = Recording::read(&(0..12 * LISTENERS).map(request).collect::<Vec<_>>().join("\n")).unwrap();
    let campaign = |&(letter, frequency_cap): &(char, u32)| CampaignSpec {
        name: letter.into(),
        owner: letter.into(),
        track_ids: track_ids.iter().filter(|id| id.starts_with(letter)).map(|id| id.to_string()).collect(),
        budget_micros: 100_000_000,
        price_micros: 10,
        start_ms: START_MS,
        end_ms: START_MS + DAY_MS,
        frequency_cap: Some(frequency_cap),
        ..CampaignSpec::default()
    };
    recording.add_campaigns((2..).zip(caps.iter().map(campaign)).collect(), START_MS).unwrap();
    let report = run(&Options { recording: Some(Arc::new(recording)), ..options }).unwrap();
    let measured = report.measured_cost.unwrap();
    let returned = report.allocation.listener_cost;
    assert!((measured / returned - 1.0).abs() < 0.05, "the nodes measured {measured}, and the slates cost {returned}");
    report
}

/// Checks that the slates have at least 99 % of the placements that the caps allow. A new campaign holds back a few at first.
#[track_caller]
fn assert_fills(report: &Report, allowed: u64, cluster: (usize, bool)) {
    assert!(
        (allowed * 99 / 100..=allowed).contains(&report.placements),
        "{} of {allowed}: {cluster:?}",
        report.placements
    );
}

#[test]
fn a_node_without_the_replica_gives_the_next_best_campaign_its_turn() {
    let candidates = [("x", 1.0), ("a", 0.99), ("b", 0.91), ("c", 0.83), ("d", 0.75), ("e", 0.67)];
    for cluster @ (nodes, sends_history) in CLUSTERS {
        let options = Options { nodes, sends_history, slate_length: 1, ..Options::default() };
        let report = radio(100, &candidates, &['a', 'b', 'c', 'd', 'e'].map(|letter| (letter, 3)), options);
        assert_fills(&report, 12 * LISTENERS, cluster);
    }
}

#[test]
fn an_album_wins_no_more_positions_than_its_cap_has_room_for() {
    let candidates = [("x1", 1.0), ("x2", 0.99), ("a1", 0.8), ("a2", 0.8), ("a3", 0.8), ("b", 0.6)];
    for cluster @ (nodes, sends_history) in CLUSTERS {
        let options = Options { nodes, sends_history, slate_length: 2, ..Options::default() };
        assert_fills(&radio(100, &candidates, &[('a', 1), ('b', 0)], options), 13 * LISTENERS, cluster);
    }
}

#[test]
fn a_cap_holds_if_the_reports_come_a_day_later() {
    for (nodes, sends_history) in CLUSTERS {
        let options = Options { nodes, sends_history, report_after_ms: Some(DAY_MS), ..Options::default() };
        let report = radio(9_000, &[("x", 1.0), ("a", 0.9)], &[('a', 3)], Options { slate_length: 1, ..options });
        assert_eq!(report.placements, 3 * LISTENERS, "{nodes} nodes, {sends_history}");
    }
}

#[test]
fn with_a_history_twelve_nodes_ask_the_leader_for_no_more_tokens_than_without_a_cap() {
    let calls = |cap, sends_history| {
        let options = Options { nodes: 12, sends_history, slate_length: 1, ..Options::default() };
        radio(9_000, &[("x", 1.0), ("a", 0.9)], &[('a', cap)], options).exchange.calls_for_tokens
    };
    let [uncapped, with_history, without] = [calls(0, false), calls(12, true), calls(12, false)];
    // Without a history, the nine nodes without a replica ask for each of their tokens.
    assert!(
        with_history <= uncapped && uncapped < 3 * LISTENERS && without > 8 * LISTENERS,
        "{uncapped} {with_history} {without}"
    );
}
