//! Turns reports by day and by hour into charts of spend against plan.

use std::ops::Range;

use andante_api::v1::{Campaign, ReportFigures, ReportRow};
use andante_campaign::{limits::HISTORY_HOURS, traffic::HOUR_MS};
use andante_ui_shared::{
    campaign::list::progress,
    look::of_plan,
    report::{Report, played_micros},
};
use jiff::{Timestamp, civil::Date, tz::TimeZone};

use crate::{
    amounts::Amounts,
    chart::{Chart, Frame, Point, Series, Shape, Unit},
    text::{self, count},
};

/// A chart shows the rest of the flight once this share of it has passed. Earlier, the curves would be too small.
const WHOLE_FLIGHT_FROM: f64 = 0.2;
/// The chart by hour covers at least this long, so that the first bars are not too wide.
const HOURS_MIN_MS: u64 = 12 * HOUR_MS;
/// The same for a chart by day.
const DAYS_MIN_MS: u64 = 4 * 24 * HOUR_MS;

/// One day or hour.
pub(super) struct Period {
    times_ms: Range<u64>,
    label: String,
    delivered: u64,
    planned: u64,
}

/// A chart with its title, and its figures for a table.
pub(super) struct Panel {
    pub(super) title: String,
    pub(super) chart: Chart,
    /// The titles of the first column, and of the others.
    pub(super) period: &'static str,
    pub(super) columns: [&'static str; 3],
    /// The latest period comes first.
    pub(super) rows: Vec<[String; 4]>,
}

/// What was delivered and what was planned.
pub(super) fn amounts(figures: &ReportFigures, unit: Unit) -> (u64, u64) {
    match unit {
        Unit::Money(_) | Unit::Millionths(_) => (played_micros(figures), figures.planned_micros),
        Unit::Plays => (figures.goal_plays, figures.planned_plays),
    }
}

/// The rows of a report by day or by hour. A row without a date is left out.
pub(super) fn periods(rows: &[ReportRow], zone: &TimeZone, unit: Unit) -> Vec<Period> {
    let period = |row: &ReportRow| {
        let (times_ms, label) = match row.key.parse::<Timestamp>() {
            Ok(hour) => {
                let from_ms = u64::try_from(hour.as_millisecond()).ok()?;
                (from_ms..from_ms + HOUR_MS, text::time(from_ms, zone.iana_name().unwrap_or_default()))
            }
            Err(_) => (day_ms(&row.key, zone)?, row.key.clone()),
        };
        let (delivered, planned) = amounts(&row.figures?, unit);
        Some(Period { times_ms, label, delivered, planned })
    };
    rows.iter().filter_map(period).collect()
}

/// The start and the end of a day such as `2027-03-14`.
fn day_ms(day: &str, zone: &TimeZone) -> Option<Range<u64>> {
    let start_ms = |date: Date| u64::try_from(zone.to_timestamp(date.into()).ok()?.as_millisecond()).ok();
    let date: Date = day.parse().ok()?;
    Some(start_ms(date)?..start_ms(date.tomorrow().ok()?)?)
}

/// The charts of one campaign.
pub(super) struct Flight<'a> {
    pub(super) campaign: &'a Campaign,
    pub(super) zone: &'a TimeZone,
    pub(super) unit: Unit<'a>,
    pub(super) now_ms: u64,
}

