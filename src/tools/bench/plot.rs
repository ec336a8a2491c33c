//! Plots the latencies of a benchmark over time, or over the rate if the benchmark was a search.

use super::report::{Latency, Report};
use crate::chart::{BLUE, Chart, Curve, GREY, ORANGE};

/// The plot, as SVG.
///
/// # Errors
/// It could not be drawn.
pub fn plot(report: &Report) -> anyhow::Result<String> {
    let mut at: Vec<(f64, Latency)> = match (&report.result, report.p99_max_micros) {
        (Some(trial), None) => {
            (0..).zip(&trial.by_second).map(|(second, one)| (f64::from(second) + 0.5, *one)).collect()
        }
        _ => report.trials.iter().map(|trial| (trial.rate_per_s, trial.latency)).collect(),
    };
    at.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    let x_name = if report.p99_max_micros.is_some() { "requests per second" } else { "second" };
    let x_max = at.iter().map(|(x, _)| *x).fold(1.0, f64::max);
    let curve = |name, colour, micros: fn(&Latency) -> u64| {
        let points = at.iter().filter(|(_, latency)| latency.max_micros > 0);
        Curve { points: points.map(|(x, latency)| (*x, micros(latency) as f64 / 1e3)).collect(), colour, name }
    };
    let curves = vec![
        curve("median", BLUE, |latency| latency.p50_micros),
        curve("99th percentile", ORANGE, |latency| latency.p99_micros),
        curve("99.9th percentile", GREY, |latency| latency.p999_micros),
    ];
    Chart { x_name, x_max, curves, ..Chart::default() }.latencies()
}
