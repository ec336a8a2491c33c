//! `andante feed`: reads and exports the feed and the decision log, and manages the feed's readers.

mod decisions;
mod events;
mod export;
mod files;
mod id;
mod listener;
mod read;
mod readers;
mod values;

use std::{process::ExitCode, time::Duration};

use andante_ui_shared::connect::Common;
use clap::Subcommand;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::node::signal;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write the feed as Parquet files to a directory or a bucket.
    ///
    /// Each row is written exactly once, even if the command is killed or runs on several machines with the same
    /// target. A target belongs to one reader, which the command creates. After SIGTERM or Ctrl-C it writes the rows
    /// that are waiting and then exits. A second signal stops it at once.
    #[command(after_help = export::HELP)]
    Run(export::Args),
    /// Replace the small files of an export's finished days with a few large ones.
    ///
    /// The command needs no cluster. It is safe to kill it, and to run it beside exporters and other compactions. It
    /// needs the right to delete files in the target.
    #[command(after_help = files::COMPACT_HELP)]
    Compact(files::Compact),
    /// Show the rows that an export has lost, or accept the loss.
    ///
    /// While a gap is not accepted, the exporter keeps writing rows, but marks no further time as complete. The command
    /// needs no cluster.
    #[command(after_help = files::GAPS_HELP)]
    Gaps(files::Gaps),
    /// Print a reader's new rows as JSON lines.
    ///
    /// The command creates the reader if it does not exist. It acknowledges rows once it has written them to standard
    /// output, and they cannot be read again after that. If it is killed or its output is closed, the next run may
    /// repeat some rows. The fields `shard` and `position` identify a row.
    #[command(after_help = read::HELP)]
    Read(read::Args),
    /// Print the decisions and their placements for a sample of listeners as JSON lines.
    ///
    /// The nodes record them only while the command runs. The field `type` is `decision`, or `claim` for a placement.
    /// It is `dropped` if records were lost because the output was too slow, and `unreachable` if a node has stopped answering.
    #[command(after_help = decisions::HELP)]
    Decisions(decisions::Args),
    /// Print the placement ids of tokens, as the feed and the decision log have them.
    ///
    /// The command needs no cluster, and does not check whether a token is valid.
    #[command(after_help = id::HELP)]
    Id(id::Args),
    /// Look up the hashes under which listeners appear in the feed and the decision log.
    ///
    /// Use it to answer a request for access or erasure. It needs the role `privacy`. Every id has a hash, so a mistyped
    /// id simply matches no rows. A listener can have several hashes after a restore.
    #[command(after_help = listener::HELP)]
    Listener(listener::Args),
    /// Show the readers, their lag and the size of the backlog.
    #[command(after_help = readers::STATUS_HELP)]
    Status(Common),
    /// Delete a reader, together with the rows that it has not acknowledged.
    #[command(after_help = readers::DELETE_HELP)]
    Delete(readers::Delete),
    /// Set how large each shard's backlog may grow in memory before its oldest rows move to the disk.
    ///
    /// Every replica keeps its shard's backlog in memory. The limit is 64 MiB until it is set.
    #[command(after_help = readers::LIMIT_HELP)]
    Limit(readers::Limit),
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        match &self.command {
            Command::Run(args) => args.common.json,
            Command::Compact(args) => args.json,
            Command::Gaps(args) => args.json,
            Command::Read(args) => args.common.json,
            Command::Decisions(args) => args.common.json,
            Command::Id(args) => args.json,
            Command::Listener(args) => args.common.json,
            Command::Status(common) => common.json,
            Command::Delete(args) => args.common.json,
            Command::Limit(args) => args.common.json,
        }
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    match args.command {
        Command::Run(args) => export::run(args).await,
        Command::Compact(args) => files::compact(args).await,
        Command::Gaps(args) => return files::gaps(args).await.map(ExitCode::from),
        Command::Read(args) => read::run(args).await,
        Command::Decisions(args) => decisions::run(args).await,
        Command::Id(args) => id::run(args),
        Command::Listener(args) => listener::run(args).await,
        Command::Status(common) => readers::status(&common).await,
        Command::Delete(args) => readers::delete(args).await,
        Command::Limit(args) => readers::limit(args).await,
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Cancels `stop` at SIGTERM or Ctrl-C. Returns after the grace period that follows, or at a second signal. Poll it
/// before the work that it guards, because that installs the signal handlers.
pub(super) async fn until_forced_to_end(stop: &CancellationToken, grace: Duration) {
    signal().await;
    stop.cancel();
    tokio::select! {
        _ = signal() => {}
        () = sleep(grace) => {}
    }
}
