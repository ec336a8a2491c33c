//! `andante feed read`: prints rows, and acknowledges those that are on disk or that the consumer has read.

use std::{convert::Infallible, mem::take, ops::Range, os::unix::fs::FileTypeExt as _, time::Duration};

use andante_api::v1::{CreateFeedReaderRequest, FeedCursor, FeedRowKind, ReadFeedRequest};
use andante_client::{CallError, Client, FeedStream};
use andante_ui_shared::{
    connect::Common,
    failure::{Failure, REFUSED},
    look::printable,
    output::Output,
};
use rustix::io::ioctl_fionread;
use serde::Serialize;
use tokio::{
    io::Interest,
    net::unix::pipe,
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{until_forced_to_end, values};

/// An acknowledgement costs a log entry in every shard with new rows, so the command does not send one per message.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_secs(1);
/// No event tells the writer of a pipe that the pipe is empty, so the command looks this often.
const PIPE_CHECK_EVERY: Duration = Duration::from_millis(1);
/// How long the command waits for a running write after a signal, so that its last line is complete.
pub(super) const WRITE_GRACE: Duration = Duration::from_secs(5);

pub(super) const HELP: &str = "\
Examples:
  andante feed read audit > rows.jsonl
  andante feed read audit --peek | head
  andante feed read kafka --follow | kcat -P -b kafka.example:9092 -t plays

Exit codes:
  0  The rows were printed, or the output was closed.
  2  An option is invalid.
  3  With --peek: there is no such reader.
  4  The reader belongs to `andante feed run`, or you gave --all-outcomes for a reader created without it.
  5  A shard is unavailable. The rows that were printed have been acknowledged, if that was possible.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The name of the reader (required). Give each consumer its own.
    #[arg(value_parser = values::name)]
    reader: String,
    /// Keep waiting for new rows, also while the cluster is unavailable.
    #[arg(long, short)]
    follow: bool,
    /// Only look at the rows of an existing reader. Nothing is acknowledged.
    #[arg(long)]
    peek: bool,
    /// Create the reader so that it also gets the outcomes that do not bill.
    #[arg(long, conflicts_with = "peek")]
    all_outcomes: bool,
    /// Leave the field `listener` empty. The reader keeps this setting until it is deleted.
    #[arg(long, conflicts_with = "peek")]
    omit_listeners: bool,
    #[command(flatten)]
    pub(super) common: Common,
}

pub(super) async fn run(
    Args { reader, follow, peek, all_outcomes, omit_listeners, common }: Args,
) -> anyhow::Result<()> {
    let client = common.client()?;
    let output = Output::new(common.json);
    output.make_private();
    if !peek {
        let mut request = CreateFeedReaderRequest { name: reader.clone(), all_outcomes, ..Default::default() };
        // The setting cannot be undone, so it is made only once the reader is known not to be an exporter's.
        create(&client, &request, output).await?;
        if omit_listeners {
            request.omits_listeners = true;
            client.create_feed_reader(&request).await?;
        }
    }
    let stream = client.read_feed(ReadFeedRequest { reader: reader.clone(), follow, ..ReadFeedRequest::default() });
    let written = watch::Sender::new(Vec::new());
    let stop = CancellationToken::new();
    let is_read = tokio::select! {
        biased;
        () = until_forced_to_end(&stop, WRITE_GRACE) => Ok(true),
        Err(refused) = acknowledge(&client, &reader, written.subscribe()), if !peek => return Err(refused.into()),
        is_read = print(stream, follow, &written, &stop, output) => is_read,
    };
    // A consumer that has closed the pipe has probably not handled the latest rows.
    if peek || written.borrow().is_empty() || matches!(is_read, Ok(false)) {
        return is_read.map(drop);
    }
    let cursors = written.borrow().clone();
    let acknowledged = client.acknowledge_feed(&reader, cursors).await;
    is_read?;
    Ok(acknowledged?)
}

