//! Small markets on the cluster's own pacing code. The repository's `tests/system/large_markets.rs` has the large ones.

use std::{fmt::Write as _, sync::Arc};

use andante_api::v1::CampaignSpec;
use andante_tools::market::{DAY_MS, Options, Recording, Report, Reports, RequestTable, START_MS, Sweep, run};

const MINUTE_MS: u64 = 60_000;

/// A market of 50 campaigns with these budgets and little traffic.
fn small_market(plays: [u64; 2], options: Options) -> Report {
    let report =
        run(&Options { campaigns: 50, requests: 4_000, plays: Some(plays), optimum_slates: 0, ..options }).unwrap();
    assert_eq!(report.overspend_micros, 0);
    report
}

#[test]
fn small_budgets_stay_on_plan_for_two_hours_and_buy_good_opportunities() {
    let report = small_market([10, 100], Options { flight_ms: 120 * MINUTE_MS, ..Options::default() });
    for at in &report.progress {
        assert!((at.billed - at.planned).abs() <= 0.05 && at.on_plan >= 0.9, "{at:?}");
    }
    let value = report.sizes.iter().map(|class| class.value_ratio).sum::<f64>() / report.sizes.len() as f64;
    assert!(value >= 0.65, "{:?}", report.sizes);
}

#[test]
fn small_budgets_are_delivered_in_a_day_that_is_played_in_ten_minutes() {
    let report = small_market([10, 30], Options { flight_ms: 10 * MINUTE_MS, speed: 144, ..Options::default() });
    assert!(report.utilisation[2] >= 0.95, "{:?}", report.utilisation);
}

#[test]
fn ten_minutes_are_enough_if_every_placement_is_finished_and_edits_take_effect_at_once() {
    let short = Options { flight_ms: 10 * MINUTE_MS, nodes: 3, edits: true, ..Options::default() };
    let report = small_market([30, 200], Options { reports: Reports::Complete, ..short });
    assert!(report.utilisation[0] >= 0.97, "{:?}", report.utilisation);
    assert_eq!(report.at_old_price, 0);
    assert!(report.exchange.unwrap().refused_claims <= report.placements / 50, "{:?}", report.exchange);
}

#[test]
fn the_stranded_money_of_callers_who_never_release_tokens_is_reported_truly() {
    let options = Options { flight_ms: 120 * MINUTE_MS, reports: Reports::NeverReleased, ..Options::default() };
    for at in &small_market([100, 200], options).progress {
        assert!(at.stranded >= 0.1 && (at.stranded_reported - at.stranded).abs() <= 0.05, "{at:?}");
    }
}

#[test]
fn odd_input_leaves_the_spend_as_it_was() {
    let [usual, odd] =
        [false, true].map(|odd_input| small_market([100, 300], Options { odd_input, ..Options::default() }));
    for (usual, odd) in usual.progress.iter().zip(&odd.progress) {
        assert!((usual.billed - odd.billed).abs() <= 0.02, "{usual:?} {odd:?}");
    }
}

#[test]
fn small_budgets_are_delivered_on_fifty_nodes_that_seldom_see_them() {
    for slots in [false, true] {
        let report = small_market([10, 100], Options { nodes: 50, slots, ..Options::default() });
        assert!(report.utilisation[2] >= 0.97, "{:?}", report.utilisation);
        // Small budgets aim to finish a tenth of the flight early.
        assert!(report.progress.iter().all(|at| (at.billed - at.planned).abs() <= 0.15), "{:?}", report.progress);
    }
}

#[test]
fn daily_caps_are_kept_and_the_budgets_are_still_delivered() {
    let options = Options { flight_ms: 3 * DAY_MS, daily_cap: Some(1.1), requests: 2_000, ..Options::default() };
    let report = run(&Options { campaigns: 20, plays: Some([60, 120]), optimum_slates: 0, ..options }).unwrap();
    // The Tuesday has more than the 37 % of the traffic that its cap allows of the budget.
    assert!(report.daily_cap_used.is_some_and(|used| (0.95..=1.0).contains(&used)), "{:?}", report.daily_cap_used);
    assert!(report.utilisation[2] >= 0.97 && report.overspend_micros == 0, "{:?}", report.utilisation);
}

fn campaign(name: &str, track_ids: Vec<String>, plays: u64, [start_ms, end_ms]: [u64; 2]) -> CampaignSpec {
    let name = name.into();
    let owner = "label".into();
    let budget_micros = plays * 10;
    CampaignSpec { name, owner, track_ids, budget_micros, price_micros: 10, start_ms, end_ms, ..Default::default() }
}

