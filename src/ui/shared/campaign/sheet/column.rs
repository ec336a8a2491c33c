//! The columns of a table of campaigns, and the names by which people and programs know them.

use andante_api::settings::{Kind, SETTINGS, Setting};
use andante_files::{sheet::Choice, table::column_name};
use andante_formats::name::is_same;

use super::{Reading, amount};
use crate::isrcs::tracks_are_ids_beside;

/// Columns that an import does not take over.
pub(super) const TOLD: [&str; 3] = ["state", "settled", "billed"];
/// They follow this many settings. Newer settings come after them, so that the released columns keep their positions.
pub(super) const TOLD_AFTER: usize = 18;
/// The last column of an export. It says which version of the campaign the row shows.
pub(super) const VERSION: &str = "version";
/// With a track register, an export has this further column. Older programs take it for remarks.
pub(crate) const TITLES: &str = "titles_and_artists";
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
/// Further columns of a record company's plan that are not settings.
const DESCRIPTIVE: [&str; 8] =
    ["album", "album_title", "upc", "catalogue_number", "catalog_number", "po", "po_number", "purchase_order"];
/// The names of a column with the ids of tracks, in any file. An earlier name wins if a file for the register has several.
pub(crate) const TRACK_ID_NAMES: &str = "track_id id track_uri uri track_identifier song_id recording_id track_ids";
/// Those of these names under which a label often has its own numbers.
const OWN_NUMBER_NAMES: &str = "id track_identifier song_id recording_id";
/// The names of a column with ISRCs.
pub(crate) const ISRC_NAMES: &str = "isrc isrc_code track_isrc isrcs isrc_codes";
/// The names of a column with titles. In a table of campaigns, `name` and `track` are settings instead.
pub(crate) const TITLE_NAMES: &str =
    "title track_title track_name song_title song_name recording_title song name track";
/// The names of a column with artists.
pub(crate) const ARTIST_NAMES: &str =
    "artist artists artist_name artist_names artist_name(s) track_artist primary_artist main_artist performer";
