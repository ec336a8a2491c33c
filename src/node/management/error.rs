//! Maps all errors to gRPC statuses with google.rpc details.
//!
//! ErrorInfo is always present: domain [`DOMAIN`] and a [`reason`] that scripts can rely on. BadRequest names each
//! invalid field, RetryInfo says when a retry makes sense.
//!
//! Messages are for people, and no code may inspect them. [`words`] says how they write settings and amounts.

use std::{collections::HashMap, time::Duration};

use andante_api::{DOMAIN, reason};
use andante_base::{
    access::{AccessError, Denied, Role},
    feature, words,
    work::{Refused, Stalled},
};
use andante_campaign::{proto, version::Version};
use andante_cluster::{
    host::{OperationError, ProposeError, SettingError},
    security::SecurityError,
};
use andante_formats::value::money_text;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, FieldViolation, StatusExt};

use crate::{ReadError, WriteError};

/// The header from which the retry policies of gRPC's own libraries take the time before a retry.
const PUSHBACK: &str = "grpc-retry-pushback-ms";
/// A shorter time is left out of that header. It would replace a policy's backoff, and use up its attempts too soon.
const PUSHBACK_MIN_MS: u64 = 1_000;
/// Time before a retry when the outcome of a write is unknown: about an election.
const UNKNOWN_RETRY_MS: u64 = 200;
/// Time before a retry after a conflict, and without a leader of the directory: a write takes milliseconds, an election
/// a second.
const CONFLICT_RETRY_MS: u64 = 50;
const LEADER_RETRY_MS: u64 = 200;
/// Time before a retry when the directory does not answer.
const OPERATION_RETRY_MS: u64 = 200;

/// Why an RPC has no result.
#[derive(Debug, Clone)]
pub enum ApiError {
    /// The request is invalid; nothing changed.
    Invalid(Vec<FieldViolation>),
    /// There is no campaign of this name.
    NotFound(String),
    /// The campaign of this name was deleted then; its final ledger is still kept.
    Deleted(String, u64),
    /// A read failed; nothing changed.
    Read(ReadError),
    /// A write failed, or its outcome is unknown.
    Write(WriteError),
    /// The operator's clock and the node's differ.
    ClockDiffers(String),
    /// The call was not admitted; nothing changed.
    Overloaded(Refused),
    /// The caller stopped reading or sending a stream. Its earlier writes may have been applied.
    Stalled {
        /// Whether the call writes.
        writes: bool,
    },
    /// The server is stopping; nothing changed.
    Draining,
    /// The deadline passed. A write may have been applied.
    Deadline {
        /// Whether the call writes.
        writes: bool,
    },
    /// A handler panicked.
    Internal,
    /// The caller may not do this; nothing changed.
    Denied(Denied),
    /// No access token with this id.
    NoSuchToken,
    /// The number of access tokens, of blocked tracks or of a report's rows is at its limit.
    TooMany(String),
    /// A file and the cluster have changed the same setting; nothing changed.
    Conflict(String),
    /// The cluster would lose its last operator.
    LastOperator(String),
    /// The number of token keys is at its limit.
    TooManyKeys(String),
    /// The cluster has no authority.
    NoAuthority,
    /// An operation can't succeed; nothing changed.
    Impossible(String),
    /// The plan or the etag of an operation is stale; nothing changed.
    StalePlan(String),
    /// There is no operation with this number.
    NoSuchOperation(u64),
    /// There is no such shard, node or campaign.
    NoSuchSubject(String),
    /// A backup can't be restored here, for this reason.
    NotRestorable(String),
    /// The cluster's feature level is too low; nothing changed.
    FeatureLevel {
        /// The cluster's.
        level: u32,
        /// The message.
        text: String,
    },
    /// The cluster's settings have changed since the caller read them; nothing changed.
    StaleSettings {
        /// Their revision.
        revision: u64,
        /// The message.
        text: String,
    },
}

impl ApiError {
    /// Refuses a call if the cluster's `level` is below the `needed` one. `what` names the things that need it.
    pub fn unless_level(level: u32, needed: u32, what: &str) -> Result<(), Self> {
        if level >= needed {
            return Ok(());
        }
        let finding = format!("{what} need feature level {needed}, but the cluster uses level {level}");
        let text = words::with_remedy(&finding, feature::FINISH_UPGRADE);
        Err(ApiError::FeatureLevel { level, text })
    }

