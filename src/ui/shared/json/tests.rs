//! Campaigns as people and programs save them are read as what they mean, or refused with the cause.

use andante_api::v1::BillableKind;
use andante_formats::text;
use andante_testkit::texts::{pretty, saved};

use super::*;

/// All campaigns of a text.
fn read_campaigns(text: &str) -> Result<Vec<Given>, String> {
    let document = Document::new(text);
    all(campaigns(&document, |_, _, text| time::parse_at(text, time::command_ms()))?)
}

/// Every variant below means this.
const PLAIN: &str = concat!(
    r#"{"name": "spring-ep", "owner": "Café Records", "labels": {"genre": "folk"}, "track_ids": ["a-1", "b-2"], "#,
    r#""markets": ["SE", "NO"], "end_ms": 1803859200000, "budget_micros": 5000000, "price_micros": 2000, "#,
    r#""billable": "STREAM", "relevance_floor": 0.5}"#,
);

fn read(bytes: &[u8]) -> Result<Vec<Given>, String> {
    read_campaigns(&text::decode(bytes)?)
}

fn plain() -> Given {
    read(PLAIN.as_bytes()).expect("is right").remove(0)
}

/// The plain text with something written in another way.
fn with(old: &str, new: &str) -> Vec<u8> {
    assert!(PLAIN.contains(old), "{old}");
    PLAIN.replace(old, new).into_bytes()
}

#[test]
fn the_plain_file_gives_what_it_says() {
    let Given { spec, fields, line, state, .. } = plain();
    assert_eq!((spec.name.as_str(), spec.owner.as_str(), spec.budget_micros), ("spring-ep", "Café Records", 5_000_000));
    assert_eq!((spec.end_ms, spec.price_micros, spec.relevance_floor), (1_803_859_200_000, 2_000, 0.5));
    assert_eq!((spec.track_ids, spec.markets), (vec!["a-1".into(), "b-2".into()], vec!["SE".into(), "NO".into()]));
    assert_eq!((spec.labels["genre"].as_str(), spec.billable), ("folk", BillableKind::Stream as i32));
    let given =
        "billable budget_micros end_ms labels markets name owner price_micros relevance_floor track_ids".split(' ');
    assert_eq!(fields, given.collect::<Vec<_>>());
    assert_eq!((line, state), (1, None));
}

#[test]
fn one_campaign_is_the_same_however_it_is_saved() {
    let shown = format!("{{\"campaign\": {{\"spec\": {PLAIN}, \"etag\": \"1\", \"ledger\": {{}}}}}}");
    let mut variants = saved(PLAIN);
    variants.extend([
        ("escapes", with("Café", "Caf\\u00e9")),
        ("accents of macOS", with("Café", "Cafe\u{301}")),
        ("no-break space", with("Café Records", "Café\u{a0}Records ")),
        ("camelCase", with("budget_micros", "budgetMicros")),
        ("camelCase of a list", with("track_ids", "trackIds")),
        ("64 bits as text", with("5000000", "\"5000000\"")),
        ("pandas", with("5000000", "5000000.0")),
        ("database", with("5000000", "5000000.00")),
        ("exponent", with("5000000", "5e6")),
        ("time of pandas", with("1803859200000", "1803859200000.0")),
        ("time as text", with("1803859200000", "\"1803859200000\"")),
        ("time as a date", with("1803859200000", "\"2027-03-01T00:00:00Z\"")),
        ("time of Java", with("1803859200000", "1.8038592E12")),
        ("null", with("\"owner\"", "\"hold_ms\": null, \"surfaces\": null, \"owner\"")),
        ("name of the .proto file", with("\"STREAM\"", "\"BILLABLE_KIND_STREAM\"")),
        ("name of the flag", with("\"STREAM\"", "\"stream\"")),
        ("number of an enum", with("\"STREAM\"", "2")),
        ("list in one text", with("[\"a-1\", \"b-2\"]", "\"a-1, b-2\"")),
        ("list with semicolons", with("[\"SE\", \"NO\"]", "\"SE;NO\"")),
        ("spaces in a list", with("[\"a-1\", \"b-2\"]", "[\" a-1\", \"b-2 \", \"\"]")),
        ("spaces in labels", with("{\"genre\": \"folk\"}", "{\"genre \": \" folk\"}")),
        ("decimal comma", with("0.5", "\"0,5\"")),
        ("`get --json`", shown.into_bytes()),
        ("`list --json`", format!("{{\"campaigns\": [{{\"spec\": {PLAIN}}}], \"more\": false}}").into_bytes()),
        ("request", format!("{{\"request_id\": \"r\", \"spec\": {PLAIN}}}").into_bytes()),
    ]);
    for (variant, bytes) in variants {
        let read = read(&bytes).unwrap_or_else(|e| panic!("{variant}: {e}"));
        let [campaign] = &read[..] else { panic!("{variant}: {} campaigns", read.len()) };
        assert_eq!((&campaign.spec, &campaign.fields), (&plain().spec, &plain().fields), "{variant}");
    }
}

