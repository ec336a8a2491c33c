//! Pools the counts of all nodes, and estimates rates, shares and their uncertainty from them.

use std::{collections::BTreeMap, ops::Range};

use super::{
    counts::{HALF_LIFE_MS, RECENT_MS},
    grid::BANDS,
    repeats::Sketches,
    row::{ROW_BYTES, Row, WINDOWS},
};
use crate::{
    day::{DAY_MS, HOUR_MS},
    history::sketch::Sketch,
    proto::{CountedRows, CountedSource, CountedTraffic, CountedWindow, RepeatSketch, SurfaceOutcomes},
    traffic::Shape,
};

/// Traffic is taken as even if the observations and the flight lie much closer together than this. The weekly pattern
/// jumps from hour to hour, which real traffic does not.
const PATTERN_MS: f64 = 6.0 * HOUR_MS as f64;
/// A measured drift is extended to at most this multiple of the time over which it was measured.
const DRIFT_REACH: f64 = 4.0;
/// Beyond that, popularity is assumed to change by 15 % in a week.
const ASSUMED_DRIFT_PER_MS: f64 = 0.15 * 0.15 / (7.0 * DAY_MS as f64);
/// The relative variance of a day's traffic, if only a moment of it has been observed.
const MOMENT_VARIANCE: f64 = 0.35 * 0.35;
/// A track's own change counts if its square exceeds this multiple of what sampling explains.
const SIGNIFICANT: f64 = 9.0;
/// The rate of a track that has just come out is as uncertain as one from this many samples.
const NEW_TRACK_SAMPLES: f64 = 2.0;
/// A track is new if it has had less than this part of its recent share of the requests in the older times.
const NEW_TRACK_SHARE: f64 = 0.6;
/// For this long after a node has handed over its counts, a new node is taken for its replacement.
const REPLACEMENT_MS: u64 = 28 * DAY_MS;
/// An assumed share weighs as much as this many observations.
const SHARE_PRIOR: f64 = 30.0;
/// The outcomes of the placements of about this time may still be on their way.
const REPORTING_MS: f64 = 600_000.0;

/// The counts of a track in one source, from all nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct TrackCounts {
    pub(super) source: u64,
    pub(super) windows: [f32; WINDOWS],
    pub(super) bands: [f32; BANDS + 1],
    pub(super) markets: Vec<(u16, f32)>,
    /// The weight that is spread over the markets like all requests of the source.
    pub(super) anywhere: f32,
}

/// What the nodes have counted.
#[derive(Default)]
pub struct Evidence {
    /// The traffic of each node that has any, without its sources.
    nodes: Vec<CountedTraffic>,
    pub(super) sources: BTreeMap<u64, CountedSource>,
    outcomes: BTreeMap<u32, SurfaceOutcomes>,
    pub(super) tracks: BTreeMap<u64, Vec<TrackCounts>>,
}

impl Evidence {
    /// Adds the sources and the sampled slates of a node.
    pub fn add_sources(&mut self, traffic: CountedTraffic) {
        for (key, source) in traffic.sources {
            let CountedSource { surface, slot, has_slate, has_offers, markets, slates } = source;
            if !has_slate || !has_offers {
                continue;
            }
            let new = CountedSource { surface, ..CountedSource::default() };
            let pooled = self.sources.entry(key).or_insert(new);
            pooled.slot = pooled.slot.max(slot);
            markets.into_iter().for_each(|(market, weight)| *pooled.markets.entry(market).or_default() += weight);
            pooled.slates.extend(slates);
        }
    }

    /// Adds the rest of a node's traffic. It must have the same windows as the rows of that node.
    pub fn add_windows(&mut self, traffic: CountedTraffic) {
        traffic.outcomes.iter().for_each(|(slot, counts)| self.outcomes.entry(*slot).or_default().add(1.0, counts));
        if traffic.windows.len() == WINDOWS {
            self.nodes.push(CountedTraffic { sources: BTreeMap::new(), ..traffic });
        }
    }

