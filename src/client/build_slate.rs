//! BuildSlate.

use andante_api::{
    CANDIDATES_MAX,
    v1::{self, slate_service_client::SlateServiceClient},
};
use andante_macros::boxed;
use tonic::Status;

use super::{CallError, Client, HoldOut, RankRequest, RankedTrack, Slate, candidates::Sent, retry::Kind};

impl Client {
    /// Returns the slate of this size, which a node builds in one call. It cannot fail. If the call fails or is refused,
    /// the slate has your most relevant tracks, and [`Slate::error`] says why. While the cluster is down, calls return at
    /// once. The deadline is that of a claim. A slate of more than 500 tracks has no promotion.
    ///
    /// If `hold_out` selects the listener, no track is lifted. Pass `&HoldOut::default()` to hold out nobody.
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
        let unpromoted =
            |error| Slate::unpromoted(request.without_offers().tracks().iter().take(size).cloned().collect(), error);
        let length = size.min(request.candidates.len());
        if !(1..=CANDIDATES_MAX).contains(&length) {
            return unpromoted(None);
        }
        if request.cutoff != 0.0 {
            let problem = "a sorted slate has no cutoff. Pass your finished slate to build_own_slate";
            return unpromoted(Some(CallError::Refused(Status::invalid_argument(problem))));
        }
        let Sent { track_ids, relevances, positions } = Sent::most_relevant(&request.candidates);
        let scored = v1::ScoreRequest { history, ..request.with_lists(track_ids, relevances) };
        match self.slate_unless_down(message(scored, length, hold_out)).await {
            Ok(reply) => Slate {
                tracks: reply.tracks.into_iter().filter_map(|track| ranked(request, &positions, track)).collect(),
                displaced: reply.displaced.into_iter().filter_map(|track| ranked(request, &positions, track)).collect(),
                held_out: reply.held_out,
                listener_cost: reply.listener_cost,
                error: None,
            },
            Err(error) => unpromoted(Some(error)),
        }
    }

    /// Makes the call of [`Client::build_slate`] with the API's own messages.
    ///
    /// # Errors
    /// See [`CallError`].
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

/// A track of the reply, with the position and the id that the caller has given it. `positions` are those of [`Sent`].
pub(super) fn ranked(request: &RankRequest, positions: &[usize], track: v1::SlateTrack) -> Option<RankedTrack> {
    let v1::SlateTrack { candidate, relevance, placement, owner, opt_in, .. } = track;
    let position = *positions.get(candidate as usize)?;
    let track_id = request.candidates[position].0.clone();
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
    Some(RankedTrack { candidate: position, track_id, relevance, offer, placement })
}
