//! Counts the requests of one node.
//!
//! Time is divided into windows. Each is half as long as all earlier ones together, up to two days. A node can therefore
//! compare an earlier with a later time both after three minutes and after a year.

mod absorb;

use std::collections::BTreeMap;

use super::{
    campaign::market_code,
    grid::{band_of, step},
    row::{Ageing, ORGANIC, ROW_BYTES, Row, WINDOWS},
    table::{PARTS, Table},
};
use crate::{
    day::{DAY_MS, HOUR_MS},
    history::sketch::{self, Sketch},
    limits::{BOOST_CAP_DEFAULT, BOOST_CAP_MAX},
    merge::chance,
    proto::{CountedRows, CountedSource, CountedTraffic, CountedWindow, RepeatSketch, SampledSlate, SurfaceOutcomes},
    score::need,
    slate::Organic,
    token::surface_hash,
    traffic::{HOURS, hour_of_week},
};

/// Stored counts also have the keys with lower salts, for kinds of request that no longer exist.
const SOURCE_SALT: u64 = 3;
/// The candidates that are counted for each request, on average. This bounds the cost of a score.
const CANDIDATES_PER_REQUEST: f32 = 40.0;
/// The most candidates that a node counts in a second, on average over [`DEMAND_MS`]. This bounds the cost of a busy node.
const CANDIDATES_PER_S: f32 = 4_000.0;
const DEMAND_MS: f32 = 10_000.0;
/// The weight of a request grows by one each time a window has this many more samples. A busy node then spends less, and
/// the sums stay small enough for their 24 bits.
const THINNING_SAMPLES: f32 = 65_536.0;
/// It also grows by one for each such number of rows, up to a limit, because a large table misses the processor's caches.
const THINNING_ROWS: (f32, f32) = (100_000.0, 3.0);
const WINDOW_MIN_MS: f64 = 20_000.0;
const WINDOW_MAX_MS: f64 = 2.0 * DAY_MS as f64;
/// A window with fewer samples ends only at its longest length.
const WINDOW_SAMPLES_MIN: u64 = 100;
/// Counts lose half of their weight in a week.
pub(super) const HALF_LIFE_MS: f64 = 7.0 * DAY_MS as f64;
/// A row that has missed the ends of more windows is empty.
const DECAYS_KEPT: usize = 128;
/// The memory of the recent rate of requests.
pub(super) const RECENT_MS: f64 = HOUR_MS as f64;
/// A silence up to now lowers the rate only after this time, because it is usually a pause.
const SILENCE_MS: u64 = 300_000;
/// A longer time between two requests is a jump of the clock.
const GAP_MAX_MS: u64 = 30 * DAY_MS;
/// A further source replaces the smallest one.
const SOURCES_MAX: usize = 128;
/// The candidates of all sampled slates together. A slate counts for some more, so that small ones are bounded too.
const SAMPLED_CANDIDATES_MAX: usize = 64_000;
const SLATE_OVERHEAD: usize = 20;
/// A source keeps every request until it has this many.
const SOURCE_SLATES_MIN: usize = 32;
/// The number of rows that are sampled from each part of the table. The sample shows how fast the tracks' popularity
/// changes, and how full the table is.
const INSPECTED_ROWS: usize = 8;
/// A row with fewer samples is too noisy to show drift, and does not count towards the fill of the table.
const USEFUL_SAMPLES: f64 = 8.0;
/// The relative variance of a usual drift. Rows whose noise is below it get about equal weights.
const USUAL_DRIFT: f64 = 0.05;

/// A request for a slate.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The node's time.
    pub now_ms: u64,
    /// A random number.
    pub seed: u64,
    /// The hash of the listener. It only enters sketches.
    pub listener: u64,
    /// The surface.
    pub surface: &'a str,
    /// The key under which [`ForecastCounts::add_outcomes`] gets the outcomes of that surface.
    pub slot: u32,
    /// The two letters of the market.
    pub market: [u8; 2],
    /// The hash of each candidate.
    pub tracks: &'a [u64],
    /// The relevance of each candidate, or NaN if it takes no part.
    pub relevances: &'a [f64],
    /// The typical relevance of its model.
    pub typical_relevance: f64,
    /// The candidates that the listener hears without promotion.
    pub organic: &'a Organic,
    /// The sorted hashes of the tracks that the listener has skipped.
    pub skipped: &'a [u64],
    /// The most tracks that it can promote.
    pub room: usize,
}

/// A random number from 0 to 1.
#[inline]
pub(super) fn draw(seed: u64, salt: u64) -> f32 {
    (chance(seed, salt) >> 40) as f32 / (1 << 24) as f32
}

