//! Reads a file of ranked requests, and fits the campaigns of a sheet to its time.

mod table;

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
};

use andante_api::v1::CampaignSpec;
use andante_campaign::{
    limits::{RELEVANCE_MAX, TRACK_BYTES_MAX},
    markets::served_as,
    proto::Spec,
    traffic::{HOUR_MS, HOURS, Shape},
};
use andante_files::{
    JsonError,
    json::{Document, Node},
    value,
};
use andante_rules::review::stored_settings;

pub use self::table::RequestTable;
use super::{
    DAY_MS, FLIGHT_MAX_MS, FLIGHT_MIN_MS, START_MS,
    survey::Popularity,
    visit::{Candidate, Request},
};

/// The largest text of a recording. It holds about 300,000 requests with a hundred candidates.
pub const RECORDING_BYTES_MAX: u64 = 1 << 30;
/// The most candidates of a request, as in the API, and the most surfaces of a recording.
const CANDIDATES_MAX: usize = 500;
const SURFACES_MAX: usize = 1_024;
/// The most campaigns of a sheet. Each has a cell on every simulated node.
pub const SHEET_CAMPAIGNS_MAX: usize = 20_000;
/// The start of the year 2200. A later time is probably in microseconds.
const AT_MAX_MS: u64 = 7_258_118_400_000;
/// The years 2001 to 2200 in seconds. Times in milliseconds may count from 0, so such a time is only doubtful.
const LIKE_SECONDS: Range<u64> = 1_000_000_000..AT_MAX_MS / 1_000;
/// The chance of a stream if a request gives none.
const STREAM_CHANCE_DEFAULT: f64 = 0.65;
/// The market of a request that names none. ISO 3166 leaves this code unassigned.
const NO_MARKET: [u8; 2] = *b"ZZ";
const ONLY_LISTENS: &str = "A replay needs all candidates of each request, with their relevances. A file of listens cannot be \
                            replayed, because it lacks the tracks that were not played";
const NEEDS_LISTS: &str = "In JSON, each line is one request, with the lists track_ids and relevances";
const WEEK_MS: u64 = 7 * DAY_MS;
/// A longer pause between a listener's requests ends a visit.
const PAUSE_MAX_MS: u64 = HOUR_MS / 2;

/// Ranked requests from a real service.
#[derive(Debug, Default)]
pub struct Recording {
    /// In the order of time.
    pub(super) requests: Vec<Request>,
    /// The number of requests in each visit.
    pub(super) visit_lengths: Vec<u32>,
    pub(super) tracks: Names,
    pub(super) surfaces: Names,
    pub(super) listeners: Names,
    /// The campaigns of a sheet. If there are none, the market draws its own.
    pub(super) campaigns: Vec<Spec>,
    has_chances: bool,
    /// Whether some times had no zone.
    assumes_utc: bool,
    has_times_like_seconds: bool,
    /// Whether requests of one listener at different times had the same id.
    reuses_ids: bool,
}

/// Numbers names in the order in which they first come.
#[derive(Debug, Default)]
pub(super) struct Names {
    pub(super) list: Vec<String>,
    pub(super) numbers: HashMap<String, usize>,
}

impl Names {
    fn number(&mut self, name: String) -> usize {
        *self.numbers.entry(name).or_insert_with_key(|name| {
            self.list.push(name.clone());
            self.list.len() - 1
        })
    }
}

impl Recording {
    /// Reads JSON objects with `at_ms`, `listener`, `track_ids` and `relevances`, and optionally `surface`, `market` and
    /// `stream_chances`. Of the output of `andante feed decisions`, it reads the requests for offers and slots.
    ///
    /// # Errors
    /// The line and the field that are wrong, or why the file as a whole cannot be played.
    pub fn read(text: &str) -> Result<Self, String> {
        let document = Document::new(text);
        let mut recording = Self::default();
        document.values()?.into_iter().try_for_each(|record| recording.add(record))?;
        recording.finished()
    }

    /// Orders the requests, and checks them as a whole.
    fn finished(mut self) -> Result<Self, String> {
        let requests = &mut self.requests;
        requests.sort_by_key(|request| request.now_ms);
        let (first, last) = requests.first().zip(requests.last()).ok_or("the file has no request with candidates")?;
        let first_ms = first.now_ms;
        let length_ms = last.now_ms - first.now_ms;
        if !(FLIGHT_MIN_MS..=FLIGHT_MAX_MS).contains(&length_ms) {
            let [length, least, most] = [length_ms, FLIGHT_MIN_MS, FLIGHT_MAX_MS].map(value::length_text);
            return Err(format!("at_ms: the requests must span {least} to {most}, but they span {length}"));
        }
        self.has_times_like_seconds = LIKE_SECONDS.contains(&first_ms);
        // Times may count from 0. Whole weeks keep the hour and the weekday.
        let shift_ms = START_MS.saturating_sub(first_ms).next_multiple_of(WEEK_MS);
        requests.iter_mut().for_each(|request| request.now_ms += shift_ms);
        self.join_visits();
        Ok(self)
    }