    /// Adds the rows of a node that have these positions.
    pub fn add_rows(&mut self, rows: &CountedRows, first: usize, count: usize) {
        for (track, bytes) in rows.tracks.iter().zip(rows.rows.as_chunks::<ROW_BYTES>().0).skip(first).take(count) {
            let row = Row::read(bytes);
            let sources = self.tracks.entry(*track).or_default();
            let at = sources.iter().position(|counts| counts.source == row.key).unwrap_or_else(|| {
                sources.reserve_exact(1);
                sources.push(TrackCounts { source: row.key, ..TrackCounts::default() });
                sources.len() - 1
            });
            let pooled = &mut sources[at];
            let sums = pooled.windows.iter_mut().chain(&mut pooled.bands);
            sums.zip(row.windows.iter().chain(&row.bands)).for_each(|(sum, weight)| *sum += weight);
            // The small entries of a full list are a sample of many markets, so half of each is spread over all.
            let unsure = row.market_weights.into_iter().fold(f32::INFINITY, f32::min) / 2.0;
            for (market, weight) in row.markets.into_iter().zip(row.market_weights).filter(|(_, weight)| *weight > 0.0)
            {
                pooled.anywhere += unsure;
                match pooled.markets.iter_mut().find(|(listed, _)| *listed == market) {
                    Some((_, sum)) => *sum += weight - unsure,
                    None => pooled.markets.push((market, weight - unsure)),
                }
            }
        }
    }

    /// The different tracks of the sampled slates, sorted.
    pub fn sampled_tracks(&self) -> Vec<u64> {
        let slates = self.sources.values().flat_map(|source| &source.slates);
        let mut tracks: Vec<u64> = slates.flat_map(|slate| &slate.tracks).copied().collect();
        tracks.sort_unstable();
        tracks.dedup();
        tracks
    }

    /// The surfaces from which requests have come. One can be named more than once.
    pub fn surfaces(&self) -> impl Iterator<Item = &str> {
        self.sources.values().map(|source| source.surface.as_str())
    }

    /// The same for the [codes](super::market_code) of the markets.
    pub fn markets(&self) -> impl Iterator<Item = u16> {
        self.sources.values().flat_map(|source| source.markets.keys()).map(|market| *market as u16)
    }

    /// The longest time that a node has observed.
    pub fn observed_ms(&self) -> u64 {
        self.nodes.iter().map(|node| node.observed_ms).max().unwrap_or(0)
    }

    /// The requests that were counted.
    pub fn samples(&self) -> u64 {
        self.nodes.iter().flat_map(|node| &node.windows).map(|window| window.samples).sum()
    }

    /// Whether enough outcomes have been reported to know which share of the placements bills.
    pub fn knows_billable_share(&self) -> bool {
        self.outcomes.values().map(|counts| counts.streams + counts.impressions).sum::<f64>() >= SHARE_PRIOR
    }

    /// The sketches of listeners and of candidates.
    pub(super) fn sketches(&self) -> Sketches {
        let [listeners, candidates, tracks] = [(); 3].map(|()| RepeatSketch::empty());
        let mut pooled = Sketches { listeners, candidates, tracks, distinct: Sketch::default() };
        for node in &self.nodes {
            node.listeners.iter().for_each(|sketch| pooled.listeners.pool(sketch));
            node.candidates.iter().for_each(|sketch| pooled.candidates.pool(sketch));
            node.tracks.iter().for_each(|sketch| pooled.tracks.pool(sketch));
            for sketch in &node.distinct_listeners {
                pooled.distinct.merge(&Sketch::from_proto(Some(sketch)).unwrap_or_default());
            }
        }
        pooled
    }

    /// The share of a source's winning bids that become placements.
    pub(super) fn claimed_share(&self, source: &CountedSource) -> f64 {
        let counts = self.outcomes.get(&source.slot).copied().unwrap_or_default();
        ((counts.claims + SHARE_PRIOR) / (counts.offers + SHARE_PRIOR)).min(1.0)
    }

    /// The share of a source's placements that bill, and the number of placements that this rests on.
    pub(super) fn billable_share(&self, source: &CountedSource, bills_impressions: bool, prior: f64) -> (f64, f64) {
        let aged = (1.0 - REPORTING_MS / self.observed_ms().max(1) as f64).max(0.0);
        let billed_and_known = |counts: &SurfaceOutcomes| {
            let placed = counts.claims + counts.slots;
            let reported = counts.streams + counts.impressions + counts.skips + counts.unused;
            // Some callers report only what bills.
            let known = reported.max(if counts.skips + counts.unused > 0.0 { placed * aged } else { placed });
            match bills_impressions {
                _ if reported <= 0.0 => (0.0, 0.0),
                true => (reported - counts.unused, known),
                false => (counts.streams, known - counts.impressions),
            }
        };
        let mut all = SurfaceOutcomes::default();
        self.outcomes.values().for_each(|counts| all.add(1.0, counts));
        let here = self.outcomes.get(&source.slot).copied().unwrap_or_default();
        let blend = |prior: f64, (billed, known): (f64, f64)| (billed + SHARE_PRIOR * prior) / (known + SHARE_PRIOR);
        (blend(blend(prior, billed_and_known(&all)), billed_and_known(&here)), billed_and_known(&all).1)
    }

