//! Makes a recording from a table, which has a row for each candidate or lists of them.

use std::{collections::BTreeMap, io::BufRead};

use andante_campaign::limits::{RELEVANCE_MAX, TRACK_BYTES_MAX};
use andante_files::{name::is_same, table::Table, value};
use xxhash_rust::xxh3::xxh3_64;

use super::{AT_MAX_MS, CANDIDATES_MAX, ONLY_LISTENS, Recording, STREAM_CHANCE_DEFAULT, SURFACES_MAX, market_of};
use crate::market::visit::{Candidate, Request};

/// The names of each column. The first four columns are required. A name in the plural is that of a list.
const COLUMNS: [&[&str]; 8] = [
    &["relevance", "relevances"],
    &["track_id", "track_ids"],
    &["at_ms", "time", "timestamp"],
    &["listener", "listener_id"],
    &["stream_chance", "stream_chances"],
    &["surface"],
    &["market"],
    &["request_id"],
];
const REQUIRED: usize = 4;
/// The most candidates of all requests together. They take 1.6 GB.
const ALL_CANDIDATES_MAX: u64 = 100_000_000;
/// The rows of a request with an id may be written this far from its first one. Further away, the id has been used again.
const SPREAD_MAX_MS: u64 = 10_000;

/// Reads a time with its zone, as UTC milliseconds.
type ReadTime = fn(&str) -> Result<u64, String>;

