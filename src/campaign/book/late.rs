//! Learns how many plays come late, and how much of a budget must be kept for them.
//!
//! Only logs from before feature level 7 keep this reserve. From then on, pacing alone keeps money for late plays.
//!
//! A late play bills from free money. During a flight there is plenty of that, so only the plays that come after its
//! end need a reserve. The same holds for a day and its cap. One campaign ends before most of its late plays are known,
//! so a shard learns from all its campaigns with a late window.
//!
//! For each delay, the rate is the late plays with that delay, divided by the punctual plays whose tokens are old
//! enough to have shown it. Young tokens therefore do not make late plays look rare.
//!
//! The constants below cannot be tuned. `apply` limits grants by the reserve, so replicas with other values would grant
//! different amounts from the same log.

use crate::{
    book::{Book, day::DAY_MS},
    proto::{LateCounts, Spec},
};

pub(crate) const PERIOD_MS: u64 = 6 * 3_600_000;
/// The periods of the longest window and hold time.
pub(crate) const PERIODS: usize = 142;
/// Counts lose this fraction in each period, so they halve in three weeks.
const FADE: u64 = 128;
/// The weight of a new play.
pub(crate) const PLAY: u64 = 1_000;
/// Each rate begins as if this many plays had been punctual, so that a few early plays do not decide it.
const PRIOR_PLAYS: u64 = 20;
/// The reserve exceeds the expected late plays by this many standard deviations. A larger margin leaves fewer plays
/// unfunded and more money unspent.
const MARGIN: f64 = 1.0;
/// The largest part of a budget that is kept.
const RESERVE_SHARE_MAX: f64 = 0.5;

/// The money that grants leave for late plays.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LateReserve {
    /// The part of the budget.
    pub flight_micros: u64,
    /// The part of each day's cap.
    pub day_micros: u64,
}

impl Book {
    /// The reserve that a grant or an update sets.
    pub(super) fn late_reserve(&self, spec: &Spec, from_ms: u64) -> LateReserve {
        if self.silences.as_ref().is_some_and(|silences| silences.replaces_reserves) {
            return LateReserve::default();
        }
        self.late.reserve(spec, from_ms)
    }
}

impl LateCounts {
    /// Counts a billable play of a token with a late window.
    pub(crate) fn observe(&mut self, issued_ms: u64, now_ms: u64, is_late: bool) {
        advance(&mut self.period, now_ms, &mut self.on_time, &mut [&mut self.late]);
        let (age, weight) = age_and_weight(self.period, issued_ms);
        let count = if is_late { &mut self.late[age] } else { &mut self.on_time[age] };
        *count = count.saturating_add(weight);
    }

    /// The reserve of a campaign with these settings that spends nothing before `from_ms`. A start that lies further
    /// back would make the reserve too small.
    pub(crate) fn reserve(&self, spec: &Spec, from_ms: u64) -> LateReserve {
        if spec.late_window_ms == 0 {
            return LateReserve::default();
        }
        let flight_ms = spec.end_ms - spec.start_ms.max(from_ms.min(spec.end_ms - 1));
        LateReserve {
            flight_micros: self.reserve_of(spec, spec.budget_micros, flight_ms),
            day_micros: self.reserve_of(spec, spec.daily_cap_micros, flight_ms.min(DAY_MS)),
        }
    }

    /// The money for the plays that come after `span_ms`, if `micros` are spent evenly over that time.
    fn reserve_of(&self, spec: &Spec, micros: u64, span_ms: u64) -> u64 {
        let longest_ms = spec.hold_ms + spec.late_window_ms;
        let mut older: f64 = self.on_time.iter().map(|count| *count as f64).sum();
        // Both are multiples of the punctual plays.
        let mut all_late = 0.0;
        let mut after_the_end = 0.0;
        for (age, (on_time, late)) in (0..=longest_ms.div_ceil(PERIOD_MS)).zip(self.on_time.iter().zip(&self.late)) {
            older -= *on_time as f64;
            // The tokens of exactly this age have shown about half of their plays with this delay.
            let rate = *late as f64 / (older + *on_time as f64 / 2.0 + (PRIOR_PLAYS * PLAY) as f64);
            let delay_ms = (age * PERIOD_MS).max(PERIOD_MS / 2).min(longest_ms);
            all_late += rate;
            after_the_end += rate * (delay_ms as f64 / span_ms as f64).min(1.0);
        }
        let plays = (micros / spec.price_micros) as f64;
        let expected = plays * after_the_end / (1.0 + all_late);
        (expected + MARGIN * expected.sqrt()).min(RESERVE_SHARE_MAX * plays) as u64 * spec.price_micros
    }
}