    /// Adds up the windows of all nodes. A node has the same share of a time as of the requests in that time.
    ///
    /// A new node takes over requests from the older ones, so it has no share of the time before it came. If it
    /// `replaces_lost_counts`, its traffic stands for that time too.
    fn pooled_windows(&self, week: &Shape, replaces_lost_counts: bool) -> [CountedWindow; WINDOWS] {
        let own_spans: Vec<[Span; WINDOWS]> = self.nodes.iter().map(|node| self.spans(node, week)).collect();
        let mut all_spans = own_spans.concat();
        if replaces_lost_counts {
            for node in &self.nodes {
                let level = self.level(&whole(&node.windows), week);
                all_spans.push(Span { ago_ms: node.observed_ms as f64..f64::INFINITY, level });
            }
        }
        let mut windows: [CountedWindow; WINDOWS] = std::array::from_fn(|_| CountedWindow::empty());
        for (node, spans) in self.nodes.iter().zip(&own_spans) {
            for (at, span) in spans.iter().enumerate() {
                let of_cluster: f64 = all_spans.iter().map(|other| other.level * span.part_within(other)).sum();
                let share = if of_cluster > 0.0 { span.level / of_cluster } else { 0.0 };
                let window = &node.windows[at];
                // The sample's weights add up to the requests only on average.
                let counted = (window.weight + 1.0) / (window.requests + 1.0);
                windows[at] = windows[at].joined(window, share * counted);
            }
        }
        windows
    }

    /// The times of a node's windows.
    fn spans(&self, node: &CountedTraffic, week: &Shape) -> [Span; WINDOWS] {
        let current_ms = node.windows[2].observed_ms();
        let latest_ms = current_ms + node.windows[1].observed_ms();
        // The oldest window has faded, so it reaches further back than its length says.
        let bounds_ms = [latest_ms.max(node.observed_ms as f64), latest_ms, current_ms, 0.0];
        std::array::from_fn(|at| {
            let window = &node.windows[at];
            let level = window.requests / mass(window, week, self.observed_ms() as f64 / PATTERN_MS).max(1.0);
            Span { ago_ms: bounds_ms[at + 1]..bounds_ms[at], level }
        })
    }

    /// The requests in a millisecond of an average hour, as a window shows them.
    fn level(&self, window: &CountedWindow, week: &Shape) -> f64 {
        window.weight / mass(window, week, self.observed_ms() as f64 / PATTERN_MS).max(1.0)
    }

    /// Whether a new node has replaced one whose counts were lost. The latest hour then has more requests than the counts
    /// explain.
    fn replaces_lost_counts(&self, now_ms: u64, week: &Shape) -> bool {
        let has_taken_over =
            |node: &CountedTraffic| node.taken_over_ms > 0 && now_ms < node.taken_over_ms + REPLACEMENT_MS;
        if self.nodes.iter().any(has_taken_over) {
            return false;
        }
        let if_complete = self.level(&whole(&self.pooled_windows(week, false)), week);
        let if_lost = self.level(&whole(&self.pooled_windows(week, true)), week);
        let requests: f64 = self.nodes.iter().map(|node| node.recent_requests).sum();
        let recent_ms = self.nodes.iter().map(|node| node.recent_ms).fold(1.0, f64::max);
        let strength = (self.observed_ms() as f64 / PATTERN_MS).min(1.0);
        let pattern = 1.0 + strength * (recent_pattern(week, now_ms) - 1.0);
        requests / recent_ms > pattern * if_complete.midpoint(if_lost)
    }

    /// The windows of the whole cluster. `week` is the pattern of all markets.
    pub(super) fn history(&self, now_ms: u64, week: &Shape) -> TrafficHistory {
        let windows = self.pooled_windows(week, self.replaces_lost_counts(now_ms, week));
        let observed_ms = self.observed_ms() as f64;
        let earlier = &windows[0];
        let later = windows[1].joined(&windows[2], 1.0);
        let mut history = TrafficHistory { now_ms, observed_ms, ..TrafficHistory::default() };
        let weights: f64 = self.nodes.iter().map(|node| node.drift_weight).sum();
        if earlier.weight > 0.0 && later.weight > 0.0 {
            history.measured_lag_ms = earlier.lag_ms(&later);
            let change = (self.level(&later, week) / self.level(earlier, week)).ln();
            let noise = 1.0 / earlier.requests.max(1.0) + 1.0 / later.requests.max(1.0);
            history.common_drift_per_ms = (change * change - noise).max(0.0) / history.measured_lag_ms;
            let sum: f64 = self.nodes.iter().map(|node| node.drift_per_ms * node.drift_weight).sum();
            history.track_drift_per_ms = (sum / weights.max(1.0)).max(0.0);
        }
        TrafficHistory { windows, ..history }
    }
}

