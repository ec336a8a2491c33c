//! `andante market`: many campaigns on the pacing code, offline or on a cluster.

use std::{
    io::{Write, stdout},
    process::ExitCode,
};

use andante_files::value;
use andante_tools::{
    backtest::KnownWeek,
    market::{self, DAY_MS, Options, Report, Reports},
};
use comfy_table::CellAlignment;

use crate::shared::{
    connect::Common,
    look::{self, percent},
    output::Output,
    time, typed,
};

/// Options of `andante market`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante market
  andante market --slots
  andante market --days 7 --nodes 5 --requests 300000
  andante market --flight 2h --plays 10-100 --reports complete
  andante market --live --flight 10m --campaigns 50 --requests 6000 --disliked 0.2")]
pub(crate) struct Args {
    /// Number of campaigns, from 2 to 2,000.
    #[arg(long, value_name = "N", default_value_t = 240, value_parser = clap::value_parser!(u64).range(2..=2_000))]
    campaigns: u64,
    /// The plays that the smallest and the largest budget pay for, such as 10-100. Default: from 3 to two thirds of the
    /// requests, with most budgets small.
    #[arg(long, value_name = "MIN-MAX", value_parser = plays)]
    plays: Option<[u64; 2]>,
    /// Length of the campaigns in days, from 1 to 31.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=31))]
    days: u64,
    /// Length of the campaigns instead of --days, from 10s to 31d. Traffic is even in a flight shorter than a day.
    #[arg(long, value_name = "TIME", conflicts_with = "days", value_parser = typed::milliseconds_within::<10_000, { 31 * DAY_MS }>)]
    flight: Option<u64>,
    /// Divide the hold time and the delays of outcomes by this number, from 1 to 270. With 144, a flight of ten minutes
    /// stands for a day.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=270))]
    speed: u64,
    /// Total number of score requests, from 1,000 to 10,000,000. More requests also mean larger budgets.
    #[arg(long, value_name = "N", default_value_t = 150_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    requests: u64,
    /// Which weekly pattern of traffic the campaigns expect when they start.
    #[arg(long, value_enum, default_value = "learned")]
    known_week: KnownWeek,
    /// Multiply all relevance by this factor in the second half, as a retrained model might. From 0.000001 to 1,000,000.
    #[arg(long, value_name = "X", default_value_t = 1.0, value_parser = value::decimal)]
    rescale: f64,
    /// Number of nodes, from 1 to 16. The requests are spread evenly over them.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=16))]
    nodes: u64,
    /// Let the callers ask for ten slots. By default they rank with offers and claim those in a slate of 30 tracks.
    #[arg(long)]
    slots: bool,
    /// How the callers report their placements.
    #[arg(long, value_enum, default_value = "mixed")]
    reports: Reports,
    /// The share of the tracks that listeners skip nine times in ten, from 0 to 1. They then skip the others once in ten.
    #[arg(long, value_name = "SHARE", default_value_t = 0.0, value_parser = value::decimal)]
    disliked: f64,
    /// Let half of the campaigns halve their price in the middle of the flight.
    #[arg(long)]
    edits: bool,
    /// Give the promoted tracks no relevance in the first request, and send a hundred requests with extreme relevances.
    #[arg(long)]
    odd_input: bool,
    /// Play the market on the cluster at --addr, in real time. The command creates campaigns there and deletes them
    /// afterwards. Use a test cluster.
    #[arg(long, conflicts_with_all = ["nodes", "known_week"])]
    live: bool,
    /// Seed from which tracks, listeners and outcomes are generated.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    pub(crate) common: Common,
}

fn plays(text: &str) -> Result<[u64; 2], String> {
    const PLAYS_MAX: u32 = 10_000_000;
    let (fewest, most) = text.split_once('-').unwrap_or((text, text));
    let (fewest, most) = (typed::count(fewest.trim())?, typed::count(most.trim())?);
    if !(1..=most).contains(&fewest) || most > PLAYS_MAX {
        return Err(format!("must be two rising numbers from 1 to {PLAYS_MAX}, such as 10-100"));
    }
    Ok([fewest.into(), most.into()])
}

