//! Relates the messages of BuildSlate to those of Score.

use crate::v1::{BuildSlateRequest, BuildSlateResponse, Placement, ScoreRequest};

impl BuildSlateRequest {
    /// The request for the same listener, candidates and slate length. It holds out nobody.
    pub fn like(request: ScoreRequest) -> Self {
        Self {
            request_id: request.request_id,
            listener_id: request.listener_id,
            surface: request.surface,
            market: request.market,
            candidates: request.candidates,
            slate_length: request.slate_length,
            organic_depth: request.organic_depth,
            model: request.model,
            promoted_recently: request.promoted_recently,
            track_ids: request.track_ids,
            relevances: request.relevances,
            skipped_track_ids: request.skipped_track_ids,
            arm: request.arm,
            history: request.history,
            ..Self::default()
        }
    }

    /// The request for the offers from which this slate is built.
    pub fn into_score_request(self) -> ScoreRequest {
        ScoreRequest {
            request_id: self.request_id,
            listener_id: self.listener_id,
            surface: self.surface,
            market: self.market,
            candidates: self.candidates,
            slate_length: self.slate_length,
            organic_depth: self.organic_depth,
            model: self.model,
            promoted_recently: self.promoted_recently,
            track_ids: self.track_ids,
            relevances: self.relevances,
            skipped_track_ids: self.skipped_track_ids,
            arm: self.arm,
            history: self.history,
            offers: true,
            ..ScoreRequest::default()
        }
    }
}

impl BuildSlateResponse {
    /// The placements of the promoted tracks, without hold-outs.
    pub fn placements(&self) -> impl Iterator<Item = &Placement> {
        self.tracks.iter().filter_map(|track| track.placement.as_ref())
    }
}
