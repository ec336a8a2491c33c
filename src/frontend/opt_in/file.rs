//! Files with the tracks of a selection: a table with a column of tracks, or a plain list.
//!
//! A row that cannot be read is sent without its track. The node then refuses it as it does any other bad entry, and
//! keeps a replacement from withdrawing the track that the row may have meant.

use std::{collections::BTreeMap, io::Cursor, path::Path};

use andante_api::v1::{OptInTrack, RefusedTrack, SelectionDifference};
use andante_files::{
    TableError,
    name::is_same,
    sheet::{self, Choice, Sheet, Trait, Traits},
    table::{Row, TITLE_LINES_MAX, Table},
};

use crate::{campaign::sheet::cell, failure::Failure, input::unread, look::first_of};

/// The largest file, which has room for 100,000 rows of a catalogue with many columns.
const FILE_BYTES_MAX: u64 = 256 << 20;
/// The most rows, which is what a call can have.
const ROWS_MAX: usize = 200_000;
/// The most text in which a header is looked for.
const HEADER_BYTES_MAX: usize = 64 << 10;
const COLUMNS_NAMED: usize = 8;
const ROWS_NAMED: usize = 20;
/// The names of columns. A column `track` often has titles, so it counts only if the table has no id and no ISRC.
const IDS: [&str; 5] = ["track_id", "track_ids", "track_uri", "uri", "id"];
const ISRCS: [&str; 3] = ["isrc", "isrc_code", "track_isrc"];
const TRACKS: [&str; 2] = ["track", "tracks"];
const ARTISTS: [&str; 6] = ["artist", "artist_name", "track_artist", "main_artist", "primary_artist", "artists"];

/// The tracks of a file.
#[derive(Debug, Default)]
pub struct Listed {
    /// The tracks, in the order of the file.
    pub tracks: Vec<OptInTrack>,
    /// How the file was read, in sentences.
    pub notes: Vec<String>,
    /// The line of each track.
    lines: Vec<u64>,
    /// Why a row could not be read, by its position.
    problems: BTreeMap<u64, String>,
}

/// The positions of a table's columns.
struct Columns {
    /// Each row takes its track from the first of these that it fills.
    tracks: Vec<usize>,
    artist: Option<usize>,
}

impl Listed {
    /// Reads a file, or standard input for `-`.
    pub fn read(path: &Path, sheet: Option<String>) -> anyhow::Result<Self> {
        let sheet = sheet::read(path, FILE_BYTES_MAX, &Self::choice(sheet)).map_err(unread)?;
        Ok(Self::of(sheet).map_err(|why| Failure::usage(format!("{}: {why}", path.display())))?)
    }

    /// The first rows that could not be read, each with its line and the reason.
    pub fn unread(&self) -> Vec<String> {
        let line = |position: &u64| self.lines.get(*position as usize).copied().unwrap_or_default();
        self.problems.iter().take(ROWS_NAMED).map(|(position, why)| format!("line {}: {why}", line(position))).collect()
    }

    /// Which sheet of a workbook to read.
    pub fn choice(name: Option<String>) -> Choice {
        let columns: Vec<String> = IDS.iter().chain(&ISRCS).chain(&TRACKS).map(ToString::to_string).collect();
        Choice { name, key_columns: columns.clone(), other_columns: columns }
    }

