//! The errors of a target.

use std::{
    io,
    path::{Path, PathBuf},
};

/// Why a target can't be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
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
    /// A local file can't be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

impl StoreError {
    pub(crate) fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        |source| Self::Io { path, source }
    }

    /// Returns whether a retry would fail in the same way.
    pub fn is_final(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::Refused { .. })
    }
}
