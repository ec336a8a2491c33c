//! Locks a file against other processes.

use std::{
    fs::{File, TryLockError},
    thread,
    time::Duration,
};

/// The attempts to lock a file that another process holds, and the pause after each.
const ATTEMPTS: u32 = 100;
const PAUSE: Duration = Duration::from_millis(10);

/// Locks a file exclusively until it is closed.
///
/// A child process shares its parent's locks until it has started its own program. A lock that this process has just
/// released may therefore last a moment longer, so the function tries for up to a second.
///
/// # Errors
/// `WouldBlock` if another process keeps the lock.
pub fn lock_file(file: &File) -> Result<(), TryLockError> {
    for _ in 1..ATTEMPTS {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => thread::sleep(PAUSE),
            result => return result,
        }
    }
    file.try_lock()
}
