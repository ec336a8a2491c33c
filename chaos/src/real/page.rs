//! The timeline of a run, as one HTML file.

use andante_tools::{
    chart::{BLUE, Chart, Curve, ORANGE},
    verify::workload::Play,
};
use askama::Template;
use tokio::time::Instant;

use super::verdict::{Verdict, failure};

#[derive(Template)]
#[template(path = "page.html", config = "src/real/askama.toml")]
struct Page<'a> {
    verdict: &'a Verdict,
    command: &'a str,
    requests: String,
    latency: String,
}

pub(super) fn render(verdict: &Verdict, plays: &[Play], zero: Instant, command: &str) -> anyhow::Result<String> {
    let x_max = verdict.periods.last().map_or(1.0, |period| period.to_s);
    let mut seconds: Vec<Vec<&Play>> = vec![Vec::new(); x_max as usize];
    for play in plays {
        if let Some(second) = seconds.get_mut((play.begun - zero).as_secs() as usize) {
            second.push(play);
        }
    }
    let curve = |name, colour, value: &dyn Fn(&[&Play]) -> Option<f64>| {
        let points = seconds.iter().enumerate().filter_map(|(x, plays)| Some((x as f64 + 0.5, value(plays)?)));
        Curve { points: points.collect(), colour, name }
    };
    let count = |plays: &[&Play], failed| Some(plays.iter().filter(|p| failure(p).is_some() == failed).count() as f64);
    let latency_ms = |plays: &[&Play], share: f64| {
        let mut sorted: Vec<_> = plays.iter().filter_map(|play| play.score_latency).collect();
        sorted.sort();
        Some(sorted.get((sorted.len().saturating_sub(1) as f64 * share) as usize)?.as_secs_f64() * 1e3)
    };
    let chart = |curves| {
        let with_faults = verdict.periods.iter().filter(|period| !period.kinds.is_empty());
        let label = |kinds: &[_]| kinds.iter().map(ToString::to_string).collect::<Vec<_>>().join("+");
        let periods = with_faults.map(|period| (period.from_s, period.to_s, label(&period.kinds))).collect();
        Chart { x_name: "seconds since the load began", x_max, curves, periods, ..Chart::default() }
    };
    let requests = vec![
        curve("served", BLUE, &|plays| count(plays, false)),
        curve("failed, incomplete or empty", ORANGE, &|plays| count(plays, true)),
    ];
    let latency = vec![
        curve("median", BLUE, &|plays| latency_ms(plays, 0.5)),
        curve("slowest", ORANGE, &|plays| latency_ms(plays, 1.0)),
    ];
    let requests = chart(requests).linear("requests per second")?;
    let latency = chart(latency).latencies()?;
    Ok(Page { verdict, command, requests, latency }.render()?)
}
