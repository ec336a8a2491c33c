//! Reads the campaigns of a table, as exports have them and as people plan them.
//!
//! Everything that is skipped or interpreted goes into the [`Findings`]. A value that could mean two things is refused,
//! unless other cells of its column show which one the writer means.

use std::{cell::OnceCell, collections::BTreeMap, io::Cursor, sync::Arc};

use andante_api::{
    settings::{Kind, Presence, SETTINGS, Setting},
    v1::{BaseVersion, BillableKind, CampaignSpec, CampaignState},
};
use andante_campaign::{
    limits::{DISPLAY_NAME_BYTES_MAX, NAME_BYTES_MAX, TRACKS_MAX},
    spec::is_name,
    token::campaign_key,
};
use andante_files::{
    sheet::{Sheet, Trait, Traits},
    table::{Row, Table, blank_title, column_name},
};
use andante_formats::value;
use clap::ValueEnum;

use super::{
    Findings, Reading, amount, cell,
    column::{Column, TITLE_NAMES, columns, is_among},
    date,
    filler::{DASHES, Filler, is_total},
    list, shown,
    tracks::{Joiner, take_isrcs},
};
use crate::{json::Given, look::money, time, typed};

/// A text that several readers share.
#[derive(Clone)]
struct Shared(Arc<String>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl Shared {
    fn table(&self) -> Result<Table, String> {
        Table::new(Box::new(Cursor::new(self.clone()))).map_err(|error| error.to_string())
    }
}

/// The notation that the unambiguous cells of a table agree on.
struct Notation {
    /// The decimal mark of each column.
    decimal_marks: Vec<Option<char>>,
    /// Whether the dates have the day before the month.
    is_day_first: Option<bool>,
}

struct Reader<'a> {
    text: Shared,
    traits: Arc<Traits>,
    /// The line and the name of the last row that was a campaign.
    previous: Option<(u64, String)>,
    reading: &'a Reading,
    /// The time from which `now` and offsets such as `+30d` count.
    now_ms: u64,
    columns: Vec<Column>,
    /// The names of the columns, for messages.
    names: Vec<String>,
    /// Finding it takes a second pass over the table, so that happens only for an ambiguous cell.
    notation: OnceCell<Notation>,
    findings: &'a mut Findings,
}

/// The campaigns of a table. An error names the line and the column.
pub(crate) fn campaigns<'a>(
    Sheet { text, traits, .. }: Sheet,
    reading: &'a Reading,
    now_ms: u64,
    findings: &'a mut Findings,
) -> Result<impl Iterator<Item = Result<Given, String>> + 'a, String> {
    let text = Shared(Arc::new(without_title(text, reading, findings)));
    let table = text.table()?;
    let columns = columns(table.header(), reading)?;
    let shown = |(name, at): (&String, usize)| if name.is_empty() { format!("column {at}") } else { name.clone() };
    let names: Vec<String> = table.header().iter().zip(1..).map(shown).collect();
    findings.file_names = Vec::from_iter(SETTINGS.iter().map(|setting| {
        let present = columns.iter().position(|column| column.holds(setting.field));
        (setting.field.to_owned(), present.map_or(setting.columns[0], |at| &names[at]).to_owned())
    }));
    let skipped: Vec<&String> =
        names.iter().zip(&columns).filter(|(_, c)| **c == Column::Skipped).map(|(name, _)| name).collect();
    if !skipped.is_empty() {
        findings.note("columns", 0, || format!("the columns {skipped:?} were left out"));
    }
    let mut joiner = match columns.iter().any(|column| column.holds("track_ids")) {
        true => Joiner::new(
            text.table()?
                .flatten()
                .filter(|row| !is_total(row, &columns))
                .filter_map(|row| Some((name(&row, &columns, &traits).ok()??, row.line))),
        ),
        false => Joiner::default(),
    };
    let traits = Arc::new(traits);
    let notation = OnceCell::new();
    let mut reader = Reader { text, traits, previous: None, reading, now_ms, columns, names, notation, findings };
    for (at, name) in table.header().iter().enumerate() {
        let of_mapped = || amount::of_unit(name).filter(|_| reader.columns[at].is_amount());
        let sign = reading.column(name).and_then(|(_, sign)| sign.or_else(of_mapped));
        sign.map(|sign| reader.expect_currency(sign)).transpose()?;
    }
    Ok(table.map(Some).chain([None]).flat_map(move |row| {
        let rest = if row.is_none() { joiner.rest(reader.findings) } else { Vec::new() };
        let given =
            row.and_then(|row| row.map_err(|error| error.to_string()).and_then(|row| reader.row(&row)).transpose());
        let (complete, error) = match given.map(|given| joiner.add(given?, reader.findings)).transpose() {
            Ok(complete) => (complete, None),
            Err(why) => (None, Some(Err(why))),
        };
        complete.into_iter().flatten().chain(rest).map(Ok).chain(error)
    }))
}

