//! Notices that a campaign's requests come in batches, as those for nightly mixes do.
//!
//! A *cycle* is a batch and the pause after it. A pause need not be empty, but it has far less traffic than its cycle
//! has on average. Traffic counts as batched while pauses take up much of the latest cycles. An outage or a quiet night
//! also ends a cycle, but it is short beside the traffic around it.
//!
//! A *lull* is a stretch of little traffic that may turn out to be a pause. The *rise* is the traffic after it, which may turn
//! out to be a new batch.
//!
//! During a batch, the plan runs ahead of the clock. Each opportunity moves it on by the mean time between two
//! opportunities, so a batch of the usual size spends what is due until the next one.

use crate::{
    day::DAY_MS,
    proto::{TrafficCycle, TrafficRhythm},
    traffic::HOUR_MS,
};

/// The number of cycles that are remembered.
const CYCLES: usize = 8;
/// A pause has at most this share of its cycle's mean rate of traffic.
const PAUSE_RATE_SHARE: f64 = 0.25;
/// A pause must reach this log-likelihood ratio. Below it, sparse traffic could have caused the pause by chance.
const EVIDENCE_MIN: f64 = 12.0;
/// A new batch begins only when it has this share of the opportunities that came before it in the current cycle.
const BEGINNING_SHARE: f64 = 0.03;
/// A new batch also needs at least this many opportunities.
const BEGINNING_MIN: f64 = 3.0;
/// The pause of a batch lasts at least this many times as long as the batch, which no quiet night does.
const PAUSE_RATIO: f64 = 2.0;
/// After several batches, traffic counts as batched while the pauses last at least this share of the busy time.
const REPEATED_PAUSE_RATIO: f64 = 0.85;
/// Traffic that has lasted longer than this before a single pause was no batch.
const FIRST_BATCH_MAX_MS: f64 = 12.0 * HOUR_MS as f64;
/// A single cycle shows a rhythm if it is at most this long. A longer one must repeat or match one of the periods below,
/// because it is more often an outage or the wait for a launch.
const SHORT_CYCLE_MAX_MS: f64 = 12.5 * HOUR_MS as f64;
/// A single cycle also shows a rhythm if it lasts about one, two or seven days.
const CALENDAR_PERIODS_MS: [f64; 3] = [DAY_MS as f64, 2.0 * DAY_MS as f64, 7.0 * DAY_MS as f64];
/// The share by which a cycle may differ from such a period.
const CALENDAR_TOLERANCE: f64 = 0.15;
/// A job that runs twice a week has cycles of three and four days. A launch often follows its trial after as many days, so
/// such a cycle counts only if it ends at the time of day at which it began, and if the flight has room for three runs.
const HALF_WEEK_PERIODS_MS: [f64; 2] = [3.0 * DAY_MS as f64, 4.0 * DAY_MS as f64];
/// How far a cycle may differ from exactly three or four days.
const HALF_WEEK_TOLERANCE_MS: f64 = 1.5 * HOUR_MS as f64;
/// The shortest flight with room for three runs of such a job.
const HALF_WEEK_FLIGHT_MIN_MS: u64 = 3 * 7 * DAY_MS / 2;
/// While only one batch is known, traffic stops counting as batched when it exceeds this multiple of that batch. It is
/// then of another kind, such as a launch after some trial requests.
const FIRST_GROWTH_MAX: f64 = 1.5;
/// The same limit once several batches are known, as a multiple of the largest one.
const GROWTH_MAX: f64 = 4.0;
/// The longest pause that may be a night.
const NIGHT_MAX_MS: f64 = 16.0 * HOUR_MS as f64;

/// The latest cycles, and the search for the end of the current one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rhythm(TrafficRhythm);

/// What is known of batched traffic. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Batches {
    /// The mean length of a cycle.
    pub period_ms: f64,
    /// The length of the longest cycle.
    pub longest_ms: f64,
    /// The mean length of a batch.
    pub batch_ms: f64,
    /// The mean number of opportunities in a cycle.
    pub opportunities: f64,
    /// The opportunities of the current cycle so far.
    pub current: f64,
    /// How far the plan was ahead of the clock at the latest opportunity.
    pub(super) ahead_ms: f64,
    /// The length of the current cycle at the latest opportunity.
    pub(super) current_ms: f64,
    /// The total length of the remembered cycles, from the first batch on.
    pub(super) past_ms: f64,
}

