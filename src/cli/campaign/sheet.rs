//! Campaigns as a table: a form that spreadsheets open, and whose cells they save as they were.
//!
//! An empty cell says nothing: the default in a new campaign, no change in one that exists. `all` stands for every
//! market or surface, `none` for no labels.

mod cell;
mod date;

use std::{collections::BTreeMap, io::Cursor};

use andante_files::{
    table::{Row, Table},
    value,
};
use clap::ValueEnum;

use crate::{
    json::{self, Given},
    look::money,
    typed,
    wording::FileNames,
};
use andante_api::v1::{BillableKind, Campaign, CampaignSpec, CampaignState};

/// Makes Excel read UTF-8.
pub(super) const MARK: char = '\u{feff}';

/// The columns of an export, in their order, each with the setting that it holds.
const SETTINGS: [(&str, &str); 19] = [
    ("name", "name"),
    ("owner", "owner"),
    ("tracks", "track_ids"),
    ("markets", "markets"),
    ("surfaces", "surfaces"),
    ("start", "start_ms"),
    ("end", "end_ms"),
    ("budget", "budget_micros"),
    ("price", "price_micros"),
    ("billable", "billable"),
    ("min_stream_ms", "min_stream_ms"),
    ("hold_ms", "hold_ms"),
    ("relevance_floor", "relevance_floor"),
    ("boost_cap", "boost_cap"),
    ("frequency_cap", "frequency_cap"),
    ("frequency_window_ms", "frequency_window_ms"),
    ("expected_billable_share", "expected_billable_share"),
    ("labels", "labels"),
    ("relative_floor", "relative_floor"),
];
/// Columns that an import does not take over.
const TOLD: [&str; 3] = ["state", "settled", "billed"];
/// They follow this many settings. Newer settings come after them, so that the released columns keep their positions.
const TOLD_AFTER: usize = 18;

/// What separates cells, and whole numbers from decimals: spreadsheets expect both as their country writes them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialect {
    pub(super) separator: char,
    pub(super) decimal: char,
}