/// The periods since a token was issued, and the weight that the other tokens of its period have by now.
pub(super) fn age_and_weight(period: u64, issued_ms: u64) -> (usize, u64) {
    let age = (period.saturating_sub(issued_ms / PERIOD_MS) as usize).min(PERIODS - 1);
    (age, (0..age).fold(PLAY, |weight, _| faded(weight)))
}

/// Moves on to the period of `now_ms`. The counts `by_age` grow older, and all counts fade.
pub(super) fn advance(current: &mut u64, now_ms: u64, by_age: &mut Vec<u64>, by_delay: &mut [&mut Vec<u64>]) {
    let period = now_ms / PERIOD_MS;
    by_age.resize(PERIODS, 0);
    by_delay.iter_mut().for_each(|counts| counts.resize(PERIODS, 0));
    for _ in 0..period.saturating_sub(*current).min(PERIODS as u64) {
        let oldest = by_age.pop().unwrap_or(0);
        by_age.insert(0, 0);
        by_age[PERIODS - 1] = by_age[PERIODS - 1].saturating_add(oldest);
        let delayed = by_delay.iter_mut().flat_map(|counts| counts.iter_mut());
        by_age.iter_mut().chain(delayed).for_each(|count| *count = faded(*count));
    }
    // Leaders' clocks differ a little. Only a clock that was far ahead moves the period back.
    if period + 1 != *current {
        *current = period;
    }
}

fn faded(count: u64) -> u64 {
    count - (count + FADE / 2) / FADE
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts some days with 950 punctual plays an hour, and 50 that come two days late.
    fn observe_days(counts: &mut LateCounts, first_day: u64, days: u64) {
        for now_ms in (first_day * DAY_MS..(first_day + days) * DAY_MS).step_by(3_600_000) {
            (0..950).for_each(|_| counts.observe(now_ms, now_ms, false));
            let late = if now_ms >= (first_day + 2) * DAY_MS { 50 } else { 0 };
            (0..late).for_each(|_| counts.observe(now_ms - 2 * DAY_MS, now_ms, true));
        }
    }

    fn after(days: u64) -> LateCounts {
        let mut counts = LateCounts::default();
        observe_days(&mut counts, 100, days);
        counts
    }

    fn spec(plays: u64, flight_days: u64, window_days: u64) -> Spec {
        Spec {
            end_ms: flight_days * DAY_MS,
            budget_micros: plays * 10,
            daily_cap_micros: 10_000,
            price_micros: 10,
            late_window_ms: window_days * DAY_MS,
            ..Spec::default()
        }
    }

    #[test]
    fn the_reserve_covers_the_plays_that_come_after_the_end() {
        for days in [6, 60] {
            // Two of seven days' late plays come after the flight, and all of them after their day.
            let LateReserve { flight_micros, day_micros } = after(days).reserve(&spec(100_000, 7, 7), 0);
            assert!((14_000..15_200).contains(&flight_micros), "{flight_micros} after {days} days");
            assert!((550..600).contains(&day_micros), "{day_micros} after {days} days");
        }
    }

    /// The recorded logs have budgets that are too small to show a slight change of the margin or of the largest share.
    #[test]
    fn the_reserve_of_a_very_large_budget_has_its_released_value() {
        let large = spec(10_u64.pow(13), 7, 7);
        assert_eq!(after(6).reserve(&large, 0).flight_micros, 1_472_866_971_260);
        let mut all_late = LateCounts::default();
        (0..100).for_each(|_| all_late.observe(100 * DAY_MS, 106 * DAY_MS, true));
        assert_eq!(all_late.reserve(&large, 0).flight_micros, large.budget_micros / 2);
    }

    #[test]
    fn nothing_is_kept_without_late_plays_within_the_window_or_of_a_small_budget() {
        assert_eq!(after(2).reserve(&spec(100_000, 7, 7), 0), LateReserve::default());
        assert_eq!(after(6).reserve(&spec(100_000, 7, 1), 0), LateReserve::default());
        assert_eq!(after(6).reserve(&spec(100_000, 7, 0), 0), LateReserve::default());
        assert_eq!(after(6).reserve(&spec(20, 7, 7), 0).flight_micros, 0);
    }

    #[test]
    fn learning_continues_after_a_clock_that_was_far_ahead() {
        let mut counts = after(6);
        counts.observe(9_000 * DAY_MS, 9_000 * DAY_MS, false);
        observe_days(&mut counts, 106, 6);
        assert_eq!(counts.period, 112 * DAY_MS / PERIOD_MS - 1);
        let reserve_micros = counts.reserve(&spec(100_000, 7, 7), 0).flight_micros;
        assert!((12_000..15_200).contains(&reserve_micros), "{reserve_micros}");
    }
}
