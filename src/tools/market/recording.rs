//! The ranked requests of a real service, and the campaigns that are played on them.
//!
//! The `reader` takes rows of any format. It finds their `columns`, reads each `cell`, and checks their `grouping` into
//! requests. `json` turns objects into such rows. `flights` fits the campaigns of a sheet to the requests' time,
//! which follows from their daily `rhythm`.

mod cell;
mod columns;
mod flights;
mod grouping;
mod json;
mod reader;
mod rhythm;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fmt,
    ops::Range,
};

use andante_base::words::{counted, moment};
use andante_campaign::{
    proto::Spec,
    traffic::{HOUR_MS, HOURS, Shape},
};
use andante_formats::value;
use serde::Serialize;

pub use self::{
    columns::{COLUMN_NAMES, Columns, Naming},
    flights::SHEET_CAMPAIGNS_MAX,
    reader::RequestReader,
};
use super::{DAY_MS, START_MS, survey::Popularity, visit::Request};

/// The largest text of a recording. It holds about 300,000 requests with a hundred candidates.
pub const RECORDING_BYTES_MAX: u64 = 1 << 30;
/// The start of the year 2200. A later time is probably in microseconds.
const AT_MAX_MS: u64 = 7_258_118_400_000;
/// The years 2001 to 2200 in seconds. Times in milliseconds may count from 0, so such a time is only doubtful.
const LIKE_SECONDS: Range<u64> = 1_000_000_000..AT_MAX_MS / 1_000;
/// The chance of a stream if a request gives none.
const STREAM_CHANCE_DEFAULT: f64 = 0.65;
/// The market of a request that names none. ISO 3166 leaves this code unassigned.
const NO_MARKET: [u8; 2] = *b"ZZ";
const WEEK_MS: u64 = 7 * DAY_MS;
/// A longer pause between a listener's requests ends a visit.
const PAUSE_MAX_MS: u64 = HOUR_MS / 2;
/// Fewer hours of requests may have far more or far less traffic than the rest of a day.
const WHOLE_DAY_FROM_MS: u64 = 22 * HOUR_MS;

/// Ranked requests from a real service.
#[derive(Debug, Default)]
pub struct Recording {
    /// In the order of time. A relevance is NaN if it is missing or negative, and infinite if it is above the range.
    pub(super) requests: Vec<Request>,
    /// The number of requests in each visit.
    pub(super) visit_lengths: Vec<u32>,
    pub(super) tracks: Names,
    pub(super) surfaces: Names,
    pub(super) listeners: Names,
    /// The campaigns of a sheet. If there are none, the market draws its own.
    pub(super) campaigns: Vec<Spec>,
    /// The names of those whose dates do not overlap the requests.
    pub(super) moved: BTreeSet<String>,
    /// The time whose budgets the requests earn, from the first of them on.
    period_ms: u64,
    /// Whether a campaign plays with clearly less than its budget.
    has_cut_budgets: bool,
    contents: Contents,
    /// How much later the requests are played than the file has them.
    shift_ms: u64,
    /// Whether some candidates had no stream chance, and whether some had one.
    pub(super) lacks_chances: bool,
    has_chances: bool,
    /// Why a node would refuse the first surface that is invalid.
    surface_refusal: Option<String>,
    lacks_listeners: bool,
    /// Whether some times had no zone.
    assumes_utc: bool,
    /// Whether requests of one listener at different times had the same id.
    reuses_ids: bool,
    /// Sentences on rows that may have been grouped wrongly.
    doubts: Vec<String>,
}

/// What a file of requests has had.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Contents {
    requests: u64,
    listeners: u64,
    /// The fewest, the median and the most candidates of a request.
    candidates: [usize; 3],
    /// The times of the first and the last request.
    first_ms: u64,
    last_ms: u64,
    /// The candidates that cannot be promoted, because their relevances are missing or out of range.
    invalid_candidates: u64,
    ignored_columns: BTreeSet<String>,
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [fewest, median, most] = self.candidates;
        let [from, to] = [self.first_ms, self.last_ms].map(moment);
        write!(f, "{} of {}", counted(self.requests, "request"), counted(self.listeners, "listener"))?;
        write!(f, " from {from} to {to}, with {} each", counted(median as u64, "candidate"))?;
        if fewest < most {
            write!(f, " at the median ({fewest} to {most})")?;
        }
        match Vec::from_iter(self.ignored_columns.iter().map(String::as_str)).join(", ") {
            none if none.is_empty() => write!(f, ". No column was ignored."),
            ignored => write!(f, ". These columns were ignored: {ignored}. --map-column gives a column a meaning."),
        }
    }
}

/// Numbers names in the order in which they first come.
#[derive(Debug, Default)]
pub(super) struct Names {
    pub(super) list: Vec<String>,
    pub(super) numbers: HashMap<String, usize>,
}

impl Names {
    fn number(&mut self, name: &str) -> usize {
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }
        self.numbers.insert(name.to_owned(), self.list.len());
        self.list.push(name.to_owned());
        self.list.len() - 1
    }

    /// Numbers the names again in alphabetical order. Returns the new number for each former one.
    fn sort(&mut self) -> Vec<usize> {
        self.list.sort_unstable();
        let mut renumbered = vec![0; self.list.len()];
        for (new, name) in self.list.iter().enumerate() {
            if let Some(number) = self.numbers.get_mut(name) {
                renumbered[std::mem::replace(number, new)] = new;
            }
        }
        renumbered
    }
}

