//! Remembers how far each file has been read.
//!
//! The record is a journal of JSON lines, in which a later line about a file replaces an earlier one. Any line may be
//! lost, because that only repeats rows. The journal is written anew when most of its lines are outdated.
//!
//! Only the newest files have a line. A file without one counts as read if it arrived before the *horizon*. When a name gets
//! other content, the former content keeps a line, because a copy of it may still turn up.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, BufRead as _, BufReader},
    path::Path,
    sync::Arc,
};

use andante_file_store::StoreError;
use serde::{Deserialize, Serialize};

use crate::{IngestError, listing::Version, read::Position};

pub(crate) const JOURNAL: &str = "progress.jsonl";
/// The journal keeps this many files, and beyond that those of the last day. A line has about 300 bytes.
const FILES_KEPT: usize = 20_000;
/// The horizon stays this far in the past. A bucket dates an object by the start of its upload, and clocks differ.
const HORIZON_AGE_MS: u64 = 86_400_000;

/// The lines about former contents have names that begin like this. No file has such a name.
const FORMER: &str = "\0";

/// How far one file has been read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) version: Version,
    /// A hash of the first and the last bytes of that version. They stay the same if the file only grows.
    pub(crate) fingerprint: u64,
    pub(crate) position: Position,
    /// Whether that version needs no further reading.
    pub(crate) is_done: bool,
    pub(crate) has_reports: bool,
    pub(crate) has_bad_rows: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) headers: Option<Headers>,
    /// The lines that had been read before the source was read again.
    #[serde(default)]
    pub(crate) repeated_lines: u64,
}

/// The header of a table, in the form that the journal stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Headers {
    /// It applies at the recorded position.
    pub(crate) latest: String,
}

/// What changes when a cluster may have lost outcomes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    pub(crate) cluster_id: String,
    pub(crate) incarnation: u32,
    pub(crate) recovery: u64,
}

/// Finds earlier progress by the content or the name of a file.
#[derive(Debug, Default)]
pub(crate) struct Index {
    /// For the hash of each recorded position, the headers up to there.
    pub(crate) ends: HashMap<u64, Option<Arc<Headers>>>,
    /// For each opening, the furthest offset of a file with it.
    pub(crate) openings: HashMap<u64, u64>,
    /// For each [`stem`], the headers that were added last. Files with the same headers share that copy.
    pub(crate) stems: HashMap<String, Option<Arc<Headers>>>,
}

impl Index {
    fn add(&mut self, name: &str, Progress { position, headers, .. }: &Progress) {
        let shared = self.stems.entry(stem(name)).or_default();
        if shared.as_deref() != headers.as_ref() {
            *shared = headers.clone().map(Arc::new);
        }
        let headers = shared.clone();
        if position.offset > 0 && position.hash != 0 {
            self.ends.insert(position.hash, headers);
            let furthest = self.openings.entry(position.opening).or_default();
            *furthest = position.offset.max(*furthest);
        }
    }
}

/// The name of the file that a line of the journal is about.
fn file_name(name: &str) -> &str {
    name.strip_prefix(FORMER).and_then(|former| former.split_once('/')).map_or(name, |(_, name)| name)
}

/// A name without the compression, and without the numbers after its extension.
fn unrotated(name: &str) -> &str {
    let name = [".gz", ".zst"].iter().find_map(|ending| name.strip_suffix(ending)).unwrap_or(name);
    let trimmed = name.trim_end_matches(|c: char| c.is_ascii_digit() || ".-_:".contains(c));
    let has_extension = trimmed.rsplit('/').next().is_some_and(|own| own.contains('.'));
    if has_extension { trimmed } else { name }
}

/// What all rotations of a log have in common: the folder, and the name without numbers, dates and compression.
pub(crate) fn stem(name: &str) -> String {
    let name = file_name(name);
    let (folder, own) = name.rsplit_once('/').unwrap_or(("", name));
    let own = [".gz", ".zst"].iter().find_map(|ending| own.strip_suffix(ending)).unwrap_or(own);
    folder.chars().chain(['/']).chain(own.chars().filter(|c| c.is_alphabetic())).collect()
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    source: String,
    mapping: u64,
    pub(crate) horizon_ms: u64,
    /// The source has at most this many files before the horizon, unless some were added with an old date.
    pub(crate) old_files: u64,
    #[serde(default)]
    epoch: Option<Epoch>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Head(Head),
    File(String, Progress),
}