    /// One invalid field.
    pub fn invalid(field: impl Into<String>, description: impl Into<String>) -> Self {
        ApiError::Invalid(vec![FieldViolation::new(field, description)])
    }
}

impl From<ReadError> for ApiError {
    fn from(error: ReadError) -> Self {
        ApiError::Read(error)
    }
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> Self {
        ApiError::Overloaded(refused)
    }
}

impl From<WriteError> for ApiError {
    fn from(error: WriteError) -> Self {
        ApiError::Write(error)
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::Invalid(violations) => {
                let mut text = String::from("the request is invalid");
                if let Some(first) = violations.first() {
                    text = format!("{text}: {}: {}", first.field, first.description);
                }
                if violations.len() > 1 {
                    text = format!("{text} (and {} more)", violations.len() - 1);
                }
                let mut details = info(reason::INVALID_REQUEST, []);
                details.set_bad_request(violations);
                status(Code::InvalidArgument, text, details)
            }
            ApiError::NotFound(name) => {
                plain(Code::NotFound, reason::NOT_FOUND, format!("there is no campaign {name:?}"))
            }
            ApiError::Deleted(name, deleted_ms) => plain(Code::NotFound, reason::NOT_FOUND, deleted(&name, deleted_ms)),
            ApiError::Read(error) => {
                let text = error.to_string();
                match error {
                    ReadError::Unavailable { retry_after_ms, .. } => {
                        retry(Code::Unavailable, reason::UNAVAILABLE, text, retry_after_ms)
                    }
                    ReadError::Overloaded { retry_after_ms } => {
                        retry(Code::ResourceExhausted, reason::OVERLOADED, text, retry_after_ms)
                    }
                }
            }
            ApiError::Write(error) => write_status(error),
            ApiError::ClockDiffers(detail) => plain(Code::FailedPrecondition, reason::CLOCK_DIFFERS, detail),
            ApiError::Overloaded(refused) => {
                let after_ms = refused.retry_after().as_millis() as u64;
                retry(Code::ResourceExhausted, reason::OVERLOADED, refused.to_string(), after_ms)
            }
            ApiError::Stalled { writes } => {
                let (code, reason) = if writes {
                    (Code::Unknown, reason::UNKNOWN_FATE)
                } else {
                    (Code::Unavailable, reason::UNAVAILABLE)
                };
                retry(code, reason, Stalled.to_string(), UNKNOWN_RETRY_MS)
            }
            ApiError::Draining => {
                plain(Code::Unavailable, reason::DRAINING, "the node is shutting down, so it refused this call".into())
            }
            ApiError::Deadline { writes: true } => retry(
                Code::DeadlineExceeded,
                reason::UNKNOWN_FATE,
                "the deadline passed, and the write may or may not have been applied. Retry with the same request id \
                 to find out"
                    .into(),
                UNKNOWN_RETRY_MS,
            ),
            ApiError::Deadline { writes: false } => plain(
                Code::DeadlineExceeded,
                reason::DEADLINE,
                "the deadline passed before the node could answer. Nothing was changed".into(),
            ),
            // Clients of earlier releases know only the role `campaign` for reads, and that role allows them too.
            ApiError::Denied(Denied::Role(Role::Reader)) => status(
                Code::PermissionDenied,
                format!("{} or {}", Denied::Role(Role::Campaign), Role::Reader),
                info(reason::ROLE_NEEDED, [("role", Role::Campaign.to_string())]),
            ),
            ApiError::Denied(denied @ (Denied::Role(role) | Denied::Groups(role))) => status(
                Code::PermissionDenied,
                denied.to_string(),
                info(reason::ROLE_NEEDED, [("role", role.to_string())]),
            ),
            ApiError::Denied(Denied::Bound) => {
                plain(Code::PermissionDenied, reason::TOKEN_BOUND, Denied::Bound.to_string())
            }
            ApiError::Denied(denied) => plain(Code::Unauthenticated, reason::UNAUTHENTICATED, denied.to_string()),
            ApiError::NoSuchToken => {
                plain(Code::NotFound, reason::NOT_FOUND, "there is no access token with this id".into())
            }
            ApiError::Conflict(text) => plain(Code::Aborted, reason::STALE_ETAG, text),
            ApiError::TooMany(text) | ApiError::TooManyKeys(text) => {
                plain(Code::FailedPrecondition, reason::TOO_MANY, text)
            }
            ApiError::LastOperator(text) => plain(Code::FailedPrecondition, reason::LAST_OPERATOR, text),
            ApiError::NoAuthority => plain(
                Code::FailedPrecondition,
                reason::NO_AUTHORITY,
                "the cluster has no certificate authority, because its nodes connect without TLS (`insecure`)".into(),
            ),
            ApiError::Impossible(why) => plain(Code::FailedPrecondition, reason::IMPOSSIBLE, why),
            ApiError::StalePlan(text) => plain(Code::Aborted, reason::STALE_ETAG, text),
            ApiError::NoSuchOperation(id) => plain(
                Code::NotFound,
                reason::NOT_FOUND,
                format!("operation {id} does not exist, or ended too long ago to be listed"),
            ),
            ApiError::NoSuchSubject(subject) => {
                plain(Code::NotFound, reason::NOT_FOUND, format!("there is no {subject}"))
            }
            ApiError::NotRestorable(text) => plain(Code::FailedPrecondition, reason::NOT_RESTORABLE, text),
            ApiError::FeatureLevel { level, text } => {
                let details = info(reason::UNSUPPORTED, [("feature_level", level.to_string())]);
                status(Code::FailedPrecondition, text, details)
            }
            ApiError::StaleSettings { revision, text } => {
                status(Code::Aborted, text, info(reason::STALE_ETAG, [("etag", revision.to_string())]))
            }
            ApiError::Internal => plain(
                Code::Internal,
                reason::INTERNAL,
                "an internal error occurred. The node's log has the details".into(),
            ),
        }
    }
}

