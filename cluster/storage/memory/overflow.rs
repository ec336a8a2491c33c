//! The in-memory twin of the folder of dropped rows.

use std::{collections::BTreeMap, io, sync::Arc};

use parking_lot::Mutex;

use super::faults::Faults;
use crate::OverflowFolder;

#[derive(Default)]
struct Disk {
    files: BTreeMap<String, Vec<u8>>,
    /// Counts opens and crashes. A folder that was opened before the last one is dead.
    opened: u64,
    /// The free bytes without any file. `None` means that there is no limit.
    room_bytes: Option<u64>,
    faults: Faults,
}

/// What survives a crash, which is every published file.
#[derive(Clone, Default)]
pub struct MemoryOverflowDisk(Arc<Mutex<Disk>>);

impl MemoryOverflowDisk {
    /// Opens the folder.
    pub fn open(&self) -> Arc<dyn OverflowFolder> {
        let mut disk = self.0.lock();
        disk.opened += 1;
        Arc::new(Folder { disk: self.clone(), opened: disk.opened })
    }

    /// The names of the files.
    pub fn names(&self) -> Vec<String> {
        self.0.lock().files.keys().cloned().collect()
    }

    /// Flips a bit in the middle of each file.
    pub fn damage_files(&self) {
        for content in self.0.lock().files.values_mut() {
            let middle = content.len() / 2;
            content[middle] ^= 1;
        }
    }

    /// Sets the free bytes that the disk has without any of these files.
    pub fn set_room_bytes(&self, room_bytes: u64) {
        self.0.lock().room_bytes = Some(room_bytes);
    }

    /// Makes open folders fail.
    pub(super) fn crash(&self) {
        self.0.lock().opened += 1;
    }

    pub(super) fn wipe(&self) {
        self.crash();
        self.0.lock().files.clear();
    }

    pub(super) fn faults<T>(&self, call: impl FnOnce(&mut Faults) -> T) -> T {
        call(&mut self.0.lock().faults)
    }
}

struct Folder {
    disk: MemoryOverflowDisk,
    opened: u64,
}

impl Folder {
    fn disk(&self) -> io::Result<parking_lot::MutexGuard<'_, Disk>> {
        let disk = self.disk.0.lock();
        if disk.opened != self.opened {
            return Err(io::Error::other("the disk was opened again or crashed"));
        }
        Ok(disk)
    }
}

impl OverflowFolder for Folder {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        Ok(self.disk()?.files.iter().map(|(name, content)| (name.clone(), content.len() as u64)).collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.disk()?.files.get(name).cloned().ok_or(io::ErrorKind::NotFound.into())
    }

    fn publish(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut disk = self.disk()?;
        disk.faults.check_space()?;
        disk.files.insert(name.to_owned(), content.to_vec());
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk()?.files.remove(name);
        Ok(())
    }

    fn sync_removals(&self) -> io::Result<()> {
        self.disk().map(drop)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let disk = self.disk()?;
        if disk.faults.full {
            return Ok(0);
        }
        let used_bytes = disk.files.values().map(|content| content.len() as u64).sum();
        Ok(disk.room_bytes.unwrap_or(u64::MAX).saturating_sub(used_bytes))
    }
}
