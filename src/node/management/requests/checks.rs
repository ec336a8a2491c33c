//! The checks that many calls begin with.

use andante_base::{blocked::REASON_BYTES_MAX, owners};
use andante_campaign::{limits::OWNER_BYTES_MAX, proto::Caller, spec::is_text};
use tokio::time::Instant;

use crate::{Management, ReadError, error::ApiError};

/// The owners of a token that an error names.
const OWNERS_NAMED: usize = 3;
/// Clients may retry after this time if the directory has no leader.
const RETRY_AFTER_MS: u64 = 200;

/// Refuses an owner that the caller's token is not bound to. The answer is the same whether or not that owner exists.
pub(super) fn check_owner(field: &str, owner: &str, caller: &Caller) -> Result<(), ApiError> {
    if caller.covers(owner) {
        return Ok(());
    }
    let owners: Vec<String> = caller.owners.iter().take(OWNERS_NAMED).map(|owner| format!("{owner:?}")).collect();
    Err(ApiError::invalid(
        field,
        format!("must be an owner that the access token is bound to, such as {}", owners.join(" or ")),
    ))
}

/// The normal form of the name in a request's field `owner`.
pub(super) fn owner_name(given: &str) -> Result<String, ApiError> {
    let rule =
        || ApiError::invalid("owner", format!("must have 1 to {OWNER_BYTES_MAX} bytes and no control characters"));
    Some(owners::normal(given).into_owned()).filter(|name| is_text(name, OWNER_BYTES_MAX)).ok_or_else(rule)
}

/// Checks a required text of a person, such as a reason.
pub(super) fn check_reason(field: &str, text: &str) -> Result<(), ApiError> {
    if is_text(text, REASON_BYTES_MAX) {
        return Ok(());
    }
    Err(ApiError::invalid(field, format!("must have 1 to {REASON_BYTES_MAX} bytes and no control characters")))
}

/// Brings this node's copy of the directory up to date.
pub(super) async fn read_directory(management: &Management, deadline: Instant) -> Result<(), ApiError> {
    let unavailable = |reason| ReadError::Unavailable { reason, retry_after_ms: RETRY_AFTER_MS };
    Ok(management.host().read_directory(deadline).await.map_err(|error| unavailable(error.to_string()))?)
}
