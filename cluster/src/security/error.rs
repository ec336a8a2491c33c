//! Errors of keys and certificates.

use std::io;

/// Why a key or certificate cannot be made, read or used. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// It does not decode, or its parts do not match. Restore it or create a new one.
    #[error("{what}: {why}")]
    Unusable {
        /// The key or certificate that is unusable.
        what: &'static str,
        /// What is wrong with it.
        why: String,
    },
    /// The caller made an invalid request.
    #[error("{0}")]
    Refused(String),
    /// A file could not be read or written.
    #[error("{what}: {source}")]
    Io {
        /// Which file.
        what: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
}

impl SecurityError {
    pub(super) fn unusable(what: &'static str, why: impl ToString) -> Self {
        Self::Unusable { what, why: why.to_string() }
    }
}