async fn create(client: &Client, request: &CreateFeedReaderRequest, output: Output) -> anyhow::Result<()> {
    let name = &request.name;
    let response = client.create_feed_reader(request).await?;
    let reader = response.reader.unwrap_or_default();
    if response.created {
        output.note(created(name));
    } else if reader.exported {
        let why = format!(
            "the reader {name:?} belongs to `andante feed run`, whose files would lack the rows that you read. Pass \
             --peek to look at them, or choose another name"
        );
        return Err(Failure::new(REFUSED, why).into());
    } else if request.all_outcomes && !reader.all_outcomes {
        let why = format!("the reader {name:?} was created without --all-outcomes. To get them, use a new reader");
        return Err(Failure::new(REFUSED, why).into());
    }
    Ok(())
}

/// The note about a new reader.
pub(super) fn created(name: &str) -> String {
    format!("Created the reader {name:?}. The cluster keeps rows for it until you run `andante feed delete {name}`.")
}

/// The warning about a gap.
pub(super) fn gap(shard: u32, positions: &Range<u64>) -> String {
    let Range { start, end } = positions;
    format!("warning: shard {shard} has lost the rows between the positions {start} and {end}. A gap row replaces them")
}

/// Prints rows, and publishes the cursors after them. Returns `false` if the output has been closed.
async fn print(
    mut stream: FeedStream,
    follow: bool,
    written: &watch::Sender<Vec<FeedCursor>>,
    stop: &CancellationToken,
    output: Output,
) -> anyhow::Result<bool> {
    let mut was_working = true;
    while let Some(next) = stop.run_until_cancelled(stream.next()).await {
        let rows = match next {
            Ok(Some(message)) => message.rows,
            Ok(None) => break,
            Err(error) if follow && error.transient() => {
                if take(&mut was_working) {
                    output.note(format!("warning: {} (will be retried)", Failure::from(error)));
                }
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        was_working = true;
        andante_feed::check_kinds(&rows)?;
        for row in rows.iter().filter(|row| row.kind() == FeedRowKind::Gap) {
            output.note(gap(row.shard, &(row.position..row.until_position)));
        }
        if !print_lines(&rows).await? || !rows.is_empty() && !until_taken().await? {
            return Ok(false);
        }
        written.send_replace(stream.cursors());
    }
    Ok(true)
}

/// Prints and flushes a line of JSON for each value. Returns `false` if the output has been closed.
pub(super) async fn print_lines(values: &[impl Serialize]) -> anyhow::Result<bool> {
    if values.is_empty() {
        return Ok(true);
    }
    let lines = values.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?.join("\n");
    spawn_blocking(move || Output::line(&printable(&lines))).await?
}

/// Waits until the printed lines have left the kernel's buffers. Returns `false` if a consumer has ended without reading
/// them. A write to a pipe succeeds even if its reader is about to fail.
async fn until_taken() -> anyhow::Result<bool> {
    let output = Output::file()?;
    let kind = output.metadata()?.file_type();
    if kind.is_file() {
        spawn_blocking(move || output.sync_data()).await??;
    } else if kind.is_fifo() {
        // The checked constructor would make standard output non-blocking.
        let pipe = pipe::Sender::from_file_unchecked(output)?;
        let mut is_closed = false;
        while ioctl_fionread(&pipe)? > 0 {
            if is_closed {
                return Ok(false);
            }
            is_closed = timeout(PIPE_CHECK_EVERY, pipe.ready(Interest::ERROR)).await.is_ok();
        }
    }
    Ok(true)
}

/// Acknowledges what has been written, until the cluster refuses that.
async fn acknowledge(
    client: &Client,
    reader: &str,
    written: watch::Receiver<Vec<FeedCursor>>,
) -> Result<Infallible, CallError> {
    let mut acknowledged = Vec::new();
    loop {
        sleep(ACKNOWLEDGE_EVERY).await;
        let cursors = written.borrow().clone();
        let moved: Vec<_> = cursors.iter().filter(|cursor| !acknowledged.contains(*cursor)).cloned().collect();
        if !moved.is_empty() {
            match client.acknowledge_feed(reader, moved).await {
                Ok(()) => acknowledged = cursors,
                Err(error) if error.transient() => {}
                Err(error) => return Err(error),
            }
        }
    }
}