/// A time in the past, with a node's requests in a millisecond of an average hour.
#[derive(Clone)]
struct Span {
    ago_ms: Range<f64>,
    level: f64,
}

impl Span {
    /// The part of this time that lies within the other one. Older times weigh less, as their counts do.
    fn part_within(&self, other: &Self) -> f64 {
        let weight = |from_ms: f64, until_ms: f64| (-from_ms / HALF_LIFE_MS).exp2() - (-until_ms / HALF_LIFE_MS).exp2();
        let shared = weight(self.ago_ms.start.max(other.ago_ms.start), self.ago_ms.end.min(other.ago_ms.end));
        if shared > 0.0 { shared / weight(self.ago_ms.start, self.ago_ms.end) } else { 0.0 }
    }
}

fn whole(windows: &[CountedWindow]) -> CountedWindow {
    windows.iter().fold(CountedWindow::empty(), |sum, window| sum.joined(window, 1.0))
}

/// The weekly pattern of the latest hours, which fade as a node's recent requests do.
fn recent_pattern(week: &Shape, now_ms: u64) -> f64 {
    const STEP_MS: u64 = HOUR_MS / 6;
    let kept = (-(STEP_MS as f64) / RECENT_MS).exp();
    let mut pattern = 1.0;
    for until_ms in (now_ms.saturating_sub(6 * HOUR_MS)..=now_ms).step_by(STEP_MS as usize) {
        let of_step = week.mass(until_ms.saturating_sub(STEP_MS), until_ms) / STEP_MS as f64;
        pattern = kept * pattern + (1.0 - kept) * of_step;
    }
    pattern
}

/// The observed time of a window in milliseconds of an average hour. The pattern applies with a `strength` of up to 1.
fn mass(window: &CountedWindow, week: &Shape, strength: f64) -> f64 {
    let weighted = |(hour, ms): (usize, &f64)| ms * (1.0 + strength.min(1.0) * (week.weight(hour) - 1.0));
    window.hours.iter().enumerate().map(weighted).sum()
}

/// The windows of the whole cluster, and how fast its traffic changes.
#[derive(Default)]
pub(super) struct TrafficHistory {
    now_ms: u64,
    observed_ms: f64,
    windows: [CountedWindow; WINDOWS],
    /// The relative variances by which the whole traffic and a track's share of it change in a millisecond.
    common_drift_per_ms: f64,
    track_drift_per_ms: f64,
    measured_lag_ms: f64,
}

/// A flight, with the windows as its markets see them.
pub(super) struct Period {
    /// The lengths of the windows and of the flight, in milliseconds of an average hour.
    windows: [f64; WINDOWS],
    flight: f64,
    /// The time from now to the end of the flight's first third. A random walk varies as much in that time as its mean
    /// over the flight does.
    lag_ms: f64,
}

/// The expected appearances of a track in a flight.
#[derive(Clone, Copy, Default)]
pub(super) struct Level {
    pub(super) count: f64,
    /// The number of equally weighted samples that would be as exact.
    pub(super) samples: f64,
    /// The time for which the traffic drifts between the observations and now.
    pub(super) lag_ms: f64,
}

impl TrafficHistory {
    pub(super) fn period(&self, week: &Shape, start_ms: u64, end_ms: u64) -> Period {
        let start_ms = start_ms.max(self.now_ms);
        let length_ms = end_ms.saturating_sub(start_ms) as f64;
        let strength = ((self.observed_ms + end_ms.saturating_sub(self.now_ms) as f64) / PATTERN_MS).min(1.0);
        Period {
            windows: self.windows.each_ref().map(|window| mass(window, week, strength)),
            flight: length_ms + strength * (week.mass(start_ms, end_ms) - length_ms),
            lag_ms: (start_ms - self.now_ms) as f64 + length_ms / 3.0,
        }
    }

