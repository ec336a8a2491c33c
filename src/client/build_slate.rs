//! The slates that a node builds in one call: a sorted one, or the ranker's own.

use andante_api::{CANDIDATES_MAX, v1};
use andante_macros::boxed;
use tonic::Status;

use super::{CallError, Client, HoldOut, RankRequest, RankedTrack, Slate, candidates, request::OwnSlate};

impl Client {
    /// Returns the slate of this size, which a node builds in one call. It cannot fail. If the call fails or is refused,
    /// the slate has your most relevant tracks, and [`Slate::error`] says why. While the cluster is down, calls return at
    /// once. A slate of more than 500 tracks has no promotion.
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
        let mut sent = candidates::numbered(&request.candidates);
        let length = size.min(sent.len());
        if !(1..=CANDIDATES_MAX).contains(&length) {
            return Slate::unpromoted(&candidates::most_relevant(&sent, size), None);
        }
        if sent.len() > CANDIDATES_MAX {
            sent = candidates::most_relevant(&sent, CANDIDATES_MAX);
        }
        let message = request.message(&sent, length, hold_out, history);
        match self.slate_unless_down(&message).await {
            Ok(reply) => Slate::of_reply(&sent, reply),
            Err(error) => Slate::unpromoted(&candidates::most_relevant(&sent, size), Some(error)),
        }
    }

    /// Adds promotion to a finished slate, which is the first `size` candidates in their order. A promoted track is one of
    /// the further candidates, and takes the position of the least relevant track. No other track moves. The `pinned`
    /// tracks of the slate are never displaced, and neither is one with an invalid id or relevance.
    ///
    /// It cannot fail. If the call fails, you get your slate unchanged, and [`Slate::error`] says why. The rest is as in
    /// [`Client::build_slate`].
    #[boxed]
    pub async fn build_own_slate(
        &self,
        request: &RankRequest,
        size: usize,
        pinned: &[&str],
        hold_out: &HoldOut,
    ) -> Slate {
        self.build_own_slate_with(request, size, pinned, hold_out, None).await
    }

    pub(super) async fn build_own_slate_with(
        &self,
        request: &RankRequest,
        size: usize,
        pinned: &[&str],
        hold_out: &HoldOut,
        history: Option<v1::PromotionHistory>,
    ) -> Slate {
        let candidates = candidates::numbered(&request.candidates);
        let own = &candidates[..size.min(candidates.len())];
        if own.is_empty() {
            return Slate::unpromoted(own, None);
        }
        let promoted = async {
            let own_slate = request.own_slate(own, &candidates, pinned, hold_out, history)?;
            self.promote(own, &own_slate).await
        };
        promoted.await.unwrap_or_else(|error| Slate::unpromoted(own, Some(error)))
    }

    async fn promote(&self, own: &[candidates::Candidate<'_>], own_slate: &OwnSlate<'_>) -> Result<Slate, CallError> {
        let reply = self.slate_unless_down(&own_slate.message).await?;
        if !reply.kept_own_slate {
            let problem = "the node has not kept the slate, because it is older than version 0.8.0";
            return Err(CallError::Refused(Status::failed_precondition(problem)));
        }
        let mut slate = Slate::of_reply(&own_slate.sent, reply);
        // Only promoted tracks come from the reply, which gives each repeat of a track the same position and relevance.
        let mut tracks: Vec<RankedTrack> = own.iter().map(RankedTrack::unpromoted).collect();
        for (kept, track) in tracks.iter_mut().zip(slate.tracks) {
            if track.placement.is_some() {
                *kept = track;
            }
        }
        slate.tracks = tracks;
        Ok(slate)
    }

    async fn slate_unless_down(&self, message: &v1::BuildSlateRequest) -> Result<v1::BuildSlateResponse, CallError> {
        self.unless_down(message, self.deadlines.slate, self.request_slate(message)).await
    }
}