    /// Gives each request the number of its visit. A request continues the previous one of its listener and surface if it
    /// follows soon and lacks one of that request's candidates. Otherwise the ranker has not left out what was heard.
    fn join_visits(&mut self) {
        let mut latest: HashMap<(usize, usize), usize> = HashMap::new();
        for at in 0..self.requests.len() {
            let request = &self.requests[at];
            let continued = latest.insert((request.listener, request.surface), at).map(|at| &self.requests[at]);
            let continued =
                continued.filter(|previous| request.now_ms - previous.now_ms <= PAUSE_MAX_MS).filter(|previous| {
                    let tracks: HashSet<u32> = request.candidates.iter().map(|candidate| candidate.track).collect();
                    previous.candidates.iter().any(|candidate| !tracks.contains(&candidate.track))
                });
            let number = continued.map_or(self.visit_lengths.len() as u64, |previous| previous.number);
            self.visit_lengths.extend(continued.is_none().then_some(0));
            self.visit_lengths[number as usize] += 1;
            self.requests[at].number = number;
        }
    }

    fn add(&mut self, record: Node) -> Result<(), JsonError> {
        let [kind, mode, at_ms, listener, surface, market, tracks, relevances, chances] = record.fields([
            "type",
            "mode",
            "at_ms",
            "listener",
            "surface",
            "market",
            "track_ids",
            "relevances",
            "stream_chances",
        ])?;
        let word = |node: Option<Node>| node.and_then(|node| node.text().ok());
        let kind = word(kind);
        let mode = word(mode);
        if matches!(kind.as_deref(), Some("claim" | "dropped")) || mode.as_deref() == Some("preview") {
            return Ok(());
        }
        let missing = |field: &str| record.wrong(field, "it is missing");
        if tracks.is_none() && relevances.is_none() {
            return Err(record.wrong("track_ids", format!("it is missing. {NEEDS_LISTS}. {ONLY_LISTENS}")));
        }
        self.has_chances |= chances.is_some();
        let at_ms = at_ms.ok_or_else(|| missing("at_ms"))?;
        let now_ms = at_ms.whole().filter(|ms| *ms < AT_MAX_MS);
        let now_ms = now_ms.ok_or_else(|| at_ms.unexpected("at_ms", "a time in milliseconds like 1805011200000"))?;
        let listener = id(listener.ok_or_else(|| missing("listener"))?, "listener")?;
        let surface = surface.map(|node| id(node, "surface")).transpose()?.unwrap_or_default().to_ascii_lowercase();
        let market = market.map_or(Ok(NO_MARKET), market_code)?;
        let tracks = list(tracks.ok_or_else(|| missing("track_ids"))?, "track_ids", None)?;
        let relevances = list(relevances.ok_or_else(|| missing("relevances"))?, "relevances", Some(tracks.len()))?;
        let chances = chances.map(|node| list(node, "stream_chances", Some(tracks.len()))).transpose()?;

        let mut candidates = Vec::with_capacity(tracks.len());
        let mut seen = HashSet::with_capacity(tracks.len());
        for (at, (track, relevance)) in tracks.into_iter().zip(relevances).enumerate() {
            let relevance = match number(relevance, ("relevances", at), RELEVANCE_MAX) {
                // The decision log has the relevances as the caller gave them. The node left an invalid one out.
                Err(_) if kind.as_deref() == Some("decision") => continue,
                relevance => relevance?,
            };
            let chance = chances.as_ref().map(|chances| number(chances[at], ("stream_chances", at), 1.0));
            let stream_chance = chance.unwrap_or(Ok(STREAM_CHANCE_DEFAULT))? as f32;
            let track = self.tracks.number(track_id(track, at)?) as u32;
            if seen.insert(track) {
                candidates.push(Candidate { track, stream_chance, relevance });
            }
        }
        if !candidates.is_empty() {
            let listener = self.listeners.number(listener);
            let surface = self.surfaces.number(surface);
            if surface >= SURFACES_MAX {
                return Err(record.wrong("surface", format!("a file may have at most {SURFACES_MAX} surfaces")));
            }
            self.requests.push(Request { number: 0, now_ms, listener, surface, market, candidates });
        }
        Ok(())
    }

