//! The errors that end a run. None of them loses a row of a file, because the next run reads it again.

use andante_client::CallError;
use andante_file_store::StoreError;

/// Why a log has not been read to its end.
#[derive(Debug, thiserror::Error)]
pub enum IngestError {
    /// The cluster has refused a call, for example because the access token lacks a role.
    #[error(transparent)]
    Cluster(#[from] CallError),
    /// The source, the state or the file of rejects cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The input is not a log, or does not fit the mapping. The message says what to change.
    #[error("{0}")]
    Unreadable(String),
    /// The state belongs to another source, or another process uses it.
    #[error("{0}")]
    State(String),
    /// An outage has lasted longer than the caller wants to wait. Run again later.
    #[error("gave up waiting: {0}")]
    GaveUp(String),
}
