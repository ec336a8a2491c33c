//! Finds the files that have new rows and reads them, in the order in which they were written.

mod file;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, time::Duration};

use andante_client::CallError;
use andante_env::{Clock as _, SystemClock};
use andante_file_store::StoreError;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::file::Fate;
use crate::{
    FileCounts, IngestError,
    batch::Batcher,
    listing::{Found, Shelf, Version},
    monitor::Outage,
    state::{Epoch, Progress, State, stem},
};

/// One pass reads at most this many files, so that their list stays small.
const PASS_FILES_MAX: usize = 20_000;
/// Work that brings no rows, such as a listing, takes at most one part in this many of the time.
const IDLE_SHARE: u32 = 10;
/// A file that cannot be opened is tried and rejected again after this time.
const REFUSED_PAUSE: Duration = Duration::from_secs(3_600);

/// Asks the cluster for its epoch.
pub(crate) type AskEpoch = Box<dyn Fn() -> BoxFuture<'static, Result<Epoch, CallError>> + Send>;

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
    pub(crate) outage_timeout: Option<Duration>,
    pub(crate) stop: CancellationToken,
    pub(crate) batcher: Batcher,
    /// The files that are not read for now, with the end of their pause. `None` lasts for the whole run.
    pub(crate) paused: HashMap<String, Option<Instant>>,
    /// The files that could not be opened, with the time of that.
    pub(crate) refused: HashMap<String, Instant>,
    /// The files with other names that have turned out to be no copies of a log.
    pub(crate) foreign: HashMap<String, Version>,
    /// It is `None` if no progress is kept.
    pub(crate) ask_epoch: Option<AskEpoch>,
}

/// A file that may have new rows.
struct Due {
    name: String,
    version: Version,
    /// What was read of it before, under this name or another.
    earlier: Option<Progress>,
    /// Whether its name does not match the patterns, so that it is read only if it continues a file that did.
    has_other_name: bool,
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
    /// The files that need no reading.
    files: FileCounts,
    /// Whether files were left for the next pass.
    has_more: bool,
    listing_took: Duration,
    /// The first failure of the source.
    failure: Option<StoreError>,
    /// Why the first file could not be opened.
    refusal: Option<StoreError>,
}

