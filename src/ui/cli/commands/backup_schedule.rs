//! The commands for scheduled backups: `andante backup run`, `list`, `fetch` and `unschedule`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use andante_backup::{self as backup, Manifest, Schedule, ScheduleEvent, Scheduler, StoredBackup, end_schedule};
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, STANDING_BY},
    look::{bar, counted, table},
    output::Output,
    time, typed,
};
use clap::Subcommand;
use serde::Serialize;

use super::{backup_summary::describe_archive, node::signal, target::TargetArgs};

/// The shortest interval between backups. A shorter one would gain nothing beside the archive.
const EVERY_MIN_MS: u64 = 60_000;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Make backups on a schedule, archive the logs in between, and remove old backups.
    ///
    /// The archive gets the cluster's writes every three seconds.
    /// Each new backup is verified before an old one is removed. You can run the command on several machines with the
    /// same target. The cluster then chooses one of them to make the backups, and the others stand by.
    #[command(after_help = RUN_HELP)]
    Run(Run),
    /// List the backups in a target, oldest first.
    #[command(after_help = LIST_HELP)]
    List(List),
    /// Download a backup and its archive from a bucket, and verify them.
    ///
    /// A restore does not need this command, because it downloads the backup itself.
    #[command(after_help = FETCH_HELP)]
    Fetch(Fetch),
    /// Tell the cluster to stop expecting backups in a target.
    ///
    /// This ends the alert about overdue backups for the target. Stop `andante backup run` first. Existing backups are
    /// not removed.
    #[command(after_help = UNSCHEDULE_HELP)]
    Unschedule(Unschedule),
}

const RUN_HELP: &str = "\
Examples:
  andante backup run /var/backups/andante --every 6h --keep 28
  andante backup run s3://music/andante --staging /var/lib/andante-backup --once

Exit codes:
  0  With --once: the backup was made.
  2  An option is invalid or missing.
  4  The storage service or the cluster refused a request, or the directory is in use.
  5  The storage service or the cluster is unavailable.
  7  With --once: no backup was made, because another scheduler is active for the target.";

const LIST_HELP: &str = "\
Examples:
  andante backup list /var/backups/andante
  andante backup list s3://music/andante --endpoint https://minio.example:9000";

const FETCH_HELP: &str = "\
Examples:
  andante backup fetch s3://music/andante /var/backups/andante
  andante backup fetch s3://music/andante ./backup --name 20270115T080000.123Z-5f3a90c1

Exit codes:
  0  The backup was downloaded and is complete.
  1  The backup is damaged.
  3  The target has no such backup.
  4  The directory is not empty, or the storage service refused a request.";

const UNSCHEDULE_HELP: &str = "\
Examples:
  andante backup unschedule s3://music/andante

Exit codes:
  0  The schedule was removed.
  3  The cluster has no schedule for this target.";

