//! Reads the new rows of one file. What was read of it before is found by its inode, or else by its content.

use std::{
    io::{self, Read as _},
    sync::Arc,
    time::Duration,
};

use andante_env::{Clock as _, SystemClock};
use andante_file_store::{StoreError, Target};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::{Due, IDLE_SHARE, Scanner};
use crate::{
    Mapping,
    entry::Entry,
    listing::Version,
    read::{self, Ending, Position, Sink, Start, Unfinished, content::Content},
    state::{Headers, Progress},
};

/// A fingerprint covers this many bytes at each end of a file.
const FINGERPRINT_BYTES: u64 = 4 << 10;
/// A rejected file that keeps changing is read at most this often.
const REJECTED_PAUSE: Duration = Duration::from_secs(60);
/// The progress within a file is recorded at most this often.
const RECORD_EVERY: Duration = Duration::from_millis(100);

/// What has become of a file that was due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Read,
    /// It has no new rows, or is gone.
    Known,
    Unfinished,
    Rejected,
    /// Its name does not match, and it continues no file whose name did.
    Foreign,
    /// The run was stopped, or the source has failed.
    Interrupted,
}

/// What the content of a file has in common with the files that were read.
#[derive(Default)]
struct Likeness {
    /// The last position up to which it equals one of them, and the headers up to there.
    known: Option<(Position, Option<Arc<Headers>>)>,
    /// Whether it begins like a longer one, so that it may be a copy that is still being made.
    may_be_partial: bool,
}

impl Scanner {
    pub(super) fn read(&mut self, Due { name, version, earlier, has_other_name }: Due) -> Result<Fate, StoreError> {
        let Some((content, version)) = self.shelf.open(&name, version)? else { return Ok(Fate::Known) };
        let shown = self.shelf.shown(&name);
        let began = Instant::now();
        let mapping = self.batcher.mapping.for_path(&shown);
        let ending = self.ending(&version);
        let fingerprint = self.fingerprint(&content, version.size);
        let resumed = self.resume(&content, &version, earlier, &mapping);
        let is_new = resumed.is_none();
        // A copy of a file that goes on growing may have been read further than the file itself.
        let may_lag = |Progress { position, is_done, .. }: &Progress| {
            let furthest = self.state.index.openings.get(&position.opening);
            !is_done && (position.opening == 0 || furthest.is_some_and(|furthest| position.offset + 1 < *furthest))
        };
        let likeness =
            if resumed.as_ref().is_none_or(may_lag) { self.likeness(&content, &mapping) } else { Likeness::default() };
        content.take_failure().map_or(Ok(()), Err)?;
        if is_new && likeness.may_be_partial && ending == Ending::Open {
            return Ok(self.wait_for(name, "it may be a copy that is still being made", began));
        }
        if has_other_name && is_new && likeness.known.is_none() {
            self.foreign.insert(name, version);
            return Ok(Fate::Foreign);
        }
        let mut progress = Progress { fingerprint, version, ..resumed.unwrap_or_default() };
        if let Some((position, headers)) = likeness.known.filter(|(known, _)| known.offset > progress.position.offset) {
            (progress.position, progress.headers) = (position, headers.as_deref().cloned());
        }
        self.batcher.begin(&shown, progress.repeated_lines);
        let is_replaced =
            is_new || self.state.files.get(&name).is_some_and(|own| own.version.id != progress.version.id);
        if let Some(record) = is_replaced.then(|| self.state.retire(&name)).flatten() {
            self.batcher.record(record);
        }

        let header = progress.headers.as_ref().map(|headers| headers.latest.clone());
        let start = Start { position: progress.position, header: header.as_deref(), ending };
        let mut first_row = None;
        let ended = if progress.is_done {
            Ok(())
        } else {
            let progress = &mut progress;
            let first_row = &mut first_row;
            read::file(
                &content,
                start,
                &mapping,
                &mut FileSink { scanner: self, name: &name, progress, first_row, recorded: began },
            )
        };
        // A compressed file that grows is decompressed from its start each time.
        let mut pause = began + first_row.unwrap_or_else(Instant::now).duration_since(began) * IDLE_SHARE;
        let failure = content.take_failure();
        let fate = match ended {
            _ if failure.is_some() => Fate::Interrupted,
            Ok(()) if first_row.is_some() => Fate::Read,
            Ok(()) => Fate::Known,
            Err(Unfinished::Stopped) => Fate::Interrupted,
            Err(Unfinished::Cut(why)) if ending == Ending::Open => self.wait_for(name.clone(), &why, began),
            Err(Unfinished::Cut(why)) => {
                self.batcher.reject_damaged_file(why);
                Fate::Rejected
            }
            Err(Unfinished::Unreadable(why)) => {
                self.batcher.reject_file("bad_file", why);
                Fate::Rejected
            }
        };
        if matches!(fate, Fate::Rejected) {
            progress.has_bad_rows = true;
            pause = began + REJECTED_PAUSE;
        }
        progress.is_done = !matches!(fate, Fate::Interrupted | Fate::Unfinished);
        if self.options.every.is_some() && failure.is_none() {
            self.paused.insert(name.clone(), Some(pause));
        }
        if self.options.every.is_some() && self.batcher.mismatch().is_some() {
            self.batcher.warn_of_dry_rows();
        }
        self.record(&name, &progress);
        self.batcher.flush();
        failure.map_or(Ok(fate), Err)
    }