    /// Finds the tracks in a sheet, or says why it has none.
    pub fn of(Sheet { text, note, traits }: Sheet) -> Result<Self, String> {
        let mut listed = Self { notes: Vec::from_iter(note), ..Self::default() };
        // The table's line numbers are those of the file, plus `added` for a header that the file lacks.
        let (text, added) = match header_line(&text) {
            Some(line) => {
                if text.lines().take(line).any(|title| title.contains(char::is_alphanumeric) && !title.contains("sep="))
                {
                    listed
                        .notes
                        .push(format!("the header is on line {}, so the lines above it were skipped", line + 1));
                }
                ("\n".repeat(line) + text.splitn(line + 1, '\n').last().unwrap_or_default(), 0)
            }
            None => {
                check_plain(&text)?;
                listed.notes.push("the file has no header, so each line was read as one track".to_owned());
                (format!("track\n{text}"), 1)
            }
        };
        let table = Table::new(Box::new(Cursor::new(text))).map_err(|error| error.to_string())?;
        let (columns, header) =
            (Columns::of(&table).ok_or("the header has no column of tracks")?, table.header().to_vec());
        let is_unused =
            |at: &usize| !columns.tracks.contains(at) && columns.artist != Some(*at) && !header[*at].is_empty();
        let unused: Vec<String> = (0..header.len()).filter(is_unused).map(|at| header[at].clone()).collect();
        if !unused.is_empty() {
            let (used, unused) = (&header[columns.tracks[0]], first_of(&unused, COLUMNS_NAMED));
            listed.notes.push(format!("the tracks are in the column {used}. These columns were not read: {unused}"));
        }
        for row in table.skipping_bad_rows() {
            match row {
                Ok(row) if is_same(&row.fields[columns.tracks[0]], &header[columns.tracks[0]]) => {}
                Ok(row) if is_total(&row) => {
                    listed.notes.push(format!("line {} was skipped as a total", row.line - added))
                }
                Ok(row) => listed.add(row.line - added, columns.entry(&row, &traits, row.line - added))?,
                Err(TableError::Row { line, detail }) => listed.add(line - added, Err(detail))?,
                Err(error) => return Err(error.to_string()),
            }
        }
        if listed.tracks.is_empty() { Err("the file has no tracks".to_owned()) } else { Ok(listed) }
    }

    fn add(&mut self, line: u64, entry: Result<OptInTrack, String>) -> Result<(), String> {
        if self.tracks.len() == ROWS_MAX {
            return Err(format!("line {line}: the file has more than {ROWS_MAX} rows"));
        }
        let entry = entry.map_err(|why| self.problems.insert(self.tracks.len() as u64, why));
        self.tracks.push(entry.unwrap_or_default());
        self.lines.push(line);
        Ok(())
    }

    /// The line of a refused entry, or 0 if it is not from the file.
    pub fn line(&self, refused: &RefusedTrack) -> u64 {
        self.lines.get(refused.index as usize).copied().unwrap_or(0)
    }

    /// Gives the rows that could not be read their real reasons.
    pub fn explained(&self, mut difference: SelectionDifference) -> SelectionDifference {
        for refused in &mut difference.refused {
            self.problems.get(&refused.index).into_iter().for_each(|why| refused.reason.clone_from(why));
        }
        difference
    }
}

impl Columns {
    fn of(table: &Table) -> Option<Self> {
        let find = |names: &[&str]| names.iter().find_map(|name| table.column(name));
        let mut tracks: Vec<usize> = find(&IDS).into_iter().chain(find(&ISRCS)).collect();
        if tracks.is_empty() {
            tracks.push(find(&TRACKS)?);
        }
        Some(Self { tracks, artist: find(&ARTISTS) })
    }

    fn entry(&self, row: &Row, traits: &Traits, line: u64) -> Result<OptInTrack, String> {
        let text = |at: usize| {
            let mut text = row.fields[at].as_str();
            for one in traits.of(line, at) {
                match one {
                    Trait::Shown(shown) => text = shown,
                    Trait::Struck => {
                        return Err("the row is struck through. Delete it, or remove that format".to_owned());
                    }
                    Trait::Uncalculated => {
                        return Err("a formula has no result. Open the workbook and save it".to_owned());
                    }
                    Trait::Time => return Err(format!("a spreadsheet has turned a text into the date {text}")),
                    _ => {}
                }
            }
            cell::read(text).map(Into::into)
        };
        let at = self.tracks.iter().copied().find(|at| !row.fields[*at].is_empty());
        let track: String = at.map(text).transpose()?.unwrap_or_default();
        if track.contains([',', ';', '\t', '\n']) {
            return Err("the cell seems to have several tracks. Give each one a row of its own".to_owned());
        }
        Ok(OptInTrack { track, artist: self.artist.map(text).transpose()?.unwrap_or_default() })
    }
}

/// The position of the header among the first lines. It is the line with the most known columns.
fn header_line(text: &str) -> Option<usize> {
    let head = &text[..text.floor_char_boundary(HEADER_BYTES_MAX)];
    let lines: Vec<&str> = head.split_inclusive('\n').collect();
    let known = |at: usize| {
        // The header goes on in the next lines if a name has a line break.
        let columns = Columns::of(&Table::new(Box::new(Cursor::new(lines[at..].concat()))).ok()?)?;
        let is_own = lines[at].contains(char::is_alphanumeric) && !lines[at].contains("sep=");
        is_own.then(|| (columns.tracks.len() + usize::from(columns.artist.is_some()), at))
    };
    (0..lines.len().min(TITLE_LINES_MAX)).rev().filter_map(known).max_by_key(|(count, _)| *count).map(|(_, at)| at)
}

