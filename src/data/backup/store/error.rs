//! The errors of targets and schedules.

use std::path::PathBuf;

use andante_file_store::StoreError;

use crate::BackupError;

/// Why an operation on a target failed.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// An argument is invalid, or the directory or the storage service has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The named object had a different content when it was read back. Retry.
    #[error("the object {0} was uploaded, but reading it back returned different content")]
    Differs(String),
    /// The named target has no complete backup that matches the request.
    #[error("no matching complete backup was found in {0}. Run `andante backup list` to see its backups")]
    NoSuchBackup(String),
    /// The cluster knows no schedule for the target.
    #[error("the cluster has no backup schedule for {target}{}", scheduled_targets(targets))]
    NoSchedule {
        /// The target that the user named.
        target: String,
        /// The targets that have a schedule.
        targets: Vec<String>,
    },
    /// Another process has locked the directory.
    #[error("another process is already making backups in {}", .0.display())]
    Busy(PathBuf),
    /// The directory has lost the lock file that the scheduler created. Retry, because it may come back.
    #[error(
        "{} has been unmounted, moved or emptied, so no backup is made until it is back. To begin anew there, restart \
         the command",
        .0.display()
    )]
    Gone(PathBuf),
    /// The archive was changed by somebody else. Retry, after reading it again.
    #[error("{0}")]
    Archive(String),
    /// Creating or verifying a backup failed.
    #[error(transparent)]
    Backup(#[from] BackupError),
}

fn scheduled_targets(targets: &[String]) -> String {
    if targets.is_empty() { String::new() } else { format!(". Backups are scheduled for {}", targets.join(", ")) }
}

impl TargetError {
    /// Returns whether a retry would fail in the same way.
    pub fn is_final(&self) -> bool {
        match self {
            Self::Store(error) => error.is_final(),
            Self::NoSuchBackup(_) | Self::NoSchedule { .. } | Self::Busy(_) => true,
            Self::Backup(BackupError::Call(error)) => !error.transient(),
            Self::Differs(_) | Self::Gone(_) | Self::Archive(_) | Self::Backup(_) => false,
        }
    }
}
