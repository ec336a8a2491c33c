//! Scores with placements that ask for all campaigns, popular ones more often.

use std::time::Duration;

use andante_client::ClientConfig;
use andante_tools::{
    bench::{Load, Mix, Options},
    load::Flow,
};

use super::{
    Args, Column, memory_bytes, one_node, pids,
    scores::{self, Scored},
};

/// Requests under way while throughput is measured.
const CLIENTS: usize = 64;

/// The load of `andante bench --flow slots`, without a warm-up.
pub(crate) fn options(addresses: &[String], campaigns: usize, rate: u32, length: Duration) -> Options {
    Options {
        client: ClientConfig::new(addresses.iter().cloned()),
        connections: 4,
        mix: Mix { campaigns, ..scores::mix(Flow::Slots) },
        rate_per_s: rate.into(),
        p99_max: None,
        length,
        warm_up: Duration::ZERO,
    }
}

pub(crate) fn ms(micros: u64) -> String {
    format!("{:.1} ms", micros as f64 / 1e3)
}

pub(crate) async fn measure(size: usize, args: &Args) -> anyhow::Result<Column> {
    let cluster = one_node();
    let empty_bytes = memory_bytes(&cluster, "VmRSS")?;
    let options = options(&cluster.addresses(), size, args.rate, Duration::from_secs(args.seconds));
    let load = Load::prepare(&options).await?;
    let scored = Scored::new(&cluster.addresses(), pids(&cluster))?;
    let throughput = || {
        let mix = options.mix.clone();
        scored.measure_with(move |number| mix.request(number), CLIENTS, options.length)
    };
    let metric = |name: &str| cluster.members[0].metric(name).unwrap_or(f64::NAN);
    let waking = throughput().await?;
    // Scores without placements are cheap: a node that hands out nothing would look quick.
    let counted =
        || ["handed_out_placements", "asked_candidates"].map(|what| metric(&format!("andante_score_{what}_total")));
    let [placed_before, candidates_before] = counted();
    let awake = throughput().await?;
    let [placed, candidates] = counted();
    let placements = (placed - placed_before) / (candidates - candidates_before) * options.mix.candidates as f64;
    let trial = load.measure(options.rate_per_s, &|_| {}).await?;
    let live = metric("andante_running_actors");
    let bytes = memory_bytes(&cluster, "VmRSS")?.saturating_sub(empty_bytes);
    Ok(vec![
        ("scores while they wake", format!("{:.0}/s", waking.per_s)),
        ("scores after that", format!("{:.0}/s", awake.per_s)),
        ("CPU time of each", format!("{:.0} us", awake.cpu_micros)),
        ("placements of each of them", format!("{placements:.2}")),
        ("score p50", ms(trial.latency.p50_micros)),
        ("score p99", ms(trial.latency.p99_micros)),
        ("failed", (trial.failed + trial.shed).to_string()),
        ("placements of each", format!("{:.2}", trial.placements as f64 / trial.answered as f64)),
        ("live", format!("{live}")),
        ("memory live, each", format!("{:.0} B", bytes as f64 / live)),
    ])
}
