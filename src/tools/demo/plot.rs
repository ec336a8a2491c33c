//! The plots of the day.

use crate::{
    chart::{BLUE, Chart, Curve, GREEN, GREY, Mark, ORANGE, PURPLE},
    demo::{
        faults::{ACTOR_CRASH_AT, NODE_CRASH_AT},
        load::Sample,
        plan::Reading,
        verdict::Verdict,
    },
};

/// The latency curves have one point for each half hour of the day.
const BUCKETS: usize = 48;

/// A chart over the hours of the day, with the two faults marked.
fn over_the_day(verdict: &Verdict, curves: Vec<Curve>) -> Chart {
    let node_fault = if verdict.nodes == 1 { "the node restarts" } else { "a node crashes" };
    let marks = vec![
        Mark { x: ACTOR_CRASH_AT * 24.0, colour: GREEN, name: "an actor crashes" },
        Mark { x: NODE_CRASH_AT * 24.0, colour: PURPLE, name: node_fault },
    ];
    Chart { x_name: "hour of the day", x_max: 24.0, curves, marks, ..Chart::default() }
}

/// The money billed so far, and the plan. `spend_micros` divides the day into equal slices.
pub(super) fn spend(verdict: &Verdict, spend_micros: &[u64], plan: &[Reading]) -> anyhow::Result<String> {
    let planned = |reading: &Reading| (reading.at * 24.0, reading.share * verdict.planned_micros as f64 / 1e6);
    let billed = |slices: usize| {
        (slices as f64 / spend_micros.len() as f64 * 24.0, spend_micros[..slices].iter().sum::<u64>() as f64 / 1e6)
    };
    let curves = vec![
        Curve { points: plan.iter().map(planned).collect(), colour: GREY, name: "planned" },
        Curve { points: (0..=spend_micros.len()).map(billed).collect(), colour: BLUE, name: "billed" },
    ];
    over_the_day(verdict, curves).linear("spend (currency units)")
}

/// The median and the 99th percentile of the score latency.
pub(super) fn latency(verdict: &Verdict, samples: &[Sample]) -> anyhow::Result<String> {
    let mut buckets = vec![Vec::new(); BUCKETS];
    for sample in samples {
        buckets[((sample.at * BUCKETS as f64) as usize).min(BUCKETS - 1)].push(sample.latency);
    }
    buckets.iter_mut().for_each(|bucket| bucket.sort_unstable());
    let curve = |name, colour, quantile: f64| {
        let filled = buckets.iter().enumerate().filter(|(_, bucket)| !bucket.is_empty());
        let points = filled.map(|(i, bucket)| {
            let latency = bucket[((bucket.len() - 1) as f64 * quantile).round() as usize];
            ((i as f64 + 0.5) / BUCKETS as f64 * 24.0, latency.as_secs_f64() * 1e3)
        });
        Curve { points: points.collect(), colour, name }
    };
    over_the_day(verdict, vec![curve("median", BLUE, 0.5), curve("99th percentile", ORANGE, 0.99)]).latencies()
}

/// A histogram of the campaigns by the share of their budget that they delivered.
pub(super) fn deliveries(verdict: &Verdict) -> anyhow::Result<String> {
    // Twenty bars of 5 % each include their upper ends. One more bar shows overspend.
    let mut counts = [0.0; 21];
    for delivery in &verdict.deliveries {
        counts[((delivery.share() * 20.0).ceil() as usize).clamp(1, counts.len()) - 1] += 1.0;
    }
    let bar = |(i, count)| [f64::from(i) * 5.0 + 0.4, f64::from(i) * 5.0 + 4.6, count];
    let bars = (0_u8..).zip(counts).filter(|(_, count)| *count > 0.0).map(bar).collect();
    Chart { x_name: "share of the budget delivered (%)", x_max: 105.0, bars, ..Chart::default() }.linear("campaigns")
}
