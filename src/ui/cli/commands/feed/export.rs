//! `andante feed run`: runs the exporter.

use std::time::Duration;

use andante_feed::{ExportEvent, ExportOptions, Exporter};
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, ROWS_LOST, UNAVAILABLE},
    output::Output,
    time,
};
use tokio_util::sync::CancellationToken;

use super::{
    events::report,
    files::{Place, incomplete},
    until_forced_to_end, values,
};

/// The time for the last files after a signal. Kubernetes kills a process after 30 seconds by default.
const GRACE: Duration = Duration::from_secs(25);

pub(super) const HELP: &str = "\
Examples:
  andante feed run /var/lib/andante-feed --once
  andante feed run s3://music/andante-feed --decisions 1% --compact
  andante feed run gs://music/andante-feed --reader warehouse --every 15m --all-outcomes

Exit codes:
  0  All rows that were waiting have been written.
  2  An option is invalid or missing.
  3  The reader was deleted while the command ran.
  4  The target is gone, replaced or another reader's, or the storage service or the cluster refused a request.
  5  The storage service or the cluster is unavailable. The next run writes the remaining rows.
  9  With --once: the waiting rows were written, but the export has a gap that `andante feed gaps` has not accepted.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    place: Place,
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
    /// Compact each finished day, as `andante feed compact` does, before its marker is written.
    #[arg(long)]
    compact: bool,
    /// Continue an existing reader in an empty target or in an older copy of its target. The target will lack rows that
    /// the reader has already acknowledged. Pass this option only once.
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

pub(super) async fn run(args: Args) -> anyhow::Result<()> {
    let Args { place, reader, every, once, all_outcomes, omit_listeners, decisions, compact, adopt, common } = args;
    let target = place.target()?;
    let client = common.client()?;
    let output = Output::new(common.json);
    let place = target.to_string();
    let options = ExportOptions {
        reader,
        all_outcomes,
        omits_listeners: omit_listeners,
        adopt,
        every,
        decision_share: decisions,
        compact,
    };
    let notify = Box::new(move |event: ExportEvent<'_>| report(&event, output));
    let exporter = Exporter::open(client, target, options, notify).await.map_err(Failure::from)?;
    let gaps = if once {
        exporter.once().await.map_err(Failure::from)?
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
        }?
    };
    match (gaps.is_empty(), once) {
        (true, _) => output.note(format!("The export in {place} is up to date.")),
        (false, true) => return Err(Failure::new(ROWS_LOST, incomplete(&place, &gaps)).into()),
        // A service manager would take another exit code for a failure of the stop.
        (false, false) => output.note(format!("warning: {}", incomplete(&place, &gaps))),
    }
    Ok(())
}
