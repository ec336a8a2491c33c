//! Reads a file for the register: a table, a workbook or JSON. A bad row is named, and the reading goes on.

use std::{collections::BTreeMap, path::Path};

use andante_api::v1::TrackUpdate;
use andante_files::{
    json::{Document, Node},
    sheet::{self, Sheet, Traits},
    table::{Row, TITLE_LINES_MAX, blank_title},
};
use andante_formats::value::{self, clean};
use andante_rules::register::{NAME_BYTES_MAX, REASON_BYTES_MAX};

use super::{
    ARTIST, COLUMNS, Columns, ID, ISRC, Layout, Reading, TITLE, check_mapped, described, each_row, exact, open,
};
use crate::{failure::Failure, input::unread};

/// The largest text, which is enough for a full register.
const FILE_BYTES_MAX: u64 = 4 << 30;
/// The most names of JSON members whose meaning is remembered.
const KEYS_MAX: usize = 1_000;

/// What people and databases write for a missing value.
const BLANKS: [&str; 6] = ["-", "–", "—", "n/a", "null", "\\n"];
/// The words for an eligible track and for another one. Spreadsheets save truth values in their user's language.
const YES: &str = "yes|y|true|t|1|1.0|eligible|wahr|sant|vrai|verdadero|waar|ja|oui|si";
const NO: &str = "no|n|false|f|0|0.0|ineligible|not eligible|falsch|falskt|faux|falso|onwaar|nein|nej|nee|non";

/// The line of a row, and its track or what is wrong with it.
pub type Read = (u64, Result<TrackUpdate, String>);
/// A track, and what was done about those of its descriptive cells that the register would refuse.
type Mended = (TrackUpdate, Vec<String>);

impl Reading {
    /// Hands over each row of a file, or of standard input for `-`. Returns notes about what was skipped or interpreted.
    pub fn each(&self, path: &Path, take: impl FnMut(Read)) -> anyhow::Result<Vec<String>> {
        let sheet = sheet::read_long(path, FILE_BYTES_MAX, &self.choice()).map_err(unread)?;
        self.each_of(sheet, take).map_err(|why| Failure::usage(format!("{}: {why}", path.display())).into())
    }

    /// Like [`Reading::each`], for a file that has been decoded.
    pub fn each_of(
        &self,
        Sheet { text, note, traits }: Sheet,
        mut take: impl FnMut(Read),
    ) -> Result<Vec<String>, String> {
        let mut notes = Vec::from_iter(note);
        let mut mended = Vec::new();
        let mut mended_count = 0;
        let mut take = |(line, row): (u64, Result<Mended, String>)| {
            for what in row.iter().flat_map(|(_, what)| what) {
                mended_count += 1;
                mended.extend((mended_count <= TITLE_LINES_MAX).then(|| format!("line {line}, {what}")));
            }
            take((line, row.map(|(track, _)| track)));
        };
        let left_out = match text.trim_start().starts_with(['{', '[']) {
            true => self.json(&text, &mut take)?,
            false => self.table(text, &traits, &mut notes, &mut take)?,
        };
        notes.extend((!left_out.is_empty()).then(|| format!("the columns {left_out:?} were left out")));
        notes.extend(mended);
        notes.extend(
            (mended_count > TITLE_LINES_MAX).then(|| format!("{mended_count} cells in all were not taken as they are")),
        );
        Ok(notes)
    }

