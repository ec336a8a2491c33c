//! Joins the reader, the sender and the committer.

use std::{
    collections::VecDeque,
    fs::File,
    mem::take,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use andante_api::EVENTS_MAX;
use andante_client::Client;
use andante_file_store::{StoreError, Target, normalize};
use andante_formats::text::Input;
use andante_macros::boxed;
use futures::{StreamExt as _, stream::FuturesOrdered};
use tokio::{
    runtime::Handle,
    sync::mpsc::{self, Receiver},
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    IngestError, Mapping, Monitor, ScanOptions,
    batch::{Batch, Batcher},
    commit::{Files, commit},
    entry::Entry,
    listing::Shelf,
    read::{self, Position, Sink, Unfinished},
    scan::{AskEpoch, Scanner},
    send::{Order, Sender},
    state::{self, Epoch, State},
};

/// The batches that are being sent, and those that may wait before and after that.
const BATCHES_AT_ONCE: usize = 8;
const BATCHES_WAITING: usize = 4;
/// A live log yields small batches, and a node holds each one for a while. More of those may be under way.
const SMALL_BATCHES_AT_ONCE: usize = 64;
const SMALL_BATCH_ROWS: usize = 16;
/// After a stop, a reader that passes no batch on for this long is waiting for input, and is left behind.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// How often a second process tries to lock the state.
const LOCK_EVERY: Duration = Duration::from_secs(1);

/// Where a log comes from.
pub enum Source {
    /// A stream that can be read only once, with its name for messages.
    Pipe(String, Input<'static>),
    /// One file, which is complete.
    File(PathBuf),
    /// All files below a directory or in a bucket.
    Files(Target, ScanOptions),
}

/// What to do with a log.
pub struct IngestOptions {
    /// How its rows become reports.
    pub mapping: Mapping,
    /// The folder for the progress. Without one, every run begins at the start of the log.
    pub state: Option<PathBuf>,
    /// The file to which the rejects are appended.
    pub rejects: PathBuf,
    /// How long an outage may last. `None` waits for ever.
    pub outage_timeout: Option<Duration>,
}

/// Reads a log until its end, or until `stop` is cancelled. It then still finishes the rows that it has read.
///
/// # Errors
/// See [`IngestError`].
#[boxed]
pub async fn ingest(
    client: Client,
    source: Source,
    options: IngestOptions,
    monitor: Monitor,
    stop: CancellationToken,
) -> Result<(), IngestError> {
    let IngestOptions { mapping, state, rejects, outage_timeout } = options;
    let may_stand_by = matches!(&source, Source::Files(_, scan) if scan.every.is_some());
    let _lock = match &state {
        Some(folder) => match stop.run_until_cancelled(lock(folder, may_stand_by, &monitor)).await {
            Some(lock) => Some(lock?),
            None => return Ok(()),
        },
        None => None,
    };
    let files = Arc::new(Files { rejects, state });
    files.check()?;
    let reason = mapping.reason.clone().unwrap_or_default();
    let ask_epoch = files.state.is_some().then(|| epoch_of(client.clone()));
    let sender = Arc::new(Sender { client, monitor: monitor.clone(), outage_timeout, reason });
    let (queue, unsent) = mpsc::channel(BATCHES_WAITING);
    let batcher = Batcher::new(queue, monitor.clone(), Arc::new(mapping));
    // The reader also stops if this future fails or is dropped.
    let reading = stop.child_token();
    let _stops_reader = reading.clone().drop_guard();
    let reader = spawn_blocking(reader(source, batcher, &files, ask_epoch, outage_timeout, reading)?);
    let (finished, uncommitted) = mpsc::channel(BATCHES_WAITING * BATCHES_AT_ONCE);
    let committer = AbortOnDropHandle::new(tokio::spawn(commit(uncommitted, files, monitor, outage_timeout)));
    let sent = send_all(unsent, &sender, finished, &stop).await;
    committer.await.expect("the committer does not panic")?;
    sent?;
    stop.run_until_cancelled(reader).await.map_or(Ok(()), |read| read.expect("the reader does not panic"))
}

async fn lock(folder: &Path, may_stand_by: bool, monitor: &Monitor) -> Result<File, IngestError> {
    let in_use = format!("another process is using the state in {}", folder.display());
    let mut has_told = false;
    loop {
        match state::lock(folder)? {
            Some(lock) => return Ok(lock),
            None if !may_stand_by => return Err(IngestError::State(in_use)),
            None if !has_told => monitor.tell("standing_by", false, format!("Standing by, because {in_use}.")),
            None => {}
        }
        has_told = true;
        sleep(LOCK_EVERY).await;
    }
}

fn epoch_of(client: Client) -> AskEpoch {
    Box::new(move || {
        let client = client.clone();
        Box::pin(async move {
            let info = client.server_info().await?;
            Ok(Epoch { cluster_id: info.cluster_id, incarnation: info.incarnation, recovery: info.recovery })
        })
    })
}

type Reader = Box<dyn FnOnce() -> Result<(), IngestError> + Send>;

fn reader(
    source: Source,
    batcher: Batcher,
    files: &Files,
    ask_epoch: Option<AskEpoch>,
    outage_timeout: Option<Duration>,
    stop: CancellationToken,
) -> Result<Reader, IngestError> {
    let absolute = |path: &Path| normalize(path).map_err(|source| StoreError::Io { path: path.to_owned(), source });
    let (target, only, options) = match source {
        Source::Pipe(name, input) => return Ok(Box::new(move || Pipe { batcher, stop }.read(&name, input))),
        Source::File(path) => (Target::Directory(absolute(&path)?), Some(path), ScanOptions::default()),
        Source::Files(target, options) => (target, None, options),
    };
    let state = files.state.as_deref().map(|folder| State::load(folder, target.to_string(), batcher.mapping.digest));
    let state = state.transpose()?.unwrap_or_default();
    let own = files.state.iter().chain([&files.rejects]).map(|path| absolute(path)).collect::<Result<Vec<_>, _>>()?;
    if matches!(&target, Target::Directory(root) if own.contains(root)) && only.is_none() {
        return Err(IngestError::State("--state must not be the directory of the log itself".to_owned()));
    }
    let shelf = Shelf { target, only, patterns: options.patterns.clone(), own, runtime: Handle::current() };
    let (paused, refused, foreign) = Default::default();
    let scanner = Scanner { shelf, state, options, outage_timeout, stop, batcher, paused, refused, foreign, ask_epoch };
    Ok(Box::new(move || scanner.run()))
}

/// Passes the batches on in their order, each with the results of its rows. The reports are patient while the sender keeps up
/// with a log that goes on.
async fn send_all(
    mut unsent: Receiver<Batch>,
    sender: &Arc<Sender>,
    finished: mpsc::Sender<Batch>,
    stop: &CancellationToken,
) -> Result<(), IngestError> {
    let mut order = Order::default();
    let mut sending = FuturesOrdered::new();
    let mut is_reading = true;
    let mut hurry = CancellationToken::new();
    // The places that the batches in `sending` take, of `SMALL_BATCHES_AT_ONCE`.
    let mut places = VecDeque::new();
    while is_reading || !sending.is_empty() {
        let has_room = places.iter().sum::<usize>() < SMALL_BATCHES_AT_ONCE;
        if !(is_reading && has_room) {
            take(&mut hurry).cancel();
        }
        tokio::select! {
            batch = next_batch(&mut unsent, stop), if is_reading && has_room => match batch {
                Some(batch) => {
                    let is_small = batch.size() + batch.rejects.len() <= SMALL_BATCH_ROWS;
                    places.push_back(if is_small { 1 } else { SMALL_BATCHES_AT_ONCE / BATCHES_AT_ONCE });
                    let own = hurry.child_token();
                    // A full batch fills its log entries by itself, and shows that the reader is behind the log.
                    if batch.size() >= EVENTS_MAX || (!unsent.is_empty() && !is_small) {
                        own.cancel();
                    }
                    sending.push_back(AbortOnDropHandle::new(tokio::spawn(sender.send(batch, &mut order, own))));
                }
                None => is_reading = false,
            },
            Some(sent) = sending.next() => {
                places.pop_front();
                let _has_failed = finished.send(sent.expect("a sender does not panic")?).await.is_err();
            }
            // The committer has failed, and reports its own error.
            () = finished.closed() => break,
        }
    }
    Ok(())
}

async fn next_batch(unsent: &mut Receiver<Batch>, stop: &CancellationToken) -> Option<Batch> {
    match stop.run_until_cancelled(unsent.recv()).await {
        Some(batch) => batch,
        None => timeout(SILENCE_MAX, unsent.recv()).await.ok()?,
    }
}

struct Pipe {
    batcher: Batcher,
    stop: CancellationToken,
}

impl Pipe {
    fn read(mut self, name: &str, input: Input<'_>) -> Result<(), IngestError> {
        self.batcher.begin(name, 0);
        let mapping = Arc::clone(&self.batcher.mapping);
        match read::stream(input, &mapping, &mut self) {
            Ok(()) => self.batcher.conclude(),
            Err(Unfinished::Stopped) => Ok(()),
            Err(Unfinished::Cut(why) | Unfinished::Unreadable(why)) => {
                Err(IngestError::Unreadable(format!("{name}: {why}")))
            }
        }
    }
}

impl Sink for Pipe {
    fn row(&mut self, line: u64, entry: Entry) {
        self.batcher.add(line, entry);
    }

    /// The next line may be a long time coming, so the rows at hand are sent now.
    fn pause(&mut self, _: Position, _: Option<&str>) -> bool {
        self.batcher.flush();
        !self.stop.is_cancelled()
    }
}
