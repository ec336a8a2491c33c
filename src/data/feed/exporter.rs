//! Decides when batches are exported, and repeats the ones that fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use andante_api::v1::{FeedReader, GetFeedStatusResponse};
use andante_client::Client;
use andante_env::{Backoff, Clock as _, SystemClock};
use andante_file_store::Target;
use andante_macros::boxed;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use jiff::civil::Date;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

use crate::{
    ExportError, Gap,
    batch::ROWS_MAX,
    completeness::Completeness,
    files::add,
    pairing::{self, Paired, pair},
    shard::Progress,
};

/// How many shards are exported at the same time. Each has one batch in memory.
const SHARDS_AT_ONCE: usize = 4;
/// How long the exporter waits before it retries a step.
pub(crate) const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// A single export, or the last one after a stop, gives up after this many failures in a row.
pub(crate) const FAILURES_MAX: u32 = 4;
/// How often the exporter checks whether so many rows are waiting that it should not wait for its interval.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// A generous estimate of a row's size in the backlog.
const BACKLOG_ROW_BYTES: u64 = 256;

/// What to export.
#[derive(Debug, Clone, Default)]
pub struct ExportOptions {
    /// The name of the reader. It is created if it does not exist.
    pub reader: String,
    /// Whether a new reader also gets the outcomes that do not bill.
    pub all_outcomes: bool,
    /// Whether the reader omits listeners from now on.
    pub omits_listeners: bool,
    /// Whether an existing reader may continue in a target that lacks rows which it has acknowledged.
    pub adopt: bool,
    /// The longest time for which rows wait. A shorter one makes more and smaller files.
    pub every: Duration,
    /// The share of listeners whose decisions are written too.
    pub decision_share: Option<f64>,
    /// Whether each finished day is compacted before it is marked as complete.
    pub compact: bool,
}

