use andante_api::{
    settings::SETTINGS,
    v1::{BillableKind, Campaign, CampaignSpec, CampaignState, Ledger},
};

use super::{cell::Dialect, *};
use crate::json::{self, Given};

const COMMAS: Dialect = Dialect::COMMAS;
const SEMICOLONS: Dialect = Dialect::SEMICOLONS;

/// A campaign that has something in every column.
fn campaign() -> Campaign {
    let text = |list: &[&str]| -> Vec<String> { list.iter().map(|entry| (*entry).to_owned()).collect() };
    let spec = CampaignSpec {
        name: "2026-01".into(),
        owner: "=Label, \"Inc\"".into(),
        labels: BTreeMap::from([("genre".into(), "folk".into()), ("lang".into(), "sv".into())]),
        track_ids: text(&["007", "nl-02", "spotify:track:x"]),
        surfaces: text(&["radio"]),
        markets: text(&["NO", "SE"]),
        start_ms: 1_767_600_000_000,
        end_ms: 1_770_192_000_123,
        budget_micros: 1_234_567_890_000,
        price_micros: 2_000,
        billable: BillableKind::Impression.into(),
        min_stream_ms: 30_000,
        hold_ms: 2_700_000,
        relevance_floor: 0.25,
        relative_floor: 0.75,
        boost_cap: 1.5,
        frequency_cap: Some(3),
        frequency_window_ms: 86_400_000,
        expected_billable_share: 0.6,
        display_name: "Été;=1+1".into(),
        daily_cap_micros: 20_000_000,
        time_zone: "Europe/Paris".into(),
        goal_plays: 9,
        daily_cap_plays: 4,
        late_window_ms: Some(604_800_000),
    };
    let ledger = Ledger { settled_micros: 1_500_000, billed: 750, ..Default::default() };
    let state = CampaignState::Paused.into();
    Campaign {
        spec: Some(spec),
        ledger: Some(ledger),
        state,
        etag: "3-17".into(),
        created_ms: 55,
        ..Default::default()
    }
}

fn read(text: String) -> Result<Vec<Given>, String> {
    json::all(campaigns(text.into(), &Reading::default(), crate::time::command_ms(), &mut Findings::default())?)
}

fn read_one(text: &str) -> Given {
    let mut campaigns = read(text.to_owned()).unwrap_or_else(|why| panic!("{why}\n{text}"));
    assert_eq!(campaigns.len(), 1, "{text}");
    campaigns.remove(0)
}

#[test]
fn an_export_is_read_as_it_was() {
    for dialect in [COMMAS, SEMICOLONS] {
        let text = format!("{}\n{}\n", header(dialect), row(&campaign(), dialect));
        let given = read_one(&text);
        assert_eq!(Some(given.spec), campaign().spec, "{text}");
        assert_eq!((given.fields.len(), given.line), (SETTINGS.len(), 2));
        assert_eq!(given.state, Some(CampaignState::Paused));
        assert_eq!(given.base.map(|base| (base.etag, base.created_ms)), Some(("3-17".into(), 55)));
        assert_eq!((given.settled_micros, given.billed), (1_500_000, 750));
    }
    let mut plain = campaign();
    let spec = plain.spec.as_mut().expect("it has settings");
    (spec.markets, spec.surfaces, spec.labels) = (vec![], vec![], BTreeMap::new());
    spec.track_ids = vec!["a, b".into(), "[c]".into()];
    let mut labelled = plain.clone();
    let labels = BTreeMap::from([("[x]".to_owned(), "y".to_owned())]);
    labelled.spec.as_mut().expect("it has settings").labels = labels.clone();
    let text = format!("{}\n{}\n", header(COMMAS), row(&labelled, COMMAS));
    assert_eq!(read_one(&text).spec.labels, labels);
    let text = format!("{}\n{}\n", header(COMMAS), row(&plain, COMMAS));
    assert!(text.contains(",all,all,") && text.contains(",none,"), "{text}");
    assert_eq!(read_one(&text).spec.track_ids, ["a, b", "[c]"]);
}

