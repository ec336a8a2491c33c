//! `andante replay`: plays a recorded trace against a running node and verifies the billing.

use std::{
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_cluster::env::{Rng, SystemRng};
use andante_tools::{
    replay::{self, Options, Progress, Record},
    trace::{self, Format},
    verify::{MeteredClient, Timeouts},
};
use andante_ui_shared::{connect::Reach, failure::Failure, look::bar, output::Output};
use anyhow::Context;
use indicatif::ProgressBar;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::progress::write_lines;

/// Time between two updates of the progress bar.
const REDRAW: Duration = Duration::from_millis(100);

const EXAMPLES: &str = "Examples:
  andante replay --trace trace.csv
  andante replay --trace auctions.txt.gz --format ipinyou --record run.log
  andante replay --verify run.log";

/// Options of `andante replay`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// The trace to play, plain or gzipped. Required unless --verify is given.
    #[arg(long, value_name = "FILE", required_unless_present = "verify")]
    trace: Option<PathBuf>,
    /// Format of the trace.
    #[arg(long, value_enum, default_value = "csv")]
    format: Format,
    #[command(flatten)]
    reach: Reach,
    /// Play only the first N rows. By default all rows are played.
    #[arg(long, value_name = "N")]
    rows: Option<usize>,
    /// Number of rows that are played concurrently, over all connections together.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..=4096))]
    in_flight: u16,
    /// Number of connections to each node. Each has a thread of its own.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=64))]
    connections: u8,
    /// Number of campaigns to create.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    campaigns: u16,
    /// Number of candidate tracks in each request. Each belongs to a different campaign.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=500))]
    candidates: u16,
    /// Price of a billed stream, in micros (millionths of a currency unit).
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    price_micros: u64,
    /// Number of streams that each campaign's budget pays for. By default the budgets never run out.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    deliveries: Option<u64>,
    /// How long the campaigns run, in seconds from now.
    #[arg(long, default_value_t = 3_600, value_parser = clap::value_parser!(u64).range(10..=86_400))]
    flight_s: u64,
    /// How long to wait for a node that is down, in milliseconds.
    #[arg(long, default_value_t = 30_000)]
    wait_restart_ms: u64,
    /// Write every outcome that is sent or acknowledged to this file, for a later --verify.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Instead of playing a trace, compare a file written by --record with the cluster's ledgers.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["trace", "record"])]
    verify: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// Plays a trace or verifies a record. Fails with exit code 1 if a promise was broken.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let timeouts = Timeouts { outage: Duration::from_millis(args.wait_restart_ms), ..Timeouts::default() };
    if let Some(path) = &args.verify {
        return verify(path, &args, timeouts).await;
    }
    let path = args.trace.context("either --trace or --verify is required")?;
    let format = args.format;
    let mut rows = tokio::task::spawn_blocking(move || trace::read_all(&path, format)).await??;
    rows.truncate(args.rows.unwrap_or(usize::MAX));
    let stop = CancellationToken::new();
    let options = Options {
        client: args.reach.config()?,
        prefix: format!("replay-{:08x}", SystemRng.u64() as u32),
        connections: args.connections.into(),
        in_flight: args.in_flight.into(),
        campaigns: args.campaigns.into(),
        candidates: args.candidates.into(),
        price_micros: args.price_micros,
        deliveries: args.deliveries,
        flight: Duration::from_secs(args.flight_s),
        timeouts,
        record: args.record,
        stop: stop.clone(),
    };
    let progress = Arc::new(Progress::default());
    let bar = bar(args.json, Some(rows.len() as u64), "{bar:40} {pos}/{len} rows {per_sec} {msg} {eta}");
    let drawing = tokio::spawn(draw(bar.clone(), progress.clone(), args.json));
    let stopping = tokio::spawn(async move {
        super::node::signal().await;
        stop.cancel();
        // A second signal ends the process without waiting for rows in flight.
        super::node::signal().await;
        std::process::exit(1);
    });
    let summary = replay::run(&rows, &options, progress).await;
    stopping.abort();
    drawing.abort();
    bar.finish_and_clear();
    let summary = summary?;
    let text = if args.json { serde_json::to_string(&summary)? } else { summary.to_string() };
    Output::line(&text)?;
    Ok(if summary.ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn verify(path: &std::path::Path, args: &Args, timeouts: Timeouts) -> anyhow::Result<ExitCode> {
    let record = Record::read(path)?;
    let config = args.reach.config()?;
    let mut client = MeteredClient::new(config, timeouts).map_err(Failure::from)?;
    let (findings, checked) = replay::verify(&record, &mut client).await?;
    let ok = findings.clean();
    if args.json {
        let mut value = serde_json::to_value(&findings)?;
        value["ok"] = json!(ok);
        value["audited"] = json!(checked);
        Output::line(&value.to_string())?;
    } else {
        for note in &findings.notes {
            Output::line(&format!("WRONG      {note}"))?;
        }
        Output::line(&format!("audit      {checked} billed streams were reported again as a check"))?;
        Output::line(&format!("verdict    {}: {findings}", if ok { "ok" } else { "BROKEN" }))?;
    }
    Ok(if ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn draw(bar: ProgressBar, progress: Arc<Progress>, json: bool) {
    if bar.is_hidden() && !json {
        return write_lines(&*progress).await;
    }
    loop {
        bar.set_position(progress.rows.load(Ordering::Relaxed));
        bar.set_message(format!("{} billed", progress.billed.load(Ordering::Relaxed)));
        tokio::time::sleep(REDRAW).await;
    }
}
