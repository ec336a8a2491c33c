//! `andante backtest`: replays a recorded trace against the pacing code, offline.

use std::{
    io::{Write, stdout},
    path::PathBuf,
    process::ExitCode,
};

use andante_files::value;
use andante_tools::{
    backtest::{self, BacktestError, KnownWeek, Options, PolicyName, Report, Times, costs},
    trace::{self, Format},
};
use andante_ui_shared::look;
use anyhow::{Context as _, anyhow};
use comfy_table::CellAlignment;
use serde_json::json;

const EXAMPLES: &str = "Examples:
  andante backtest --trace trace.csv --budget-fraction 0.125
  andante backtest --trace auctions.txt.gz --format ipinyou --budget-fraction 0.25 --days 3 --plot spend.svg";

const TABLE_LEGEND: &str = "\
The delay is a share of the flight. Utilisation is the share of the budget that was billed.
The best possible utilisation takes every row for which money is free.
The value ratio compares the value bought with the best choice in hindsight.";

/// Options of `andante backtest`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// The trace to play, plain or gzipped. Required.
    #[arg(long, value_name = "FILE")]
    trace: PathBuf,
    /// Format of the trace.
    #[arg(long, value_enum, default_value = "csv")]
    format: Format,
    /// The budget as a share of the total price of all rows, above 0 and at most 1. It is multiplied by
    /// --billable-share. Required.
    #[arg(long, value_name = "X", value_parser = value::decimal)]
    budget_fraction: f64,
    /// Spread the rows over this many days, from 1 to 366, with less traffic at night. This applies only if the trace
    /// has no `index` column.
    #[arg(long, value_name = "N", default_value_t = 1)]
    days: u64,
    /// Play one row per second instead of following a daily pattern. This applies only if the trace has no `index`
    /// column.
    #[arg(long, conflicts_with = "days")]
    even: bool,
    /// The weekly traffic pattern that pacing expects at the start. The default is `typical`, or `learned` with --even.
    #[arg(long, value_enum)]
    known_week: Option<KnownWeek>,
    /// The pacing policy to test.
    #[arg(long, value_enum, default_value = "andante")]
    policy: PolicyName,
    /// Time from a placement to its outcome, as a share of the flight, from 0 to 0.5.
    /// The backtest also uses this delay as the hold time.
    #[arg(long, value_name = "X", default_value_t = 0.0, value_parser = value::decimal)]
    delay: f64,
    /// Share of the placements that are billed, above 0 and at most 1. The others keep their money reserved until they
    /// expire.
    #[arg(long, value_name = "X", default_value_t = 1.0, value_parser = value::decimal)]
    billable_share: f64,
    /// The billable share that pacing expects at the start, above 0 and at most 1. The default is --billable-share.
    #[arg(long, value_name = "X", value_parser = value::decimal)]
    expected_billable_share: Option<f64>,
    /// Number of competing campaigns, at most 1000. Their budgets together pay for half of the rows.
    #[arg(long, value_name = "N", default_value_t = 0)]
    rivals: usize,
    /// Halve the traffic in the second half of the flight by dropping every second row.
    #[arg(long)]
    drop_half: bool,
    /// Give pacing a forecast of the real traffic times this factor, from 0.01 to 100.
    /// Without this option, pacing gets no forecast.
    #[arg(long, value_name = "X", value_parser = value::decimal)]
    forecast_factor: Option<f64>,
    /// Seed that decides which placements are billed and how the competing campaigns bid.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Instead of one backtest, print a table of how much delivery is lost while money is reserved. It covers delays
    /// from 0.1 % to 5 % of the flight and billable shares from 0.05 to 1.
    #[arg(long, conflicts_with_all = ["delay", "billable_share", "expected_billable_share", "plot"])]
    escrow_table: bool,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
    /// Write a plot of spend against plan to this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
}

