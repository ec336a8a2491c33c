//! Forecasts a campaign's traffic as a *level* multiplied by the *shape* of a week.
//!
//! The shape has a weight for each of the 24 x 7 hours (UTC). It starts from what is known of the campaign's markets, and is
//! learned hour by hour. The *mass* of a period is its length weighted by the shape. For example, an hour with twice the
//! average traffic has the mass of two hours.
//!
//! The level is the number of opportunities per millisecond of mass. Its memory is a tenth of the flight and at most a day,
//! so that a change of traffic is noticed early.
//!
//! A pause in the traffic lowers the level, whether or not the campaign's actor was running. Only a small part of an unusually
//! long pause counts, because an outage says little about the traffic after it. If requests come in batches, their [`rhythm`]
//! takes the place of the level.

use std::sync::Arc;

mod fit;
mod rhythm;

use fit::fit;
pub use rhythm::{Batches, Rhythm};

pub use crate::day::HOUR_MS;

/// Hours of a week.
pub const HOURS: usize = 168;

/// The hour of the week at which the Unix epoch began. That was a Thursday, and Monday 00:00 UTC is hour 0.
const EPOCH_HOUR: u64 = 72;

/// The level's memory, or *window*, is this share of the flight. That is short enough to notice a change of traffic while
/// there is time to make up for it, and long enough not to follow noise.
const WINDOW_SHARE_OF_FLIGHT: f64 = 0.1;

/// Shortest memory of the level: 20 steps of 100 ms.
const MIN_WINDOW_MS: f64 = 2_000.0;

/// Longest memory of the level: a day, so that nights and days are both in it.
const MAX_WINDOW_MS: f64 = 86_400_000.0;

/// Of the time before a campaign's first opportunity, only this much counts. Its tracks may not have been released yet.
const BEFORE_FIRST_MAX_MS: u64 = 60_000;

/// An actor is idle after this time without an opportunity, unless one is still expected. If a checkpoint is younger, its
/// actor has ended for another reason, and may have had traffic since.
pub(crate) const IDLE_MS: u64 = 120_000;

/// A pause can end a batch only if it lasts at least this share of the level's memory. Shorter ones even out in the level.
const PAUSE_SHARE_OF_WINDOW: f64 = 0.1;
/// A pause of this length is always long enough to end a batch.
const LONG_PAUSE_MS: f64 = 1_800_000.0;

/// A pause counts in full up to this share of the level's memory, which is about two hours in a flight of a week.
const USUAL_PAUSE_SHARE_OF_WINDOW: f64 = 0.1;
/// A pause also counts in full up to this many mean intervals between opportunities. Sparse traffic has such pauses by chance.
const USUAL_PAUSE_SPACINGS: f64 = 10.0;
/// A pause also counts in full up to this multiple of the longest earlier night, because a daily pause is part of the traffic.
const USUAL_PAUSE_GROWTH: f64 = 1.25;

/// Batches that are at least this far apart do not follow the listeners' daily pattern, so the plan uses a flat shape.
const OWN_HOURS_FROM_MS: f64 = 2.0 * HOUR_MS as f64;

/// The same traffic at all hours.
const FLAT: Shape = {
    let mut before = [0.0; HOURS + 1];
    let mut hour = 0;
    while hour <= HOURS {
        before[hour] = hour as f64 * HOUR_MS as f64;
        hour += 1;
    }
    Shape { before }
};

/// The traffic of each hour of the day is a weighted mean of the campaign's observations and of its markets' usual pattern. The
/// pattern weighs as much as this many hours of observations.
const DAY_PRIOR_HOURS: f64 = 1.0;

/// Hours for which an hour of the week must be observed to weigh as much as the same hour of all days.
const WEEK_PRIOR_HOURS: f64 = 3.0;

/// A prior weighs at least as much as the time in which this many opportunities come. Sparse traffic is noisy, and
/// therefore changes the shape more slowly.
const PRIOR_OPPORTUNITIES: f64 = 30.0;

