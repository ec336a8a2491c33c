//! When the rows of a trace come.

use andante_campaign::traffic::{HOUR_MS, HOURS, Shape, hour_of_week};

use super::{ROW_MS, START_MS, Times};
use crate::{trace::Row, week};

/// The time of each position of a trace.
pub(super) struct Clock {
    /// Positions.
    pub(super) span: u64,
    /// End of the flight.
    pub(super) end_ms: u64,
    calendar: Option<week::Calendar>,
}

impl Clock {
    /// A trace with times of its own has gaps between its positions; it keeps them.
    pub(super) fn new(times: Times, rows: &[Row], span: u64) -> Self {
        match times {
            Times::Days(days) if span == rows.len() as u64 => {
                let end_ms = START_MS + days * 24 * HOUR_MS;
                Clock { span, end_ms, calendar: Some(week::Calendar::new(week::real(), START_MS, end_ms)) }
            }
            Times::Days(_) | Times::Even => Clock { span, end_ms: START_MS + span * ROW_MS, calendar: None },
        }
    }

    pub(super) fn at_ms(&self, position: u64) -> u64 {
        match &self.calendar {
            Some(calendar) => calendar.at_ms(position as f64 / self.span as f64),
            None => START_MS + position * ROW_MS,
        }
    }

    /// The trace's traffic in each hour of the week: hours that it does not reach are like those of its other days.
    pub(super) fn week(&self, rows: &[Row]) -> Shape {
        let mut seen = [0.0; HOURS];
        let mut observed_ms = [0.0; HOURS];
        rows.iter().for_each(|row| seen[hour_of_week(self.at_ms(row.index))] += 1.0);
        let mut from_ms = START_MS;
        while from_ms < self.end_ms {
            let until_ms = (from_ms + HOUR_MS).min(self.end_ms);
            observed_ms[hour_of_week(from_ms)] += (until_ms - from_ms) as f64;
            from_ms = until_ms;
        }
        let rate = |hours: &mut dyn Iterator<Item = usize>| {
            let (seen, observed_ms) =
                hours.fold((0.0, 0.0), |(rows, ms), hour| (rows + seen[hour], ms + observed_ms[hour]));
            (observed_ms > 0.0).then(|| seen / observed_ms)
        };
        let mean = rate(&mut (0..HOURS)).unwrap_or(1.0);
        let weights = std::array::from_fn(|hour| {
            let of_days = || rate(&mut (hour % 24..HOURS).step_by(24));
            rate(&mut std::iter::once(hour)).or_else(of_days).unwrap_or(mean)
        });
        Shape::from_weights(&weights)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(positions: impl Iterator<Item = u64>) -> Vec<Row> {
        positions.map(|index| Row { index, click: false, price_micros: 1, pctr: 1.0, hour: None }).collect()
    }

    #[test]
    fn rows_come_as_listeners_do_unless_they_have_times_of_their_own() {
        let untimed = rows(0..10_000);
        let noon_ms = START_MS + 12 * HOUR_MS;
        let before_noon = |clock: &Clock| untimed.iter().filter(|row| clock.at_ms(row.index) < noon_ms).count();
        let day = Clock::new(Times::Days(1), &untimed, 10_000);
        assert!((2_500..3_500).contains(&before_noon(&day)), "{}", before_noon(&day));
        assert_eq!(Clock::new(Times::Even, &untimed, 10_000).at_ms(9), START_MS + 9_000);
        let timed = Clock::new(Times::Days(1), &rows((0..100).map(|i| i * 60)), 5_941);
        assert_eq!((timed.at_ms(60), timed.end_ms), (START_MS + 60_000, START_MS + 5_941_000));
    }

    #[test]
    fn the_week_of_a_trace_is_that_of_its_hours() {
        let even = rows(0..100_000);
        let clock = Clock::new(Times::Even, &even, 100_000);
        assert!(clock.week(&even).weights().iter().all(|weight| (weight - 1.0).abs() < 1e-9));
        let day = Clock::new(Times::Days(1), &even, 100_000);
        let learned = day.week(&even);
        let real = week::real();
        let ratio = |week: &Shape| week.weight(14) / week.weight(4);
        assert!((ratio(&learned) / ratio(&real) - 1.0).abs() < 0.05, "{}", ratio(&learned));
    }
}