impl Flight<'_> {
    fn times_ms(&self) -> Range<u64> {
        self.campaign.spec.as_ref().map_or(0..0, |spec| spec.start_ms..spec.end_ms)
    }

    /// The periods of this flight. A report also has those of earlier campaigns with the same name.
    fn own(&self, rows: &[ReportRow]) -> Vec<Period> {
        let from_ms = self.times_ms().start;
        periods(rows, self.zone, self.unit).into_iter().filter(|period| period.times_ms.end > from_ms).collect()
    }

    /// The running totals since the start. It is `None` before the flight.
    pub(super) fn totals(&self, days: &[ReportRow], hours: &[ReportRow], projected: Option<u64>) -> Option<Panel> {
        let flight_ms = self.times_ms();
        let unit = self.unit;
        let until_ms = Some(self.now_ms.min(flight_ms.end)).filter(|until_ms| *until_ms > flight_ms.start)?;
        let days = self.own(days);
        let hours = self.own(hours);
        let has_all_hours = !hours.is_empty() && self.now_ms - flight_ms.start < (HISTORY_HOURS - 1) * HOUR_MS;
        let (actual, plan) = self.curves(if has_all_hours { &hours } else { &days }, until_ms);
        let (delivered, planned) = progress(self.campaign);
        let mut series = vec![
            Series { title: unit.verb(), class: "actual", shape: Shape::Area(actual) },
            Series { title: "Plan", class: "plan", shape: Shape::Line(plan) },
        ];
        let is_whole =
            (until_ms - flight_ms.start) as f64 >= WHOLE_FLIGHT_FROM * (flight_ms.end - flight_ms.start) as f64;
        if is_whole {
            let ahead = |projected| Shape::Line(vec![(until_ms, delivered), (flight_ms.end, projected)]);
            let projected = projected.filter(|_| until_ms < flight_ms.end);
            series.extend(projected.map(|amount| Series {
                title: "Projection",
                class: "projection",
                shape: ahead(amount),
            }));
            let budget = self.campaign.spec.as_ref().map_or(0, |spec| spec.budget_micros.max(spec.goal_plays));
            let title = if matches!(unit, Unit::Plays) { "Goal" } else { "Budget" };
            let shape = Shape::Line(vec![(flight_ms.start, budget), (flight_ms.end, budget)]);
            series.push(Series { title, class: "limit", shape });
        }
        let times_ms = flight_ms.start..if is_whole { flight_ms.end } else { until_ms };
        let summary = summary("since the start", unit, delivered, planned);
        let chart = Chart::new(&Frame { times_ms, zone: self.zone, unit, is_daily: false }, series, summary);
        Some(panel(format!("{} since the start", unit.verb()), chart, "Day", unit, &days))
    }

    /// The totals at the end of each period. They are counted back from the ledger, so that the curves end at the
    /// campaign's own figures. A change may have restarted the plan, so before the latest one it is counted forward.
    fn curves(&self, periods: &[Period], until_ms: u64) -> (Vec<Point>, Vec<Point>) {
        let (delivered, planned) = progress(self.campaign);
        let sum = |amount: fn(&Period) -> u64| periods.iter().map(amount).fold(0, u64::saturating_add);
        let mut delivered_later = sum(|period| period.delivered);
        let mut planned_later = sum(|period| period.planned);
        let start = (self.times_ms().start, 0);
        let all_planned = planned_later;
        let mut actual = vec![start];
        let mut plan = vec![start];
        for period in periods {
            // The first point keeps the curves flat over the periods that have no row.
            for (at_ms, is_end) in [(period.times_ms.start, false), (period.times_ms.end, true)] {
                if is_end {
                    delivered_later = delivered_later.saturating_sub(period.delivered);
                    planned_later = planned_later.saturating_sub(period.planned);
                }
                if at_ms < until_ms && actual.last().is_some_and(|(last_ms, _)| *last_ms < at_ms) {
                    let until_now = if at_ms < self.campaign.updated_ms { all_planned } else { planned };
                    actual.push((at_ms, delivered.saturating_sub(delivered_later)));
                    plan.push((at_ms, until_now.saturating_sub(planned_later)));
                }
            }
        }
        actual.push((until_ms, delivered));
        plan.push((until_ms, planned));
        (actual, plan)
    }

    /// The hours of the last two days. It is `None` if nothing was planned or delivered in them.
    pub(super) fn hours(&self, hours: &[ReportRow]) -> Option<Panel> {
        let hours = self.own(hours);
        let from_ms = hours.first()?.times_ms.start;
        let until_ms = hours.last()?.times_ms.end;
        let times_ms = from_ms..until_ms.max(from_ms + HOURS_MIN_MS);
        let frame = Frame { times_ms, zone: self.zone, unit: self.unit, is_daily: false };
        Some(bars(&frame, "by hour in the last two days", "Hour", &hours))
    }
}

