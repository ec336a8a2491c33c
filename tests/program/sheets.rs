//! Workbooks as labels keep them, and the dates of flights.

use std::{
    fs,
    io::{Cursor, Write as _},
};

use serde_json::{Value, json};
use zip::{ZipWriter, write::SimpleFileOptions};

use crate::common::desk::Desk;

/// The styles from 1 on, by their number formats. The style after them is struck through.
const FORMATS: [&str; 5] = ["0.00", "#,##0 [$SEK]", "000000", "yyyy-mm-dd hh:mm", "0 &quot;s&quot;"];
const HEADER: &str = "name|owner|tracks|end|budget|price";
/// 1 April 2090, as a spreadsheet counts days and as the API counts milliseconds.
const DAY: u64 = 69_489;
const DAY_MS: u64 = 3_794_688_000_000;

/// A worksheet. A bar separates the cells of a row. A cell that begins with a digit and `<` is a style followed by XML,
/// and one that begins with `#` is an error.
fn sheet(rows: &[&str], merged: &[&str]) -> String {
    let cell = |text: &str| match text.split_once('<') {
        Some((style, xml)) => format!(r#"<c s="{style}"><{xml}</c>"#),
        None if text.starts_with('#') => format!(r#"<c t="e"><v>{text}</v></c>"#),
        None => format!(r#"<c t="inlineStr"><is><t>{text}</t></is></c>"#),
    };
    let rows: String =
        rows.iter().map(|row| format!("<row>{}</row>", row.split('|').map(cell).collect::<String>())).collect();
    let merged: String = merged.iter().map(|range| format!(r#"<mergeCell ref="{range}"/>"#)).collect();
    format!("<worksheet><sheetData>{rows}</sheetData><mergeCells>{merged}</mergeCells></worksheet>")
}

/// A workbook whose formulas are yet to be calculated. A chart and a cover sheet come before the plan.
fn workbook(plan: String) -> Vec<u8> {
    let link = |id: &str, kind: &str, to: &str| {
        format!(r#"<Relationship Id="{id}" Type="x/relationships/{kind}" Target="{to}"/>"#)
    };
    let sheets = [("Chart", "chartsheet"), ("Cover", "worksheet"), ("Plan", "worksheet")];
    let listed = sheets.map(|(name, _)| format!(r#"<sheet name="{name}" r:id="{name}"/>"#)).concat();
    let links = sheets.map(|(name, kind)| link(name, kind, &format!("{name}.xml"))).concat();
    let formats = (200..).zip(FORMATS).map(|(id, code)| format!(r#"<numFmt numFmtId="{id}" formatCode="{code}"/>"#));
    let styles = (200..).take(FORMATS.len()).map(|id| format!(r#"<xf numFmtId="{id}"/>"#));
    let styles = format!(
        r#"<styleSheet><numFmts>{}</numFmts><fonts><font/><font><strike/></font></fonts>
        <cellXfs><xf/>{}<xf fontId="1"/></cellXfs></styleSheet>"#,
        formats.collect::<String>(),
        styles.collect::<String>()
    );
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in [
        ("_rels/.rels", format!("<Relationships>{}</Relationships>", link("w", "officeDocument", "xl/workbook.xml"))),
        ("xl/_rels/workbook.xml.rels", format!("<Relationships>{links}</Relationships>")),
        ("xl/workbook.xml", format!(r#"<workbook><sheets>{listed}</sheets><calcPr fullCalcOnLoad="1"/></workbook>"#)),
        ("xl/styles.xml", styles),
        ("xl/Chart.xml", "<chartsheet/>".to_owned()),
        ("xl/Cover.xml", sheet(&["Spring plan", "Campaign|Spring", "Owner|north"], &[])),
        ("xl/Plan.xml", plan),
    ] {
        archive.start_file(name, SimpleFileOptions::default()).expect("a part begins");
        archive.write_all(content.as_bytes()).expect("it is written");
    }
    archive.finish().expect("it ends").into_inner()
}

fn import(desk: &Desk, rows: &[&str], merged: &[&str], options: &str) -> (Option<i32>, String) {
    let path = desk.path("plan.xlsx");
    fs::write(&path, workbook(sheet(rows, merged))).expect("the folder can be written");
    desk.attempt(&format!("campaign import {path} --time-zone UTC{options}"))
}

fn settings(desk: &Desk, name: &str, fields: &[&str]) -> Value {
    let spec = &desk.json(&format!("campaign get {name}"))["campaign"]["spec"];
    fields.iter().map(|field| spec[field].clone()).collect()
}

#[test]
fn a_workbook_is_read_as_it_is_shown() {
    let desk = Desk::new();
    desk.run("cluster settings --set currency=SEK");
    let end = format!("4<v>{DAY}</v>");
    let cap = format!("1<f>1500/31</f><v>{}</v>", 1_500.0 / 31.0);
    let rows = [
        "Campaign|Owner|ISRC|Flight||Budget|Cost per stream|Daily&#10;cap|Territories|Min stream ms",
        "|||Start|End|||||",
        &format!("a|north|3<v>123</v>|2090-03-01|{end}|2<v>1500</v>|1<v>0.0035</v>|{cap}|SE|5<v>45</v>"),
        "||6<v>7</v>|||||||",
        "b||t3|||900|0.02||0<v>5</v>|",
        "|||||||0<f>F6/31</f><v>0</v>||",
        "* All amounts are net.",
        "Draft 2",
    ];
    let merged =
        "A1:A2 B1:B2 C1:C2 D1:E1 F1:F2 G1:G2 H1:H2 I1:I2 J1:J2 A3:A4 F3:F4 B3:B5 D3:D5 E3:E5 H3:H5 I3:I5 A8:F8";
    let (code, said) = import(&desk, &rows, &Vec::from_iter(merged.split(' ')), "");
    assert!(code == Some(0) && said.starts_with("2 created, 0 unchanged"), "{said}");
    let shared = ["owner", "end_ms", "daily_cap_micros", "markets"];
    for name in ["a", "b"] {
        assert_eq!(settings(&desk, name, &shared), json!(["north", DAY_MS, 48_390_000, ["SE"]]), "{name}");
    }
    let own = ["track_ids", "budget_micros", "price_micros", "min_stream_ms"];
    assert_eq!(settings(&desk, "a", &own), json!([["000123", "7"], 1_500_000_000, 3_500, 45_000]));
    for note in [
        "only \"Plan\" was read",
        "line 3: 48.3870967741936 was rounded to 48.39",
        "line 3: the 2 rows of a were read as one campaign",
        "line 4: \"7\" is struck through",
        "line 6: the row has only formulas",
        "line 7: the row has only a remark",
    ] {
        assert!(said.contains(note), "{note}: {said}");
    }
}

#[test]
fn a_refusal_of_a_workbook_names_its_cause() {
    let desk = Desk::new();
    desk.run("cluster settings --set currency=EUR");
    for (row, merged, expected) in [
        ("b|o|t|+2d||0.02", "E2:E3", "line 3, budget: the cell is merged over several campaigns"),
        ("b|o|t|+2d|5|", "E3:F3", "line 3, price: the cell is merged with the one to its left"),
        ("b|o|t|+2d|0<f>E2*2</f><v>0</v>|0.02", "", "line 3, budget: the file has no result for the formula =E2*2"),
        ("b|0<f>B2</f>|t|+2d|5|0.02", "", "line 3, owner: the file has no result for the formula =B2"),
        ("b|o|t|+2d|2<v>5</v>|0.02", "", "amounts are in SEK, but the cluster's currency is EUR"),
        ("b|o|4<v>46477</v>|+2d|5|0.02", "", "line 3, tracks: the cell holds a date or a time"),
        ("b|o|#SPILL!|+2d|5|0.02", "", "line 3, tracks: \"#SPILL!\" is a spreadsheet error"),
    ] {
        let (code, said) = import(&desk, &[HEADER, "a|o|t|+2d|5|0.02", row], &[merged], "");
        assert!(code == Some(2) && said.contains(expected), "{expected}: {said}");
    }
    let (code, said) = import(&desk, &[HEADER], &[], " --sheet chart");
    assert!(code == Some(2) && said.contains("the sheet \"Chart\" is a chart"), "{said}");
    let (code, said) = import(&desk, &[HEADER, "a|o|t1|+2d|5|0.02", "a|o|t2|+2d|6|0.02", "a||t3"], &[], "");
    assert!(
        code == Some(4) && said.contains("line 2, a: line 3 has the same name but differs in its budget"),
        "{said}"
    );
    assert_eq!(desk.json("campaign list")["campaigns"], json!([]));
}

#[test]
fn a_plain_date_is_in_the_zone_of_the_campaign() {
    const HOUR_MS: u64 = 3_600_000;
    let desk = Desk::new();
    let flight = "--owner o --track t --budget 5.00 --price 0.02 --start 2090-03-01 --end 2090-03-31";
    desk.run(&format!("campaign create east {flight} --time-zone Asia/Tokyo"));
    desk.run(&format!("campaign create west {flight} --time-zone America/Lima"));
    let tokyo_ms = DAY_MS - 9 * HOUR_MS;
    assert_eq!(settings(&desk, "east", &["start_ms", "end_ms"]), json!([tokyo_ms - 31 * 24 * HOUR_MS, tokyo_ms]));
    desk.run("campaign update east west --end 2090-04-01");
    let ends = ["east", "west"].map(|name| desk.setting(name, "end_ms"));
    assert_eq!(ends, [DAY_MS + 15 * HOUR_MS, DAY_MS + 29 * HOUR_MS]);
    desk.run("campaign update east --end 2090-03-31 --time-zone UTC");
    assert_eq!(desk.setting("east", "end_ms"), DAY_MS);
}

#[test]
fn every_edit_that_moves_a_running_campaign_into_the_future_needs_a_yes() {
    let desk = Desk::new();
    for (name, start) in [("a", "-1h"), ("b", "-1h"), ("c", "-1h"), ("later", "+1d")] {
        desk.run(&format!(
            "campaign create {name} --owner o --track t --start={start} --end +9d --budget 5.00 --price 0.02"
        ));
    }
    for (options, exit) in [(" --update --dry-run", 0), (" --update", 4), (" --update --yes", 0)] {
        let (code, said) = import(&desk, &["name|start", "a|+2d", "later|+2d"], &[], options);
        assert!(code == Some(exit) && said.contains("the start of 1 running campaign into the future (a)."), "{said}");
    }
    for line in ["campaign update b --start +3d", "campaign update c later --start +4d", "campaign end b c"] {
        let (code, said) = desk.attempt(line);
        assert!(code == Some(4) && said.contains("add --yes"), "{said}");
    }
    let warnings = |name: &str| desk.json(&format!("campaign update {name} --start +3d --yes"))["warnings"].to_string();
    assert!(warnings("b").contains("into the future") && !warnings("later").contains("into the future"));
    let said = desk.run("campaign update c later --start +4d --yes");
    assert_eq!(Vec::from_iter(said.lines().map(|line| line.contains("warning"))), [true, false, false], "{said}");
}
