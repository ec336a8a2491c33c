//! `andante feed run`: runs the exporter.

use std::time::Duration;

use andante_feed::{ExportError, ExportEvent, ExportOptions, Exporter};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{read, until_forced_to_end, values};
use crate::{
    commands::backup_schedule::TargetArgs,
    shared::{
        connect::Common,
        failure::{FAILED, Failure, REFUSED, UNAVAILABLE},
        look::counted,
        output::Output,
        time,
    },
};

/// The time for the last files after a signal. Kubernetes kills a process after 30 seconds by default.
const GRACE: Duration = Duration::from_secs(25);

pub(super) const HELP: &str = "\
Examples:
  andante feed run /var/lib/andante-feed --once
  andante feed run s3://music/andante-feed --decisions 1%
  andante feed run gs://music/andante-feed --reader warehouse --every 15m --all-outcomes

Exit codes:
  0  All rows that were waiting have been written.
  2  An option is invalid or missing.
  3  The reader was deleted while the command ran.
  4  The target belongs to another reader, or the storage service or the cluster refused a request.
  5  The storage service or the cluster is unavailable. The next run writes the remaining rows.";

#[derive(Debug, clap::Args)]
#[command(mut_arg("target", |target| {
    target
        .help("Where the files are written: a directory, s3://BUCKET/PREFIX or gs://BUCKET/PREFIX (required)")
        .value_parser(values::target)
}))]
pub(super) struct Args {
    #[command(flatten)]
    target_args: TargetArgs,
    /// The name of the reader. Each target needs its own.
    #[arg(long, value_name = "NAME", default_value = "parquet", value_parser = values::name)]
    reader: String,
    /// How often files are written, from 1s to 1d. They are written earlier if many rows are waiting.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = every)]
    every: Duration,
    /// Write the rows that exist now, and exit.
    #[arg(long)]
    once: bool,
    /// Create the reader so that it also gets the outcomes that do not bill.
    #[arg(long)]
    all_outcomes: bool,
    /// Leave the column `listener` empty in all tables. The reader keeps this setting until it is deleted.
    #[arg(long)]
    omit_listeners: bool,
    /// Also write the decision log for this share of listeners, such as 1%.
    #[arg(long, value_name = "SHARE", value_parser = values::share, conflicts_with = "once")]
    decisions: Option<f64>,
    /// Continue an existing reader in a target that has none of its files. The target will lack the rows that the
    /// reader has already acknowledged.
    #[arg(long)]
    adopt: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

fn every(typed: &str) -> Result<Duration, String> {
    match time::duration(typed)? {
        ms @ 1_000..=86_400_000 => Ok(Duration::from_millis(ms)),
        _ => Err("the time between files must be from 1s to 1d".to_owned()),
    }
}

impl From<ExportError> for Failure {
    fn from(error: ExportError) -> Self {
        let exit = match error {
            ExportError::Cluster(error) => return error.into(),
            ExportError::Target(error) => return error.into(),
            ExportError::Mismatch(_) => REFUSED,
            ExportError::Incomplete(_) => UNAVAILABLE,
            ExportError::Encoding(_) => FAILED,
        };
        Failure::new(exit, error.to_string())
    }
}

pub(super) async fn run(args: Args) -> anyhow::Result<()> {
    let Args { target_args, reader, every, once, all_outcomes, omit_listeners, decisions, adopt, common } = args;
    if target_args.is_directory_with_bucket_options() {
        let text = "--endpoint, --region, --addressing and --credentials are for a bucket, but the target is a directory. \
                    A bucket begins with s3:// or gs://";
        return Err(Failure::usage(text).into());
    }
    let (target, client, output) = (target_args.target()?, common.client()?, Output::new(common.json));
    let place = target.to_string();
    let options = ExportOptions {
        reader,
        all_outcomes,
        omits_listeners: omit_listeners,
        adopt,
        every,
        decision_share: decisions,
    };
    let notify = Box::new(move |event: ExportEvent<'_>| report(&event, output));
    let exporter = Exporter::open(client, target, options, notify).await.map_err(Failure::from)?;
    if once {
        exporter.once().await.map_err(Failure::from)?;
    } else {
        let stop = CancellationToken::new();
        let export = async {
            output.note(format!("Exporting to {place} every {}.", time::length(every.as_millis() as u64)));
            exporter.run(&stop).await.map_err(Failure::from)
        };
        let unfinished = "stopped before the last files were written. The next run writes the feed's remaining rows";
        tokio::select! {
            biased;
            () = until_forced_to_end(&stop, GRACE) => Err(Failure::new(UNAVAILABLE, unfinished)),
            exported = export => exported,
        }?;
    }
    output.note(format!("The export in {place} is up to date."));
    Ok(())
}

/// Prints an event. New files go to standard output, and other events go to standard error. With `--json`, all events
/// go to standard output.
fn report(event: &ExportEvent<'_>, output: Output) {
    let (value, text) = describe(event);
    if output.is_json() || matches!(event, ExportEvent::Wrote { .. }) {
        // A service keeps running even if its output is closed.
        let _unread = output.next(&value, |_| text);
    } else {
        output.note(text);
    }
}

fn describe(event: &ExportEvent<'_>) -> (Value, String) {
    match event {
        ExportEvent::Created(name) => (json!({"event": "created", "reader": name}), read::created(name)),
        ExportEvent::Wrote { path, rows, bytes } => (
            json!({"event": "wrote", "path": path, "rows": rows, "bytes": bytes}),
            format!("wrote {path}: {}, {}", counted(*rows as u64, "row"), values::size(*bytes as u64)),
        ),
        ExportEvent::Gap { shard, positions } => (
            json!({"event": "gap", "shard": shard, "position": positions.start, "until_position": positions.end}),
            read::gap(*shard, positions),
        ),
        ExportEvent::Recording => (json!({"event": "recording"}), "The nodes are recording decisions.".to_owned()),
        ExportEvent::Dropped(records) => (
            json!({"event": "dropped", "records": records}),
            format!(
                "warning: dropped {} of the decision log. If the target is working, give --decisions a smaller share",
                counted(*records, "record")
            ),
        ),
        ExportEvent::Unreachable(node_id) => (
            json!({"event": "unreachable", "node_id": node_id}),
            format!("warning: node {node_id} does not answer, so some of its decisions may be missing"),
        ),
        ExportEvent::Failed(error) => {
            let why = match error {
                ExportError::Cluster(error) => Failure::from(error.clone()).to_string(),
                error => error.to_string(),
            };
            (json!({"event": "failed", "message": why}), format!("warning: {why} (will be retried)"))
        }
    }
}