/// The shape forgets within eight weeks.
const SHAPE_MEMORY_MS: f64 = 8.0 * HOURS as f64 * HOUR_MS as f64;

/// Traffic of each hour of a week relative to the mean hour.
#[derive(Clone, Debug, PartialEq)]
pub struct Shape {
    /// The mass from the start of the week to the start of each hour. The last entry is the mass of the whole week.
    before: [f64; HOURS + 1],
}

impl Shape {
    /// The same traffic at all hours.
    pub fn flat() -> Self {
        FLAT
    }

    /// Scales these hourly weights to a mean of 1. The first one is for Monday 00:00 UTC. The shape is flat if a weight is
    /// negative or not finite, or if all are 0.
    pub fn from_weights(weights: &[f64; HOURS]) -> Self {
        let usable = weights.iter().all(|w| w.is_finite() && *w >= 0.0);
        let sum: f64 = weights.iter().sum();
        let mut scaled = [1.0; HOURS];
        if usable && sum.is_finite() && sum > 0.0 {
            for (to, from) in scaled.iter_mut().zip(weights) {
                *to = from * HOURS as f64 / sum;
            }
        }
        let mut before = [0.0; HOURS + 1];
        for hour in 0..HOURS {
            before[hour + 1] = before[hour] + scaled[hour] * HOUR_MS as f64;
        }
        Shape { before }
    }

    /// Traffic of each hour, mean 1.
    pub fn weights(&self) -> [f64; HOURS] {
        std::array::from_fn(|hour| self.weight(hour))
    }

    /// Traffic of one hour of the week.
    pub fn weight(&self, hour: usize) -> f64 {
        (self.before[hour + 1] - self.before[hour]) / HOUR_MS as f64
    }

    /// The length of a period in milliseconds, weighted by the traffic of its hours. It is 0 if `until_ms` is not later.
    pub fn mass(&self, from_ms: u64, until_ms: u64) -> f64 {
        if until_ms <= from_ms { 0.0 } else { (self.cumulative(until_ms) - self.cumulative(from_ms)).max(0.0) }
    }

    /// The mass from the Monday before the Unix epoch until this time.
    fn cumulative(&self, at_ms: u64) -> f64 {
        let hours = at_ms / HOUR_MS + EPOCH_HOUR;
        let weeks = hours / HOURS as u64;
        let hour = (hours % HOURS as u64) as usize;
        let part = (at_ms % HOUR_MS) as f64 / HOUR_MS as f64;
        weeks as f64 * self.before[HOURS] + self.before[hour] + (self.before[hour + 1] - self.before[hour]) * part
    }
}

/// Hour of the week of a moment, Monday 00:00 UTC = 0.
pub fn hour_of_week(at_ms: u64) -> usize {
    ((at_ms / HOUR_MS + EPOCH_HOUR) % HOURS as u64) as usize
}

/// What was seen in the hours of one day of the week.
#[derive(Clone, Debug, Default)]
struct Day {
    /// Opportunities (decayed).
    seen: [f64; 24],
    /// Time observed (decayed alike).
    exposure_ms: [f64; 24],
}

/// What is learned about a campaign's traffic.
#[derive(Clone, Debug)]
pub struct Traffic {
    /// The shape that is assumed before any traffic is seen.
    prior: Arc<Shape>,
    /// The learned shape. It equals the prior until the first hour is over.
    shape: Arc<Shape>,
    flight_ms: u64,
    /// The memory of the level.
    window_ms: f64,
    /// Decayed count of opportunities, and the mass of the time in which they came.
    level: Ratio,
    /// What was seen on each day of the week. A day is allocated on first use, because most campaigns have seen only a few.
    days: [Option<Box<Day>>; 7],
    /// The time up to which traffic has been counted. This is normally the time of the latest opportunity.
    last_ms: Option<u64>,
    /// Whether `last_ms` comes from a checkpoint, and nothing was observed since.
    is_restored: bool,
    rhythm: Rhythm,
    /// The batches that `rhythm` has found, if traffic comes in batches.
    batches: Option<Batches>,
}