#[test]
fn many_campaigns_know_their_lines_and_states() {
    let other = pretty(PLAIN).replace("spring-ep", "other");
    let in_state = |state: &str| format!("{{\"spec\": {PLAIN}, \"state\": \"{state}\"}}");
    let listed = format!("{{\"campaigns\": [\n{},\n{}]}}", in_state("PAUSED"), in_state("CAMPAIGN_STATE_ENDED"));
    let table = [
        (format!("{PLAIN}\n\n{PLAIN}\n"), [(1, None), (3, None)]),
        (format!("{other}\n{PLAIN}"), [(1, None), (other.lines().count() + 1, None)]),
        (format!("\u{feff}{PLAIN}\r\n\u{feff}{PLAIN}"), [(1, None), (2, None)]),
        (listed, [(2, Some(CampaignState::Paused)), (3, Some(CampaignState::Ended))]),
    ];
    for (text, expected) in table {
        let read = read(text.as_bytes()).unwrap_or_else(|e| panic!("{text}: {e}"));
        let places: Vec<_> = read.into_iter().map(|campaign| (campaign.line as usize, campaign.state)).collect();
        assert_eq!(places, expected, "{text}");
    }
    assert_eq!(read(b""), Ok(vec![]));
}

#[test]
fn what_is_wrong_or_doubtful_is_named_with_line_field_and_example() {
    let lines = format!("{PLAIN}\n{{\"name\": \"b\",\n\"budget\": 3}}");
    let beside = format!("{{\"campaign\": {{\"spec\": {PLAIN},\n\"budget_micros\": 7}}}}");
    let cases = [
        (
            lines.into_bytes(),
            "line 3: unknown field `budget`. Did you mean `budget_micros`? The known fields are name, ",
        ),
        (with("\"NO\"", "5"), "line 1, markets[1]: 5 has the wrong type. Write a list of strings like [\"a\", \"b\"]"),
        (with("\"spring-ep\"", "2027"), "line 1, name: 2027 has the wrong type. Write a string in quotes"),
        (
            with("{\"genre\": \"folk\"}", "{\"year\": 2027}"),
            "line 1, labels.year: 2027 has the wrong type. Write a string in quotes",
        ),
        (
            with("{\"genre\": \"folk\"}", "\"folk\""),
            "line 1, labels: \"folk\" has the wrong type. Write an object like {\"a\": ",
        ),
        (with("5000000", "5.00"), "line 1, budget_micros: 5.00 looks like an amount of money. In micros it is 5000000"),
        (
            with("5000000", "\"5,00\""),
            "line 1, budget_micros: 5,00 looks like an amount of money. In micros it is 5000000",
        ),
        (with("5000000", "\"5,000\""), "line 1, budget_micros: \"5,000\" could mean 5 or 5000"),
        (with("5000000", "-1"), "line 1, budget_micros: -1 is below 0"),
        (with("5000000", "true"), "line 1, budget_micros: true has the wrong type. Write a whole number like 5000000"),
        (with(": 2000", ": 1.5"), "line 1, price_micros: 1.5 is not a whole number like 5000000"),
        (with("1803859200000", "1803859200"), "line 1, end_ms: \"1803859200\" looks like seconds"),
        (with("1803859200000", "\"tomorrow\""), "line 1, end_ms: \"tomorrow\" is not a time"),
        (with("\"STREAM\"", "\"BOUGHT\""), "line 1, billable: \"BOUGHT\" is unknown. Write one of IMPRESSION, STREAM"),
        (with("0.5", "\"high\""), "line 1, relevance_floor: \"high\" is not a number like 0.5"),
        (with("0.5", "\"1,234\""), "line 1, relevance_floor: \"1,234\" could mean 1.234 or 1234"),
        (with("0.5", "0.5, \"frequency_cap\": 5000000000"), "line 1, frequency_cap: 5000000000 is too large"),
        (with("0.5", "0.5, \"budgetMicros\": 7"), "line 1, budget_micros: the key appears twice"),
        (with("\"genre\": \"folk\"", "\"a\": \"1\", \"a \": \"2\""), "line 1, labels.a: the key appears twice"),
        (with("0.5}", "0.5,}"), "line 1: there is an extra comma"),
        (with("0.5}", "0.5"), "line 1: EOF while parsing an object"),
        (with("0.5", "NaN"), "line 1: expected value"),
        (beside.into_bytes(), "line 2, budget_micros: this setting is next to `spec`"),
        (b"[5]".to_vec(), "line 1: expected an object {"),
        (b"name,owner\na,b\n".to_vec(), "line 1: this is not valid JSON"),
        (b"{\"owner\": \"Caf\xe9\"}".to_vec(), "line 1: the text is not UTF-8"),
    ];
    for (bytes, expected) in cases {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let error = read(&bytes).expect_err(&text);
        assert!(error.starts_with(expected), "{text}\n{error}\n{expected}");
    }
}

