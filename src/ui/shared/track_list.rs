//! Tables with a track in each row. The register and the opt-ins read them alike: the same header, the same names of
//! columns, and the same rows that are no tracks.

pub mod import;
pub mod register;
pub mod rights;
#[cfg(test)]
mod tests;

use std::io::Cursor;

use andante_files::{
    TableError,
    sheet::{Choice, Trait, Traits},
    table::{self, Row, TITLE_LINES_MAX, Table, column_name},
};
use andante_formats::{name::is_same, value};

use crate::campaign::sheet::{ARTIST_NAMES, ISRC_NAMES, TITLE_NAMES, TRACK_ID_NAMES, cell};

/// The fields of a track, each with the names of its column. An earlier name wins if a file has several.
pub const COLUMNS: [(&str, &str); 7] = [
    ("track_id", TRACK_ID_NAMES),
    ("title", TITLE_NAMES),
    ("artist", ARTIST_NAMES),
    ("isrc", ISRC_NAMES),
    ("owner", "owner rights_owner rights_holder record_label label label_name licensor"),
    ("eligible", "eligible is_eligible eligibility eligible?"),
    ("ineligible_reason", "ineligible_reason ineligibility_reason reason why_not"),
];
pub(crate) const ID: usize = 0;
pub(crate) const TITLE: usize = 1;
pub(crate) const ARTIST: usize = 2;
pub(crate) const ISRC: usize = 3;

/// For each field, the position of its column.
pub(crate) type Columns = [Option<usize>; COLUMNS.len()];

/// How to read a file of tracks.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Reading {
    /// Say what the columns with other names hold, such as "Code=track_id,Imprint=owner".
    #[arg(long = "map-column", value_name = "HEADER=COLUMN,...", value_delimiter = ',', value_parser = mapping)]
    mapped: Vec<(String, usize)>,
    /// Columns to leave out. Unknown columns are left out anyway.
    #[arg(long = "ignore-column", value_name = "NAME,...", value_delimiter = ',')]
    ignored: Vec<String>,
    /// The sheet of a workbook to read. Default: the first one with tracks.
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
}

pub(crate) fn mapping(text: &str) -> Result<(String, usize), String> {
    let (header, column) = text.rsplit_once('=').ok_or("write it as HEADER=COLUMN, such as Code=track_id")?;
    let field = (0..COLUMNS.len()).find(|field| rank(*field, &column_name(column)).is_some());
    let known = || format!("{column:?} is not one of the columns {}", COLUMNS.map(|(field, _)| field).join(", "));
    Ok((column_name(header), field.ok_or_else(known)?))
}

/// Checks that the header has every column that the user has mapped.
pub(crate) fn check_mapped(mapped: &[(String, usize)], header: &[String]) -> Result<(), String> {
    match mapped.iter().find(|(from, _)| !header.iter().any(|name| is_same(name, from))) {
        Some((from, _)) => Err(format!("the header has no column {from:?} to map. Its columns are {header:?}")),
        None => Ok(()),
    }
}

/// The position of a name among those of a field's column.
fn rank(field: usize, name: &str) -> Option<usize> {
    COLUMNS[field].1.split(' ').position(|known| is_same(known, name.trim_end_matches(['*', ':'])))
}

/// All names of these fields' columns.
fn names(fields: impl IntoIterator<Item = usize>) -> Vec<String> {
    fields.into_iter().flat_map(|field| COLUMNS[field].1.split(' ')).map(str::to_owned).collect()
}

impl Reading {
    /// The options as a form has them, with commas between their entries. An error comes with the option's name.
    pub fn typed(mapped: &str, ignored: &str, sheet: &str) -> Result<Self, (&'static str, String)> {
        let entries =
            |list: &str| Vec::from_iter(list.split(',').map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()));
        let mapped: Result<Vec<_>, String> = entries(mapped).iter().map(|entry| mapping(entry)).collect();
        let sheet = Some(sheet.to_owned()).filter(|sheet| !sheet.is_empty());
        Ok(Self { mapped: mapped.map_err(|why| ("map-column", why))?, ignored: entries(ignored), sheet })
    }

    /// How to find the sheet of a workbook.
    pub fn choice(&self) -> Choice {
        let with_mapped =
            |known: Vec<String>| known.into_iter().chain(self.mapped.iter().map(|(from, _)| from.clone())).collect();
        let key_columns = with_mapped(names([ID]));
        let other_columns = with_mapped(names(ID + 1..COLUMNS.len()));
        Choice { name: self.sheet.clone(), key_columns, other_columns }
    }

    /// A column that is mapped to the id also keeps its own meaning, because some rankers use ISRCs as ids.
    fn columns(&self, header: &[String]) -> Columns {
        let mapped = |name: &str| self.mapped.iter().find(|(from, _)| is_same(from, name)).map(|(_, field)| *field);
        std::array::from_fn(|field| {
            let ranked = |(at, name): (usize, &String)| match mapped(name) {
                _ if self.ignored.iter().any(|ignored| is_same(&column_name(ignored), name)) => None,
                Some(to) if to == field => Some((0, at)),
                None | Some(ID) => Some((1 + rank(field, name)?, at)),
                Some(_) => None,
            };
            header.iter().enumerate().filter_map(ranked).min().map(|(_, at)| at)
        })
    }
}

