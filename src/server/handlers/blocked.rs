//! `BlockTrack`, `UnblockTrack` and `ListBlockedTracks`.

use andante_api::v1::{self, BlockedTrack};
use andante_campaign::{
    proto::Caller,
    spec::{is_text, wrong_track},
};
use tokio::time::Instant;

use super::{call::Api, error::ApiError};
use crate::{
    blocked::{BlockError, REASON_BYTES_MAX, blocked_tracks_of},
    campaigns::ReadError,
    feature,
};

/// Clients may retry after this time if the directory has no leader.
const RETRY_AFTER_MS: u64 = 200;

pub(super) async fn block(
    api: &Api,
    v1::BlockTrackRequest { track_id, reason }: v1::BlockTrackRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::BlockTrackResponse, ApiError> {
    check(api, &track_id)?;
    if !is_text(&reason, REASON_BYTES_MAX) {
        let rule = format!("must have 1 to {REASON_BYTES_MAX} bytes and no control characters");
        return Err(ApiError::invalid("reason", rule));
    }
    let author = caller.author.unwrap_or_default().name;
    let track = BlockedTrack { track_id, reason, author, blocked_ms: api.node.agreed_ms() };
    api.node
        .campaigns()
        .blocked()
        .block(std::slice::from_ref(&track), deadline)
        .await
        .map_err(|error| refusal(error, &track.track_id))?;
    tracing::info!(track = track.track_id, reason = track.reason, by = track.author, "track blocked");
    Ok(v1::BlockTrackResponse { track: Some(track) })
}

pub(super) async fn unblock(
    api: &Api,
    v1::UnblockTrackRequest { track_id }: v1::UnblockTrackRequest,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::UnblockTrackResponse, ApiError> {
    check(api, &track_id)?;
    let track = api.node.campaigns().blocked().unblock(&track_id, deadline).await;
    let track = track.map_err(|error| refusal(error, &track_id))?;
    tracing::info!(track = track_id, by = caller.author.unwrap_or_default().name, "track unblocked");
    Ok(v1::UnblockTrackResponse { track: Some(track) })
}

pub(super) async fn list(api: &Api, deadline: Instant) -> Result<v1::ListBlockedTracksResponse, ApiError> {
    let unavailable = |reason| ReadError::Unavailable { reason, retry_after_ms: RETRY_AFTER_MS };
    api.node.host().read_directory(deadline).await.map_err(|error| unavailable(error.to_string()))?;
    Ok(v1::ListBlockedTracksResponse { tracks: blocked_tracks_of(&api.node.host().directory().borrow().clone()) })
}

fn check(api: &Api, track_id: &str) -> Result<(), ApiError> {
    match wrong_track(track_id) {
        Some(why) => Err(ApiError::invalid("track_id", why)),
        None => api.require_level(feature::LABEL_ACCESS, "blocked tracks"),
    }
}

fn refusal(error: BlockError, track_id: &str) -> ApiError {
    match error {
        BlockError::Full => ApiError::TooMany(error.to_string()),
        BlockError::NotBlocked => ApiError::NoSuchSubject(format!("blocked track {track_id:?}")),
        BlockError::Setting(error) => error.into(),
    }
}
