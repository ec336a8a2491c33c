//! Files as people and programs save them are read as what they mean, or refused with the cause: traces, and files of
//! the command line with a real node. The tests in `src/ui/cli/` have the variants of campaigns, requests and events.

use std::{io::Cursor, path::Path};

use andante_testkit::cluster::{Cluster, Setup, until};
use andante_tools::trace::{Format, Reader, Row};
use serde_json::{Value, json};

/// Every variant of a table means this.
const TABLE: &str = "price_micros,pctr,click,hour\n3000,0.001091,0,14\n2000,0.0026,0,14\n1200,0.5,1,15\n";
/// Every variant of an auction log means this.
const LOG: &str = "0\t70\t0.002114\t14\n1\t6\t0.5\t14\n0\t300\t0.0001\t15\n";

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// A text in the encodings and with the line ends in which programs save it.
fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let windows = text.replace('\n', "\r\n");
    vec![
        ("as it is", text.into()),
        ("without the last line end", text.trim_end().into()),
        ("Windows", windows.clone().into()),
        ("old Mac", text.replace('\n', "\r").into()),
        ("byte-order mark", format!("\u{feff}{text}").into()),
        ("byte-order mark, Windows", format!("\u{feff}{windows}").into()),
        ("UTF-16, \"Unicode text\" of Excel", utf16(&format!("\u{feff}{windows}"), u16::to_le_bytes)),
        ("UTF-16, big end first", utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
        ("UTF-16 of iconv", utf16(&format!("\u{feff}{text}"), u16::to_le_bytes)),
        ("empty lines", format!("\n{}\n\n", text.replace('\n', "\n\n")).into()),
    ]
}

fn read(bytes: impl Into<Vec<u8>>, format: Format) -> Result<Vec<Row>, String> {
    let bytes: Vec<u8> = bytes.into();
    let input = Box::new(Cursor::new(bytes));
    let reader = Reader::new(Path::new("t"), input, format).map_err(|error| error.to_string())?;
    reader.collect::<Result<_, _>>().map_err(|error| error.to_string())
}

