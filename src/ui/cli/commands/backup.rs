//! `andante backup`.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
};

use andante_backup::{self as backup, Manifest, ReadShard, Restored};
use andante_cluster::env::Env;
use andante_ui_shared::{
    connect::Common,
    failure::{FAILED, Failure},
    look::{bar, counted},
    output::Output,
    time, typed,
};
use clap::Subcommand;
use serde::Serialize;

use super::backup_schedule;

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
    /// Check that a backup is complete and undamaged.
    ///
    /// The command reads every file of the backup. It needs no cluster.
    #[command(after_help = VERIFY_HELP)]
    Verify(Verify),
    /// Restore a backup into a running cluster that has no campaigns.
    ///
    /// The cluster may have any number of nodes and shards. Stop the old cluster first, or both will spend the same
    /// budgets. If the command is interrupted, it is safe to repeat it.
    ///
    /// The backup lacks what happened after it, so the cluster starts paused. On a terminal, the command resumes it if
    /// you confirm that the old cluster did nothing later. Otherwise run `andante cluster resume` when you are ready.
    #[command(after_help = RESTORE_HELP)]
    Restore(Restore),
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

Exit codes:
  0  The backup is complete.
  1  The backup is damaged or incomplete.
  3  The directory does not exist.";

const RESTORE_HELP: &str = "\
Examples:
  andante backup restore /var/backups/andante --dry-run
  andante backup restore /var/backups/andante --paused

Exit codes:
  0     The backup was restored and verified.
  1     The backup is damaged or incomplete.
  3     The directory does not exist.
  4     The cluster cannot accept this backup.
  5, 6  The restore was interrupted. Repeat the command.";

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
    /// The directory that contains the backup (required).
    #[arg(value_parser = typed::directory())]
    dir: PathBuf,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Restore {
    /// The directory that contains the backup (required).
    #[arg(value_parser = typed::directory())]
    dir: PathBuf,
    /// Verify the backup and check that the cluster can accept it, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Leave the cluster paused without asking.
    #[arg(long)]
    paused: bool,
    #[command(flatten)]
    common: Common,
}

impl Args {
    pub(crate) fn json(&self) -> bool {
        match &self.command {
            Command::Create(args) => args.common.json,
            Command::Verify(args) => args.json,
            Command::Restore(args) => args.common.json,
            Command::Scheduled(command) => command.json(),
        }
    }
}

/// Summary of a backup.
#[derive(Debug, Serialize)]
struct Summary {
    cluster_id: String,
    incarnation: u64,
    begun_ms: u64,
    campaigns: u64,
    final_ledgers: u64,
    shards: usize,
    bytes: u64,
    digest: String,
}

/// Summary of a backup from the disk of a stopped node.
#[derive(Debug, Serialize)]
struct OfflineSummary {
    #[serde(flatten)]
    backup: Summary,
    /// How much of each shard the node had.
    read: Vec<ReadShard>,
}

impl From<&Manifest> for Summary {
    fn from(manifest: &Manifest) -> Self {
        Summary {
            cluster_id: manifest.cluster_id.clone(),
            incarnation: manifest.incarnation,
            begun_ms: manifest.begun_ms,
            campaigns: manifest.campaigns,
            final_ledgers: manifest.final_ledgers(),
            shards: manifest.shards.len(),
            bytes: manifest.bytes(),
            digest: manifest.digest.clone(),
        }
    }
}

/// Result of a restore, or of a dry run.
#[derive(Debug, Serialize)]
struct RestoreSummary {
    backup: Summary,
    /// Incarnation of the restored cluster.
    incarnation: u64,
    shards: u32,
    dry_run: bool,
    repeated: bool,
    /// The time since the last moment that the backup has, by this machine's clock.
    age_ms: u64,
}

/// What to do about the pause of a restored or recovered cluster.
pub(super) const PAUSED: &str =
    "The cluster is paused. Repeat the lost changes, and then run `andante cluster resume`.";

