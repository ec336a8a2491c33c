//! Projects a campaign's delivery to the end of its flight, from the forecast and from what it has delivered.
//!
//! Pacing takes no more than the plan needs. The delivery of a campaign that keeps pace therefore says only that there is
//! enough, and it is projected to deliver everything. A campaign that lags takes all it can get, so its rate is what the
//! traffic offers. That rate replaces the forecast as the plays accumulate.
//!
//! No rate shows how soon the listeners will reach a frequency cap. Where that cap is what limits the forecast, the
//! forecast therefore stays an upper limit.
//!
//! Pacing keeps money for plays whose reports are missing. Only the low end of a projection does without those reports.
//!
//! Amounts are plays. Lengths of time are weighted by the usual traffic of each hour of the week.

use std::ops::Range;

use crate::{
    day::DAY_MS,
    forecast::{Interval, Outlook},
    limits::HISTORY_HOURS,
    traffic::{HOUR_MS, Shape},
};

/// An 80 % interval reaches this many standard deviations to each side.
const DEVIATIONS: f64 = 1.28;
/// The relative error of a rate that is known exactly, because popularity changes.
const DRIFT: f64 = 0.1;
/// A forecast is worth as much as this many observed plays, depending on the width of its interval.
const FORECAST_PLAYS: (f64, f64) = (4.0, 16.0);
/// This many plays say enough by themselves.
const PLAYS_ENOUGH: f64 = 10.0;
/// Fewer plays say enough if the plan has wanted this many, and an hour or this share of the flight has been observed.
const WANTED_ENOUGH: f64 = 5.0;
const FLIGHT_SHARE_ENOUGH: f64 = 0.05;
/// A campaign keeps pace at this share of the rate that the rest of its budget needs.
const PACE_KEPT: f64 = 0.95;
/// From this share on it catches up, if nothing limits it and the forecast does not disagree.
const PACE_RECOVERABLE: f64 = 0.8;
/// The weight of the time before the latest day.
const EARLIER_WEIGHT: f64 = 0.5;
/// The delivery before an edit or a clear change of the traffic counts like this many plays.
const OUTDATED_PLAYS: f64 = 3.0;
/// Pacing needs about this long to accept that reports will not come, and to replace their plays.
const RECOVERY_MS: f64 = 2.5 * DAY_MS as f64;
/// The low end of a projection allows for this multiple of the share of reports that is missing now.
const MISSING_SHARE_MARGIN: f64 = 1.5;

/// The plays that pacing keeps money for, although their reports may never come. Counts cannot tell whether such reports
/// are delayed or listeners have played fewer placements.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Unreported {
    /// Their number.
    pub plays: f32,
    /// Their share of the plays that the latest placements were expected to bring.
    pub share: f32,
}

/// What a scheduled or running campaign has delivered and still has to deliver.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Delivery {
    /// The most plays that the budget and the daily cap allow in all.
    pub most: f64,
    /// The billed plays.
    pub billed: f64,
    /// The placements that wait for their outcomes and are expected to bill.
    pub awaited: f64,
    /// The plays whose reports may never come.
    pub unreported: Unreported,
    /// The plays that the plan wants by now.
    pub planned: f64,
    /// The plays of the observed time. See [`Observed::weighted`].
    pub recent: f64,
    /// The observed time, weighted alike.
    pub recent_ms: f64,
    /// The part of the flight that is over.
    pub elapsed_ms: f64,
    /// The rest of the flight.
    pub left_ms: f64,
    /// Whether a stage lets too few candidates pass now, or nothing is known about that.
    pub is_limited: bool,
    /// Whether the campaign cannot deliver at all now.
    pub is_stopped: bool,
}

/// What a projection rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// The campaign cannot deliver.
    Stopped,
    /// The campaign delivers as fast as it needs to.
    Pace,
    /// The forecast weighs most.
    Forecast,
    /// The campaign's own delivery weighs most.
    Delivery,
}

impl Interval {
    fn exactly(plays: f64) -> Self {
        Self { low: plays, expected: plays, high: plays }
    }

    fn with(self, other: Self, combine: impl Fn(f64, f64) -> f64) -> Self {
        let low = combine(self.low, other.low);
        let high = combine(self.high, other.high);
        Self { low, expected: combine(self.expected, other.expected), high }
    }