/// Runs it.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    anyhow::ensure!((1e-6..=1e6).contains(&args.rescale), "--rescale must be 0.000001 to 1000000");
    anyhow::ensure!((0.0..=1.0).contains(&args.disliked), "--disliked must be from 0 to 1");
    let options = Options {
        campaigns: args.campaigns as usize,
        plays: args.plays,
        flight_ms: args.flight.unwrap_or(args.days * DAY_MS),
        speed: args.speed,
        requests: args.requests,
        known_week: args.known_week,
        rescale: args.rescale,
        nodes: args.nodes as usize,
        slots: args.slots,
        reports: args.reports,
        disliked: args.disliked,
        edits: args.edits,
        odd_input: args.odd_input,
        seed: args.seed,
    };
    let report = if args.live {
        Output::new(args.common.json).note(format_args!(
            "the flight lasts {}, and then the command waits for the last outcomes",
            time::length(options.flight_ms)
        ));
        market::run_live(&options, &args.common.client()?).await?
    } else {
        tokio::task::spawn_blocking(move || market::run(&options)).await?
    };
    if args.common.json {
        writeln!(stdout(), "{}", serde_json::to_string(&report)?)?;
    } else {
        print(&report, &args)?;
    }
    Ok(if report.overspend_micros == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(report: &Report, args: &Args) -> std::io::Result<()> {
    let mut out = stdout().lock();
    let mut sizes =
        look::table(["plays", "campaigns", "utilisation", "5th percentile", "median", "value in hindsight"]);
    for class in &report.sizes {
        let [lowest, median, all] = class.utilisation;
        sizes.add_row([
            format!("{} to {}", class.plays[0], class.plays[1]),
            class.campaigns.to_string(),
            percent::<1>(all),
            percent::<1>(lowest),
            percent::<1>(median),
            percent::<1>(class.value_ratio),
        ]);
    }
    let mut progress = look::table(["flight over", "planned", "billed", "campaigns on plan", "stranded", "reported"]);
    for at in &report.progress {
        progress.add_row(
            [at.flight, at.planned, at.billed, at.on_plan, at.stranded, at.stranded_reported].map(percent::<1>),
        );
    }
    for mut table in [sizes, progress] {
        table.column_iter_mut().for_each(|column| column.set_cell_alignment(CellAlignment::Right));
        writeln!(out, "{table}")?;
    }
    writeln!(out, "requests      {}, with {} billed placements", report.requests, report.billed)?;
    let [lowest, median, all] = report.utilisation.map(percent::<1>);
    writeln!(out, "utilisation   {all}; 5th percentile {lowest}, median {median}")?;
    if args.disliked > 0.0 {
        let [lowest, _, all] = report.liked_utilisation.map(percent::<1>);
        writeln!(out, "liked         the campaigns with mostly liked tracks used {all}; 5th percentile {lowest}")?;
    }
    writeln!(out, "skips         {} of {} placements", report.skips, report.placements)?;
    if args.edits {
        writeln!(out, "old price     {} placements later than two seconds after an edit", report.at_old_price)?;
    }
    writeln!(out, "overspent     {} micros", report.overspend_micros)?;
    let equal = report.equal_share * 100.0;
    writeln!(out, "equals        identical campaigns split their plays {equal:.1} : {:.1} at worst", 100.0 - equal)?;
    for hour in [6, 12, 18] {
        if let Some(until) = report.hours.get(hour - 1) {
            let [spend, traffic] = [until.spend, until.traffic].map(percent::<0>);
            writeln!(out, "by {hour:>2}:00      {spend} of the spend, {traffic} of the traffic")?;
        }
    }
    if report.hours.len() > 1 {
        let gap = report.hour_gap * 100.0;
        writeln!(out, "by the hour   spend is at most {gap:.1} percentage points from the traffic")?;
    }
    for lost in &report.lost {
        writeln!(out, "lost          {}: {}", lost.count, lost.reason)?;
    }
    Ok(())
}
