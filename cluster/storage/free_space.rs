//! Measures the free space of a disk.

use std::{io, path::Path};

/// Free bytes on the disk of a file or directory, without the space that is reserved for root.
pub(super) fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}
