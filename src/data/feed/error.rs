//! The errors of an export. None of them loses or repeats a row.

use andante_client::CallError;
use andante_file_store::StoreError;

/// Why an export, or one step of it, has failed.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// A call to the cluster has failed.
    #[error(transparent)]
    Cluster(#[from] CallError),
    /// The target could not be read or written.
    #[error(transparent)]
    Target(#[from] StoreError),
    /// The target is gone, has been replaced or belongs to another reader, or the options contradict the reader. The
    /// message says what to change.
    #[error("{0}")]
    Mismatch(String),
    /// The shard lacks rows that were read or reserved a moment ago. Retry.
    #[error("shard {0} did not return all rows of its next batch")]
    Incomplete(u32),
    /// The file at this path was there a moment ago. Retry.
    #[error("the file {0} has disappeared from the target")]
    Vanished(String),
    /// A file in the target cannot be decoded. Somebody must replace or remove it.
    #[error("the file {path} cannot be read: {why}. Replace it with a copy, or move it out of the target")]
    Damaged {
        /// Its path in the target.
        path: String,
        /// What is wrong with it.
        why: String,
    },
    /// The Parquet library has refused the rows. This is a bug in Andante.
    #[error("the rows could not be encoded: {0}")]
    Encoding(#[from] parquet::errors::ParquetError),
}

impl ExportError {
    /// Whether a running exporter tries again. That includes refusals of the storage service, because somebody can
    /// renew credentials or permissions while the cluster keeps the rows.
    pub(crate) fn is_retried(&self) -> bool {
        match self {
            Self::Cluster(error) => error.transient(),
            Self::Target(_) | Self::Incomplete(_) | Self::Vanished(_) => true,
            Self::Mismatch(_) | Self::Damaged { .. } | Self::Encoding(_) => false,
        }
    }

    /// Returns a function for `map_err` that blames the file at this path.
    pub(crate) fn damaged<E: ToString>(path: &str) -> impl FnOnce(E) -> Self {
        move |why| Self::Damaged { path: path.to_owned(), why: why.to_string() }
    }
}
