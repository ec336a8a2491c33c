//! The shape of a market's week from what was counted of it.
//!
//! Only the heights of hours relative to each other matter: the level of each day cancels. An hour of the week that was
//! counted follows its counts, one that was not follows the same hour of other days, and where there is none the prior.

use std::collections::BTreeMap;

use super::MarketWeek;
use crate::traffic::{HOUR_MS, HOURS, Shape, hour_of_week};

/// Days after which a count has half its weight.
const HALF_LIFE_DAYS: f64 = 14.0;

/// Hours for which an hour of the day must be counted to weigh as much as the prior.
const DAY_PRIOR_HOURS: f64 = 0.2;

/// Hours for which an hour of the week must be counted to weigh as much as the same hour of other days.
const WEEK_PRIOR_HOURS: f64 = 0.1;

/// Requests in an hour that make its noise small beside the prior's.
const PRIOR_REQUESTS: f64 = 30.0;

/// Days whose levels differ by more than this factor differ for reasons other than the listeners' week.
const JUMP: f64 = 3.0;

/// Days of a week.
const WEEK: usize = 7;

/// What is learned of a market.
#[derive(Clone, Debug, PartialEq)]
pub struct Learned {
    /// Its week.
    pub shape: Shape,
    /// Requests in a mean hour of the latest day; 0 while no whole hour was counted.
    pub requests_per_hour: f64,
    /// The last hour that was counted, since the epoch.
    pub newest_hour: u64,
}

/// An hour that was counted.
struct Seen {
    /// Days before the newest hour.
    day: u64,
    hour_of_week: usize,
    requests: f64,
    /// Share of the hour in which somebody counted.
    observed: f64,
}

/// Requests, and the time in which they came.
#[derive(Clone, Copy, Default)]
struct Sum {
    requests: f64,
    hours: f64,
}

impl MarketWeek {
    /// What is learned of the market. `prior` is its week as far as nothing was counted.
    pub fn learned(&self, prior: &Shape) -> Learned {
        let newest_hour = self.hours().last_key_value().map_or(0, |(hour, _)| *hour);
        // Some nodes may not have added the newest hour yet.
        let complete = self.hours().range(..newest_hour).map(|(hour, count)| Seen {
            day: (newest_hour - 1 - hour) / 24,
            hour_of_week: hour_of_week(hour * HOUR_MS),
            requests: f64::from(count.requests),
            observed: count.observed_share(),
        });
        let seen: Vec<Seen> = complete.collect();
        let shape = shape(&seen, &usual_levels(&daily_levels(&seen, prior)), prior);
        let requests_per_hour = daily_levels(&seen, &shape).first().map_or(0.0, |(_, level)| *level);
        Learned { shape, requests_per_hour, newest_hour }
    }
}

/// Requests in a mean hour of each day, the latest day first. `week` tells how the hours compare with the mean one.
fn daily_levels(seen: &[Seen], week: &Shape) -> Vec<(u64, f64)> {
    let mut days: BTreeMap<u64, Sum> = BTreeMap::new();
    for hour in seen {
        let day = days.entry(hour.day).or_default();
        day.requests += hour.requests;
        day.hours += hour.observed * week.weight(hour.hour_of_week);
    }
    days.into_iter().filter(|(_, sum)| sum.hours > 0.0).map(|(day, sum)| (day, sum.requests / sum.hours)).collect()
}

/// The level to which the hours of each day are compared: the median of the days around it. Any seven days in a row
/// have the same median if all weeks are alike, so that the differences between the days of a week stay.
///
/// A jump (a service that goes live, or gets more of the listeners) begins a new stretch with a level of its own. A day
/// between two jumps is left out, since one of them may lie within it.
fn usual_levels(days: &[(u64, f64)]) -> BTreeMap<u64, f64> {
    let stretches: Vec<_> = days.chunk_by(|(_, a), (_, b)| a.max(*b) <= JUMP * a.min(*b)).collect();
    let mut levels = BTreeMap::new();
    for stretch in stretches.iter().filter(|stretch| stretch.len() > 1 || stretches.len() == 1) {
        for (at, (day, _)) in stretch.iter().enumerate() {
            let from = at.saturating_sub(WEEK / 2).min(stretch.len().saturating_sub(WEEK));
            levels.insert(*day, median(&stretch[from..stretch.len().min(from + WEEK)]));
        }
    }
    levels.retain(|_, level| *level > 0.0);
    levels
}