/// A number of opportunities, and the mass of the time in which they came. Their quotient is the level.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Ratio {
    /// Opportunities.
    pub count: f64,
    /// Milliseconds of an average hour.
    pub mass: f64,
}

impl Ratio {
    /// Multiplies the earlier count and mass by `keep`, and adds the new ones.
    pub(super) fn add(&mut self, keep: f64, count: f64, mass: f64) {
        self.count = self.count * keep + count;
        self.mass = self.mass * keep + mass;
    }

    /// The count per mass, or `None` while either of them is 0.
    pub(super) fn value(self) -> Option<f64> {
        (self.mass > 0.0 && self.count > 0.0).then(|| self.count / self.mass)
    }
}

impl Traffic {
    /// Traffic of which nothing is known but the `prior` shape of its week.
    pub fn new(prior: Arc<Shape>, flight_ms: u64) -> Self {
        Traffic {
            shape: prior.clone(),
            prior,
            flight_ms,
            window_ms: window_ms(flight_ms),
            level: Ratio::default(),
            days: Default::default(),
            last_ms: None,
            is_restored: false,
            rhythm: Rhythm::default(),
            batches: None,
        }
    }

    /// Restores what was learned from a checkpoint. A level or hourly counts with invalid numbers are ignored, and learned
    /// anew.
    pub fn restore(prior: Arc<Shape>, flight_ms: u64, parts: &Parts) -> Self {
        let mut traffic = Traffic::new(prior, flight_ms);
        let Ratio { count, mass } = parts.level;
        if count.is_finite() && mass.is_finite() && count >= 0.0 && mass >= 0.0 {
            traffic.level = parts.level;
        }
        let is_sound = |hour: &SeenHour| {
            (hour.hour as usize) < HOURS && [hour.seen, hour.exposure_ms].iter().all(|v| v.is_finite() && *v >= 0.0)
        };
        if parts.hours.iter().all(is_sound) {
            for SeenHour { hour, seen, exposure_ms } in &parts.hours {
                traffic.add(*hour as usize, f64::from(*seen), f64::from(*exposure_ms));
            }
        }
        traffic.learn_shape();
        traffic.last_ms = Some(parts.last_ms).filter(|ms| *ms > 0);
        traffic.is_restored = true;
        traffic.rhythm = parts.rhythm.clone();
        traffic.batches = traffic.rhythm.batches(flight_ms);
        traffic
    }

    /// The state from which the campaign's next actor continues.
    pub fn parts(&self) -> Parts {
        let (seen, exposure_ms) = self.hours();
        let hours = (0..HOURS).filter(|hour| exposure_ms[*hour] > 0.0);
        let seen_hour =
            |hour| SeenHour { hour: hour as u8, seen: seen[hour] as f32, exposure_ms: exposure_ms[hour] as f32 };
        Parts {
            level: self.level,
            hours: hours.map(seen_hour).collect(),
            rhythm: self.rhythm.clone(),
            last_ms: self.last_ms.unwrap_or(0),
        }
    }

    /// Adjusts the level's memory to a new length of the flight.
    pub fn set_flight(&mut self, flight_ms: u64) {
        self.flight_ms = flight_ms;
        self.window_ms = window_ms(flight_ms);
    }

