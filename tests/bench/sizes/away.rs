//! A node comes back whose shard has grown large, and whose part of the log is purged: it needs a snapshot, under load.

use std::time::{Duration, Instant};

use andante_api::v1::CampaignSpec;
use andante_campaign::limits::{TRACK_BYTES_MAX, TRACKS_MAX};
use andante_client::Client;
use andante_tools::bench::{Load, Trial};
use anyhow::ensure;

use super::{
    Args, Column,
    cluster::{Cluster, Setup},
    end_ms,
    live::{ms, options},
};

const AWAY: usize = 2;
/// Campaigns that the load asks for, beside the large ones.
const SCORED: usize = 2_000;
const IMPORTED_AT_ONCE: usize = 500;
/// The node is looked at after each measurement of this length.
const WINDOW: Duration = Duration::from_secs(5);
const IN_STEP_WITHIN: Duration = Duration::from_secs(900);

pub(crate) async fn measure(size: usize, args: &Args) -> anyhow::Result<Column> {
    let mut cluster = Cluster::start(Setup::new(andante_testkit::optimised_program(), 3, 1));
    cluster.until_healthy();
    cluster.terminate(AWAY);
    let options = options(&cluster.addresses()[..AWAY], SCORED, args.rate, WINDOW);
    let (client, usual) = (Client::production(options.client.clone())?, options.mix.specs(end_ms()).remove(0));
    let large = |number: usize| {
        let track_ids = (0..TRACKS_MAX).map(|track| format!("{:0TRACK_BYTES_MAX$}", number * TRACKS_MAX + track));
        CampaignSpec { name: format!("large-{number}"), track_ids: track_ids.collect(), ..usual.clone() }
    };
    for first in (0..size).step_by(IMPORTED_AT_ONCE) {
        let campaigns = (first..size.min(first + IMPORTED_AT_ONCE)).map(large);
        let imported = client.import_campaigns(campaigns.collect(), |_| {}).await?;
        ensure!(imported.failed == 0, "{:?}", imported.failures.first());
    }
    let load = Load::prepare(&options).await?;
    let (mut before, mut meanwhile) = (Vec::new(), Vec::new());
    let windows = args.seconds.div_ceil(WINDOW.as_secs()) as usize;
    for _ in 0..2 * windows {
        before.push(load.measure(options.rate_per_s, &|_| {}).await?);
    }
    let (back, ticks_before) = (Instant::now(), processor_ticks()?);
    cluster.run(AWAY);
    while meanwhile.is_empty() || !(cluster.is_in_step(AWAY) && cluster.members[AWAY].ready()) {
        ensure!(back.elapsed() < IN_STEP_WITHIN, "not in step after {IN_STEP_WITHIN:?}");
        meanwhile.push(load.measure(options.rate_per_s, &|_| {}).await?);
    }
    let ticks = processor_ticks()?;
    let idle_share = (ticks.idle - ticks_before.idle) as f64 / (ticks.all - ticks_before.all) as f64;
    for (window, trial) in meanwhile.iter().enumerate().filter(|(_, trial)| !trial.errors.is_empty()) {
        println!("{} s after the return: {:?}", window as u64 * WINDOW.as_secs(), trial.errors);
    }
    let installed = cluster.members[AWAY].metric("andante_snapshot_installed_snapshots_total");
    let sum = |count: fn(&Trial) -> u64| meanwhile.iter().map(count).sum::<u64>().to_string();
    Ok(vec![
        ("in step after", format!("{} s", back.elapsed().as_secs())),
        ("snapshots installed", installed.unwrap_or(f64::NAN).to_string()),
        ("processors idle meanwhile", format!("{:.0} %", idle_share * 100.0)),
        ("score p99 before", p99(&before[windows..])),
        ("score p99 meanwhile", p99(&meanwhile)),
        ("requests meanwhile", sum(|trial| trial.answered + trial.failed + trial.shed)),
        ("of these failed", sum(|trial| trial.failed)),
        ("refused as overload", sum(|trial| trial.shed)),
        ("incomplete", sum(|trial| trial.incomplete)),
    ])
}

/// The time of all processors since the machine started, in the kernel's clock ticks.
struct Ticks {
    all: u64,
    idle: u64,
}

fn processor_ticks() -> anyhow::Result<Ticks> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    // The first line is `cpu`, then user, nice, system, idle, iowait, irq, softirq and steal.
    let ticks: Vec<u64> = stat.split_whitespace().skip(1).take(8).map(str::parse).collect::<Result<_, _>>()?;
    ensure!(ticks.len() == 8, "/proc/stat has an unknown format");
    Ok(Ticks { all: ticks.iter().sum(), idle: ticks[3] + ticks[4] })
}

/// Of the median measurement, and of the worst.
fn p99(trials: &[Trial]) -> String {
    let mut micros: Vec<u64> = trials.iter().map(|trial| trial.latency.p99_micros).collect();
    micros.sort_unstable();
    format!("{}, at worst {}", ms(micros[micros.len() / 2]), ms(micros[micros.len() - 1]))
}