impl Scanner {
    /// Reads until it is stopped, or until it has read everything once.
    pub(crate) fn run(mut self) -> Result<(), IngestError> {
        self.batcher.has_matched = self.state.has_reports();
        self.batcher.record(self.state.snapshot());
        let monitor = self.batcher.monitor.clone();
        let runtime = self.shelf.runtime.clone();
        if self.state.has_new_mapping {
            monitor.tell("reading_again", false, "The mapping has changed, so the files are read again.".to_owned());
        }
        let mut outage = None;
        let mut is_first = true;
        let mut files = FileCounts::default();
        while self.follow_epoch()? {
            let pass = self.pass(&mut files);
            if is_first && pass.listed_files == pass.files.other_name && pass.failure.is_none() {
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
                    let outage = outage.get_or_insert_with(|| Outage::new(&monitor, self.outage_timeout));
                    runtime.block_on(self.stop.run_until_cancelled(outage.wait(error.to_string()))).transpose()?;
                    continue;
                }
                None => outage = None,
            }
            match self.options.every {
                _ if pass.has_more => {}
                Some(every) => {
                    files = FileCounts::default();
                    let pause = async { sleep(every.max(pass.listing_took * IDLE_SHARE)).await };
                    runtime.block_on(self.stop.run_until_cancelled(pause));
                }
                // If nothing could be read, the permissions are wrong and not the mapping.
                None => return self.batcher.conclude().map_err(|error| pass.refusal.map_or(error, Into::into)),
            }
        }
        Ok(())
    }

    fn is_running(&self) -> bool {
        self.batcher.is_open() && !self.stop.is_cancelled()
    }

    /// Lets the files be read again if the cluster may have lost their plays. Returns whether the run goes on.
    fn follow_epoch(&mut self) -> Result<bool, IngestError> {
        let Some(ask) = self.ask_epoch.as_ref().filter(|_| self.is_running()) else { return Ok(self.is_running()) };
        let monitor = self.batcher.monitor.clone();
        let outage_timeout = self.outage_timeout;
        let asking = async {
            let mut outage = Outage::new(&monitor, outage_timeout);
            loop {
                match ask().await {
                    Ok(epoch) => return Ok(epoch),
                    Err(error @ CallError::Refused(_)) => return Err(IngestError::from(error)),
                    Err(error) => outage.wait(format!("the cluster does not answer: {error}")).await?,
                }
            }
        };
        let epoch = self.shelf.runtime.block_on(self.stop.run_until_cancelled(asking)).transpose()?;
        if let Some((journal, has_lost)) = epoch.and_then(|epoch| self.state.set_epoch(epoch)) {
            self.batcher.record(journal);
            if has_lost {
                self.paused.clear();
                let message = "The cluster was recovered or restored, so the files are read again.";
                monitor.tell("reading_again", false, message.to_owned());
            }
        }
        Ok(self.is_running())
    }

    /// Lists the files and reads those that are due. `files` has the counts of the earlier passes of the same look.
    fn pass(&mut self, files: &mut FileCounts) -> Pass {
        let mut pass = Pass::default();
        let (due, mut unread_ms) = self.list(&mut pass, files);
        for file in due {
            if !self.is_running() {
                return pass;
            }
            let name = file.name.clone();
            let arrived_ms = file.version.arrived_ms;
            let bytes = file.unread_bytes();
            let fate = match self.read(file) {
                Ok(fate) => fate,
                Err(error) if is_refusal(&error) => {
                    self.refuse(name, error.to_string(), files);
                    pass.refusal.get_or_insert(error);
                    Fate::Known
                }
                Err(error) => {
                    pass.failure.get_or_insert(error);
                    Fate::Interrupted
                }
            };
            match fate {
                Fate::Read => files.read += 1,
                Fate::Rejected => files.rejected += 1,
                Fate::Foreign => pass.files.other_name += 1,
                Fate::Unfinished => files.unfinished += 1,
                Fate::Known | Fate::Interrupted => {}
            }
            if matches!(fate, Fate::Unfinished | Fate::Interrupted) {
                unread_ms = unread_ms.min(arrived_ms);
            }
            let mut seen = self.batcher.monitor.seen.lock();
            seen.backlog_bytes = seen.backlog_bytes.saturating_sub(bytes);
        }
        let FileCounts { temporary, other_name, .. } = pass.files;
        let known = pass.listed_files.saturating_sub(files.read + files.unfinished + files.rejected + other_name);
        let counts = FileCounts { known, temporary, other_name, ..*files };
        self.batcher.monitor.seen.lock().files = self.shelf.only.is_none().then_some(counts);
        self.batcher.flush();
        if let Some(journal) = self.state.compact(SystemClock::default().now_ms(), unread_ms) {
            self.batcher.record(journal);
            self.batcher.flush();
        }
        pass
    }

    /// Rejects a file that cannot be opened. It gets no progress, so it is read once somebody has repaired it.
    fn refuse(&mut self, name: String, why: String, files: &mut FileCounts) {
        self.batcher.begin(&self.shelf.shown(&name), 0);
        self.batcher.reject_file("bad_file", why);
        self.refused.insert(name, Instant::now());
        files.rejected += 1;
    }

    /// Returns the files to read now, and the earliest arrival of those that are left for later.
    fn list(&mut self, pass: &mut Pass, counts: &mut FileCounts) -> (Vec<Due>, u64) {
        let began = Instant::now();
        self.paused.retain(|_, until| until.is_none_or(|until| until > began));
        self.refused.retain(|_, at| began - *at < REFUSED_PAUSE);
        let mut foreign = HashMap::new();
        let mut unreadable = Vec::new();
        let State { files, head, index, .. } = &self.state;
        // A log that was rotated has kept its inode.
        let by_inode: HashMap<&str, &Progress> =
            files.values().filter(|_| self.shelf.has_growing_files()).map(|file| (&*file.version.id, file)).collect();
        let mut due = Vec::new();
        let mut unread_ms = u64::MAX;
        let mut old_files = 0;
        let mut backlog_bytes = 0;
        let mut keep_oldest = |due: &mut Vec<Due>, unread_ms: &mut u64| {
            due.sort_by(|a, b| (a.version.modified_ms, &a.name).cmp(&(b.version.modified_ms, &b.name)));
            for later in due.drain(due.len().min(PASS_FILES_MAX)..) {
                (pass.has_more, *unread_ms) = (true, later.version.arrived_ms.min(*unread_ms));
            }
        };
        let listed = self.shelf.list(&mut |found| {
            pass.listed_files += u64::from(!matches!(found, Found::Temporary));
            let (name, version, has_other_name) = match found {
                Found::Temporary => return pass.files.temporary += 1,
                Found::File(name, _) | Found::Unreadable(name, _) if self.refused.contains_key(&name) => return,
                Found::Unreadable(name, why) => return unreadable.push((name, why)),
                Found::File(name, version) => (name, version, false),
                Found::OtherName(name, version) => {
                    let is_related = by_inode.contains_key(&*version.id) || index.stems.contains_key(&stem(&name));
                    let is_foreign = self.foreign.get(&name) == Some(&version);
                    if is_foreign
                        || !is_related
                        || !self.shelf.has_growing_files()
                        || version.arrived_ms <= head.horizon_ms
                    {
                        foreign.extend(is_foreign.then_some((name, version)));
                        return pass.files.other_name += 1;
                    }
                    (name, version, true)
                }
            };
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
            due.push(Due { name, version, earlier: earlier.cloned(), has_other_name });
            backlog_bytes += due[due.len() - 1].unread_bytes();
            if due.len() == 2 * PASS_FILES_MAX {
                keep_oldest(&mut due, &mut unread_ms);
            }
        });
        keep_oldest(&mut due, &mut unread_ms);
        self.batcher.monitor.seen.lock().backlog_bytes = backlog_bytes;
        (pass.listing_took, pass.failure, self.foreign) = (began.elapsed(), listed.err(), foreign);
        let known_old_files = head.old_files;
        unreadable.into_iter().for_each(|(name, why)| self.refuse(name, why, counts));
        if pass.failure.is_some() {
            // A file that the listing has missed may be of any age.
            return (due, 0);
        }
        if old_files > known_old_files {
            let message = format!(
                "{} new files were skipped, because they are older than all files in the progress record. To read \
                 them, touch them or upload them again",
                old_files - known_old_files
            );
            self.batcher.begin(&self.shelf.target.to_string(), 0);
            self.batcher.reject_file("old_files", message);
            counts.rejected += old_files - known_old_files;
        }
        if old_files != known_old_files {
            self.batcher.flush();
            self.batcher.record(self.state.set_old_files(old_files));
        }
        (due, unread_ms)
    }
}

/// Whether an error concerns only one file, and would be the same at once again.
fn is_refusal(error: &StoreError) -> bool {
    matches!(error, StoreError::Io { source, .. } if source.kind() == std::io::ErrorKind::PermissionDenied)
        || error.is_final()
}
