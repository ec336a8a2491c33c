//! Files with the tracks of a selection: a table with a column of tracks, or a plain list.
//!
//! A row that cannot be read is sent without its track. The node then refuses it as it does any other bad entry, and
//! keeps a replacement from withdrawing the track that the row may have meant.

use std::{collections::BTreeMap, path::Path};

use andante_api::v1::{OptInTrack, RefusedTrack, SelectionDifference};
use andante_client::{CallError, Client};
use andante_files::{
    sheet::{self, Choice, Sheet, Trait, Traits},
    table::{Row, TITLE_LINES_MAX, blank_title},
};
use andante_formats::value;

use super::columns::{Columns, ListReading, TRACKS};
use crate::{
    campaign::sheet::{ISRC_NAMES, TRACK_ID_NAMES, how_to_map, is_among},
    failure::Failure,
    input::unread,
    isrcs,
    look::first_of,
    track_list::{self, Layout, described, each_row, exact},
};

/// The largest file, which has room for a million rows of a catalogue with many columns.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The most rows, which is what a call can have.
const ROWS_MAX: usize = 2_000_000;
const COLUMNS_NAMED: usize = 8;
const ROWS_NAMED: usize = 20;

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
    /// The rows that have an ISRC beside their id, each with its position.
    isrcs: Vec<isrcs::Pair>,
}

impl Listed {
    /// Reads a file, or standard input for `-`.
    pub fn read(path: &Path, reading: &ListReading) -> anyhow::Result<Self> {
        let read = |choice: &Choice| sheet::read(path, FILE_BYTES_MAX, choice);
        // A pipe can be read only once.
        let sheet = if path.is_file() { Self::sheet(reading, read) } else { read(&reading.any_sheet()) };
        Ok(Self::of(sheet.map_err(unread)?, reading)
            .map_err(|why| Failure::usage(format!("{}: {why}", path.display())))?)
    }

    /// The first rows that could not be read, each with its line and the reason.
    pub fn unread(&self) -> Vec<String> {
        let line = |position: &u64| self.lines.get(*position as usize).copied().unwrap_or_default();
        self.problems.iter().take(ROWS_NAMED).map(|(position, why)| format!("line {}: {why}", line(position))).collect()
    }

    /// Reads the sheet with the tracks. A sheet with a column such as `ISRC` wins over an earlier one with `Song ID`.
    pub fn sheet<E>(reading: &ListReading, read: impl Fn(&Choice) -> Result<Sheet, E>) -> Result<Sheet, E> {
        let is_preferred = |sheet: &Sheet| {
            let mut head: String = sheet.text.split_inclusive('\n').take(TITLE_LINES_MAX).collect();
            let known =
                |header: &[String]| usize::from(reading.find(header).is_some_and(|found| !found.is_last_resort));
            blank_title(&mut head, known).is_some()
        };
        let first = read(&reading.any_sheet())?;
        // A workbook with further sheets always has a note about them.
        if first.note.is_none() || is_preferred(&first) {
            return Ok(first);
        }
        Ok(read(&reading.preferred_sheet()).ok().filter(is_preferred).unwrap_or(first))
    }

