//! The calls of a ranker, with one listener's history.

use andante_api::v1::PromotionHistory;
use andante_macros::boxed;

use super::{Client, History, HoldOut, RankRequest, Scores, Slate};

/// Makes the calls of [`Client`] for one listener. Each request carries the listener's promotions, so that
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

    /// See [`Client::build_scored_slate`].
    pub async fn build_scored_slate(
        &self,
        request: &RankRequest,
        mut rank: impl FnMut(&Scores) -> Vec<String> + Send,
        pinned: &[&str],
        hold_out: &HoldOut,
    ) -> Slate {
        let request = self.completed(request);
        self.client.build_scored_slate_with(&request, &mut rank, pinned, hold_out, self.promotions()).await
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