#[test]
fn numbers_with_three_decimals_are_no_thousands() {
    let mut campaign = campaign();
    let spec = campaign.spec.as_mut().expect("it has settings");
    (spec.relevance_floor, spec.boost_cap, spec.price_micros) = (1.125, 0.125, 1_234_000);
    for dialect in [COMMAS, SEMICOLONS] {
        let given = read_one(&format!("{}\n{}\n", header(dialect), row(&campaign, dialect)));
        assert_eq!(Some(given.spec), campaign.spec);
    }
}

#[test]
fn an_export_looks_like_this() {
    let columns = "name,owner,tracks,markets,surfaces,start,end,budget,price,billable,min_stream_ms,hold_ms,\
                   relevance_floor,boost_cap,frequency_cap,frequency_window_ms,expected_billable_share,labels,";
    assert!(header(COMMAS).starts_with(columns));
    assert!(header(COMMAS).ends_with(",labels,state,settled,billed,relative_floor,display_name,daily_cap,time_zone,goal_plays,daily_cap_plays,late_window,version"));
    let expected = "'2026-01,\"'=Label, \"\"Inc\"\"\",007; nl-02; spotify:track:x,NO; SE,radio,\
                    2026-01-05 08:00 UTC,2026-02-04 08:00:00.123 UTC,1234567.89,0.002,IMPRESSION,\
                    30000,2700000,0.25,1.5,3,86400000,0.6,\
                    genre=folk; lang=sv,PAUSED,1.50,750,0.75,Été;'=1+1,20.00,Europe/Paris,9,4,7 days,v3-17@55";
    assert_eq!(row(&campaign(), COMMAS), expected);
}

/// One campaign, however its table is written.
#[test]
fn tables_of_people_and_programs_mean_the_same() {
    let expected = CampaignSpec {
        name: "c".into(),
        owner: "o".into(),
        track_ids: vec!["a".into(), "b".into()],
        end_ms: 1_767_600_000_000,
        budget_micros: 5_000_000,
        price_micros: 20_000,
        ..Default::default()
    };
    for text in [
        "name,owner,tracks,end,budget,price\nc,o,a; b,2026-01-05 08:00 UTC,5.00,0.02\n",
        "name,owner,tracks,end,budget,price\nc,o,\"a, b\",2026-01-05T08:00:00Z,5,0.02",
        "name;owner;tracks;end;budget;price\r\nc;o;\"a; b\";05.01.2026 08:00 UTC;5,00;0,02\r\n",
        "name\towner\ttracks\tend\tbudget\tprice\nc\to\ta,b\t2026-01-05 08:00 UTC\t5.0\t0.02\n",
        "price,budget,End (UTC),tracks,owner,name\n0.02,5.00,2026-01-05 08:00,a;b,o,c\n",
        "Name,Owner,Track IDs,End date (UTC),Budget,Price\nc,o,a;b,2026-01-05 08:00,5.00,0.02\n",
        "Campaign,Owner,Track URI,End-Date,Budget,Price\nc,o,a;b,1767600000000,5.00,0.02\n",
        "name,owner,track_ids,end_ms,budget_micros,price_micros\nc,o,a;b,1767600000000,5000000,20000\n",
        "name,owner,trackIds,endMs,budgetMicros,priceMicros\nc,o,a;b,1767600000000,5000000.0,20000.0\n",
        "spec.name,spec.owner,spec.track_ids,spec.end_ms,spec.budget_micros,spec.price_micros,ledger.billed,etag\n\
         c,o,\"[\"\"a\"\", \"\"b\"\"]\",1767600000000,5000000,20000,4,1-1\n",
        "name,owner,tracks,end,budget,price,markets,labels,\n c , o ,a ; b,2026-01-05 08:00 UTC,5.00,0.02,,,\n",
        "name,owner,tracks,end,budget,price\n,,,,,\nc,o,a;b;a,2026-01-05 08:00 UTC,5.00,0.02\n,,,,,\n",
        "name,owner,tracks,end,budget,price,settled,billed\nc,o,a;b,2026-01-05 08:00 UTC,5.00,0.02,1.00,50\n",
    ] {
        let given = read_one(text);
        assert_eq!(given.spec, expected, "{text}");
        let fields = ["budget_micros", "end_ms", "name", "owner", "price_micros", "track_ids"];
        assert_eq!(given.fields, fields, "an empty cell gives nothing: {text}");
    }
}