/// Bytes for the journal.
pub(crate) enum Record {
    Append(Vec<u8>),
    Replace(Vec<u8>),
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) head: Head,
    pub(crate) files: HashMap<String, Progress>,
    pub(crate) index: Index,
    /// Whether the mapping has changed since the last run.
    pub(crate) has_new_mapping: bool,
    /// The lines that were appended since the journal was last replaced.
    appended: usize,
}

impl State {
    /// Loads the state in a folder, or begins a new one. With another mapping, all files are read again.
    pub(crate) fn load(folder: &Path, source: String, mapping: u64) -> Result<Self, IngestError> {
        let path = folder.join(JOURNAL);
        let failed = |source| StoreError::Io { path: path.clone(), source };
        let mut state = Self { head: Head { source: source.clone(), mapping, ..Head::default() }, ..Self::default() };
        let journal = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(state),
            journal => journal.map_err(failed)?,
        };
        for (number, line) in BufReader::new(journal).split(b'\n').enumerate() {
            match serde_json::from_slice(&line.map_err(failed)?) {
                Ok(Line::Head(head)) => state.head = head,
                Ok(Line::File(name, progress)) if number > 0 => drop(state.files.insert(name, progress)),
                Err(_) if number > 0 => {}
                _ => {
                    let advice = "Delete it to read the source again from its start";
                    return Err(IngestError::State(format!("{} is damaged. {advice}", path.display())));
                }
            }
        }
        if state.head.source != source {
            let folder = folder.display();
            let other = state.head.source;
            return Err(IngestError::State(format!(
                "{folder} has the progress of {other}. Give each source its own --state"
            )));
        }
        if state.head.mapping != mapping {
            state.rewind();
            (state.head.mapping, state.has_new_mapping) = (mapping, state.has_reports());
        }
        // Until something matches, every run says again what is wrong.
        if !state.has_reports() {
            state.files.clear();
        }
        state.build_index();
        Ok(state)
    }

    /// Lets all files that have a line be read again.
    fn rewind(&mut self) {
        self.files.retain(|name, _| !name.starts_with(FORMER));
        for file in self.files.values_mut() {
            file.repeated_lines = file.repeated_lines.max(file.position.lines + 1);
            (file.position, file.is_done, file.has_bad_rows) = (Position::default(), false, false);
        }
    }

    fn build_index(&mut self) {
        self.index = Index::default();
        self.files.iter().for_each(|(name, file)| self.index.add(name, file));
    }

    /// Notes the cluster's epoch. Returns a new journal if it has changed, and whether the files must then be read again.
    pub(crate) fn set_epoch(&mut self, now: Epoch) -> Option<(Record, bool)> {
        let has_lost = match &self.head.epoch {
            None => false,
            Some(was) if was.cluster_id != now.cluster_id => true,
            // A node that is behind, or that runs an older program, gives lower numbers.
            Some(was) if now.incarnation > was.incarnation || now.recovery > was.recovery => true,
            Some(_) => return None,
        };
        self.head.epoch = Some(now);
        if has_lost {
            self.rewind();
        }
        Some((self.snapshot(), has_lost))
    }

    pub(crate) fn has_reports(&self) -> bool {
        self.head.horizon_ms > 0 || self.files.values().any(|file| file.has_reports)
    }

    pub(crate) fn set(&mut self, name: &str, progress: Progress) -> Record {
        self.index.add(name, &progress);
        self.files.insert(name.to_owned(), progress.clone());
        self.appended += 1;
        Record::Append(bytes([Line::File(name.to_owned(), progress)]))
    }

    /// Keeps the progress of a name whose content is about to be replaced.
    pub(crate) fn retire(&mut self, name: &str) -> Option<Record> {
        let mut former =
            self.files.get(name).filter(|file| file.position.offset > 0 && file.position.hash != 0)?.clone();
        former.version.id.clear();
        // All rotations of one content share a line.
        let name = format!("{FORMER}{}/{}", former.position.hash, unrotated(name));
        former.has_reports |= self.files.get(&name).is_some_and(|earlier| earlier.has_reports);
        Some(self.set(&name, former))
    }

    pub(crate) fn set_old_files(&mut self, old_files: u64) -> Record {
        self.head.old_files = old_files;
        self.appended += 1;
        Record::Append(bytes([Line::Head(self.head.clone())]))
    }

    /// Forgets the oldest files if there are too many, and returns a new journal if that is worth writing. No file that
    /// still has to be read has arrived before `unread_ms`.
    pub(crate) fn compact(&mut self, now_ms: u64, unread_ms: u64) -> Option<Record> {
        if self.appended < self.files.len().max(FILES_KEPT) / 10 {
            return None;
        }
        let mut arrivals: Vec<u64> = self.files.values().map(|file| file.version.arrived_ms).collect();
        if let Some(newest_forgotten) = arrivals.len().checked_sub(FILES_KEPT + 1)
            && self.has_reports()
        {
            let wanted_ms = *arrivals.select_nth_unstable(newest_forgotten).1;
            let horizon_ms = wanted_ms.min(now_ms.saturating_sub(HORIZON_AGE_MS)).min(unread_ms.saturating_sub(1));
            self.head.horizon_ms = self.head.horizon_ms.max(horizon_ms);
            let forgotten = self.files.extract_if(|_, file| file.version.arrived_ms <= horizon_ms);
            self.head.old_files += forgotten.filter(|(name, _)| !name.starts_with(FORMER)).count() as u64;
        }
        Some(self.snapshot())
    }

    pub(crate) fn snapshot(&mut self) -> Record {
        self.appended = 0;
        self.build_index();
        let files = self.files.iter().map(|(name, progress)| Line::File(name.clone(), progress.clone()));
        Record::Replace(bytes([Line::Head(self.head.clone())].into_iter().chain(files)))
    }
}