    /// Learns from `n` opportunities that have come since the previous ones: how much traffic there is (the level), how it varies
    /// over the week (the shape), and whether it comes in batches (the rhythm).
    ///
    /// The first call has no previous time to measure from, so it teaches only the rhythm. The same holds after a restart from a
    /// recent checkpoint. A call with `n = 0` learns nothing, and its time is counted with the next opportunities.
    pub fn observe(&mut self, now_ms: u64, n: u64) {
        let is_restored = std::mem::take(&mut self.is_restored);
        let mut last_ms = self.last_ms;
        if is_restored && last_ms.is_some_and(|last_ms| now_ms.saturating_sub(last_ms) < IDLE_MS) {
            // The previous actor may have had traffic after its checkpoint, so the time since then is not a pause.
            last_ms = None;
        }
        let elapsed_ms = last_ms.map_or(0, |last_ms| now_ms.saturating_sub(last_ms));
        let counted_ms = elapsed_ms.min(self.usual_pause_max_ms());
        if n > 0 {
            let pause_min_ms = LONG_PAUSE_MS.min(PAUSE_SHARE_OF_WINDOW * self.window_ms);
            self.rhythm.observe(elapsed_ms as f64, n as f64, pause_min_ms, self.flight_ms);
            self.batches = self.rhythm.batches(self.flight_ms);
        }
        let Some(last_ms) = last_ms else {
            self.last_ms = Some(now_ms);
            return;
        };
        if n == 0 || now_ms < last_ms {
            return;
        }
        let n = n as f64;
        let elapsed_ms = counted_ms as f64;
        self.last_ms = Some(now_ms);
        if elapsed_ms < 1.0 {
            // No time has passed, so the opportunities add to the level without any mass.
            self.level.count += n;
            return;
        }
        let from_ms = now_ms - elapsed_ms as u64;
        let mass = self.shape.mass(from_ms, now_ms);
        self.level.add((-elapsed_ms / self.window_ms).exp(), n, mass);
        self.note_hours(from_ms, now_ms, n, mass);
        // Once in each hour, the shape is learned again and the older observations decay.
        if hour_of_week(last_ms) != hour_of_week(now_ms) {
            self.learn_shape();
            let keep = (-elapsed_ms.max(HOUR_MS as f64) / SHAPE_MEMORY_MS).exp();
            for day in self.days.iter_mut().flatten() {
                for sum in day.seen.iter_mut().chain(&mut day.exposure_ms) {
                    *sum *= keep;
                }
            }
        }
    }

    /// The longest time without opportunities that counts in full towards the level. Any further time is taken for an
    /// outage. The limit allows for a short pause, for the chance gaps of sparse traffic, and for the longest night seen so
    /// far.
    fn usual_pause_max_ms(&self) -> u64 {
        let Some(level) = self.level.value() else { return BEFORE_FIRST_MAX_MS };
        let short_ms = USUAL_PAUSE_SHARE_OF_WINDOW * self.window_ms;
        let by_chance_ms = USUAL_PAUSE_SPACINGS / level;
        let nightly_ms = USUAL_PAUSE_GROWTH * self.rhythm.longest_night_ms();
        (short_ms.max(by_chance_ms).max(nightly_ms) as u64).min(HOURS as u64 * HOUR_MS)
    }

    /// Keeps the time up to this moment from counting as a pause, because the campaign may not have been counting its
    /// traffic. This has no effect if traffic comes in batches.
    pub(crate) fn skip_until(&mut self, at_ms: u64) {
        if self.batches.is_none() && self.last_ms.is_some_and(|last_ms| at_ms > last_ms) {
            self.last_ms = Some(at_ms);
        }
    }

    /// The batches, if traffic comes in batches.
    pub fn batches(&self) -> Option<&Batches> {
        self.batches.as_ref()
    }

    /// Returns what is known of the batches, if one is probably running now. A batch is taken to run during the first part
    /// of the current cycle, and also when traffic has just resumed near the cycle's expected end.
    pub fn running_batch(&self, now_ms: u64) -> Option<&Batches> {
        let since_ms = now_ms.saturating_sub(self.last_ms?) as f64;
        self.batches().filter(|batches| {
            // The first opportunities of a batch still count for the previous cycle.
            let may_begin = since_ms <= batches.batch_ms && batches.current_ms >= 0.75 * batches.period_ms;
            may_begin || batches.current_ms + since_ms <= 1.5 * batches.batch_ms
        })
    }

    /// The time that the plan has reached. A batch moves it ahead of the clock.
    pub fn reached_ms(&self, now_ms: u64) -> u64 {
        let Some((batches, last_ms)) = self.batches.zip(self.last_ms) else { return now_ms };
        now_ms.max(last_ms.min(now_ms) + batches.ahead_ms as u64)
    }