/// The spend on the days of a report. It is `None` if nothing was planned or spent.
pub(super) fn spent_by_day(report: &Report, unit: Unit) -> Option<Panel> {
    let mut days = periods(&report.rows, &TimeZone::UTC, unit);
    days.retain(|day| day.delivered > 0 || day.planned > 0);
    let times_ms = shown_ms(report).filter(|_| !days.is_empty())?;
    Some(bars(&Frame { times_ms, zone: &TimeZone::UTC, unit, is_daily: true }, "by day", "Day", &days))
}

/// The paid and the free plays on the days of a report, side by side. It is `None` if there were none.
pub(super) fn plays_by_day(report: &Report, free_title: &'static str) -> Option<Panel> {
    let zone = &TimeZone::UTC;
    let day = |row: &ReportRow| {
        Some((row.key.clone(), day_ms(&row.key, zone)?, [row.figures?.billed, row.figures?.goal_plays]))
    };
    let days: Vec<(String, Range<u64>, [u64; 2])> =
        report.rows.iter().filter_map(day).filter(|day| day.2 != [0, 0]).collect();
    let times_ms = shown_ms(report).filter(|_| !days.is_empty())?;
    let sums = [0, 1].map(|kind| days.iter().map(|day| day.2[kind]).fold(0, u64::saturating_add));
    let series = |(kind, title, class): (usize, &'static str, &'static str)| {
        let half = |day: &Range<u64>| match (sums.contains(&0), kind) {
            (true, _) => day.clone(),
            (false, 0) => day.start..day.start.midpoint(day.end),
            (false, _) => day.start.midpoint(day.end)..day.end,
        };
        Series { title, class, shape: Shape::Bars(days.iter().map(|day| (half(&day.1), day.2[kind])).collect()) }
    };
    let series =
        [(0, "Paid", "actual"), (1, free_title, "third")].into_iter().filter(|(kind, ..)| sums[*kind] > 0).map(series);
    let summary =
        format!("Plays by day: {} paid and {} free in total. A table follows.", count(sums[0]), count(sums[1]));
    let row = |(label, _, [paid, free]): &(String, Range<u64>, [u64; 2])| {
        [label.clone(), count(*paid), count(*free), count(paid.saturating_add(*free))]
    };
    Some(Panel {
        title: "Plays by day".to_owned(),
        chart: Chart::new(&Frame { times_ms, zone, unit: Unit::Plays, is_daily: true }, series.collect(), summary),
        period: "Day",
        columns: ["Paid", free_title, "Together"],
        rows: days.iter().rev().map(row).collect(),
    })
}

/// The time that a chart of a report's days covers, which is that of its days with figures. The campaigns of an owner may have
/// different time zones, so only the dates matter.
fn shown_ms(report: &Report) -> Option<Range<u64>> {
    let mut days = report.rows.iter().filter_map(|row| day_ms(&row.key, &TimeZone::UTC));
    let first = days.next()?;
    let end_ms = days.next_back().map_or(first.end, |last| last.end);
    Some(first.start..end_ms.max(first.start + DAYS_MIN_MS))
}