/// What to read of a campaign that is not there any more.
fn deleted(name: &str, deleted_ms: u64) -> String {
    let at = prost_types::Timestamp { seconds: (deleted_ms / 1_000) as i64, nanos: 0 };
    format!("campaign {name:?} was deleted at {at}. `andante campaign get {name} --deleted` shows its final ledger")
}

/// Why a budget cannot be cut further, and what helps.
pub(super) fn budget_too_low(campaign: &proto::Campaign, lowest: u64) -> String {
    let counts_plays = campaign.spec.as_ref().is_some_and(|spec| spec.counts_plays);
    let (title, billed, enough) = match campaign.settled_micros {
        plays if counts_plays => ("goal", format!("{plays} plays"), format!("{lowest} plays")),
        micros => ("budget", money_text(micros), words::amount(lowest)),
    };
    format!(
        "the {title} must cover what is billed ({billed}), the placements whose outcome is not known yet or may \
         still come late, and what is reserved on any server that did not answer. \
         A {title} of {enough} is enough now"
    )
}

fn write_status(error: WriteError) -> Status {
    let text = error.to_string();
    match error {
        WriteError::Refused { refusal, detail, lowest_budget_micros, campaign } => {
            use proto::Refusal;
            let detail = match campaign.as_deref() {
                Some(proto::Campaign { spec: Some(spec), deleted_ms: at_ms @ 1.., .. }) => deleted(&spec.name, *at_ms),
                campaign if refusal == Refusal::BudgetTooLow => {
                    budget_too_low(campaign.unwrap_or(&proto::Campaign::default()), lowest_budget_micros)
                }
                _ if refusal == Refusal::StaleRevision => {
                    "the campaign was changed or replaced after its etag was read. Read it again and retry".to_owned()
                }
                _ => detail,
            };
            let (code, reason, metadata) = match refusal {
                Refusal::AlreadyExists => (Code::AlreadyExists, reason::ALREADY_EXISTS, None),
                Refusal::NotFound => (Code::NotFound, reason::NOT_FOUND, None),
                Refusal::StaleRevision => {
                    let etag = campaign.as_ref().map(|c| ("etag", Version::of(c).to_string()));
                    (Code::Aborted, reason::STALE_ETAG, etag)
                }
                Refusal::BudgetTooLow => {
                    let lowest = ("lowest_budget_micros", lowest_budget_micros.to_string());
                    (Code::FailedPrecondition, reason::BUDGET_TOO_LOW, Some(lowest))
                }
                Refusal::WrongState => {
                    let state = campaign.as_ref().map(|c| ("state", c.state().as_str_name().to_owned()));
                    (Code::FailedPrecondition, reason::WRONG_STATE, state)
                }
                Refusal::Invalid => (Code::InvalidArgument, reason::INVALID_REQUEST, None),
                Refusal::NameCollision => (Code::AlreadyExists, reason::NAME_COLLISION, None),
                Refusal::RequestReused => (Code::FailedPrecondition, reason::REQUEST_REUSED, None),
                Refusal::LossNotAccepted => (Code::FailedPrecondition, reason::LOSS_NOT_ACCEPTED, None),
                // Not RESOURCE_EXHAUSTED, which invites a retry.
                Refusal::ShardFull => (Code::FailedPrecondition, reason::SHARD_FULL, None),
                Refusal::UnknownCommand => (Code::Unimplemented, reason::UNSUPPORTED, None),
                Refusal::Restoring | Refusal::Fenced => {
                    return retry(Code::Unavailable, reason::UNAVAILABLE, detail, UNKNOWN_RETRY_MS);
                }
                // An unspecified refusal is a bug, but the write was not applied.
                Refusal::Unspecified => (Code::Internal, reason::INTERNAL, None),
            };
            let mut details = info(reason, metadata);
            if refusal == Refusal::Invalid {
                details.add_bad_request_violation("spec", detail.clone());
            }
            if refusal == Refusal::BudgetTooLow {
                details.add_precondition_failure_violation(
                    "LOWEST_BUDGET",
                    "spec.budget_micros",
                    format!("must be at least {}", words::amount(lowest_budget_micros)),
                );
            }
            let text = if detail.is_empty() { reason.to_lowercase().replace('_', " ") } else { detail };
            status(code, text, details)
        }
        WriteError::LossNotAccepted { loss_micros } => {
            let details = info(reason::LOSS_NOT_ACCEPTED, [("loss_micros", loss_micros.to_string())]);
            status(Code::FailedPrecondition, text, details)
        }
        WriteError::Gone => plain(Code::NotFound, reason::GONE, text),
        WriteError::Unavailable { retry_after_ms, .. } => {
            retry(Code::Unavailable, reason::UNAVAILABLE, text, retry_after_ms)
        }
        // Not RESOURCE_EXHAUSTED, which invites a retry.
        WriteError::Full { .. } => plain(Code::FailedPrecondition, reason::NODE_FULL, text),
        WriteError::Limited { .. } => plain(Code::FailedPrecondition, reason::OWNER_LIMIT, text),
        WriteError::Overloaded { retry_after_ms } => {
            retry(Code::ResourceExhausted, reason::OVERLOADED, text, retry_after_ms)
        }
        WriteError::Unknown => retry(Code::Unknown, reason::UNKNOWN_FATE, text, UNKNOWN_RETRY_MS),
    }
}