impl Recording {
    /// Reads one text with the usual names of columns, whose times are milliseconds. [`RequestReader`] reads all others.
    ///
    /// # Errors
    /// The line and the column that are wrong, or why the requests as a whole cannot be played.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut reader = RequestReader::new(Naming::default(), value::whole);
        reader.read_text(text.to_owned())?;
        reader.finish()
    }

    /// Orders the requests, of which there is at least one, and sums them up.
    fn finished(mut self) -> Self {
        self.sort();
        let [first_ms, end_ms] = self.span_ms();
        self.period_ms = rhythm::period_ms(&Vec::from_iter(self.requests.iter().map(|request| request.now_ms)));
        let mut sizes = Vec::from_iter(self.requests.iter().map(|request| request.candidates.len()));
        sizes.sort_unstable();
        let candidates = self.requests.iter().flat_map(|request| &request.candidates);
        self.contents = Contents {
            requests: self.requests(),
            listeners: self.listeners.list.len() as u64,
            candidates: [0, sizes.len() / 2, sizes.len() - 1].map(|at| sizes[at]),
            first_ms,
            last_ms: end_ms - 1,
            invalid_candidates: candidates.filter(|candidate| !candidate.relevance.is_finite()).count() as u64,
            ignored_columns: std::mem::take(&mut self.contents.ignored_columns),
        };
        // Times may count from 0. Whole weeks keep the hour and the weekday.
        self.shift_ms = START_MS.saturating_sub(first_ms).next_multiple_of(WEEK_MS);
        self.requests.iter_mut().for_each(|request| request.now_ms += self.shift_ms);
        self.join_visits();
        self
    }

    /// Puts the requests in the order of time. Chance is drawn by numbers, so those must not depend on the order of the files.
    fn sort(&mut self) {
        let tracks = self.tracks.sort();
        let listeners = self.listeners.sort();
        for request in &mut self.requests {
            request.listener = listeners[request.listener];
            request.candidates.iter_mut().for_each(|of| of.track = tracks[of.track as usize] as u32);
        }
        self.requests.sort_by_key(|request| (request.now_ms, request.listener, &self.surfaces.list[request.surface]));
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

    /// The number of requests.
    pub fn requests(&self) -> u64 {
        self.requests.len() as u64
    }

    /// What the files have had.
    pub fn contents(&self) -> &Contents {
        &self.contents
    }

    /// The number of requests whose valid candidates all fit into a slate, so that none can be promoted.
    pub fn requests_without_choice(&self, slate_length: u32) -> u64 {
        let valid = |request: &Request| request.relevances().filter(|relevance| !relevance.is_nan()).count();
        self.requests.iter().filter(|request| valid(request) <= slate_length as usize).count() as u64
    }

    /// What a replay must assume, because the files do not say it.
    pub fn assumptions(&self) -> Vec<String> {
        let Contents { first_ms, invalid_candidates, .. } = self.contents;
        let chance = value::percent::<0>(STREAM_CHANCE_DEFAULT);
        let all = [
            (
                invalid_candidates > 0,
                &*format!(
                    "Candidates whose relevance is missing, negative or above 1,000,000 are never promoted, as on a node. \
                     The file has {invalid_candidates} of them. Turn unbounded scores into probabilities, for example with a sigmoid."
                ),
            ),
            (self.assumes_utc, "The requests' times have no zone, so they are read as UTC, whatever --time-zone says."),
            (
                self.surface_refusal.is_some(),
                &format!(
                    "The replay also plays requests that a node would refuse for their surface. {}.",
                    self.surface_refusal.as_deref().unwrap_or_default()
                ),
            ),
            (
                LIKE_SECONDS.contains(&first_ms),
                "at_ms is in milliseconds, although its values look like seconds. If they are, multiply them by 1,000.",
            ),
            (
                self.reuses_ids,
                "Rows with the same request_id count as different requests if they are more than ten seconds apart.",
            ),
            (self.lacks_listeners, "Each decision without a listener is for a new one, so no frequency cap limits it."),
            (
                self.lacks_chances,
                &format!("Without a stream chance, a listener who reaches a track streams it with {chance}."),
            ),
            (
                self.lacks_chances && self.has_chances,
                "Only some rows have a stream chance. Give every row one, to get a single figure for the revenue.",
            ),
            (
                self.campaigns.is_empty(),
                "The campaigns are invented for tracks near the slates, and pay 0.001 to 0.004 for a stream. Give your own with \
                 --campaign-file.",
            ),
            (
                self.has_cut_budgets,
                "Each campaign plays the part of its flight that the requests cover, with that part of its budget.",
            ),
            (
                self.has_cut_budgets && self.period_ms < WHOLE_DAY_FROM_MS,
                "The requests cover less than a day, and the other hours are taken to have as much traffic. If your traffic is \
                 uneven or comes in daily batches, replay several whole days, or scale the budgets with --demand.",
            ),
        ];
        let holding = all.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned());
        self.doubts.iter().cloned().chain(holding).collect()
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