    /// The number of observed plays that would be as certain.
    fn worth(self) -> f64 {
        let deviation = ((self.high + 1.0) / (self.low + 1.0)).ln() / (2.0 * DEVIATIONS);
        deviation.powi(-2).clamp(FORECAST_PLAYS.0, FORECAST_PLAYS.1)
    }
}

impl Delivery {
    /// The plays at the end of the flight. `forecast` has those that the traffic offers from now on. The result is `None`
    /// if there is no forecast and the campaign has not run long enough.
    pub fn project(&self, forecast: Option<Outlook>) -> Option<(Interval, Basis)> {
        let done = self.billed + self.awaited;
        let left = (self.most - done).max(0.0);
        let (more, basis) = match self.is_stopped {
            true => (Interval::default(), Basis::Stopped),
            false if left < 1.0 => (Interval::exactly(left), Basis::Pace),
            false => self.further_plays(left, forecast)?,
        };
        let most = Interval::exactly(self.most.max(self.billed));
        let mut at_end = more.with(most, |more, most| (done + more).min(most));
        at_end.low = self.without_unreported(at_end.low);
        Some((at_end, basis))
    }

    /// What remains of the plays `at_end` if the missing reports never come, and the next ones go missing too.
    fn without_unreported(&self, at_end: f64) -> f64 {
        let missing_share = (MISSING_SHARE_MARGIN * f64::from(self.unreported.share)).min(1.0);
        let unreported = f64::from(self.unreported.plays);
        // Without a late window, those plays are not awaited, but pacing still does not spend their money.
        let reachable = (at_end - unreported.min(self.awaited)).min(self.most - unreported);
        let further = (reachable - self.billed).max(0.0);
        let before_recovery = (RECOVERY_MS / self.left_ms).min(1.0);
        self.billed + further * (1.0 - missing_share * before_recovery)
    }

    /// The plays beyond the billed ones that an edited campaign can get. The forecast is `unedited` without the edit, and
    /// `after` with it. The projection changes in the same proportion, so an edit that changes nothing agrees with it.
    pub fn after_edit(&self, unedited: Outlook, after: Interval) -> Interval {
        let before = unedited.plays;
        let left = (self.most - self.billed - self.awaited).max(0.0);
        let has_plays_left = before.expected > 0.0 && left >= 1.0;
        let projected = if has_plays_left { self.further_plays(left, Some(unedited)) } else { None };
        let further = match projected {
            // A campaign that keeps pace shows only that there is enough.
            Some((_, Basis::Pace)) if before.expected >= left => after,
            Some((further, _)) => further.with(further, |plays, _| plays * after.expected / before.expected),
            None => after,
        };
        further.with(further, |plays, _| self.awaited + plays)
    }

    fn further_plays(&self, left: f64, forecast: Option<Outlook>) -> Option<(Interval, Basis)> {
        let (plays, basis) = self.by_rate(left, forecast.map(|forecast| forecast.plays))?;
        match forecast {
            Some(Outlook { plays: most, is_capped: true, .. }) if most.expected < plays.expected => {
                Some((plays.with(most, f64::min), Basis::Forecast))
            }
            _ => Some((plays, basis)),
        }
    }

    /// The further plays if the campaign's rate lasts.
    fn by_rate(&self, left: f64, forecast: Option<Interval>) -> Option<(Interval, Basis)> {
        let Self { recent, recent_ms, left_ms, .. } = *self;
        if recent_ms <= 0.0 || left_ms <= 0.0 {
            return forecast.map(|forecast| (forecast, Basis::Forecast));
        }
        let own = self.at_own_rate();
        let wanted = left * recent_ms / left_ms;
        let is_long = self.elapsed_ms >= (FLIGHT_SHARE_ENOUGH * (self.elapsed_ms + left_ms)).min(HOUR_MS as f64);
        let says_enough = match forecast {
            Some(offered) => offered.expected >= left && recent >= PLAYS_ENOUGH,
            None => recent >= PLAYS_ENOUGH || is_long && wanted >= WANTED_ENOUGH,
        };
        let pace = (recent + 0.5 * recent.sqrt()) / wanted;
        let recovers = !self.is_limited && (forecast.is_some() || pace >= PACE_RECOVERABLE);
        if says_enough && (pace >= PACE_KEPT || recovers && pace >= PACE_RECOVERABLE / 2.0) {
            let has_room = !self.is_limited && pace >= PACE_KEPT;
            let offered = forecast.map_or(if has_room { PACE_KEPT * left } else { 0.0 }, |forecast| forecast.low);
            let low = own.low.max(offered).min(left);
            return Some((Interval { low, ..Interval::exactly(left) }, Basis::Pace));
        }
        let Some(forecast) = forecast else { return says_enough.then_some((own, Basis::Delivery)) };
        // Plays that were forecast and did not come say as much as those that came. A handful of plays may have come early
        // by chance, so it counts only for as many as were forecast.
        let mut evidence = forecast.expected * recent_ms / left_ms;
        if recent >= PLAYS_ENOUGH {
            evidence = evidence.max(recent);
        }
        let weight = evidence / (evidence + forecast.worth());
        let basis = if weight < 0.5 { Basis::Forecast } else { Basis::Delivery };
        Some((own.with(forecast, |own, forecast| weight * own + (1.0 - weight) * forecast), basis))
    }

