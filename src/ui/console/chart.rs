//! Charts over time and small bars, as inline SVG.
//!
//! A chart fills the width of its box. Its labels are placed by percentages and keep their size, while the lines and
//! bars are stretched, so one picture serves every screen.

mod axis;

use std::{fmt::Write as _, ops::Range};

use askama::Template;
use jiff::tz::TimeZone;

use self::axis::Tick;

/// Lines and bars are drawn in a square of this size, as the template says.
const SIZE: f64 = 1_000.0;
/// The share of its period that a bar leaves empty on each side.
const BAR_MARGIN: f64 = 0.12;

/// What the amounts of a chart are.
#[derive(Debug, Clone, Copy)]
pub(super) enum Unit<'a> {
    /// Amounts in micros. The field is the currency's code, which is empty if the cluster has not set one.
    Money(&'a str),
    Plays,
    /// Millionths of what the field names, such as `Milliseconds`.
    Millionths(&'a str),
}

impl Unit<'_> {
    pub(super) fn show(self, amount: u64) -> String {
        match self {
            Self::Money(currency) => super::text::money(amount, currency),
            Self::Plays => format!("{}\u{a0}play{}", super::text::count(amount), if amount == 1 { "" } else { "s" }),
            Self::Millionths(_) => (amount as f64 / 1e6).to_string(),
        }
    }

    /// Like [`Unit::show`], but rounded, because the last digits of an estimate mean nothing.
    pub(super) fn show_about(self, amount: u64) -> String {
        let is_rounded = matches!(self, Self::Money(_)) && amount >= 5_000;
        self.show(if is_rounded { andante_formats::value::rounded_micros(amount) } else { amount })
    }

    /// The verb for a delivered amount in titles and legends, such as `Spent`.
    pub(super) fn verb(self) -> &'static str {
        if matches!(self, Self::Plays) { "Delivered" } else { "Spent" }
    }

    fn title(self) -> String {
        match self {
            Self::Money("") => "Amount".into(),
            Self::Money(title) | Self::Millionths(title) => title.into(),
            Self::Plays => "Plays".into(),
        }
    }
}

/// A time in UTC milliseconds, and an amount.
pub(super) type Point = (u64, u64);

/// How a series is drawn.
pub(super) enum Shape {
    Line(Vec<Point>),
    /// A line with the area below it filled.
    Area(Vec<Point>),
    /// An amount for each period, as a bar.
    Bars(Vec<(Range<u64>, u64)>),
    /// A line with gaps.
    Pieces(Vec<Vec<Point>>),
    /// Times that are shaded over the chart's whole height.
    Bands(Vec<Range<u64>>),
}

/// One entry of the legend with its data.
pub(super) struct Series {
    pub(super) title: &'static str,
    /// `actual`, `plan`, `third`, `projection`, `limit` or `gap`. Each has its own colour and dashes.
    pub(super) class: &'static str,
    pub(super) shape: Shape,
}

/// What a chart covers.
pub(super) struct Frame<'a> {
    pub(super) times_ms: Range<u64>,
    pub(super) zone: &'a TimeZone,
    pub(super) unit: Unit<'a>,
    /// Whether the labels name whole days, and so stand in the middle of them.
    pub(super) is_daily: bool,
}

#[derive(Template)]
#[template(path = "campaigns/chart.html")]
pub(super) struct Chart {
    /// The description for screen readers.
    summary: String,
    x_title: String,
    y_title: String,
    x_ticks: Vec<Tick>,
    y_ticks: Vec<Tick>,
    drawn: Vec<Drawn>,
}

/// A series as SVG paths. Either of them may be empty.
struct Drawn {
    title: &'static str,
    class: &'static str,
    fill: String,
    line: String,
}

impl Chart {
    pub(super) fn new(frame: &Frame, series: Vec<Series>, summary: String) -> Self {
        let highest = series.iter().filter_map(|series| match &series.shape {
            Shape::Line(points) | Shape::Area(points) => points.iter().map(|(_, amount)| *amount).max(),
            Shape::Bars(bars) => bars.iter().map(|(_, amount)| *amount).max(),
            Shape::Pieces(pieces) => pieces.iter().flatten().map(|(_, amount)| *amount).max(),
            Shape::Bands(_) => None,
        });
        let (top, y_ticks) = axis::amounts(highest.max().unwrap_or(0), frame.unit);
        let x = |at_ms| SIZE * axis::share(&frame.times_ms, at_ms);
        let y = |amount| SIZE * (1.0 - amount as f64 / top);
        let through = |points: &[Point]| path(&frame.times_ms, top, points);
        let draw = |Series { title, class, shape }| {
            let mut fill = String::new();
            let mut line = String::new();
            match shape {
                Shape::Line(points) => line = through(&points),
                Shape::Area(points) => {
                    line = through(&points);
                    fill.extend(points.first().map(|(first_ms, _)| format!("{line}V{SIZE}H{:.1}Z", x(*first_ms))));
                }
                Shape::Pieces(pieces) => line.extend(pieces.iter().map(|piece| through(piece))),
                Shape::Bands(bands) => {
                    fill.extend(
                        bands.iter().map(|band| format!("M{:.1} 0V{SIZE}H{:.1}V0Z", x(band.start), x(band.end))),
                    );
                }
                Shape::Bars(bars) => {
                    for (period, amount) in bars.into_iter().filter(|(_, amount)| *amount > 0) {
                        let margin = (x(period.end) - x(period.start)) * BAR_MARGIN;
                        let left = x(period.start) + margin;
                        let right = x(period.end) - margin;
                        write!(fill, "M{left:.1} {SIZE}V{:.1}H{right:.1}V{SIZE}Z", y(amount))
                            .expect("writing to a string failed");
                    }
                }
            }
            Drawn { title, class, fill, line }
        };
        let zone = frame.zone.iana_name().unwrap_or("UTC");
        Self {
            summary,
            x_title: if frame.is_daily { "Day".into() } else { format!("Time in {zone}") },
            y_title: frame.unit.title(),
            x_ticks: axis::times(frame),
            y_ticks,
            drawn: series.into_iter().map(draw).collect(),
        }
    }
}

