//! `andante debug`, for bug reports and for developers.

mod bundle;
mod redact;

use std::{path::PathBuf, process::ExitCode};

use andante_cluster::env::Env;
use andante_server::node::{StoredShard, stored_digests};
use andante_ui_shared::output::Output;
use clap::Subcommand;

/// Collect what a bug report needs, or inspect the data of a stopped node.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante debug bundle
  andante debug digest --data-dir copy-of-data")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Collect what a bug report needs into one JSON file, without secrets.
    ///
    /// The file has the cluster's status, settings, operations and last hour, and each node's configuration, metrics
    /// and latest log lines. It lists the parts that could not be read. The command succeeds if any node answers, so
    /// give it the addresses of all nodes.
    #[command(after_help = "Examples:
  andante debug bundle
  andante debug bundle --out report.json")]
    Bundle(bundle::Args),
    /// Check that the stored state of each shard matches a replay of its log.
    ///
    /// The exit code is 1 if they differ. The command may change files, so run it on a copy of the data directory.
    #[command(after_help = "Examples:
  andante debug digest --data-dir copy-of-data")]
    Digest(Digest),
}

#[derive(Debug, clap::Args)]
struct Digest {
    /// The stopped node's data directory.
    #[arg(long, value_name = "DIR", default_value = "./andante-data")]
    data_dir: PathBuf,
    /// Print JSON for scripts instead of text.
    #[arg(long)]
    json: bool,
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        match &self.command {
            Command::Bundle(args) => args.common.json,
            Command::Digest(args) => args.json,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Bundle(args) => bundle::run(args).await,
        Command::Digest(args) => digest(args).await,
    }
}

async fn digest(Digest { data_dir, json }: Digest) -> anyhow::Result<ExitCode> {
    let output = Output::new(json);
    let shards = stored_digests(Env::production(), &data_dir).await?;
    output.result(&shards, |shards| shards.iter().map(describe).collect::<Vec<_>>().join("\n"))?;
    Ok(if shards.iter().all(same) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn same(shard: &StoredShard) -> bool {
    shard.replayed.digest == shard.recovered.digest
}

fn describe(shard: &StoredShard) -> String {
    let index = |applied: Option<u64>| applied.map_or("none".to_owned(), |index| index.to_string());
    let StoredShard { shard: number, replayed, recovered } = shard;
    format!(
        "shard {number:<4} the replayed log has digest {} at entry {}; the stored state has digest {} at entry {}{}",
        replayed.digest,
        index(replayed.applied),
        recovered.digest,
        index(recovered.applied),
        if same(shard) { "" } else { "  DIFFERENT" }
    )
}
