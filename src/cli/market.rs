//! `andante market`: many campaigns on the pacing code, offline.

use std::{
    io::{Write, stdout},
    process::ExitCode,
};

use andante_files::value;
use andante_tools::{
    backtest::KnownWeek,
    market::{self, Options, Report},
};
use comfy_table::CellAlignment;

use super::look;

/// Options of `andante market`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante market
  andante market --slots
  andante market --days 7 --nodes 5 --requests 300000")]
pub(crate) struct Args {
    /// Number of campaigns, from 2 to 2,000.
    #[arg(long, value_name = "N", default_value_t = 240, value_parser = clap::value_parser!(u64).range(2..=2_000))]
    campaigns: u64,
    /// Length of the campaigns in days, from 1 to 28.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=28))]
    days: u64,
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
    /// Seed from which tracks, listeners and outcomes are generated.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// Runs it.
pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    anyhow::ensure!((1e-6..=1e6).contains(&args.rescale), "--rescale must be 0.000001 to 1000000");
    let report = market::run(&Options {
        campaigns: args.campaigns as usize,
        days: args.days,
        requests: args.requests,
        known_week: args.known_week,
        rescale: args.rescale,
        nodes: args.nodes as usize,
        slots: args.slots,
        seed: args.seed,
    });
    if args.json {
        writeln!(stdout(), "{}", serde_json::to_string(&report)?)?;
    } else {
        print(&report)?;
    }
    Ok(if report.overspend_micros == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(report: &Report) -> std::io::Result<()> {
    let mut out = stdout().lock();
    let mut sizes =
        look::table(["plays", "campaigns", "utilisation", "5th percentile", "median", "value in hindsight"]);
    for class in &report.sizes {
        let percent = |share: f64| format!("{:.1} %", share * 100.0);
        let [lowest, median, all] = class.utilisation;
        sizes.add_row([
            format!("{} to {}", class.plays[0], class.plays[1]),
            class.campaigns.to_string(),
            percent(all),
            percent(lowest),
            percent(median),
            percent(class.value_ratio),
        ]);
    }
    for column in sizes.column_iter_mut() {
        column.set_cell_alignment(CellAlignment::Right);
    }
    writeln!(out, "{sizes}")?;
    writeln!(out, "requests      {}, with {} billed placements", report.requests, report.billed)?;
    let [lowest, median, all] = report.utilisation.map(|share| share * 100.0);
    writeln!(out, "utilisation   {all:.1} %; 5th percentile {lowest:.1} %, median {median:.1} %")?;
    writeln!(out, "overspent     {} micros", report.overspend_micros)?;
    let equal = report.equal_share * 100.0;
    writeln!(out, "equals        identical campaigns split their plays {equal:.1} : {:.1} at worst", 100.0 - equal)?;
    for hour in [6, 12, 18] {
        if let Some(until) = report.hours.get(hour - 1) {
            let [spend, traffic] = [until.spend, until.traffic].map(|share| share * 100.0);
            writeln!(out, "by {hour:>2}:00      {spend:.0} % of the spend, {traffic:.0} % of the traffic")?;
        }
    }
    writeln!(out, "by the hour   spend is at most {:.1} percentage points from the traffic", report.hour_gap * 100.0)?;
    for lost in &report.lost {
        writeln!(out, "lost          {}: {}", lost.count, lost.reason)?;
    }
    Ok(())
}
