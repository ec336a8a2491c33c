//! `andante backup restore` and `andante cluster resume`.

use andante_backup::{self as backup, Restored};
use andante_ui_shared::{
    connect::Common,
    failure::Failure,
    look::{bar, counted},
    output::Output,
    time,
};
use serde::Serialize;

use super::backup_summary::{COUNTED, Source, VerifiedSummary, as_of, describe_archive};

/// What to do about the pause of a restored or recovered cluster.
pub(super) const PAUSED: &str =
    "The cluster is paused. Repeat the lost changes, and then run `andante cluster resume`.";
/// How the plays come back that a restored or recovered cluster lacks.
pub(super) const REPORT_AGAIN: &str =
    "Report your play log again within a day. `andante ingest` does that by itself, and no play bills twice.";
/// How many of the owners that stay paused are named. `--json` lists all of them.
const OWNERS_SHOWN_MAX: usize = 20;

const HELP: &str = "\
Examples:
  andante backup restore /var/backups/andante
  andante backup restore s3://music/andante --dry-run

Exit codes:
  0     The backup was restored and verified.
  1     The backup is damaged or incomplete.
  3     The directory or the backup does not exist.
  4     The cluster cannot accept this backup.
  5, 6  The restore was interrupted. Repeat the command.";

/// Restore the newest backup and its archive into a new, running cluster.
///
/// The cluster may have any number of nodes and shards. Stop the old cluster first, or both will spend the same budgets.
/// If the command is interrupted, it is safe to repeat it. It needs room for the backup under TMPDIR, and for a bucket also
/// room for the download.
///
/// The cluster starts paused, and the command prints the last second that it has brought back. On a terminal, it resumes the
/// cluster if you confirm that second as the time of the loss. Otherwise run `andante cluster resume` when you are ready.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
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
    pub(super) fn json(&self) -> bool {
        self.common.json
    }
}

/// Result of a restore, or of a dry run.
#[derive(Debug, Serialize)]
struct Summary {
    backup: VerifiedSummary,
    /// Incarnation of the restored cluster.
    incarnation: u64,
    shards: u32,
    dry_run: bool,
    repeated: bool,
    /// The cluster has every write that was acknowledged before this time.
    complete_ms: u64,
    /// The time since then, by this machine's clock.
    age_ms: u64,
}

pub(super) async fn run(Args { source, dry_run, paused, common }: Args) -> anyhow::Result<()> {
    let output = Output::new(common.json);
    let client = common.client()?;
    let located = source.locate(&client.describe_cluster().await?.cluster_id).await?;
    let bar = bar(common.json, None, COUNTED);
    let shown = bar.clone();
    let restored = backup::restore(&client, &located.dir, dry_run, move |campaigns| shown.inc(campaigns)).await;
    bar.finish_and_clear();
    let restored = restored.map_err(Failure::from)?;
    let Restored { incarnation, shards, repeated, .. } = restored;
    let complete_ms = restored.backup.complete_ms;
    let age_ms = time::now_ms().saturating_sub(complete_ms);
    let backup = (&restored.backup).into();
    let summary = Summary { backup, incarnation, shards, dry_run, repeated, complete_ms, age_ms };
    output.result(&summary, |summary| describe(&located.shown, &restored, summary))?;
    if dry_run || repeated {
        return Ok(());
    }
    if !paused && complete_ms > 0 && is_confirmed(complete_ms, output).await? {
        return resume(&common).await;
    }
    if !common.json {
        output.result(&(), |()| PAUSED.to_owned())?;
    }
    Ok(())
}

/// Only the time itself confirms it, so that no habitual "yes" spends money twice.
async fn is_confirmed(complete_ms: u64, output: Output) -> anyhow::Result<bool> {
    let second = time::show(complete_ms);
    let question = format!(
        "If the old cluster was lost within seconds of {second}, enter that time, and campaigns run at once. Otherwise \
         press Enter. [TIME/N]"
    );
    let answer = output.ask(question).await?.unwrap_or_default();
    let is_confirmed = names_second(&answer, complete_ms);
    if !is_confirmed && !answer.is_empty() {
        output.note(format!("The answer is not the time {second}, so nothing is confirmed."));
    }
    Ok(is_confirmed)
}

/// Whether a text is a time in the same second. A time like `now` never is.
pub(super) fn names_second(text: &str, at_ms: u64) -> bool {
    time::parse_at(text, 0).is_ok_and(|named_ms| named_ms / 1_000 == at_ms / 1_000)
}

fn describe(source: &str, restored: &Restored, summary: &Summary) -> String {
    let Restored { backup, incarnation, shards, repeated } = restored;
    let campaigns = counted(backup.campaigns, "campaign");
    if *repeated {
        return format!("This backup of {campaigns} has already been restored. Nothing was changed.");
    }
    let shards = counted(u64::from(*shards), "shard");
    let mut as_of = as_of(backup.complete_ms);
    if backup.complete_ms > 0 {
        as_of += &format!(", {} ago", time::length(summary.age_ms / 1_000 * 1_000));
    }
    let found = format!("backup    {source}\n{}", describe_archive(backup));
    if summary.dry_run {
        return format!("{found}\n{campaigns} can be restored into {shards}, as of {as_of}. Nothing was changed.");
    }
    let plays = match backup.manifest.cluster_records {
        Some(_) => REPORT_AGAIN,
        None => {
            "The backup is from before version 0.9.0, so this cluster cannot bill plays of the old cluster's slates."
        }
    };
    format!(
        "{found}\n\
         restored  {campaigns} into {shards}, verified\n\
         as of     {as_of}\n\
         cluster   incarnation {incarnation}\n\
         {plays}"
    )
}

/// Runs `andante cluster resume`.
pub(super) async fn resume(common: &Common) -> anyhow::Result<()> {
    let response = common.client()?.resume_cluster().await?;
    let owners = &response.uncovered_owners;
    let mut text = match response.was_paused {
        true => "The cluster is resumed. Campaigns that were paused one by one stay paused.".to_owned(),
        false => "The cluster was not paused.".to_owned(),
    };
    if !owners.is_empty() {
        let mut names: Vec<String> = owners.iter().take(OWNERS_SHOWN_MAX).map(|owner| format!("{owner:?}")).collect();
        if owners.len() > OWNERS_SHOWN_MAX {
            names.push(format!("{} more", owners.len() - OWNERS_SHOWN_MAX));
        }
        text += &format!(
            "\nThese owners stay paused, because they have booked more than their credit: {}.\n\
             Record their missing payments, raise their limits or lower their budgets. Then run `andante cluster resume` again.",
            names.join(", ")
        );
    }
    let shown = serde_json::json!({ "was_paused": response.was_paused, "uncovered_owners": owners });
    Output::new(common.json).result(&shown, |_| text)
}