    /// Finds the tracks in a sheet, or says why it has none.
    pub fn of(Sheet { mut text, note, traits }: Sheet, reading: &ListReading) -> Result<Self, String> {
        let mut listed = Self { notes: Vec::from_iter(note), ..Self::default() };
        let title = blank_title(&mut text, |header| reading.find(header).map_or(0, |columns| columns.all().len()));
        let added = u64::from(title.is_none());
        if title.is_none() {
            check_plain(&text)?;
            listed.notes.push("the file has no header, so each line was read as one track".to_owned());
            text.insert_str(0, "track\n");
        }
        listed.notes.extend(title.flatten());
        let table = track_list::open(text)?;
        let header = table.header().to_vec();
        let columns = reading.columns(&header)?;
        let is_unused = |at: &usize| !columns.all().contains(at) && !header[*at].is_empty();
        let unused: Vec<String> = (0..header.len()).filter(is_unused).map(|at| header[at].clone()).collect();
        let used = &header[columns.tracks[0]];
        if !unused.is_empty() {
            let unused = first_of(&unused, COLUMNS_NAMED);
            listed.notes.push(format!("the tracks are in the column {used}. These columns were not read: {unused}"));
        }
        // Beside a column `id`, which may hold row numbers, a column `track` may have the ids instead of titles.
        let rivals = [TRACK_ID_NAMES, ISRC_NAMES].into_iter().chain(is_among("id", used).then_some(TRACKS));
        let could_have_tracks = |name: &&String| *name != used && rivals.clone().any(|names| is_among(names, name));
        if let Some(other) = header.iter().find(could_have_tracks).filter(|_| !is_among("track_id", used)) {
            let advice = how_to_map(&format!("{other}=track_id"), reading.is_form);
            listed.notes.push(format!("if the tracks are in the column {other} and not in {used}, {advice}"));
        }
        // A replacement would withdraw the track of a row that is skipped.
        let layout = Layout { used: columns.all(), added, keeps_bare_titles: true };
        let mut notes = std::mem::take(&mut listed.notes);
        each_row(table, &layout, &mut notes, |line, row| {
            let isrc = row.as_ref().ok().and_then(|row| columns.isrc_beside_id(row));
            let entry = row.and_then(|row| columns.entry(&row, &traits));
            if let (Some(isrc), Ok(entry)) = (isrc, &entry)
                && !entry.track.is_empty()
            {
                listed.isrcs.push(isrcs::Pair { row: listed.tracks.len() as u64, id: entry.track.clone(), isrc });
            }
            listed.add(line, entry)
        })?;
        listed.notes = notes;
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

    /// Refuses each row whose id and ISRC belong to different tracks in the register.
    pub async fn check_isrcs(&mut self, client: &Client) -> Result<(), CallError> {
        for (position, why) in isrcs::conflicts(client, &std::mem::take(&mut self.isrcs)).await? {
            self.problems.insert(position, why);
            self.tracks[position as usize] = OptInTrack::default();
        }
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
    fn isrc_beside_id(&self, row: &Row) -> Option<String> {
        let [id, isrc] = self.tracks[..] else { return None };
        value::isrc(&row.fields[isrc]).filter(|_| !row.fields[id].is_empty())
    }

    fn entry(&self, row: &Row, traits: &Traits) -> Result<OptInTrack, String> {
        let at = self.tracks.iter().copied().find(|at| !row.fields[*at].is_empty());
        if at.into_iter().chain(self.artist).any(|at| traits.has(row.line, at, &Trait::Struck)) {
            return Err("the row is struck through. Delete it, or remove that format".to_owned());
        }
        let track = at.map(|at| exact(row, at, traits)).transpose()?.unwrap_or_default();
        if track.contains([',', ';', '\t', '\n']) {
            return Err("the cell seems to have several tracks. Give each one a row of its own".to_owned());
        }
        if at.is_some() && at == self.isrc && value::isrc(&track).is_none() {
            return Err(format!("{track:?} is not an ISRC like SE-ABC-27-00001"));
        }
        let mut artist = self.artist.and_then(|at| described(row, at, traits).ok()).unwrap_or_default();
        artist.truncate(artist.floor_char_boundary(andante_rules::register::NAME_BYTES_MAX));
        Ok(OptInTrack { track, artist })
    }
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Each row as `line track/artist`, or with its problem.
    fn read(text: &str) -> Result<Vec<String>, String> {
        let listed = Listed::of(Sheet::from(text.to_owned()), &ListReading::default())?;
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
            (
                "isrc\tid\nX\ta\nSEABC2700001\t\nY\t\n",
                &["2 a/", "3 SEABC2700001/", "4 \"Y\" is not an ISRC like SE-ABC-27-00001"],
            ),
            ("\"track\nid\",artist\na,b\n", &["3 a/b"]),
        ];
        for (text, expected) in table {
            assert_eq!(read(text).expect(text), expected, "{text}");
        }
    }

    #[test]
    fn an_id_is_kept_for_the_check_against_its_isrc() {
        for header in ["ID,ISRC", "Tracks,ISRCs", "Track,ISRC codes"] {
            let listed =
                Listed::of(format!("{header}\nt1,SE-ABC-27-00001\n").into(), &ListReading::default()).expect(header);
            assert_eq!(
                listed.isrcs,
                [isrcs::Pair { row: 0, id: "t1".into(), isrc: "SEABC2700001".into() }],
                "{header}"
            );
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
