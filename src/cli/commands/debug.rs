//! `andante debug`, for developers.

use std::{path::PathBuf, process::ExitCode};

use andante_cluster::env::Env;
use clap::Subcommand;

use crate::shared::output::Output;
use andante_server::node::{StoredShard, stored_digests};

/// Inspect the data of a stopped node.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  andante debug digest --data-dir copy-of-data")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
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
        let Command::Digest(args) = &self.command;
        args.json
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    let Command::Digest(Digest { data_dir, .. }) = args.command;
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
