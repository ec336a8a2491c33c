//! Opens and calls sled, with its errors and panics as `io::Error`.

use std::{
    fs, io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use sled::IVec;

use super::super::invalid_data;

/// The name of sled's main file.
pub(super) const FILE: &str = "db";

/// Limit of sled's page cache. The state of a shard lives in memory as its book; sled only needs the pages that it is
/// changing, and everything once at start. It counts pages as they are on disk: in memory they take several times as much.
const CACHE_BYTES: u64 = 16 << 20;

/// What a changed key costs in sled's log beyond its own bytes: headers, and its share of leaves written again.
pub(super) const PER_KEY_BYTES: usize = 256;

/// Changes that become visible together.
#[derive(Default)]
pub(super) struct Batch {
    changes: Vec<(IVec, Option<IVec>)>,
    bytes: usize,
}

impl Batch {
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.bytes += key.len() + value.len();
        self.changes.push((key.into(), Some(value.into())));
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.bytes += key.len();
        self.changes.push((key.into(), None));
    }

    /// What it adds to sled's log, roughly.
    pub(super) fn cost_bytes(&self) -> usize {
        self.bytes + self.changes.len() * PER_KEY_BYTES
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = &(IVec, Option<IVec>)> {
        self.changes.iter()
    }

    pub(super) fn into_sled(self) -> sled::Batch {
        let mut batch = sled::Batch::default();
        for (key, value) in self.changes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        batch
    }
}

/// Opens or creates the database in `dir`. Anything in it that can't be understood is `InvalidData`.
pub(super) fn open_sled(dir: &Path) -> io::Result<sled::Db> {
    fs::create_dir_all(dir)?;
    // sled's own background flusher would only log that a sync failed, so the caller does all syncing.
    let config = sled::Config::new().path(dir).cache_capacity(CACHE_BYTES).flush_every_ms(None);
    guarded(|| config.open()).map_err(|error| match error.kind() {
        // Damage: this store never changes sled's parameters, so they can't be unsupported.
        io::ErrorKind::InvalidInput | io::ErrorKind::UnexpectedEof => invalid_data(error.to_string()),
        // sled has no error kind for this, only a text.
        _ if error.to_string().contains("could not acquire lock") => io::Error::new(io::ErrorKind::ResourceBusy, error),
        _ => error,
    })
}

/// Calls sled. It panics on some kinds of damage; that is an error of the data, not of this program.
pub(super) fn guarded<T>(call: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(io::Error::from),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
            Err(invalid_data(format!("sled panicked: {text}")))
        }
    }
}