impl Rhythm {
    /// Adds `count` opportunities that have come `elapsed_ms` after the previous ones. It begins a new cycle when traffic
    /// rises after a pause of at least `pause_min_ms`, and updates how far the plan is ahead of the clock.
    pub(super) fn observe(&mut self, elapsed_ms: f64, count: f64, pause_min_ms: f64, flight_ms: u64) {
        let state = &mut self.0;
        // The time before the first opportunity belongs to no cycle.
        let elapsed_ms = if state.count > 0.0 { elapsed_ms } else { 0.0 };
        state.length_ms += elapsed_ms;
        state.rise_ms += elapsed_ms;
        state.ahead_ms = (state.ahead_ms - elapsed_ms).max(0.0);
        let rate = state.count / state.length_ms.max(1.0);
        // A rise that is no faster than the cycle's mean rate becomes part of the lull.
        if state.rise_count <= rate * state.rise_ms {
            state.lull_ms += std::mem::take(&mut state.rise_ms);
            state.lull_count += std::mem::take(&mut state.rise_count);
            if state.lull_count > PAUSE_RATE_SHARE * rate * state.lull_ms {
                // The lull has too much traffic for a pause, so the search starts again.
                state.lull_ms = elapsed_ms;
                state.lull_count = 0.0;
            }
        }
        state.count += count;
        state.rise_count += count;
        let may_begin_batch = state.rise_count >= BEGINNING_MIN.max(BEGINNING_SHARE * (state.count - state.rise_count));
        if may_begin_batch {
            self.end_lull(pause_min_ms);
        }
        // Each opportunity moves the plan ahead by the mean time between two of them, up to the longest cycle.
        self.0.ahead_ms = match self.batches(flight_ms) {
            Some(batches) => {
                (batches.ahead_ms + count * batches.period_ms / batches.opportunities).min(batches.longest_ms)
            }
            None => 0.0,
        };
    }

    /// Ends the current lull, because traffic has risen again. If the lull was too long and too empty for chance, it was a
    /// pause. The function then stores the finished cycle, and begins a new one with the rise.
    fn end_lull(&mut self, pause_min_ms: f64) {
        let state = &mut self.0;
        let pause_ms = std::mem::take(&mut state.lull_ms);
        let pause_count = std::mem::take(&mut state.lull_count);
        let rise_ms = std::mem::take(&mut state.rise_ms);
        let rise_count = std::mem::take(&mut state.rise_count);
        let count = state.count - rise_count;
        let batch_ms = (state.length_ms - rise_ms - pause_ms).max(1.0);
        let rate = count / (batch_ms + pause_ms);
        // The evidence is the log-likelihood ratio of separate rates for the batch and the pause, against one common rate.
        let evidence = |count: f64, ms: f64| if count > 0.0 { count * (count / (rate * ms)).ln() } else { 0.0 };
        if pause_ms < pause_min_ms || count < BEGINNING_MIN {
            return;
        }
        let batch_evidence = evidence(count - pause_count, batch_ms.max(pause_min_ms));
        let pause_evidence = evidence(pause_count, pause_ms);
        if batch_evidence + pause_evidence < EVIDENCE_MIN {
            return;
        }
        if state.cycles.len() >= CYCLES {
            state.cycles.remove(0);
        }
        state.cycles.push(TrafficCycle { batch_ms: batch_ms as f32, pause_ms: pause_ms as f32, count: count as f32 });
        state.length_ms = rise_ms;
        state.count = rise_count;
    }

