//! Charts of latencies, as SVG.

use anyhow::anyhow;
use plotters::prelude::*;

/// Size of a chart in pixels.
pub(crate) const SIZE: (u32, u32) = (900, 320);
pub(crate) const BLUE: RGBColor = RGBColor(31, 119, 180);
pub(crate) const GREY: RGBColor = RGBColor(120, 120, 120);
pub(crate) const ORANGE: RGBColor = RGBColor(221, 107, 32);

pub(crate) fn failed(error: impl std::fmt::Display) -> anyhow::Error {
    anyhow!("the plot could not be drawn: {error}")
}

/// The horizontal axis, from 0.
pub(crate) struct Axis {
    pub(crate) to: f64,
    pub(crate) labels: usize,
    pub(crate) name: &'static str,
}

/// A curve: points with their latency in milliseconds.
pub(crate) struct Curve {
    pub(crate) points: Vec<(f64, f64)>,
    pub(crate) colour: RGBColor,
    pub(crate) name: &'static str,
}

/// Latencies on a logarithmic scale.
pub(crate) fn latencies(axis: &Axis, curves: Vec<Curve>) -> anyhow::Result<String> {
    let top = curves.iter().flat_map(|curve| &curve.points).map(|(_, ms)| *ms).fold(1.0, f64::max) * 1.1;
    let mut svg = String::new();
    {
        let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        area.fill(&WHITE).map_err(failed)?;
        let mut chart = ChartBuilder::on(&area)
            .margin(12)
            .x_label_area_size(36)
            .y_label_area_size(70)
            .build_cartesian_2d(0.0..axis.to, (0.05..top).log_scale())
            .map_err(failed)?;
        chart
            .configure_mesh()
            .light_line_style(WHITE)
            .x_labels(axis.labels)
            .x_label_formatter(&|x| format!("{x:.0}"))
            .y_label_formatter(&|ms| format!("{}", (ms * 100.0).round() / 100.0))
            .x_desc(axis.name)
            .y_desc("score latency (ms)")
            .draw()
            .map_err(failed)?;
        for Curve { points, colour, name } in curves {
            let style = colour.stroke_width(2);
            chart
                .draw_series(LineSeries::new(points, style))
                .map_err(failed)?
                .label(name)
                .legend(move |(x, y)| PathElement::new([(x, y), (x + 18, y)], style));
        }
        chart
            .configure_series_labels()
            .position(SeriesLabelPosition::UpperRight)
            .background_style(WHITE.mix(0.85))
            .border_style(GREY.mix(0.4))
            .draw()
            .map_err(failed)?;
        area.present().map_err(failed)?;
    }
    Ok(svg)
}