/// Reads one setting like a cell that has no neighbours. Dates are in the time zone of `spec`. Returns the sign or code
/// of the currency, if the text has one.
pub fn read_setting(
    setting: &'static Setting,
    text: &str,
    now_ms: u64,
    spec: &mut CampaignSpec,
) -> Result<Option<String>, String> {
    let mut findings = Findings::default();
    let mut reader = Reader {
        text: Shared(Arc::default()),
        traits: Arc::default(),
        previous: None,
        reading: &Reading { is_form: true, ..Reading::default() },
        now_ms,
        columns: vec![Column::Setting(setting)],
        names: vec![setting.field.to_owned()],
        notation: OnceCell::from(Notation { decimal_marks: vec![None], is_day_first: None }),
        findings: &mut findings,
    };
    reader.setting(0, 0, setting, text, spec).map(|()| findings.currency)
}

/// Reads the start or the end of a flight like a cell that has no neighbours. `zone` applies if the text names none, or
/// says how to give one.
pub fn read_time(text: &str, zone: Result<&str, &str>, is_end: bool, now_ms: u64) -> Result<u64, String> {
    date::read(text.trim(), zone, is_end, now_ms, || None).map(|read| read.at_ms)
}

/// The names in a table; what else it holds is not looked at.
pub fn names(Sheet { text, traits, .. }: Sheet) -> Result<Vec<String>, String> {
    let table = Shared(Arc::new(without_title(text, &Reading::default(), &mut Findings::default()))).table()?;
    let columns: Vec<Column> = table.header().iter().map(|name| Column::of(name).unwrap_or(Column::Skipped)).collect();
    if !columns.iter().any(|column| column.holds("name")) {
        return Err("the table has no column \"name\". Add one, or write one name per line".into());
    }
    let rows: Vec<Row> = table.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    let named = rows.iter().filter(|row| !is_total(row, &columns));
    named
        .filter_map(|row| name(row, &columns, &traits).map_err(|why| format!("line {}: {why}", row.line)).transpose())
        .collect()
}

/// The name of a row's campaign, if the row has one.
fn name(row: &Row, columns: &[Column], traits: &Traits) -> Result<Option<String>, String> {
    let at = columns.iter().position(|column| column.holds("name")).filter(|at| !row.fields[*at].is_empty());
    let Some(at) = at else { return Ok(None) };
    let text = shown::text(&row.fields[at], traits.of(row.line, at), columns[at], row.line, &mut Findings::default())?;
    Ok(Some(id_of(&cell::read(&text)?)))
}

/// Whether a line is the header of a table with names alone.
pub(crate) fn is_header_of_names(line: &str) -> bool {
    Column::of(&column_name(line)).is_some_and(|column| column.holds("name"))
}