    /// Returns the mean size and timing of the batches, or `None` if the traffic does not come in batches.
    ///
    /// The pauses must be long compared with the busy time, and the current cycle must not have far outgrown the earlier
    /// ones. The tests are stricter while only one batch is known.
    pub(super) fn batches(&self, flight_ms: u64) -> Option<Batches> {
        // Steady traffic that came before the batches does not count.
        let cycles = &self.0.cycles[self.0.cycles.iter().position(is_batch)?..];
        let sum = |of: fn(&TrafficCycle) -> f32| f64::from(cycles.iter().map(of).sum::<f32>());
        let most = |of: fn(&TrafficCycle) -> f32| f64::from(cycles.iter().map(of).fold(0.0, f32::max));
        let number = cycles.len() as f64;
        let batches_ms = sum(|cycle| cycle.batch_ms);
        let pauses_ms = sum(|cycle| cycle.pause_ms);
        // The overtime is how much longer than a mean batch the current cycle has been busy.
        let overtime_ms = (self.0.length_ms - self.0.lull_ms - batches_ms / number).max(0.0);
        let busy_ms = batches_ms + overtime_ms;
        let is_batched = match cycles.iter().filter(|cycle| is_batch(cycle)).count() {
            1 => {
                self.0.cycles.len() == 1
                    && may_be_first_batch(&cycles[0], flight_ms)
                    && pauses_ms >= PAUSE_RATIO * busy_ms
                    && self.0.count <= FIRST_GROWTH_MAX * most(|cycle| cycle.count)
            }
            several => {
                2 * several >= cycles.len()
                    && repeated_pauses_ms(cycles) >= REPEATED_PAUSE_RATIO * busy_ms
                    && self.0.count <= GROWTH_MAX * most(|cycle| cycle.count)
            }
        };
        is_batched.then(|| Batches {
            period_ms: (batches_ms + pauses_ms) / number,
            longest_ms: most(|cycle| cycle.batch_ms + cycle.pause_ms),
            batch_ms: batches_ms / number,
            opportunities: sum(|cycle| cycle.count) / number,
            current: self.0.count,
            ahead_ms: self.0.ahead_ms,
            current_ms: self.0.length_ms,
            past_ms: batches_ms + pauses_ms,
        })
    }

    /// The longest pause of the latest cycles that may have been a night, or 0.
    pub(super) fn longest_night_ms(&self) -> f64 {
        let pauses_ms = self.0.cycles.iter().map(|cycle| f64::from(cycle.pause_ms));
        pauses_ms.filter(|pause_ms| *pause_ms <= NIGHT_MAX_MS).fold(0.0, f64::max)
    }

    /// The state to store.
    pub(crate) fn stored(&self) -> TrafficRhythm {
        self.0.clone()
    }

    /// Continues from a stored state, unless that is damaged.
    pub(crate) fn restore(stored: TrafficRhythm) -> Self {
        const VALUE_MAX: f64 = 1e15;
        let TrafficRhythm { ref cycles, length_ms, count, lull_ms, lull_count, rise_ms, rise_count, ahead_ms } = stored;
        let current = [length_ms, count, lull_ms, lull_count, rise_ms, rise_count, ahead_ms];
        let mut past = cycles.iter().flat_map(|cycle| [cycle.batch_ms, cycle.pause_ms, cycle.count]);
        let is_sound = cycles.len() <= CYCLES
            && current.iter().all(|value| (0.0..VALUE_MAX).contains(value))
            && past.all(|value| (1.0..VALUE_MAX).contains(&f64::from(value)));
        if is_sound { Self(stored) } else { Self::default() }
    }
}

/// Whether the cycle's pause is long enough, relative to its traffic, for that traffic to be a batch.
fn is_batch(cycle: &TrafficCycle) -> bool {
    f64::from(cycle.pause_ms / cycle.batch_ms) >= PAUSE_RATIO
}

/// Whether a single cycle is enough to assume that traffic comes in batches. Its length must suit a scheduled job, and its
/// batch must not be too long.
fn may_be_first_batch(cycle: &TrafficCycle, flight_ms: u64) -> bool {
    let length_ms = f64::from(cycle.batch_ms + cycle.pause_ms);
    let is_near = |period_ms: &f64| (length_ms / period_ms - 1.0).abs() <= CALENDAR_TOLERANCE;
    let is_usual_period = length_ms <= SHORT_CYCLE_MAX_MS || CALENDAR_PERIODS_MS.iter().any(is_near);
    let is_on_time = |period_ms: &f64| (length_ms - period_ms).abs() <= HALF_WEEK_TOLERANCE_MS;
    let is_half_week = flight_ms >= HALF_WEEK_FLIGHT_MIN_MS && HALF_WEEK_PERIODS_MS.iter().any(is_on_time);
    (is_usual_period || is_half_week) && f64::from(cycle.batch_ms) <= FIRST_BATCH_MAX_MS
}

