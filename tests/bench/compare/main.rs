//! Andante beside others that do the same, in interleaved rounds on one machine. Run it by `tests/bench/compare/run`,
//! which installs the others.
//!
//! Clients and servers share the machine, so the requests per second depend on both; the CPU time per request is that of
//! the servers alone.
#![allow(clippy::print_stdout, missing_docs, reason = "a benchmark tells its figures")]

mod echo;
mod etcd;
mod figures;
mod nodes;
mod process;
mod redis;
mod scores;
mod settles;

use std::{net::SocketAddr, path::PathBuf};

use andante_testkit::cluster;
use clap::{Parser as _, ValueEnum};

use figures::Row;

/// As in the program that is compared.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What Andante is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum With {
    /// One node with a bare gRPC server that answers the same messages.
    Echo,
    /// Placements with a script in Redis: one node, and three.
    Redis,
    /// Settles with puts in etcd, three nodes each.
    Etcd,
    /// Three and five nodes with one.
    Nodes,
}

/// Compares Andante with others, side by side.
#[derive(Debug, clap::Parser)]
struct Args {
    /// Comparisons; none: all.
    with: Vec<With>,
    /// Interleaved rounds.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u32,
    /// Requests that are under way at any time.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Serve the reply in this file, instead.
    #[arg(long, hide = true, requires = "addr")]
    reply: Option<PathBuf>,
    /// Where.
    #[arg(long, hide = true)]
    addr: Option<SocketAddr>,
    /// Cargo says this to benchmarks.
    #[arg(long, hide = true)]
    bench: bool,
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let runtime = tokio::runtime::Runtime::new()?;
    if let Some((reply, addr)) = args.reply.as_ref().zip(args.addr) {
        return runtime.block_on(echo::serve(reply, addr));
    }
    let _context = runtime.enter();
    let mut rows: Vec<Row> = Vec::new();
    for with in With::value_variants().iter().filter(|with| args.with.is_empty() || args.with.contains(with)) {
        rows.extend(match with {
            With::Echo => echo::compare(&args, &runtime)?,
            With::Redis => redis::compare(&args, &runtime)?,
            With::Etcd => etcd::compare(&args, &runtime)?,
            With::Nodes => runtime.block_on(nodes::compare(&args))?,
        });
    }
    println!("\n{}", figures::table(&rows));
    Ok(())
}