    /// The requests that are expected in a period.
    pub(super) fn requests(&self, period: &Period) -> f64 {
        self.level(self.windows.each_ref().map(|window| window.weight as f32), period).count
    }

    /// The number of samples behind a track's counts.
    pub(super) fn samples(&self, counts: [f32; WINDOWS]) -> f64 {
        self.windows.iter().zip(counts).map(|(window, count)| f64::from(count) / window.sample_weight()).sum()
    }

    /// Whether a track with these counts has come out or taken off so recently that its future is hard to tell.
    pub(super) fn is_new(&self, counts: [f32; WINDOWS]) -> bool {
        let [older, latest, current] = &self.windows;
        let recent = f64::from(counts[1] + counts[2]);
        let as_now = recent * older.weight / (latest.weight + current.weight).max(1.0);
        let missing = as_now - f64::from(counts[0]);
        let variance = as_now * older.sample_weight() + as_now * as_now * current.sample_weight() / recent.max(1.0);
        missing > (1.0 - NEW_TRACK_SHARE) * as_now && missing * missing > SIGNIFICANT * variance
    }

    /// Averages the rates of the windows. The faster the traffic changes, the more weight the recent windows get.
    pub(super) fn level(&self, counts: [f32; WINDOWS], period: &Period) -> Level {
        let counts = counts.map(f64::from);
        let times = period.windows;
        let rate = counts.iter().sum::<f64>() / times.iter().sum::<f64>().max(1.0);
        if rate <= 0.0 {
            return Level::default();
        }
        let age_ms = |at: usize| (self.now_ms as f64 - self.windows[at].center_ms).max(0.0);
        let lag_ms = |at: usize| (age_ms(at) - self.windows[at].span_ms() / 6.0).max(0.0);
        let noise = |at: usize| self.windows[at].sample_weight() / (rate * times[at].max(1.0));
        let weights: [f64; WINDOWS] = std::array::from_fn(|at| {
            let [later, later_ms] = [counts, times].map(|amounts| amounts[at + 1..].iter().sum::<f64>());
            let mut variance = noise(at) + (self.common_drift_per_ms + self.track_drift_per_ms) * lag_ms(at);
            if times[at] >= 1.0 && later_ms >= 1.0 {
                // A new release or a sudden hit differs from its past by far more than other tracks do.
                let [before, after] = [counts[at] / times[at], later / later_ms].map(|own| own / rate);
                let chance = noise(at) * (before.max(1.0) + after.max(1.0) * times[at] / later_ms);
                variance += ((before - after).powi(2) - SIGNIFICANT * chance).max(0.0);
            }
            if times[at] >= 1.0 { 1.0 / variance } else { 0.0 }
        });
        let sum = weights.iter().sum::<f64>().max(f64::MIN_POSITIVE);
        let mut level = Level::default();
        let mut variance = f64::MIN_POSITIVE;
        for (at, weight) in weights.map(|weight| weight / sum).into_iter().enumerate() {
            level.count += weight * counts[at] / times[at].max(1.0) * period.flight;
            variance += weight * weight * noise(at);
            // Two windows share the drift that has happened since the later one.
            level.lag_ms += weight * (weight * lag_ms(at) + 2.0 * weights[..at].iter().sum::<f64>() / sum * age_ms(at));
        }
        let samples = level.count / (rate * period.flight * variance).max(f64::MIN_POSITIVE);
        let counted = self.samples(counts.map(|count| count as f32));
        if counts[0] + counts[1] <= 0.0 && times[0] + times[1] >= times[2] && counted > SIGNIFICANT {
            // The track has come out at some time in the current window, on average in its middle.
            return Level { count: 2.0 * level.count, samples: NEW_TRACK_SAMPLES, ..level };
        }
        Level { samples: samples.min(counted), ..level }
    }

    /// The relative variances that drift adds to a forecast: that of all tracks together, and that of each one.
    pub(super) fn drift(&self, period: &Period, lag_ms: f64) -> (f64, f64) {
        let lag_ms = lag_ms + period.lag_ms;
        let measured_ms = lag_ms.min(DRIFT_REACH * self.measured_lag_ms);
        let unseen_day = (1.0 - self.observed_ms / DAY_MS as f64).max(0.0) * (period.lag_ms / PATTERN_MS).min(1.0);
        (
            self.common_drift_per_ms * measured_ms + MOMENT_VARIANCE * unseen_day,
            self.track_drift_per_ms * measured_ms + ASSUMED_DRIFT_PER_MS * (lag_ms - measured_ms),
        )
    }
}
