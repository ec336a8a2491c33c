//! Makes a recording from the rows of files in any format. A row has one candidate, or lists of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Cursor,
};

use andante_campaign::spec::wrong_surface;
use andante_files::{
    json::{Document, with_quoted_words},
    table::{Field, Table},
};
use andante_formats::name::is_same;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Recording, STREAM_CHANCE_DEFAULT,
    cell::{Cell, ReadTime},
    columns::{Columns, Naming},
    grouping::{Origins, Place},
    json::Record,
};
use crate::market::visit::{Candidate, Request};

/// The most candidates of a request, as in the API, and the most surfaces of a recording.
const CANDIDATES_MAX: usize = 500;
const SURFACES_MAX: usize = 1_024;
/// The most candidates of all requests together. They take 1.6 GB.
const ALL_CANDIDATES_MAX: u64 = 100_000_000;
/// The rows of a request with an id may be written this far from its first one. Further away, the id has been used again.
const SPREAD_MAX_MS: u64 = 10_000;
/// Further ignored columns are not named.
const IGNORED_MAX: usize = 30;

/// Reads the requests of one or more files.
pub struct RequestReader {
    naming: Naming,
    read_time: ReadTime,
    /// The columns that have one value in the whole current file.
    constants: Vec<(String, String)>,
    /// The number of the file's own columns, which come before those.
    own_columns: usize,
    has_decimal_commas: bool,
    /// Whether the current row comes from the decision log.
    is_decision: bool,
    recording: Recording,
    origins: Origins,
    /// The position of each request, by its listener, its surface and the hash of its id, and then by its time.
    positions: BTreeMap<((usize, usize, u64), u64), usize>,
    /// For each request whose rows give positions, the track and the position of those candidates.
    orders: BTreeMap<usize, Vec<(u32, f32)>>,
    candidates: u64,
    /// The headers of the [`Naming`] that a file has had.
    mapped: BTreeSet<String>,
}

impl RequestReader {
    /// `read_time` reads the times that are not numbers of milliseconds.
    pub fn new(naming: Naming, read_time: ReadTime) -> Self {
        Self {
            naming,
            read_time,
            constants: Vec::new(),
            own_columns: 0,
            has_decimal_commas: false,
            is_decision: false,
            recording: Recording::default(),
            origins: Origins::default(),
            positions: BTreeMap::new(),
            orders: BTreeMap::new(),
            candidates: 0,
            mapped: BTreeSet::new(),
        }
    }

    /// Begins one of several files. Its `constants` are columns with their values, which its folders have in their names.
    pub fn begin_part(&mut self, name: String, constants: Vec<(String, String)>) {
        self.origins.parts.push(name);
        self.constants = constants;
        self.has_decimal_commas = false;
        self.is_decision = false;
    }

    /// Reads JSON objects, or a table with commas, semicolons or tabs.
    ///
    /// # Errors
    /// The line and the column that are wrong.
    pub fn read_text(&mut self, text: String) -> Result<(), String> {
        if matches!(text.trim_start().chars().next(), Some('{' | '[') | None) {
            return self.read_json(&with_quoted_words(&text));
        }
        let rows = Table::with_any_names(Box::new(Cursor::new(text))).map_err(|error| error.to_string())?;
        self.has_decimal_commas = rows.separator() == ';';
        let (columns, wanted) = self.columns(rows.header())?;
        for row in rows {
            let mut row = row.map_err(|error| error.to_string())?;
            let fields = wanted.iter().map(|column| Field::One(std::mem::take(&mut row.fields[*column]))).collect();
            self.add(&columns, ("line", row.line), fields)?;
        }
        Ok(())
    }

    fn read_json(&mut self, text: &str) -> Result<(), String> {
        let document = Document::new(text);
        let mut header = Vec::new();
        let mut found = Err("the object is empty".to_owned());
        // A request without candidates lacks their columns. That is an error only if all records do.
        let mut incomplete = None;
        for object in document.values()? {
            let Some(record) = Record::new(object)? else { continue };
            if record.header != header {
                header.clone_from(&record.header);
                found = self.columns(&header);
            }
            match found.as_ref().map_err(|why| format!("line {}: {why}", object.line())) {
                Ok((columns, wanted)) => {
                    let fields = wanted.iter().map(|column| record.field(*column)).collect::<Result<_, _>>()?;
                    self.is_decision = record.is_decision;
                    self.add(columns, ("line", object.line()), fields)?;
                }
                Err(why) if record.has_empty_list() && why.contains("no column relevance") => incomplete = Some(why),
                Err(why) => return Err(why),
            }
        }
        incomplete.filter(|_| self.candidates == 0).map_or(Ok(()), Err)
    }