fn bytes(lines: impl IntoIterator<Item = Line>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines {
        serde_json::to_writer(&mut bytes, &line).expect("a line is JSON");
        bytes.push(b'\n');
    }
    bytes
}

/// Creates the folder and locks it until the file is dropped. Returns `None` if another process has the lock.
pub(crate) fn lock(folder: &Path) -> Result<Option<File>, StoreError> {
    let locked = fs::create_dir_all(folder).and_then(|()| {
        let file = File::options().create(true).append(true).open(folder.join("lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(file)),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    });
    locked.map_err(|source| StoreError::Io { path: folder.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;

    fn read_at(arrived_ms: u64) -> Progress {
        let version = Version { arrived_ms, ..Version::default() };
        Progress { version, is_done: true, has_reports: true, ..Progress::default() }
    }

    #[test]
    fn the_record_stays_bounded_and_never_passes_a_file_that_is_unread() {
        let mut state = State::default();
        for minute in 1..=26_000 {
            state.set(&format!("{minute}.csv"), read_at(minute * MINUTE_MS));
            let unread_ms = if minute < 24_000 { 500 * MINUTE_MS } else { u64::MAX };
            state.compact(minute * MINUTE_MS, unread_ms);
            assert!(state.head.horizon_ms < unread_ms && state.appended <= state.files.len().max(FILES_KEPT) / 10);
        }
        assert!((FILES_KEPT..FILES_KEPT + 2_500).contains(&state.files.len()), "{}", state.files.len());
        assert_eq!(state.head.old_files, state.head.horizon_ms / MINUTE_MS);
        assert_eq!(state.head.old_files + state.files.len() as u64, 26_000);
    }

    #[test]
    fn only_a_recovery_a_restore_or_another_cluster_lets_the_files_be_read_again() {
        let mut state = State::default();
        for ((cluster_id, incarnation, recovery), expected) in [
            (("a", 1, 0), false),
            (("a", 1, 100), true),
            (("a", 1, 0), false),
            (("a", 1, 100), false),
            (("a", 2, 100), true),
            (("b", 1, 0), true),
        ] {
            state.set("plays", read_at(1));
            state.set_epoch(Epoch { cluster_id: cluster_id.into(), incarnation, recovery });
            assert_eq!(!state.files["plays"].is_done, expected, "{cluster_id} {incarnation} {recovery}");
        }
    }

    #[test]
    fn a_journal_survives_a_torn_line_and_belongs_to_one_source() {
        let folder = tempfile::tempdir().expect("a folder");
        let load = |source: &str, mapping| State::load(folder.path(), source.to_owned(), mapping);
        let mut state = load("logs", 1).expect("begins");
        let unusable = Progress { has_bad_rows: true, ..read_at(3) };
        let records =
            [state.snapshot(), state.set("a", read_at(1)), state.set("a", read_at(2)), state.set("b", unusable)];
        let written =
            records.map(|(Record::Append(bytes) | Record::Replace(bytes))| bytes).join(&b"{\"file\":[\"c\n"[..]);
        fs::write(folder.path().join(JOURNAL), written).expect("writes");
        assert_eq!(load("logs", 1).expect("loads").files, state.files);
        let remapped = load("logs", 2).expect("loads");
        assert!(remapped.has_new_mapping && remapped.files.values().all(|file| !file.is_done && !file.has_bad_rows));
        assert!(load("other", 1).expect_err("is refused").to_string().contains("has the progress of logs"));

        let held = lock(folder.path()).expect("locks");
        assert!(held.is_some() && lock(folder.path()).expect("tries").is_none());
    }
}