/// Refuses a text without a header unless it is a list of single tracks.
fn check_plain(text: &str) -> Result<(), String> {
    if text.trim_start().starts_with(['{', '[']) {
        return Err("this is JSON, but a table or a list with one track on each line is needed".to_owned());
    }
    let first = || text.lines().filter(|line| !line.trim().is_empty()).take(TITLE_LINES_MAX);
    let has_cells = |line: &&str| line.trim().trim_end_matches(',').contains([',', ';', '\t']);
    if 2 * first().filter(has_cells).count() > first().count() || first().next().as_ref().is_some_and(has_cells) {
        return Err("the table has no column of tracks. Name one `track_id` or `isrc` in its first row".to_owned());
    }
    Ok(())
}

fn is_total(row: &Row) -> bool {
    let first = row.fields.iter().find(|field| !field.is_empty()).map_or("", |field| field.trim_end_matches(':'));
    let has_no_other_text = row.fields.iter().filter(|field| field.contains(char::is_alphabetic)).count() == 1;
    has_no_other_text && ["total", "totals", "grand total", "sum"].iter().any(|word| first.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each row as `line track/artist`, or with its problem.
    fn read(text: &str) -> Result<Vec<String>, String> {
        let listed = Listed::of(Sheet::from(text.to_owned()))?;
        let row = |(at, (entry, line)): (u64, (&OptInTrack, &u64))| match listed.problems.get(&at) {
            Some(why) => format!("{line} {}", why.split(['.', ',']).next().unwrap_or_default()),
            None => format!("{line} {}/{}", entry.track, entry.artist),
        };
        Ok((0..).zip(listed.tracks.iter().zip(&listed.lines)).map(row).collect())
    }

    #[test]
    fn tracks_are_found_however_the_file_is_laid_out() {
        let table: [(&str, &[&str]); 8] = [
            ("a\n\n\"b\"\n", &["1 a/", "3 b/"]),
            ("Track\na\n'007\n", &["2 a/", "3 007/"]),
            ("Artist;Track ID\nÅsa;a\nArtist;Track ID\nTotal;1\n", &["2 a/Åsa"]),
            ("March tracks\n\ntrack,artist\na,\"B, C\"\n", &["4 a/B, C"]),
            ("sep=;\ntrack;artist\na;b\n", &["3 a/b"]),
            ("Track,ISRC\nOverdue,SE-ABC-27-00001\n", &["2 SE-ABC-27-00001/"]),
            ("isrc\tid\nX\ta\nY\t\n", &["2 a/", "3 Y/"]),
            ("\"track\nid\",artist\na,b\n", &["3 a/b"]),
        ];
        for (text, expected) in table {
            assert_eq!(read(text).expect(text), expected, "{text}");
        }
    }

    #[test]
    fn a_bad_row_keeps_its_place_and_loses_no_other() {
        let rows = read("track\n\"a\nb\n").expect("reads");
        assert!(rows.len() == 2 && rows.concat().contains("a quote is opened and never closed"), "{rows:?}");
        assert!(rows.contains(&"3 b/".to_owned()), "{rows:?}");
        let rows = read("track,artist\na,B, C\n1.23E+11,d\n,e\n\"f;g\",h\ni,j\n").expect("reads");
        let expected = [
            "2 expected 2 fields as in the header",
            "3 a spreadsheet has shortened a number to 1",
            "4 /e",
            "5 the cell seems to have several tracks",
            "6 i/j",
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn a_file_that_names_no_tracks_is_refused_with_the_cause() {
        for (text, why) in [
            ("song,artist\na,b\n", "no column of tracks"),
            ("[\"a\"]", "JSON"),
            ("track\n", "no tracks"),
            ("", "no tracks"),
        ] {
            assert!(read(text).is_err_and(|error| error.contains(why)), "{text}: {:?}", read(text));
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "(track|isrc|artist|sep=|[aé1,;\t\"'\n ]){0,30}") {
            prop_assert!(read(&text).map_or_else(|why| !why.is_empty(), |rows| !rows.is_empty()));
        }
    }
}