    /// The plays of the rest of the flight at the observed rate.
    fn at_own_rate(&self) -> Interval {
        let scale = self.left_ms / self.recent_ms;
        let expected = self.recent * scale;
        let variance = 1.0 / (self.recent + 1.0) + 1.0 / (expected + 1.0) + DRIFT * DRIFT;
        let spread = (DEVIATIONS * variance.sqrt()).exp();
        Interval { low: expected / spread, expected, high: (expected * spread).max(scale) }
    }
}

/// The time since a campaign's plan began, with its plays.
#[derive(Clone, Debug)]
pub struct Observed<'a> {
    /// It ends now.
    pub time: Range<u64>,
    /// The billed plays of that time.
    pub billed: f64,
    /// The plays that are still awaited.
    pub awaited: f64,
    /// The plays that the plan has wanted in that time.
    pub planned: f64,
    /// The billed plays of the latest hours, which are counted from 1970.
    pub hours: &'a [(u32, f64)],
    /// When a setting last changed that decides where the campaign may promote.
    pub edited_ms: u64,
    /// The part of the time in which the campaign was paused. It ended no later than `edited_ms`.
    pub paused_ms: f64,
}

impl Observed<'_> {
    /// The plays and their time. What came before the latest day weighs less. It weighs almost nothing if it came before an
    /// edit, or if the latest day clearly differs.
    pub fn weighted(&self, week: &Shape) -> (f64, f64) {
        let Range { start: from_ms, end: now_ms } = self.time;
        let is_edited = self.edited_ms > from_ms && self.edited_ms + (HISTORY_HOURS - 1) * HOUR_MS > now_ms;
        let hour = if is_edited { self.edited_ms.div_ceil(HOUR_MS) } else { now_ms.saturating_sub(DAY_MS) / HOUR_MS };
        let split_ms = (hour * HOUR_MS).min(now_ms);
        if split_ms <= from_ms {
            return (self.billed + self.awaited, week.mass(from_ms, now_ms));
        }
        let early_ms = (week.mass(from_ms, split_ms) - self.paused_ms).max(0.0);
        let late_ms = week.mass(split_ms, now_ms);
        let of_late = self.hours.iter().filter(|(number, _)| u64::from(*number) >= hour);
        let late = of_late.map(|(_, plays)| plays).sum::<f64>() + if late_ms > 0.0 { self.awaited } else { 0.0 };
        let early = (self.billed + self.awaited - late).max(0.0);
        let as_before = early * late_ms / early_ms.max(1.0);
        let fewer = late.min(as_before);
        let more = late.max(as_before);
        let differs = fewer < 0.5 * more && more - fewer > 4.0 * more.sqrt();
        let outdated = OUTDATED_PLAYS / early.max(self.planned).max(OUTDATED_PLAYS);
        let weight = if is_edited || differs { outdated } else { EARLIER_WEIGHT };
        (late + weight * early, late_ms + weight * early_ms)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::forecast::Limit;

    const FLIGHT_MS: f64 = 28.0 * DAY_MS as f64;

    /// A limited campaign of 1,000 plays that has billed these at this share of its flight.
    fn at(share: f64, billed: f64) -> Delivery {
        let elapsed_ms = share * FLIGHT_MS;
        let left_ms = (1.0 - share) * FLIGHT_MS;
        let most = 1_000.0;
        let recent = billed;
        let recent_ms = elapsed_ms;
        let is_limited = true;
        Delivery { most, billed, recent, recent_ms, elapsed_ms, left_ms, is_limited, ..Delivery::default() }
    }

    fn offers(plays: f64) -> Option<Outlook> {
        Some(Outlook {
            plays: Interval { low: 0.8 * plays, expected: plays, high: 1.25 * plays },
            is_capped: false,
            limit: Limit::Traffic,
        })
    }

    fn capped(plays: f64) -> Option<Outlook> {
        offers(plays).map(|outlook| Outlook { is_capped: true, ..outlook })
    }

    #[test]
    fn the_own_delivery_replaces_the_forecast_as_it_accumulates() {
        let free = |delivery| Delivery { is_limited: false, ..delivery };
        let awaiting = Delivery { billed: 150.0, awaited: 100.0, ..at(0.25, 250.0) };
        for (case, delivery, forecast, expected) in [
            ("scheduled", at(0.0, 0.0), offers(600.0), Some((600, Basis::Forecast))),
            ("scheduled, with plenty", at(0.0, 0.0), offers(9_000.0), Some((1_000, Basis::Forecast))),
            ("scheduled, without a forecast", at(0.0, 0.0), None, None),
            ("just begun, without a forecast", at(0.001, 0.0), None, None),
            ("just begun", at(0.001, 0.0), offers(600.0), Some((578, Basis::Forecast))),
            ("the forecast was too high", at(0.5, 150.0), offers(300.0), Some((308, Basis::Delivery))),
            ("the forecast was far too low", at(0.5, 300.0), offers(1.0), Some((585, Basis::Delivery))),
            ("on plan against the forecast", at(0.25, 245.0), offers(300.0), Some((953, Basis::Delivery))),
            ("on plan until listeners reach the cap", at(0.25, 245.0), capped(100.0), Some((345, Basis::Forecast))),
            ("lagging until they do", at(0.25, 200.0), capped(100.0), Some((300, Basis::Forecast))),
            ("on plan within the cap", at(0.25, 245.0), capped(900.0), Some((1_000, Basis::Pace))),
            ("on plan by chance", at(0.02, 20.0), offers(490.0), Some((782, Basis::Delivery))),
            ("on plan with awaited plays", awaiting, None, Some((1_000, Basis::Pace))),
            ("lagging", at(0.25, 210.0), None, Some((840, Basis::Delivery))),
            ("catching up", free(at(0.25, 210.0)), None, Some((1_000, Basis::Pace))),
            ("after an outage", free(at(0.25, 150.0)), offers(5_000.0), Some((1_000, Basis::Pace))),
            ("no play in a week", at(0.25, 0.0), None, Some((0, Basis::Delivery))),
            ("blocked", Delivery { is_stopped: true, ..awaiting }, offers(600.0), Some((250, Basis::Stopped))),
        ] {
            let projected = delivery.project(forecast).map(|(plays, basis)| (plays.expected.round() as u64, basis));
            assert_eq!(projected, expected, "{case}");
        }
    }

    #[test]
    fn a_handful_of_early_plays_does_not_overturn_a_forecast() {
        for plays in [1.0, 2.0, 5.0] {
            let (projected, basis) = at(0.0001, plays).project(offers(360.0)).unwrap();
            assert!(projected.expected < 500.0 && basis == Basis::Forecast, "{projected:?} after {plays} plays");
        }
    }

    #[test]
    fn a_pause_does_not_lower_the_rate() {
        let time = 100 * DAY_MS..110 * DAY_MS;
        let edited_ms = time.end;
        let paused_ms = 9.0 * DAY_MS as f64;
        let observed =
            Observed { time, billed: 100.0, awaited: 0.0, planned: 1_000.0, hours: &[], edited_ms, paused_ms };
        let (plays, ms) = observed.weighted(&Shape::flat());
        assert_eq!((plays / ms * DAY_MS as f64).round(), 100.0);
    }

    #[test]
    fn missing_reports_lower_only_the_low_end() {
        for (case, flight_share, awaited, share, expected) in [
            ("reports have resumed", 0.95, 50.0, 0.0, [950, 1_000, 1_000]),
            ("two of five are missing", 0.95, 50.0, 0.4, [920, 1_000, 1_000]),
            ("all are missing", 0.95, 50.0, 1.0, [900, 1_000, 1_000]),
            ("without a late window", 0.95, 0.0, 0.4, [920, 1_000, 1_000]),
            ("two weeks are left", 0.5, 50.0, 0.4, [896, 1_000, 1_000]),
        ] {
            let delivery = Delivery {
                awaited,
                unreported: Unreported { plays: 50.0, share },
                is_limited: false,
                ..at(flight_share, 1_000.0 * flight_share - 50.0)
            };
            let (plays, _) = delivery.project(offers(9_000.0)).unwrap();
            assert_eq!([plays.low, plays.expected, plays.high].map(|plays| plays.round() as u64), expected, "{case}");
        }
    }

    #[test]
    fn an_edit_scales_the_projection_by_the_change_of_the_forecast() {
        for (delivery, offered) in [(at(0.5, 150.0), 300.0), (at(0.25, 245.0), 300.0), (at(0.001, 0.0), 600.0)] {
            let (projected, _) = delivery.project(offers(offered)).unwrap();
            let [before, halved] = [offered, offered / 2.0].map(|plays| offers(plays).unwrap());
            let further = projected.expected - delivery.billed;
            assert!((delivery.after_edit(before, before.plays).expected - further).abs() < 1e-6);
            assert!((delivery.after_edit(before, halved.plays).expected - further / 2.0).abs() < 1e-6);
        }
        let plenty = offers(9_000.0).unwrap();
        assert_eq!(at(0.25, 245.0).after_edit(plenty, plenty.plays), plenty.plays);
    }

    #[test]
    fn the_latest_day_decides_after_an_edit_or_a_collapse() {
        let from_ms = 100 * DAY_MS;
        let now_ms = 110 * DAY_MS;
        for (last_day, edited_ms, expected) in
            [(100.0, 0, 100.0), (90.0, 0, 98.0), (10.0, 0, 12.0), (150.0, now_ms - DAY_MS, 149.0)]
        {
            let hours = &[(109 * 24 + 5, last_day)][..];
            let billed = 900.0 + last_day;
            let observed = Observed {
                time: from_ms..now_ms,
                billed,
                awaited: 0.0,
                planned: 1_000.0,
                hours,
                edited_ms,
                paused_ms: 0.0,
            };
            let (plays, ms) = observed.weighted(&Shape::flat());
            assert_eq!((plays / ms * DAY_MS as f64).round(), expected, "{last_day} plays");
        }
    }

    #[test]
    fn a_quiet_weekend_does_not_lower_the_projection() {
        let week = Shape::from_weights(&std::array::from_fn(|hour| if hour < 5 * 24 { 1.0 } else { 0.25 }));
        // 3 January 1970 was a Saturday. A working day brings 400 plays.
        let time = 2 * DAY_MS..4 * DAY_MS;
        let end_ms = 9 * DAY_MS;
        let left_ms = week.mass(time.end, end_ms);
        let hours = &[(3 * 24, 100.0)][..];
        let observed =
            Observed { time, billed: 200.0, awaited: 0.0, planned: 900.0, hours, edited_ms: 0, paused_ms: 0.0 };
        let (recent, recent_ms) = observed.weighted(&week);
        let delivery = Delivery { most: 9_900.0, recent, recent_ms, left_ms, ..at(0.1, 200.0) };
        assert_eq!(delivery.project(None).map(|(plays, _)| plays.expected.round()), Some(2_200.0));
    }

    proptest! {
        #[test]
        fn a_projection_lies_between_the_billed_plays_and_the_budget(
            (share, billed, awaited, is_limited) in (0.0..=1.0f64, 0.0..=1_000.0f64, 0.0..300.0f64, any::<bool>()),
            (offered, is_capped) in (prop::option::of(0.0..1e6f64), any::<bool>()),
            (plays, missing_share) in (0.0..300.0f32, 0.0..=1.0f32),
        ) {
            let unreported = Unreported { plays, share: missing_share };
            let delivery = Delivery { awaited, unreported, is_limited, ..at(share, billed) };
            if let Some((Interval { low, expected, high }, _)) = delivery.project(offered.and_then(if is_capped { capped } else { offers })) {
                prop_assert!([billed, low, expected, high, 1_000.0].is_sorted(), "{low} {expected} {high}");
            }
        }
    }
}