/// The weight with which a request with this many candidates is counted, or `None` if it is left out. `thinning` is that
/// of [`ForecastCounts::thinning`], and `seed` is random.
#[inline]
pub fn request_weight(candidates: usize, thinning: f32, seed: u64) -> Option<f32> {
    let weight = (candidates as f32 / CANDIDATES_PER_REQUEST).max(1.0) * thinning;
    (draw(seed, 1) * weight < 1.0).then_some(weight)
}

impl CountedWindow {
    pub(super) fn empty() -> Self {
        Self { hours: vec![0.0; HOURS], ..Self::default() }
    }

    pub(super) fn observed_ms(&self) -> f64 {
        self.hours.iter().sum()
    }

    /// The weight of one sample, by which the variance of a count exceeds the count.
    pub(super) fn sample_weight(&self) -> f64 {
        if self.weight > 0.0 { self.weight_squares / self.weight } else { 1.0 }
    }

    /// The length of an evenly observed window with the same center and end.
    pub(super) fn span_ms(&self) -> f64 {
        2.0 * (self.until_ms as f64 - self.center_ms).max(0.0)
    }

    /// The time for which a random walk must run to vary as much as the means of this window and a later one differ.
    pub(super) fn lag_ms(&self, later: &Self) -> f64 {
        (later.center_ms - self.center_ms - (self.span_ms() + later.span_ms()) / 6.0).max(1.0)
    }

    /// Both windows together. Only the times of `other` are multiplied by `share`.
    pub(super) fn joined(&self, other: &Self, share: f64) -> Self {
        let own_ms = self.observed_ms();
        let other_ms = other.observed_ms() * share;
        Self {
            hours: self.hours.iter().zip(&other.hours).map(|(own, other)| own + other * share).collect(),
            center_ms: (self.center_ms * own_ms + other.center_ms * other_ms) / (own_ms + other_ms).max(1e-9),
            until_ms: self.until_ms.max(other.until_ms),
            requests: self.requests + other.requests,
            samples: self.samples + other.samples,
            weight: self.weight + other.weight,
            weight_squares: self.weight_squares + other.weight_squares,
        }
    }

    fn fade(&mut self, decay: f64) {
        self.hours.iter_mut().chain([&mut self.requests, &mut self.weight]).for_each(|amount| *amount *= decay);
        self.weight_squares *= decay * decay;
    }
}

impl CountedSource {
    pub(super) fn weight(&self) -> f64 {
        self.markets.values().sum()
    }
}

impl SurfaceOutcomes {
    /// Fades these counts, and adds others.
    pub(super) fn add(&mut self, decay: f64, other: &Self) {
        let Self { offers, claims, slots, streams, impressions, skips, unused } = self;
        let added =
            [other.offers, other.claims, other.slots, other.streams, other.impressions, other.skips, other.unused];
        for (count, added) in [offers, claims, slots, streams, impressions, skips, unused].into_iter().zip(added) {
            *count = *count * decay + added;
        }
    }
}

impl CountedTraffic {
    /// Adds the time since the previous request to the current window.
    fn observe_until(&mut self, now_ms: u64) {
        let before_ms = std::mem::replace(&mut self.until_ms, now_ms);
        let (Some(window), gap_ms @ 1..=GAP_MAX_MS) = (self.windows.last_mut(), now_ms.saturating_sub(before_ms))
        else {
            return;
        };
        let gap = gap_ms as f64;
        let middle_ms = (before_ms + gap_ms / 2) as f64;
        window.center_ms += (middle_ms - window.center_ms) * gap / (window.observed_ms() + gap);
        window.until_ms = now_ms;
        for hour in before_ms / HOUR_MS..=now_ms / HOUR_MS {
            let from_ms = before_ms.max(hour * HOUR_MS);
            let until_ms = now_ms.min((hour + 1) * HOUR_MS);
            window.hours[hour_of_week(from_ms)] += (until_ms - from_ms) as f64;
        }
        let kept = (-gap / RECENT_MS).exp();
        self.observed_ms += gap_ms;
        self.recent_requests *= kept;
        self.recent_ms = self.recent_ms * kept + RECENT_MS * (1.0 - kept);
    }