/// Empties the lines above the header, which is the line with the most known columns. The line numbers stay the same.
fn without_title(mut text: String, reading: &Reading, findings: &mut Findings) -> String {
    let known = |header: &[String]| {
        let count = header.iter().filter_map(|name| reading.column(name)?.0.setting()).count();
        if count > 1 { count } else { 0 }
    };
    // A summary above the table may have settings too, but it has no column of names.
    let has_names = |name: &String| reading.column(name).is_some_and(|(column, _)| column.holds("name"));
    let known_with_names = |header: &[String]| if header.iter().any(has_names) { known(header) } else { 0 };
    if let Some(note) = blank_title(&mut text, known_with_names).or_else(|| blank_title(&mut text, known)).flatten() {
        findings.note("title", 0, || note);
    }
    text
}

/// The name of a campaign that a table calls by this name or title. A hash keeps titles apart that a name cannot spell.
pub fn id_of(title: &str) -> String {
    if is_name(title) {
        return title.to_owned();
    }
    let (mut slug, is_lossy) = value::slug(title);
    if is_lossy || !is_name(&slug) {
        let hash = format!("{:08x}", campaign_key(&title.to_lowercase()) >> 32);
        slug.truncate(NAME_BYTES_MAX - hash.len() - 1);
        slug = format!("{}-{hash}", if slug.is_empty() { "campaign" } else { slug.trim_end_matches('-') });
    }
    slug
}