    /// Finds the columns in a header. Also returns the positions of those that [`RequestReader::add`] takes, in that order.
    ///
    /// # Errors
    /// A column is missing, or is there twice.
    pub fn columns(&mut self, own: &[String]) -> Result<(Columns, Vec<usize>), String> {
        self.constants.retain(|(name, _)| !own.iter().any(|other| is_same(other, name)));
        let header = Vec::from_iter(own.iter().chain(self.constants.iter().map(|(name, _)| name)).cloned());
        let columns = Columns::find(&header, &self.naming)?;
        let mut wanted = columns.wanted();
        let ignored = &mut self.recording.contents.ignored_columns;
        for (position, name) in header.iter().enumerate() {
            if !wanted.contains(&position) && !name.is_empty() && ignored.len() < IGNORED_MAX {
                ignored.insert(format!("{name:.60}"));
            }
            let mapped = self.naming.mapped.iter().filter(|(from, _)| is_same(from, name));
            self.mapped.extend(mapped.map(|(from, _)| from.clone()));
        }
        wanted.retain(|position| *position < own.len());
        self.own_columns = own.len();
        Ok((columns, wanted))
    }

    /// The headers of the [`Naming`]'s mappings that the files have had.
    pub fn mapped_headers(&self) -> Vec<String> {
        self.mapped.iter().cloned().collect()
    }

    /// Notes that times were taken to be in UTC, although their file names no zone.
    pub fn note_missing_zone(&mut self) {
        self.recording.assumes_utc = true;
    }