    fn end_window_if_due(&mut self) {
        let [older, latest, current] = &mut self.windows[..] else { return };
        let length_ms = current.observed_ms();
        let is_due = length_ms >= WINDOW_MIN_MS.max(self.observed_ms as f64 / 3.0);
        if !(length_ms >= WINDOW_MAX_MS || is_due && current.samples >= WINDOW_SAMPLES_MIN) {
            return;
        }
        let decay = (-length_ms / HALF_LIFE_MS).exp2();
        *older = older.joined(latest, 1.0);
        older.fade(decay);
        *latest = std::mem::replace(current, CountedWindow::empty());
        self.epoch += 1;
        self.decays.push(decay as f32);
        self.decays.drain(..self.decays.len().saturating_sub(DECAYS_KEPT));
        self.listeners
            .iter_mut()
            .chain(&mut self.candidates)
            .chain(&mut self.tracks)
            .for_each(|sketch| sketch.fade(decay));
        self.sources.retain(|_, source| {
            source.markets.values_mut().for_each(|weight| *weight *= decay);
            source.markets.retain(|_, weight| *weight > 0.1);
            !source.markets.is_empty()
        });
    }

    fn ageing(&self) -> Ageing<'_> {
        Ageing { epoch: self.epoch, decays: &self.decays }
    }

    /// Adds a slate to a source, and makes room at the cost of the sources with the most slates.
    fn keep(&mut self, source: u64, slate: SampledSlate, seed: u64) {
        self.sources.entry(source).or_default().slates.push(slate);
        let mut size = sampled_size(&self.sources);
        while size > SAMPLED_CANDIDATES_MAX
            && let Some(largest) = self.sources.values_mut().max_by_key(|source| source.slates.len())
        {
            let dropped = largest.slates.swap_remove(chance(seed, size as u64) as usize % largest.slates.len());
            size -= dropped.tracks.len() + SLATE_OVERHEAD;
        }
    }
}

fn sampled_size(sources: &BTreeMap<u64, CountedSource>) -> usize {
    sources.values().flat_map(|source| &source.slates).map(|slate| slate.tracks.len() + SLATE_OVERHEAD).sum()
}

/// What one node has counted.
pub struct ForecastCounts {
    traffic: CountedTraffic,
    table: Table,
    /// The `distinct_listeners` of the traffic, which are encoded only when it is read.
    listeners: [Sketch; 2],
    /// The candidates that would have been counted without thinning. They fade over [`DEMAND_MS`].
    demand: f32,
}

impl ForecastCounts {
    /// Creates empty counts with room for this many rows.
    pub fn new(rows_max: usize) -> Self {
        Self {
            traffic: CountedTraffic::default(),
            table: Table::new(rows_max),
            listeners: Default::default(),
            demand: 0.0,
        }
    }

    /// Continues stored counts, whose rows [`ForecastCounts::restore_rows`] adds. The time in between is not observed. The result
    /// is `None` if the counts have another form than this program's.
    pub fn restore(mut traffic: CountedTraffic, rows_max: usize, now_ms: u64) -> Option<Self> {
        let is_whole = [0, WINDOWS].contains(&traffic.windows.len())
            && traffic.windows.iter().all(|window| window.hours.len() == HOURS);
        let stored = std::mem::take(&mut traffic.distinct_listeners);
        let listeners = [0, 1].map(|week| Sketch::from_proto(stored.get(week)).unwrap_or_default());
        let traffic = CountedTraffic { until_ms: now_ms, ..traffic };
        is_whole.then(|| Self { traffic, table: Table::new(rows_max), listeners, demand: 0.0 })
    }

    /// Adds rows from [`ForecastCounts::stored_rows`]. A smaller table prefers the frequent ones.
    pub fn restore_rows(&mut self, bytes: &[u8]) {
        let ageing = self.traffic.ageing();
        for mut row in bytes.as_chunks::<ROW_BYTES>().0.iter().map(Row::read) {
            row.catch_up(ageing);
            if let Some(place) = self.table.enter(row.key, row.weight(), ageing, || draw(row.key, 0)) {
                *place = Row { epoch: ageing.epoch, ..row };
            }
        }
    }

    /// Everything but the rows, for storing it.
    pub fn stored(&self) -> CountedTraffic {
        let distinct_listeners = self.listeners.iter().map(|week| week.to_proto().unwrap_or_default()).collect();
        CountedTraffic { distinct_listeners, ..self.traffic.clone() }
    }

    /// The number of windows that have ended.
    pub fn epoch(&self) -> u32 {
        self.traffic.epoch
    }