    /// Reads a table, and returns the columns that it has left out.
    fn table(
        &self,
        mut text: String,
        traits: &Traits,
        notes: &mut Vec<String>,
        mut take: impl FnMut((u64, Result<Mended, String>)),
    ) -> Result<Vec<String>, String> {
        let known = |header: &[String]| self.columns(header).iter().flatten().count();
        // A summary above the table may have known columns too, but it has none of ids.
        let known_with_ids = |header: &[String]| if self.columns(header)[ID].is_some() { known(header) } else { 0 };
        notes.extend(blank_title(&mut text, known_with_ids).or_else(|| blank_title(&mut text, known)).flatten());
        let table = open(text)?;
        let header = table.header().to_vec();
        let columns = self.columns(table.header());
        check_mapped(&self.mapped, &header)?;
        if columns[ID].is_none() {
            return Err(format!(
                "the header has no column \"track_id\" with the ids that rankers send. If one of {header:?} has them, \
                 name it with --map-column HEADER=track_id"
            ));
        }
        let used: Vec<usize> = columns.into_iter().flatten().collect();
        each_row(table, &Layout { used, added: 0, keeps_bare_titles: false }, notes, |line, row| {
            take((line, row.and_then(|row| of_row(&row, columns, traits))));
            Ok(())
        })?;
        Ok(left_out(&header, columns))
    }

    /// Reads JSON in any layout, and returns the members that it has left out. In JSON lines, a broken line loses no other.
    fn json(&self, text: &str, mut take: impl FnMut((u64, Result<Mended, String>))) -> Result<Vec<String>, String> {
        let mut layouts = BTreeMap::new();
        let mut read = |node: Node<'_>| {
            // `track list --json` prints an object around the tracks.
            let inner = node.fields(["tracks"]).ok().and_then(|[tracks]| tracks?.items().ok());
            inner.unwrap_or(vec![node]).into_iter().map(|one| (one.line(), self.of_object(one, &mut layouts))).collect()
        };
        let lines = || (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
        let document = Document::new(text);
        match document.values() {
            Ok(nodes) => nodes.into_iter().flat_map::<Vec<_>, _>(&mut read).for_each(take),
            Err(_) if 2 * lines().filter(|(_, line)| line.starts_with('{')).count() > lines().count() => {
                for (number, line) in lines() {
                    match Document::at_line(number, line).values() {
                        Ok(nodes) => nodes.into_iter().flat_map(&mut read).for_each(&mut take),
                        Err(error) => take((number, Err(error.cause()))),
                    }
                }
            }
            Err(error) => return Err(error.to_string()),
        }
        let mut unknown: Vec<String> = layouts.iter().flat_map(|(keys, columns)| left_out(keys, *columns)).collect();
        unknown.sort_unstable();
        unknown.dedup();
        Ok(unknown)
    }

    fn of_object(&self, node: Node<'_>, layouts: &mut BTreeMap<Vec<String>, Columns>) -> Result<Mended, String> {
        let (keys, values): (Vec<String>, Vec<_>) = node.members().map_err(|error| error.cause())?.into_iter().unzip();
        let columns = layouts.get(&keys).copied().unwrap_or_else(|| self.columns(&keys));
        if layouts.len() < KEYS_MAX {
            layouts.insert(keys, columns);
        }
        update(|field| {
            let text = |at: usize| values[at].cell().map(|text| clean(&text)).map_err(|error| error.cause());
            columns[field].map(text).transpose()
        })
    }
}

fn left_out(header: &[String], columns: Columns) -> Vec<String> {
    let unused = header.iter().enumerate().filter(|(at, name)| !name.is_empty() && !columns.contains(&Some(*at)));
    unused.map(|(_, name)| name.clone()).collect()
}

fn of_row(row: &Row, columns: Columns, traits: &Traits) -> Result<Mended, String> {
    update(|field| {
        let read = if [TITLE, ARTIST].contains(&field) { described } else { exact };
        columns[field].map(|at| read(row, at, traits)).transpose()
    })
}