fn median(days: &[(u64, f64)]) -> f64 {
    let mut levels: Vec<f64> = days.iter().map(|(_, level)| *level).collect();
    levels.sort_by(f64::total_cmp);
    (levels[levels.len() / 2] + levels[(levels.len() - 1) / 2]) / 2.0
}

/// Shrinks each hour of the week towards the same hour of all days, and that towards the prior.
fn shape(seen: &[Seen], levels: &BTreeMap<u64, f64>, prior: &Shape) -> Shape {
    if levels.is_empty() {
        return prior.clone();
    }
    // Relative to the requests of a mean hour.
    let mut counted = [Sum::default(); HOURS];
    for hour in seen {
        if let Some(level) = levels.get(&hour.day) {
            let weight = 0.5_f64.powf(hour.day as f64 / HALF_LIFE_DAYS);
            counted[hour.hour_of_week].requests += weight * hour.requests / level;
            counted[hour.hour_of_week].hours += weight * hour.observed;
        }
    }
    let noise_hours = PRIOR_REQUESTS * levels.len() as f64 / levels.values().sum::<f64>();
    let day_prior = DAY_PRIOR_HOURS.max(noise_hours);
    let week_prior = WEEK_PRIOR_HOURS.max(noise_hours);
    let prior = prior.weights();
    let mut weights = [0.0; HOURS];
    for of_day in 0..24 {
        let days = (of_day..HOURS).step_by(24);
        let requests: f64 = days.clone().map(|hour| counted[hour].requests).sum();
        let expected: f64 = days.clone().map(|hour| counted[hour].hours * prior[hour]).sum();
        // By how much this hour of the day differs from the prior.
        let factor = (day_prior + requests) / (day_prior + expected);
        for hour in days {
            let Sum { requests, hours } = counted[hour];
            weights[hour] = (week_prior * prior[hour] * factor + requests) / (week_prior + hours);
        }
    }
    Shape::from_weights(&weights)
}

