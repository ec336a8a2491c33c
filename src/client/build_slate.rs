//! BuildSlate.

use andante_api::{
    CANDIDATES_MAX,
    v1::{self, slate_service_client::SlateServiceClient},
};
use andante_macros::boxed;
use tonic::Code;

use super::{CallError, Client, HoldOut, RankRequest, RankedTrack, Slate, candidates::is_track_id, pins, retry::Kind};

impl Client {
    /// Returns the slate of this size, which a node builds in one call. It cannot fail. If the call fails or is refused,
    /// the slate has no promotion, and [`Slate::error`] says why. While the cluster is down, calls return at once.
    /// The deadline is that of a claim.
    ///
    /// If `hold_out` selects the listener, no track is lifted. Pass `&HoldOut::default()` to hold out nobody.
    ///
    /// The client uses [`Client::slate`] instead if the node is too old, the request has a `cutoff` or an invalid
    /// track id, or the slate is longer than 500 tracks. Relevances above 1,000,000 pin their tracks, and need that method
    /// only if the pins outnumber the slate, a pinned track is listed twice, or another relevance is above 50,000.
    #[boxed]
    pub async fn build_slate(&self, request: &RankRequest, size: usize, hold_out: &HoldOut) -> Slate {
        self.build_slate_with(request, size, hold_out, None).await
    }

    pub(super) async fn build_slate_with(
        &self,
        request: &RankRequest,
        size: usize,
        hold_out: &HoldOut,
        history: Option<v1::PromotionHistory>,
    ) -> Slate {
        let length = size.min(request.candidates.len());
        let has_invalid_id = request.candidates.iter().any(|(track_id, _)| !is_track_id(track_id));
        if !(1..=CANDIDATES_MAX).contains(&length) || request.cutoff != 0.0 || has_invalid_id {
            return self.slate_with(request, size, hold_out, history).await;
        }
        let Some(pin_count) = pins::count(&request.candidates, length) else {
            return self.slate_with(request, size, hold_out, history).await;
        };
        let sent = message(v1::ScoreRequest { history: history.clone(), ..request.sendable() }, length, hold_out);
        let is_trimmed = request.candidates.len() > CANDIDATES_MAX;
        match self.slate_unless_down(sent).await {
            Ok(reply) => {
                let mut slate = Slate {
                    tracks: reply.tracks.into_iter().map(|track| ranked(request, track, is_trimmed)).collect(),
                    displaced: reply.displaced.into_iter().map(|track| ranked(request, track, is_trimmed)).collect(),
                    held_out: reply.held_out,
                    listener_cost: reply.listener_cost,
                    error: None,
                };
                pins::restore(&mut slate, request, pin_count);
                slate
            }
            Err(CallError::Refused(status)) if status.code() == Code::Unimplemented => {
                self.slate_with(request, size, hold_out, history).await
            }
            Err(error) => Slate { error: Some(error), ..Slate::new(&request.without_offers(), size) },
        }
    }

    /// Makes the call of [`Client::build_slate`] with the API's own messages.
    ///
    /// # Errors
    /// See [`CallError`]. A node before 0.7.0 refuses the call with UNIMPLEMENTED.
    #[boxed]
    pub async fn request_slate(&self, request: &v1::BuildSlateRequest) -> Result<v1::BuildSlateResponse, CallError> {
        self.shared.budget.earn();
        let send = |service, request| async move { SlateServiceClient::new(service).build_slate(request).await };
        let reply: v1::BuildSlateResponse = self.call(Kind::Building, self.deadlines.claim, request, send).await?;
        self.log_invalid_candidates(reply.invalid_candidates);
        Ok(reply)
    }
}

/// The request for a slate of this length, which is at most 500.
pub(super) fn message(scored: v1::ScoreRequest, length: usize, hold_out: &HoldOut) -> v1::BuildSlateRequest {
    let group = hold_out.claim_options(&scored.listener_id);
    v1::BuildSlateRequest {
        slate_length: length as u32,
        hold_out_share: group.hold_out_share,
        hold_out: Some(group.hold_out),
        ..v1::BuildSlateRequest::like(scored)
    }
}

/// With `is_trimmed`, the node did not get all candidates, so its positions are not those of the request.
pub(super) fn ranked(request: &RankRequest, track: v1::SlateTrack, is_trimmed: bool) -> RankedTrack {
    let v1::SlateTrack { track_id, candidate, relevance, placement, owner, opt_in } = track;
    let offer = placement.as_ref().map(|placement| v1::Offer {
        candidate,
        track_id: track_id.clone(),
        score: placement.score,
        campaign: placement.campaign.clone(),
        owner,
        price_micros: placement.price_micros,
        opt_in,
        ..v1::Offer::default()
    });
    let mut candidate = candidate as usize;
    if is_trimmed {
        candidate = request.candidates.iter().position(|(id, _)| *id == track_id).unwrap_or(candidate);
    }
    RankedTrack { candidate, track_id, relevance, offer, placement }
}
