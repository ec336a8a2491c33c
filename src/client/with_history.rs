//! The calls of a ranker, with one listener's history.

use andante_api::v1::{ClaimResult, Offer, PromotionHistory};
use andante_macros::boxed;

use super::{CallError, ClaimOptions, Client, History, HoldOut, RankRequest, Ranking, Slate};

/// Makes the calls of [`Client`] for one listener. Each request and each claim carries the listener's promotions, so that
/// any node can apply the frequency caps. The history also sets `promoted_recently`, and adds to `skipped_track_ids`.
#[derive(Debug, Clone, Copy)]
pub struct WithHistory<'a> {
    client: &'a Client,
    history: &'a History,
}

impl Client {
    /// The calls for the listener who has this history. Afterwards, pass the slate to [`History::record`].
    pub fn with_history<'a>(&'a self, history: &'a History) -> WithHistory<'a> {
        WithHistory { client: self, history }
    }
}

impl WithHistory<'_> {
    /// See [`Client::build_slate`].
    #[boxed]
    pub async fn build_slate(&self, request: &RankRequest, size: usize, hold_out: &HoldOut) -> Slate {
        self.client.build_slate_with(&self.completed(request), size, hold_out, self.promotions()).await
    }

    /// See [`Client::build_own_slate`].
    #[boxed]
    pub async fn build_own_slate(
        &self,
        request: &RankRequest,
        size: usize,
        pinned: &[&str],
        hold_out: &HoldOut,
    ) -> Slate {
        self.client.build_own_slate_with(&self.completed(request), size, pinned, hold_out, self.promotions()).await
    }

    /// See [`Client::rank`].
    ///
    /// # Errors
    /// The same as without a history.
    #[boxed]
    pub async fn rank(&self, request: &RankRequest) -> Result<Ranking, CallError> {
        self.client.rank_with(&self.completed(request), self.promotions()).await
    }

    /// See [`Client::claim_offers`].
    ///
    /// # Errors
    /// The same as without a history.
    #[boxed]
    pub async fn claim_offers(&self, offers: &[Offer], options: ClaimOptions) -> Result<Vec<ClaimResult>, CallError> {
        let options = ClaimOptions { promoted_recently: self.history.promoted_recently(), ..options };
        self.client.claim_offers_with(offers, options, self.promotions()).await
    }

    fn completed(&self, request: &RankRequest) -> RankRequest {
        let mut request = request.clone();
        request.promoted_recently = self.history.promoted_recently();
        request.skipped_track_ids.extend(self.history.skipped_track_ids());
        request
    }

    #[expect(clippy::unnecessary_wraps, reason = "an empty history differs from none, so there always is one")]
    fn promotions(&self) -> Option<PromotionHistory> {
        Some(self.history.to_message())
    }
}