    /// Opportunities expected between two moments of the plan; `None` while nothing is known of the traffic.
    pub fn expected(&self, from_ms: u64, until_ms: u64) -> Option<f64> {
        let shape = self.shape();
        let level = match self.batches.zip(self.last_ms) {
            Some((batches, last_ms)) => {
                // The level is the opportunities of the remembered cycles, divided by the mass of those cycles.
                let began_ms = last_ms.saturating_sub(batches.current_ms as u64);
                let mass = shape.mass(began_ms.saturating_sub(batches.past_ms as u64), began_ms);
                batches.opportunities * batches.past_ms / batches.period_ms / mass.max(1.0)
            }
            None => self.level.value()?,
        };
        Some(level * shape.mass(from_ms, until_ms))
    }

    /// Whether the level of the traffic is known.
    pub fn is_known(&self) -> bool {
        self.level.value().is_some()
    }

    /// The shape that was assumed before any traffic was seen.
    pub fn prior(&self) -> &Arc<Shape> {
        &self.prior
    }

    /// The shape that the plan follows. It is flat if batches come hours apart, because they do not follow the listeners'
    /// day.
    pub fn shape(&self) -> &Shape {
        if self.batches.is_some_and(|batches| batches.period_ms >= OWN_HOURS_FROM_MS) { &FLAT } else { &self.shape }
    }

    /// Divides `n` opportunities among the hours of a period, in proportion to the shape. `mass` is the mass of that period.
    fn note_hours(&mut self, from_ms: u64, until_ms: u64, n: f64, mass: f64) {
        let mut at_ms = from_ms;
        while at_ms < until_ms {
            let next_ms = ((at_ms / HOUR_MS + 1) * HOUR_MS).min(until_ms);
            let hour = hour_of_week(at_ms);
            let share = if mass > 0.0 {
                self.shape.mass(at_ms, next_ms) / mass
            } else {
                (next_ms - at_ms) as f64 / (until_ms - from_ms) as f64
            };
            self.add(hour, n * share, (next_ms - at_ms) as f64);
            at_ms = next_ms;
        }
    }

    /// Adds opportunities and observed time to one hour of the week.
    fn add(&mut self, hour: usize, seen: f64, exposure_ms: f64) {
        let day = self.days[hour / 24].get_or_insert_default();
        day.seen[hour % 24] += seen;
        day.exposure_ms[hour % 24] += exposure_ms;
    }

    /// Opportunities, and time observed, per hour of the week.
    fn hours(&self) -> ([f64; HOURS], [f64; HOURS]) {
        let mut seen = [0.0; HOURS];
        let mut exposure_ms = [0.0; HOURS];
        for (weekday, day) in self.days.iter().enumerate() {
            let Some(day) = day else { continue };
            let at = 24 * weekday;
            seen[at..at + 24].copy_from_slice(&day.seen);
            exposure_ms[at..at + 24].copy_from_slice(&day.exposure_ms);
        }
        (seen, exposure_ms)
    }

    /// Learns the shape again. The level's mass was measured with the old shape, so it is converted to the new one.
    fn learn_shape(&mut self) {
        let shape = self.learned_shape();
        let last_ms = self.last_ms.unwrap_or(0);
        let window = |shape: &Shape| shape.mass(last_ms.saturating_sub(self.window_ms as u64), last_ms);
        let before = window(&self.shape);
        let after = window(&shape);
        if before > 0.0 && after > 0.0 {
            self.level.mass *= after / before;
        }
        self.shape = Arc::new(shape);
    }