    /// Adds a row. Its place is a word such as `line`, and a number.
    ///
    /// # Errors
    /// The place and the column that is wrong, and why.
    pub fn add(
        &mut self,
        columns: &Columns,
        (word, number): (&'static str, u64),
        fields: Vec<Field>,
    ) -> Result<(), String> {
        let mut fields = fields.into_iter();
        let cells = columns.0.each_ref().map(|column| {
            let Some(column) = column else { return Cell::default() };
            let field = match column.position.checked_sub(self.own_columns) {
                Some(constant) => Field::One(self.constants[constant].1.clone()),
                None => fields.next().unwrap_or(Field::One(String::new())),
            };
            Cell::new(column, field)
        });
        let place = Place { part: self.origins.parts.len().checked_sub(1), word, number };
        self.add_cells(cells, place).map_err(|why| format!("{word} {number}, {why}"))
    }

    fn add_cells(&mut self, cells: [Cell; 9], place: Place) -> Result<(), String> {
        let [mut relevances, mut tracks, time, listener, mut chances, surface, market, id, mut order] = cells;
        if tracks.is_empty() && relevances.is_empty() {
            return Ok(());
        }
        if tracks.name == "track_ids" || relevances.name == "relevances" || relevances.text().starts_with('[') {
            [&mut relevances, &mut tracks, &mut chances, &mut order].into_iter().for_each(Cell::split);
        }
        let has_chances = !chances.is_empty();
        if chances.name == "stream_chance" && chances.texts.len() == 1 {
            chances.texts.resize(tracks.texts.len(), chances.text().to_owned());
        }
        for other in [Some(&relevances), has_chances.then_some(&chances)].into_iter().flatten() {
            if other.texts.len() != tracks.texts.len() {
                let [entries, expected] = [other, &tracks].map(|cell| cell.texts.len());
                return Err(format!(
                    "{}: it has {entries} entries, but {} has {expected}",
                    other.header, tracks.header
                ));
            }
        }
        if tracks.texts.is_empty() {
            return Ok(());
        }
        let position = self.request([&time, &listener, &surface, &market, &id], tracks.is_list, place)?;
        self.recording.lacks_chances |= !has_chances;
        self.recording.has_chances |= has_chances;
        for at in 0..tracks.texts.len() {
            let track = self.recording.tracks.number(tracks.track_id(at)?) as u32;
            let relevance = relevances.relevance(at, self.has_decimal_commas)?;
            let chance = if has_chances { chances.chance(at, self.has_decimal_commas)? } else { STREAM_CHANCE_DEFAULT };
            if at < order.texts.len() {
                // As with a relevance, a missing or negative number is NaN.
                let number = order.relevance(at, self.has_decimal_commas)?;
                if !number.is_nan() {
                    self.orders.entry(position).or_default().push((track, number as f32));
                }
            }
            let candidates = &mut self.recording.requests[position].candidates;
            if let Some(known) = candidates.iter_mut().find(|known| known.track == track) {
                // A node also takes the highest relevance of a repeated track. `max` ignores NaN.
                known.relevance = known.relevance.max(relevance);
                self.origins.note_repeat(position, place);
                continue;
            }
            candidates.push(Candidate { track, stream_chance: chance as f32, relevance });
            self.candidates += 1;
            if candidates.len() > CANDIDATES_MAX {
                let remedy = "Keep its most relevant ones. If these rows are several requests, add a column request_id";
                return Err(format!(
                    "{}: a request may have at most {CANDIDATES_MAX} candidates. {remedy}",
                    tracks.header
                ));
            }
        }
        if self.candidates > ALL_CANDIDATES_MAX {
            return Err(format!(
                "{}: the requests may have at most {ALL_CANDIDATES_MAX} candidates in all",
                tracks.header
            ));
        }
        Ok(())
    }

    /// The position of a row's request, which is added if it is new. A row with lists and without an id is a whole request.
    fn request(&mut self, cells: [&Cell; 5], has_lists: bool, place: Place) -> Result<usize, String> {
        let [time, listener, surface, market, id] = cells;
        let (now_ms, lacks_zone) = time.time_ms(self.read_time)?;
        self.recording.assumes_utc |= lacks_zone;
        let market = market.market()?;
        let Recording { listeners, surfaces, requests, lacks_listeners, reuses_ids, surface_refusal, .. } =
            &mut self.recording;
        let listener = match listener.id()? {
            "" if self.is_decision => {
                *lacks_listeners = true;
                listeners.number(&format!("\n{}", requests.len()))
            }
            "" => return Err(listener.unexpected(0, "an id")),
            name => listeners.number(name),
        };
        let surface = surface.single()?;
        if surface_refusal.is_none() && !surface.is_empty() {
            *surface_refusal = wrong_surface(surface);
        }
        let surface = surfaces.number(&surface.to_ascii_lowercase());
        if surface >= SURFACES_MAX {
            return Err(format!("surface: a file may have at most {SURFACES_MAX} surfaces"));
        }
        let id = id.id()?;
        let has_id = !id.is_empty();
        if has_id || !has_lists {
            let key = (listener, surface, xxh3_64(id.as_bytes()));
            let spread_ms = if has_id { SPREAD_MAX_MS } else { 0 };
            let near = (key, now_ms.saturating_sub(spread_ms))..=(key, now_ms + spread_ms);
            if let Some((_, position)) = self.positions.range(near).next() {
                return Ok(*position);
            }
            *reuses_ids |= has_id && self.positions.range((key, 0)..=(key, u64::MAX)).next().is_some();
            self.positions.insert((key, now_ms), requests.len());
        }
        self.origins.add_request(place, !has_id && !has_lists);
        requests.push(Request { now_ms, listener, surface, market, ..Request::default() });
        Ok(requests.len() - 1)
    }

    /// The recording of all rows.
    ///
    /// # Errors
    /// Why the requests as a whole cannot be played.
    pub fn finish(mut self) -> Result<Recording, String> {
        self.recording.doubts = self.origins.check(&self.recording)?;
        for (request, mut order) in self.orders {
            order.sort_by(|one, other| one.1.total_cmp(&other.1));
            // The candidates without a position come last, in the order of their rows.
            let rank = |track: u32| order.iter().position(|entry| entry.0 == track).unwrap_or(usize::MAX);
            self.recording.requests[request].candidates.sort_by_cached_key(|candidate| rank(candidate.track));
        }
        Ok(self.recording.finished())
    }
}