/// What a column of a file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Column {
    /// A setting, by its name in the contract.
    Setting(&'static str),
    /// Money in micros, not as an amount.
    Micros(&'static str),
    /// A time, in UTC where its cell names no zone.
    Utc(&'static str),
    /// Decides whether an import takes the campaign.
    State,
    /// What only the cluster can know.
    Told,
    /// Spreadsheets save empty columns, too.
    Nameless,
}

impl Column {
    /// The column with this header, as [`Table`] tells it.
    fn of(header: &str) -> Option<Self> {
        // Tables made of JSON name the message, too.
        let name = header.strip_prefix("spec.").unwrap_or(header).replace('_', "");
        if let Some(time) = name.strip_suffix("(utc)").or_else(|| name.strip_suffix("utc"))
            && let Some(Self::Setting(field @ ("start_ms" | "end_ms"))) = Self::of(time)
        {
            return Some(Self::Utc(field));
        }
        Some(match name.as_str() {
            "" => Self::Nameless,
            "name" | "campaign" | "campaignname" => Self::Setting("name"),
            "owner" => Self::Setting("owner"),
            "tracks" | "track" | "trackids" | "trackid" | "trackuris" | "trackuri" => Self::Setting("track_ids"),
            "markets" | "market" | "countries" | "country" => Self::Setting("markets"),
            "surfaces" | "surface" => Self::Setting("surfaces"),
            "start" | "startms" | "starttime" | "startdate" => Self::Setting("start_ms"),
            "end" | "endms" | "endtime" | "enddate" => Self::Setting("end_ms"),
            "budget" => Self::Setting("budget_micros"),
            "budgetmicros" => Self::Micros("budget_micros"),
            "price" => Self::Setting("price_micros"),
            "pricemicros" => Self::Micros("price_micros"),
            "labels" | "label" => Self::Setting("labels"),
            "state" => Self::State,
            "settled" | "billed" | "etag" | "incarnation" | "createdms" | "updatedms" | "deletedms" | "explanation"
            | "phase" => Self::Told,
            name if name.starts_with("ledger.") => Self::Told,
            name => {
                let is_same = |field: &str| field.replace('_', "") == name;
                Self::Setting(SETTINGS.iter().find(|(_, field)| is_same(field))?.1)
            }
        })
    }

    fn setting(self) -> Option<&'static str> {
        match self {
            Self::Setting(field) | Self::Micros(field) | Self::Utc(field) => Some(field),
            Self::State | Self::Told | Self::Nameless => None,
        }
    }

    /// Takes a cell into the settings.
    fn take(self, cell: &str, spec: &mut CampaignSpec) -> Result<(), String> {
        match self {
            Self::Setting("name") => spec.name = value::clean(cell),
            Self::Setting("owner") => spec.owner = value::clean(cell),
            Self::Setting("track_ids") => spec.track_ids = entries(cell)?,
            Self::Setting("markets") => spec.markets = entries(cell)?,
            Self::Setting("surfaces") => spec.surfaces = entries(cell)?,
            Self::Setting("start_ms") => spec.start_ms = date::read(cell, false, false)?,
            Self::Setting("end_ms") => spec.end_ms = date::read(cell, false, true)?,
            Self::Utc("start_ms") => spec.start_ms = date::read(cell, true, false)?,
            Self::Utc(_) => spec.end_ms = date::read(cell, true, true)?,
            Self::Setting("budget_micros") => spec.budget_micros = typed::money(cell)?,
            Self::Setting("price_micros") => spec.price_micros = typed::money(cell)?,
            Self::Micros("budget_micros") => spec.budget_micros = value::micros(cell)?,
            Self::Micros(_) => spec.price_micros = value::micros(cell)?,
            Self::Setting("billable") => {
                let wrong = |_| format!("{cell:?} is not STREAM or IMPRESSION");
                spec.billable = named::<BillableKind>(cell, "billable_kind_").map_err(wrong)?.into();
            }
            Self::Setting("min_stream_ms") => spec.min_stream_ms = typed::milliseconds(cell)?,
            Self::Setting("hold_ms") => spec.hold_ms = typed::milliseconds(cell)?,
            Self::Setting("relevance_floor") => spec.relevance_floor = value::decimal(cell)?,
            Self::Setting("relative_floor") => spec.relative_floor = value::decimal(cell)?,
            Self::Setting("boost_cap") => spec.boost_cap = value::decimal(cell)?,
            Self::Setting("frequency_cap") => spec.frequency_cap = typed::count(cell)?,
            Self::Setting("frequency_window_ms") => spec.frequency_window_ms = typed::milliseconds(cell)?,
            Self::Setting("expected_billable_share") => spec.expected_billable_share = value::decimal(cell)?,
            Self::Setting(_) => spec.labels = labels(cell)?,
            Self::Nameless => return Err("this column has no name in the first row".to_owned()),
            Self::State | Self::Told => {}
        }
        Ok(())
    }
}

/// The campaigns of a table, and what it calls their settings. An error names the line and the column.
pub(super) fn campaigns(text: String) -> Result<(impl Iterator<Item = Result<Given, String>>, FileNames), String> {
    let table = Table::new(Box::new(Cursor::new(text))).map_err(|error| error.to_string())?;
    let columns = columns(table.header())?;
    let names: Vec<String> = table.header().iter().zip(1..).map(|(name, at)| shown(name, at)).collect();
    let file_names = SETTINGS.map(|(usual, field)| {
        let present = columns.iter().position(|column| column.setting() == Some(field));
        (field.to_owned(), present.map_or(usual, |at| &names[at]).to_owned())
    });
    let campaign = move |row: Row| -> Result<Given, String> {
        let mut given =
            Given { spec: CampaignSpec::default(), fields: Vec::new(), line: row.line, state: None, is_cut: false };
        for ((column, name), cell) in columns.iter().zip(&names).zip(&row.fields).filter(|(_, cell)| !cell.is_empty()) {
            let wrong = |why: String| format!("line {}, {name}: {why}", row.line);
            let cell = cell::read(cell).map_err(wrong)?;
            if *column == Column::State {
                let unknown = |_| wrong(format!("{cell:?} is not a state. Write ACTIVE, PAUSED, ENDED or DELETING"));
                given.state = Some(named::<CampaignState>(cell, "campaign_state_").map_err(unknown)?);
            }
            column.take(cell, &mut given.spec).map_err(wrong)?;
            given.fields.extend(column.setting().map(str::to_owned));
        }
        if given.spec.name.is_empty() {
            return Err(format!("line {}, name: the value is missing. Every row needs a name", row.line));
        }
        given.fields.sort();
        Ok(given)
    };
    Ok((table.map(move |row| row.map_err(|error| error.to_string()).and_then(&campaign)), file_names.into()))
}

/// The names in a table; what else it holds is not looked at.
pub(super) fn names(text: String) -> Result<Vec<String>, String> {
    let table = Table::new(Box::new(Cursor::new(text))).map_err(|error| error.to_string())?;
    let is_name = |header: &String| Column::of(header) == Some(Column::Setting("name"));
    let missing = "the table has no column \"name\". Add one, or write one name per line";
    let at = table.header().iter().position(is_name).ok_or(missing)?;
    let names = table.map(|row| row.map(|mut row| row.fields.swap_remove(at)).map_err(|error| error.to_string()));
    names.filter(|name| !name.as_ref().is_ok_and(String::is_empty)).collect()
}

/// Whether a line is the header of a table with names alone.
pub(super) fn is_header_of_names(line: &str) -> bool {
    Column::of(&line.trim().to_lowercase().replace([' ', '-'], "_")) == Some(Column::Setting("name"))
}

/// A column for people.
fn shown(name: &str, at: usize) -> String {
    if name.is_empty() { format!("column {at}") } else { name.to_owned() }
}

fn columns(header: &[String]) -> Result<Vec<Column>, String> {
    let unknown: Vec<String> =
        header.iter().filter(|name| Column::of(name).is_none()).map(|name| format!("{name:?}")).collect();
    if !unknown.is_empty() {
        let known: Vec<&str> = SETTINGS.iter().map(|(column, _)| *column).chain(TOLD).collect();
        let (columns, are) = if unknown.len() == 1 { ("column", "is") } else { ("columns", "are") };
        return Err(format!(
            "the {columns} {} {are} unknown. The first row may contain these columns: {}",
            unknown.join(", "),
            known.join(", ")
        ));
    }
    let mut columns: Vec<Column> = Vec::with_capacity(header.len());
    for (name, column) in header.iter().filter_map(|name| Some((name, Column::of(name)?))) {
        let same = |other: &Column| column.setting().is_some() && other.setting() == column.setting();
        if let Some(first) = columns.iter().position(same) {
            return Err(format!("the columns {:?} and {name:?} set the same thing. Remove one of them", header[first]));
        }
        columns.push(column);
    }
    if !columns.contains(&Column::Setting("name")) {
        return Err("the first row has no column \"name\", but each campaign needs a name".to_owned());
    }
    Ok(columns)
}

/// The first row of an export.
pub(super) fn header(dialect: Dialect) -> String {
    with_told(SETTINGS.iter().map(|(column, _)| (*column).to_owned()), TOLD.map(str::to_owned), dialect)
}

fn with_told(settings: impl Iterator<Item = String>, told: [String; TOLD.len()], dialect: Dialect) -> String {
    let mut cells: Vec<String> = settings.collect();
    cells.splice(TOLD_AFTER..TOLD_AFTER, told);
    line(cells.into_iter(), dialect)
}

/// The row of a campaign.
pub(super) fn row(campaign: &Campaign, dialect: Dialect) -> String {
    let (spec, ledger) = (campaign.spec.clone().unwrap_or_default(), campaign.ledger.unwrap_or_default());
    let decimal = |number: String| number.replace('.', &dialect.decimal.to_string());
    let settings = SETTINGS.iter().map(|(_, field)| match *field {
        "name" => cell::write(&spec.name),
        "owner" => cell::write(&spec.owner),
        "track_ids" => cell::write(&joined(&spec.track_ids)),
        "markets" if spec.markets.is_empty() => "all".to_owned(),
        "markets" => cell::write(&joined(&spec.markets)),
        "surfaces" if spec.surfaces.is_empty() => "all".to_owned(),
        "surfaces" => cell::write(&joined(&spec.surfaces)),
        "start_ms" => date::write(spec.start_ms),
        "end_ms" => date::write(spec.end_ms),
        "budget_micros" => decimal(money(spec.budget_micros)),
        "price_micros" => decimal(money(spec.price_micros)),
        "billable" => json::name(spec.billable()),
        "min_stream_ms" => spec.min_stream_ms.to_string(),
        "hold_ms" => spec.hold_ms.to_string(),
        "relevance_floor" => decimal(fraction(spec.relevance_floor)),
        "relative_floor" => decimal(fraction(spec.relative_floor)),
        "boost_cap" => decimal(fraction(spec.boost_cap)),
        "frequency_cap" => spec.frequency_cap.to_string(),
        "frequency_window_ms" => spec.frequency_window_ms.to_string(),
        "expected_billable_share" => decimal(fraction(spec.expected_billable_share)),
        _ => cell::write(&joined_labels(&spec.labels)),
    });
    let told = [json::name(campaign.state()), decimal(money(ledger.settled_micros)), ledger.billed.to_string()];
    with_told(settings, told, dialect)
}

/// A number that is read back: `1,125` could be a thousand, `1,1250` can't.
fn fraction(number: f64) -> String {
    let text = number.to_string();
    let is_doubtful = !text.starts_with('0') && text.split_once('.').is_some_and(|(_, decimals)| decimals.len() == 3);
    if is_doubtful { text + "0" } else { text }
}

fn line(cells: impl Iterator<Item = String>, Dialect { separator, .. }: Dialect) -> String {
    let quoted = |cell: String| match cell.contains([separator, '"', '\n', '\r']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell,
    };
    cells.map(quoted).collect::<Vec<_>>().join(&separator.to_string())
}

/// A list in a cell. No spreadsheet takes text with semicolons for a number; entries that hold separators need JSON.
fn joined(entries: &[String]) -> String {
    if entries.iter().any(|entry| entry.contains([',', ';']) || entry.starts_with('[')) {
        return serde_json::Value::from(entries).to_string();
    }
    entries.join("; ")
}

fn entries(cell: &str) -> Result<Vec<String>, String> {
    let entries = if cell.starts_with('[') {
        serde_json::from_str(cell)
            .map_err(|_| format!("{cell} is not a list. Separate the entries with semicolons, like a; b"))?
    } else {
        value::list(cell)
    };
    let mut once = Vec::with_capacity(entries.len());
    for entry in entries {
        if !once.contains(&entry) {
            once.push(entry);
        }
    }
    Ok(once)
}

fn joined_labels(labels: &BTreeMap<String, String>) -> String {
    if labels.is_empty() {
        return "none".to_owned();
    }
    let separates = |text: &String| text.contains([',', ';']) || text.starts_with(['{', '[']);
    if labels.iter().any(|(key, value)| separates(key) || separates(value)) {
        return serde_json::json!(labels).to_string();
    }
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join("; ")
}

fn labels(cell: &str) -> Result<BTreeMap<String, String>, String> {
    if cell.eq_ignore_ascii_case("none") {
        return Ok(BTreeMap::new());
    }
    if cell.starts_with('{') {
        let wrong = |_| format!("{cell} is not a list of labels. Write labels like genre=folk; lang=sv");
        return serde_json::from_str(cell).map_err(wrong);
    }
    typed::pairs(&entries(cell)?)
}

/// A value of an enum by its name, with or without what the contract has before it, in any case.
fn named<E: ValueEnum>(cell: &str, prefix: &str) -> Result<E, String> {
    let name = cell.to_lowercase();
    E::from_str(name.strip_prefix(prefix).unwrap_or(&name), true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_api::v1::{self, Ledger};

    const COMMAS: Dialect = Dialect { separator: ',', decimal: '.' };
    const SEMICOLONS: Dialect = Dialect { separator: ';', decimal: ',' };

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
            frequency_cap: 3,
            frequency_window_ms: 86_400_000,
            expected_billable_share: 0.6,
        };
        let ledger = Ledger { settled_micros: 1_500_000, billed: 750, ..Default::default() };
        let state = CampaignState::Paused.into();
        Campaign { spec: Some(spec), ledger: Some(ledger), state, ..Default::default() }
    }

    fn read(text: String) -> Result<Vec<Given>, String> {
        json::all(campaigns(text)?.0)
    }

    fn read_one(text: &str) -> Given {
        let mut campaigns = read(text.to_owned()).unwrap_or_else(|why| panic!("{why}\n{text}"));
        assert_eq!(campaigns.len(), 1, "{text}");
        campaigns.remove(0)
    }

    #[test]
    fn every_setting_of_the_contract_has_a_column() {
        use prost::Message as _;
        let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("decodes");
        let mut messages = files.file.iter().flat_map(|file| &file.message_type);
        let spec = messages.find(|message| message.name() == "CampaignSpec").expect("it is in the contract");
        for field in &spec.field {
            assert!(SETTINGS.iter().any(|(_, setting)| *setting == field.name()), "{} has no column", field.name());
        }
        assert_eq!(spec.field.len(), SETTINGS.len());
    }

    #[test]
    fn an_export_is_read_as_it_was() {
        for dialect in [COMMAS, SEMICOLONS] {
            let text = format!("{}\n{}\n", header(dialect), row(&campaign(), dialect));
            let given = read_one(&text);
            assert_eq!(Some(given.spec), campaign().spec, "{text}");
            assert_eq!((given.fields.len(), given.line), (SETTINGS.len(), 2));
            assert_eq!(given.state, Some(CampaignState::Paused));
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
        let columns = "name,owner,tracks,markets,surfaces,start,end,budget,price,billable,";
        assert!(header(COMMAS).starts_with(columns));
        assert!(header(COMMAS).ends_with(",labels,state,settled,billed,relative_floor"));
        let expected = "'2026-01,\"'=Label, \"\"Inc\"\"\",007; nl-02; spotify:track:x,NO; SE,radio,\
                        2026-01-05 08:00 UTC,2026-02-04 08:00:00.123 UTC,1234567.89,0.002,IMPRESSION,\
                        30000,2700000,0.25,1.5,3,86400000,0.6,\
                        genre=folk; lang=sv,PAUSED,1.50,750,0.75";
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
            ("name,cpm\nc,5\n", "the column \"cpm\" is unknown. The first row may contain these columns: name, owner,"),
            ("name,daily budget\nc,5\n", "\"daily_budget\" is unknown"),
            ("name,cpm,notes\nc,5,\n", "the columns \"cpm\", \"notes\" are unknown. The first row may contain"),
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
            ("name,\nc,5\n", "line 2, column 2: this column has no name in the first row"),
        ] {
            let error = read(text.to_owned()).map(|_| ()).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn mistakes_of_several_rows_are_named_at_once() {
        let error = read("name,budget\na,much\nb,5.00\nc,more\n".to_owned()).map(|_| ()).expect_err("two are wrong");
        let lines: Vec<&str> = error.lines().map(|line| &line.trim_start()[..6]).collect();
        assert_eq!(lines, ["line 2", "line 4"], "{error}");
    }

    #[test]
    fn names_are_found_in_any_table() {
        let table = "Remark;Campaign\r\nlate;a\r\n;b\r\n";
        assert_eq!(names(table.to_owned()), Ok(vec!["a".to_owned(), "b".to_owned()]));
        assert!(names("a,b\nc,d\n".to_owned()).is_err());
        assert!(is_header_of_names("Campaign name") && !is_header_of_names("spring-ep"));
    }
}
