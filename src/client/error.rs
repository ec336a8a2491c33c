//! Why a call has no result.

use std::{fmt, time::Duration};

use tonic::Status;

/// The unreachable addresses, each with the last connection error.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unreached(Vec<(String, String)>);

impl Unreached {
    pub(super) fn note(&mut self, address: &str, cause: String) {
        match self.0.iter_mut().find(|(known, _)| known == address) {
            Some((_, last)) => *last = cause,
            None => self.0.push((address.to_owned(), cause)),
        }
    }
}

impl fmt::Display for Unreached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown: Vec<_> = self.0.iter().map(|(address, cause)| format!("{address} ({cause})")).collect();
        f.write_str(&shown.join(", "))
    }
}

/// Why a call has no result, by what the caller can do about it. Never contains the access token.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallError {
    /// A server refused the call: nothing was changed, and a retry would be refused again. Change the request.
    #[error("{0}")]
    Refused(Status),
    /// Not applied before the deadline, or no address can be used because only one side has TLS or the client does not
    /// trust the nodes' certificates. Try again later.
    #[error("the call was not applied within {deadline:?}. The last error was: {status}")]
    NotDone {
        /// The call's deadline.
        deadline: Duration,
        /// The last error that a server sent; without one, the last attempt's error.
        status: Status,
    },
    /// No address accepted a connection: nothing was applied.
    #[error("no node answers at {0}")]
    Unreachable(Unreached),
    /// Applied or not: there was no conclusive answer. Repeating a write with the same request id, or an event with its
    /// token, is safe; repeating the request for a slate hands out new tokens.
    #[error(
        "no answer came within {deadline:?}, so the call may or may not have been applied. The last error was: {status}"
    )]
    Unknown {
        /// The call's deadline.
        deadline: Duration,
        /// The last attempt's error.
        status: Status,
    },
}

impl CallError {
    /// Whether the same call may succeed later.
    pub fn transient(&self) -> bool {
        !matches!(self, Self::Refused(_))
    }

    /// Whether the call may have been applied.
    pub fn maybe_done(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }

    /// The last server's or connection's error; `None` if no address was reachable.
    pub fn status(&self) -> Option<&Status> {
        match self {
            Self::Refused(status) | Self::NotDone { status, .. } | Self::Unknown { status, .. } => Some(status),
            Self::Unreachable(_) => None,
        }
    }
}
