//! `andante backup`.

use std::{collections::BTreeSet, fmt::Display, path::PathBuf, process::ExitCode};

use andante_backup::{self as backup, ReadShard};
use andante_cluster::env::Env;
use andante_ui_shared::{
    connect::Common,
    failure::{FAILED, Failure},
    look::{bar, counted},
    output::Output,
    typed,
};
use clap::Subcommand;
use serde::Serialize;

use super::{
    backup_schedule,
    backup_summary::{COUNTED, Source, Summary, VerifiedSummary, as_of, describe_archive},
    restore,
};

/// Back up a cluster, verify a backup, or restore a backup into a new cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Back up all campaigns and their ledgers to a directory.
    ///
    /// The cluster keeps serving during the backup. With --from-directory, the command reads the disk of a stopped node
    /// instead and needs no cluster.
    #[command(after_help = CREATE_HELP)]
    Create(Create),
    /// Check that a backup is complete and undamaged, and replay its archive.
    ///
    /// The command says up to which second a restore would bring the data back. It needs no cluster.
    #[command(after_help = VERIFY_HELP)]
    Verify(Verify),
    Restore(restore::Args),
    #[command(flatten)]
    Scheduled(backup_schedule::Command),
}

const CREATE_HELP: &str = "\
Examples:
  andante backup create /var/backups/andante
  andante backup create --from-directory /var/lib/andante /var/backups/andante

Exit codes:
  0  The backup is complete.
  1  The backup failed, or the stopped node had no replica of some shards.
  4  The directory is not empty, or the node in --from-directory is running.
  5  A shard did not answer.";

const VERIFY_HELP: &str = "\
Examples:
  andante backup verify /var/backups/andante
  andante backup verify s3://music/andante

Exit codes:
  0  The backup is complete.
  1  The backup is damaged or incomplete.
  3  The directory or the backup does not exist.";

#[derive(Debug, clap::Args)]
struct Create {
    /// The directory for the backup (required). It must be empty or must not exist yet.
    #[arg(value_parser = typed::directory())]
    dir: PathBuf,
    /// Read the data directory of this stopped node instead of a running cluster. The data directory is not changed.
    #[arg(long, value_name = "DATA_DIR")]
    from_directory: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
struct Verify {
    #[command(flatten)]
    source: Source,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        match &self.command {
            Command::Create(args) => args.common.json,
            Command::Verify(args) => args.json,
            Command::Restore(args) => args.json(),
            Command::Scheduled(command) => command.json(),
        }
    }
}

/// Summary of a backup from the disk of a stopped node.
#[derive(Debug, Serialize)]
struct OfflineSummary {
    #[serde(flatten)]
    backup: Summary,
    /// How much of each shard the node had.
    read: Vec<ReadShard>,
}

/// A running cluster sends its campaigns as several records each.
const RECORDS: &str = "{spinner} {pos} records {per_sec} {elapsed}";

pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let output = Output::new(args.json());
    match args.command {
        Command::Create(Create { dir, from_directory: Some(data_dir), common }) => {
            let bar = bar(common.json, None, COUNTED);
            let to = dir.clone();
            let shown = bar.clone();
            let create =
                move || backup::create_offline(&Env::production(), &data_dir, &to, |campaigns| shown.inc(campaigns));
            let created = tokio::task::spawn_blocking(create).await?;
            bar.finish_and_clear();
            let (manifest, read) = created.map_err(Failure::from)?;
            let shown = OfflineSummary { backup: Summary::from(&manifest), read };
            output.result(&shown, |shown| {
                let remarks = remarks(&shown.read).into_iter().map(|remark| format!("\n{remark}"));
                format!("{}{}", describe(dir.display(), &shown.backup), remarks.collect::<String>())
            })?;
            if shown.read.iter().any(|shard| shard.applied_index.is_none()) {
                return Ok(ExitCode::from(FAILED));
            }
        }
        Command::Create(Create { dir, from_directory: None, common }) => {
            let bar = bar(common.json, None, RECORDS);
            let client = common.client()?;
            let on_stall = |reason: &str| bar.suspend(|| output.note(format!("waiting   {reason}")));
            let created =
                backup::create_and_report_stalls(&client, &dir, None, &|records| bar.inc(records), &on_stall).await;
            bar.finish_and_clear();
            let manifest = created.map_err(Failure::from)?;
            output.result(&Summary::from(&manifest), |shown| describe(dir.display(), shown))?;
        }
        Command::Verify(args) => verify(args, output).await?,
        Command::Restore(args) => restore::run(args).await?,
        Command::Scheduled(command) => return backup_schedule::run(command).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn verify(Verify { source, json }: Verify, output: Output) -> anyhow::Result<()> {
    let located = source.locate("").await?;
    let bar = bar(json, None, COUNTED);
    let dir = located.dir.clone();
    let shown = bar.clone();
    let verified = tokio::task::spawn_blocking(move || backup::verify(&dir, |seen| shown.inc(seen))).await?;
    bar.finish_and_clear();
    let verified = verified.map_err(Failure::from)?;
    let verdict = match verified.is_too_new() {
        true => "The files are complete. This program is older than the cluster, so it cannot replay them.",
        false => "The backup is complete.",
    };
    output.result(&VerifiedSummary::from(&verified), |shown| {
        format!("{}\n{}\n{verdict}", describe(&located.shown, &shown.backup), describe_archive(&verified))
    })
}

fn describe(dir: impl Display, shown: &Summary) -> String {
    let Summary { cluster_id, incarnation, begun_ms, campaigns, final_ledgers, shards, bytes, digest } = shown;
    let as_of = as_of(*begun_ms);
    let campaigns = counted(*campaigns, "campaign");
    let shards = counted(*shards as u64, "shard");
    let ledgers =
        if *final_ledgers == 0 { String::new() } else { format!(" and {}", counted(*final_ledgers, "final ledger")) };
    format!(
        "backup    {dir}\n\
         cluster   {cluster_id}, incarnation {incarnation}\n\
         as of     {as_of}\n\
         holds     {campaigns}{ledgers} in {shards}, {bytes} bytes\n\
         digest    {digest}"
    )
}

/// What may be missing in a backup from the disk of a stopped node.
fn remarks(read: &[ReadShard]) -> Vec<String> {
    let mut remarks = Vec::new();
    for ReadShard { shard, applied_index, left_out, .. } in read {
        if applied_index.is_none() {
            remarks.push(format!("MISSING   shard {shard}: the node had no replica of it"));
        } else if *left_out > 0 {
            remarks.push(format!(
                "left out  shard {shard}: the last {left_out} of its log entries, because the node did not know \
                 whether they were committed"
            ));
        }
    }
    let more_on: BTreeSet<u64> = read.iter().flat_map(|shard| &shard.more_on).copied().collect();
    if !more_on.is_empty() {
        let nodes: Vec<String> = more_on.iter().map(u64::to_string).collect();
        remarks.push(format!(
            "warning   nodes {} may have accepted later writes, which this backup lacks",
            nodes.join(", ")
        ));
    }
    remarks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_says_what_may_be_missing_from_a_stopped_node() {
        let read = |shard, applied_index, left_out, more_on: &[u64]| ReadShard {
            shard,
            applied_index,
            left_out,
            more_on: more_on.iter().copied().collect(),
        };
        assert_eq!(remarks(&[read(0, Some(7), 0, &[])]), Vec::<String>::new());
        let some = [read(0, Some(7), 3, &[1, 2]), read(1, None, 0, &[]), read(2, Some(9), 0, &[2])];
        let text = remarks(&some).join("\n");
        for part in ["shard 0: the last 3 of its log", "shard 1: the node had no replica", "nodes 1, 2 may have"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