#[test]
fn what_can_t_be_read_for_sure_is_refused_with_its_place() {
    for (text, expected) in [
        ("owner,tracks\no,a\n", "no column \"name\""),
        (
            "name,cpm\nc,5\n",
            "the column \"cpm\" is unknown. `campaign import` leaves a column out with --ignore-column",
        ),
        ("name,markts\nc,SE\n", "The header may contain these columns: name, owner,"),
        ("name,budget\na,€5\nb,$5\n", "line 3, budget: this amount is in $, but an earlier one is in €"),
        ("name,budget\na,\"5,000\"\nb,1.50\nc,\"1,50\"\n", "line 2, budget: \"5,000\" could mean"),
        ("name,tracks\nc,Summer Rain\n", "may be a title or several tracks"),
        ("name,tracks\nc,nl-01/nl-02\n", "may be several tracks"),
        ("name,version\nc,3\n", "is not what an export wrote"),
        ("name,cpm,goal\nc,5,\n", "the columns \"cpm\", \"goal\" are unknown"),
        ("name,budget,budget_micros\nc,5,5000000\n", "set the same thing"),
        ("name,budget\nc,5.00\n,5.00\n", "line 3, name: the value is missing"),
        ("name,budget\nc,=B2*2\n", "line 2, budget: "),
        ("name,budget\nc,#REF!\n", "line 2, budget: "),
        ("name,budget\nc,\"5,000\"\n", "line 2, budget: "),
        ("name,budget_micros\nc,5.00\n", "line 2, budget_micros: 5.00 looks like an amount of money"),
        ("name,tracks\nc,1.23E+11\n", "line 2, tracks: a spreadsheet has shortened"),
        ("name,tracks\nc,\"['a', 'b']\"\n", "line 2, tracks: ['a', 'b'] is not a list"),
        ("name,end\nc,05/01/2026 08:00\n", "line 2, end: \"05/01/2026 08:00\" could mean"),
        ("name,end\nc,#######\n", "widen the column"),
        ("name,billable\nc,click\n", "not STREAM or IMPRESSION"),
        ("name,state\nc,running late\n", "is not a state"),
        ("name,labels\nc,\"note=this, that\"\n", "\"that\" has no value"),
        ("name,\nc,5\n", "line 2, column 2: this column has no name in the header"),
    ] {
        let error = read(text.to_owned()).map(|_| ()).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_late_window_has_its_unit_in_the_cell_or_in_the_header() {
    let two_days = Some(172_800_000);
    for (column, cell, expected) in [
        ("Late window", "2 days", two_days),
        ("late_window_ms", "172800000", two_days),
        ("Late window (days)", "2", two_days),
        ("late_days", "2", two_days),
        ("late_window_days", "48h", two_days),
        ("late_window", "none", Some(0)),
        ("late_window", "", None),
    ] {
        let given = read_one(&format!("name,{column}\nc,{cell}\n"));
        assert_eq!(given.spec.late_window_ms, expected, "{column}: {cell}");
        assert_eq!(given.fields.contains(&"late_window_ms".to_owned()), expected.is_some(), "{column}: {cell}");
    }
    let error = read("name,late_window\nc,7\n".to_owned()).expect_err("the unit is missing");
    assert_eq!(error, "line 2, late_window: \"7\" has no unit. For 7 days, write 7d");
}

#[test]
fn mistakes_of_several_rows_are_named_at_once() {
    let error = read("name,budget\na,much\nb,5.00\nc,more\n".to_owned()).map(|_| ()).expect_err("two are wrong");
    let lines: Vec<&str> = error.lines().map(|line| &line.trim_start()[..6]).collect();
    assert_eq!(lines, ["line 2", "line 4"], "{error}");
}

#[test]
fn a_campaign_whose_name_begins_like_a_total_is_not_skipped() {
    assert_eq!(read_one("name,budget\nTotal Recall,5\nGrand total:,5\n").spec.name, "total-recall");
    assert_eq!(read_one("name,tracks,budget\nTotal,t,5\nTotal spring,,5\n").spec.name, "total");
}

#[test]
fn names_are_found_in_any_table() {
    let table = "Remark;Campaign\r\nlate;a\r\n;b\r\n";
    assert_eq!(names(table.to_owned().into()), Ok(vec!["a".to_owned(), "b".to_owned()]));
    assert!(names("a,b\nc,d\n".to_owned().into()).is_err());
    assert!(is_header_of_names("Campaign name") && !is_header_of_names("spring-ep"));
}

#[test]
fn a_plan_as_a_label_keeps_it_is_read_and_every_interpretation_is_said() {
    let text = "Spring plan\n\"March 1, 2027 - March 31, 2027\"\n\n\
                Campaign,Owner,Tracks,Markets,Start,End,Budget (EUR),Price,Notes,Channel\n\
                Été à Paris,o,nl-01 nl-02,Worldwide,01/03/2027,31/03/2027,\"€5,000\",0.02,ask the artist,x\n\
                春のEP,o,\"{nl-03,nl-04}\",SE|NO,01/03/2027,31/03/2027,\"12,500.00 €\",0.02,,\n\
                Total:,,-,,,,\"17,500.00\",,,\n";
    let reading =
        Reading { time_zone: Some("Europe/Paris".into()), ignored: vec!["Channel".into()], ..Reading::default() };
    let mut findings = Findings::default();
    let read = json::all(campaigns(text.to_owned().into(), &reading, 0, &mut findings).expect("the header is found"));
    let [first, second] = &read.expect("the rows are read")[..] else { panic!("there are two campaigns") };
    let expected = CampaignSpec {
        name: "ete-a-paris".into(),
        display_name: "Été à Paris".into(),
        owner: "o".into(),
        track_ids: vec!["nl-01".into(), "nl-02".into()],
        start_ms: 1_803_855_600_000,
        end_ms: 1_806_530_400_000,
        budget_micros: 5_000_000_000,
        price_micros: 20_000,
        time_zone: "Europe/Paris".into(),
        ..Default::default()
    };
    assert_eq!((&first.spec, first.line), (&expected, 5));
    assert!(!first.fields.contains(&"time_zone".into()), "the option does not change existing campaigns");
    assert!(second.spec.name.starts_with("ep-") && second.spec.name.len() == 11, "{}", second.spec.name);
    assert_eq!(
        (&second.spec.track_ids, &second.spec.markets),
        (&vec!["nl-03".into(), "nl-04".into()], &vec!["SE".into(), "NO".into()])
    );
    assert_eq!(findings.currency.as_deref(), Some("EUR"));
    let notes = [
        r#"the columns ["notes", "channel"] were left out"#,
        "the header is on line 4, so the lines above it were skipped",
        r#"line 5: "01/03/2027" was read as 2027-02-28T23:00:00Z, because the other dates have day and month in that order (and 1 more like it)"#,
        r#"line 5: "31/03/2027" is the last day, so the flight ends at 2027-03-31T22:00:00Z (and 1 more like it)"#,
        r#"line 5: "5,000" was read as 5000.00, in the notation of the rest of its column"#,
        r#"line 5: "Worldwide" was read as all"#,
        r#"line 5: "nl-01 nl-02" was read as the tracks ["nl-01", "nl-02"] (and 1 more like it)"#,
        r#"line 5: "Été à Paris" has the name ete-a-paris (and 1 more like it)"#,
        "line 7: the row with totals was skipped",
    ];
    assert_eq!(findings.notes(), notes);
}

#[test]
fn no_separator_turns_exported_text_into_a_formula() {
    for text in ["x;=1+1;", "a, @SUM(A1)", "a;\"=1", "a;'=1", "a;''-1,+2", "=a;=b", "a;b"] {
        let written = cell::write(text);
        for piece in written.split([',', ';']) {
            assert!(!piece.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']), "{text} became {written}");
        }
        assert_eq!(cell::read(&written).as_deref(), Ok(text));
    }
}

#[test]
fn rows_that_differ_only_in_their_tracks_become_one_campaign() {
    let tracks = |rows: &str| -> Vec<String> {
        let read = read(format!("Campaign,ISRC,Track title,Budget\n{rows}")).expect("the rows are read");
        read.iter().map(|one| format!("{} {} {}", one.line, one.spec.name, one.spec.track_ids.join("+"))).collect()
    };
    assert_eq!(tracks("a,t1,One,5\na,t2,Two,5\na,t3,,\n"), ["2 a t1+t2+t3"]);
    assert_eq!(tracks("a,,,5\nb,t2,,6\na,t1,,\nb,t2,,6\nb,t3,,6\n"), ["2 a t1", "3 b t2+t3"]);
    assert_eq!(tracks("a,t1,,5\na,t1,,5\n").len(), 2, "an import counts a repeated row as unchanged");
    assert_eq!(tracks("a,t1,,5\na,t1,,6\n"), ["2 a t1", "3 a t1"], "an import refuses the second budget");
    let rows: String = (0..=500).map(|track| format!("a,t{track}\n")).collect();
    let error = read(format!("name,tracks\n{rows}")).expect_err("there are too many");
    assert!(error.starts_with("line 502, tracks: the rows of a have more than 500 tracks"), "{error}");
    let error = read("name,tracks\na,t1\n,t2\n".to_owned()).expect_err("the name may have been forgotten");
    assert!(error.contains("repeat its name"), "{error}");
}

#[test]
fn footnotes_are_skipped_and_a_lone_title_is_not() {
    for footnote in
        ["* net,,", "Prices are net.,,", ",,\nAgreed with Anna,,", ",All amounts are without any tax,", ",,ask"]
    {
        assert_eq!(read_one(&format!("name,budget,notes\na,5,\n{footnote}\n")).spec.name, "a");
    }
    assert_eq!(read("name,budget\na,5\nSummer Rain,\n".to_owned()).map(|read| read.len()), Ok(2));
}

#[test]
fn the_headers_of_a_record_company_are_known_or_can_be_mapped() {
    let given =
        read_one("Campaign,ISRC,Territories,\"Cost per\nstream\",Budget*,PO number\nc,t1,SE,0.02,8.5025E+02,7\n");
    assert_eq!(given.fields, ["budget_micros", "markets", "name", "price_micros", "track_ids"]);
    assert_eq!(given.spec.budget_micros, 850_250_000);

    let with = |mappings: &[&str]| {
        let mapped = mappings.iter().map(|one| mapping(one)).collect::<Result<_, _>>()?;
        let reading = Reading { mapped, ..Reading::default() };
        let mut findings = Findings::default();
        let text = "Our plan\nProject,Label,Spend (SEK)\nc,north,5\n".to_owned();
        let spec = json::all(campaigns(text.into(), &reading, 0, &mut findings)?)?.remove(0).spec;
        Ok::<_, String>((spec.owner, spec.budget_micros, findings.notes().concat(), findings.currency))
    };
    let (owner, budget_micros, _, currency) =
        with(&["Project=name", "Label=Owner", "Spend (SEK)=budget"]).expect("reads");
    assert_eq!((owner.as_str(), budget_micros, currency.as_deref()), ("north", 5_000_000, Some("SEK")));
    let (.., notes, _) = with(&["Project=name", "Spend (SEK)=budget"]).expect("reads");
    assert!(notes.contains("If it is the owner, import the file with --map-column label=owner"), "{notes}");
    for (wrong, expected) in [
        ("Lable=owner", "no column \"lable\" to map"),
        ("Label=payer", "not the column of a setting"),
        ("Label", "HEADER="),
    ] {
        let error = with(&["Project=name", wrong]).expect_err(wrong);
        assert!(error.contains(expected), "{error}");
    }
}
