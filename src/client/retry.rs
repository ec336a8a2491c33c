//! Which failures allow a retry. Pure: statuses in, decisions out.
//!
//! | | never sent, node unusable | node drains | rejected before work | answer lost | refused |
//! |---|---|---|---|---|---|
//! | slates, scores and reads | retry | retry | retry after its delay | retry | no |
//! | Report and Reverse: one effect per token and kind | retry | retry | retry after its delay | retry | no |
//! | campaign writes: one effect per request id | retry | retry | retry after its delay | retry | no |
//! | writes without a request id | retry | retry | retry after its delay | no | no |
//!
//! A call for a slate is never repeated after `OVERLOADED`. A campaign that one node has no room for is sent to each of the others once.

use std::{error::Error, io, iter::successors, time::Duration};

use andante_env::Backoff;
use parking_lot::Mutex;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::home::OtherCluster;
use andante_api::{DOMAIN, reason};

/// Waits between attempts, and between probes of a failing node.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));

/// Kinds of calls by what a repeated one does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A request for scores. It changes nothing.
    Scoring,
    /// A finished slate. The node may wait for an allowance, and hands out tokens. Only the reply that is played can bill.
    Building,
    /// Changes nothing.
    Read,
    /// A write that counts each time.
    Once,
    /// An idempotent write: by its token and kind, by its request id, or because it sets absolute values.
    Write,
    /// A patient report. It is such a write, but the node may hold it for a while.
    Patient,
}

impl Kind {
    /// Whether a call without an answer may have changed something.
    pub(super) fn writes(self) -> bool {
        matches!(self, Self::Building | Self::Once | Self::Write | Self::Patient)
    }

    /// Whether a listener waits for the call. These calls are so frequent that their retries need a [`Budget`].
    pub(super) fn serves_listener(self) -> bool {
        matches!(self, Self::Scoring | Self::Building)
    }
}

/// What a failed attempt means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// No server received the request.
    NotSent,
    /// No server of the client's cluster received the request, and none will as client and node are configured: only
    /// one of them uses TLS, the client does not trust the node's certificate, or the node belongs to another cluster.
    Unusable,
    /// Not applied: the node drains.
    Draining,
    /// Not applied: this node takes no further campaigns. Others may.
    Full,
    /// Not applied: the node is overloaded or unavailable. Retry after this time.
    Busy(Option<Duration>),
    /// Applied or not. With a time the server said so, and when to retry; without one there was no answer.
    Unknown(Option<Duration>),
    /// Refused: a retry would fail the same way.
    Final,
}

impl Failure {
    /// Classifies a status.
    pub(super) fn of(status: &Status) -> Self {
        if causes(status).any(|cause| cause.is::<OtherCluster>()) {
            return Self::Unusable;
        }
        if causes(status).any(means_never_sent) {
            return if causes(status).any(is_about_tls) { Self::Unusable } else { Self::NotSent };
        }
        let details = status.get_error_details();
        let after = details.retry_info().and_then(|retry| retry.retry_delay);
        if let Some(info) = details.error_info().filter(|info| info.domain == DOMAIN) {
            match info.reason.as_str() {
                reason::TLS_NEEDED => return Self::Unusable,
                reason::DRAINING => return Self::Draining,
                reason::NODE_FULL => return Self::Full,
                reason::UNAVAILABLE | reason::OVERLOADED => return Self::Busy(after),
                reason::UNKNOWN_FATE | reason::DEADLINE | reason::INTERNAL => {
                    return Self::Unknown(Some(after.unwrap_or_default()));
                }
                // The status code says whether the connection broke.
                reason::BROKEN_CALL => {}
                _ => return Self::Final,
            }
        }
        match status.code() {
            Code::Unavailable
            | Code::Unknown
            | Code::Cancelled
            | Code::DeadlineExceeded
            | Code::Internal
            | Code::Aborted
            | Code::ResourceExhausted => Self::Unknown(None),
            _ => Self::Final,
        }
    }

    /// Whether a retry is safe.
    pub(super) fn allows_retry(self, kind: Kind) -> bool {
        match self {
            Self::NotSent | Self::Unusable | Self::Draining | Self::Full | Self::Busy(_) => true,
            Self::Unknown(_) => match kind {
                Kind::Once => false,
                Kind::Scoring | Kind::Building | Kind::Read | Kind::Write | Kind::Patient => true,
            },
            Self::Final => false,
        }
    }

    /// Whether the attempt may have been applied.
    pub(super) fn maybe_done(self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

/// Whether a node has refused a call for lack of time or room, or the client has skipped it for that reason.
pub(super) fn is_overloaded(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted && matches!(Failure::of(status), Failure::Busy(_))
}

/// The causes of a status, the most specific one last.
pub(super) fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    successors(status.source(), |&cause| cause.source())
}

/// Whether no server processed the request: the client could not connect, the connection closed before the request was
/// sent, or the server rejected the stream (HTTP/2 GOAWAY before this stream, or REFUSED_STREAM; RFC 9113, sections 6.8
/// and 8.7).
fn means_never_sent(cause: &(dyn Error + 'static)) -> bool {
    let rejected = |h2: &h2::Error| {
        h2.is_remote() && (h2.is_go_away() || (h2.is_reset() && h2.reason() == Some(h2::Reason::REFUSED_STREAM)))
    };
    cause.is::<tonic::ConnectError>()
        || cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled)
        || cause.downcast_ref().is_some_and(rejected)
}

/// Whether a connection failed because the other end sent something else than TLS, or an untrusted certificate.
fn is_about_tls(cause: &(dyn Error + 'static)) -> bool {
    cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::InvalidData)
}

/// Bounds the retries of scores and slates. During a long outage of some nodes, retries must not multiply the load of
/// the others.
#[derive(Debug)]
pub(super) struct Budget {
    /// In tenths of a retry.
    tenths: Mutex<u32>,
}

/// Earned by each call.
const EARNED_TENTHS: u32 = 2;
/// Cost of a retry.
const COST_TENTHS: u32 = 10;
/// Largest balance: enough for all calls in flight when a leader moves.
const SAVED_TENTHS_MAX: u32 = 10 * 1_000;

impl Default for Budget {
    fn default() -> Self {
        Self { tenths: Mutex::new(SAVED_TENTHS_MAX) }
    }
}

impl Budget {
    /// Counts a call.
    pub(super) fn earn(&self) {
        let mut tenths = self.tenths.lock();
        *tenths = (*tenths + EARNED_TENTHS).min(SAVED_TENTHS_MAX);
    }