/// What an exporter reports while it works.
#[derive(Debug)]
pub enum ExportEvent<'a> {
    /// The reader of this name was created.
    Created(&'a str),
    /// A file is durable.
    Wrote {
        /// Its path in the target.
        path: &'a str,
        /// The number of its rows.
        rows: usize,
        /// Its size.
        bytes: usize,
    },
    /// The cluster has dropped rows before they were exported. A gap row replaces them.
    Gap {
        /// The shard.
        shard: u32,
        /// The positions that were lost.
        positions: Range<u64>,
    },
    /// The markers stay where they are until somebody accepts these gaps.
    HeldByGaps(&'a [Gap]),
    /// The marker of this day was written.
    Completed(Date),
    /// A merged file is durable. The files that it replaces are removed next.
    Merged {
        /// Its path in the target.
        path: &'a str,
        /// The number of files that it replaces.
        files: usize,
        /// The number of its rows.
        rows: usize,
        /// Its size.
        bytes: usize,
    },
    /// A step has failed and is left out, because the export can continue without it.
    Skipped(&'a ExportError),
    /// The nodes have begun to record decisions, for the first time or after an interruption.
    Recording,
    /// This many records of the decision log were dropped, because the exporter or its target was too slow, or
    /// because the exporter has failed.
    Dropped(u64),
    /// The node with this id has stopped answering, so some of its decisions may be missing.
    Unreachable(u64),
    /// A step has failed and will be repeated.
    Failed(&'a ExportError),
}

/// Writes the rows of one reader to one target. Any number of processes may do that at the same time.
pub struct Exporter {
    pub(crate) client: Client,
    pub(crate) reader: FeedReader,
    pub(crate) options: ExportOptions,
    pub(crate) notify: Box<dyn Fn(ExportEvent<'_>) + Send + Sync>,
    pub(crate) target: Target,
    /// How far the export is complete, as of the latest marker.
    pub(crate) completeness: watch::Sender<Completeness>,
    /// The records of the decision log that are neither stored nor reported as dropped.
    pub(crate) unwritten_records: AtomicU64,
    currency: String,
}

/// How far each shard has been exported.
#[derive(Default)]
struct Shards {
    /// The shards that may have further rows.
    behind: BTreeSet<u32>,
    /// For each shard, a time before the latest read that has reached its end.
    caught_up_ms: BTreeMap<u32, u64>,
}

impl Exporter {
    /// Checks that the target is empty or has the reader's rows, and creates the reader if it does not exist.
    ///
    /// # Errors
    /// See [`ExportError`].
    #[boxed]
    pub async fn open(
        client: Client,
        target: Target,
        options: ExportOptions,
        notify: Box<dyn Fn(ExportEvent<'_>) + Send + Sync>,
    ) -> Result<Self, ExportError> {
        let Paired { reader, is_new, currency, is_whole } = pair(&client, &target, &options).await?;
        if is_new {
            notify(ExportEvent::Created(&reader.name));
        }
        let (completeness, unwritten_records) = Default::default();
        let exporter = Self { client, reader, options, notify, target, completeness, unwritten_records, currency };
        exporter.begin_markers(is_whole).await?;
        exporter.align(&exporter.reader.cursors, exporter.options.adopt).await?;
        Ok(exporter)
    }

    /// Exports the rows that exist now, and writes the markers. Returns the gaps that nobody has accepted.
    ///
    /// # Errors
    /// A step has been refused, or has failed several times in a row.
    #[boxed]
    pub async fn once(&self) -> Result<Vec<Gap>, ExportError> {
        self.catch_up().await?;
        let completeness = self.completeness.borrow().clone();
        self.close_days(&completeness).await??;
        Ok(completeness.open_gaps())
    }

    async fn catch_up(&self) -> Result<(), ExportError> {
        let mut shards = Shards { behind: self.shards().collect(), ..Shards::default() };
        let mut failures = 0;
        loop {
            match self.export_each(&mut shards).await {
                Ok(()) if shards.behind.is_empty() => return Ok(()),
                Ok(()) => failures = 0,
                Err(error) if error.is_retried() && failures + 1 < FAILURES_MAX => {
                    (self.notify)(ExportEvent::Failed(&error));
                    sleep(RETRY.after(failures)).await;
                    failures += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Exports until `stop` is cancelled, and then exports what is left. Returns the gaps that nobody has accepted.
    ///
    /// # Errors
    /// The cluster has refused a step, or the last rows could not be exported.
    #[boxed]
    pub async fn run(&self, stop: &CancellationToken) -> Result<Vec<Gap>, ExportError> {
        let feed = async {
            // A compaction can take long, so it must not hold up the batches.
            let follow = async { tokio::try_join!(self.follow(), self.keep_closing_days()) };
            stop.run_until_cancelled(follow).await.transpose()?;
            Ok::<_, ExportError>(self.catch_up().await)
        };
        // A failure of the last batches must not keep the last decisions from being written.
        let ended = tokio::try_join!(feed, self.export_decisions(stop));
        self.report_dropped(self.unwritten_records.load(Relaxed));
        ended?.0.map(|()| self.completeness.borrow().open_gaps())
    }

    /// Exports at every interval. It returns only after an error that a retry cannot fix.
    async fn follow(&self) -> Result<(), ExportError> {
        let mut shards = Shards::default();
        let mut retry = RETRY;
        let mut due = Instant::now();
        loop {
            if shards.behind.is_empty() {
                let _is_on_time = timeout_at(due, self.until_backlog_is_large()).await.is_err();
            }
            // A shard that keeps failing or is far behind must not hold up the others.
            if shards.behind.is_empty() || Instant::now() >= due {
                shards.behind.extend(self.shards());
                due = Instant::now() + self.options.every;
            }
            match self.export_each(&mut shards).await {
                Ok(()) => retry.reset(),
                Err(error) if error.is_retried() => {
                    (self.notify)(ExportEvent::Failed(&error));
                    retry.sleep().await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn until_backlog_is_large(&self) {
        loop {
            sleep(CHECK_EVERY).await;
            // An error is ignored here, because the next export reports it if it persists.
            if self.client.feed_status().await.is_ok_and(|status| is_large(&status, &self.reader.name)) {
                return;
            }
        }
    }

    /// Exports one batch of each shard that is behind, and then moves the marker. A permanent error is returned at once.
    /// A temporary one is returned after the other shards have been tried.
    async fn export_each(&self, Shards { behind, caught_up_ms }: &mut Shards) -> Result<(), ExportError> {
        let begun_ms = self.now_ms().await?;
        let export = |shard| async move { (shard, self.export_batch(shard).await) };
        let mut exports = stream::iter(behind.clone()).map(export).buffer_unordered(SHARDS_AT_ONCE);
        let mut result = Ok(());
        while let Some((shard, exported)) = exports.next().await {
            match exported {
                Ok(Progress::CaughtUp) => {
                    behind.remove(&shard);
                    caught_up_ms.insert(shard, begun_ms);
                }
                Ok(Progress::Behind) => {}
                Err(error) if error.is_retried() => result = Err(error),
                Err(error) => return Err(error),
            }
        }
        result?;
        match self.shards().map(|shard| caught_up_ms.get(&shard)).min().flatten() {
            Some(exported_ms) => self.mark(*exported_ms).await,
            None => Ok(()),
        }
    }

    /// The earlier of the cluster's time and this machine's, so that one fast clock cannot complete a day.
    pub(crate) async fn now_ms(&self) -> Result<u64, ExportError> {
        Ok(self.client.server_info().await?.now_ms.min(SystemClock::default().now_ms()))
    }

    /// Checks that the target is still the reader's.
    pub(crate) async fn check_target(&self) -> Result<(), ExportError> {
        pairing::check(&self.target, &self.reader.id).await
    }

    fn shards(&self) -> impl Iterator<Item = u32> {
        self.reader.cursors.iter().map(|cursor| cursor.shard)
    }

    /// The entries for the footer of every file.
    pub(crate) fn metadata(&self) -> Vec<(&'static str, String)> {
        vec![("reader_id", self.reader.id.clone()), ("currency", self.currency.clone())]
    }

    /// Stores a file of a table unless it exists, and returns whether it is new. The file at `anchor` must exist.
    pub(crate) async fn store(&self, path: &str, rows: usize, file: Bytes, anchor: &str) -> Result<bool, ExportError> {
        let bytes = file.len();
        let is_new = add(&self.target, path, file, &[anchor]).await?;
        if is_new {
            (self.notify)(ExportEvent::Wrote { path, rows, bytes });
        }
        Ok(is_new)
    }
}

/// Whether a reader's rows would fill a file for each shard, or may soon be dropped.
fn is_large(status: &GetFeedStatusResponse, name: &str) -> bool {
    let Some(reader) = status.readers.iter().find(|reader| reader.name == name) else { return true };
    let fills_files = reader.lag_rows >= (ROWS_MAX * reader.cursors.len()) as u64;
    // The backlog can also be full of rows that only another reader still needs.
    let own_bytes = status.backlog_bytes.min(reader.lag_rows.saturating_mul(BACKLOG_ROW_BYTES));
    fills_files || own_bytes >= status.limit_bytes / 4
}

#[cfg(test)]
mod tests {
    use andante_api::v1::FeedCursor;

    use super::*;

    #[test]
    fn a_large_backlog_is_exported_early_unless_it_is_another_readers() {
        let cases =
            [(1_000, 1, false), (1_000, 64, false), (90_000, 15, false), (90_000, 16, true), (200_000, 4, true)];
        for (lag_rows, backlog_mib, expected) in cases {
            let cursors = vec![FeedCursor::default(); 4];
            let status = GetFeedStatusResponse {
                readers: vec![FeedReader { name: "parquet".into(), lag_rows, cursors, ..FeedReader::default() }],
                backlog_bytes: backlog_mib << 20,
                limit_bytes: 64 << 20,
                ..GetFeedStatusResponse::default()
            };
            assert_eq!(is_large(&status, "parquet"), expected, "{lag_rows} rows in {backlog_mib} MiB");
        }
    }
}
