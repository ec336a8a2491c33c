//! `andante bench`: how much a cluster answers, how quickly, and what it costs.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use andante_cluster::env::{Rng as _, SystemRng};
use andante_files::value;
use andante_tools::bench::{self, Latency, Mix, News, Options};
use anyhow::Context as _;

use super::{connect::Reach, failure::Failure, look::bar, output::Output, typed};

/// Options of `andante bench`.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    reach: Reach,
    /// Requests per second; with --find-max the first rate that is tried.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=200_000))]
    rate: u32,
    /// Find the highest rate at which 99 % of the answers come within --p99-ms.
    #[arg(long)]
    find_max: bool,
    /// The limit for --find-max, in milliseconds.
    #[arg(long, default_value_t = 10, value_name = "MS", value_parser = clap::value_parser!(u32).range(1..=10_000), requires = "find_max")]
    p99_ms: u32,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// The same load before each measurement, in seconds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(0..=600))]
    warm_up: u32,
    /// Connections to each node.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    connections: u8,
    /// Campaigns to create, with five tracks each.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    campaigns: u32,
    /// Candidates of each request.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500))]
    candidates: u16,
    /// Candidates that have a campaign.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(0..=500))]
    promoted: u16,
    /// Placements that each request asks for; 0: scores only.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(0..=100))]
    slots: u16,
    /// Share of the placements that are reported as billable streams, 0 to 1.
    #[arg(long, default_value_t = 0.5, value_name = "SHARE", value_parser = value::decimal)]
    reported: f64,
    /// Seed of the requests.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write a plot of the latencies to this file, as SVG.
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    plot: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
}

impl Args {
    fn options(&self) -> Result<Options, Failure> {
        let Self { campaigns, candidates, promoted, slots, reported, seed, .. } = *self;
        if promoted > candidates || u32::from(promoted) > campaigns {
            return Err(Failure::usage(format!("--promoted {promoted}: more than --candidates or --campaigns")));
        }
        if slots > candidates {
            return Err(Failure::usage(format!("--slots {slots}: must be at most --candidates ({candidates})")));
        }
        if !(0.0..=1.0).contains(&reported) {
            return Err(Failure::usage(format!("--reported {reported}: must be 0 to 1")));
        }
        let seconds = |seconds: u32| Duration::from_secs(seconds.into());
        Ok(Options {
            client: self.reach.config()?,
            connections: self.connections.into(),
            mix: Mix {
                campaigns: campaigns as usize,
                candidates: candidates.into(),
                promoted: promoted.into(),
                slots: slots.into(),
                reported,
                name: format!("bench-{:08x}", SystemRng.u64() as u32),
                seed,
            },
            rate_per_s: self.rate.into(),
            p99_max: self.find_max.then(|| Duration::from_millis(self.p99_ms.into())),
            length: seconds(self.seconds),
            warm_up: seconds(self.warm_up),
        })
    }
}

/// Runs it.
pub(super) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let options = args.options()?;
    let output = Output::new(args.json);
    let bar = bar(args.json, None, "{spinner} {msg} {elapsed}");
    bar.set_message("creating the campaigns");
    let tell = |news: News<'_>| match news {
        News::Imported(_) => {}
        News::Begins(rate) => bar.set_message(format!("{rate:.0} requests/s")),
        News::Measured(trial) if args.find_max => {
            let Latency { p50_micros, p99_micros, .. } = trial.latency;
            let [p50, p99] = [p50_micros, p99_micros].map(|micros| micros as f64 / 1e3);
            let failed = trial.failed + trial.shed;
            let rate = trial.rate_per_s;
            bar.suspend(|| output.note(format!("{rate:>8.0}/s  {p50:.2} ms median, {p99:.2} ms p99, {failed} failed")));
        }
        News::Measured(_) => bar.set_message("deleting the campaigns"),
    };
    let report = bench::run(&options, &tell).await;
    bar.finish_and_clear();
    let report = report?;
    // First: a plot that can't be written must not cost the measurement.
    output.result(&report, ToString::to_string)?;
    if let Some(file) = &args.plot {
        let svg = bench::plot(&report)?;
        std::fs::write(file, svg).with_context(|| format!("cannot write the plot to {}", file.display()))?;
    }
    Ok(if report.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