impl Reader<'_> {
    /// The campaign of a row, or `None` for a row that is skipped.
    fn row(&mut self, row: &Row) -> Result<Option<Given>, String> {
        let traits = Arc::clone(&self.traits);
        let is_set_apart = self.previous.as_ref().is_some_and(|(line, _)| line + 1 < row.line);
        if let Some(filler) = Filler::of(row, &self.columns, &self.names, &traits, is_set_apart) {
            filler.note().into_iter().for_each(|note| self.findings.note(note, row.line, || note.into()));
            return Ok(None);
        }
        let mut given = Given { line: row.line, ..Given::default() };
        given.spec.time_zone = self.reading.time_zone.clone().unwrap_or_default();
        // The time zone comes first, because the dates depend on it.
        let mut order: Vec<usize> = (0..self.columns.len())
            .filter(|at| !matches!(self.columns[*at], Column::Skipped | Column::Isrcs))
            .collect();
        order.sort_by_key(|at| !self.columns[*at].holds("time_zone"));
        for at in order {
            let placed = |why: String, names: &[String]| format!("line {}, {}: {why}", row.line, names[at]);
            let text = shown::text(&row.fields[at], traits.of(row.line, at), self.columns[at], row.line, self.findings)
                .map_err(|why| placed(why, &self.names))?;
            if text.is_empty() {
                continue;
            }
            if DASHES.contains(&row.fields[at].to_lowercase().as_str()) {
                self.findings.note("dash", row.line, || format!("{:?} was read as an empty cell", row.fields[at]));
                continue;
            }
            let cell = if self.columns[at].is_amount() && cell::is_exact(&text) {
                Ok(text.clone())
            } else {
                cell::read(&text)
            };
            cell.and_then(|cell| self.take(at, &cell, &mut given)).map_err(|why| placed(why, &self.names))?;
            given.fields.extend(self.columns[at].setting().map(|setting| setting.field.to_owned()));
        }
        if let Some(at) = self.columns.iter().position(|column| *column == Column::Isrcs) {
            take_isrcs(&row.fields[at], &mut given, self.findings)
                .map_err(|why| format!("line {}, {}: {why}", row.line, self.names[at]))?;
        }
        let is_title = |at: usize| self.columns[at] == Column::Skipped && is_among(TITLE_NAMES, &self.names[at]);
        given.lacks_track = given.spec.track_ids.is_empty()
            && (0..self.columns.len()).any(|at| is_title(at) && !row.fields[at].is_empty());
        let title = std::mem::take(&mut given.spec.name);
        match title.len() {
            0 => {
                let advice = match given.fields == ["track_ids"] {
                    true => "To add a track to a campaign, repeat its name or merge the cells of the name",
                    false => "Every row needs a name",
                };
                return Err(format!("line {}, name: the value is missing. {advice}", row.line));
            }
            1..=DISPLAY_NAME_BYTES_MAX => given.spec.name = id_of(&title),
            _ => return Err(format!("line {}, name: must be at most {DISPLAY_NAME_BYTES_MAX} bytes long", row.line)),
        }
        if given.spec.name != title {
            self.findings.note("title as name", row.line, || format!("{title:?} has the name {}", given.spec.name));
            if given.spec.display_name.is_empty() {
                given.spec.display_name = title;
                given.fields.push("display_name".into());
            }
        }
        given.fields.sort();
        let previous = self.previous.replace((row.line, given.spec.name.clone()));
        match previous.filter(|(_, name)| *name != given.spec.name).and(self.merged_budget(row)) {
            Some(at) => Err(format!(
                "line {}, {}: the cell is merged over several campaigns, but campaigns cannot share a budget or a goal. \
                 Unmerge it and give each campaign its own",
                row.line, self.names[at]
            )),
            None => Ok(Some(given)),
        }
    }

    /// The position of a budget or a goal that is merged with the row above.
    fn merged_budget(&self, row: &Row) -> Option<usize> {
        (0..self.columns.len()).find(|at| {
            (self.columns[*at].holds("budget_micros") || self.columns[*at].holds("goal_plays"))
                && row.fields[*at].contains(|c: char| c.is_ascii_digit())
                && self.traits.has(row.line, *at, &Trait::MergedUp)
        })
    }

    /// Takes the cell of the column at this position into a campaign.
    fn take(&mut self, at: usize, cell: &str, given: &mut Given) -> Result<(), String> {
        match self.columns[at] {
            Column::Setting(setting) | Column::Micros(setting) | Column::Utc(setting) | Column::Days(setting) => {
                self.setting(given.line, at, setting, cell, &mut given.spec)?;
            }
            Column::State => {
                let unknown = |_| format!("{cell:?} is not a state. Write ACTIVE, PAUSED, ENDED or DELETING");
                given.state = Some(named::<CampaignState>(cell, "campaign_state_").map_err(unknown)?);
            }
            // These cells are not settings, and a spreadsheet may have reformatted them. The larger reading is the
            // safer one.
            Column::Settled => {
                let (number, _) = amount::split(cell);
                given.settled_micros =
                    value::money(number).or_else(|_| value::money(&number.replace([',', '.'], ""))).unwrap_or(0);
            }
            Column::SettledMicros => given.settled_micros = value::whole(cell).unwrap_or(0),
            Column::Billed => {
                given.billed = value::whole(cell).or_else(|_| value::whole(&cell.replace([',', '.'], ""))).unwrap_or(0)
            }
            Column::Version => given.base = Some(version(cell)?),
            Column::Nameless => return Err("this column has no name in the header".to_owned()),
            Column::Isrcs | Column::Told | Column::Skipped => {}
        }
        Ok(())
    }

    /// Reads a cell by the kind of its setting and the unit of its column.
    fn setting(
        &mut self,
        line: u64,
        at: usize,
        setting: &Setting,
        cell: &str,
        spec: &mut CampaignSpec,
    ) -> Result<(), String> {
        let zone = if matches!(self.columns[at], Column::Utc(_)) { "UTC" } else { &spec.time_zone };
        let is_removed = setting.presence == Presence::Optional && cell.eq_ignore_ascii_case("none");
        match (setting.kind, self.columns[at]) {
            (Kind::Text(field), _) => *field.of_mut(spec) = value::clean(cell),
            (Kind::TimeZone(field), _) => *field.of_mut(spec) = typed::time_zone(cell)?,
            (Kind::Tracks(field), _) => *field.of_mut(spec) = self.tracks(line, cell)?,
            (Kind::Targets(field), _) => *field.of_mut(spec) = self.targets(line, cell)?,
            (Kind::Labels(field), _) => *field.of_mut(spec) = self.labels(line, at, cell)?,
            (Kind::Start(field), _) => *field.of_mut(spec) = self.time(line, cell, zone, false)?,
            (Kind::End(field), _) => *field.of_mut(spec) = self.time(line, cell, zone, true)?,
            (Kind::Money(field), Column::Micros(_)) => *field.of_mut(spec) = value::micros(cell)?,
            (Kind::Money(field), _) => *field.of_mut(spec) = if is_removed { 0 } else { self.money(line, at, cell)? },
            (Kind::Plays(field), _) => *field.of_mut(spec) = value::whole(&self.unambiguous(line, at, cell))?,
            (Kind::Count(field), _) => *field.of_mut(spec) = Some(typed::count_or_none(cell)?),
            (Kind::Duration(field), _) => *field.of_mut(spec) = typed::milliseconds(cell)?,
            (Kind::Window(field), column) => {
                let days = value::whole(cell).ok().filter(|_| matches!(column, Column::Days(_)));
                *field.of_mut(spec) = Some(typed::late_window(&days.map_or(cell.into(), |days| format!("{days}d")))?);
            }
            (Kind::Number(field), _) => *field.of_mut(spec) = value::decimal(cell)?,
            (Kind::Billable(field), _) => {
                let wrong = |_| format!("{cell:?} is not STREAM or IMPRESSION");
                *field.of_mut(spec) = named::<BillableKind>(cell, "billable_kind_").map_err(wrong)?.into();
            }
        }
        Ok(())
    }

    fn tracks(&mut self, line: u64, cell: &str) -> Result<Vec<String>, String> {
        let (tracks, was_split) = list::tracks(cell)?;
        if tracks.len() > TRACKS_MAX {
            return Err(format!("must have at most {TRACKS_MAX} entries, but has {}", tracks.len()));
        }
        if was_split {
            self.findings.note("tracks", line, || format!("{cell:?} was read as the tracks {tracks:?}"));
        }
        Ok(tracks)
    }

    /// In a record company's sheet, the column `Label` usually names the owner.
    fn labels(&mut self, line: u64, at: usize, cell: &str) -> Result<BTreeMap<String, String>, String> {
        let labels = list::labels(cell)?;
        if self.names[at] == "label" && !cell.contains('=') && !labels.is_empty() {
            let advice = self.reading.how_to_map("label=owner");
            self.findings.note("label", line, || format!("{cell:?} was read as a tag. If it is the owner, {advice}"));
        }
        Ok(labels)
    }

    /// The markets or the surfaces of a cell.
    fn targets(&mut self, line: u64, cell: &str) -> Result<Vec<String>, String> {
        if list::means_all(cell) {
            self.findings.note("all", line, || format!("{cell:?} was read as all"));
            return Ok(Vec::new());
        }
        list::entries(&if cell.starts_with('[') { cell.to_owned() } else { cell.replace('|', ";") })
    }

    fn time(&mut self, line: u64, cell: &str, zone: &str, is_end: bool) -> Result<u64, String> {
        let zone = match (zone, self.reading.is_form) {
            ("", true) => Err("Enter a time zone below, such as Europe/Stockholm, or add a column time_zone"),
            ("", false) => {
                Err("Import the file with --time-zone, such as --time-zone Europe/Stockholm, or add a column time_zone")
            }
            _ => Ok(zone),
        };
        let read = date::read(cell, zone, is_end, self.now_ms, || self.notation().is_day_first)?;
        let shown = || time::show(read.at_ms);
        if read.is_order_inferred {
            let why = "the other dates have day and month in that order";
            self.findings.note("order", line, || format!("{cell:?} was read as {}, because {why}", shown()));
        }
        if read.is_day && is_end {
            self.findings
                .note("last day", line, || format!("{cell:?} is the last day, so the flight ends at {}", shown()));
        }
        Ok(read.at_ms)
    }

    fn money(&mut self, line: u64, at: usize, cell: &str) -> Result<u64, String> {
        let (number, sign) = amount::split(cell);
        let unit = self.traits.of(line, at).find_map(|one| if let Trait::Unit(unit) = one { Some(unit) } else { None });
        let of_format = unit.and_then(|unit| amount::of_format(unit));
        if let (Some(unit), None) = (unit, &of_format) {
            self.findings.note("unit", line, || format!("the format of {cell} adds {unit:?}, which was ignored"));
        }
        sign.or(of_format).map(|sign| self.expect_currency(sign)).transpose()?;
        typed::money(&self.unambiguous(line, at, number))
    }

    fn expect_currency(&mut self, sign: String) -> Result<(), String> {
        match self.findings.currency.get_or_insert_with(|| sign.clone()) {
            first if amount::may_be_same(first, &sign) => Ok(()),
            first => {
                Err(format!("this amount is in {sign}, but an earlier one is in {first}. A cluster has one currency"))
            }
        }
    }

    /// Rewrites a number such as `5,000` if its column shows what the mark means.
    fn unambiguous(&mut self, line: u64, at: usize, number: &str) -> String {
        let marks = value::doubtful_mark(number).and_then(|mark| Some((mark, self.notation().decimal_marks[at]?)));
        let Some((mark, decimal_mark)) = marks else { return number.to_owned() };
        let plain = if mark == decimal_mark { format!("{number}0") } else { number.replace(mark, "") };
        let shown = || {
            if self.columns[at].is_amount() { value::money(&plain).map_or(plain.clone(), money) } else { plain.clone() }
        };
        let what = format!("{number:?} was read as {}, in the notation of the rest of its column", shown());
        self.findings.note("thousands", line, || what);
        plain
    }

    fn notation(&self) -> &Notation {
        self.notation.get_or_init(|| {
            let mut marks = vec![Agreement::default(); self.columns.len()];
            let mut is_day_first = Agreement::default();
            for row in self.text.table().into_iter().flatten().flatten() {
                for ((cell, column), marks) in row.fields.iter().zip(&self.columns).zip(&mut marks) {
                    if column.is_time() {
                        is_day_first.add(date::is_day_first(cell));
                    } else if column.is_amount() {
                        marks.add(value::decimal_mark(amount::split(cell).0));
                    } else {
                        // A number of plays has no decimals, so the mark in `2,500` separates thousands.
                        let grouping = value::doubtful_mark(cell).filter(|_| !cell.ends_with("000"));
                        marks.add(
                            grouping
                                .map(|mark| if mark == ',' { '.' } else { ',' })
                                .or_else(|| value::decimal_mark(cell)),
                        );
                    }
                }
            }
            Notation {
                decimal_marks: marks.into_iter().map(Agreement::value).collect(),
                is_day_first: is_day_first.value(),
            }
        })
    }
}