    /// Estimates the shape of the week. During the first observed day, it only fits the prior to the traffic. After that, it
    /// refines the fitted prior in two steps:
    ///
    /// 1. Each hour of the day gets a factor, from the traffic of that hour on all seven days.
    /// 2. Each hour of the week blends that estimate with its own traffic, weighted by how long the hour was observed.
    fn learned_shape(&self) -> Shape {
        let (seen, exposure_ms) = self.hours();
        let observed_ms: f64 = exposure_ms.iter().sum();
        let fitted = Shape::from_weights(&fit(&self.prior.weights(), &seen, &exposure_ms));
        let prior = fitted.weights();
        let observed_mass: f64 = prior.iter().zip(&exposure_ms).map(|(w, ms)| w * ms).sum();
        let all_seen: f64 = seen.iter().sum();
        if observed_ms < 24.0 * HOUR_MS as f64 || observed_mass <= 0.0 || all_seen <= 0.0 {
            return fitted;
        }
        // The long-term level, in opportunities per millisecond of an average hour.
        let level = all_seen / observed_mass;
        let noise_ms = PRIOR_OPPORTUNITIES / level;
        let day_prior_ms = (DAY_PRIOR_HOURS * HOUR_MS as f64).max(noise_ms);
        let week_prior_ms = (WEEK_PRIOR_HOURS * HOUR_MS as f64).max(noise_ms);
        let mut weights = [0.0; HOURS];
        for hour_of_day in 0..24 {
            let days = (hour_of_day..HOURS).step_by(24);
            let mut day_seen = 0.0;
            let mut prior_seen = 0.0;
            for hour in days.clone() {
                day_seen += seen[hour] / level;
                prior_seen += prior[hour] * exposure_ms[hour];
            }
            // By how much this hour of the day differs from the prior.
            let factor = (day_prior_ms + day_seen) / (day_prior_ms + prior_seen);
            for hour in days {
                let expected = prior[hour] * factor;
                weights[hour] = (week_prior_ms * expected + seen[hour] / level) / (week_prior_ms + exposure_ms[hour]);
            }
        }
        Shape::from_weights(&weights)
    }
}

/// The state of [`Traffic`] that is stored in a checkpoint.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Parts {
    /// Recent level.
    pub level: Ratio,
    /// The hours that were observed.
    pub hours: Vec<SeenHour>,
    /// The batches and pauses.
    pub rhythm: Rhythm,
    /// The time of the latest opportunity, or 0.
    pub last_ms: u64,
}

/// An hour of the week that was observed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SeenHour {
    /// Monday 00:00 UTC = 0.
    pub hour: u8,
    /// Opportunities.
    pub seen: f32,
    /// Time observed, milliseconds.
    pub exposure_ms: f32,
}

