//! The labelled positions of a chart's axes.

use std::ops::Range;

use andante_base::calendar;
use andante_campaign::{day::DAY_MS, traffic::HOUR_MS};
use jiff::Timestamp;

use super::{Frame, Unit};

/// The most steps of the axis of amounts.
const AMOUNT_STEPS: f64 = 4.0;
/// The most steps of the axis of time. A phone shows every second label.
const TIME_STEPS: u64 = 7;
/// An axis of money reaches at least a cent, although the plan of a new campaign is far smaller.
const MONEY_AXIS_MIN_MICROS: u64 = 10_000;
const MINUTE_MS: u64 = 60_000;

pub(super) struct Tick {
    /// The position in percent of the axis, measured from the left or from the top.
    pub(super) percent: f64,
    pub(super) label: String,
}

/// The position of a moment within a range of times, from 0 at its start to 1 at its end.
pub(super) fn share(times_ms: &Range<u64>, at_ms: u64) -> f64 {
    (at_ms.saturating_sub(times_ms.start) as f64 / times_ms.end.saturating_sub(times_ms.start).max(1) as f64).min(1.0)
}

/// Returns ticks at round amounts from 0 to at least `highest`, and the amount at the top of the axis.
pub(super) fn amounts(highest: u64, unit: Unit) -> (f64, Vec<Tick>) {
    let one = if matches!(unit, Unit::Plays) { 1.0 } else { 1e6 };
    let highest = match unit {
        _ if highest == 0 => one,
        Unit::Money(_) => highest.max(MONEY_AXIS_MIN_MICROS) as f64,
        _ => highest as f64,
    };
    let least = (highest / AMOUNT_STEPS).max(1.0);
    let power = 10_f64.powf(least.log10().floor());
    let step = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power).find(|step| *step >= least);
    let step = step.unwrap_or(10.0 * power);
    let steps = (highest / step).ceil();
    let top = steps * step;
    let large = [(1e12, "T"), (1e9, "B"), (1e6, "M"), (1e3, "k")];
    let (divisor, suffix) = large.into_iter().find(|(size, _)| top / one >= 10.0 * size).unwrap_or((1.0, ""));
    let decimals = (-(step / one / divisor).log10() - 1e-9).ceil().max(0.0) as usize;
    let tick = |at: u32| Tick {
        percent: 100.0 * (1.0 - f64::from(at) / steps),
        label: match f64::from(at) * step / one / divisor {
            0.0 => "0".into(),
            amount if decimals == 0 => super::super::text::count(amount.round() as u64) + suffix,
            amount => format!("{amount:.decimals$}{suffix}"),
        },
    };
    (top, (0..=steps as u32).map(tick).collect())
}

/// Round times or dates in the frame's time zone.
pub(super) fn times(&Frame { ref times_ms, zone, is_daily, .. }: &Frame) -> Vec<Tick> {
    let least_ms = times_ms.end.saturating_sub(times_ms.start).div_ceil(TIME_STEPS);
    let within_day =
        [(1_000, &[1, 2, 5, 10, 30][..]), (MINUTE_MS, &[1, 2, 5, 10, 15, 30]), (HOUR_MS, &[1, 2, 3, 6, 12])];
    let mut steps_ms = within_day.iter().flat_map(|(unit_ms, counts)| counts.iter().map(move |count| count * unit_ms));
    let first = calendar::day_at(zone, times_ms.start);
    let last = calendar::day_at(zone, times_ms.end);
    let tick = |at_ms, label| Tick { percent: 100.0 * share(times_ms, at_ms), label };
    let date = |day| calendar::date(day).strftime(if last - first > 366 { "%b %Y" } else { "%-d %b" }).to_string();
    let Some(step_ms) = steps_ms.find(|step_ms| *step_ms >= least_ms && !is_daily) else {
        let days = (first..=last).map(|day| (calendar::start_ms(zone, day) + u64::from(is_daily) * DAY_MS / 2, day));
        let days = days.filter(|(at_ms, _)| (times_ms.start..=times_ms.end).contains(at_ms));
        return days
            .step_by(least_ms.div_ceil(DAY_MS).max(1) as usize)
            .map(|(at_ms, day)| tick(at_ms, date(day)))
            .collect();
    };
    let format = if step_ms < MINUTE_MS { "%H:%M:%S" } else { "%H:%M" };
    let mut ticks = Vec::new();
    for day in first..=last {
        let from_ms = calendar::start_ms(zone, day);
        let until_ms = calendar::start_ms(zone, day + 1);
        let begin_ms = from_ms + times_ms.start.saturating_sub(from_ms).next_multiple_of(step_ms);
        // A day with a change of the clocks would otherwise end with a label just before the next day's.
        for at_ms in (begin_ms..=times_ms.end.min(until_ms.saturating_sub(step_ms / 2))).step_by(step_ms as usize) {
            let time = Timestamp::from_millisecond(at_ms.cast_signed()).unwrap_or(Timestamp::MAX);
            let label = if at_ms == from_ms { date(day) } else { zone.to_datetime(time).strftime(format).to_string() };
            ticks.push(tick(at_ms, label));
        }
    }
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(ticks: Vec<Tick>) -> String {
        ticks.into_iter().map(|tick| tick.label).collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn amounts_get_few_round_and_short_labels() {
        for (highest, unit, expected) in [
            (0, Unit::Plays, "0 | 1"),
            (7, Unit::Plays, "0 | 2 | 4 | 6 | 8"),
            (3_500, Unit::Plays, "0 | 1,000 | 2,000 | 3,000 | 4,000"),
            (70, Unit::Money(""), "0 | 0.005 | 0.010"),
            (12_000, Unit::Money(""), "0 | 0.005 | 0.010 | 0.015"),
            (300_000, Unit::Money(""), "0 | 0.1 | 0.2 | 0.3"),
            (150_000_000_000, Unit::Money(""), "0 | 50k | 100k | 150k"),
        ] {
            assert_eq!(labels(amounts(highest, unit).1), expected);
        }
    }

    #[test]
    fn times_are_round_in_their_time_zone() {
        let zone = calendar::zone("Asia/Kolkata").unwrap();
        let midnight_ms = calendar::start_ms(&zone, 20_454);
        for (from_ms, until_ms, is_daily, expected) in [
            (20_000, 100_000, false, "00:00:30 | 00:01:00 | 00:01:30"),
            (MINUTE_MS / 2, 4 * MINUTE_MS + 40_000, false, "00:01 | 00:02 | 00:03 | 00:04"),
            (HOUR_MS, 49 * HOUR_MS, false, "12:00 | 2 Jan | 12:00 | 3 Jan"),
            (HOUR_MS, 10 * DAY_MS, false, "2 Jan | 4 Jan | 6 Jan | 8 Jan | 10 Jan"),
            (0, 2 * DAY_MS, true, "1 Jan | 2 Jan"),
        ] {
            let times_ms = midnight_ms + from_ms..midnight_ms + until_ms;
            assert_eq!(labels(times(&Frame { times_ms, zone: &zone, unit: Unit::Plays, is_daily })), expected);
        }
    }
}