fn bars(frame: &Frame, what: &str, period: &'static str, periods: &[Period]) -> Panel {
    let bars = periods.iter().map(|period| (period.times_ms.clone(), period.delivered)).collect();
    let mut plan: Vec<Point> = Vec::new();
    for Period { times_ms, planned, .. } in periods {
        if let Some(&(last_ms, _)) = plan.last().filter(|(last_ms, _)| *last_ms < times_ms.start) {
            plan.extend([(last_ms, 0), (times_ms.start, 0)]);
        }
        plan.extend([(times_ms.start, *planned), (times_ms.end, *planned)]);
    }
    let unit = frame.unit;
    let sum = |amount: fn(&Period) -> u64| periods.iter().map(amount).fold(0, u64::saturating_add);
    let series = vec![
        Series { title: unit.verb(), class: "actual", shape: Shape::Bars(bars) },
        Series { title: "Plan", class: "plan", shape: Shape::Line(plan) },
    ];
    let summary = summary(what, unit, sum(|period| period.delivered), sum(|period| period.planned));
    panel(format!("{} {what}", unit.verb()), Chart::new(frame, series, summary), period, unit, periods)
}

/// Shows money in the currency's minor unit, like the account beside the chart. `exact` are the amounts that were spent.
fn formatter(unit: Unit<'_>, exact: impl IntoIterator<Item = u64>) -> impl Fn(u64) -> String {
    let amounts = if let Unit::Money(currency) = unit { Some(Amounts::new(currency, exact)) } else { None };
    move |amount| amounts.map_or_else(|| unit.show(amount), |amounts| amounts.show(amount))
}

fn summary(what: &str, unit: Unit, delivered: u64, planned: u64) -> String {
    let delivered = formatter(unit, [delivered])(delivered);
    let planned = unit.show_about(planned);
    format!("{} {what}: {delivered} in total, against a plan of {planned}. A table follows.", unit.verb())
}

fn panel(title: String, chart: Chart, period: &'static str, unit: Unit, periods: &[Period]) -> Panel {
    let show = formatter(unit, periods.iter().map(|period| period.delivered).collect::<Vec<_>>());
    let row = |&Period { ref label, delivered, planned, .. }| {
        [label.clone(), show(delivered), show(planned), of_plan(delivered, planned)]
    };
    let rows = periods.iter().rev().map(row).collect();
    Panel { title, chart, period, columns: [unit.verb(), "Plan", "Share of plan"], rows }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{CampaignSpec, Ledger};
    use andante_base::calendar;

    use super::*;

    #[test]
    fn the_curves_end_at_the_ledger_and_the_plan_starts_again_at_a_change() {
        let campaign = Campaign {
            spec: Some(CampaignSpec { start_ms: 5, end_ms: 100, ..Default::default() }),
            ledger: Some(Ledger { settled_micros: 9, ..Default::default() }),
            planned_micros: Some(22),
            updated_ms: 30,
            ..Default::default()
        };
        let periods = [(0, 2, 10), (30, 3, 15), (40, 4, 5)].map(|(at, delivered, planned)| Period {
            times_ms: at..at + 10,
            label: String::new(),
            delivered,
            planned,
        });
        let flight = Flight { campaign: &campaign, zone: &TimeZone::UTC, unit: Unit::Money(""), now_ms: 45 };
        let (actual, plan) = flight.curves(&periods, 45);
        assert_eq!(actual, [(5, 0), (10, 2), (30, 2), (40, 5), (45, 9)]);
        assert_eq!(plan, [(5, 0), (10, 10), (30, 2), (40, 17), (45, 22)]);
    }

    #[test]
    fn a_day_has_the_hours_of_its_time_zone_and_an_opening_has_none() {
        let row = |key: &str| ReportRow { key: key.into(), figures: Some(Default::default()), ..Default::default() };
        let rows = ["", "2027-03-28", "2027-03-28T08:00:00Z"].map(row);
        let zone = calendar::zone("Europe/Oslo").unwrap();
        let hours = |period: &Period| (period.times_ms.end - period.times_ms.start) / HOUR_MS;
        assert_eq!(periods(&rows, &zone, Unit::Plays).iter().map(hours).collect::<Vec<_>>(), [23, 1]);
    }
}
