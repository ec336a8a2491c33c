//! `andante bench` measures the throughput, latency and CPU time of a running cluster.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use andante_base::feature;
use andante_cluster::env::{Rng as _, SystemRng};
use andante_files::value;
use andante_tools::{
    bench::{self, Mix, Options, Progress},
    load::{Flow, Lists},
};
use andante_ui_shared::{connect::Reach, exit_code::REFUSED, failure::Failure, look::bar, output::Output, typed};
use anyhow::Context as _;

const EXAMPLES: &str = "Examples:
  andante bench --slate-length 10 --rate 1000 --seconds 30
  andante bench --flow slots --lists packed --candidates 500
  andante bench --addr 10.0.0.1:7400,10.0.0.2:7400 --find-max --p99-ms 20 --plot latency.svg";

const SLATE_LENGTH_DEFAULT: u16 = 10;
/// The placements that a request wants, unless --claims or --slots says otherwise.
const PLACEMENTS_DEFAULT: u16 = 5;

/// Options of `andante bench`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    #[command(flatten)]
    reach: Reach,
    /// Score requests per second. With --find-max, the search starts at this rate.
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
    /// A score request or a claim fails if it has no reply after this time, such as 1s. The default is in milliseconds.
    #[arg(long = "timeout", alias = "timeout-ms", value_name = "TIME")]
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
    /// How the requests get their placements. The default is `offers`, unless --slots is given or the cluster's feature
    /// level is too low for offers.
    #[arg(long)]
    flow: Option<Flow>,
    /// The form in which the requests carry their candidates. The default is `packed` with a slate or offers, and
    /// `candidates` otherwise.
    #[arg(long)]
    lists: Option<Lists>,
    /// Number of offers that each request claims. The default is 5.
    #[arg(long, conflicts_with = "slots", value_parser = clap::value_parser!(u16).range(0..=100))]
    claims: Option<u16>,
    /// Let Andante choose this many placements for each request. With 0, requests ask only for scores. The default of
    /// `--flow slots` is 5.
    #[arg(long, value_parser = clap::value_parser!(u16).range(0..=100))]
    slots: Option<u16>,
    /// Send this slate length with each request, as a ranker should. It must be less than --candidates. The default of
    /// `--flow slate` is 10.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..500))]
    slate_length: Option<u16>,
    /// Share of the placements that are reported as billable streams, from 0 to 1. With a slate or offers, the others
    /// are reported as skipped.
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
    /// The flow that the options ask for, if they ask for one.
    fn chosen_flow(&self) -> Result<Option<Flow>, Failure> {
        let implied = match (self.slots, self.claims) {
            (Some(0), _) => Some((Flow::Preview, "--slots 0 works only with --flow preview")),
            (Some(_), _) => Some((Flow::Slots, "--slots above 0 works only with --flow slots")),
            (None, Some(_)) => Some((Flow::Offers, "--claims works only with --flow offers")),
            (None, None) => None,
        };
        match (self.flow, implied) {
            (Some(flow), Some((implied, rule))) if flow != implied => Err(Failure::usage(rule.to_owned())),
            (flow, implied) => Ok(flow.or(implied.map(|(flow, _)| flow))),
        }
    }

    fn options(&self, flow: Flow) -> Result<Options, Failure> {
        let Self { campaigns, candidates, promoted, reported, seed, .. } = *self;
        let placements = self.slots.or(self.claims).unwrap_or(PLACEMENTS_DEFAULT.min(candidates));
        let at_most = |option: &str, value: u16, limit_option: &str, limit: u32| match u32::from(value) <= limit {
            true => Ok(()),
            false => Err(Failure::usage(format!("{option} {value} must be at most {limit_option}, which is {limit}"))),
        };
        at_most("--promoted", promoted, "--candidates", candidates.into())?;
        at_most("--promoted", promoted, "--campaigns", campaigns)?;
        at_most(
            if flow == Flow::Offers { "--claims" } else { "--slots" },
            placements,
            "--candidates",
            candidates.into(),
        )?;
        let slate_length = self.slate_length.or((flow == Flow::Slate).then_some(SLATE_LENGTH_DEFAULT));
        if let Some(length) = slate_length.filter(|length| *length >= candidates) {
            let rule = format!("--slate-length {length} must be less than --candidates, which is {candidates}");
            return Err(Failure::usage(rule));
        }
        if !(0.0..=1.0).contains(&reported) {
            return Err(Failure::usage(format!("--reported {reported} must be a share between 0 and 1")));
        }
        let seconds = |seconds: u32| Duration::from_secs(seconds.into());
        let mut client = self.reach.config()?;
        client.deadlines.score = Duration::from_millis(self.timeout_ms);
        client.deadlines.claim = client.deadlines.score;
        Ok(Options {
            client,
            connections: self.connections.into(),
            mix: Mix {
                campaigns: campaigns as usize,
                candidates: candidates.into(),
                promoted: promoted.into(),
                flow,
                lists: self.lists.unwrap_or(flow.usual_lists()),
                placements: placements.into(),
                slate_length: slate_length.map_or(0, u32::from),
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
    let chosen = args.chosen_flow()?;
    let output = Output::new(args.json);
    let mut options = args.options(chosen.unwrap_or(Flow::Offers))?;
    if let Some(name) = bench::other_campaign(&options.client).await? {
        let why = format!(
            "the cluster has other campaigns, such as {name:?}. The benchmark would bill invented plays into its \
             statements, and distort its forecasts. Use a cluster of its own"
        );
        return Err(Failure::new(REFUSED, why).into());
    }
    if options.mix.flow == Flow::Offers
        && let Some(level) = bench::level_without_offers(&options.client).await
    {
        let why = format!("offers need feature level {}, but the cluster uses level {level}", feature::OFFERS);
        anyhow::ensure!(chosen.is_none(), "{why}. Finish the upgrade, or use --flow slots");
        output.note(format!("The benchmark uses slots, because {why}."));
        options = args.options(Flow::Slots)?;
    } else if chosen.is_none() {
        output
            .note("note: these requests take offers and claim them. Add --flow slate to measure the recommended call");
    }
    let bar = bar(args.json, None, "{spinner} {msg} {elapsed}");
    bar.set_message("creating the campaigns");
    let tell = |progress: Progress<'_>| match progress {
        Progress::Measuring(rate) => bar.set_message(format!("sending {rate:.0} requests per second")),
        Progress::Measured(trial) if args.find_max => {
            let [p50, p99] = [trial.latency.p50_micros, trial.p99_micros()].map(|micros| micros as f64 / 1e3);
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
        let mix = args.options(args.chosen_flow().ok()?.unwrap_or(Flow::Offers)).ok()?.mix;
        Some((mix.flow, mix.lists, mix.placements))
    }

    #[test]
    fn the_options_select_one_flow_and_contradictions_are_refused() {
        for (line, expected) in [
            ("", Some((Flow::Offers, Lists::Packed, 5))),
            ("--claims 2 --lists candidates", Some((Flow::Offers, Lists::Candidates, 2))),
            ("--flow slate", Some((Flow::Slate, Lists::Packed, 5))),
            ("--flow slate --candidates 10 --promoted 5", None),
            ("--slots 3", Some((Flow::Slots, Lists::Candidates, 3))),
            ("--slots 0", Some((Flow::Preview, Lists::Candidates, 0))),
            ("--flow slots --lists packed", Some((Flow::Slots, Lists::Packed, 5))),
            ("--flow offers --slots 3", None),
            ("--flow slots --slots 0", None),
            ("--flow preview --claims 1", None),
            ("--claims 1 --slots 1", None),
            ("--claims 51", None),
            ("--slate-length 49", Some((Flow::Offers, Lists::Packed, 5))),
            ("--slate-length 50", None),
        ] {
            assert_eq!(mix(line), expected, "{line}");
        }
    }
}
