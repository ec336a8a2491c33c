//! Errors of backups.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use andante_base::feature::FINISH_UPGRADE;
use andante_client::CallError;
use andante_cluster::host::offline::OfflineError;

/// Why a backup or a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The directory already contains files, and nothing was changed. Choose another directory.
    #[error("{} {why}", dir.display())]
    Occupied {
        /// The directory that the user named.
        dir: PathBuf,
        /// The rest of the message, which says what the directory contains.
        why: String,
    },
    /// The directory does not exist.
    #[error("the directory {} does not exist", .0.display())]
    Missing(PathBuf),
    /// The backup is incomplete or damaged. The list has one entry for each problem.
    #[error("the backup is incomplete or damaged:{}", Lines(.0))]
    Damaged(Vec<String>),
    /// The cluster has this feature level, so some of its nodes may ignore the pause of a restore. Nothing was changed.
    #[error("the cluster has feature level {0}, which is too low for a restore by this program. {FINISH_UPGRADE}")]
    CannotPause(u32),
    /// The backup has commands or records of this feature level, which the program does not know. Nothing was changed.
    #[error("the backup has feature level {0}, which this program cannot replay. Use the version that the nodes run")]
    Newer(u32),
    /// The cluster was recovered or restored during the backup, so its shards may not fit together. Try again.
    #[error("the cluster was recovered or restored during the backup")]
    Replaced,
    /// A file can't be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The data of a stopped node can't be read.
    #[error(transparent)]
    Offline(#[from] OfflineError),
    /// The cluster refused a call or did not answer.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A shard could not be read completely in any attempt.
    #[error("shard {shard} could not be read: {why}")]
    Broken {
        /// The number of the shard.
        shard: u32,
        /// The last attempt's error.
        why: String,
    },
}

impl BackupError {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        |source| Self::Io { path, source }
    }
}

/// Shows each text on its own line.
struct Lines<'a>(&'a [String]);

impl fmt::Display for Lines<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|line| write!(f, "\n  {line}"))
    }
}
