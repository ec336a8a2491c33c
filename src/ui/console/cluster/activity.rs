//! The charts of the last hour, the nodes' resources and the recent events.

use std::{ops::Range, slice};

use andante_api::v1::{
    ClusterEvent, ClusterEventKind, ClusterPeriod, GetActivityResponse, NodeActivity, NodePeriod, PeriodCalls,
};
use andante_ui_shared::{activity, time};
use askama::Template;
use jiff::{Timestamp, tz::TimeZone};

use super::Badge;
use crate::{
    chart::{Chart, Frame, Point, Series, Shape, Sparkline, Unit},
    text::{count, sentence},
};

/// The charts of a young cluster cover this long, so that its first minutes are not squeezed into a corner.
const SHORTEST_MS: u64 = 600_000;
/// Older events are folded away.
const EVENTS_SHOWN: usize = 10;
/// Each method with its title and the class of its line.
const METHODS: [(&str, &str, &str); 2] = [("Score", "Scores", "actual"), ("Report", "Reports", "third")];

#[derive(Template)]
#[template(path = "cluster/activity.html")]
pub(super) struct Activity {
    /// The title and the chart.
    charts: [(&'static str, Chart); 3],
    gaps: Option<String>,
    /// The page's table of nodes shows them.
    pub(super) resources: Vec<Resources>,
    /// The newest comes first.
    latest_events: Vec<EventRow>,
    older_events: Vec<EventRow>,
}

pub(super) struct Resources {
    pub(super) node_id: u64,
    /// The version, the uptime, the cores, the memory, and the used and the free disk space.
    pub(super) figures: [String; 6],
    /// The course of the cores, the memory and the disk space over the last hour.
    pub(super) courses: [Option<Sparkline>; 3],
}

struct EventRow {
    time: String,
    ago: String,
    kind: Badge,
    text: String,
}

/// The time that the charts cover.
struct Hour {
    times_ms: Range<u64>,
    period_ms: u64,
}

impl Activity {
    pub(super) fn new(read: &GetActivityResponse) -> Self {
        let now_ms = read.collected_ms;
        let first_ms = read.periods.first().map_or(now_ms, |period| period.start_ms);
        let hour =
            Hour { times_ms: first_ms.min(now_ms.saturating_sub(SHORTEST_MS))..now_ms, period_ms: read.period_ms };
        let mut events: Vec<_> = read.events.iter().rev().map(|event| EventRow::new(event, now_ms)).collect();
        Self {
            charts: [
                ("Requests", hour.rates(&read.periods, "requests", |calls| calls.count)),
                ("Latency of scores", hour.latency(&read.periods)),
                ("Failed requests", hour.rates(&read.periods, "failed requests", |calls| calls.failed)),
            ],
            gaps: activity::gaps(read).map(|gaps| sentence(&gaps)),
            resources: read.nodes.iter().filter(|node| node.error.is_empty()).map(|node| hour.node(node)).collect(),
            older_events: events.split_off(events.len().min(EVENTS_SHOWN)),
            latest_events: events,
        }
    }
}

impl Hour {
    fn period(&self, start_ms: u64) -> Range<u64> {
        start_ms..(start_ms + self.period_ms).min(self.times_ms.end)
    }

    /// Turns the amounts of periods into pieces of a line. The line breaks off where a period has no amount.
    fn pieces(&self, amounts: impl Iterator<Item = Point>) -> Vec<Vec<Point>> {
        let amounts: Vec<Point> = amounts.collect();
        let piece = |run: &[Point]| {
            let first = run[0];
            let (last_ms, last) = run[run.len() - 1];
            let middle = |&(start_ms, amount): &Point| (start_ms.midpoint(self.period(start_ms).end), amount);
            [first].into_iter().chain(run.iter().map(middle)).chain([(self.period(last_ms).end, last)]).collect()
        };
        amounts.chunk_by(|a, b| a.0 + self.period_ms == b.0).map(piece).collect()
    }

    /// A line of one method's calls, or `None` if no period has an amount.
    fn line(
        &self,
        periods: &[ClusterPeriod],
        (method, title, class): (&str, &'static str, &'static str),
        amount: impl Fn(&PeriodCalls, &ClusterPeriod) -> Option<u64>,
    ) -> Option<Series> {
        let pieces = self.pieces(periods.iter().filter_map(|period| {
            Some((period.start_ms, amount(period.calls.iter().find(|calls| calls.method == method)?, period)?))
        }));
        (!pieces.is_empty()).then_some(Series { title, class, shape: Shape::Pieces(pieces) })
    }

    fn chart(&self, periods: &[ClusterPeriod], unit: &str, lines: Vec<Series>, summary: String) -> Chart {
        let partial = periods.iter().filter(|period| !period.complete);
        let bands: Vec<_> = partial.map(|period| self.period(period.start_ms)).collect();
        let bands =
            (!bands.is_empty()).then_some(Series { title: "Partial", class: "gap", shape: Shape::Bands(bands) });
        let times_ms = self.times_ms.clone();
        let unit = Unit::Millionths(unit);
        let frame = Frame { times_ms, zone: &TimeZone::UTC, unit, is_daily: false };
        Chart::new(&frame, bands.into_iter().chain(lines).collect(), summary)
    }

    fn rates(&self, periods: &[ClusterPeriod], what: &str, amount: fn(&PeriodCalls) -> u64) -> Chart {
        // The first sample after a start covers next to no time, so it would give a wild rate.
        let rate = |calls: &PeriodCalls, period: &ClusterPeriod| {
            Some((amount(calls) as f64 * 1e9 / period.covered_ms.max(1_000) as f64) as u64)
        };
        let lines = METHODS.into_iter().filter_map(|method| self.line(periods, method, rate)).collect();
        let total = periods.iter().flat_map(|period| &period.calls).map(amount).sum();
        self.chart(
            periods,
            "Per second",
            lines,
            format!("The {what} per second in the last hour: {} in total.", count(total)),
        )
    }

    fn latency(&self, periods: &[ClusterPeriod]) -> Chart {
        let line = |title, class, micros: fn(&PeriodCalls) -> u64| {
            self.line(periods, ("Score", title, class), |calls, _| (calls.count > 0).then(|| micros(calls) * 1_000))
        };
        let lines =
            [line("Median", "actual", |calls| calls.p50_micros), line("99 %", "plan", |calls| calls.p99_micros)];
        let scores = periods.iter().flat_map(|period| &period.calls).filter(|calls| calls.method == "Score");
        let summary = match scores.map(|calls| calls.p99_micros).max().unwrap_or(0) {
            0 => "There were no scores in the last hour.".to_owned(),
            micros => format!(
                "In the last hour, the highest 99th percentile of scores was {}.",
                super::traffic::bound(micros)
            ),
        };
        self.chart(periods, "Milliseconds", lines.into_iter().flatten().collect(), summary)
    }

    fn node(&self, node: &NodeActivity) -> Resources {
        let course = |amount: fn(&NodePeriod) -> u64, show: fn(u64) -> String| {
            let highest = node.periods.iter().map(amount).max().filter(|highest| *highest > 0)?;
            let pieces = self.pieces(node.periods.iter().map(|period| (period.start_ms, amount(period))));
            Some(Sparkline::new(&self.times_ms, &pieces, format!("At most {} in the last hour", show(highest))))
        };
        let cpu = course(
            |period| (activity::cores(slice::from_ref(period)) * 1e6) as u64,
            |millionths| format!("{:.2} cores", millionths as f64 / 1e6),
        );
        let memory = course(|period| period.memory_bytes, activity::size);
        let disk = course(|period| period.disk_used_bytes, activity::size);
        Resources { node_id: node.node_id, figures: activity::node(node), courses: [cpu, memory, disk] }
    }
}

impl EventRow {
    fn new(event: &ClusterEvent, now_ms: u64) -> Self {
        use ClusterEventKind as Kind;
        let (tone, kind) = match event.kind() {
            Kind::Started => ("info", "start"),
            Kind::StartedAfterCrash => ("warn", "restart"),
            Kind::Stopped => ("info", "stop"),
            Kind::Unreachable => ("bad", "unreachable"),
            Kind::Reachable => ("ok", "back"),
            Kind::Joined | Kind::Removed => ("info", "members"),
            Kind::Leader => ("", "leader"),
            Kind::Operation => ("", "operation"),
            Kind::OperationFailed => ("bad", "operation"),
            Kind::Upgraded => ("info", "upgrade"),
            Kind::Settings => ("info", "settings"),
            Kind::Restore => ("warn", "restore"),
            Kind::Trouble => ("warn", "problem"),
            Kind::TroubleEnded => ("ok", "solved"),
            Kind::Unspecified => ("", "other"),
        };
        let at = Timestamp::from_millisecond(event.at_ms.cast_signed()).unwrap_or(Timestamp::MAX);
        Self {
            time: at.strftime("%H:%M:%S UTC").to_string(),
            ago: time::roughly(now_ms.saturating_sub(event.at_ms)),
            kind: Badge::new(tone, kind),
            text: sentence(&event.text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_breaks_off_where_figures_are_missing_and_ends_now() {
        let hour = Hour { times_ms: 0..44, period_ms: 10 };
        let pieces = hour.pieces([(0, 1), (10, 3), (40, 2)].into_iter());
        assert_eq!(pieces, [vec![(0, 1), (5, 1), (15, 3), (20, 3)], vec![(40, 2), (42, 2), (44, 2)]]);
    }

    #[test]
    fn rates_use_the_covered_time_and_only_incomplete_periods_are_shaded() {
        let chart = |complete| {
            let calls = vec![PeriodCalls { method: "Score".into(), count: 200, ..Default::default() }];
            let periods = [ClusterPeriod { start_ms: 5_000, covered_ms: 5_000, complete, calls }];
            Hour { times_ms: 0..10_000, period_ms: 30_000 }.rates(&periods, "requests", |calls| calls.count).to_string()
        };
        let whole = chart(true);
        let partial = chart(false);
        assert!(whole.contains(">40</text>") && whole.contains(r#"d="M500.0 0.0L750.0 0.0L1000.0 0.0""#), "{whole}");
        assert!(!whole.contains("Partial") && partial.contains(r#"d="M500.0 0V1000H1000.0V0Z""#), "{partial}");
    }
}