/// A status from tonic itself, with the ErrorInfo that it lacks.
pub fn complete(bare: &Status) -> Status {
    let reason = match bare.code() {
        Code::OutOfRange | Code::ResourceExhausted => reason::MESSAGE_TOO_LARGE,
        // Without a text the method is unknown; with one it is how the call is encoded.
        Code::Unimplemented if bare.message().is_empty() => reason::NO_SUCH_METHOD,
        Code::Unimplemented => reason::UNSUPPORTED,
        Code::DeadlineExceeded => reason::DEADLINE,
        Code::Unavailable => reason::UNAVAILABLE,
        Code::InvalidArgument => reason::INVALID_REQUEST,
        Code::NotFound => reason::NOT_FOUND,
        _ => reason::BROKEN_CALL,
    };
    let text = match bare.message() {
        "" if reason == reason::NO_SUCH_METHOD => "there is no such method",
        text => text,
    };
    plain(bare.code(), reason, text.to_owned())
}

fn info(reason: &str, metadata: impl IntoIterator<Item = (&'static str, String)>) -> ErrorDetails {
    let metadata: HashMap<String, String> = metadata.into_iter().map(|(k, v)| (k.to_owned(), v)).collect();
    ErrorDetails::with_error_info(reason, DOMAIN, metadata)
}

fn plain(code: Code, reason: &str, text: String) -> Status {
    status(code, text, info(reason, []))
}

fn retry(code: Code, reason: &str, text: String, after_ms: u64) -> Status {
    let mut details = info(reason, []);
    details.set_retry_info(Some(Duration::from_millis(after_ms)));
    let mut status = status(code, text, details);
    if after_ms >= PUSHBACK_MIN_MS {
        status.metadata_mut().insert(PUSHBACK, after_ms.into());
    }
    status
}

fn status(code: Code, text: String, details: ErrorDetails) -> Status {
    Status::with_error_details(code, text, details)
}

impl From<SettingError> for ApiError {
    fn from(error: SettingError) -> Self {
        match error {
            SettingError::Propose(error) => error.into(),
            SettingError::Mismatch { .. } => {
                let reason = "too many other calls are changing the same setting".to_owned();
                WriteError::Unavailable { reason, retry_after_ms: CONFLICT_RETRY_MS }.into()
            }
            SettingError::Refused(why) => {
                tracing::error!(why, "the directory refused a setting");
                ApiError::Internal
            }
        }
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        let text = error.to_string();
        match error {
            ProposeError::Unknown(_) => WriteError::Unknown.into(),
            ProposeError::Overloaded => WriteError::Overloaded { retry_after_ms: CONFLICT_RETRY_MS }.into(),
            ProposeError::Stopping => ApiError::Draining,
            ProposeError::NotLeader { .. } | ProposeError::Unavailable(_) => {
                WriteError::Unavailable { reason: text, retry_after_ms: LEADER_RETRY_MS }.into()
            }
            ProposeError::TooLarge { .. } => ApiError::Internal,
        }
    }
}

impl From<AccessError> for ApiError {
    fn from(error: AccessError) -> Self {
        match error {
            AccessError::Invalid { field, reason } => ApiError::invalid(field, reason),
            AccessError::Setting(error) => error.into(),
            AccessError::Undecodable(error) => {
                tracing::error!(%error, "the access tokens in the directory can't be decoded");
                ApiError::Internal
            }
            AccessError::Security(SecurityError::Refused(why)) => ApiError::TooMany(why),
            AccessError::Security(error) => {
                tracing::error!(%error, "the cluster's certificate authority or its join secrets can't be loaded");
                ApiError::Internal
            }
            AccessError::NoAuthority => ApiError::NoAuthority,
            AccessError::WrongStep(why) => ApiError::Impossible(why),
            AccessError::Exists => ApiError::Impossible(error.to_string()),
            AccessError::NotFound => ApiError::NoSuchToken,
            AccessError::Full | AccessError::FirstPartFull => ApiError::TooMany(error.to_string()),
            AccessError::LastOperator => ApiError::LastOperator(error.to_string()),
        }
    }
}

impl From<OperationError> for ApiError {
    fn from(error: OperationError) -> Self {
        match error {
            OperationError::Refused(why) => ApiError::Impossible(why),
            OperationError::Stale(_) => ApiError::StalePlan(error.to_string()),
            OperationError::Unknown(id) => ApiError::NoSuchOperation(id),
            OperationError::Absent(what) => ApiError::NoSuchSubject(what),
            OperationError::Directory(ProposeError::Unknown(_)) => WriteError::Unknown.into(),
            OperationError::Directory(error) => {
                let reason = format!("the directory does not answer: {error}");
                ReadError::Unavailable { reason, retry_after_ms: OPERATION_RETRY_MS }.into()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::Refusal;

    use super::*;
    use andante_base::{access::Role, rpc::Pool};

    #[test]
    fn only_bulk_work_tells_the_retry_policies_of_grpc_when_to_retry() {
        for (pool, after_ms, pushback) in [(Pool::Reports, 1_000, Some("1000")), (Pool::Outcomes, 20, None)] {
            let status = Status::from(ApiError::from(Refused::Full(pool)));
            let after = status.get_details_retry_info().and_then(|retry| retry.retry_delay);
            assert_eq!(after, Some(Duration::from_millis(after_ms)));
            assert_eq!(status.metadata().get(PUSHBACK).and_then(|value| value.to_str().ok()), pushback);
        }
    }

    fn refused(refusal: Refusal) -> ApiError {
        let campaign =
            proto::Campaign { incarnation: 3, revision: 7, state: proto::State::Ended as i32, ..Default::default() };
        ApiError::Write(WriteError::Refused {
            refusal,
            detail: "in words".into(),
            lowest_budget_micros: 42,
            campaign: Some(Box::new(campaign)),
        })
    }

    /// Whether the API reference lists this code for this reason.
    fn is_documented(code: Code, name: &str) -> bool {
        reason::ALL.iter().any(|reason| reason.name == name && reason.codes.contains(&code))
    }

    #[test]
    fn every_error_has_its_code_and_reason() {
        let unavailable = WriteError::Unavailable { reason: "no leader".into(), retry_after_ms: 50 };
        let table = [
            (ApiError::invalid("name", "bad"), Code::InvalidArgument, reason::INVALID_REQUEST),
            (ApiError::NotFound("a".into()), Code::NotFound, reason::NOT_FOUND),
            (ApiError::Deleted("a".into(), 1), Code::NotFound, reason::NOT_FOUND),
            (ApiError::ClockDiffers("by a day".into()), Code::FailedPrecondition, reason::CLOCK_DIFFERS),
            (Refused::Full(Pool::Scores).into(), Code::ResourceExhausted, reason::OVERLOADED),
            (ApiError::Draining, Code::Unavailable, reason::DRAINING),
            (ApiError::Deadline { writes: true }, Code::DeadlineExceeded, reason::UNKNOWN_FATE),
            (ApiError::Deadline { writes: false }, Code::DeadlineExceeded, reason::DEADLINE),
            (ApiError::Internal, Code::Internal, reason::INTERNAL),
            (ApiError::Denied(Denied::Missing), Code::Unauthenticated, reason::UNAUTHENTICATED),
            (ApiError::Denied(Denied::Malformed), Code::Unauthenticated, reason::UNAUTHENTICATED),
            (ApiError::Denied(Denied::Unknown), Code::Unauthenticated, reason::UNAUTHENTICATED),
            (ApiError::Denied(Denied::Expired), Code::Unauthenticated, reason::UNAUTHENTICATED),
            (ApiError::Denied(Denied::Role(Role::Score)), Code::PermissionDenied, reason::ROLE_NEEDED),
            (ApiError::NoSuchToken, Code::NotFound, reason::NOT_FOUND),
            (ApiError::TooMany("t".into()), Code::FailedPrecondition, reason::TOO_MANY),
            (ApiError::TooManyKeys("t".into()), Code::FailedPrecondition, reason::TOO_MANY),
            (ApiError::LastOperator("t".into()), Code::FailedPrecondition, reason::LAST_OPERATOR),
            (ApiError::NoAuthority, Code::FailedPrecondition, reason::NO_AUTHORITY),
            (ApiError::Impossible("t".into()), Code::FailedPrecondition, reason::IMPOSSIBLE),
            (ApiError::StalePlan("t".into()), Code::Aborted, reason::STALE_ETAG),
            (ApiError::NoSuchOperation(7), Code::NotFound, reason::NOT_FOUND),
            (ApiError::NoSuchSubject("t".into()), Code::NotFound, reason::NOT_FOUND),
            (ApiError::FeatureLevel { level: 1, text: "t".into() }, Code::FailedPrecondition, reason::UNSUPPORTED),
            (ApiError::StaleSettings { revision: 7, text: "t".into() }, Code::Aborted, reason::STALE_ETAG),
            (ApiError::NotRestorable("t".into()), Code::FailedPrecondition, reason::NOT_RESTORABLE),
            (WriteError::Gone.into(), Code::NotFound, reason::GONE),
            (WriteError::Unknown.into(), Code::Unknown, reason::UNKNOWN_FATE),
            (unavailable.into(), Code::Unavailable, reason::UNAVAILABLE),
            (WriteError::Overloaded { retry_after_ms: 5 }.into(), Code::ResourceExhausted, reason::OVERLOADED),
            (refused(Refusal::AlreadyExists), Code::AlreadyExists, reason::ALREADY_EXISTS),
            (refused(Refusal::NotFound), Code::NotFound, reason::NOT_FOUND),
            (refused(Refusal::StaleRevision), Code::Aborted, reason::STALE_ETAG),
            (refused(Refusal::BudgetTooLow), Code::FailedPrecondition, reason::BUDGET_TOO_LOW),
            (refused(Refusal::WrongState), Code::FailedPrecondition, reason::WRONG_STATE),
            (refused(Refusal::Invalid), Code::InvalidArgument, reason::INVALID_REQUEST),
            (refused(Refusal::NameCollision), Code::AlreadyExists, reason::NAME_COLLISION),
            (refused(Refusal::ShardFull), Code::FailedPrecondition, reason::SHARD_FULL),
            (refused(Refusal::UnknownCommand), Code::Unimplemented, reason::UNSUPPORTED),
            (refused(Refusal::RequestReused), Code::FailedPrecondition, reason::REQUEST_REUSED),
        ];
        for (error, code, reason) in table {
            let what = format!("{error:?}");
            let status = Status::from(error);
            assert_eq!(status.code(), code, "{what}");
            let info = status.get_details_error_info().expect("ErrorInfo is always there");
            assert_eq!((info.reason.as_str(), info.domain.as_str()), (reason, DOMAIN), "{what}");
            assert!(!status.message().is_empty(), "{what}");
            assert!(is_documented(code, reason), "{what}");
        }
    }

    #[test]
    fn an_unknown_fate_is_never_called_a_failure() {
        for error in [ApiError::Deadline { writes: true }, WriteError::Unknown.into()] {
            let status = Status::from(error);
            assert!(!status.message().contains("fail"), "{}", status.message());
            assert!(status.get_details_retry_info().is_some());
        }
    }

    #[test]
    fn bad_fields_are_all_named_and_the_first_is_in_the_message() {
        let violations = vec![FieldViolation::new("a", "is bad"), FieldViolation::new("b", "is worse")];
        let status = Status::from(ApiError::Invalid(violations));
        assert_eq!(status.message(), "the request is invalid: a: is bad (and 1 more)");
        let fields: Vec<String> =
            status.get_details_bad_request().unwrap().field_violations.into_iter().map(|v| v.field).collect();
        assert_eq!(fields, ["a", "b"]);
    }

    #[test]
    fn refusals_carry_what_the_caller_needs_next() {
        let metadata = |refusal| Status::from(refused(refusal)).get_details_error_info().unwrap().metadata;
        assert_eq!(metadata(Refusal::StaleRevision)["etag"], "3-7");
        assert_eq!(metadata(Refusal::BudgetTooLow)["lowest_budget_micros"], "42");
        assert_eq!(metadata(Refusal::WrongState)["state"], "STATE_ENDED");
    }

    #[test]
    fn a_write_to_a_deleted_campaign_is_told_when_it_went_and_how_to_see_its_ledger() {
        let spec = Some(proto::Spec { name: "spring-ep".into(), ..Default::default() });
        let campaign = proto::Campaign { spec, deleted_ms: 1_767_225_600_123, ..Default::default() };
        let refused = WriteError::Refused {
            refusal: Refusal::NotFound,
            detail: "no campaign of this name".into(),
            lowest_budget_micros: 0,
            campaign: Some(Box::new(campaign)),
        };
        let read = ApiError::Deleted("spring-ep".into(), 1_767_225_600_123);
        for error in [refused.into(), read] {
            let text = Status::from(error).message().to_owned();
            let parts = ["deleted at 2026-01-01T00:00:00Z", "`andante campaign get spring-ep --deleted`"];
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        }
    }

    #[test]
    fn what_tonic_refuses_by_itself_gets_an_error_info_and_a_text_too() {
        for (code, text, reason) in [
            (Code::OutOfRange, "x", reason::MESSAGE_TOO_LARGE),
            (Code::Unimplemented, "", reason::NO_SUCH_METHOD),
            (Code::Unimplemented, "Content is compressed", reason::UNSUPPORTED),
            (Code::Internal, "x", reason::BROKEN_CALL),
        ] {
            let status = complete(&Status::new(code, text));
            assert_eq!(status.code(), code);
            assert_eq!(status.get_details_error_info().unwrap().reason, reason);
            assert!(!status.message().is_empty() && is_documented(code, reason), "{reason}");
        }
    }
}
