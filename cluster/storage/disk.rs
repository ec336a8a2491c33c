//! The stores of a real node.

use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path, sync::Arc};

use super::{
    EngineLogStore, LogEngineConfig, LogStore, OverflowFolder, SledState, SnapshotFiles, SnapshotStore, StateStore,
    Stores, free_space::free_bytes, overflow::OverflowFiles,
};
use andante_env::{Blocking, Clock};

/// Lets no other user read or change the files and directories that this process creates from now on. This protects
/// a node's data in a directory whose own mode the node cannot change.
pub fn keep_new_files_private() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

/// The blocks of all files below a directory. Links are not followed, and files that vanish meanwhile do not count.
fn used_bytes(dir: &Path) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(size).sum()
}

/// raft-engine, sled and plain files.
pub struct DiskStores {
    clock: Arc<dyn Clock>,
    log: LogEngineConfig,
}

impl DiskStores {
    /// `clock` measures syncs and schedules writes of the log's watermark file.
    pub fn new(clock: Arc<dyn Clock>, log: LogEngineConfig) -> Self {
        Self { clock, log }
    }
}

impl Stores for DiskStores {
    fn open_log(&self, dir: &Path, blocking: &dyn Blocking) -> io::Result<Arc<dyn LogStore>> {
        Ok(Arc::new(EngineLogStore::open(dir, &self.log, self.clock.clone(), blocking)?))
    }

    fn open_state(&self, dir: &Path, _blocking: &dyn Blocking) -> io::Result<Arc<dyn StateStore>> {
        Ok(Arc::new(SledState::open(dir)?))
    }

    fn open_snapshots(&self, dir: &Path, _blocking: &dyn Blocking) -> io::Result<Arc<dyn SnapshotStore>> {
        Ok(Arc::new(SnapshotFiles::open(dir)?))
    }

    fn open_overflow(&self, dir: &Path) -> io::Result<Arc<dyn OverflowFolder>> {
        Ok(Arc::new(OverflowFiles::open(dir)?))
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        free_bytes(dir)
    }

    fn used_bytes(&self, dir: &Path) -> u64 {
        used_bytes(dir)
    }
}

#[cfg(test)]
mod tests {
    use andante_env::{OsThreads, SystemClock};

    use super::*;

    #[test]
    fn all_stores_open_and_free_space_is_known() {
        let dir = tempfile::tempdir().unwrap();
        let stores = DiskStores::new(Arc::new(SystemClock::default()), LogEngineConfig::default());
        stores.open_log(&dir.path().join("log"), &OsThreads).unwrap().close().unwrap();
        stores.open_state(&dir.path().join("state"), &OsThreads).unwrap().close().unwrap();
        stores.open_snapshots(&dir.path().join("snapshots"), &OsThreads).unwrap();
        assert!(stores.free_bytes(dir.path()).unwrap() > 0);
        assert!(stores.free_bytes(&dir.path().join("missing")).is_err());
    }

    #[test]
    fn used_space_covers_nested_files_but_neither_holes_nor_links() {
        const MIB: u64 = 1 << 20;
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        // A file system that compresses must not be able to shrink the content.
        let mut content = vec![0; MIB as usize];
        andante_env::Rng::fill(&andante_env::SystemRng, &mut content);
        fs::write(dir.path().join("log/1"), content).unwrap();
        fs::File::open(dir.path().join("log/1")).unwrap().sync_all().unwrap();
        fs::File::create(dir.path().join("holes")).unwrap().set_len(100 * MIB).unwrap();
        std::os::unix::fs::symlink(dir.path(), dir.path().join("loop")).unwrap();
        assert_eq!(used_bytes(dir.path()) / MIB, 1);
    }
}
