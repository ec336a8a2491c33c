//! The columns of a table of campaigns, and the names by which people and programs know them.

use super::{Reading, amount};

/// The columns of an export, in their order, each with the setting that it holds.
pub(super) const SETTINGS: [(&str, &str); 25] = [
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
    ("display_name", "display_name"),
    ("daily_cap", "daily_cap_micros"),
    ("time_zone", "time_zone"),
    ("goal_plays", "goal_plays"),
    ("daily_cap_plays", "daily_cap_plays"),
    ("late_window", "late_window_ms"),
];
/// Columns that an import does not take over.
pub(super) const TOLD: [&str; 3] = ["state", "settled", "billed"];
/// They follow this many settings. Newer settings come after them, so that the released columns keep their positions.
pub(super) const TOLD_AFTER: usize = 18;
/// The last column of an export. It says which version of the campaign the row shows.
pub(super) const VERSION: &str = "version";
/// A column whose name contains one of these words holds remarks for people.
const NOTE_WORDS: [&str; 14] = [
    "note",
    "notes",
    "comment",
    "comments",
    "remark",
    "remarks",
    "description",
    "memo",
    "info",
    "artist",
    "artists",
    "contact",
    "manager",
    "release",
];

/// What a column of a file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    /// A setting, by its name in the contract.
    Setting(&'static str),
    /// Money in micros, not as an amount.
    Micros(&'static str),
    /// A time, in UTC where its cell names no zone.
    Utc(&'static str),
    /// The late window, with a number of days in each cell.
    LateDays,
    /// Decides whether an import takes the campaign.
    State,
    /// The money that had been billed at the export, as an amount.
    Settled,
    /// The same in micros.
    SettledMicros,
    /// The deliveries that had been billed at the export.
    Billed,
    /// See [`VERSION`].
    Version,
    /// What only the cluster can know.
    Told,
    /// Remarks, or a column that the user has asked to leave out.
    Skipped,
    /// Spreadsheets save empty columns, too.
    Nameless,
}

impl Column {
    /// The column with this header, as a table gives it.
    pub(super) fn of(header: &str) -> Option<Self> {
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
            "tracks" | "track" | "trackids" | "trackid" | "trackuris" | "trackuri" => Self::Setting("track_ids"),
            "markets" | "market" | "countries" | "country" => Self::Setting("markets"),
            "surfaces" | "surface" => Self::Setting("surfaces"),
            "start" | "startms" | "starttime" | "startdate" => Self::Setting("start_ms"),
            "end" | "endms" | "endtime" | "enddate" => Self::Setting("end_ms"),
            "budget" | "totalbudget" => Self::Setting("budget_micros"),
            "budgetmicros" => Self::Micros("budget_micros"),
            "price" => Self::Setting("price_micros"),
            "pricemicros" => Self::Micros("price_micros"),
            "dailycap" | "dailybudget" => Self::Setting("daily_cap_micros"),
            "dailycapmicros" => Self::Micros("daily_cap_micros"),
            "latewindow" => Self::Setting("late_window_ms"),
            "latewindowdays" | "latewindow(days)" | "latewindowindays" | "latedays" => Self::LateDays,
            "labels" | "label" => Self::Setting("labels"),
            "state" => Self::State,
            "settled" => Self::Settled,
            "ledger.settledmicros" => Self::SettledMicros,
            "billed" | "ledger.billed" => Self::Billed,
            VERSION => Self::Version,
            "etag" | "incarnation" | "createdms" | "updatedms" | "deletedms" | "explanation" | "phase"
            | "plannedmicros" | "plannedplays" => Self::Told,
            name if name.starts_with("ledger.") => Self::Told,
            name => {
                let is_same = |field: &str| field.replace('_', "") == name;
                Self::Setting(SETTINGS.iter().find(|(_, field)| is_same(field))?.1)
            }
        })
    }

    /// Like [`Column::of`], and also accepts a column of money with its currency, such as `budget_(eur)`.
    pub(super) fn with_currency(header: &str) -> Option<(Self, Option<String>)> {
        let priced = || {
            let (name, sign) = header.trim_end_matches([')', ']']).rsplit_once(['(', '[', '_'])?;
            let column = Self::of(name.trim_end_matches("_in")).filter(|column| column.is_amount())?;
            Some((column, Some(amount::currency(&sign.to_uppercase())?)))
        };
        Self::of(header).map(|column| (column, None)).or_else(priced)
    }

    pub(super) fn setting(self) -> Option<&'static str> {
        match self {
            Self::Setting(field) | Self::Micros(field) | Self::Utc(field) => Some(field),
            Self::LateDays => Some("late_window_ms"),
            _ => None,
        }
    }

    /// Whether its cells are amounts of money.
    pub(super) fn is_amount(self) -> bool {
        matches!(self, Self::Setting("budget_micros" | "price_micros" | "daily_cap_micros") | Self::Settled)
    }

    pub(super) fn is_time(self) -> bool {
        matches!(self.setting(), Some("start_ms" | "end_ms"))
    }
}

/// The columns of a header. A column that is neither known nor meant for remarks is refused, because a misspelt
/// `markets` would otherwise promote in every country.
pub(super) fn columns(header: &[String], reading: &Reading) -> Result<Vec<Column>, String> {
    let column = |name: &String| {
        let is_ignored =
            reading.ignored.iter().any(|ignored| ignored.trim().to_lowercase().replace([' ', '-'], "_") == *name);
        let is_note = || name.split(|c: char| !c.is_alphabetic()).any(|word| NOTE_WORDS.contains(&word));
        let known = Column::with_currency(name).map(|(column, _)| column).filter(|_| !is_ignored);
        known.or_else(|| (is_ignored || is_note()).then_some(Column::Skipped))
    };
    let unknown: Vec<&String> = header.iter().filter(|name| column(name).is_none()).collect();
    if !unknown.is_empty() {
        let quoted: Vec<String> = unknown.iter().map(|name| format!("{name:?}")).collect();
        let known: Vec<&str> = SETTINGS.iter().map(|(column, _)| *column).chain(TOLD).collect();
        let (columns, are) = if unknown.len() == 1 { ("column", "is") } else { ("columns", "are") };
        return Err(format!(
            "the {columns} {} {are} unknown. `campaign import` leaves a column out with --ignore-column. The header may \
             contain these columns: {}",
            quoted.join(", "),
            known.join(", ")
        ));
    }
    let mut columns: Vec<Column> = Vec::with_capacity(header.len());
    for (name, column) in header.iter().filter_map(|name| Some((name, column(name)?))) {
        if let Some(first) = column.setting().and_then(|field| columns.iter().position(|c| c.setting() == Some(field)))
        {
            return Err(format!("the columns {:?} and {name:?} set the same thing. Remove one of them", header[first]));
        }
        columns.push(column);
    }
    if !columns.contains(&Column::Setting("name")) {
        return Err("the header has no column \"name\", but each campaign needs a name".to_owned());
    }
    Ok(columns)
}