/// Each variant must give the same rows.
fn all_mean(plain: &str, format: Format, texts: Vec<(&'static str, String)>) {
    let expected = read(plain, format).expect("is right");
    assert_eq!(expected.len(), 3);
    let texts = texts.into_iter().map(|(variant, text)| (variant, text.into_bytes()));
    let variants: Vec<_> = saved(plain).into_iter().chain(texts).collect();
    assert!(variants.len() >= 25, "{}", variants.len());
    for (variant, bytes) in variants {
        assert_eq!(read(bytes, format).as_ref(), Ok(&expected), "{variant}");
    }
}

/// The table with a first column.
fn with_column(name: &str, cells: [&str; 3]) -> String {
    let cells = [name].into_iter().chain(cells);
    TABLE.lines().zip(cells).map(|(line, cell)| format!("{cell},{line}\n")).collect()
}

#[test]
fn a_table_is_the_same_however_it_is_saved() {
    let quoted: String = TABLE.lines().map(|line| format!("\"{}\"\n", line.replace(',', "\",\""))).collect();
    let long = "la ".repeat(10_000);
    let texts = vec![
        ("semicolons", TABLE.replace(',', ";")),
        ("semicolons and decimal commas", TABLE.replace(',', ";").replace('.', ",")),
        ("tabs", TABLE.replace(',', "\t")),
        ("tabs and decimal commas", TABLE.replace(',', "\t").replace('.', ",")),
        ("quotes", quoted.clone()),
        ("quotes and decimal commas", quoted.replace("0.", "0,")),
        ("capitals", TABLE.replace("price_micros,pctr", "PRICE_MICROS,pCTR")),
        ("names with spaces", TABLE.replace("price_micros", "Price micros")),
        ("camelCase", TABLE.replace("price_micros", "priceMicros")),
        ("spaces", TABLE.replace(',', " , ")),
        ("another order", "hour,click,pctr,price_micros\n14,0,0.001091,3000\n14,0,0.0026,2000\n15,1,0.5,1200\n".into()),
        ("titles with commas", with_column("title", ["\"1, 2, 3, 4\"", "\"a, b\"", "c"])),
        ("titles with quotes", with_column("title", ["\"\"\"Heroes\"\"\"", "\"12\"\" mix\"", "12\" mix"])),
        ("titles over two lines", with_column("title", ["\"a\nb\"", "\"\n\n\"", "c"])),
        ("long titles", with_column("title", [&long, &long, "c"])),
        ("row numbers of pandas", with_column("", ["0", "1", "2"])),
        ("seconds since 1970", with_column("index", ["1767225600", "1767225601", "1767225602"])),
        ("seconds since the start", with_column("index", ["0", "1", "2"])),
        ("empty rows of a spreadsheet", format!("{TABLE},,,\n,,,\n")),
        ("a separator at the end of rows", TABLE.replace('\n', ",\n")),
        ("the separator in the first line", format!("sep=;\n{}", TABLE.replace(',', ";"))),
        ("clicks as decimals", TABLE.replace(",0,", ",0.0,").replace(",1,", ",1.0,")),
        ("clicks as words", TABLE.replace(",0,", ",false,").replace(",1,", ",TRUE,")),
        ("prices as decimals", TABLE.replace("00,", "00.0,")),
        ("hours as decimals", TABLE.replace(",14\n", ",14.0\n")),
        ("exponents", TABLE.replace("0.001091", "1.091e-3").replace("0.0026", "2.6E-03")),
    ];
    all_mean(TABLE, Format::Csv, texts);
}

#[test]
fn a_table_that_may_mean_something_else_is_refused() {
    let header = "price_micros,pctr\n";
    let milliseconds = with_column("index", ["1767225600000", "1767225601000", "1767225602000"]);
    let cases: Vec<(Vec<u8>, &str)> = vec![
        (format!("{header}700,0,002114\n").into(), "t, line 2: expected 2 fields as in the header, got 3. If a value "),
        (format!("{header}700,0.1\n700\n").into(), "t, line 3: expected 2 fields as in the header, got 1"),
        (format!("{header}\"3,000\",0.1\n").into(), "t, line 2, column price_micros: \"3,000\" could mean 3 or 3000"),
        (format!("{header}0.003,0.1\n").into(), "t, line 2, column price_micros: 0.003 is not a whole number"),
        (format!("{header}3000,\"1,234\"\n").into(), "t, line 2, column pctr: \"1,234\" could mean 1.234 or 1234"),
        (format!("{header}3000,high\n").into(), "t, line 2, column pctr: \"high\" is not a number"),
        (format!("{header}3000,\n").into(), "t, line 2, column pctr: missing"),
        (format!("{header}3000,\"0.1\n2000,0.2\n").into(), "t, line 2: a quote is opened and never closed"),
        (milliseconds.into(), "t, line 2, column index: 1767225600000 looks like milliseconds"),
        (with_column("index", ["2", "1", "3"]).into(), "t, line 3, column index: 1 is below 3"),
        (with_column("title", ["a", "b \"c\", d", "e"]).into(), "t, line 3: expected 5 fields as in the header, got 6"),
        (TABLE.replace("pctr", "price_micros").into(), "t, line 1: the header names `price_micros` twice"),
        (
            TABLE.replace("pctr", "ctr").into(),
            "t, the header lacks the column `pctr`. Its columns are price_micros, ctr, click, hour",
        ),
        (LOG.into(), "t, line 1 is not a header: `0 70 0.002114 14`. For an iPinYou log, use --format"),
        (LOG.replace('\t', " ").into(), "t, line 1 is not a header: `0 70 0.002114 14`"),
        (b"title,price_micros,pctr\nCaf\xe9,1,1\n".to_vec(), "t, line 2: the text is not UTF-8"),
        (b"PK\x03\x04\x14\0\x06\0".to_vec(), "cannot read t: it is a workbook or an archive"),
    ];
    for (bytes, expected) in cases {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let error = read(bytes, Format::Csv).expect_err(&text);
        assert!(error.starts_with(expected), "{text}\n{error}\n{expected}");
    }
}

#[test]
fn an_auction_log_is_the_same_however_it_is_saved() {
    let texts = vec![
        ("spaces", LOG.replace('\t', " ")),
        ("aligned with spaces", LOG.replace('\t', "   ")),
        ("tabs and spaces", LOG.replace('\t', " \t ")),
        ("some tabs, some spaces", LOG.replace("\t14", " 14").replace("\t15", " 15")),
        ("indented", LOG.replace("\n", "  \n  ")),
        ("rows of tabs", format!("\t\t\t\n{LOG}\t\t\t\n")),
        ("a tab at the end of rows", LOG.replace('\n', "\t\n")),
        ("more fields", LOG.replace('\n', "\tuser\t7\n")),
        ("decimal commas", LOG.replace('.', ",")),
        ("exponents", LOG.replace("0.002114", "2.114e-3").replace("0.0001", "1e-4")),
        ("exponents of spreadsheets", LOG.replace("0.002114", "2.114E-03").replace("0.0001", "1E-04")),
        ("without the zero", LOG.replace("0.", ".")),
        ("clicks as decimals", LOG.replace("0\t70", "0.0\t70").replace("1\t6", "1.0\t6")),
        ("clicks as words", LOG.replace("0\t70", "False\t70").replace("1\t6", "true\t6")),
        ("prices as decimals", LOG.replace("70\t", "70.0\t").replace("300\t", "300.0\t")),
        ("hours as decimals", LOG.replace("\t14", "\t14.0").replace("\t15", "\t15.0")),
    ];
    all_mean(LOG, Format::Ipinyou, texts);
}

#[test]
fn an_auction_log_with_a_shifted_column_is_refused() {
    for (text, expected) in [
        (format!("{LOG}0\t50\t\t14\n"), "t, line 4, column pctr: missing"),
        (format!("{LOG}0\t\t0.1\t14\n"), "t, line 4, column price: missing"),
        (format!("{LOG}\t50\t0.1\t14\n"), "t, line 4, column click: missing"),
        (format!("{LOG}0 50  14\n"), "t, line 4: expected 4 fields as in the first row, got 3"),
        (format!("{LOG}0\t50\n"), "t, line 4: expected 4 fields as in the first row, got 2"),
        (format!("{LOG}0\t1,234\t0.1\t14\n"), "t, line 4, column price: \"1,234\" could mean 1.234 or 1234"),
        (format!("{LOG}2\t50\t0.1\t14\n"), "t, line 4, column click: `2` is neither 0 nor 1"),
        (format!("{LOG}0\t50\t0.1\t24\n"), "t, line 4, column hour: `24` is not a whole number from 0 to 23"),
    ] {
        let error = read(text.as_bytes(), Format::Ipinyou).expect_err(&text);
        assert!(error.starts_with(expected), "{text}\n{error}\n{expected}");
    }
    for text in [TABLE.to_owned(), TABLE.replace(',', "\t"), TABLE.replace(',', ";")] {
        let error = read(text.as_bytes(), Format::Ipinyou).expect_err(&text);
        assert!(error.ends_with("; if the file is a table with a header, use --format csv"), "{text}\n{error}");
    }
}

#[test]
fn files_of_other_programs_work_on_the_command_line() {
    let cluster = Cluster::start(Setup::new(env!("CARGO_BIN_EXE_andante"), 1, 2));
    let file = |name: &str, bytes: Vec<u8>| -> String {
        let path = cluster.dir().join(name);
        std::fs::write(&path, bytes).expect("writes");
        path.to_str().expect("is text").to_owned()
    };
    let answer = |args: &[&str]| -> Value {
        serde_json::from_slice(&cluster.command(0, &[args, &["--json"]].concat()).stdout).expect("JSON")
    };

    let campaign = "{\r\n\"name\": \"spring-ep\",\r\n\"owner\": \"Café\",\r\n\"trackIds\": \"a-1, b-2\",\r\n\
                    \"endMs\": \"+2h\",\r\n\"budgetMicros\": \"5000000\",\r\n\"priceMicros\": 2000.0\r\n}";
    let campaign = file("campaign.json", utf16(&format!("\u{feff}{campaign}"), u16::to_le_bytes));
    let created = answer(&["campaign", "create", "--file", &campaign]);
    assert_eq!(created["campaign"]["spec"]["track_ids"], json!(["a-1", "b-2"]));
    let shown = file("shown.json", cluster.command(0, &["campaign", "get", "spring-ep", "--json"]).stdout);
    assert_eq!(answer(&["campaign", "import", &shown])["unchanged"], 1);

    let request = json!({
        "listenerId": "anna",
        "market": "SE",
        "slots": "1",
        "candidates": [{"trackId": "a-1", "relevance": "0,9"}],
    });
    let request = file("request.json", request.to_string().into());
    let token = || {
        until("a placement", || {
            answer(&["score", "--file", &request])["placements"][0]["token"].as_str().map(str::to_owned)
        })
    };
    let events = file("events.csv", format!("Token;Kind;Stream ms\r\n{};stream;187000\r\n", token()).into());
    assert_eq!(answer(&["outcome", "--file", &events])["results"][0]["status"], "BILLED");
    assert_eq!(answer(&["score", "--file", &request, "--slots", "0"])["placements"], json!([]));

    let short = cluster.command(0, &["outcome", &token(), "--kind", "stream", "--stream-ms", "187"]);
    let note = String::from_utf8(short.stderr).expect("is text");
    assert!(
        note.contains(
            "187 milliseconds was too short to be billed. If you meant seconds, report it again with 187000 ms"
        ),
        "{note}"
    );
}