#[derive(Debug, clap::Args)]
pub(super) struct Run {
    #[command(flatten)]
    target_args: TargetArgs,
    /// The time between two backups, such as 30m or 6h. The minimum is 1m.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = every)]
    every: u64,
    /// How many of this cluster's newest backups to keep. The first backup of each day is also kept, for 31 days.
    #[arg(long, value_name = "COUNT", default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..))]
    keep: u32,
    /// Make one backup now and exit, without an archive. If a timer runs the command, set --every to the timer's interval, so that the
    /// cluster knows when a backup is overdue.
    #[arg(long)]
    once: bool,
    /// A local directory with enough space for one backup (required for a bucket). Each backup is written there
    /// before its upload. An interrupted upload resumes from there.
    #[arg(long, value_name = "DIR", value_parser = typed::directory())]
    staging: Option<PathBuf>,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub(super) struct List {
    #[command(flatten)]
    target_args: TargetArgs,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Fetch {
    #[command(flatten)]
    target_args: TargetArgs,
    /// The directory for the download (required). It must be empty or must not exist yet.
    #[arg(value_parser = typed::directory())]
    dir: PathBuf,
    /// The name of the backup, as `andante backup list` shows it. The default is the newest backup.
    #[arg(long)]
    name: Option<String>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Unschedule {
    #[command(flatten)]
    target_args: TargetArgs,
    #[command(flatten)]
    common: Common,
}

fn every(typed: &str) -> Result<u64, String> {
    match time::duration(typed)? {
        ..EVERY_MIN_MS => Err("the time between backups must be at least 1m".to_owned()),
        ms => Ok(ms),
    }
}

impl Command {
    pub(crate) fn json(&self) -> bool {
        match self {
            Self::Run(args) => args.common.json,
            Self::List(args) => args.json,
            Self::Fetch(args) => args.json,
            Self::Unschedule(args) => args.common.json,
        }
    }
}

/// A backup that was made.
#[derive(Debug, Serialize)]
struct Made<'a> {
    name: &'a str,
    begun_ms: u64,
    campaigns: u64,
    bytes: u64,
    digest: &'a str,
}

impl<'a> Made<'a> {
    fn new(stored: &'a StoredBackup, manifest: &'a Manifest) -> Self {
        let campaigns = manifest.campaigns;
        let bytes = manifest.bytes();
        Self { name: &stored.name, begun_ms: stored.begun_ms, campaigns, bytes, digest: &manifest.digest }
    }
}

pub(crate) async fn run(command: Command) -> anyhow::Result<ExitCode> {
    let output = Output::new(command.json());
    match command {
        Command::Run(args) => return make(args, output).await,
        Command::List(List { target_args, .. }) => {
            let stored = backup::list(&target_args.target()?).await.map_err(Failure::from)?;
            output.result(&stored, |stored| describe(stored))?;
        }
        Command::Fetch(Fetch { target_args, dir, name, .. }) => {
            let fetched = backup::fetch(&target_args.target()?, name.as_deref(), &dir).await.map_err(Failure::from)?;
            output.result(&fetched.manifest, |manifest| {
                let dir = dir.display();
                let begun = time::show(manifest.begun_ms);
                let campaigns = counted(manifest.campaigns, "campaign");
                format!("fetched   {campaigns}, backed up at {begun}\n{}\nverified  {dir}", describe_archive(&fetched))
            })?;
        }
        Command::Unschedule(Unschedule { target_args, common }) => {
            let target = target_args.target()?;
            end_schedule(&common.client()?, &target).await.map_err(Failure::from)?;
            output.note(format!("The cluster no longer expects backups in {target}."));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn make(args: Run, output: Output) -> anyhow::Result<ExitCode> {
    let Run { target_args, every, keep, once, staging, common } = args;
    let schedule = Schedule { every: Duration::from_millis(every), keep: keep as usize };
    let scheduler =
        Scheduler::new(common.client()?, target_args.target()?, staging, schedule).map_err(Failure::from)?;
    let bar = bar(common.json, None, "{spinner} {pos} records {msg} {elapsed}");
    // A service keeps running even if its output is closed, so write errors are ignored.
    let notify = |event: ScheduleEvent<'_>| match event {
        ScheduleEvent::Read(records) => bar.inc(records),
        ScheduleEvent::Stored(_) => bar.set_message("stored"),
        ScheduleEvent::Stalled(reason) => bar.suspend(|| output.note(format!("waiting   {reason}"))),
        ScheduleEvent::Made(stored, manifest) => bar.suspend(|| {
            let _unread = output.next(&Made::new(stored, manifest), |made| {
                format!(
                    "made      {}: {}, {} bytes, verified",
                    made.name,
                    counted(made.campaigns, "campaign"),
                    made.bytes
                )
            });
        }),
        ScheduleEvent::Missed(why) => bar.suspend(|| output.note(format!("missed    {why}, so a new backup is made"))),
        ScheduleEvent::CaughtUp => bar.suspend(|| output.note("archive   continues")),
        ScheduleEvent::Removed(name) => bar.suspend(|| output.note(format!("removed   {name}"))),
        ScheduleEvent::Failed(error) => bar.suspend(|| output.note(format!("failed    {error} (will be retried)"))),
        ScheduleEvent::StandingBy(other) => {
            bar.suspend(|| output.note(format!("standby   the scheduler {other} makes the backups")))
        }
    };
    if once {
        let made = scheduler.once(&notify).await;
        bar.finish_and_clear();
        let standing_by =
            || Failure::new(STANDING_BY, "no backup was made, because another scheduler is active for this target");
        made.map_err(Failure::from)?.ok_or_else(standing_by)?;
        return Ok(ExitCode::SUCCESS);
    }
    tokio::select! {
        failed = scheduler.run(&notify) => match failed.map_err(Failure::from)? {},
        _ = signal() => scheduler.leave().await,
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(stored: &[StoredBackup]) -> String {
    let mut table = table(["backup", "started", "cluster", ""]);
    for StoredBackup { name, begun_ms, cluster, complete } in stored {
        let remark = if *complete { "" } else { "incomplete" };
        table.add_row([name.as_str(), &time::show(*begun_ms), cluster, remark]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use andante_backup::TargetError;
    use andante_file_store::StoreError;
    use andante_ui_shared::failure::NOT_FOUND;
    use andante_ui_shared::failure::REFUSED;
    use andante_ui_shared::failure::UNAVAILABLE;
    use andante_ui_shared::failure::USAGE;
    use clap::Parser as _;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Cli {
        #[command(subcommand)]
        command: Command,
    }

    fn parse(args: &[&str]) -> Result<Command, String> {
        let cli = Cli::try_parse_from(["backup"].iter().chain(args));
        cli.map(|cli| cli.command).map_err(|error| error.to_string())
    }

    #[test]
    fn the_interval_is_a_duration_of_at_least_a_minute() {
        let Ok(Command::Run(run)) = parse(&["run", "/backups", "--every", "1d 12h", "--keep", "7"]) else {
            panic!("it is right");
        };
        assert_eq!((run.every, run.keep, run.once), (36 * 3_600_000, 7, false));
        for (args, why) in [
            (["--every", "59s"], "at least 1m"),
            (["--every", "often"], "not a duration"),
            (["--keep", "0"], "0 is not in 1.."),
        ] {
            let error = parse(&[&["run", "/backups"][..], &args].concat()).expect_err("is wrong");
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn the_exit_code_says_whose_fault_it_is() {
        let what = "listing s3://music".to_owned();
        let why = "no".to_owned();
        let table = [
            (StoreError::Invalid("x".into()).into(), USAGE),
            (StoreError::Refused { what: what.clone(), why: why.clone() }.into(), REFUSED),
            (StoreError::Unavailable { what, why }.into(), UNAVAILABLE),
            (TargetError::NoSuchBackup("/backups".into()), NOT_FOUND),
            (TargetError::Busy("/backups".into()), REFUSED),
        ];
        for (error, exit) in table {
            assert_eq!(Failure::from(error).exit, exit);
        }
    }
}