/// The memory of the level in a flight of this length.
fn window_ms(flight_ms: u64) -> f64 {
    (flight_ms as f64 * WINDOW_SHARE_OF_FLIGHT).clamp(MIN_WINDOW_MS, MAX_WINDOW_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONDAY_MS: u64 = (HOURS as u64 - EPOCH_HOUR) * HOUR_MS;
    const DAY_MS: u64 = 24 * HOUR_MS;

    fn day_shape() -> [f64; HOURS] {
        std::array::from_fn(|h| 1.0 + 0.8 * ((h % 24) as f64 / 24.0 * std::f64::consts::TAU).sin())
    }

    #[test]
    fn the_epoch_was_a_thursday() {
        assert_eq!(hour_of_week(0), 3 * 24);
        assert_eq!(hour_of_week(MONDAY_MS), 0);
    }

    #[test]
    fn mass_of_a_week_is_its_length_for_every_shape() {
        for shape in [Shape::flat(), Shape::from_weights(&day_shape())] {
            let mass = shape.mass(MONDAY_MS + 12_345, MONDAY_MS + 12_345 + 7 * DAY_MS);
            assert!((mass / (7 * DAY_MS) as f64 - 1.0).abs() < 1e-9, "{mass}");
        }
        assert_eq!(Shape::flat().mass(10, 10), 0.0);
        assert_eq!(Shape::flat().mass(11, 10), 0.0);
    }

    #[test]
    fn unusable_weights_give_the_flat_shape() {
        for bad in [0.0, -1.0, f64::NAN, f64::INFINITY] {
            assert_eq!(Shape::from_weights(&[bad; HOURS]), Shape::flat());
        }
    }

    #[test]
    fn only_a_part_of_an_outage_counts_whether_or_not_the_actor_was_running() {
        let mut traffic = Traffic::new(Arc::new(Shape::flat()), DAY_MS);
        for second in 0..7200 {
            traffic.observe(MONDAY_MS + second * 1000, 10);
        }
        let hourly = |traffic: &Traffic| traffic.expected(MONDAY_MS, MONDAY_MS + HOUR_MS).unwrap();
        let restored = Traffic::restore(Arc::new(Shape::flat()), DAY_MS, &traffic.parts());
        let mut resumed = restored.clone();
        resumed.skip_until(MONDAY_MS + 4 * HOUR_MS);
        let before = hourly(&traffic);
        let [running, restored, resumed] = [traffic, restored, resumed].map(|mut traffic| {
            traffic.observe(MONDAY_MS + 4 * HOUR_MS, 10);
            hourly(&traffic) / before
        });
        assert!((0.8..0.9).contains(&running) && (running - restored).abs() < 0.01, "{running} {restored}");
        assert!((resumed - 1.0).abs() < 0.02, "a campaign that was paused has seen no pause of the traffic: {resumed}");
    }

    #[test]
    fn nights_without_requests_and_the_pauses_of_sparse_traffic_count_in_full() {
        for (case, every_minutes, hours_a_day, count) in [("nights", 1, 14, 10), ("sparse", 360, 24, 1)] {
            let mut traffic = Traffic::new(Arc::new(Shape::flat()), 7 * DAY_MS);
            for minute in (0..6 * 24 * 60).step_by(every_minutes).filter(|minute| minute / 60 % 24 < hours_a_day) {
                traffic.observe(MONDAY_MS + minute * 60_000, count);
            }
            let expected = traffic.expected(MONDAY_MS + 6 * DAY_MS, MONDAY_MS + 7 * DAY_MS).unwrap();
            let ratio = expected / (hours_a_day * 60 * count) as f64 * every_minutes as f64;
            assert!((0.85..1.15).contains(&ratio), "{case}: {ratio}");
        }
    }

    #[test]
    fn the_pauses_between_batches_are_not_outages() {
        for (every_s, lasts_s) in [(300, 1), (300, 60), (1_800, 600)] {
            let mut traffic = Traffic::new(Arc::new(Shape::flat()), 7 * DAY_MS);
            for second in (0..86_400).filter(|second| second % every_s < lasts_s) {
                traffic.observe(MONDAY_MS + second * 1000, 100);
            }
            let expected = traffic.expected(MONDAY_MS, MONDAY_MS + DAY_MS).unwrap();
            let ratio = expected / (86_400 / every_s * lasts_s * 100) as f64;
            assert!((0.9..1.1).contains(&ratio), "{ratio} with {lasts_s} s of every {every_s} s");
        }
    }

    #[test]
    fn the_shape_of_the_day_is_learned_and_survives_a_change_of_leader() {
        let truth = Shape::from_weights(&day_shape());
        let mut traffic = Traffic::new(Arc::new(Shape::flat()), 28 * DAY_MS);
        let mut now = MONDAY_MS;
        while now < MONDAY_MS + 7 * DAY_MS {
            now += 60_000;
            traffic.observe(now, (truth.mass(now - 60_000, now) / 10.0).round() as u64);
        }
        let successor = Traffic::restore(Arc::new(Shape::flat()), 28 * DAY_MS, &traffic.parts());
        for known in [&traffic, &successor] {
            for hour in (0..24).step_by(3) {
                let from = now + hour * HOUR_MS;
                let until = now + (hour + 1) * HOUR_MS;
                let expected = known.expected(from, until).unwrap();
                let truly = truth.mass(from, until) / 10.0;
                assert!((expected - truly).abs() < 0.15 * HOUR_MS as f64 / 10.0, "hour {hour}: {expected} {truly}");
            }
        }
    }
}