/// The sum of the pauses. None counts for more than the second longest pause of a batch, so that one outage cannot turn
/// the lulls of a quiet night into a rhythm.
fn repeated_pauses_ms(cycles: &[TrafficCycle]) -> f64 {
    let mut longest_ms = 0.0f32;
    let mut second_ms = 0.0f32;
    for cycle in cycles.iter().filter(|cycle| is_batch(cycle)) {
        second_ms = second_ms.max(cycle.pause_ms.min(longest_ms));
        longest_ms = longest_ms.max(cycle.pause_ms);
    }
    cycles.iter().map(|cycle| f64::from(cycle.pause_ms.min(second_ms))).sum()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    const MINUTE_MS: f64 = 60_000.0;
    const DAY: u32 = 24 * 60;

    /// The rhythm after each minute with traffic, in a flight of this many minutes.
    fn play(minutes: u32, mut opportunities: impl FnMut(u32) -> u32) -> Vec<Option<Batches>> {
        let mut rhythm = Rhythm::default();
        let mut found = Vec::new();
        let mut last = 0;
        let flight_ms = u64::from(minutes) * 60_000;
        for minute in 0..minutes {
            let count = opportunities(minute);
            if count > 0 {
                rhythm.observe(f64::from(minute - last) * MINUTE_MS, count.into(), 30.0 * MINUTE_MS, flight_ms);
                rhythm = Rhythm::restore(rhythm.stored());
                found.push(rhythm.batches(flight_ms));
                last = minute;
            }
        }
        found
    }

    #[test]
    fn the_second_night_spends_a_day_whether_or_not_some_requests_come_in_between() {
        for between in [0, 1, 10] {
            let found = play(DAY + 60, |minute| if minute % DAY < 60 { 1_000 } else { between });
            let batches = found.last().unwrap().unwrap();
            let [period, ahead] = [batches.period_ms, batches.ahead_ms].map(|ms| ms / MINUTE_MS / f64::from(DAY));
            assert!((period - 1.0).abs() < 0.01 && (0.7..=1.0).contains(&ahead), "{between}: {batches:?}");
        }
    }

    #[test]
    fn nights_outages_launches_and_sparse_traffic_are_no_batches() {
        let mut rng = StdRng::seed_from_u64(1);
        let is_weekend_or_lull = |minute| (DAY..3 * DAY).contains(&minute) || (73 * 60..75 * 60).contains(&minute);
        for (case, found) in [
            ("nights", play(9 * DAY, |minute| if minute % DAY < 8 * 60 { 1 } else { 50 })),
            ("an outage", play(9 * DAY, |minute| if (DAY..4 * DAY).contains(&minute) { 0 } else { 50 })),
            ("a launch", play(9 * DAY, |minute| if minute < 3 * DAY { u32::from(minute < 10) } else { 50 })),
            ("a trial", play(9 * DAY, |minute| if (120..3 * DAY).contains(&minute) { 0 } else { 50 })),
            ("an early outage", play(9 * DAY, |minute| if (120..14 * 60).contains(&minute) { 0 } else { 50 })),
            ("a lull after a weekend", play(9 * DAY, |minute| if is_weekend_or_lull(minute) { 0 } else { 50 })),
            ("sparse", play(90 * DAY, |_| rng.random_bool(0.005).into())),
        ] {
            assert_eq!(found.into_iter().flatten().next(), None, "{case}");
        }
    }

    #[test]
    fn the_second_run_of_a_job_on_two_weekdays_is_a_batch_but_a_launch_at_another_hour_is_not() {
        for days in [3, 4] {
            let found = play(14 * DAY, |minute| if minute % (7 * DAY) % (days * DAY) < 60 { 100 } else { 0 });
            assert!(found[70..120].iter().all(Option::is_some), "after {days} days");
            let found = play(14 * DAY, |minute| if (120..days * DAY + 180).contains(&minute) { 0 } else { 50 });
            assert_eq!(found.into_iter().flatten().next(), None, "after {days} days");
        }
    }

    #[test]
    fn a_service_can_change_to_batches_and_back() {
        let traffic =
            |minute| if (9 * DAY..14 * DAY).contains(&minute) { 240 * u32::from(minute % DAY < 60) } else { 10 };
        assert!(play(13 * DAY, traffic).last().unwrap().is_some());
        assert!(play(19 * DAY, traffic).last().unwrap().is_none());
    }
}