/// The week of several markets together, each with as much weight as it has requests; `None` if none has any.
pub fn together<'a>(markets: impl Iterator<Item = &'a Learned> + Clone) -> Option<Shape> {
    let newest_hour = markets.clone().map(|market| market.newest_hour).max()?;
    let mut weights = [0.0; HOURS];
    for market in markets {
        // Nobody writes hours without requests: a market that fell silent fades within a week.
        let silent = (newest_hour - market.newest_hour) as f64 / HOURS as f64;
        let requests = market.requests_per_hour * (1.0 - silent).max(0.0);
        weights.iter_mut().zip(market.shape.weights()).for_each(|(sum, weight)| *sum += requests * weight);
    }
    weights.iter().any(|weight| *weight > 0.0).then(|| Shape::from_weights(&weights))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        markets::typical_shape,
        week::{HourCount, typical},
    };

    /// A Monday, 00:00 UTC.
    const MONDAY: u64 = 96 + 2_950 * HOURS as u64;

    fn prior() -> Shape {
        typical_shape(&["SE"])
    }

    /// Listeners who differ from the typical ones: other hours, quieter nights, half as many on Sundays.
    fn truth() -> Shape {
        let other = typical(-60);
        Shape::from_weights(&std::array::from_fn(|hour| other[hour].powi(2) * if hour < 144 { 1.0 } else { 0.5 }))
    }

    /// The first hours from that Monday on, with so many requests in a mean hour.
    fn counted(hours: u64, requests_per_hour: impl Fn(u64) -> f64) -> MarketWeek {
        let truth = truth();
        let count = |hour: u64| {
            let requests = requests_per_hour(hour) * truth.weight((hour % HOURS as u64) as usize);
            (MONDAY + hour, HourCount { requests: requests.round() as u32, observed: u8::MAX })
        };
        MarketWeek::restore((0..hours).map(count), [])
    }

    /// The largest difference between the shares of a day's listeners that have come by any hour, by two shapes.
    fn apart(one: &Shape, other: &Shape, from_hour: u64) -> f64 {
        let from_ms = (MONDAY + from_hour) * HOUR_MS;
        let come = |shape: &Shape, hours: u64| {
            shape.mass(from_ms, from_ms + hours * HOUR_MS) / shape.mass(from_ms, from_ms + 24 * HOUR_MS)
        };
        (1..24).map(|hours| (come(one, hours) - come(other, hours)).abs()).fold(0.0, f64::max)
    }

    #[test]
    fn a_week_that_was_seen_once_is_expected_again() {
        assert_eq!(hour_of_week(MONDAY * HOUR_MS), 0);
        let truth = truth();
        let learned = counted(169, |_| 1_000.0).learned(&prior());
        for (hour, (expected, actual)) in learned.shape.weights().iter().zip(truth.weights()).enumerate() {
            assert!((expected - actual).abs() < 0.1, "hour {hour}: {expected} instead of {actual}");
        }
        assert!((0..7).all(|day| apart(&learned.shape, &truth, 24 * day) < 0.01));
        assert!((learned.requests_per_hour / 1_000.0 - 1.0).abs() < 0.2, "{}", learned.requests_per_hour);
    }

    #[test]
    fn a_few_hours_leave_the_others_as_they_typically_are() {
        let learned = counted(7, |_| 1_000.0).learned(&prior());
        let prior = prior();
        let relative = |shape: &Shape, hour: usize| shape.weight(hour) / shape.weight(12);
        for hour in (0..HOURS).filter(|hour| hour % 24 >= 6) {
            assert!((relative(&learned.shape, hour) - relative(&prior, hour)).abs() < 1e-9, "hour {hour}");
        }
        let nothing = MarketWeek::default().learned(&prior);
        assert_eq!(nothing, Learned { shape: prior, requests_per_hour: 0.0, newest_hour: 0 });
    }

    #[test]
    fn a_hundred_times_the_traffic_from_one_hour_to_the_next_is_no_shape() {
        let live = 396;
        for since in [1, 6, 12, 24, 30, 54, 100, 168] {
            let week = counted(live + since, |hour| if hour < live { 10.0 } else { 1_000.0 });
            let apart = apart(&week.learned(&prior()).shape, &truth(), live + since);
            assert!(apart < 0.05, "{since} hours later: {apart}");
        }
    }

    #[test]
    fn half_an_hour_counts_as_half_an_hour() {
        let whole = counted(100, |_| 10_000.0);
        let halved = whole.hours().iter().map(|(hour, count)| {
            let half = HourCount { requests: count.requests / 2, observed: 0b0000_1111 };
            (*hour, if hour % 5 == 0 { half } else { *count })
        });
        let halved = MarketWeek::restore(halved, []).learned(&prior());
        assert!(apart(&halved.shape, &whole.learned(&prior()).shape, 100) < 0.01);
    }

    #[test]
    fn markets_weigh_as_much_as_they_have_requests_until_they_fall_silent() {
        let learned = |market: &str, requests_per_hour, newest_hour| Learned {
            shape: typical_shape(&[market]),
            requests_per_hour,
            newest_hour,
        };
        let large = learned("JP", 1e6, MONDAY);
        let small = learned("SE", 1.0, MONDAY);
        let japan = together([&large, &small].into_iter()).expect("there are requests");
        assert!(apart(&japan, &large.shape, 0) < 1e-4);
        let silent = learned("JP", 1e6, MONDAY - HOURS as u64);
        assert_eq!(together([&silent, &small].into_iter()), together([&small].into_iter()));
        assert_eq!(together([&learned("SE", 0.0, MONDAY)].into_iter()), None);
        assert_eq!(together([].into_iter()), None);
    }

    proptest! {
        #[test]
        fn every_count_gives_a_usable_shape(
            counts in prop::collection::vec((any::<u32>(), any::<u8>(), 0..1_344_u64), 0..400),
            most in 1..=u32::MAX,
        ) {
            let hours = counts.into_iter().map(|(requests, observed, hour)| {
                (MONDAY + hour, HourCount { requests: requests % most, observed })
            });
            let learned = MarketWeek::restore(hours, []).learned(&prior());
            let weights = learned.shape.weights();
            prop_assert!(weights.iter().all(|weight| weight.is_finite() && *weight >= 0.0));
            prop_assert!((weights.iter().sum::<f64>() / HOURS as f64 - 1.0).abs() < 1e-9);
            prop_assert!(learned.requests_per_hour.is_finite());
        }
    }
}