    /// The rows of one of the [`PARTS`], for storing them.
    pub fn stored_rows(&self, part: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.table.part(part).len() * ROW_BYTES);
        self.table.part(part).iter().for_each(|row| row.write(&mut bytes));
        bytes
    }

    /// The factor on the weight of the next requests.
    pub fn thinning(&self) -> f32 {
        let samples = self.traffic.windows.last().map_or(0, |window| window.samples);
        let of_rows = (self.row_count() as f32 / THINNING_ROWS.0).floor().min(THINNING_ROWS.1);
        let of_rate = self.demand / (CANDIDATES_PER_S * DEMAND_MS / 1_000.0);
        of_rate.max(1.0 + samples as f32 / THINNING_SAMPLES + of_rows)
    }

    /// Counts a request with its [weight](request_weight). `requests` have come since the previous one, including it.
    pub fn count(&mut self, request: &Request, weight: f32, requests: u64) {
        let Request { seed, listener, organic, typical_relevance, .. } = *request;
        let kept = (-(request.now_ms.abs_diff(self.traffic.until_ms) as f32) / DEMAND_MS).exp();
        self.demand = kept * (self.demand + requests as f32 * CANDIDATES_PER_REQUEST.min(request.tracks.len() as f32));
        let (source, is_kept) = self.count_request(request, weight.into(), requests);
        let market = market_code(request.market);
        let cutoff = organic.cutoff();
        let value = |relevance: f64| (relevance / typical_relevance).min(1e30) as f32;
        let mut slate = is_kept.then(|| {
            let inside = organic.slate().map(|(at, relevance)| (request.tracks[at as usize], value(relevance)));
            let (tracks, values): (Vec<u64>, Vec<f32>) = inside.unzip();
            SampledSlate {
                market: market.into(),
                typical_relevance,
                cutoff: value(cutoff),
                length: organic.unpinned_length() as u32,
                room: request.room as u32,
                organic: tracks.len() as u32,
                tracks,
                values,
            }
        });
        let ageing = Ageing { epoch: self.traffic.epoch, decays: &self.traffic.decays };
        let candidates = self.traffic.candidates.get_or_insert_with(RepeatSketch::empty);
        let tracks = self.traffic.tracks.get_or_insert_with(RepeatSketch::empty);
        for ((position, &track), &relevance) in (0..).zip(request.tracks).zip(request.relevances) {
            let band = if organic.contains(position, relevance) {
                ORGANIC
            } else {
                let needed = need(relevance, cutoff) as f32;
                if relevance.is_nan() || needed >= BOOST_CAP_MAX as f32 || request.skipped.binary_search(&track).is_ok()
                {
                    continue;
                }
                if let Some(slate) = &mut slate {
                    slate.tracks.push(track);
                    slate.values.push(value(relevance));
                }
                // Only the candidates that promotion can move say how often a cap applies.
                if needed < BOOST_CAP_DEFAULT as f32 {
                    candidates.add(listener, track);
                    tracks.add(track, 0);
                }
                band_of(step(needed))
            };
            if let Some(row) = self.table.enter(track ^ source, weight, ageing, || draw(seed, track)) {
                row.add(band, market, weight, || draw(!seed, track));
            }
        }
        if let Some(slate) = slate {
            self.traffic.keep(source, slate, seed);
        }
    }

    /// Counts a request apart from its candidates. Returns the key of its source, and whether to keep its slate.
    fn count_request(&mut self, request: &Request, weight: f64, requests: u64) -> (u64, bool) {
        let traffic = &mut self.traffic;
        let week = traffic.observed_ms / HALF_LIFE_MS as u64;
        traffic.observe_until(request.now_ms);
        if traffic.observed_ms / HALF_LIFE_MS as u64 > week {
            self.listeners[1] = std::mem::take(&mut self.listeners[0]);
        }
        self.listeners[0].add(std::iter::once(sketch::code(request.listener)));
        traffic.windows.resize_with(WINDOWS, CountedWindow::empty);
        traffic.recent_requests += requests as f64;
        traffic.windows[WINDOWS - 1].requests += requests as f64;
        traffic.end_window_if_due();
        let window = &mut traffic.windows[WINDOWS - 1];
        window.samples += 1;
        window.weight += weight;
        window.weight_squares += weight * weight;
        traffic.listeners.get_or_insert_with(RepeatSketch::empty).add(request.listener, 0);

        let key = chance(surface_hash(request.surface), SOURCE_SALT);
        if traffic.sources.len() >= SOURCES_MAX && !traffic.sources.contains_key(&key) {
            let smallest = traffic.sources.iter().min_by(|one, other| one.1.weight().total_cmp(&other.1.weight()));
            if let Some((&smallest, _)) = smallest {
                traffic.sources.remove(&smallest);
            }
        }
        let new = || CountedSource {
            surface: request.surface.to_owned(),
            has_slate: true,
            has_offers: true,
            ..Default::default()
        };
        let source = traffic.sources.entry(key).or_insert_with(new);
        if request.slot != 0 {
            source.slot = request.slot;
        }
        *source.markets.entry(market_code(request.market).into()).or_default() += weight;
        // The slates are then a sample of about the last two windows.
        let samples = traffic.windows[1..].iter().map(|window| window.samples).sum::<u64>() as f32;
        let slates_max = (SAMPLED_CANDIDATES_MAX / (request.tracks.len() + SLATE_OVERHEAD)) as f32;
        (key, source.slates.len() < SOURCE_SLATES_MIN || draw(request.seed, 2) * samples < slates_max)
    }

    /// Adds what has become of offers and placements, by the slot of their surface.
    pub fn add_outcomes(&mut self, now_ms: u64, outcomes: &[(u32, SurfaceOutcomes)]) {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.traffic.outcomes_ms, now_ms));
        let decay = (-(elapsed_ms as f64) / HALF_LIFE_MS).exp2();
        self.traffic.outcomes.values_mut().for_each(|counts| counts.add(decay, &SurfaceOutcomes::default()));
        outcomes.iter().for_each(|(slot, new)| self.traffic.outcomes.entry(*slot).or_default().add(1.0, new));
    }

    /// The traffic for a forecast, with sampled slates of about `candidates_max` candidates.
    pub fn summary(&self, now_ms: u64, candidates_max: usize) -> CountedTraffic {
        let mut traffic = self.stored();
        let share = candidates_max as f64 / sampled_size(&traffic.sources).max(1) as f64;
        for source in traffic.sources.values_mut() {
            source.slates.truncate((source.slates.len() as f64 * share).ceil() as usize);
        }
        traffic.observe_until(now_ms.saturating_sub(SILENCE_MS).max(traffic.until_ms));
        (traffic.drift_per_ms, traffic.drift_weight) = self.drift().unwrap_or_default();
        traffic
    }

    /// Appends the rows of some tracks.
    pub fn rows(&self, tracks: &[u64], found: &mut CountedRows) {
        for &source in self.traffic.sources.keys() {
            for &track in tracks {
                if let Some(mut row) = self.table.get(track ^ source).copied() {
                    row.catch_up(self.traffic.ageing());
                    found.tracks.push(track);
                    Row { key: source, ..row }.write(&mut found.rows);
                }
            }
        }
    }

    /// A few up-to-date rows from all over each part.
    fn inspected(&self) -> impl Iterator<Item = Row> {
        let parts = (0..PARTS).map(|part| self.table.part(part));
        parts.flat_map(|rows| rows.iter().step_by(rows.len().div_ceil(INSPECTED_ROWS).max(1))).map(|row| {
            let mut row = *row;
            row.catch_up(self.traffic.ageing());
            row
        })
    }

    /// The number of rows.
    pub fn row_count(&self) -> usize {
        self.table.row_count()
    }

    /// The share of the table that is taken by rows with enough samples for a forecast. Near 1, it loses useful rows.
    pub fn fill(&self) -> f64 {
        let useful = self.traffic.windows.iter().map(CountedWindow::sample_weight).fold(1.0, f64::max) * USEFUL_SAMPLES;
        let (all, good) = self.inspected().fold((0.0f64, 0.0f64), |(all, good), row| {
            (all + 1.0, good + f64::from(f64::from(row.weight()) >= useful))
        });
        good / all.max(1.0) * self.row_count() as f64 / self.table.rows_max().max(1) as f64
    }

    /// Measures how badly the older times predicted the tracks' shares in the last two windows, beyond what sampling
    /// explains. Returns the relative variance for each millisecond, and its weight.
    fn drift(&self) -> Option<(f64, f64)> {
        let [earlier, latest, current] = &self.traffic.windows[..] else { return None };
        let later = latest.joined(current, 1.0);
        if earlier.weight <= 0.0 || later.weight <= 0.0 {
            return None;
        }
        let noise = earlier.sample_weight() / earlier.weight + later.sample_weight() / later.weight;
        let mut sum = 0.0f64;
        let mut weights = 0.0f64;
        for row in self.inspected() {
            let [before, after] = [row.windows[0], row.windows[1] + row.windows[2]].map(f64::from);
            let share = (before + after) / (earlier.weight + later.weight);
            if noise <= share * 4.0 / USEFUL_SAMPLES {
                let change = (after / later.weight - before / earlier.weight) / share;
                let weight = (noise / share + USUAL_DRIFT).powi(-2);
                // New releases would otherwise dominate the estimate.
                sum += weight * (change * change - noise / share).min(1.0 + 8.0 * noise / share);
                weights += weight;
            }
        }
        (weights > 0.0).then(|| (sum / weights / earlier.lag_ms(&later), weights))
    }
}