#[test]
fn a_list_that_was_cut_is_noticed() {
    for (more, is_cut) in [("", false), (", \"more\": false", false), (", \"more\": true", true)] {
        let listed = format!("{{\"campaigns\": [{{\"spec\": {PLAIN}}}, {{\"spec\": {PLAIN}}}]{more}}}");
        let cut: Vec<bool> = read(listed.as_bytes()).expect("is a list").iter().map(|given| given.is_cut).collect();
        assert_eq!(cut, [false, is_cut], "{listed}");
    }
}

#[test]
fn mistakes_of_several_campaigns_are_named_at_once() {
    let wrong = "{\"name\": 5}\n";
    let right = "{\"name\": \"a\"}\n";
    let error = read([wrong, right, wrong].concat().as_bytes()).expect_err("two are wrong");
    let lines: Vec<&str> = error.lines().map(|line| line.trim_start().split(':').next().unwrap_or_default()).collect();
    assert_eq!(lines, ["line 1, name", "line 3, name"]);
    let error = read(wrong.repeat(500).as_bytes()).expect_err("all are wrong");
    assert_eq!(
        (error.lines().count(), error.ends_with("\n  checking stopped after 10 errors")),
        (MISTAKES_MAX + 1, true)
    );
}

#[test]
fn campaigns_survive_as_json() {
    let spec = CampaignSpec {
        name: "c".into(),
        hold_ms: 9,
        billable: BillableKind::Impression.into(),
        labels: [("a".into(), String::new())].into(),
        ..Default::default()
    };
    let text = serde_json::to_string(&spec).expect("writes");
    assert_eq!(read_campaigns(&text).expect("reads")[0].spec, spec);
    // With each field that the contract will ever get.
    let text = serde_json::to_string(&CampaignSpec::default()).expect("writes");
    let read = read_campaigns(&text).expect("reads").remove(0);
    assert_eq!(read.spec, CampaignSpec { billable: BillableKind::Stream.into(), ..Default::default() });
}

#[test]
fn every_field_of_a_campaign_is_printed() {
    use prost::Message as _;
    let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("decodes");
    let names = |message: &str| -> Vec<String> {
        let messages = files.file.iter().flat_map(|file| &file.message_type);
        let found = messages.into_iter().find(|m| m.name() == message).expect("it is in the contract");
        found.field.iter().map(|field| field.name().to_owned()).collect()
    };
    let keys =
        |value: &serde_json::Value| -> Vec<String> { value.as_object().expect("an object").keys().cloned().collect() };
    let sorted = |mut names: Vec<String>| {
        names.sort();
        names
    };
    // A server may leave a message out: scripts see an empty one.
    let opt_in_artist = Some(String::new());
    let barred_tracks = vec![Default::default()];
    let campaign =
        v1::Campaign { opt_in_artist, barred_tracks, attention: Some(Default::default()), ..Default::default() };
    let campaign = serde_json::to_value(campaign).expect("writes");
    assert_eq!(sorted(keys(&campaign["spec"])), sorted(names("CampaignSpec")));
    assert_eq!(sorted(keys(&campaign["ledger"])), sorted(names("Ledger")));
    assert_eq!(sorted(keys(&campaign)), sorted(names("Campaign")));
}