    /// Adds the campaigns of a sheet, each with its line. Their dates are stretched, so that the earliest start is the
    /// first request and the latest end is the last one. A campaign without a start begins at `now_ms`. Returns notes on
    /// the settings that the market cannot follow.
    ///
    /// # Errors
    /// The line and the field that a cluster would refuse.
    pub fn add_campaigns(&mut self, sheet: Vec<(u64, CampaignSpec)>, now_ms: u64) -> Result<Vec<String>, String> {
        if !(1..=SHEET_CAMPAIGNS_MAX).contains(&sheet.len()) {
            return Err(format!("the file must have from 1 to {SHEET_CAMPAIGNS_MAX} campaigns"));
        }
        let mut names = HashSet::new();
        for (line, given) in sheet {
            // The flight may be over by now.
            let created_ms = if given.start_ms > 0 { given.start_ms } else { now_ms };
            let spec = stored_settings(&given, created_ms).map_err(|violations| {
                let each = violations.iter().map(|violation| {
                    format!("line {line}, {}: {}", violation.field.trim_start_matches("spec."), violation.description)
                });
                each.collect::<Vec<_>>().join("\n")
            })?;
            if !names.insert(spec.name.clone()) {
                return Err(format!("line {line}, name: {:?} is in the file more than once", spec.name));
            }
            self.campaigns.push(spec);
        }
        let [start_ms, end_ms] = self.span_ms();
        let (first_ms, last_ms) =
            self.campaigns.iter().fold((u64::MAX, 0), |(a, b), spec| (a.min(spec.start_ms), b.max(spec.end_ms)));
        let stretched = |ms: u64| {
            start_ms
                + (u128::from(ms - first_ms) * u128::from(end_ms - start_ms) / u128::from(last_ms - first_ms)) as u64
        };
        let has_markets = self.requests.iter().any(|request| request.market != NO_MARKET);
        let mut targeted = 0;
        let markets = HashSet::<_>::from_iter(self.requests.iter().map(|request| served_as(request.market)));
        let is_asked = |code: &String| code.as_bytes().try_into().is_ok_and(|code| markets.contains(&served_as(code)));
        let mut absent = 0;
        let mut without_surface = 0;
        let mut without_market = 0;
        let mut capped = 0;
        for spec in &mut self.campaigns {
            let was_cap_in_the_way = is_cap_in_the_way(spec);
            spec.start_ms = stretched(spec.start_ms);
            spec.end_ms = stretched(spec.end_ms).max(spec.start_ms + FLIGHT_MIN_MS);
            targeted += usize::from(!has_markets && !std::mem::take(&mut spec.markets).is_empty());
            absent += usize::from(!spec.tracks.iter().any(|track| self.tracks.numbers.contains_key(track)));
            let has_surface = spec.surfaces.iter().any(|surface| self.surfaces.numbers.contains_key(surface));
            without_surface += usize::from(!spec.surfaces.is_empty() && !has_surface);
            without_market += usize::from(!spec.markets.is_empty() && !spec.markets.iter().any(is_asked));
            capped += usize::from(is_cap_in_the_way(spec) && !was_cap_in_the_way);
        }
        let notes = [
            (targeted, "campaigns that run in all markets, because no request names its market"),
            (absent, "campaigns whose tracks are in no request"),
            (without_surface, "campaigns whose surfaces are in no request"),
            (without_market, "campaigns whose markets are in no request"),
            (capped, "campaigns whose daily caps cannot spend their budgets, because the requests cover too few days"),
        ];
        Ok(notes.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{what}: {count}")).collect())
    }

    /// The number of requests.
    pub fn requests(&self) -> u64 {
        self.requests.len() as u64
    }

    /// The number of requests whose candidates all fit into a slate, so that none can be promoted.
    pub fn requests_without_choice(&self, slate_length: u32) -> u64 {
        self.requests.iter().filter(|request| request.candidates.len() <= slate_length as usize).count() as u64
    }

    /// What a replay must assume, because the files do not say it.
    pub fn assumptions(&self) -> Vec<String> {
        let chance = value::percent::<0>(STREAM_CHANCE_DEFAULT);
        let all = [
            (self.assumes_utc, "Times without a zone are in UTC."),
            (
                self.has_times_like_seconds,
                "at_ms is in milliseconds, although its values look like seconds. If they are, multiply them by 1,000.",
            ),
            (
                self.reuses_ids,
                "Rows with the same request_id count as different requests if they are more than ten seconds apart.",
            ),
            (
                !self.has_chances,
                &format!(
                    "Each track of a slate is streamed with a chance of {chance}. The file gives no stream chances."
                ),
            ),
            (
                self.campaigns.is_empty(),
                "The campaigns are invented for tracks near the slates, and pay 0.001 to 0.004 for a stream. Give your own with \
                 --campaign-file.",
            ),
            (
                !self.campaigns.is_empty(),
                "The campaigns' dates are stretched over the time of the requests, with their whole budgets.",
            ),
        ];
        all.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned()).collect()
    }

