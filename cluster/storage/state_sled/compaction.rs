//! Keeps sled's file in proportion to the records, by copying them to a new file when it has become too large.
//!
//! sled reuses a segment of its file only when every page has moved out of it. It moves a page that nobody changes only in
//! its background thread, which is turned off because it does not sync safely, and once for every ten changes. That is too
//! seldom, so a few records that never change keep 512 KiB each, and the file grows with everything that is written.
//!
//! The copy advances a little with each sync, and receives all changes to the keys that it has passed. The old file stays
//! complete until a rename replaces it, so a crash at any moment loses only the copy.

use std::{
    fs::{self, File, OpenOptions},
    io,
    ops::Bound,
    path::{Path, PathBuf},
};

use sled::IVec;

use super::{
    super::{durable_files::sync_dir, free_space::free_bytes},
    engine::{Batch, FILE, PER_KEY_BYTES, guarded, open_sled},
};

/// The folder of the copy, within that of the store.
const FOLDER: &str = "compacting";
/// sled keeps an index of its file under a name with this prefix. Without one, it reads the whole file when it opens.
const INDEX_PREFIX: &str = "snap.";

/// The file may be this many times as large as its records, plus [`SLACK_BYTES`]. A new file is about twice as large.
const GROWTH: u64 = 4;
const SLACK_BYTES: u64 = 8 << 20;
/// A step copies this many times what was written since the last one, so that the copy is complete before the old file
/// has grown much further. The largest step delays the next write by a few seconds.
const STEP_PER_WRITTEN: usize = 4;
const STEP_BYTES_MIN: usize = 4 << 20;
const STEP_BYTES_MAX: usize = 128 << 20;
/// A copy leaves this much of the disk to the log.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// Decides when to compact one store, and holds the unfinished copy.
pub(super) struct Compaction {
    dir: PathBuf,
    copy: Option<PartialCopy>,
    /// No copy begins before the file is this large. This keeps a copy that failed or gained little from being repeated.
    not_below_bytes: u64,
}

struct PartialCopy {
    sled: sled::Db,
    /// The last key that was copied. No key is empty.
    last_key: IVec,
    /// The cost of the batches since the last step.
    written_bytes: usize,
}

impl Compaction {
    /// Removes the copy that an earlier process has left in the store's folder.
    pub(super) fn new(dir: &Path) -> io::Result<Self> {
        remove_copy(dir)?;
        Ok(Self { dir: dir.to_owned(), copy: None, not_below_bytes: 0 })
    }

    /// Applies a batch to the part of the copy that exists.
    pub(super) fn mirror(&mut self, batch: &Batch) {
        let Some(copy) = &mut self.copy else { return };
        copy.written_bytes += batch.cost_bytes();
        let mut copied = batch.changes().filter(|(key, _)| *key <= copy.last_key);
        let apply = |(key, value): &(IVec, Option<IVec>)| match value {
            Some(value) => copy.sled.insert(key, value).map(drop),
            None => copy.sled.remove(key).map(drop),
        };
        if let Err(error) = guarded(|| copied.try_for_each(apply)) {
            self.give_up(&error);
        }
    }

    /// Begins or continues a copy if one is due. Returns the copy and its file once it is complete and synced. The caller
    /// must then [`Compaction::publish`] it before the next write.
    pub(super) fn step(&mut self, old: &sled::Db, record_bytes: u64) -> Option<(sled::Db, File)> {
        self.try_step(old, record_bytes).inspect_err(|error| self.give_up(error)).ok()?
    }

    fn try_step(&mut self, old: &sled::Db, record_bytes: u64) -> io::Result<Option<(sled::Db, File)>> {
        let folder = self.dir.join(FOLDER);
        let mut copy = match self.copy.take() {
            Some(copy) => check_room(&self.dir, 0).map(|()| copy)?,
            None if self.file_bytes() <= self.not_below_bytes.max(GROWTH * record_bytes + SLACK_BYTES) => {
                return Ok(None);
            }
            None => {
                check_room(&self.dir, GROWTH * record_bytes)?;
                remove_copy(&self.dir)?;
                PartialCopy { sled: open_sled(&folder)?, last_key: IVec::default(), written_bytes: 0 }
            }
        };
        if !guarded(|| copy.advance(old))? {
            self.copy = Some(copy);
            return Ok(None);
        }
        guarded(|| copy.sled.flush())?;
        let file = OpenOptions::new().read(true).write(true).open(folder.join(FILE))?;
        file.sync_all()?;
        Ok(Some((copy.sled, file)))
    }

    /// Puts the file of a complete copy in the place of the old one. After an error, either may be there.
    pub(super) fn publish(&mut self) -> io::Result<()> {
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(INDEX_PREFIX) {
                fs::remove_file(entry.path())?;
            }
        }
        sync_dir(&self.dir)?;
        fs::rename(self.dir.join(FOLDER).join(FILE), self.dir.join(FILE))?;
        self.not_below_bytes = 2 * self.file_bytes();
        sync_dir(&self.dir)
    }

    /// Drops an unfinished copy.
    pub(super) fn abandon(&mut self) {
        self.copy = None;
        // The rest of the folder may belong to the file that is in use.
        let _absent = fs::remove_file(self.dir.join(FOLDER).join(FILE));
    }

    fn give_up(&mut self, error: &io::Error) {
        tracing::warn!(%error, "the state store could not be compacted, so it keeps growing until the next attempt");
        self.abandon();
        self.not_below_bytes = self.file_bytes() / 4 * 5;
    }

    fn file_bytes(&self) -> u64 {
        fs::metadata(self.dir.join(FILE)).map_or(0, |file| file.len())
    }
}

impl PartialCopy {
    /// Copies the next keys, and returns whether they were the last ones.
    fn advance(&mut self, old: &sled::Db) -> sled::Result<bool> {
        let mut left_bytes = (STEP_PER_WRITTEN * self.written_bytes).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        self.written_bytes = 0;
        for entry in old.range((Bound::Excluded(self.last_key.clone()), Bound::Unbounded)) {
            let (key, value) = entry?;
            left_bytes = left_bytes.saturating_sub(key.len() + value.len() + PER_KEY_BYTES);
            self.sled.insert(&key, value)?;
            self.last_key = key;
            if left_bytes == 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn check_room(dir: &Path, bytes: u64) -> io::Result<()> {
    if free_bytes(dir)? < bytes + FREE_BYTES_MIN {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has no room for a copy"));
    }
    Ok(())
}

fn remove_copy(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir.join(FOLDER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
