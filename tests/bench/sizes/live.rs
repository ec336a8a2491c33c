//! The recommended flow, with requests that ask for all campaigns, and for popular ones more often.

use std::time::Duration;

use andante_client::ClientConfig;
use andante_tools::{
    bench::{Load, Mix, Options, Trial, highest_rate},
    load::Flow,
};

use super::{
    Args, Column,
    cluster::{Cluster, Setup},
    figures::median,
    memory_bytes, scores,
};

/// The number of measurements whose median is taken.
const ROUNDS: usize = 3;
/// The warm-up asks for each campaign this often on average.
const WARM_UP_ASKS: usize = 5;
/// At the highest rate, 99 % of the slates are answered within this time.
const P99_MAX: Duration = Duration::from_millis(50);

/// The load of `andante bench`, without a warm-up.
pub(crate) fn options(addresses: &[String], campaigns: usize, rate: u32, length: Duration) -> Options {
    Options {
        client: ClientConfig::new(addresses.iter().cloned()),
        connections: 4,
        mix: Mix { campaigns, ..scores::mix(Flow::Slate) },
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
    let cluster = Cluster::start(Setup::new(andante_testkit::optimised_program(), args.nodes, 16));
    cluster.until_balanced();
    let empty_bytes = memory_bytes(&cluster, "VmRSS")?;
    let options = Options {
        mix: Mix { campaigns: size, candidates: args.candidates, ..scores::recommended() },
        warm_up: Duration::from_secs(1),
        ..options(&cluster.addresses(), size, args.rate, Duration::from_secs(args.seconds))
    };
    let load = Load::prepare(&options).await?;
    let asks_in_round = options.mix.promoted * args.rate as usize * args.seconds as usize;
    let mut rounds = Vec::new();
    for _ in 0..(WARM_UP_ASKS * size).div_ceil(asks_in_round) + ROUNDS {
        rounds.push(load.measure(options.rate_per_s, &|_| {}).await?);
    }
    let rounds = &rounds[rounds.len() - ROUNDS..];
    let active: f64 = cluster.members.iter().filter_map(|member| member.metric("andante_running_actors")).sum();
    let bytes = memory_bytes(&cluster, "VmRSS")?;
    let search = highest_rate(&load, 2.0 * options.rate_per_s, P99_MAX, &|_| {}).await?;
    let held = search.iter().filter(|trial| trial.holds(P99_MAX));
    let highest = held.max_by(|one, other| one.rate_per_s.total_cmp(&other.rate_per_s));
    let highest = highest.ok_or_else(|| anyhow::anyhow!("the cluster kept up with no rate"))?;
    let light = load.measure(highest.rate_per_s / 5.0, &|_| {}).await?;

    let latency = |of: fn(&Trial) -> u64| ms(median(rounds.iter().map(|trial| of(trial) as f64)) as u64);
    let cpu_micros = |trial: &Trial| trial.cpu_micros_per_request.unwrap_or(f64::NAN);
    // The table shows the placements too, because a node that placed nothing would seem faster than it is.
    let placements = |trial: &Trial| trial.placements as f64 / trial.answered as f64;
    Ok(vec![
        ("slate p50", latency(|trial| trial.latency.p50_micros)),
        ("slate p99", latency(|trial| trial.latency.p99_micros)),
        ("CPU time of a request", format!("{:.0} us", median(rounds.iter().map(cpu_micros)))),
        ("placements of a request", format!("{:.2}", median(rounds.iter().map(placements)))),
        ("failed", rounds.iter().map(Trial::unanswered).sum::<u64>().to_string()),
        ("active campaigns", active.to_string()),
        ("memory of the first node, empty", format!("{} MB", empty_bytes / 1_000_000)),
        ("memory of the first node", format!("{} MB", bytes / 1_000_000)),
        ("highest rate", format!("{:.0}/s", highest.rate_per_s)),
        ("billings at that rate", format!("{:.0}/s", highest.billed as f64 / args.seconds as f64)),
        ("CPU time of a request at that rate", format!("{:.0} us", cpu_micros(highest))),
        ("placements of a request at that rate", format!("{:.2}", placements(highest))),
        ("cores used at a fifth of that rate", format!("{:.2}", cpu_micros(&light) * light.rate_per_s / 1e6)),
    ])
}
