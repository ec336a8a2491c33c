//! Replays of a team's own requests.

use std::{fmt::Write as _, sync::Arc};

use andante_api::v1::CampaignSpec;
use andante_tools::market::{DAY_MS, Naming, Options, Recording, Report, RequestReader, START_MS, Sweep, run};
use proptest::prelude::*;

const HOUR_MS: u64 = 3_600_000;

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
        let lists = r#""track_ids": ["a", "b", "c", "c", "d"], "relevances": [3, 1, 0.1, 0.8, null]"#;
        writeln!(text, r#"{{{head}, {lists}, "stream_chances": [1, 1, 1, 1, 1], "bids": []}}"#).unwrap();
    }
    Recording::read(&text).unwrap()
}

#[test]
fn a_replay_of_the_decision_log_gives_the_cost_and_the_gain_that_can_be_counted_by_hand() {
    let mut recording = decision_log();
    let hour = [START_MS, START_MS + 599 * 6_000];
    let radio = CampaignSpec {
        surfaces: vec!["radio".into()],
        frequency_cap: Some(1),
        ..campaign("c", vec!["c".into()], 60, hour)
    };
    let notes = recording.add_campaigns(vec![(2, radio), (3, campaign("b", vec!["b".into()], 5, hour))], START_MS);
    assert_eq!(notes, Ok(vec![]));
    let recording = Some(Arc::new(recording));
    let options = Options { recording, slate_length: 2, report_after_ms: Some(2_000), ..Options::default() };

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
        ("\"at_ms\": 0, ", "", "line 2: there is no column at_ms, only listener"),
        ("0", "1805011200000000", "line 2, at_ms: expected a time in milliseconds"),
        (
            "0",
            "9000",
            "the requests must span from 10 seconds to 31 days, but they go from 1970-01-01T00:00:00Z (line 1)",
        ),
        ("\"u\"", "[]", "line 2, listener: expected one value, got a list"),
        ("\"SE\"", "\"Sweden\"", "line 2, market: expected two letters"),
        ("\"market\"", "\"Listener\"", "line 2: the columns listener and Listener mean the same"),
        ("\"b\"", "\"\"", "line 2, track_ids[1]: expected an id of 1 to 64 bytes"),
        ("[1, 2]", "[1]", "line 2, relevances: it has 1 entries, but track_ids has 2"),
        ("[1, 2]", "[1, \"high\"]", "line 2, relevances[1]: expected a number, got \"high\""),
        ("2]", "2], \"stream_chances\": [70, 1]", "line 2, stream_chances[0]: expected a number from 0 to 1,"),
        ("}", ",}", "line 2: there is an extra comma"),
    ] {
        let error = Recording::read(&format!("{good}\n{}", good.replacen(from, to, 1))).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    assert_eq!(Recording::read("").unwrap_err(), "the file has no request with candidates");
    let first = campaign("c", vec!["c".into()], 5, [START_MS, START_MS + DAY_MS]);
    for (second, expected) in [
        (CampaignSpec { price_micros: 5, ..first.clone() }, "line 3, name: \"c\" is in the file more than once"),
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
        .add_campaigns(vec![(2, campaign("b", vec!["b".into()], 500, [START_MS, START_MS + 2 * HOUR_MS]))], START_MS)
        .unwrap();
    Options { recording: Some(Arc::new(recording)), slate_length: 1, ..Options::default() }
}

#[test]
fn a_replay_keeps_frequency_caps_across_nodes() {
    for (frequency_cap, nodes, placements) in [(0, 1, 120), (3, 1, 15), (3, 3, 15)] {
        let options = Options { frequency_cap, nodes, ..with_one_campaign(few_listeners_as_json()) };
        assert_eq!(run(&options).unwrap().placements, placements);
    }
}

/// Two hours of requests. `T` in a row stands for the time, `@` for a moment later, and `L` for the listener.
fn rows(header: &str, row: &str) -> String {
    let rows = few_listeners(|at_ms, listener| {
        let row = row.replace('T', &at_ms.to_string()).replace('@', &(at_ms + 20).to_string());
        row.replace('L', &listener.to_string()) + "\n"
    });
    format!("{header}\n{rows}")
}

fn result(recording: Recording) -> String {
    format!("{:?}", run(&with_one_campaign(recording)).unwrap())
}

#[test]
fn every_format_and_layout_gives_the_same_replay() {
    let expected = result(few_listeners_as_json());
    for (header, row) in [
        ("at_ms,listener,track_id,relevance", "T,L,a,1\nT,L,b,0.9"),
        ("at_ms,listener,track_id,relevance", "T,L,a,1\nT,L.0,b,0.9"),
        ("Relevance;Track ID;Timestamp;Listener ID;Request ID", "1,000;a;T;L;T\n0,900;b;T;L;T\n0,5;b;T;L;T"),
        ("at_ms\tlistener\ttrack_ids\trelevances", "T\tL\t['a', 'b']\t[1, 0.9]\nT\tL\t[]\t[]"),
        ("at_ms,listener,track_ids,relevances", "T,L,\"['a'\n 'b']\",[1.  0.9]"),
        ("request_id,at_ms,listener,track_ids,relevances", "T,T,L,a,1\nT,@,L,b;a,9e-1;1"),
        ("request_id,at_ms,listener,track_id,relevance", "1,T,L,a,1\n1,@,L,b,0.9"),
        ("time,at_ms,listener,track_id,relevance", "x,T,L,a,1\nx,T,L,b,0.9\nx,T,L,,"),
        ("at_ms,listener,track_ids,relevances", "T,L,a;b;c;d;e,1;0.9;-0.01;;nan"),
        ("", r#"{"timestamp": T, "listener_id": L, "track_ids": ["a", "b", "c"], "relevances": [1, 0.9, NaN]}"#),
        (
            "",
            r#"{"time": T, "listener": L, "track_id": "a", "relevance": 1} {"time": T, "listener": L, "track_id": "b", "relevance": 0.9}"#,
        ),
        (
            "",
            r#"{"at_ms": T, "user": {"listener": L}, "all": [{"track_id": "a", "relevance": 1}, {"relevance": 0.9, "track_id": "b"}]}"#,
        ),
    ] {
        assert_eq!(result(Recording::read(&rows(header, row)).expect(row)), expected, "{row}");
    }
}

#[test]
fn the_order_of_requests_and_the_number_format_of_ids_change_nothing() {
    let replay = |spellings: &[&str], is_reversed: bool| {
        let mut rows = Vec::from_iter((0..600).map(|number: usize| {
            let at_ms = START_MS + number as u64 / 2 * 20_000;
            let zeros = spellings[number % spellings.len()];
            format!("{at_ms},{}{zeros},{}{zeros};20{zeros},1;0.9,0.5\n", 1 + number % 50, 1 + number % 7)
        }));
        if is_reversed {
            rows.reverse();
        }
        let mut recording =
            Recording::read(&format!("at_ms,listener,track_ids,relevances,stream_chance\n{}", rows.concat())).unwrap();
        assert!(!recording.assumptions().concat().contains("chance"));
        let booked = campaign("b", vec![format!("20{}", spellings[0])], 100, [START_MS, START_MS + 2 * HOUR_MS]);
        recording.add_campaigns(vec![(2, booked)], START_MS).unwrap();
        run(&Options { recording: Some(Arc::new(recording)), slate_length: 1, ..Options::default() }).unwrap()
    };
    let expected = replay(&[""], false);
    assert!(expected.placements > 0);
    for other in [replay(&[""], true), replay(&[".0", "", "000e-3"], false)] {
        assert_eq!(format!("{other:?}"), format!("{expected:?}"));
    }
}

#[test]
fn columns_can_be_mapped_and_the_others_are_named() {
    let mapped = vec![("user_id".into(), "listener".into()), ("score".into(), "relevance".into())];
    let mut reader = RequestReader::new(Naming { mapped, ignored: Vec::new() }, |_| unreachable!());
    reader.read_text(rows("at_ms,User ID,track_id,score,relevance,country", "T,L,a,1,0,SE\nT,L,b,0.9,0,SE")).unwrap();
    let recording = reader.finish().unwrap();
    assert_eq!(
        recording.contents().to_string(),
        "120 requests of 5 listeners from 2024-01-01T00:00:00Z to 2024-01-01T01:59:00Z, with 2 candidates each. These columns \
         were ignored: country, relevance. --map-column gives a column a meaning."
    );
    assert_eq!(result(recording), result(few_listeners_as_json()));
}

#[test]
fn a_wrong_table_is_refused_with_its_place_and_its_remedy() {
    let usual = "time,listener,track_id,relevance";
    let rounded = few_listeners(|at_ms, listener| format!("{:.6e},{listener},a;b,2;1\n", at_ms as f64));
    for (text, expected) in [
        (
            rows("time,user,track", "T,L,a"),
            "add --map-column HEADER=relevance,HEADER=track_id,HEADER=listener. A replay",
        ),
        (rows(usual, "T,L,a,1"), "line 2: most requests have only one track"),
        (rows(&format!("export\n{usual}"), "T,L,a,1"), "remove any title"),
        (rows("time,timestamp,listener,track_id,relevance", ""), "time and timestamp mean the same"),
        (rows("time,listener,track_ids,relevances", "T,L,a;b,1"), "line 2, relevances: it has 1 entries"),
        (rows(usual, "1.70407E+12,L,a,1"), "line 2, time: \"1.70407E+12\" has lost digits"),
        (rows(usual, "14.03.2027 00:02:57,L,a,1"), "give that column the format YYYY-MM-DD hh:mm:ss"),
        (rows(usual, "T,4.61169E+18,a,1"), "line 2, listener: \"4.61169E+18\" has lost digits"),
        (format!("at_ms,listener,track_ids,relevances\n{rounded}"), "line 2: all times end in six zeros"),
        (rows(usual, "T,L,a,1\nT,L,b,1") + "5,u,a,1\n5,u,b,1", "from 1970-01-01T00:00:00Z (line 242)"),
        (rows(usual, "T,L,a,4\nT,L,b,3\n@,L,c,2\n@,L,d,1"), "line 4: there are 120 requests with other tracks"),
        (rows(usual, "T,L,a,4\nT,L,b,3\nT,L,a,2\nT,L,c,1"), "line 4: there are 120 rows with a track"),
    ] {
        let why = Recording::read(&text).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn a_recording_knows_what_makes_its_replay_doubtful() {
    let read = |unit_ms: u64| {
        let rows = few_listeners(|at_ms, _| format!("{},u,a;b,2;1\n", (START_MS + (at_ms - START_MS) * 10) / unit_ms));
        Recording::read(&format!("at_ms,listener,track_ids,relevances\n{rows}")).unwrap()
    };
    assert_eq!([1, 1_000].map(|unit_ms| read(unit_ms).assumptions().concat().contains("like seconds")), [false, true]);
    assert_eq!([1, 2].map(|length| read(1).requests_without_choice(length)), [0, 120]);
    let invalid = Recording::read(&rows("at_ms,listener,track_ids,relevances", "T,L,a;b,1;-1")).unwrap();
    assert!(invalid.assumptions().concat().contains("has 120 of them") && invalid.requests_without_choice(1) == 120);
    for (row, doubt) in [
        ("T,L,Home Feed,a,1,\nT,L,Home Feed,b,1,", "\"Home Feed\" is not a valid surface"),
        ("T,L,radio,a,1,\nT,L,radio,b,1,0.5", "Only some rows have a stream chance"),
    ] {
        let recording = Recording::read(&rows("at_ms,listener,surface,track_id,relevance,stream_chance", row)).unwrap();
        assert!(recording.assumptions().concat().contains(doubt), "{:?}", recording.assumptions());
    }
}

#[test]
fn pinned_tracks_and_own_slates_change_who_is_displaced() {
    for (relevances, own_slates, length, placements, cost) in [
        ("1;0.9;0.95", false, 2, 120, 0.05 / 1.95),
        ("1;0.9;inf", false, 2, 120, 0.1),
        ("1;0.9;100000", false, 2, 120, 0.1),
        ("1;0.9;inf", false, 1, 0, 0.0),
        ("1;0.9;0.95", true, 1, 120, 0.1),
        ("0.92;0.9;1", true, 1, 120, 0.02 / 0.92),
        (";0.9;0.95", true, 1, 0, 0.0),
    ] {
        let text = rows("at_ms,listener,track_ids,relevances", &format!("T,L,a;b;c,{relevances}"));
        let options = with_one_campaign(Recording::read(&text).unwrap());
        let report = run(&Options { own_slates, slate_length: length, ..options }).unwrap();
        assert_eq!(report.placements, placements, "{relevances}");
        assert!((report.allocation.listener_cost - cost).abs() < 1e-9, "{relevances}: {:?}", report.allocation);
    }
}

#[test]
fn an_own_slate_follows_the_column_of_positions() {
    for (header, row) in [
        ("track_id,relevance,position", "T,L,b,0.9,\nT,L,c,1,2\nT,L,a,0.92,1"),
        ("track_ids,relevances,positions", "T,L,b;c;a,0.9;1;0.92,-1;1;0"),
    ] {
        let options = with_one_campaign(Recording::read(&rows(&format!("at_ms,listener,{header}"), row)).unwrap());
        let report = run(&Options { own_slates: true, ..options }).unwrap();
        assert_eq!(report.placements, 120, "{header}");
        assert!((report.allocation.listener_cost - 0.02 / 0.92).abs() < 1e-9, "{header}: {:?}", report.allocation);
    }
}

#[test]
fn a_time_without_traffic_is_refused_but_daily_batches_are_not() {
    let spread = |day: u64, length_ms: u64| Vec::from_iter((0..2_000).map(|at| day * DAY_MS + at * length_ms / 2_000));
    let whole = |day: u64| spread(day, DAY_MS);
    for (times_ms, refusal) in [
        (vec![whole(10), vec![0]], Some("no requests")),
        (vec![whole(0), vec![DAY_MS + 6 * HOUR_MS]], Some("no requests")),
        (vec![whole(0), whole(7), whole(14)], Some("no requests")),
        (vec![whole(0), whole(2)], Some("no requests")),
        (vec![whole(0), whole(2), whole(4), whole(6)], Some("no requests")),
        (vec![whole(0).split_off(1_000), whole(2)], Some("no requests")),
        (vec![whole(0), whole(2), Vec::from_iter((24..48).map(|hour| hour * HOUR_MS))], Some("hardly any")),
        (vec![spread(0, HOUR_MS), spread(2, HOUR_MS)], Some("no requests")),
        (vec![whole(2), Vec::from_iter((0..9).map(|at| at * 5 * HOUR_MS + 4 * HOUR_MS))], Some("requests between")),
        (vec![whole(0), Vec::from_iter((24..240).map(|hour| hour * HOUR_MS))], Some("hardly any")),
        (vec![whole(0), whole(7), Vec::from_iter((24..168).map(|hour| hour * HOUR_MS))], Some("hardly any")),
        (vec![whole(0), whole(1), vec![2 * DAY_MS + HOUR_MS]], None),
        (vec![spread(0, HOUR_MS), spread(1, HOUR_MS), spread(2, HOUR_MS)], None),
    ] {
        let mut text = String::from("at_ms,listener,track_ids,relevances\n");
        for time_ms in times_ms.concat() {
            writeln!(text, "{},u,a;b,1;0.9", START_MS + time_ms).unwrap();
        }
        let error = Recording::read(&text).err();
        assert_eq!(error.is_some(), refusal.is_some(), "{error:?}");
        assert!(error.as_deref().unwrap_or_default().contains(refusal.unwrap_or_default()), "{error:?}");
    }
}

#[test]
fn requests_earn_the_budgets_of_their_days() {
    let spread = |from_hour: u64, minutes: u64| {
        Vec::from_iter((0..600).map(|at| from_hour * HOUR_MS + at * minutes * 60_000 / 600))
    };
    let read = |times_ms: Vec<Vec<u64>>| {
        let mut text = String::from("at_ms,listener,track_ids,relevances\n");
        for (listener, time_ms) in times_ms.concat().into_iter().enumerate() {
            writeln!(text, "{},{listener},a;b,1;0.9", START_MS + time_ms).unwrap();
        }
        Recording::read(&text).unwrap()
    };
    // The budget pays for 50 plays a day.
    let sheet = || vec![(2, campaign("b", vec!["b".into()], 1_500, [START_MS, START_MS + 30 * DAY_MS]))];
    let hourly = Vec::from_iter((0..72).map(|hour| hour * HOUR_MS));
    for (what, times_ms, plays) in [
        ("three days", vec![spread(0, 72 * 60)], 150),
        ("two days and a half", vec![spread(0, 60 * 60)], 125),
        ("half a day", vec![spread(0, 12 * 60)], 25),
        ("quiet nights", vec![spread(8, 14 * 60), spread(32, 14 * 60), spread(56, 14 * 60)], 150),
        ("two batches", vec![spread(4, 12), spread(28, 12)], 100),
        ("three batches", vec![spread(4, 12), spread(28, 12), spread(52, 12)], 150),
        ("a late batch", vec![spread(4, 12), spread(29, 12), spread(52, 12)], 150),
        ("batches and a trickle", vec![spread(4, 12), spread(28, 12), spread(52, 12), hourly], 150),
    ] {
        let mut recording = read(times_ms);
        recording.add_campaigns(sheet(), START_MS).unwrap();
        let options = Options { recording: Some(Arc::new(recording)), slate_length: 1, ..Options::default() };
        let booked = run(&options).unwrap().allocation.campaigns[0].plays;
        assert!(booked.abs_diff(plays) <= 4, "{what}: {booked}");
    }
    let small = campaign("b", vec!["b".into()], 1, [START_MS, START_MS + 30 * DAY_MS]);
    let error = read(vec![spread(4, 12)]).add_campaigns(vec![(2, small)], START_MS).unwrap_err();
    assert!(error.contains("the batches of at least two days"), "{error}");
}

/// The plays that each campaign has booked for the two hours of requests, and whether any was moved.
fn booked(flights: &[(u64, [u64; 2])]) -> (Vec<u64>, bool) {
    let mut recording = few_listeners_as_json();
    let sheet = (0..)
        .zip(flights)
        .map(|(line, (plays, flight))| (line, campaign(&format!("c{line}"), vec!["b".into()], *plays, *flight)));
    recording.add_campaigns(sheet.collect(), START_MS).unwrap();
    let is_moved = recording.moved_note().is_some();
    let report = run(&Options { recording: Some(Arc::new(recording)), slate_length: 1, ..Options::default() }).unwrap();
    (report.allocation.campaigns.iter().map(|campaign| campaign.plays).collect(), is_moved)
}

#[test]
fn each_campaign_plays_its_own_part_of_flight_and_budget() {
    const SPAN_MS: u64 = 119 * 60_000;
    let flights = [
        (40, [START_MS, START_MS + SPAN_MS]),
        (40_000, [START_MS - 500 * SPAN_MS, START_MS + 500 * SPAN_MS]),
        (80, [START_MS - SPAN_MS / 2, START_MS + SPAN_MS / 2]),
        (400, [START_MS + 9 * DAY_MS, START_MS + 9 * DAY_MS + 10 * SPAN_MS]),
    ];
    for count in 1..=flights.len() {
        assert_eq!(booked(&flights[..count]), (vec![40; count], count == 4));
    }
    // Each of these has a quarter of a play in that time.
    let small = booked(&[(10, [START_MS, START_MS + 40 * SPAN_MS]); 400]).0.iter().sum::<u64>();
    assert!((75..=125).contains(&small), "{small}");
}

#[test]
fn the_answer_is_a_range_unless_the_file_has_chances() {
    let sweep = |column: &str, chances: &str| {
        let header = format!("at_ms,listener,track_ids,relevances{column}");
        let row = format!("T,T,1;2;3;4;5;6;7;8;9;10;b,1;1;1;1;1;1;1;1;1;1;0.99{chances}");
        let mut recording = Recording::read(&rows(&header, &row)).unwrap();
        let spec = campaign("b", vec!["b".into()], 500, [START_MS, START_MS + 119 * 60_000 + 1]);
        let spec = CampaignSpec { budget_micros: 500_000_000, price_micros: 1_000_000, ..spec };
        recording.add_campaigns(vec![(2, spec)], START_MS).unwrap();
        Sweep::play(&Options { recording: Some(Arc::new(recording)), ..Options::default() }).unwrap()
    };
    let known = sweep(",stream_chances", ",1;1;1;1;1;1;1;1;1;1;1");
    let answer = "At a limit of 1.00 % on listener cost, your campaigns would pay 120.00 for these 120 requests, which is 24 % of \
                  their budgets for this time.";
    assert_eq!(known.answer, [answer]);
    assert!(!known.html().unwrap().contains("<svg"), "the revenue does not depend on the limit");

    let unknown = sweep("", "");
    let revenue = &unknown.rows()[2][2];
    let [low, high] = <[&str; 2]>::from(revenue.split_once('–').unwrap()).map(|end| end.parse::<f64>().unwrap());
    // The chances are 0.65, and 0.65 × 5 / 14.
    assert!((15.0..42.0).contains(&low) && (62.0..94.0).contains(&high), "{revenue}");
    assert!(unknown.answer[1].contains("stream_chance") && unknown.answer[2].contains("rests on only"), "{unknown:?}");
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
        (CampaignSpec { track_ids: vec!["B".into()], ..usual.clone() }, Some("ids look like \"a\": 1, such as b")),
    ] {
        let notes = Recording::read(&requests).unwrap().add_campaigns(vec![(2, spec)], START_MS).unwrap();
        assert_eq!(notes.len(), usize::from(expected.is_some()), "{notes:?}");
        assert!(expected.is_none_or(|words| notes[0].contains(words)), "{notes:?}");
    }
    let assumed = Sweep::play(&with_one_campaign(few_listeners_as_json())).unwrap().assumptions.concat();
    assert!(assumed.contains("displaces at most 25 %") && assumed.contains("Another limit is in the way"), "{assumed}");
}

proptest! {
    #[test]
    fn any_cells_are_read_or_refused(
        cells in prop::collection::vec(r#"|0|99999|1e99|-1|nan|a|a;b|1;2|\[\]|\[1\]|"\[a, é\]"|1.8E\+12"#, 10),
        header in "at_ms,listener,track_ids?,relevances?,(stream_chances?|market|request_id)",
    ) {
        let text = format!("{header}\n{}\n{}", cells[..5].join(","), cells[5..].join(","));
        if let Ok(recording) = Recording::read(&text) {
            prop_assert_eq!(recording.requests(), 2);
        }
    }
}