    fn ending(&self, version: &Version) -> Ending {
        let age = Duration::from_millis(SystemClock::default().now_ms().abs_diff(version.modified_ms));
        if self.shelf.has_growing_files() && age < self.options.complete_after { Ending::Open } else { Ending::Final }
    }

    /// Leaves the rest of a file for a later look, or for a later run if this one has an end.
    fn wait_for(&mut self, name: String, why: &str, began: Instant) -> Fate {
        if self.options.every.is_none() {
            let shown = self.shelf.shown(&name);
            let message = format!("{shown} seems to be unfinished, because {why}. A later run reads the rest");
            self.batcher.monitor.tell("unfinished", true, message);
        }
        self.paused.insert(name, self.options.every.map(|_| began + began.elapsed() * IDLE_SHARE));
        Fate::Unfinished
    }

    /// The earlier progress, if the file is the same or has only grown.
    fn resume(
        &self,
        content: &Content,
        now: &Version,
        earlier: Option<Progress>,
        mapping: &Mapping,
    ) -> Option<Progress> {
        let mut earlier = earlier.filter(|earlier| earlier.version.id == now.id)?;
        let is_same = (earlier.version.size, earlier.version.modified_ms) == (now.size, now.modified_ms);
        let has_grown = matches!(self.shelf.target, Target::Directory(_)) && earlier.version.size < now.size;
        if !(is_same || has_grown) || self.fingerprint(content, earlier.version.size) != earlier.fingerprint {
            return None;
        }
        let Position { offset, hash, .. } = earlier.position;
        // A copy that had hardly begun may by now show what it is.
        if has_grown && offset == 0 && earlier.repeated_lines == 0 {
            return None;
        }
        if offset > 0 && hash == 0 {
            read::positions(content, mapping, |Position { offset: reached, hash, opening, .. }| {
                if reached <= offset {
                    (earlier.position.hash, earlier.position.opening) = (hash, opening);
                }
                reached < offset
            });
        }
        Some(Progress { is_done: earlier.is_done && is_same, ..earlier })
    }

    /// It reads beyond the file's opening only if another file has had the same one.
    fn likeness(&self, content: &Content, mapping: &Mapping) -> Likeness {
        let index = &self.state.index;
        let mut known = None;
        let mut is_alike = false;
        let has_stopped = index.ends.is_empty()
            || read::positions(content, mapping, |position| {
                if let Some(header) = index.ends.get(&position.hash) {
                    known = Some((position, header.clone()));
                }
                is_alike = position.opening != 0;
                // A recorded offset can include the second byte of a line end.
                !is_alike
                    || index.openings.get(&position.opening).is_some_and(|furthest| position.offset + 1 < *furthest)
            });
        Likeness { known, may_be_partial: is_alike && !has_stopped }
    }

    /// The content keeps the error of a disk.
    fn fingerprint(&self, content: &Content, size: u64) -> u64 {
        let mut ends = Vec::new();
        let bytes = size.min(FINGERPRINT_BYTES);
        if !matches!(self.shelf.target, Target::Directory(_)) {
            return 0;
        }
        let read: io::Result<usize> =
            content.reader(0).take(bytes).chain(content.reader(size - bytes).take(bytes)).read_to_end(&mut ends);
        read.map_or(0, |_| xxh3_64(&ends))
    }

    fn record(&mut self, name: &str, progress: &Progress) {
        if self.state.files.get(name) != Some(progress) {
            self.batcher.record(self.state.set(name, progress.clone()));
        }
    }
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

    fn pause(&mut self, position: Position, header: Option<&str>) -> bool {
        self.progress.position = position;
        if let Some(header) = header {
            self.progress.headers = Some(Headers { latest: header.to_owned() });
        }
        if self.recorded.elapsed() >= RECORD_EVERY {
            self.scanner.record(self.name, self.progress);
            self.recorded = Instant::now();
        }
        self.scanner.is_running()
    }
}