/// What record companies and the options call the columns of settings.
const TRADE_NAMES: [(&str, &[&str]); 6] = [
    ("markets", &["territory", "territories"]),
    ("price_micros", &["cost_per_stream", "price_per_stream", "cps"]),
    ("owner", &["advertiser", "record_label"]),
    ("labels", &["tags", "tag"]),
    ("start_ms", &["flight_start", "first_day"]),
    ("end_ms", &["flight_end", "last_day"]),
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
    /// ISRCs in a table that also has a column of ids.
    Isrcs,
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
        // An asterisk refers to a footnote.
        let name = name.strip_suffix(['*', ':']).filter(|name| !name.is_empty()).unwrap_or(&name);
        Some(match name {
            "" => Self::Nameless,
            "latedays" => Self::of_setting("latewindowdays")?,
            "state" => Self::State,
            "settled" => Self::Settled,
            "ledger.settledmicros" => Self::SettledMicros,
            "billed" | "ledger.billed" => Self::Billed,
            VERSION => Self::Version,
            "etag" | "incarnation" | "createdms" | "updatedms" | "deletedms" | "explanation" | "phase"
            | "plannedmicros" | "plannedplays" | "titlesandartists" => Self::Told,
            name if name.starts_with("ledger.") || name.starts_with("barredtracks") => Self::Told,
            name => Self::of_setting(name)?,
        })
    }

    /// The column of a setting, by a header without underscores. The header may end with the unit of the cells.
    fn of_setting(name: &str) -> Option<Self> {
        let is = |name: &str, known: &str| known.bytes().filter(|byte| *byte != b'_').eq(name.bytes());
        SETTINGS.iter().find_map(|setting| {
            let names = |name: &str| headers(setting).any(|known| is(name, known));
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

/// All names of a setting's column.
fn headers(setting: &'static Setting) -> impl Iterator<Item = &'static str> {
    let of_trade = TRADE_NAMES.iter().filter(|(field, _)| *field == setting.field).flat_map(|(_, names)| *names);
    // In a table of campaigns, a bare `id` could be that of the campaign.
    let of_ids = TRACK_ID_NAMES.split(' ').filter(|name| name.contains('_'));
    let of_tracks = of_ids.chain(ISRC_NAMES.split(' ')).filter(|_| setting.field == "track_ids");
    setting.columns.iter().chain(of_trade).copied().chain(of_tracks).chain([setting.field])
}

/// Whether a header is one of these names, which are separated by spaces.
pub(crate) fn is_among(names: &str, header: &str) -> bool {
    names.split(' ').any(|name| is_same(name, header.trim_end_matches(['*', ':'])))
}

/// Reads `HEADER=COLUMN`, which says what a column with an unknown name holds.
pub fn mapping(text: &str) -> Result<(String, String), String> {
    let names = text.rsplit_once('=').map(|(header, column)| (column_name(header), column_name(column)));
    match names.filter(|(header, _)| !header.is_empty()) {
        Some((header, column)) if Column::of(&column).and_then(Column::setting).is_some() => Ok((header, column)),
        Some((_, column)) => {
            Err(format!("{column:?} is not the column of a setting. These are: {}", known().join(", ")))
        }
        None => Err(format!("write {:?} as HEADER=COLUMN, such as Spend=budget", text.trim())),
    }
}

/// The advice to give a [`mapping`] in the console's form or on the command line, as the end of a sentence.
pub(crate) fn how_to_map(mapping: &str, is_form: bool) -> String {
    match is_form {
        true => format!("enter {mapping} under “Columns with other names”"),
        false => format!("import the file with --map-column {mapping}"),
    }
}

/// The message for a table in which two columns could hold the tracks.
pub(crate) fn which_has_tracks(one: &str, other: &str, is_form: bool) -> String {
    let advice = how_to_map(&format!("{one}=track_id or {other}=track_id"), is_form);
    format!("the columns {one:?} and {other:?} could both hold the tracks. To choose one, {advice}")
}

fn known() -> Vec<&'static str> {
    exported().map(|setting| setting.columns[0]).collect()
}

impl Reading {
    /// The column with this header, and the currency that the header names.
    pub(super) fn column(&self, header: &str) -> Option<(Column, Option<String>)> {
        Column::with_currency(self.mapped_name(header))
    }

    pub(super) fn mapped_name<'a>(&'a self, header: &'a str) -> &'a str {
        self.mapped.iter().find(|(from, _)| from == header).map_or(header, |(_, to)| to)
    }

    /// The advice to give a [`mapping`], as the end of a sentence.
    pub(super) fn how_to_map(&self, mapping: &str) -> String {
        how_to_map(mapping, self.is_form)
    }

    /// The message for a column that may hold the ids of tracks or something else.
    fn doubt(&self, header: &str, alternative: &str) -> String {
        let to_map = self.how_to_map(&format!("{header}=track_id"));
        let to_ignore = match self.is_form {
            true => "enter it under “Columns to leave out”",
            false => "leave it out with --ignore-column",
        };
        format!(
            "the column {header:?} may hold the ids of tracks or {alternative}. If it has the ids of tracks, {to_map}. \
             Otherwise, {to_ignore}"
        )
    }

    /// The sheet of a workbook that has the campaigns.
    pub fn choice(&self) -> Choice {
        let mapped = self.mapped.iter().map(|(from, _)| from.as_str());
        let known = SETTINGS.iter().flat_map(headers).map(str::to_owned).chain(mapped.map(str::to_owned));
        let (key_columns, other_columns) =
            known.partition(|header| self.column(header).is_some_and(|(column, _)| column.holds("name")));
        Choice { name: self.sheet.clone(), key_columns, other_columns }
    }
}

/// The settings in the order of an export's columns.
pub(super) fn exported() -> impl Iterator<Item = &'static Setting> {
    let mut settings = Vec::from_iter(SETTINGS);
    settings.sort_by_key(|setting| setting.position);
    settings.into_iter()
}

/// The columns to leave out: those that the user has named, and those that lose to the chosen column of tracks.
///
/// # Errors
/// A column that may have a label's own numbers stands beside another column of tracks, and the user has chosen neither.
fn left_out(header: &[String], reading: &Reading) -> Result<Vec<String>, String> {
    let mut ignored: Vec<String> = reading.ignored.iter().map(|name| column_name(name)).collect();
    let may_have_tracks = |name: &&String| {
        is_among("id", reading.mapped_name(name))
            || reading.column(name).is_some_and(|(column, _)| column.holds("track_ids"))
    };
    let candidates = Vec::from_iter(header.iter().filter(|name| !ignored.contains(name)).filter(may_have_tracks));
    let Some(&numbers) = candidates.iter().find(|name| is_among(OWN_NUMBER_NAMES, name)) else { return Ok(ignored) };
    let is_mapped = |name: &str| reading.mapped.iter().any(|(from, _)| from == name);
    let has_isrcs = |name: &str| is_among(ISRC_NAMES, reading.mapped_name(name));
    if candidates.iter().any(|name| is_mapped(name) && !has_isrcs(name)) {
        ignored.extend(candidates.into_iter().filter(|name| !is_mapped(name) && !has_isrcs(name)).cloned());
    } else if is_among("id", numbers) && candidates.iter().any(|name| is_among("track_id track_ids", name)) {
        // Beside `track_id`, a bare `id` is that of the campaign.
        ignored.push(numbers.clone());
    } else if let Some(other) =
        candidates.into_iter().filter(|name| *name != numbers).max_by_key(|name| has_isrcs(name))
    {
        return Err(which_has_tracks(numbers, other, reading.is_form));
    }
    Ok(ignored)
}

/// The columns of a header. A column that is neither known nor meant for remarks is refused, because a misspelt
/// `markets` would otherwise promote in every country.
pub(super) fn columns(header: &[String], reading: &Reading) -> Result<Vec<Column>, String> {
    if let Some((from, _)) =
        reading.mapped.iter().find(|(from, _)| !header.contains(from) && !reading.mapped_elsewhere.contains(from))
    {
        return Err(format!("the header has no column {from:?} to map. Its columns are {header:?}"));
    }
    let ignored = left_out(header, reading)?;
    let find =
        |names: &str| header.iter().find(|name| !ignored.contains(name) && is_among(names, reading.mapped_name(name)));
    let isrcs = find(ISRC_NAMES);
    let are_tracks_ids = isrcs.is_some_and(|name| tracks_are_ids_beside(reading.mapped_name(name)));
    let ids = TRACK_ID_NAMES.split(' ').find_map(find).or_else(|| find("track tracks").filter(|_| are_tracks_ids));
    if let Some(name) = find("id") {
        return Err(reading.doubt(name, "those of campaigns"));
    }
    // The column `tracks` holds ids in a file from `campaign export`, but often titles in a label's own sheet.
    if let Some(name) = find("tracks").filter(|_| ids.is_none())
        && let Some(isrcs) = isrcs
    {
        return Err(reading.doubt(name, &format!("the titles of those in {isrcs:?}")));
    }
    let titles = find("track").filter(|name| is_among("track", name) && ids.or(isrcs).is_some());
    let column = |name: &String| {
        if titles == Some(name) {
            return if ids == Some(name) { Column::of("track_id") } else { Some(Column::Skipped) };
        }
        let is_ignored = ignored.contains(name);
        let is_note = || {
            DESCRIPTIVE.contains(&name.as_str())
                || is_among(TITLE_NAMES, name)
                || is_among(ARTIST_NAMES, name)
                || name.split(|c: char| !c.is_alphabetic()).any(|word| NOTE_WORDS.contains(&word))
        };
        let known = reading.column(name).map(|(column, _)| column).filter(|_| !is_ignored);
        known.or_else(|| (is_ignored || is_note()).then_some(Column::Skipped))
    };
    let advice = match reading.is_form {
        true => "You can enter it under “Columns to leave out”",
        false => "`campaign import` leaves a column out with --ignore-column",
    };
    let unknown: Vec<&String> = header.iter().filter(|name| column(name).is_none()).collect();
    if !unknown.is_empty() {
        let quoted: Vec<String> = unknown.iter().map(|name| format!("{name:?}")).collect();
        let known = [known(), TOLD.to_vec()].concat();
        let (columns, are) = if unknown.len() == 1 { ("column", "is") } else { ("columns", "are") };
        return Err(format!(
            "the {columns} {} {are} unknown. {advice}. If a column holds a setting, {}. The header may contain these \
             columns: {}",
            quoted.join(", "),
            reading.how_to_map("HEADER=COLUMN"),
            known.join(", ")
        ));
    }
    let isrcs_beside_ids = ids.and(isrcs);
    let mut columns: Vec<Column> = Vec::with_capacity(header.len());
    for (name, column) in header.iter().filter_map(|name| Some((name, column(name)?))) {
        let column = if isrcs_beside_ids == Some(name) { Column::Isrcs } else { column };
        if let Some(first) = column.setting().and_then(|setting| columns.iter().position(|c| c.holds(setting.field))) {
            return Err(format!(
                "the columns {:?} and {name:?} set the same thing. Remove one of them. {advice}",
                header[first]
            ));
        }
        columns.push(column);
    }
    if !columns.iter().any(|column| column.holds("name")) {
        return Err("the header has no column \"name\", but each campaign needs a name".to_owned());
    }
    Ok(columns)
}