/// The SVG path through some points, in a square whose upper edge stands for the amount `top`.
fn path(times_ms: &Range<u64>, top: f64, points: &[Point]) -> String {
    let step = |&(at_ms, amount): &Point| {
        format!("{:.1} {:.1}", SIZE * axis::share(times_ms, at_ms), SIZE * (1.0 - amount as f64 / top))
    };
    if points.is_empty() {
        String::new()
    } else {
        format!("M{}", points.iter().map(step).collect::<Vec<_>>().join("L"))
    }
}

/// A small line without labels, from zero to its highest amount.
#[derive(Template)]
#[template(path = "cluster/sparkline.html")]
pub(super) struct Sparkline {
    line: String,
    summary: String,
}

impl Sparkline {
    pub(super) fn new(times_ms: &Range<u64>, pieces: &[Vec<Point>], summary: String) -> Self {
        let top = pieces.iter().flatten().map(|(_, amount)| *amount).max().unwrap_or(0).max(1);
        Self { line: pieces.iter().map(|piece| path(times_ms, top as f64, piece)).collect(), summary }
    }
}

/// A small bar beside a figure that says the same in words. Its lengths are percentages of its width.
#[derive(Template)]
#[template(path = "campaigns/meter.html")]
pub(super) struct Meter {
    filled: f64,
    /// The length of a lighter bar behind the filled one, such as a projection. It is never the shorter of the two.
    expected: Option<f64>,
    mark: Option<f64>,
}

impl Meter {
    /// The plan is a mark at the same place in every bar, so that bars can be compared whatever their budgets.
    pub(super) fn against_plan(delivered: u64, planned: u64) -> Self {
        const MARK: f64 = 80.0;
        Self { filled: (MARK * delivered as f64 / planned.max(1) as f64).min(100.0), expected: None, mark: Some(MARK) }
    }

    pub(super) fn share(part: u64, whole: u64) -> Self {
        Self { filled: percent(part, whole), expected: None, mark: None }
    }

    pub(super) fn progress(delivered: u64, planned: Option<u64>, projected: Option<u64>, budget: u64) -> Self {
        let [mark, expected] = [planned, projected].map(|amount| amount.map(|amount| percent(amount, budget)));
        Self { filled: percent(delivered, budget), expected, mark }
    }
}

fn percent(part: u64, whole: u64) -> f64 {
    (100.0 * part as f64 / whole.max(1) as f64).min(100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draw(times_ms: Range<u64>, shape: Shape) -> String {
        let frame = Frame { times_ms, zone: &TimeZone::UTC, unit: Unit::Plays, is_daily: false };
        Chart::new(&frame, vec![Series { title: "Delivered", class: "actual", shape }], "<a>".into()).to_string()
    }

    #[test]
    fn amounts_and_times_are_scaled_to_the_axes() {
        let area = draw(0..10_000, Shape::Area(vec![(0, 0), (5_000, 40)]));
        assert!(area.contains(r#"d="M0.0 1000.0L500.0 0.0V1000H0.0Z""#) && !area.contains("<a>"), "{area}");
        let bars = draw(0..10_000, Shape::Bars(vec![(0..5_000, 0), (5_000..10_000, 4)]));
        assert!(bars.contains(r#"d="M560.0 1000V0.0H940.0V1000Z""#), "{bars}");
    }

    #[test]
    fn empty_and_extreme_data_give_finite_coordinates() {
        for (times_ms, points) in [(5..5, vec![(5, 0)]), (0..1, Vec::new()), (0..1 << 44, vec![(u64::MAX, u64::MAX)])] {
            let chart = draw(times_ms, Shape::Area(points));
            assert!(!chart.contains("NaN") && !chart.contains("inf"), "{chart}");
        }
    }
}
