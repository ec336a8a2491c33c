//! Reads a file of tracks: a table, a workbook or JSON. A bad row is named, and the reading goes on.

use std::{collections::BTreeMap, io::Cursor, path::Path};

use andante_api::v1::TrackUpdate;
use andante_files::{
    TableError,
    json::{Document, Node},
    name::is_same,
    sheet::{self, Choice, Sheet, Trait, Traits},
    table::{Row, TITLE_LINES_MAX, Table, column_name},
    value::{self, clean},
};
use andante_frontend::{campaign::sheet::cell, failure::Failure, input::unread};

/// The largest text, which is enough for a full register.
const FILE_BYTES_MAX: u64 = 4 << 30;
/// A longer line is not the header.
const HEADER_BYTES_MAX: usize = 16 << 10;
/// The most names of JSON members whose meaning is remembered.
const KEYS_MAX: usize = 1_000;

/// The fields of [`TrackUpdate`], each with the names of its column. An earlier name wins if a file has several.
pub(super) const COLUMNS: [(&str, &str); 7] = [
    ("track_id", "track_id id track_uri uri track_identifier song_id recording_id"),
    ("title", "title track_title track_name song_title song_name recording_title song name track"),
    (
        "artist",
        "artist artists artist_name artist_names artist_name(s) track_artist primary_artist main_artist performer",
    ),
    ("isrc", "isrc isrc_code track_isrc"),
    ("owner", "owner rights_owner rights_holder record_label label label_name licensor"),
    ("eligible", "eligible is_eligible eligibility eligible?"),
    ("ineligible_reason", "ineligible_reason ineligibility_reason reason why_not"),
];
const ID: usize = 0;
/// What people and databases write for a missing value.
const BLANKS: [&str; 6] = ["-", "–", "—", "n/a", "null", "\\n"];
/// The words for an eligible track and for another one. Spreadsheets save truth values in their user's language.
const YES: &str = "yes|y|true|t|1|1.0|eligible|wahr|sant|vrai|verdadero|waar|ja|oui|si";
const NO: &str = "no|n|false|f|0|0.0|ineligible|not eligible|falsch|falskt|faux|falso|onwaar|nein|nej|nee|non";

/// How to read a file of tracks.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct Reading {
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

fn mapping(text: &str) -> Result<(String, usize), String> {
    let (header, column) = text.rsplit_once('=').ok_or("write it as HEADER=COLUMN, such as Code=track_id")?;
    let field = (0..COLUMNS.len()).find(|field| rank(*field, &column_name(column)).is_some());
    let known = || format!("{column:?} is not one of the columns {}", COLUMNS.map(|(field, _)| field).join(", "));
    Ok((column_name(header), field.ok_or_else(known)?))
}

/// The position of a name among those of a field's column.
fn rank(field: usize, name: &str) -> Option<usize> {
    COLUMNS[field].1.split(' ').position(|known| is_same(known, name.trim_end_matches(['*', ':'])))
}

/// For each field, the position of its column.
type Columns = [Option<usize>; COLUMNS.len()];
/// The line of a row, and its track or what is wrong with it.
pub(super) type Read = (u64, Result<TrackUpdate, String>);

impl Reading {
    /// Hands over each row of a file, or of standard input for `-`. Returns notes about what was skipped or interpreted.
    pub(super) fn each(&self, path: &Path, take: impl FnMut(Read)) -> anyhow::Result<Vec<String>> {
        let names = |fields: &[(&str, &str)]| -> Vec<String> {
            let known = fields.iter().flat_map(|(_, names)| names.split(' ')).map(str::to_owned);
            known.chain(self.mapped.iter().map(|(header, _)| header.clone())).collect()
        };
        let (key_columns, other_columns) = (names(&COLUMNS[..=ID]), names(&COLUMNS[ID + 1..]));
        let choice = Choice { name: self.sheet.clone(), key_columns, other_columns };
        let sheet = sheet::read_long(path, FILE_BYTES_MAX, &choice).map_err(unread)?;
        self.each_of(sheet, take).map_err(|why| Failure::usage(format!("{}: {why}", path.display())).into())
    }

