//! `andante feed compact` and `andante feed gaps`, which work on the files of an export and need no cluster.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use andante_feed::{ExportEvent, Gap, date_of};
use andante_file_store::Target;
use andante_ui_shared::{
    failure::{Failure, NOT_FOUND, ROWS_LOST},
    look::{counted, table},
    output::Output,
    time,
};
use jiff::civil::Date;
use serde_json::{Value, json};

use super::{events, values};
use crate::commands::target::TargetArgs;

pub(super) const COMPACT_HELP: &str = "\
Examples:
  andante feed compact /var/lib/andante-feed
  andante feed compact s3://music/andante-feed --before 2027-03-01

Exit codes:
  0  The days are compacted.
  1  A file is damaged, or the directory cannot be written. No row is lost.
  4  The target holds no export, or the storage service refused a request.
  5  The storage service is unavailable. Run the command again.";

pub(super) const GAPS_HELP: &str = "\
Examples:
  andante feed gaps s3://music/andante-feed
  andante feed gaps s3://music/andante-feed --accept 3:1200-1875,4:980-1410

Exit codes:
  0  The export has no gaps, or all are accepted.
  3  The export has no gap of that name. Nothing was accepted.
  4  The target holds no export, or the storage service refused a request.
  9  A gap is not accepted yet.";

/// The options that select the target of an export.
#[derive(Debug, clap::Args)]
#[command(mut_arg("target", |target| {
    target
        .help("Where the exported files are: a directory, s3://BUCKET/PREFIX or gs://BUCKET/PREFIX (required)")
        .value_parser(values::target)
}))]
pub(super) struct Place {
    #[command(flatten)]
    target_args: TargetArgs,
}

impl Place {
    pub(super) fn target(self) -> Result<Target, Failure> {
        if self.target_args.is_directory_with_bucket_options() {
            return Err(Failure::usage(
                "--endpoint, --region, --addressing and --credentials are for a bucket, but the target is a directory. \
                 A bucket begins with s3:// or gs://",
            ));
        }
        self.target_args.target()
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct Compact {
    #[command(flatten)]
    place: Place,
    /// Compact only the days before this one, such as 2027-03-01. The default is today in UTC.
    #[arg(long, value_name = "DATE", value_parser = date)]
    before: Option<Date>,
    /// Print a line of JSON for each merged file.
    #[arg(long)]
    pub(super) json: bool,
}

fn date(typed: &str) -> Result<Date, &'static str> {
    Date::strptime("%Y-%m-%d", typed).map_err(|_| "give a date such as 2027-03-01")
}

#[derive(Debug, clap::Args)]
pub(super) struct Gaps {
    #[command(flatten)]
    place: Place,
    /// Accept the loss of these gaps, separated by commas. The exporter then moves its markers again.
    #[arg(long, value_name = "GAPS", value_delimiter = ',')]
    accept: Vec<String>,
    /// Print the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
}

pub(super) async fn compact(Compact { place, before, json }: Compact) -> anyhow::Result<()> {
    let target = place.target()?;
    let output = Output::new(json);
    let merged = AtomicUsize::new(0);
    let before = before.unwrap_or_else(|| date_of(time::now_ms()));
    let notify = |event: ExportEvent<'_>| {
        if let ExportEvent::Merged { files, .. } = event {
            merged.fetch_add(files, Relaxed);
        }
        events::report(&event, output);
    };
    andante_feed::compact(&target, before, &notify).await.map_err(Failure::from)?;
    let files = counted(merged.into_inner() as u64, "file");
    output.note(format!("Merged {files}. The days before {before} in {target} are compacted."));
    Ok(())
}

pub(super) async fn gaps(Gaps { place, accept, json }: Gaps) -> anyhow::Result<u8> {
    let target = place.target()?;
    let output = Output::new(json);
    let mut gaps = andante_feed::gaps(&target).await.map_err(Failure::from)?;
    if let Some(unknown) = accept.iter().find(|name| gaps.iter().all(|gap| gap.to_string() != **name)) {
        let why = format!("{target} has no gap {unknown:?}. Run the command without --accept to see its gaps");
        return Err(Failure::new(NOT_FOUND, why).into());
    }
    for gap in gaps.iter_mut().filter(|gap| accept.contains(&gap.to_string())) {
        gap.accept(&target).await.map_err(Failure::from)?;
    }
    output.result(&json!({"gaps": Value::from_iter(gaps.iter().map(events::gap_value))}), |_| listed(&gaps))?;
    gaps.retain(|gap| !gap.is_accepted);
    if gaps.is_empty() {
        return Ok(0);
    }
    output.note(format!("To accept the loss, run: {}", accept_command(&target.to_string(), &gaps)));
    Ok(ROWS_LOST)
}

fn listed(gaps: &[Gap]) -> String {
    if gaps.is_empty() {
        return "The export has no gaps.".to_owned();
    }
    let mut table = table(["gap", "date", "lost", "accepted"]);
    for gap in gaps {
        let accepted = if gap.is_accepted { "yes" } else { "no" };
        table.add_row([gap.to_string(), gap.date.to_string(), loss(gap), accepted.to_owned()]);
    }
    table.to_string()
}

fn loss(gap: &Gap) -> String {
    match gap.is_recovery() {
        true => "the last writes before a forced recovery".to_owned(),
        false => format!("up to {}", counted(gap.positions.end - gap.positions.start, "row")),
    }
}

fn accept_command(place: &str, gaps: &[Gap]) -> String {
    format!("andante feed gaps {place} --accept {}", Vec::from_iter(gaps.iter().map(Gap::to_string)).join(","))
}

/// Says what an export has lost, and how to accept that.
pub(super) fn incomplete(place: &str, gaps: &[Gap]) -> String {
    let losses: String = gaps.iter().map(|gap| format!("\n  shard {}: {}", gap.shard, loss(gap))).collect();
    format!(
        "the export in {place} has all rows that the cluster still had, but these are lost:{losses}\nIts markers do not \
         move until you accept the loss with: {}",
        accept_command(place, gaps)
    )
}
