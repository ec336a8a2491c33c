//! sled with real syncs and compaction. It stops working after the first failed write.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use parking_lot::{Mutex, RwLock};

use super::{
    super::durable_files::sync_dir,
    compaction::Compaction,
    engine::{Batch, FILE, guarded, open_sled},
};

/// Number and interval of checks whether sled has released its file. Its IO threads hold it for the last
/// moments of their work after the database is dropped; a reopen in this process would fail meanwhile.
const RELEASE_CHECKS: u32 = 2_000;
const RELEASE_CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// Most bytes written between two syncs, unless a single batch has more. sled moves pages about in its file: a segment
/// whose pages were all written again elsewhere is used for something new as soon as those writes were *handed to the
/// kernel*, which may put the new content on the disk first. After a power loss then both are gone: synced records
/// with them. A segment is reused at the earliest one whole segment (512 KiB of sled's log) after it became free, and
/// not before a batch that freed it is complete. So what is written between two syncs stays well below a segment, and
/// a batch of any size begins with everything before it synced.
const UNSYNCED_BYTES: usize = 64 << 10;

/// One sled database.
pub(super) struct Db {
    dir: PathBuf,
    /// `None` once closed.
    open: RwLock<Option<Open>>,
    /// Set by a failed write: sled's memory and the file may differ after it.
    failed: AtomicBool,
    /// Held while writing, syncing or compacting. It is taken before `open`.
    writer: Mutex<Writer>,
}

struct Open {
    sled: sled::Db,
    /// A second handle to sled's file: `flush` starts writing but does not wait for the disk, a sync of this handle
    /// does.
    file: File,
}

struct Writer {
    /// Bytes written since the last sync.
    unsynced_bytes: usize,
    compaction: Compaction,
}

impl Db {
    /// Opens or creates the database in `dir`. Anything in it that can't be understood is `InvalidData`.
    pub(super) fn open(dir: &Path) -> io::Result<Self> {
        let sled = open_sled(dir)?;
        let file = OpenOptions::new().read(true).write(true).open(dir.join(FILE))?;
        // Done at each open, because a crash may have interrupted the first one.
        file.sync_all()?;
        File::open(dir.join("conf"))?.sync_all()?;
        sync_dir(dir)?;
        if let Some(parent) = dir.parent() {
            sync_dir(parent)?;
        }
        Ok(Self {
            dir: dir.to_owned(),
            open: RwLock::new(Some(Open { sled, file })),
            failed: AtomicBool::new(false),
            writer: Mutex::new(Writer { unsynced_bytes: 0, compaction: Compaction::new(dir)? }),
        })
    }

    /// Reads from the database. An error concerns only this call.
    pub(super) fn read<T>(&self, call: impl FnOnce(&sled::Db) -> sled::Result<T>) -> io::Result<T> {
        self.with(|open| guarded(|| call(&open.sled)))
    }

    /// Applies a batch. After an error the database is unusable.
    pub(super) fn write(&self, batch: Batch) -> io::Result<()> {
        let writer = &mut *self.writer.lock();
        self.with(|open| {
            let cost_bytes = batch.cost_bytes();
            if writer.unsynced_bytes > 0 && writer.unsynced_bytes + cost_bytes > UNSYNCED_BYTES {
                self.sync_locked(open, writer)?;
            }
            writer.unsynced_bytes += cost_bytes;
            writer.compaction.mirror(&batch);
            self.fatal(guarded(|| open.sled.apply_batch(batch.into_sled())))
        })
    }

    /// Waits until all that was written is on the disk. After an error the database is unusable.
    pub(super) fn sync(&self) -> io::Result<()> {
        let writer = &mut *self.writer.lock();
        self.with(|open| self.sync_locked(open, writer))
    }

    fn sync_locked(&self, open: &Open, writer: &mut Writer) -> io::Result<()> {
        self.fatal(guarded(|| open.sled.flush()))?;
        self.fatal(open.file.sync_data())?;
        writer.unsynced_bytes = 0;
        Ok(())
    }

    /// Takes one step of a compaction, if the file is too large for records of this size. An iterator that is older than
    /// the last step keeps reading the old file. After an error the database is unusable.
    pub(super) fn compact(&self, record_bytes: u64) -> io::Result<()> {
        let compaction = &mut self.writer.lock().compaction;
        let Some((sled, file)) = self.with(|open| Ok(compaction.step(&open.sled, record_bytes)))? else {
            return Ok(());
        };
        self.fatal(compaction.publish())?;
        let old = self.open.write().replace(Open { sled, file });
        self.fatal(discard(old))
    }

    /// Syncs and closes; waits until the files can be opened again. Later calls fail.
    pub(super) fn close(&self) -> io::Result<()> {
        let synced = self.sync();
        self.release()?;
        synced
    }

    /// Bytes of all files; 0 when the directory can't be read.
    pub(super) fn size_bytes(&self) -> u64 {
        let Ok(files) = fs::read_dir(&self.dir) else { return 0 };
        files.flatten().filter_map(|file| file.metadata().ok()).filter(|m| m.is_file()).map(|m| m.len()).sum()
    }

    fn with<T>(&self, call: impl FnOnce(&Open) -> io::Result<T>) -> io::Result<T> {
        if self.failed.load(Ordering::Acquire) {
            return Err(io::Error::other("the state store failed before; it has to be opened again"));
        }
        match &*self.open.read() {
            Some(open) => call(open),
            None => Err(io::Error::other("the state store is closed")),
        }
    }

    fn fatal<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if result.is_err() {
            self.failed.store(true, Ordering::Release);
        }
        result
    }

    fn release(&self) -> io::Result<()> {
        let compaction = &mut self.writer.lock().compaction;
        let Some(Open { sled, file }) = self.open.write().take() else { return Ok(()) };
        compaction.abandon();
        discard(sled)?;
        for _ in 0..RELEASE_CHECKS {
            match file.try_lock() {
                Ok(()) => return file.unlock(),
                Err(TryLockError::WouldBlock) => thread::sleep(RELEASE_CHECK_INTERVAL),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "sled keeps its files open after it was closed"))
    }
}

impl Drop for Db {
    fn drop(&mut self) {
        if let Err(error) = self.release() {
            tracing::warn!(%error, dir = %self.dir.display(), "closing the state store");
        }
    }
}

/// Drops a database. sled writes when it is dropped, so it may panic.
fn discard<T>(database: T) -> io::Result<()> {
    guarded(|| {
        drop(database);
        Ok(())
    })
}
