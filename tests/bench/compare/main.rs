//! Andante beside others that do the same, in interleaved rounds on one machine. `tests/bench/run` installs
//! the others and runs it.
//!
//! Clients and servers share the machine, so the requests per second depend on both; the CPU time per request is that
//! of the servers alone.
//!
//! With `--programs`, it compares programs of Andante with each other. That needs nothing installed, and the driver
//! need not be optimised:
//!
//! ```sh
//! cargo run -p andante-bench --bin compare -- --rounds 9 --programs /path/to/released /path/to/new
//! ```
#![allow(clippy::print_stdout, missing_docs, reason = "a benchmark tells its figures")]

mod caps;
mod echo;
mod encoded;
mod etcd;
mod feed;
mod figures;
mod flows;
mod growth;
mod noisy;
mod overload;
mod process;
mod programs;
mod redis;
mod scores;
mod settles;
mod tenants;
mod turns;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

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
    /// Finished slates on a serve-only node, with and without the listeners' histories.
    Caps,
    /// Settles with puts in etcd, three nodes each.
    Etcd,
    /// Finished slates on each of `--programs` with the same requests on the first.
    Slates,
    /// On the last of `--programs`, GetScores and FinishSlate together with one BuildSlate.
    Scores,
    /// Settles on the second of `--programs` with settles on the first, in calls of 1 and of 100 outcomes.
    Settles,
    /// The same in batches, with 800 and with 2,400 wide campaigns in one shard. It runs only if it is named.
    Histories,
    /// The whole flow on the second of `--programs` with that on the first. It also prints the entries, the
    /// syncs and the disk bytes of a billing. It runs only if it is named.
    Flows,
    /// On each of `--programs`, a request whose tracks have 1,000 campaigns with one whose tracks have 100.
    Crowded,
    /// On each of `--programs`, finished slates for 100,000 live campaigns with those for 2,000. It runs only if it is
    /// named.
    Many,
    /// Scores and settles with a reader of the feed and a 1 % decision log, with the same work without them. It also
    /// prints the reader's lag.
    Feed,
    /// The latency of scores on each of `--programs`, with and without a label that makes ten bulk calls at a time. It
    /// runs only if it is named.
    Noisy,
    /// Three nodes of each of `--programs` at up to ten times their capacity. It runs only if it is named.
    Overload,
}

impl With {
    fn needs_programs(self) -> bool {
        matches!(self, Self::Slates | Self::Scores | Self::Settles) || self.must_be_named()
    }

    fn must_be_named(self) -> bool {
        matches!(self, Self::Histories | Self::Flows | Self::Crowded | Self::Many | Self::Noisy | Self::Overload)
    }
}

/// Compares Andante with others, side by side.
#[derive(Debug, clap::Parser)]
struct Args {
    /// The comparisons to run. By default these are `slates`, `scores` and `settles` if `--programs` is given, and
    /// otherwise all that do not need it.
    with: Vec<With>,
    /// Optimised programs to compare. The first one is the baseline. A relative path starts at the root of the
    /// repository.
    #[arg(long, num_args = 1.., value_name = "PROGRAM", value_parser = program)]
    programs: Vec<PathBuf>,
    /// Interleaved rounds.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Length of each measurement, in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u32,
    /// Requests that are under way at any time.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// The situations of `flows`. By default it runs all of them.
    #[arg(long, value_delimiter = ',', value_parser = flows::names())]
    flows: Vec<String>,
    /// The campaigns of the label in `noisy`.
    #[arg(long, default_value_t = 15_000, value_parser = clap::value_parser!(u64).range(20..))]
    label_campaigns: u64,
    /// The part of one core that each node gets in `overload`.
    #[arg(long, default_value_t = 0.1)]
    core_share: f64,
    /// Serve the replies in this file, instead.
    #[arg(long, hide = true, requires = "addr")]
    reply: Option<PathBuf>,
    /// Where.
    #[arg(long, hide = true)]
    addr: Option<SocketAddr>,
}

fn program(path: &str) -> Result<PathBuf, String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.join(path).canonicalize().map_err(|error| error.to_string())
}

fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let runtime = tokio::runtime::Runtime::new()?;
    if let Some((reply, addr)) = args.reply.as_ref().zip(args.addr) {
        return runtime.block_on(echo::serve(reply, addr));
    }
    let _context = runtime.enter();
    let mut rows: Vec<Row> = Vec::new();
    let has_programs = !args.programs.is_empty();
    let is_chosen = |with: &&With| {
        if args.with.is_empty() {
            with.needs_programs() == has_programs && !with.must_be_named()
        } else {
            args.with.contains(with)
        }
    };
    let chosen: Vec<&With> = With::value_variants().iter().filter(is_chosen).collect();
    anyhow::ensure!(
        has_programs || !chosen.iter().any(|with| with.needs_programs()),
        "this comparison needs --programs"
    );
    let is_pair = |with: &&With| matches!(with, With::Slates | With::Settles | With::Histories | With::Flows);
    anyhow::ensure!(args.programs.len() > 1 || !chosen.iter().any(is_pair), "this comparison needs two --programs");
    // On one thread the driver sends its requests in batches and leaves the other processors to the nodes.
    let one_thread = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut summaries = Vec::new();
    for with in chosen {
        rows.extend(match with {
            With::Echo => echo::compare(&args, &runtime)?,
            With::Redis => redis::compare(&args, &runtime)?,
            With::Caps => caps::compare(&args, &runtime)?,
            With::Etcd => etcd::compare(&args, &runtime)?,
            With::Slates => one_thread.block_on(programs::slates(&args))?,
            With::Many => one_thread.block_on(programs::many(&args))?,
            With::Scores => one_thread.block_on(programs::scores(&args))?,
            With::Settles => runtime.block_on(settles::compare(&args))?,
            With::Histories => runtime.block_on(settles::histories(&args))?,
            With::Flows => {
                summaries.extend(one_thread.block_on(flows::compare(&args))?);
                continue;
            }
            With::Crowded => one_thread.block_on(growth::crowded(&args))?,
            With::Feed => feed::compare(&args, &runtime, &one_thread)?,
            With::Noisy => {
                summaries.extend(runtime.block_on(noisy::compare(&args))?);
                continue;
            }
            With::Overload => {
                summaries.extend(overload::compare(&args)?);
                continue;
            }
        });
    }
    summaries.extend((!rows.is_empty()).then(|| figures::table(&rows)));
    println!("\n{}", summaries.join("\n"));
    Ok(())
}