/// The value that all cells show, if some show one and none shows another.
#[derive(Clone, Copy, Default)]
struct Agreement<T> {
    first: Option<T>,
    is_broken: bool,
}

impl<T: Copy + PartialEq> Agreement<T> {
    fn add(&mut self, shown: Option<T>) {
        self.is_broken |= shown.is_some_and(|shown| *self.first.get_or_insert(shown) != shown);
    }

    fn value(self) -> Option<T> {
        self.first.filter(|_| !self.is_broken)
    }
}

/// Reads a cell such as `v3-17@1798331048123`.
fn version(cell: &str) -> Result<BaseVersion, String> {
    let parts = cell.strip_prefix(['v', 'V']).and_then(|version| version.split_once('@'));
    let version = parts.and_then(|(etag, created_ms)| Some((etag.to_owned(), created_ms.parse().ok()?)));
    let (etag, created_ms) =
        version.ok_or_else(|| format!("{cell:?} is not what an export wrote. Restore or empty the cell"))?;
    Ok(BaseVersion { etag, created_ms, overrides: Vec::new() })
}

/// A value of an enum by its name, with or without what the contract has before it, in any case.
fn named<E: ValueEnum>(cell: &str, prefix: &str) -> Result<E, String> {
    let name = cell.to_lowercase();
    E::from_str(name.strip_prefix(prefix).unwrap_or(&name), true)
}
