//! The exit codes for the errors of backups, recoveries, exports and play logs.

use andante_backup::{BackupError, TargetError, recover::RecoverError};
use andante_cluster::host::offline::OfflineError;
use andante_feed::ExportError;
use andante_file_store::StoreError;
use andante_ingest::IngestError;

use super::Failure;
use crate::exit_code::{FAILED, NOT_FOUND, REFUSED, UNAVAILABLE, USAGE};

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        let exit = match error {
            BackupError::Call(error) => return error.into(),
            BackupError::Occupied { .. } | BackupError::CannotPause(_) | BackupError::Newer(_) => REFUSED,
            BackupError::Offline(error) => return error.into(),
            BackupError::Missing(_) => NOT_FOUND,
            BackupError::Broken { .. } | BackupError::Replaced => UNAVAILABLE,
            BackupError::Damaged(_) | BackupError::Io { .. } => FAILED,
        };
        Failure::new(exit, error.to_string())
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        let exit = match error {
            StoreError::Invalid(_) => USAGE,
            StoreError::Refused { .. } => REFUSED,
            StoreError::Unavailable { .. } => UNAVAILABLE,
            StoreError::Io { .. } => FAILED,
        };
        Failure::new(exit, error.to_string())
    }
}

impl From<TargetError> for Failure {
    fn from(error: TargetError) -> Self {
        let exit = match error {
            TargetError::Backup(error) => return error.into(),
            TargetError::Store(error) => return error.into(),
            TargetError::NoSuchBackup(_) | TargetError::NoSchedule { .. } => NOT_FOUND,
            TargetError::Busy(_) => REFUSED,
            TargetError::Differs(_) | TargetError::Gone(_) | TargetError::Archive(_) => FAILED,
        };
        Failure::new(exit, error.to_string())
    }
}

impl From<ExportError> for Failure {
    fn from(error: ExportError) -> Self {
        let exit = match error {
            ExportError::Cluster(error) => return error.into(),
            ExportError::Target(error) => return error.into(),
            ExportError::Mismatch(_) => REFUSED,
            ExportError::Incomplete(_) | ExportError::Vanished(_) => UNAVAILABLE,
            ExportError::Damaged { .. } | ExportError::Encoding(_) => FAILED,
        };
        Failure::new(exit, error.to_string())
    }
}

impl From<IngestError> for Failure {
    fn from(error: IngestError) -> Self {
        match error {
            IngestError::Cluster(error) => error.into(),
            IngestError::Store(error) => error.into(),
            IngestError::Unreadable(why) => Failure::usage(why),
            IngestError::State(why) => Failure::new(REFUSED, why),
            IngestError::GaveUp(_) => Failure::new(UNAVAILABLE, error.to_string()),
        }
    }
}

impl From<OfflineError> for Failure {
    fn from(error: OfflineError) -> Self {
        let exit = match error {
            OfflineError::NoNode(_) => NOT_FOUND,
            OfflineError::Failed { .. } => FAILED,
            OfflineError::Running(_)
            | OfflineError::NotJoined(_)
            | OfflineError::ServeOnly(_)
            | OfflineError::OtherCluster(_)
            | OfflineError::SameNode { .. }
            | OfflineError::NotGiven(_)
            | OfflineError::Removed(_) => REFUSED,
        };
        Failure::new(exit, error.to_string())
    }
}

impl From<RecoverError> for Failure {
    fn from(error: RecoverError) -> Self {
        match error {
            RecoverError::Offline(error) => error.into(),
            RecoverError::NotNeeded(_) | RecoverError::Forked(_) => Failure::new(REFUSED, error.to_string()),
        }
    }
}
