//! Locks and copies the data of a stopped node. A copy is needed because opening a log or a state store changes its
//! files.

use std::{
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::symlink,
    path::Path,
};

use tempfile::TempDir;

use super::OfflineError;
use crate::host::data_dir::{LOG_DIR, SNAPSHOT_DIR};

/// The prefix of the temporary folders that contain the copies. If an interruption leaves one behind, the next run in
/// the same directory removes it.
pub const COPIES: &str = "copies-of-stopped-nodes-";

/// Files in a data directory. Their names never change.
pub(super) const IDENTITY_FILE: &str = "identity";
const LOCK_FILE: &str = "LOCK";

/// Prevents the node from starting for as long as the returned file is open. Returns `None` if the directory is a copy
/// without a lock file.
pub(super) fn lock(dir: &Path) -> Result<Option<File>, OfflineError> {
    if !dir.join(IDENTITY_FILE).is_file() {
        return Err(OfflineError::NoNode(dir.to_owned()));
    }
    // The file is opened read-only, because the disk of a lost machine may be mounted read-only.
    let lock = match File::open(dir.join(LOCK_FILE)) {
        Ok(lock) => lock,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(OfflineError::at(dir)(error)),
    };
    match andante_storage::lock_file(&lock) {
        Ok(()) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(OfflineError::Running(dir.to_owned())),
        Err(TryLockError::Error(error)) => Err(OfflineError::at(dir)(error)),
    }
}

/// Creates a temporary folder for copies, and removes the folders that earlier runs left behind.
pub(super) fn folder(within: &Path) -> io::Result<TempDir> {
    for entry in fs::read_dir(within)? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes().starts_with(COPIES.as_bytes()) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    tempfile::Builder::new().prefix(COPIES).tempdir_in(within)
}

/// Copies the identity and the log. Snapshot files are never modified, so links to them are enough.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    fs::copy(from.join(IDENTITY_FILE), to.join(IDENTITY_FILE))?;
    copy_folder(&from.join(LOG_DIR), &to.join(LOG_DIR))?;
    let links = to.join(SNAPSHOT_DIR);
    fs::create_dir_all(&links)?;
    for entry in fs::read_dir(from.join(SNAPSHOT_DIR).canonicalize()?)? {
        let entry = entry?;
        symlink(entry.path(), links.join(entry.file_name()))?;
    }
    Ok(())
}

/// Copies a folder recursively.
pub(super) fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