    /// The time of the first request, and the moment after the last one.
    pub(super) fn span_ms(&self) -> [u64; 2] {
        [self.requests[0].now_ms, self.requests[self.requests.len() - 1].now_ms + 1]
    }

    /// All tracks. The most frequent candidate comes first.
    pub(super) fn by_frequency(&self) -> Vec<usize> {
        let mut counts = vec![0u64; self.tracks.list.len()];
        self.requests.iter().flat_map(|request| &request.candidates).for_each(|of| counts[of.track as usize] += 1);
        let mut ranked: Vec<usize> = (0..counts.len()).collect();
        ranked.sort_by_key(|track| std::cmp::Reverse(counts[*track]));
        ranked
    }

    /// The class of each track.
    pub(super) fn classes(&self) -> Vec<Popularity> {
        let ranked = self.by_frequency();
        let mut classes = vec![Popularity::Tail; ranked.len()];
        ranked.iter().enumerate().for_each(|(rank, track)| classes[*track] = Popularity::of(rank, ranked.len()));
        classes
    }

    /// The week that a cluster would learn from this traffic. An hour of which the file has less than half gets the mean.
    pub(super) fn week(&self) -> Shape {
        let [start_ms, end_ms] = self.span_ms();
        let of_week = |hour: u64| (hour - START_MS / HOUR_MS) as usize % HOURS;
        let mut requests = [0.0f64; HOURS];
        let mut covered_ms = [0; HOURS];
        self.requests.iter().for_each(|request| requests[of_week(request.now_ms / HOUR_MS)] += 1.0);
        for hour in start_ms / HOUR_MS..end_ms.div_ceil(HOUR_MS) {
            covered_ms[of_week(hour)] += end_ms.min((hour + 1) * HOUR_MS) - start_ms.max(hour * HOUR_MS);
        }
        let mean = self.requests.len() as f64 / (end_ms - start_ms) as f64;
        Shape::from_weights(&std::array::from_fn(|hour| match covered_ms[hour] {
            ms if ms < HOUR_MS / 2 => 1.0,
            ms => requests[hour].max(1.0) / ms as f64 / mean,
        }))
    }
}

/// Whether a campaign's daily cap keeps it from spending its budget.
fn is_cap_in_the_way(spec: &Spec) -> bool {
    let days = (spec.end_ms - spec.start_ms).div_ceil(DAY_MS);
    spec.daily_cap_micros > 0 && spec.daily_cap_micros.saturating_mul(days) < spec.budget_micros
}

/// An id, which may be written as a whole number.
fn id(node: Node, field: impl std::fmt::Display) -> Result<String, JsonError> {
    let id = if node.is_text() { Some(value::clean(&node.text()?)) } else { node.whole().map(|id| id.to_string()) };
    id.ok_or_else(|| node.unexpected(field, "an id in quotes"))
}

fn track_id(node: Node, at: usize) -> Result<String, JsonError> {
    let field = format_args!("track_ids[{at}]");
    let id = Some(id(node, field)?).filter(|id| (1..=TRACK_BYTES_MAX).contains(&id.len()));
    id.ok_or_else(|| node.unexpected(field, format_args!("an id of 1 to {TRACK_BYTES_MAX} bytes")))
}

fn market_code(node: Node) -> Result<[u8; 2], JsonError> {
    market_of(&id(node, "market")?).ok_or_else(|| node.unexpected("market", "two letters like \"SE\""))
}

fn market_of(text: &str) -> Option<[u8; 2]> {
    match *text.to_ascii_uppercase().as_bytes() {
        [] => Some(NO_MARKET),
        [first @ b'A'..=b'Z', second @ b'A'..=b'Z'] => Some([first, second]),
        _ => None,
    }
}

/// A list with an entry for each candidate.
fn list<'a>(node: Node<'a>, field: &str, tracks: Option<usize>) -> Result<Vec<Node<'a>>, JsonError> {
    let items = node.items().map_err(|_| node.unexpected(field, "a list"))?;
    match (items.len(), tracks) {
        (count, Some(tracks)) if count != tracks => {
            Err(node.wrong(field, format!("it has {count} entries, but track_ids has {tracks}")))
        }
        (count, _) if count > CANDIDATES_MAX => {
            Err(node.wrong(field, format!("it has {count} entries, but a request may have at most {CANDIDATES_MAX}")))
        }
        _ => Ok(items),
    }
}

fn number(node: Node, (field, at): (&str, usize), max: f64) -> Result<f64, JsonError> {
    // The addition turns -0 into 0.
    let number = node.decimal().filter(|number| (0.0..=max).contains(number)).map(|number| number + 0.0);
    number.ok_or_else(|| node.unexpected(format_args!("{field}[{at}]"), format_args!("a number from 0 to {max}")))
}
