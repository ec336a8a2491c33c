//! The columns of a table of campaigns, and the names by which people and programs know them.

use std::collections::HashSet;

use andante_api::settings::{Kind, SETTINGS, Setting};

use super::{Reading, amount};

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
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Column {
    /// A setting in the usual notation of its kind.
    Setting(&'static Setting),
    /// Money in micros, not as an amount.
    Micros(&'static Setting),
    /// A time, in UTC where its cell names no zone.
    Utc(&'static Setting),
    /// A window, with a number of days in each cell.
    Days(&'static Setting),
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
        Some(match name.as_str() {
            "" => Self::Nameless,
            "latedays" => Self::of_setting("latewindowdays")?,
            "state" => Self::State,
            "settled" => Self::Settled,
            "ledger.settledmicros" => Self::SettledMicros,
            "billed" | "ledger.billed" => Self::Billed,
            VERSION => Self::Version,
            "etag" | "incarnation" | "createdms" | "updatedms" | "deletedms" | "explanation" | "phase"
            | "plannedmicros" | "plannedplays" => Self::Told,
            name if name.starts_with("ledger.") => Self::Told,
            name => Self::of_setting(name)?,
        })
    }

    /// The column of a setting, by a header without underscores. The header may end with the unit of the cells.
    fn of_setting(name: &str) -> Option<Self> {
        let is = |name: &str, known: &str| known.bytes().filter(|byte| *byte != b'_').eq(name.bytes());
        SETTINGS.iter().find_map(|setting| {
            let names = |name: &str| is(name, setting.field) || setting.columns.iter().any(|column| is(name, column));
            let has_unit = |units: &[&str]| units.iter().filter_map(|unit| name.strip_suffix(unit)).any(names);
            match setting.kind {
                Kind::Money(_) if is(name, setting.field) => Some(Self::Micros(setting)),
                Kind::Start(_) | Kind::End(_) if has_unit(&["(utc)", "utc"]) => Some(Self::Utc(setting)),
                Kind::Window(_) if has_unit(&["(days)", "indays", "days"]) => Some(Self::Days(setting)),
                _ => names(name).then_some(Self::Setting(setting)),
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

    pub(super) fn setting(self) -> Option<&'static Setting> {
        match self {
            Self::Setting(setting) | Self::Micros(setting) | Self::Utc(setting) | Self::Days(setting) => Some(setting),
            _ => None,
        }
    }

    /// Whether it holds the setting with this field's name.
    pub(super) fn holds(self, field: &str) -> bool {
        self.setting().is_some_and(|setting| setting.field == field)
    }

    /// Whether its cells are amounts of money.
    pub(super) fn is_amount(self) -> bool {
        matches!(self, Self::Setting(Setting { kind: Kind::Money(_), .. }) | Self::Settled)
    }

    pub(super) fn is_time(self) -> bool {
        self.setting().is_some_and(|setting| setting.kind.is_moment())
    }
}

/// The settings in the order of an export's columns.
pub(super) fn exported() -> impl Iterator<Item = &'static Setting> {
    let mut settings = Vec::from_iter(SETTINGS);
    settings.sort_by_key(|setting| setting.position);
    settings.into_iter()
}

/// The columns of a header. A column that is neither known nor meant for remarks is refused, because a misspelt
/// `markets` would otherwise promote in every country.
pub(super) fn columns(header: &[String], reading: &Reading) -> Result<Vec<Column>, String> {
    let ignored: HashSet<String> =
        reading.ignored.iter().map(|name| name.trim().to_lowercase().replace([' ', '-'], "_")).collect();
    let column = |name: &String| {
        let is_ignored = ignored.contains(name);
        let is_note = || name.split(|c: char| !c.is_alphabetic()).any(|word| NOTE_WORDS.contains(&word));
        let known = Column::with_currency(name).map(|(column, _)| column).filter(|_| !is_ignored);
        known.or_else(|| (is_ignored || is_note()).then_some(Column::Skipped))
    };
    let unknown: Vec<&String> = header.iter().filter(|name| column(name).is_none()).collect();
    if !unknown.is_empty() {
        let quoted: Vec<String> = unknown.iter().map(|name| format!("{name:?}")).collect();
        let known: Vec<&str> = exported().map(|setting| setting.columns[0]).chain(TOLD).collect();
        let (columns, are) = if unknown.len() == 1 { ("column", "is") } else { ("columns", "are") };
        let advice = match reading.is_form {
            true => "You can enter it under “Columns to leave out”",
            false => "`campaign import` leaves a column out with --ignore-column",
        };
        return Err(format!(
            "the {columns} {} {are} unknown. {advice}. The header may contain these columns: {}",
            quoted.join(", "),
            known.join(", ")
        ));
    }
    let mut columns: Vec<Column> = Vec::with_capacity(header.len());
    for (name, column) in header.iter().filter_map(|name| Some((name, column(name)?))) {
        if let Some(first) = column.setting().and_then(|setting| columns.iter().position(|c| c.holds(setting.field))) {
            return Err(format!("the columns {:?} and {name:?} set the same thing. Remove one of them", header[first]));
        }
        columns.push(column);
    }
    if !columns.iter().any(|column| column.holds("name")) {
        return Err("the header has no column \"name\", but each campaign needs a name".to_owned());
    }
    Ok(columns)
}
