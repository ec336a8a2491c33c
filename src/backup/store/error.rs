//! The errors of targets and schedules.

use std::path::PathBuf;

use crate::BackupError;

/// Why an operation on a target failed.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// An argument is invalid. The user must correct it.
    #[error("{0}")]
    Invalid(String),
    /// The storage service refused a request and would refuse it again. Check names, permissions and credentials.
    #[error("{what} failed: {why}")]
    Refused {
        /// The request, such as `listing s3://music`.
        what: String,
        /// The reason that the service gave.
        why: String,
    },
    /// The storage service is unreachable or busy. Retry later.
    #[error("{what} failed: {why}")]
    Unavailable {
        /// The request, such as `listing s3://music`.
        what: String,
        /// The error of the last attempt.
        why: String,
    },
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
            Self::Invalid(_)
            | Self::Refused { .. }
            | Self::NoSuchBackup(_)
            | Self::NoSchedule { .. }
            | Self::Busy(_) => true,
            Self::Backup(BackupError::Call(error)) => !error.transient(),
            Self::Unavailable { .. } | Self::Differs(_) | Self::Backup(_) => false,
        }
    }
}
