//! What campaigns cost a node that has few or very many of them: real nodes, with their clients on the same machine.
//!
//! tests/README.md says how to run it. The default sizes go up to a million campaigns, which need 10 GB of memory.
#![allow(clippy::print_stdout, missing_docs, reason = "a benchmark tells its figures")]

mod archive;
#[path = "../compare/figures.rs"]
#[allow(dead_code, reason = "shared with another benchmark, which uses more of it")]
mod figures;
mod late;
mod live;
mod owners;
mod rest;
#[path = "../compare/scores.rs"]
#[allow(dead_code, reason = "shared with another benchmark, which uses more of it")]
mod scores;

use andante_cluster::env::{Clock as _, SystemClock};
use andante_testkit::cluster;
use clap::{Parser as _, ValueEnum};
use comfy_table::{Table, presets::ASCII_MARKDOWN};

use andante_testkit::cluster::{Cluster, Setup};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const FLIGHT_MS: u64 = 30 * 24 * 3_600_000;

/// The figures of one size, with their names.
type Column = Vec<(&'static str, String)>;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Part {
    /// Import, export, list, backup, restore, start, and a node that nobody asks.
    Rest,
    /// The recommended flow, with requests that ask for all campaigns.
    Live,
    /// Campaigns with a history of `--days` days: a statement, the start, the disk, and a second node that catches up.
    Archive,
    /// The memory in which a book remembers tokens for a late window of 35 days.
    Late,
    /// Bookings and the list of owners. The size is the number of owners with a credit limit.
    Owners,
}

/// Measures nodes with so many campaigns.
#[derive(Debug, clap::Parser)]
struct Args {
    /// Numbers of campaigns.
    #[arg(default_values_t = [2_000, 20_000, 200_000, 1_000_000])]
    sizes: Vec<usize>,
    /// What to measure.
    #[arg(long, value_delimiter = ',', default_value = "rest,live")]
    parts: Vec<Part>,
    /// Score requests per second while latencies are measured, with five placements each; half of these are billed.
    #[arg(long, default_value_t = 1_000)]
    rate: u32,
    /// Length of each measurement of scores, in seconds.
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The nodes of the part `live`.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// The candidates of a request in the part `live`.
    #[arg(long, default_value_t = 50)]
    candidates: usize,
    /// The days on which each campaign of the parts `archive` and `late` has delivered.
    #[arg(long, default_value_t = 30)]
    days: u64,
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let runtime = tokio::runtime::Runtime::new()?;
    let mut columns = Vec::new();
    for size in args.sizes.iter().copied() {
        let mut column = Column::new();
        for part in &args.parts {
            let figures = match part {
                Part::Rest => rest::measure(size)?,
                Part::Live => runtime.block_on(live::measure(size, &args))?,
                Part::Archive => runtime.block_on(archive::measure(size, args.days))?,
                Part::Owners => runtime.block_on(owners::measure(size))?,
                Part::Late => late::measure(size, args.days)?,
            };
            println!("{size}: {figures:?}");
            column.extend(figures);
        }
        columns.push(column);
    }
    let mut table = Table::new();
    table
        .load_style(ASCII_MARKDOWN)
        .set_header(["size".into()].into_iter().chain(args.sizes.iter().map(usize::to_string)));
    for (at, (what, _)) in columns[0].iter().enumerate() {
        table.add_row([*what].into_iter().chain(columns.iter().map(|column| column[at].1.as_str())));
    }
    println!("\n{table}");
    Ok(())
}

fn one_node() -> Cluster {
    Cluster::start(Setup::new(andante_testkit::optimised_program(), 1, 16))
}

fn end_ms() -> u64 {
    SystemClock::default().now_ms() + FLIGHT_MS
}

fn pids(cluster: &Cluster) -> Vec<u32> {
    cluster.members.iter().filter_map(|member| member.pid()).collect()
}

/// Memory of the first node: `VmRSS` now, `VmHWM` at most.
fn memory_bytes(cluster: &Cluster, field: &str) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pids(cluster)[0]))?;
    let line = status.lines().find(|line| line.starts_with(field));
    let kilobytes = line.and_then(|line| line.split_whitespace().nth(1));
    Ok(kilobytes.ok_or_else(|| anyhow::anyhow!("no {field}"))?.parse::<u64>()? << 10)
}
