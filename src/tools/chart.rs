//! Charts as SVG. The legend stands above the plot area, where it cannot hide a curve.

use anyhow::anyhow;
use plotters::{
    coord::ranged1d::{AsRangedCoord, ValueFormatter},
    prelude::*,
};

/// Size of a chart in pixels.
const SIZE: (u32, u32) = (900, 340);
/// Height of the strip for the legend, in pixels.
const LEGEND_HEIGHT: i32 = 32;
/// Width of the labels of the vertical axis, in pixels.
const Y_LABELS_WIDTH: i32 = 70;
const FONT: (&str, u32) = ("sans-serif", 16);
/// An upper estimate of a letter's average width in pixels. The browser chooses the font, so it cannot be measured.
const LETTER_WIDTH: i32 = 7;
/// The logarithmic scale of latencies begins here.
const LATENCY_MIN_MS: f64 = 0.05;

/// The colour of bars and of a chart's main curve.
pub const BLUE: RGBColor = RGBColor(31, 119, 180);
pub(crate) const GREEN: RGBColor = RGBColor(44, 160, 44);
pub(crate) const GREY: RGBColor = RGBColor(120, 120, 120);
/// The colour of a second curve.
pub const ORANGE: RGBColor = RGBColor(221, 107, 32);
pub(crate) const PURPLE: RGBColor = RGBColor(148, 60, 189);

/// A line through points.
pub struct Curve {
    /// The points, as x and y.
    pub points: Vec<(f64, f64)>,
    /// The line's colour.
    pub colour: RGBColor,
    /// The name in the legend.
    pub name: &'static str,
}

/// A vertical line that marks an event.
#[derive(Debug, Clone, Copy)]
pub struct Mark {
    pub(crate) x: f64,
    pub(crate) colour: RGBColor,
    pub(crate) name: &'static str,
}

/// A chart whose horizontal axis runs from 0 to `x_max`.
#[derive(Default)]
pub struct Chart {
    /// The label of the horizontal axis.
    pub x_name: &'static str,
    /// The end of the horizontal axis.
    pub x_max: f64,
    /// The curves.
    pub curves: Vec<Curve>,
    /// The events.
    pub marks: Vec<Mark>,
    /// Bars, each with its left edge, right edge and height.
    pub bars: Vec<[f64; 3]>,
    /// Shaded periods, each with its beginning, its end and a short label.
    pub periods: Vec<(f64, f64, String)>,
}

impl Chart {
    /// Draws the chart with a linear vertical axis that begins at 0.
    ///
    /// # Errors
    /// The chart could not be drawn.
    pub fn linear(&self, y_name: &str) -> anyhow::Result<String> {
        // Bars show counts, and a shorter axis would be labelled with halves.
        let top = self.top(if self.bars.is_empty() { 0.01 } else { 6.0 });
        self.draw(y_name, 0.0..top, (0.0, top))
    }

    /// Draws latencies in milliseconds on a logarithmic vertical axis.
    ///
    /// # Errors
    /// The chart could not be drawn.
    pub fn latencies(&self) -> anyhow::Result<String> {
        let top = self.top(1.0);
        self.draw("score latency (ms)", (LATENCY_MIN_MS..top).log_scale(), (LATENCY_MIN_MS, top))
    }

    fn top(&self, at_least: f64) -> f64 {
        let points = self.curves.iter().flat_map(|curve| &curve.points).map(|(_, y)| *y);
        points.chain(self.bars.iter().map(|[_, _, height]| *height)).fold(at_least, f64::max) * 1.1
    }

    fn draw<Y>(&self, y_name: &str, y_axis: Y, (bottom, top): (f64, f64)) -> anyhow::Result<String>
    where
        Y: AsRangedCoord<Value = f64>,
        Y::CoordDescType: ValueFormatter<f64>,
    {
        let mut svg = String::new();
        let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        area.fill(&WHITE).map_err(failed)?;
        let mut chart = ChartBuilder::on(&area)
            .margin(16)
            .margin_top(LEGEND_HEIGHT)
            .x_label_area_size(40)
            .y_label_area_size(Y_LABELS_WIDTH)
            .build_cartesian_2d(0.0..self.x_max, y_axis)
            .map_err(failed)?;
        let number = |value: &f64| ((value * 1e3).round() / 1e3).to_string();
        let mut mesh = chart.configure_mesh();
        mesh.light_line_style(TRANSPARENT).label_style(FONT).x_labels(13).x_desc(self.x_name).y_desc(y_name);
        mesh.x_label_formatter(&number).y_label_formatter(&number).draw().map_err(failed)?;
        for (from, to, label) in &self.periods {
            let shade = Rectangle::new([(*from, bottom), (*to, top)], GREY.mix(0.18).filled());
            chart.draw_series([shade]).map_err(failed)?;
            chart.draw_series([Text::new(label.clone(), (*from, top), FONT)]).map_err(failed)?;
        }
        let bar = |&[left, right, height]: &[f64; 3]| Rectangle::new([(left, bottom), (right, height)], BLUE.filled());
        chart.draw_series(self.bars.iter().map(bar)).map_err(failed)?;

        let curves = self.curves.iter().map(|curve| (curve.points.clone(), curve.colour, curve.name));
        let marks = self.marks.iter().map(|mark| (vec![(mark.x, bottom), (mark.x, top)], mark.colour, mark.name));
        let mut x = Y_LABELS_WIDTH + 16;
        let y = LEGEND_HEIGHT / 2;
        for (points, colour, name) in curves.chain(marks) {
            let style = colour.stroke_width(2);
            chart.draw_series(LineSeries::new(points, style)).map_err(failed)?;
            area.draw(&PathElement::new([(x, y), (x + 18, y)], style)).map_err(failed)?;
            area.draw(&Text::new(name, (x + 24, y - 5), FONT)).map_err(failed)?;
            x += 44 + LETTER_WIDTH * name.len() as i32;
        }
        area.present().map_err(failed)?;
        drop((chart, area));
        Ok(svg)
    }
}

fn failed(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("the plot could not be drawn: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_legend_names_every_line_and_lies_above_all_of_them() {
        let curve = Curve { points: vec![(0.0, 900.0), (5.0, 1.0), (10.0, 900.0)], colour: ORANGE, name: "a curve" };
        let marks = vec![Mark { x: 3.0, colour: GREEN, name: "a mark" }];
        let chart = Chart { x_max: 10.0, curves: vec![curve], marks, ..Chart::default() };
        for svg in [chart.linear("y").unwrap(), chart.latencies().unwrap()] {
            assert!(svg.contains("a curve") && svg.contains("a mark"));
            for colour in ["#DD6B20", "#2CA02C"] {
                let heights = |line: &str| -> Vec<i32> {
                    let points = line.split("points=\"").nth(1).unwrap().split('"').next().unwrap();
                    points.split_whitespace().map(|point| point.split_once(',').unwrap().1.parse().unwrap()).collect()
                };
                let lines: Vec<_> = svg.lines().filter(|line| line.contains(colour)).map(heights).collect();
                let [plotted, legend] = &lines[..] else { panic!("{colour}: {lines:?}") };
                assert!(legend.iter().all(|y| y + 8 < *plotted.iter().min().unwrap()), "{colour}: {lines:?}");
            }
        }
    }
}