/// Runs the backtest. Fails with exit code 1 if the budget was overspent.
pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let options = Options {
        policy: args.policy,
        budget_fraction: args.budget_fraction,
        delay: args.delay,
        billable_share: args.billable_share,
        expected_billable_share: args.expected_billable_share,
        rivals: args.rivals,
        drop_half: args.drop_half,
        forecast_factor: args.forecast_factor,
        times: if args.even { Times::Even } else { Times::Days(args.days) },
        known_week: args.known_week.unwrap_or(if args.even { KnownWeek::Learned } else { KnownWeek::Typical }),
        seed: args.seed,
    };
    let overspend_micros = if args.escrow_table { escrow_table(args, &options)? } else { one(args, &options)? };
    Ok(if overspend_micros == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn one(args: &Args, options: &Options) -> anyhow::Result<u64> {
    let report = backtest::run(&args.trace, args.format, options).map_err(|error| as_typed(error, args))?;
    if let Some(path) = &args.plot {
        backtest::plot::draw(&report, path)
            .with_context(|| format!("cannot write the --plot file {}", path.display()))?;
    }
    if args.json {
        writeln!(stdout(), "{}", serde_json::to_string(&report)?)?;
    } else {
        print(&report)?;
        if let Some(path) = &args.plot {
            writeln!(stdout(), "plot          {}", path.display())?;
        }
    }
    Ok(report.overspend_micros)
}

/// Rewords an error about an option, so that it names the flag and the value that the user typed.
fn as_typed(error: BacktestError, args: &Args) -> anyhow::Error {
    let BacktestError::Option { option, limit } = error else { return error.into() };
    let typed = match option {
        "budget fraction" => format!("--budget-fraction {}", args.budget_fraction),
        "delay" => format!("--delay {}", args.delay),
        "billable share" => format!("--billable-share {}", args.billable_share),
        "expected billable share" => {
            format!("--expected-billable-share {}", args.expected_billable_share.unwrap_or_default())
        }
        "number of rivals" => format!("--rivals {}", args.rivals),
        "number of days" => format!("--days {}", args.days),
        "forecast factor" => format!("--forecast-factor {}", args.forecast_factor.unwrap_or_default()),
        _ => return error.into(),
    };
    anyhow!("{typed} is out of range: it must {limit}")
}

fn print(report: &Report) -> std::io::Result<()> {
    let Report { policy, rows, value_ratio, utilisation, spent_micros, budget_micros, overspend_micros, .. } = report;
    let Report { placements, billed, clicks, max_slice, refused, .. } = report;
    let slices = backtest::SLICES;
    let deviation = 100.0 * report.avg_err_96;
    let mut out = stdout().lock();
    writeln!(out, "policy        {policy} over {rows} rows")?;
    writeln!(out, "value ratio   {value_ratio:.4} of the most value that the budget could have bought")?;
    writeln!(
        out,
        "utilisation   {utilisation:.4}: {spent_micros} of {budget_micros} micros billed, {overspend_micros} overspent"
    )?;
    writeln!(
        out,
        "smoothness    in {slices} equal slices of the trace, spend was {deviation:.1} % off the plan on average"
    )?;
    writeln!(out, "peak          the busiest slice spent {max_slice:.2} times its plan")?;
    writeln!(out, "placements    {placements}, of which {billed} were billed and had {clicks} clicks")?;
    writeln!(
        out,
        "lost bids     {} to rivals, {} because all money was reserved, {} at the limit of open allowances",
        refused.lost_slot, refused.nothing_free, refused.allowance_cap
    )
}

fn escrow_table(args: &Args, options: &Options) -> anyhow::Result<u64> {
    let rows = trace::read_all(&args.trace, args.format)?;
    let replays = (costs::DELAYS.len() * costs::SHARES.len()) as u64;
    let bar = look::bar(args.json, Some(replays), "{bar:40} {pos}/{len} backtests");
    let table = costs::table(&rows, options, || bar.inc(1)).map_err(|error| as_typed(error, args))?;
    bar.finish_and_clear();
    if args.json {
        writeln!(stdout(), "{}", json!({ "budget_fraction": options.budget_fraction, "escrow": table }))?;
    } else {
        let mut shown = look::table(["delay", "billable share", "utilisation", "best possible", "value ratio"]);
        for cost in &table {
            shown.add_row([
                format!("{} %", cost.delay * 100.0),
                cost.billable_share.to_string(),
                format!("{:.4}", cost.utilisation),
                format!("{:.4}", cost.possible),
                format!("{:.4}", cost.value_ratio),
            ]);
        }
        for column in shown.column_iter_mut() {
            column.set_cell_alignment(CellAlignment::Right);
        }
        writeln!(stdout(), "{shown}\n{TABLE_LEGEND}")?;
    }
    Ok(table.iter().map(|c| c.overspend_micros).sum())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn an_option_out_of_range_is_named_as_it_was_typed() {
        let trace = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&trace, "price_micros,pctr\n1,1\n").unwrap();
        for typed in [
            "--budget-fraction 2",
            "--delay 0.6",
            "--billable-share 0",
            "--expected-billable-share 1.5",
            "--rivals 1001",
            "--days 400",
            "--forecast-factor 101",
        ] {
            let mut words = vec!["backtest", "--trace", trace.path().to_str().unwrap()];
            words.extend(typed.split(' '));
            if !typed.starts_with("--budget-fraction") {
                words.extend(["--budget-fraction", "0.5"]);
            }
            let error = run(&Command::parse_from(words).args).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{typed} is out of range: it must be ")), "{error}");
        }
    }
}
