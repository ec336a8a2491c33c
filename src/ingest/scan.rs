//! Finds the files that have new rows and reads them, in the order in which they were written.

#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    io::{self, Read as _},
    sync::Arc,
    time::Duration,
};

use andante_env::{Clock as _, SystemClock};
use andante_store::StoreError;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    IngestError,
    batch::Batcher,
    entry::Entry,
    listing::{Shelf, Version},
    monitor::Outage,
    read::{self, Position, Sink, Unfinished, content::Content},
    state::{Progress, State},
};

/// One pass reads at most this many files, so that their list stays small.
const PASS_FILES_MAX: usize = 20_000;
/// A fingerprint covers this many bytes at each end of a file.
const FINGERPRINT_BYTES: u64 = 4 << 10;
/// Work that brings no rows, such as a listing, takes at most one part in this many of the time.
const IDLE_SHARE: u32 = 10;
/// A rejected file that keeps changing is read at most this often.
const REJECTED_PAUSE: Duration = Duration::from_secs(60);
/// The progress within a file is recorded at most this often.
const RECORD_EVERY: Duration = Duration::from_millis(100);

/// How a directory or a bucket is read.
#[derive(Debug, Clone, Default)]
pub struct ScanOptions {
    /// The time between two listings. `None` reads the files that exist and then ends.
    pub every: Option<Duration>,
    /// A file in a directory counts as complete once it has not changed for this long.
    pub complete_after: Duration,
    /// Patterns for the names of the files, in which `*` stands for any text. Without any, all files are read.
    pub patterns: Vec<String>,
}

pub(crate) struct Scanner {
    pub(crate) shelf: Shelf,
    pub(crate) state: State,
    pub(crate) options: ScanOptions,
    pub(crate) patience: Option<Duration>,
    pub(crate) stop: CancellationToken,
    pub(crate) batcher: Batcher,
    /// The files that are not read for now, with the end of their pause. `None` lasts for the whole run.
    pub(crate) paused: HashMap<String, Option<Instant>>,
}

/// A file that may have new rows.
struct Due {
    name: String,
    version: Version,
    /// What was read of it before, under this name or another.
    earlier: Option<Progress>,
}

impl Due {
    fn unread_bytes(&self) -> u64 {
        let read = self.earlier.as_ref().filter(|earlier| earlier.version.id == self.version.id);
        let read = read.map_or(0, |read| if read.is_done { read.version.size } else { read.position.offset });
        self.version.size.saturating_sub(read)
    }
}

#[derive(Default)]
struct Pass {
    listed_files: u64,
    /// Whether files were left for the next pass.
    has_more: bool,
    listing_took: Duration,
    /// The first failure of the source.
    failure: Option<StoreError>,
}

impl Scanner {
    /// Reads until it is stopped, or until it has read everything once.
    pub(crate) fn run(mut self) -> Result<(), IngestError> {
        self.batcher.has_matched = self.state.has_reports();
        self.batcher.record(self.state.snapshot());
        let (monitor, runtime) = (self.batcher.monitor.clone(), self.shelf.runtime.clone());
        let (mut outage, mut is_first) = (None, true);
        while self.is_running() {
            let pass = self.pass();
            if is_first && pass.listed_files == 0 && pass.failure.is_none() {
                monitor.tell(
                    "no_files",
                    self.options.every.is_none(),
                    format!("{} has no files to read", self.shelf.target),
                );
            }
            // A mistake in the source's name should show at once. Later, somebody can mount a disk or renew a key.
            let is_hopeless = self.options.every.is_none() || (is_first && pass.listed_files == 0);
            is_first = false;
            match pass.failure {
                Some(error) if is_hopeless && !matches!(error, StoreError::Unavailable { .. }) => {
                    return Err(error.into());
                }
                Some(error) => {
                    let outage = outage.get_or_insert_with(|| Outage::new(&monitor, self.patience));
                    runtime.block_on(self.stop.run_until_cancelled(outage.wait(error.to_string()))).transpose()?;
                    continue;
                }
                None => outage = None,
            }
            match self.options.every {
                _ if pass.has_more => {}
                Some(every) => {
                    let pause = async { sleep(every.max(pass.listing_took * IDLE_SHARE)).await };
                    runtime.block_on(self.stop.run_until_cancelled(pause));
                }
                None => return self.batcher.conclude(),
            }
        }
        Ok(())
    }

