//! Recognises the answers of a node that is too old for a call.
//!
//! Such a node ignores the fields that it does not know. It answers a request for offers with a preview, it takes
//! packed lists for a request without candidates, and it keeps the token keys that it was told to drop. These answers
//! would mislead the caller.

use std::collections::HashMap;

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::error::CallError;
use andante_api::{CANDIDATES_MAX, DOMAIN, reason, v1};

/// Refuses a preview that came in place of offers, because nobody would pay for its lifts.
pub(super) fn reject_preview(request: &v1::ScoreRequest, reply: &v1::ScoreResponse) -> Result<(), CallError> {
    if request.offers && reply.offers.is_empty() && reply.scores.iter().any(|score| score.score > 0.0) {
        return Err(too_old("offers"));
    }
    Ok(())
}

/// Replaces the complaint that a request with packed lists has no candidates.
pub(super) fn explain_score(request: &v1::ScoreRequest, error: CallError) -> CallError {
    let is_packed = request.candidates.is_empty() && (1..=CANDIDATES_MAX).contains(&request.track_ids.len());
    match &error {
        CallError::Refused(status) if is_packed && blames(status, "candidates") => {
            too_old(if request.offers { "offers" } else { "packed lists" })
        }
        _ => error,
    }
}

/// Refuses a report that has ignored the request's label or left out its audience.
pub(super) fn reject_plain_report(
    request: &v1::GetReportRequest,
    reply: &v1::GetReportResponse,
) -> Result<(), CallError> {
    let summary = reply.summary.clone().unwrap_or_default();
    if summary.label != request.label {
        return Err(too_old("reports by label"));
    }
    if request.audience && summary.audience.is_none() {
        return Err(too_old("audience figures"));
    }
    Ok(())
}

/// Replaces the complaint that a reversal with placement ids has no tokens.
pub(super) fn explain_ids(error: CallError) -> CallError {
    match &error {
        CallError::Refused(status) if blames(status, "tokens") => too_old("reversals by placement id"),
        _ => error,
    }
}

fn blames(status: &Status, field: &str) -> bool {
    let violations = status.get_details_bad_request().map(|bad| bad.field_violations).unwrap_or_default();
    violations.iter().any(|violation| violation.field == field)
}

/// Refuses a reader that was to omit listeners and does not.
pub(super) fn reject_kept_listeners(
    request: &v1::CreateFeedReaderRequest,
    reply: &v1::CreateFeedReaderResponse,
) -> Result<(), CallError> {
    if request.omits_listeners && !reply.reader.as_ref().is_some_and(|reader| reader.omits_listeners) {
        return Err(too_old("readers that omit listeners. The reader exists now, and its rows have listeners"));
    }
    Ok(())
}

/// Refuses an ordinary rotation that came in place of dropping the old keys, because a leaked key would stay valid.
pub(super) fn reject_kept_keys(
    request: &v1::RotateTokenKeysRequest,
    reply: &v1::RotateTokenKeysResponse,
) -> Result<(), CallError> {
    if request.drop_old && reply.dropped.is_empty() {
        return Err(too_old(
            "dropping token keys. It has started an ordinary rotation, and the old keys are still valid",
        ));
    }
    Ok(())
}

/// Replaces a node's answer that it lacks the method of a feature.
pub(super) fn explain_method(error: CallError, feature: &str) -> CallError {
    let lacks_method =
        |status: &Status| status.get_details_error_info().is_some_and(|info| info.reason == reason::NO_SUCH_METHOD);
    match &error {
        CallError::Refused(status) if lacks_method(status) => too_old(feature),
        _ => error,
    }
}

/// Has the same code and reason as the refusal of a newer node whose cluster has not been upgraded completely.
pub(super) fn too_old(feature: &str) -> CallError {
    let text =
        format!("the node runs an older version of Andante, which does not support {feature}. Upgrade every node");
    let details = ErrorDetails::with_error_info(reason::UNSUPPORTED, DOMAIN, HashMap::<String, String>::new());
    CallError::Refused(Status::with_error_details(Code::FailedPrecondition, text, details))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_that_was_to_drop_the_old_keys_must_name_some() {
        for (drop_old, dropped, is_accepted) in [(false, vec![], true), (true, vec![1], true), (true, vec![], false)] {
            let reply = v1::RotateTokenKeysResponse { dropped, ..Default::default() };
            assert_eq!(reject_kept_keys(&v1::RotateTokenKeysRequest { drop_old }, &reply).is_ok(), is_accepted);
        }
    }
}