/// An hour of equal requests, in the form of the decision log and out of order. Track `c` needs a boost of a quarter to
/// displace `b`.
fn decision_log() -> Recording {
    let mut text =
        String::from("{\"type\": \"claim\", \"at_ms\": 5}\n{\"type\": \"decision\", \"mode\": \"preview\"}\n");
    for request in (0..600).rev() {
        let at_ms = 1_805_011_200_000u64 + request * 6_000;
        let surface = ["mix", "Radio"][request as usize % 2];
        let head =
            format!(r#""type": "decision", "atMs": "{at_ms}", "listener": "u{request}", "surface": "{surface}""#);
        let lists = r#""track_ids": ["a", "b", "c", "c", "d"], "relevances": [3, 1, 0.8, 9, null]"#;
        writeln!(text, r#"{{{head}, {lists}, "stream_chances": [1, 1, 1, 1, 1], "bids": []}}"#).unwrap();
    }
    Recording::read(&text).unwrap()
}

#[test]
fn a_replay_of_the_decision_log_gives_the_cost_and_the_gain_that_can_be_counted_by_hand() {
    let mut recording = decision_log();
    let month = [START_MS, START_MS + 30 * DAY_MS];
    let radio =
        CampaignSpec { surfaces: vec!["radio".into()], frequency_cap: 1, ..campaign("c", vec!["c".into()], 60, month) };
    let notes = recording.add_campaigns(vec![(2, radio), (3, campaign("b", vec!["b".into()], 5, month))], START_MS);
    assert_eq!(notes, Ok(vec![]));
    let recording = Some(Arc::new(recording));
    let options = Options { recording, slate_length: Some(2), report_after_ms: Some(2_000), ..Options::default() };

    // The campaign for b can place nothing, so it earns no protection.
    let Report { requests, placements, allocation: found, .. } = run(&options).unwrap();
    assert_eq!((requests, placements), (600, 60));
    let gains: Vec<_> = found.campaigns.iter().map(|campaign| (campaign.billed, campaign.net_gain)).collect();
    assert_eq!((&gains[..], found.net_gain, found.losing_campaigns), (&[(60, 60), (0, -60)][..], 0, 1));
    // Each of the 60 placements costs 0.2 of a slate's 4.
    let costs: Vec<_> =
        found.surfaces.iter().map(|of| (&*of.surface, (of.listener_cost * 1e6).round() / 1e6)).collect();
    assert_eq!(costs, [("radio", 0.01), ("mix", 0.0)]);
    assert!((found.cost_ratio.unwrap() - 1.0).abs() < 1e-3, "{found:?}");
}

#[test]
fn a_wrong_recording_or_sheet_is_refused_with_line_and_field() {
    let good = r#"{"at_ms": 0, "listener": "u", "market": "SE", "track_ids": ["a", "b"], "relevances": [1, 2]}"#;
    for (from, to, expected) in [
        ("\"at_ms\": 0, ", "", "line 2, at_ms: it is missing"),
        ("0", "1805011200000000", "line 2, at_ms: expected a time in milliseconds"),
        ("0", "9000", "at_ms: the requests must span"),
        ("\"u\"", "[]", "line 2, listener: expected an id in quotes, got []"),
        ("\"SE\"", "\"Sweden\"", "line 2, market: expected two letters"),
        ("\"market\"", "\"Listener\"", "line 2, listener: it is given twice"),
        ("\"b\"", "\"\"", "line 2, track_ids[1]: expected an id of 1 to 64 bytes"),
        ("[1, 2]", "[1]", "line 2, relevances: it has 1 entries, but track_ids has 2"),
        ("[1, 2]", "[1, -2]", "line 2, relevances[1]: expected a number from 0 to 1000000, got -2"),
        ("2]", "2], \"stream_chances\": [70, 1]", "line 2, stream_chances[0]: expected a number from 0 to 1,"),
        ("}", ",}", "line 2: there is an extra comma"),
    ] {
        let error = Recording::read(&format!("{good}\n{}", good.replacen(from, to, 1))).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    assert_eq!(Recording::read("").unwrap_err(), "the file has no request with candidates");
    let first = campaign("c", vec!["c".into()], 5, [START_MS, START_MS + DAY_MS]);
    for (second, expected) in [
        (first.clone(), "line 3, name: \"c\" is in the file more than once"),
        (CampaignSpec { price_micros: 0, ..first.clone() }, "line 3, price_micros: "),
    ] {
        let error = decision_log().add_campaigns(vec![(2, first.clone()), (3, second)], START_MS).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

/// Two hours in which five listeners take turns. Each row has a request's time and its listener.
fn few_listeners(row: impl Fn(u64, u64) -> String) -> String {
    (0..120).map(|minute| row(START_MS + minute * 60_000, minute % 5)).collect()
}

fn few_listeners_as_json() -> Recording {
    let lists = r#""track_ids": ["a", "b"], "relevances": [1, 0.9]"#;
    Recording::read(&few_listeners(|at_ms, listener| {
        format!(r#"{{"at_ms": {at_ms}, "listener": {listener}, {lists}}}"#)
    }))
    .unwrap()
}

fn with_one_campaign(mut recording: Recording) -> Options {
    recording
        .add_campaigns(vec![(2, campaign("b", vec!["b".into()], 500, [START_MS, START_MS + DAY_MS]))], START_MS)
        .unwrap();
    Options { recording: Some(Arc::new(recording)), slate_length: Some(1), ..Options::default() }
}

#[test]
fn a_replay_keeps_frequency_caps_across_nodes() {
    for (frequency_cap, nodes, placements) in [(0, 1, 120), (3, 1, 15), (3, 3, 15)] {
        let options = Options { frequency_cap, nodes, ..with_one_campaign(few_listeners_as_json()) };
        assert_eq!(run(&options).unwrap().placements, placements);
    }
}

fn table(text: String) -> Result<Recording, String> {
    RequestTable::read(Box::new(std::io::Cursor::new(text)), |text| text.parse().map_err(|_| "no time".to_owned()))
}

#[test]
fn tables_in_any_layout_give_the_same_replay_as_json() {
    let result = |recording| format!("{:?}", run(&with_one_campaign(recording)).unwrap());
    let expected = result(few_listeners_as_json());
    for (header, row) in [
        ("at_ms,listener,track_id,relevance", "T,L,a,1\nT,L,b,0.9"),
        ("Relevance;Track ID;Timestamp;Listener ID;Note", "1,000;a;T;L;\n0,900;b;T;L;x\n5;b;T;L;again"),
        ("at_ms\tlistener\ttrack_ids\trelevances", "T\tL\t['a', 'b']\t[1, 0.9]\nT\tL\t[]\t[]"),
        ("request_id,at_ms,listener,track_ids,relevances", "T,T,L,a,1\nT,N,L,b;a,9e-1;1"),
        ("request_id,at_ms,listener,track_id,relevance", "1,T,L,a,1\n1,N,L,b,0.9"),
    ] {
        let rows = few_listeners(|at_ms, listener| {
            let row = row.replace('T', &at_ms.to_string()).replace('N', &(at_ms + 900).to_string());
            row.replace('L', &listener.to_string()) + "\n"
        });
        assert_eq!(result(table(format!("{header}\n{rows}")).unwrap()), expected, "{header}");
    }
}

#[test]
fn a_wrong_table_is_refused_with_its_cause() {
    for (text, expected) in [
        ("time,user,track\n1,u,a", "A file of listens cannot be replayed"),
        ("time,listener,track_id,relevance\n1,u,a,1\n99999,u,b,1", "A file of listens cannot be replayed"),
        ("time,user,track_id,relevance\n1,u,a,1", "no column listener or listener_id, only time, user"),
        ("export\ntime,listener,track_id,relevance\n1,u,a,1", "remove any title"),
        ("time,at_ms,listener,track_id,relevance", "time and at_ms mean the same"),
        ("time,listener,track_id,relevance\n1,u,a,-2", "line 2, relevance: expected a number from 0 to"),
        ("time,listener,track_ids,relevances\n1,u,a;b,1", "line 2, relevances: it has 1 entries, but track_ids has 2"),
    ] {
        let why = table(text.to_owned()).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn a_recording_knows_what_makes_its_replay_doubtful() {
    let read = |unit_ms: u64| {
        let rows = few_listeners(|at_ms, _| format!("{},u,a;b,2;1\n", (START_MS + (at_ms - START_MS) * 10) / unit_ms));
        table(format!("at_ms,listener,track_ids,relevances\n{rows}")).unwrap()
    };
    assert_eq!([1, 1_000].map(|unit_ms| read(unit_ms).assumptions().concat().contains("like seconds")), [false, true]);
    assert_eq!([1, 2].map(|length| read(1).requests_without_choice(length)), [0, 120]);
}

#[test]
fn a_replay_names_what_keeps_a_campaign_from_delivering() {
    let usual = campaign("b", vec!["b".into()], 500, [START_MS, START_MS + 30 * DAY_MS]);
    let lists =
        r#""listener": "u", "surface": "radio", "market": "SE", "track_ids": ["a", "b"], "relevances": [1, 0.9]"#;
    let requests = few_listeners(|at_ms, _| format!(r#"{{"at_ms": {at_ms}, {lists}}}"#));
    for (spec, expected) in [
        (CampaignSpec { surfaces: vec!["radio".into()], markets: vec!["SE".into()], ..usual.clone() }, None),
        (CampaignSpec { surfaces: vec!["autoplay".into()], ..usual.clone() }, Some("whose surfaces")),
        (CampaignSpec { markets: vec!["DE".into()], ..usual.clone() }, Some("whose markets")),
        (CampaignSpec { daily_cap_micros: usual.budget_micros / 10, ..usual.clone() }, Some("whose daily caps")),
    ] {
        let notes = Recording::read(&requests).unwrap().add_campaigns(vec![(2, spec)], START_MS).unwrap();
        assert_eq!(notes.len(), usize::from(expected.is_some()), "{notes:?}");
        assert!(expected.is_none_or(|words| notes[0].contains(words)), "{notes:?}");
    }
    let assumed = Sweep::play(&with_one_campaign(few_listeners_as_json())).unwrap().assumptions.concat();
    assert!(assumed.contains("displaces at most 25 %") && assumed.contains("Another limit is in the way"), "{assumed}");
}