    fn is_running(&self) -> bool {
        self.batcher.is_open() && !self.stop.is_cancelled()
    }

    fn pass(&mut self) -> Pass {
        let mut pass = Pass::default();
        let (due, mut unread_ms) = self.list(&mut pass);
        for file in due {
            if !self.is_running() {
                return pass;
            }
            let (arrived_ms, bytes) = (file.version.arrived_ms, file.unread_bytes());
            let is_done = self.read(file).unwrap_or_else(|error| {
                pass.failure.get_or_insert(error);
                false
            });
            unread_ms = if is_done { unread_ms } else { unread_ms.min(arrived_ms) };
            let mut seen = self.batcher.monitor.seen.lock();
            seen.backlog_bytes = seen.backlog_bytes.saturating_sub(bytes);
        }
        self.batcher.flush();
        if let Some(journal) = self.state.compact(SystemClock::default().now_ms(), unread_ms) {
            self.batcher.record(journal);
            self.batcher.flush();
        }
        pass
    }

    /// Returns the files to read now, and the earliest arrival of those that are left for later.
    fn list(&mut self, pass: &mut Pass) -> (Vec<Due>, u64) {
        let began = Instant::now();
        self.paused.retain(|_, until| until.is_none_or(|until| until > began));
        let State { files, head, .. } = &self.state;
        // A log that was rotated has kept its inode.
        let by_inode: HashMap<&str, &Progress> =
            files.values().filter(|_| self.shelf.has_growing_files()).map(|file| (&*file.version.id, file)).collect();
        let (mut due, mut unread_ms, mut old_files, mut backlog_bytes) = (Vec::new(), u64::MAX, 0, 0);
        let mut keep_oldest = |due: &mut Vec<Due>, unread_ms: &mut u64| {
            due.sort_by(|a, b| (a.version.modified_ms, &a.name).cmp(&(b.version.modified_ms, &b.name)));
            for later in due.drain(due.len().min(PASS_FILES_MAX)..) {
                (pass.has_more, *unread_ms) = (true, later.version.arrived_ms.min(*unread_ms));
            }
        };
        let listed = self.shelf.list(&mut |name, version| {
            pass.listed_files += 1;
            let own = files.get(&name);
            if own.is_some_and(|own| own.is_done && own.version == version) {
                return;
            }
            if own.is_none() && version.arrived_ms <= head.horizon_ms {
                return old_files += 1;
            }
            if self.paused.contains_key(&name) {
                return unread_ms = unread_ms.min(version.arrived_ms);
            }
            let earlier =
                own.filter(|own| own.version.id == version.id).or_else(|| by_inode.get(&*version.id).copied());
            due.push(Due { name, version, earlier: earlier.cloned() });
            backlog_bytes += due[due.len() - 1].unread_bytes();
            if due.len() == 2 * PASS_FILES_MAX {
                keep_oldest(&mut due, &mut unread_ms);
            }
        });
        keep_oldest(&mut due, &mut unread_ms);
        self.batcher.monitor.seen.lock().backlog_bytes = backlog_bytes;
        (pass.listing_took, pass.failure) = (began.elapsed(), listed.err());
        if pass.failure.is_some() {
            // A file that the listing has missed may be of any age.
            return (due, 0);
        }
        if old_files > head.old_files {
            let message = format!(
                "{} new files were skipped, because they are older than all files in the progress record. To read \
                 them, touch them or upload them again",
                old_files - head.old_files
            );
            self.batcher.monitor.tell("old_files", true, message);
        }
        if old_files != head.old_files {
            self.batcher.flush();
            self.batcher.record(self.state.set_old_files(old_files));
        }
        (due, unread_ms)
    }