/// A table whose lines above the header are empty.
pub(crate) fn open(text: String) -> Result<Table, String> {
    Ok(Table::with_any_names(Box::new(Cursor::new(text))).map_err(|error| error.to_string())?.skipping_bad_rows())
}

/// How a caller reads the rows of a table.
pub(crate) struct Layout {
    /// The columns that it reads, beginning with the one that names the track.
    pub(crate) used: Vec<usize>,
    /// The file has this many lines fewer than the table.
    pub(crate) added: u64,
    /// Whether a row with only a title is a track without its id, unless an empty line sets it apart as a remark.
    pub(crate) keeps_bare_titles: bool,
}

/// Hands over the line and the content of each row that is a track, or what is wrong with it.
pub(crate) fn each_row(
    table: Table,
    Layout { used, added, keeps_bare_titles }: &Layout,
    notes: &mut Vec<String>,
    mut take: impl FnMut(u64, Result<Row, String>) -> Result<(), String>,
) -> Result<(), String> {
    used.iter().try_for_each(|at| table.check_unique(*at)).map_err(|error| error.to_string())?;
    let header = table.header().to_vec();
    let mut skipped = 0;
    let begins_with_title = used[0] != 0 && rank(TITLE, &header[0]).is_some();
    let mut previous_line = None;
    for row in table {
        let line = row.as_ref().ok().map(|row| row.line);
        let is_apart = line.zip(previous_line).is_some_and(|(line, previous): (u64, u64)| line > previous + 1);
        previous_line = line;
        let may_be_remark = is_apart || !(*keeps_bare_titles && begins_with_title);
        match row.map(|row| Row { line: row.line - added, ..row }) {
            Ok(row) if is_other_header(&row, used, &header) => {
                return Err(format!(
                    "line {} is the header of another table. Give each table a file of its own",
                    row.line
                ));
            }
            Ok(row) if is_filler(&row, used[0], &header) || (may_be_remark && is_remark(&row)) => {
                skipped += 1;
                notes.extend(
                    (skipped <= TITLE_LINES_MAX)
                        .then(|| format!("line {} is not a track, so it was skipped", row.line)),
                );
            }
            Ok(row) => take(row.line, Ok(row))?,
            Err(TableError::Row { line, detail }) => take(line - added, Err(detail))?,
            Err(error) => return Err(error.to_string()),
        }
    }
    notes.extend((skipped > TITLE_LINES_MAX).then(|| format!("{skipped} lines in all were skipped in that way")));
    Ok(())
}

/// Whether a row is a header under which the following rows would be read differently.
fn is_other_header(Row { fields, .. }: &Row, used: &[usize], header: &[String]) -> bool {
    let key = used[0];
    if !fields.iter().any(|field| is_same(field, &header[key])) {
        return false;
    }
    let cells = Vec::from_iter(fields.iter().map(|field| column_name(field)));
    if is_same(&cells[key], &header[key]) {
        let reading = Reading::default();
        return used.iter().any(|at| !is_same(&cells[*at], &header[*at]))
            || reading.columns(&cells) != reading.columns(header);
    }
    // A track's cells can equal names too, such as the language `id` and the country `ID`. Each name counts only once.
    let names = || header.iter().filter(|name| !name.is_empty());
    let repeated = names().filter(|name| cells.iter().any(|cell| is_same(cell, name))).count();
    let filled = cells.iter().filter(|cell| !cell.is_empty()).count();
    repeated > 1 && (2 * repeated > filled || names().any(|name| is_same(name, &cells[key])))
}

/// Whether a row is a repeated header or a total.
fn is_filler(Row { fields, line, .. }: &Row, key: usize, header: &[String]) -> bool {
    // A number that is too large to count the rows above is the id of a song with a title such as Summa.
    let has_id = fields[key].parse::<u64>().is_ok_and(|number| number >= *line);
    is_same(&fields[key], &header[key]) || !has_id && table::is_total(fields, key)
}

/// Whether a row has only some words in its first cell. An ISRC may be written with spaces too.
fn is_remark(Row { fields, .. }: &Row) -> bool {
    let is_alone = fields.len() > 1 && fields[1..].iter().all(String::is_empty);
    is_alone && fields[0].contains(' ') && value::isrc(&fields[0]).is_none()
}

/// The text of a cell that must be exact, such as an id.
pub(crate) fn exact(row: &Row, at: usize, traits: &Traits) -> Result<String, String> {
    let mut text = &row.fields[at];
    for one in traits.of(row.line, at) {
        match one {
            Trait::Shown(shown) => text = shown,
            Trait::Time => return Err("the cell holds a date or a time. Format the column as text".into()),
            Trait::Uncalculated => {
                return Err("the workbook has no result for the cell's formula. Open it and save it".into());
            }
            _ => {}
        }
    }
    cell::read(text).map(Into::into)
}

/// The text of a cell that describes a track, such as a title that a spreadsheet has taken for a time of day.
pub(crate) fn described(row: &Row, at: usize, traits: &Traits) -> Result<String, String> {
    let text = &row.fields[at];
    match text.parse::<u64>().map(|ms| (ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60)) {
        _ if !traits.has(row.line, at, &Trait::Time) => exact(row, at, traits),
        Ok((hours, minutes, 0)) => Ok(format!("{hours}:{minutes:02}")),
        Ok((hours, minutes, seconds)) => Ok(format!("{hours}:{minutes:02}:{seconds:02}")),
        Err(_) => Ok(text.clone()),
    }
}