    /// Pays for a retry; `false`: the budget is used up.
    pub(super) fn spend(&self) -> bool {
        let mut tenths = self.tenths.lock();
        match tenths.checked_sub(COST_TENTHS) {
            Some(left) => {
                *tenths = left;
                true
            }
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashMap, sync::Arc};

    use tonic_types::ErrorDetails;

    use super::*;

    fn server_error(code: Code, reason: &str, after_ms: Option<u64>) -> Status {
        let mut details = ErrorDetails::with_error_info(reason, DOMAIN, HashMap::new());
        details.set_retry_info(after_ms.map(Duration::from_millis));
        Status::with_error_details(code, "text", details)
    }

    fn caused(code: Code, cause: impl Error + Send + Sync + 'static) -> Status {
        let mut status = Status::new(code, "text");
        status.set_source(Arc::new(cause));
        status
    }

    #[test]
    fn which_failure_allows_a_retry_of_which_call() {
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        let plain = io::Error::new(io::ErrorKind::InvalidData, "the node does not use TLS");
        let delay = Some(Duration::from_millis(20));
        let yes = (true, true);
        let repeatable = (false, true);
        let never = (false, false);
        // Status, its failure, whether a retry is allowed: of writes that count each time, of idempotent calls.
        let table = [
            (caused(Code::Unavailable, tonic::ConnectError(refused.into())), Failure::NotSent, yes),
            (caused(Code::Unavailable, tonic::ConnectError(plain.into())), Failure::Unusable, yes),
            (server_error(Code::FailedPrecondition, reason::TLS_NEEDED, None), Failure::Unusable, yes),
            (server_error(Code::Unavailable, reason::DRAINING, None), Failure::Draining, yes),
            (server_error(Code::FailedPrecondition, reason::NODE_FULL, None), Failure::Full, yes),
            (server_error(Code::Unavailable, reason::UNAVAILABLE, Some(20)), Failure::Busy(delay), yes),
            (server_error(Code::ResourceExhausted, reason::OVERLOADED, Some(20)), Failure::Busy(delay), yes),
            (server_error(Code::Unknown, reason::UNKNOWN_FATE, Some(20)), Failure::Unknown(delay), repeatable),
            (
                server_error(Code::DeadlineExceeded, reason::UNKNOWN_FATE, None),
                Failure::Unknown(Some(Duration::ZERO)),
                repeatable,
            ),
            (
                server_error(Code::DeadlineExceeded, reason::DEADLINE, None),
                Failure::Unknown(Some(Duration::ZERO)),
                repeatable,
            ),
            (server_error(Code::Internal, reason::INTERNAL, None), Failure::Unknown(Some(Duration::ZERO)), repeatable),
            (server_error(Code::Cancelled, reason::BROKEN_CALL, None), Failure::Unknown(None), repeatable),
            (server_error(Code::ResourceExhausted, reason::MESSAGE_TOO_LARGE, None), Failure::Final, never),
            (server_error(Code::InvalidArgument, reason::INVALID_REQUEST, None), Failure::Final, never),
            (server_error(Code::NotFound, reason::NOT_FOUND, None), Failure::Final, never),
            (server_error(Code::Aborted, reason::STALE_ETAG, None), Failure::Final, never),
            (server_error(Code::FailedPrecondition, reason::BUDGET_TOO_LOW, None), Failure::Final, never),
            // From a broken connection or a proxy: the request may have been applied.
            (Status::unavailable("broken pipe"), Failure::Unknown(None), repeatable),
            (Status::resource_exhausted("slow down"), Failure::Unknown(None), repeatable),
            (Status::deadline_exceeded("too late"), Failure::Unknown(None), repeatable),
            (Status::unauthenticated("who are you"), Failure::Final, never),
            (Status::permission_denied("not for you"), Failure::Final, never),
            (Status::unimplemented("what"), Failure::Final, never),
        ];
        for (status, failure, (once, repeatable)) in table {
            let seen = Failure::of(&status);
            assert_eq!(seen, failure, "{status:?}");
            assert_eq!(seen.allows_retry(Kind::Once), once, "{status:?}");
            assert_eq!(
                [Kind::Scoring, Kind::Building, Kind::Read, Kind::Write].map(|kind| seen.allows_retry(kind)),
                [repeatable; 4],
                "{status:?}"
            );
        }
    }

    #[test]
    fn reasons_of_other_domains_are_ignored() {
        let mut details = ErrorDetails::new();
        details.set_error_info(reason::DRAINING, "another.domain", HashMap::new());
        let status = Status::with_error_details(Code::Unavailable, "text", details);
        assert_eq!(Failure::of(&status), Failure::Unknown(None));
    }

    #[test]
    fn five_calls_earn_one_retry() {
        let budget = Budget::default();
        let saved = (0..).take_while(|_| budget.spend()).count();
        assert_eq!(saved, 1_000);
        (0..50).for_each(|_| budget.earn());
        assert_eq!((0..).take_while(|_| budget.spend()).count(), 10);
    }
}