    fn each_of(&self, Sheet { text, note, traits }: Sheet, take: impl FnMut(Read)) -> Result<Vec<String>, String> {
        let mut notes = Vec::from_iter(note);
        let left_out = match text.trim_start().starts_with(['{', '[']) {
            true => self.json(&text, take)?,
            false => self.table(text, &traits, &mut notes, take)?,
        };
        notes.extend((!left_out.is_empty()).then(|| format!("the columns {left_out:?} were left out")));
        Ok(notes)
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

    /// Reads a table, and returns the columns that it has left out.
    fn table(
        &self,
        mut text: String,
        traits: &Traits,
        notes: &mut Vec<String>,
        mut take: impl FnMut(Read),
    ) -> Result<Vec<String>, String> {
        let (title_lines, title_bytes) = self.title(&text);
        if text[..title_bytes].contains(char::is_alphanumeric) && !text[..title_bytes].contains("sep=") {
            notes.push(format!("the header is on line {}, so the lines above it were skipped", title_lines + 1));
        }
        text.replace_range(..title_bytes, &"\n".repeat(title_lines));
        let table = Table::new(Box::new(Cursor::new(text))).map_err(|error| error.to_string())?.skipping_bad_rows();
        let (header, columns) = (table.header().to_vec(), self.columns(table.header()));
        if let Some((from, _)) = self.mapped.iter().find(|(from, _)| !header.iter().any(|name| is_same(name, from))) {
            return Err(format!("the header has no column {from:?} to map. Its columns are {header:?}"));
        }
        let Some(id_at) = columns[ID] else {
            return Err(format!(
                "the header has no column \"track_id\" with the ids that rankers send. If one of {header:?} has them, \
                 name it with --map-column HEADER=track_id"
            ));
        };
        for row in table {
            match row {
                Ok(row) if is_filler(&row, id_at, &header) => notes.extend(
                    (notes.len() < TITLE_LINES_MAX)
                        .then(|| format!("line {} is not a track, so it was skipped", row.line)),
                ),
                Ok(row) => take((row.line, of_row(&row, columns, traits))),
                Err(TableError::Row { line, detail }) => take((line, Err(detail))),
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(left_out(&header, columns))
    }

    /// The lines and the bytes above the header, which is the first line with the most known columns.
    fn title(&self, text: &str) -> (usize, usize) {
        let lines: Vec<&str> = text.split_inclusive('\n').take(TITLE_LINES_MAX).collect();
        let known = |at: &usize| {
            // The header goes on in the next lines if a name has a line break.
            let start = text[lines[..*at].iter().map(|line| line.len()).sum()..].chars().take(HEADER_BYTES_MAX);
            let table = Table::new(Box::new(Cursor::new(start.collect::<String>()))).ok()?;
            let is_filled = lines[*at].contains(char::is_alphanumeric) && !lines[*at].contains("sep=");
            Some(self.columns(table.header()).iter().flatten().count()).filter(|count| *count > 0 && is_filled)
        };
        let header = (0..lines.len()).rev().max_by_key(known).unwrap_or(0);
        (header, lines[..header].iter().map(|line| line.len()).sum())
    }

    /// Reads JSON in any layout, and returns the members that it has left out. In JSON lines, a broken line loses no other.
    fn json(&self, text: &str, mut take: impl FnMut(Read)) -> Result<Vec<String>, String> {
        let mut layouts = BTreeMap::new();
        let mut read = |node: Node<'_>| {
            // `track list --json` prints an object around the tracks.
            let inner = node.fields(["tracks"]).ok().and_then(|[tracks]| tracks?.items().ok());
            inner.unwrap_or(vec![node]).into_iter().map(|one| (one.line(), self.of_object(one, &mut layouts))).collect()
        };
        let lines = || (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty());
        let document = Document::new(text);
        match document.values() {
            Ok(nodes) => nodes.into_iter().flat_map::<Vec<Read>, _>(&mut read).for_each(take),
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

    fn of_object(&self, node: Node<'_>, layouts: &mut BTreeMap<Vec<String>, Columns>) -> Result<TrackUpdate, String> {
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

/// Whether a row is a repeated header, a total, or a remark below the table.
fn is_filler(row: &Row, id_at: usize, header: &[String]) -> bool {
    let (first, filled) = (&row.fields[0], row.fields.iter().filter(|cell| !cell.is_empty()).count());
    let is_total = ["total", "totals", "sum", "grand total"].iter().any(|word| first.eq_ignore_ascii_case(word));
    is_same(&row.fields[id_at], &header[id_at]) || is_total || header.len() > 1 && filled == 1 && first.contains(' ')
}

fn of_row(row: &Row, columns: Columns, traits: &Traits) -> Result<TrackUpdate, String> {
    update(|field| {
        let Some(at) = columns[field] else { return Ok(None) };
        let mut text = &row.fields[at];
        for one in traits.of(row.line, at) {
            match one {
                Trait::Shown(shown) => text = shown,
                Trait::Time => return Err("the cell holds a date or a time. Format the column as text".into()),
                Trait::Uncalculated => return Err("the workbook has no result for the cell's formula".into()),
                _ => {}
            }
        }
        cell::read(text).map(|text| Some(text.into_owned()))
    })
}

/// Builds a track from the text of each field, which is `None` if the file lacks its column.
fn update(text_of: impl Fn(usize) -> Result<Option<String>, String>) -> Result<TrackUpdate, String> {
    let text = |field: usize| text_of(field).map_err(|why| format!("{}: {why}", COLUMNS[field].0));
    let [id, title, artist, isrc, owner, eligible, reason] = std::array::from_fn(text);
    let is_blank = |text: &str| BLANKS.iter().any(|blank| blank.eq_ignore_ascii_case(text));
    let plain = |text: Option<String>| text.map(|text| if is_blank(&text) { String::new() } else { text });
    let track_id = plain(id?).filter(|id| !id.is_empty()).ok_or("track_id: the value is missing")?;
    let (word, mut reason) = (plain(eligible?), plain(reason?));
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
    let (title, artist, isrc, owner) = (title?, artist?, plain(isrc?), plain(owner?));
    Ok(TrackUpdate { track_id, title, artist, isrc, owner, eligible, ineligible_reason: reason })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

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