/// Builds a track from the text of each field, which is `None` if the file lacks its column. A cell that only describes the
/// track never costs its row, because the row may be a takedown.
fn update(text_of: impl Fn(usize) -> Result<Option<String>, String>) -> Result<Mended, String> {
    let text = |field: usize| text_of(field).map_err(|why| format!("{}: {why}", COLUMNS[field].0));
    let [id, title, artist, isrc, owner, eligible, reason] = std::array::from_fn(text);
    let mut mended = Vec::new();
    let mut fitted = |field: usize, text: Result<Option<String>, String>, bytes_max: usize| {
        let text = text.inspect_err(|why| mended.push(format!("{why}. The cell was left out"))).ok()??;
        let mut text = text.replace("\r\n", " ").replace(char::is_control, " ");
        if text.len() > bytes_max {
            mended.push(format!("{}: the text was shortened to {bytes_max} bytes", COLUMNS[field].0));
            text.truncate(text.floor_char_boundary(bytes_max));
        }
        Some(text)
    };
    let title = fitted(TITLE, title, NAME_BYTES_MAX);
    let artist = fitted(ARTIST, artist, NAME_BYTES_MAX);
    // A reason that cannot be read may be all that makes the track ineligible.
    let reason = if matches!(eligible, Ok(Some(_))) { reason } else { Ok(reason?) };
    let isrc = fitted(ISRC, isrc, NAME_BYTES_MAX);
    let reason = fitted(COLUMNS.len() - 1, reason, REASON_BYTES_MAX);
    let is_blank = |text: &str| BLANKS.iter().any(|blank| blank.eq_ignore_ascii_case(text));
    let plain = |text: Option<String>| text.map(|text| if is_blank(&text) { String::new() } else { text });
    let track_id = plain(id?).filter(|id| !id.is_empty()).ok_or("track_id: the value is missing")?;
    let word = plain(eligible?);
    let mut reason = plain(reason);
    let is_among = |words: &str, word: &str| words.split('|').any(|known| known == word);
    let eligible = match word.as_deref().map(value::fold).as_deref() {
        None => None,
        // Two empty cells must not make a track eligible.
        Some("") => {
            reason.take_if(|reason| reason.is_empty());
            None
        }
        Some(word) if is_among(YES, word) => Some(true),
        Some(word) if is_among(NO, word) => Some(false),
        Some(_) => return Err(format!("eligible: {:?} is neither yes nor no", word.unwrap_or_default())),
    };
    let mut isrc = plain(isrc);
    let owner = plain(owner?);
    if let Some(wrong) = isrc.take_if(|isrc| !isrc.is_empty() && value::isrc(isrc).is_none()) {
        mended.push(format!("isrc: {wrong:?} is not one ISRC like SE-ABC-27-00001. The cell was left out"));
    }
    Ok((TrackUpdate { track_id, title, artist, isrc, owner, eligible, ineligible_reason: reason }, mended))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{super::mapping, *};

    fn read_with(reading: &Reading, text: &str) -> Result<Vec<Read>, String> {
        let mut rows = Vec::new();
        reading.each_of(text.to_owned().into(), |row| rows.push(row)).map(|_| rows)
    }

    fn tracks(text: &str) -> Vec<TrackUpdate> {
        read_with(&Reading::default(), text).expect(text).into_iter().map(|(_, row)| row.expect(text)).collect()
    }

    #[test]
    fn a_track_is_the_same_however_its_file_is_saved() {
        let [title, artist, owner] = ["Sun, Moon", "Åsa", ""].map(|text| Some(text.to_owned()));
        let expected =
            [TrackUpdate { track_id: "007".into(), title, artist, owner, eligible: Some(false), ..Default::default() }];
        for text in [
            "track_id,title,artist,owner,eligible\n'007,\"Sun, Moon\",Åsa,,no",
            "Catalogue of May\n\nTrack ID;Track Name;Artist Name;Record Label;UPC;Eligible?\n007;Sun, Moon;Åsa;n/a;1;FALSCH\nTotal;;;;;1",
            "id\tname\ttitle\tartist\tlabel\tisEligible\n007\tx\tSun, Moon\tÅsa\tNULL\t0\nid\tname\ttitle\tartist\tlabel\tisEligible",
            r#"{"trackId": "007", "title": "Sun, Moon", "artists": ["Åsa"], "owner": null, "eligible": false}"#,
            r#"{"tracks": [{"id": "007", "title": "Sun, Moon", "artist": "Åsa", "owner": "", "eligible": "No"}]}"#,
        ] {
            assert_eq!(tracks(text), expected, "{text}");
        }
    }

    #[test]
    fn empty_cells_never_make_a_track_eligible_beside_a_column_that_decides_it() {
        let read = tracks("id,eligible,reason\na,,\nb,,explicit");
        let read = read.iter().map(|track| (track.eligible, track.ineligible_reason.as_deref()));
        assert_eq!(Vec::from_iter(read), [(None, None), (None, Some("explicit"))]);
    }

    #[test]
    fn a_descriptive_cell_never_costs_its_row() {
        let long = "x".repeat(600);
        let text = format!(
            "artist,title,id,isrc,eligible,note,note\nTotal,'61-'62,a,SEABC2700001;SEABC2700002,no,,\n#N/A,{long},b,,no,,"
        );
        let read = tracks(&text);
        let notes = Reading::default().each_of(text.clone().into(), drop).expect("reads");
        let texts = |track: &TrackUpdate| {
            [&track.artist, &track.title, &track.isrc].map(|text| text.clone().unwrap_or("-".into()))
        };
        assert_eq!(Vec::from_iter(read.iter().map(texts)), [["Total", "'61-'62", "-"], ["-", &long[..500], ""]]);
        assert!(read.iter().all(|track| track.eligible == Some(false)));
        assert_eq!(notes.iter().filter(|note| note.starts_with("line ")).count(), 3, "{notes:?}");
    }

    #[test]
    fn a_bad_row_is_named_and_loses_no_other() {
        for (text, bad_lines) in [
            ("id,title,eligible\na,A,yes\nx,\"open,yes\nb,B,no\ny,Y\n,Z,no\nz,Z,maybe\nc,\"C\",1", &[3, 5, 6, 7][..]),
            ("id,title,eligible\na,A,yes\nx,\"open,yes\nb,B,no\nc,12\",no", &[3]),
            (
                "{\"id\":\"a\"}\n{\"id\":\"x\"\n{\"id\":\"b\"}\n{\"title\":\"y\"}\n{\"id\":{}}\n{\"id\":\"c\"}",
                &[2, 4, 5],
            ),
        ] {
            let rows = read_with(&Reading::default(), text).expect(text);
            let good = rows.iter().filter_map(|(_, row)| Some(&*row.as_ref().ok()?.track_id));
            let bad = rows.iter().filter(|(_, row)| row.is_err()).map(|(line, _)| *line);
            assert_eq!((Vec::from_iter(good), &Vec::from_iter(bad)[..]), (vec!["a", "b", "c"], bad_lines), "{text}");
        }
    }

    #[test]
    fn a_file_without_ids_is_refused_until_a_column_is_mapped() {
        let text = "Track,ISRC\nSun,SEABC2700001";
        assert!(read_with(&Reading::default(), text).expect_err("has no ids").contains("--map-column"));
        let reading = Reading { mapped: vec![mapping("ISRC=id").expect("is a column")], ..Reading::default() };
        let track = read_with(&reading, text).expect("reads").remove(0).1.expect("is a track");
        assert_eq!((Some(track.track_id), track.title.as_deref()), (track.isrc, Some("Sun")));
    }

    proptest! {
        #[test]
        fn a_good_row_survives_any_row_before_it(junk in "[a,\"' é=;]{0,12}") {
            let rows = read_with(&Reading::default(), &format!("id,title,artist\n{junk}\ngood,T,A\n")).expect("reads");
            prop_assert!(matches!(rows.last(), Some((3, Ok(track))) if track.track_id == "good"), "{rows:?}");
        }
    }
}