    /// Reads the new rows of a file, and returns whether it needs no further reading.
    fn read(&mut self, Due { name, version, earlier }: Due) -> Result<bool, StoreError> {
        let Some((content, version)) = self.shelf.open(&name, version)? else { return Ok(true) };
        let shown = self.shelf.shown(&name);
        let age = Duration::from_millis(SystemClock::default().now_ms().abs_diff(version.modified_ms));
        let is_complete = !self.shelf.has_growing_files() || age >= self.options.complete_after;
        let mut progress = self.resume(&content, version, earlier).map_err(|error| {
            content.take_failure().unwrap_or_else(|| StoreError::Io { path: shown.clone().into(), source: error })
        })?;
        self.batcher.begin(&shown);
        let (mapping, began) = (Arc::clone(&self.batcher.mapping), Instant::now());
        let (from, mut first_row) = (progress.position, None);
        let ended = if progress.is_done {
            Ok(())
        } else {
            let mut sink = FileSink {
                scanner: self,
                name: &name,
                progress: &mut progress,
                first_row: &mut first_row,
                recorded: began,
            };
            read::file(&content, from, is_complete, &mapping, &mut sink)
        };
        // A compressed file that grows is decompressed from its start each time.
        let mut pause = Some(began + first_row.unwrap_or_else(Instant::now).duration_since(began) * IDLE_SHARE);
        let failure = content.take_failure();
        match ended {
            _ if failure.is_some() => pause = None,
            Ok(()) => progress.is_done = true,
            Err(Unfinished::Stopped) => {}
            Err(Unfinished::Cut(why)) if !is_complete => {
                if self.options.every.is_none() {
                    let message = format!("{shown} seems to be unfinished, because {why}. A later run reads the rest");
                    self.batcher.monitor.tell("unfinished", true, message);
                }
            }
            Err(Unfinished::Cut(why) | Unfinished::Unreadable(why)) => {
                self.batcher.reject_file(why);
                (progress.is_done, progress.has_bad_rows) = (true, true);
                pause = Some(began + REJECTED_PAUSE);
            }
        }
        match self.options.every {
            Some(_) => self.paused.extend(pause.map(|until| (name.clone(), Some(until)))),
            None => self.paused.extend((failure.is_none() && !progress.is_done).then(|| (name.clone(), None))),
        }
        if self.options.every.is_some() && self.batcher.mismatch().is_some() {
            self.batcher.warn_of_dry_rows();
        }
        self.record(&name, &progress);
        self.batcher.flush();
        failure.map_or(Ok(progress.is_done), Err)
    }

    /// Continues the earlier progress if the file is the same or has only grown. Otherwise it was replaced.
    fn resume(&self, content: &Content, version: Version, earlier: Option<Progress>) -> io::Result<Progress> {
        let is_on_disk = matches!(self.shelf.target, andante_store::Target::Directory(_));
        let fingerprint_at = |size| if is_on_disk { fingerprint(content, size) } else { Ok(0) };
        let mut progress = Progress::default();
        if let Some(earlier) = earlier.filter(|earlier| earlier.version.id == version.id) {
            let is_same = (earlier.version.size, earlier.version.modified_ms) == (version.size, version.modified_ms);
            let has_grown = is_on_disk && earlier.version.size < version.size;
            if (is_same || has_grown) && fingerprint_at(earlier.version.size)? == earlier.fingerprint {
                progress = Progress { is_done: earlier.is_done && is_same, ..earlier };
            }
        }
        Ok(Progress { fingerprint: fingerprint_at(version.size)?, version, ..progress })
    }

    fn record(&mut self, name: &str, progress: &Progress) {
        if self.state.files.get(name) != Some(progress) {
            self.batcher.record(self.state.set(name, progress.clone()));
        }
    }
}

fn fingerprint(content: &Content, size: u64) -> io::Result<u64> {
    let (mut ends, bytes) = (Vec::new(), size.min(FINGERPRINT_BYTES));
    content.reader(0).take(bytes).chain(content.reader(size - bytes).take(bytes)).read_to_end(&mut ends)?;
    Ok(xxh3_64(&ends))
}

struct FileSink<'a> {
    scanner: &'a mut Scanner,
    name: &'a str,
    progress: &'a mut Progress,
    first_row: &'a mut Option<Instant>,
    recorded: Instant,
}

impl Sink for FileSink<'_> {
    fn row(&mut self, line: u64, entry: Entry) {
        self.first_row.get_or_insert_with(Instant::now);
        self.progress.has_reports |= matches!(entry, Entry::Outcome(_) | Entry::Reversal(_));
        self.progress.has_bad_rows |= matches!(entry, Entry::Bad(_));
        self.scanner.batcher.add(line, entry);
    }

    fn pause(&mut self, position: Position) -> bool {
        self.progress.position = position;
        if self.recorded.elapsed() >= RECORD_EVERY {
            self.scanner.record(self.name, self.progress);
            self.recorded = Instant::now();
        }
        self.scanner.is_running()
    }
}