/// A table of requests that is being read.
pub struct RequestTable {
    /// The position and the name of each of the [`COLUMNS`] that the table has.
    columns: [Option<(usize, &'static str)>; 8],
    read_time: ReadTime,
    has_decimal_commas: bool,
    recording: Recording,
    /// The position of each request, by its listener, its surface and the hash of its id, and then by its time.
    positions: BTreeMap<((usize, usize, u64), u64), usize>,
    candidates: u64,
}

impl RequestTable {
    /// Reads a table with commas, semicolons or tabs.
    ///
    /// # Errors
    /// The line and the column that are wrong, or why the file as a whole cannot be played.
    pub fn read(text: Box<dyn BufRead + Send>, read_time: ReadTime) -> Result<Recording, String> {
        let rows = Table::with_any_names(text).map_err(|error| error.to_string())?;
        let mut table = Self { has_decimal_commas: rows.separator() == ';', ..Self::new(rows.header(), read_time)? };
        let wanted = table.wanted();
        for row in rows {
            let mut row = row.map_err(|error| error.to_string())?;
            let cells = wanted.iter().map(|column| vec![std::mem::take(&mut row.fields[*column])]).collect();
            table.add(cells).map_err(|why| format!("line {}, {why}", row.line))?;
        }
        table.finish()
    }

    /// Begins a table with these columns.
    ///
    /// # Errors
    /// A column is missing, or is there twice.
    pub fn new(header: &[String], read_time: ReadTime) -> Result<Self, String> {
        let mut columns = [None; 8];
        for (at, names) in COLUMNS.into_iter().enumerate() {
            let known =
                |(column, name): (usize, &String)| Some((column, *names.iter().find(|known| is_same(known, name))?));
            match Vec::from_iter(header.iter().enumerate().filter_map(known))[..] {
                [] if at < REQUIRED => {
                    let hint = if header.iter().filter(|name| !name.is_empty()).count() <= 1 {
                        "The first line must name the columns, so remove any title above them"
                    } else if at == 0 {
                        &format!("If one of them holds the relevances, rename it. {ONLY_LISTENS}")
                    } else {
                        "Give one of them that name"
                    };
                    let found = header[..header.len().min(20)].join(", ");
                    return Err(format!("there is no column {}, only {found:.400}. {hint}", names.join(" or ")));
                }
                [] => {}
                [only] => columns[at] = Some(only),
                [(_, one), (_, other), ..] => {
                    return Err(format!("the columns {one} and {other} mean the same. Keep only one"));
                }
            }
        }
        Ok(Self {
            columns,
            read_time,
            has_decimal_commas: false,
            recording: Recording::default(),
            positions: BTreeMap::new(),
            candidates: 0,
        })
    }

    /// The positions of the columns that [`RequestTable::add`] takes, in that order.
    pub fn wanted(&self) -> Vec<usize> {
        self.columns.iter().flatten().map(|(column, _)| *column).collect()
    }

    /// Adds a row. A cell has one text, or the entries of a list.
    ///
    /// # Errors
    /// The column that is wrong, and why.
    pub fn add(&mut self, cells: Vec<Vec<String>>) -> Result<(), String> {
        let mut cells = cells.into_iter();
        let [relevances, tracks, time, listener, chances, surface, market, id] = self.columns.map(|column| {
            column.map(|(_, name)| Cell::new(name, cells.next().unwrap_or_default())).unwrap_or_default()
        });
        for other in [&relevances, &chances].into_iter().filter(|other| !other.name.is_empty()) {
            if other.texts.len() != tracks.texts.len() {
                return Err(format!(
                    "{}: it has {} entries, but {} has {}",
                    other.name,
                    other.texts.len(),
                    tracks.name,
                    tracks.texts.len()
                ));
            }
        }
        if tracks.texts.is_empty() {
            return Ok(());
        }
        let position = self.request([&time, &listener, &surface, &market, &id])?;
        self.recording.has_chances |= !chances.texts.is_empty();
        for (at, id) in tracks.texts.iter().enumerate() {
            if !(1..=TRACK_BYTES_MAX).contains(&id.len()) {
                return Err(tracks.unexpected(at, &format!("an id of 1 to {TRACK_BYTES_MAX} bytes")));
            }
            let relevance = self.number(&relevances, at, RELEVANCE_MAX)?;
            let chance = if chances.texts.is_empty() { STREAM_CHANCE_DEFAULT } else { self.number(&chances, at, 1.0)? };
            let track = self.recording.tracks.number(id.clone()) as u32;
            let candidates = &mut self.recording.requests[position].candidates;
            if candidates.iter().all(|known| known.track != track) {
                candidates.push(Candidate { track, stream_chance: chance as f32, relevance });
                self.candidates += 1;
            }
            if candidates.len() > CANDIDATES_MAX || self.candidates > ALL_CANDIDATES_MAX {
                let limits =
                    format!("a request may have at most {CANDIDATES_MAX} candidates, and a file {ALL_CANDIDATES_MAX}");
                return Err(format!("{}: {limits}", tracks.name));
            }
        }
        Ok(())
    }

    /// The recording of all rows.
    ///
    /// # Errors
    /// Why the file as a whole cannot be played.
    pub fn finish(self) -> Result<Recording, String> {
        if self.candidates < 2 * self.recording.requests() {
            return Err(format!(
                "most requests have only one track. Their rows must share a time or a request_id. {ONLY_LISTENS}"
            ));
        }
        self.recording.finished()
    }

    /// The position of a row's request, which is added if it is new.
    fn request(&mut self, [time, listener, surface, market, id]: [&Cell; 5]) -> Result<usize, String> {
        let now_ms = self.time_ms(time)?;
        let market = market_of(market.text()).ok_or_else(|| market.unexpected(0, "two letters like SE"))?;
        if listener.text().is_empty() {
            return Err(listener.unexpected(0, "an id"));
        }
        let Recording { listeners, surfaces, requests, .. } = &mut self.recording;
        let listener = listeners.number(listener.text().to_owned());
        let surface = surfaces.number(surface.text().to_ascii_lowercase());
        if surface >= SURFACES_MAX {
            return Err(format!("surface: a file may have at most {SURFACES_MAX} surfaces"));
        }
        let has_id = !id.text().is_empty();
        let key = (listener, surface, xxh3_64(id.text().as_bytes()));
        let spread_ms = if has_id { SPREAD_MAX_MS } else { 0 };
        let near = (key, now_ms.saturating_sub(spread_ms))..=(key, now_ms + spread_ms);
        if let Some((_, position)) = self.positions.range(near).next() {
            return Ok(*position);
        }
        let position = requests.len();
        requests.push(Request { number: 0, now_ms, listener, surface, market, candidates: Vec::new() });
        self.recording.reuses_ids |= has_id && self.positions.range((key, 0)..=(key, u64::MAX)).next().is_some();
        self.positions.insert((key, now_ms), position);
        Ok(position)
    }

    fn time_ms(&mut self, cell: &Cell) -> Result<u64, String> {
        let text = cell.text();
        let read = match text.parse::<f64>() {
            Ok(ms) if cell.name == "at_ms" && ms >= 0.0 => Ok(ms as u64),
            // Only a name with a unit may count from 0, because seconds would look like that.
            Ok(ms) => (self.read_time)(&format!("{:.0}", ms.trunc())),
            Err(_) => (self.read_time)(text).or_else(|why| {
                self.recording.assumes_utc = true;
                (self.read_time)(&format!("{text}Z")).map_err(|_| why)
            }),
        };
        let ms = read.map_err(|why| format!("{}: {why}", cell.name))?;
        if ms < AT_MAX_MS { Ok(ms) } else { Err(cell.unexpected(0, "a time in milliseconds like 1805011200000")) }
    }

    fn number(&self, cell: &Cell, at: usize, max: f64) -> Result<f64, String> {
        let text = &cell.texts[at];
        let plain = if self.has_decimal_commas { text.replace(',', ".").parse() } else { text.parse() };
        let number = plain.or_else(|_| value::decimal(text)).ok().filter(|number| (0.0..=max).contains(number));
        // The addition turns -0 into 0.
        number.map(|number| number + 0.0).ok_or_else(|| cell.unexpected(at, &format!("a number from 0 to {max}")))
    }
}

#[derive(Default)]
struct Cell {
    /// It is empty if the table lacks the column.
    name: &'static str,
    texts: Vec<String>,
}

impl Cell {
    /// Splits a list that is written as one text, such as `["a", "b"]` or `a;b`.
    fn new(name: &'static str, mut texts: Vec<String>) -> Self {
        if let ("relevances" | "track_ids" | "stream_chances", [text]) = (name, &texts[..]) {
            let text = text.trim_matches(['[', ']', '{', '}']);
            let separator = [';', '|', ','].into_iter().find(|separator| text.contains(*separator)).unwrap_or(' ');
            let entries = text.split(separator).map(|entry| entry.trim().trim_matches(['"', '\'']));
            texts = entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect();
        }
        Self { name, texts }
    }

    fn text(&self) -> &str {
        self.texts.first().map_or("", String::as_str)
    }

    fn unexpected(&self, at: usize, expected: &str) -> String {
        format!("{}: expected {expected}, got \"{:.60}\"", self.name, self.texts.get(at).map_or("", String::as_str))
    }
}
