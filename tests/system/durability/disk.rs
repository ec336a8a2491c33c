//! A disk whose power can be cut: ext4 on a loop device.

use std::{path::PathBuf, process::Command};

use crate::common::succeed;

/// This is more than the free space that a node requires. The image is a sparse file.
const IMAGE_BYTES: u64 = 3 << 30;
/// With this option only a sync writes the journal during a test.
const MOUNT_OPTIONS: &str = "commit=300";
/// Calls `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`. From then on nothing reaches the device, not even the
/// journal that is still in memory.
const CUT: &str = "import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587d, struct.pack('I', 2))";

/// A mounted disk. Dropping it unmounts and removes it.
#[derive(Debug)]
pub(super) struct Disk {
    device: String,
    dir: tempfile::TempDir,
}

impl Disk {
    /// Creates and mounts a disk.
    ///
    /// # Errors
    /// What the machine lacks.
    pub(super) fn new() -> Result<Self, String> {
        succeed(Command::new("python3").args(["-c", "import fcntl"]))?;
        let dir = tempfile::tempdir().expect("a temporary folder");
        let image = dir.path().join("disk.img");
        std::fs::File::create(&image).and_then(|file| file.set_len(IMAGE_BYTES)).map_err(|e| e.to_string())?;
        succeed(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image))?;
        let device = succeed(Command::new("losetup").args(["--find", "--show"]).arg(&image))?;
        let disk = Self { device, dir };
        std::fs::create_dir(disk.path()).map_err(|e| e.to_string())?;
        disk.mount()?;
        Ok(disk)
    }

    /// The mount point.
    pub(super) fn path(&self) -> PathBuf {
        self.dir.path().join("disk")
    }

    fn mount(&self) -> Result<String, String> {
        succeed(Command::new("mount").args(["-t", "ext4", "-o", MOUNT_OPTIONS, &self.device]).arg(self.path()))
    }

    /// Cuts the power. Whatever was not synced is gone, and every further write fails.
    pub(super) fn cut_power(&self) {
        succeed(Command::new("python3").args(["-c", CUT]).arg(self.path())).expect("ext4 can be shut down");
    }

    /// Mounts the disk again, as after a reboot. No process may still be using it.
    pub(super) fn power_on(&self) {
        succeed(Command::new("umount").arg(self.path())).expect("no process uses the disk");
        self.mount().expect("the disk comes back");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The unmount is lazy, so that a process that is still ending cannot prevent it.
        let _ = succeed(Command::new("umount").arg("-l").arg(self.path()));
        let _ = succeed(Command::new("losetup").args(["-d", &self.device]));
    }
}