/// The progress display has no bar, because the number of campaigns is not known in advance.
const COUNTED: &str = "{spinner} {pos} campaigns {per_sec} {elapsed}";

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
                format!("{}{}", describe(&dir, &shown.backup), remarks.collect::<String>())
            })?;
            if shown.read.iter().any(|shard| shard.applied_index.is_none()) {
                return Ok(ExitCode::from(FAILED));
            }
        }
        Command::Create(Create { dir, from_directory: None, common }) => {
            let bar = bar(common.json, None, COUNTED);
            let client = common.client()?;
            let on_stall = |reason: &str| bar.suspend(|| output.note(format!("waiting   {reason}")));
            let created =
                backup::create_and_report_stalls(&client, &dir, &|campaigns| bar.inc(campaigns), &on_stall).await;
            bar.finish_and_clear();
            let manifest = created.map_err(Failure::from)?;
            output.result(&Summary::from(&manifest), |shown| describe(&dir, shown))?;
        }
        Command::Verify(Verify { dir, json }) => {
            let bar = bar(json, None, COUNTED);
            let read = dir.clone();
            let shown = bar.clone();
            let verified = tokio::task::spawn_blocking(move || backup::verify(&read, |seen| shown.inc(seen))).await?;
            bar.finish_and_clear();
            let manifest = verified.map_err(Failure::from)?;
            output.result(&Summary::from(&manifest), |shown| {
                format!("{}\nThe backup is complete.", describe(&dir, shown))
            })?;
        }
        Command::Restore(args) => restore(args, output).await?,
        Command::Scheduled(command) => return backup_schedule::run(command).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn restore(Restore { dir, dry_run, paused, common }: Restore, output: Output) -> anyhow::Result<()> {
    let bar = bar(common.json, None, COUNTED);
    let client = common.client()?;
    let shown = bar.clone();
    let restored = backup::restore(&client, &dir, dry_run, move |campaigns| shown.inc(campaigns)).await;
    bar.finish_and_clear();
    let Restored { manifest, incarnation, shards, repeated } = restored.map_err(Failure::from)?;
    let age_ms = time::now_ms().saturating_sub(manifest.begun_ms);
    let summary = RestoreSummary { backup: Summary::from(&manifest), incarnation, shards, dry_run, repeated, age_ms };
    output.result(&summary, describe_restore)?;
    if dry_run || repeated || paused {
        return Ok(());
    }
    let question = "If the old cluster billed and changed nothing after that time, the campaigns can run now. Did it stop by then?";
    if output.confirm(question.to_owned()).await? == Some(true) {
        resume(&common).await?;
    }
    Ok(())
}

/// Runs `andante cluster resume`.
pub(super) async fn resume(common: &Common) -> anyhow::Result<()> {
    let was_paused = common.client()?.resume_cluster().await?.was_paused;
    let text = match was_paused {
        true => "The cluster is resumed. Campaigns that were paused one by one stay paused.",
        false => "The cluster was not paused.",
    };
    Output::new(common.json).result(&serde_json::json!({ "was_paused": was_paused }), |_| text.to_owned())?;
    Ok(())
}

/// The last moment that a backup has.
fn as_of(begun_ms: u64) -> String {
    if begun_ms == 0 { "an unknown time".to_owned() } else { time::show(begun_ms) }
}

fn describe(dir: &Path, shown: &Summary) -> String {
    let Summary { cluster_id, incarnation, begun_ms, campaigns, final_ledgers, shards, bytes, digest } = shown;
    let dir = dir.display();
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

fn describe_restore(shown: &RestoreSummary) -> String {
    let RestoreSummary { backup: Summary { campaigns, digest, .. }, incarnation, shards, dry_run, repeated, .. } =
        shown;
    let campaigns = counted(*campaigns, "campaign");
    let shards = counted(u64::from(*shards), "shard");
    let mut as_of = as_of(shown.backup.begun_ms);
    if shown.backup.begun_ms > 0 {
        as_of += &format!(", {} ago", time::length(shown.age_ms / 1_000 * 1_000));
    }
    match (dry_run, repeated) {
        (_, true) => format!("This backup of {campaigns} has already been restored. Nothing was changed."),
        (true, _) => format!("{campaigns} can be restored into {shards}, as of {as_of}. Nothing was changed."),
        (false, _) => format!(
            "restored  {campaigns} into {shards}\n\
             as of     {as_of}\n\
             digest    {digest}, verified\n\
             cluster   incarnation {incarnation}\n\
             This cluster cannot bill plays of tracks that the old cluster promoted.\n{PAUSED}"
        ),
    }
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
