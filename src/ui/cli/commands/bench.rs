//! `andante bench` measures the throughput, latency and CPU time of a running cluster.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use andante_cluster::env::{Rng as _, SystemRng};
use andante_formats::value;
use andante_tools::{
    bench::{self, Mix, Options, Progress},
    load::{Flow, Lists},
};
use andante_ui_shared::{connect::Reach, exit_code::REFUSED, failure::Failure, look::bar, output::Output, typed};
use anyhow::Context as _;

const EXAMPLES: &str = "Examples:
  andante bench --rate 1000 --seconds 30
  andante bench --flow scores --lists candidates --candidates 500
  andante bench --addr 10.0.0.1:7400,10.0.0.2:7400 --find-max --p99-ms 20 --plot latency.svg";

/// Options of `andante bench`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    #[command(flatten)]
    reach: Reach,
    /// Requests for slates per second. With --find-max, the search starts at this rate.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=200_000))]
    rate: u32,
    /// Search for the highest rate at which no request fails and 99 % of the replies come within --p99-ms.
    #[arg(long)]
    find_max: bool,
    /// Latency limit for --find-max, in milliseconds.
    #[arg(long, default_value_t = 10, value_name = "MS", requires = "find_max")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    p99_ms: u32,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Run the load for this many seconds before each measurement begins.
    #[arg(long, default_value_t = 3, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(0..=600))]
    warm_up: u32,
    /// A call fails if it has no reply after this time, such as 1s. The default is in milliseconds.
    #[arg(long = "timeout", value_name = "TIME")]
    #[arg(default_value_t = 250, value_parser = typed::milliseconds_within::<1, 60_000>)]
    timeout_ms: u64,
    /// Number of connections to each node.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    connections: u8,
    /// Number of campaigns to create. Each promotes five tracks.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    campaigns: u32,
    /// Number of candidate tracks in each request.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500))]
    candidates: u16,
    /// How many of the candidates are promoted by a campaign.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(0..=500))]
    promoted: u16,
    /// How the requests get their placements.
    #[arg(long, default_value = "slate")]
    flow: Flow,
    /// The form in which the requests carry their candidates.
    #[arg(long, default_value = "packed")]
    lists: Lists,
    /// The length of each slate. It must be less than --candidates.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..500))]
    slate_length: u16,
    /// Share of the placements that are reported as billable streams, from 0 to 1. The others are reported as skipped.
    #[arg(long, default_value_t = 0.5, value_name = "SHARE", value_parser = value::decimal)]
    reported: f64,
    /// Seed from which the requests are generated.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write a plot of the latencies to this SVG file.
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    plot: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

impl Args {
    fn options(&self) -> Result<Options, Failure> {
        let Self { campaigns, candidates, promoted, flow, reported, seed, .. } = *self;
        let at_most = |option: &str, value: u16, limit_option: &str, limit: u32| match u32::from(value) <= limit {
            true => Ok(()),
            false => Err(Failure::usage(format!("{option} {value} must be at most {limit_option}, which is {limit}"))),
        };
        at_most("--promoted", promoted, "--candidates", candidates.into())?;
        at_most("--promoted", promoted, "--campaigns", campaigns)?;
        let length = self.slate_length;
        if length >= candidates {
            let rule = format!("--slate-length {length} must be less than --candidates, which is {candidates}");
            return Err(Failure::usage(rule));
        }
        if !(0.0..=1.0).contains(&reported) {
            return Err(Failure::usage(format!("--reported {reported} must be a share between 0 and 1")));
        }
        let seconds = |seconds: u32| Duration::from_secs(seconds.into());
        let mut client = self.reach.config()?;
        client.deadlines.slate = Duration::from_millis(self.timeout_ms);
        Ok(Options {
            client,
            connections: self.connections.into(),
            mix: Mix {
                campaigns: campaigns as usize,
                candidates: candidates.into(),
                promoted: promoted.into(),
                flow,
                lists: self.lists,
                slate_length: length.into(),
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

/// Runs the benchmark. Fails with exit code 1 if requests failed.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json);
    let options = args.options()?;
    if let Some(name) = bench::other_campaign(&options.client).await? {
        let why = format!(
            "the cluster has other campaigns, such as {name:?}. The benchmark would bill invented plays into its \
             statements, and distort its forecasts. Use a cluster of its own"
        );
        return Err(Failure::new(REFUSED, why).into());
    }
    let bar = bar(args.json, None, "{spinner} {msg} {elapsed}");
    bar.set_message("creating the campaigns");
    let tell = |progress: Progress<'_>| match progress {
        Progress::Measuring(rate) => bar.set_message(format!("sending {rate:.0} requests per second")),
        Progress::Measured(trial) if args.find_max => {
            let [p50, p99] = [trial.latency.p50_micros, trial.latency.p99_micros].map(|micros| micros as f64 / 1e3);
            let failed = trial.unanswered();
            let rate = trial.rate_per_s;
            let line = format!("{rate:>8.0} per second: median {p50:.2} ms, 99 % within {p99:.2} ms, {failed} failed");
            bar.suspend(|| output.note(line));
        }
        Progress::Measured(_) => bar.set_message("deleting the campaigns"),
    };
    let report = bench::run(&options, &tell).await;
    bar.finish_and_clear();
    let report = report?;
    // The result is printed first, so that it is not lost if the plot cannot be written.
    output.result(&report, ToString::to_string)?;
    if let Some(file) = &args.plot {
        let svg = bench::plot(&report)?;
        std::fs::write(file, svg).with_context(|| format!("cannot write the --plot file {}", file.display()))?;
    }
    Ok(if report.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn mix(line: &str) -> Option<(Flow, Lists, u32)> {
        let args = Line::try_parse_from(["bench"].into_iter().chain(line.split_whitespace())).ok()?.args;
        let mix = args.options().ok()?.mix;
        Some((mix.flow, mix.lists, mix.slate_length))
    }

    #[test]
    fn the_options_select_one_flow_and_contradictions_are_refused() {
        for (line, expected) in [
            ("", Some((Flow::Slate, Lists::Packed, 10))),
            ("--flow scores --lists candidates", Some((Flow::Scores, Lists::Candidates, 10))),
            ("--flow slate --candidates 10 --promoted 5", None),
            ("--slate-length 49", Some((Flow::Slate, Lists::Packed, 49))),
            ("--slate-length 50", None),
        ] {
            assert_eq!(mix(line), expected, "{line}");
        }
    }
}
