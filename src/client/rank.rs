//! Score with offers, for callers that want a ranking in return.

use async_recursion::async_recursion as boxed;

use super::{ClaimOptions, Client, HoldOut, Ranking, error::CallError};
use andante_api::v1;

/// A listener and the tracks that the caller is considering. [`v1::ScoreRequest`] gives the limits of each field.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RankRequest {
    /// A stable, pseudonymous id of the listener.
    pub listener_id: String,
    /// Where the tracks will appear, such as `radio`.
    pub surface: String,
    /// The listener's country, such as `SE`.
    pub market: String,
    /// Up to 500 pairs of a track id and its relevance.
    pub candidates: Vec<(String, f64)>,
    /// The optional name of the model that computed the relevances.
    pub model: String,
    /// The listener's group in your experiment. 0 means no experiment.
    pub arm: u16,
    /// An optional id for tracing.
    pub request_id: String,
}

impl RankRequest {
    /// A request with the required fields.
    pub fn new<T: Into<String>>(
        listener_id: impl Into<String>,
        surface: impl Into<String>,
        market: impl Into<String>,
        candidates: impl IntoIterator<Item = (T, f64)>,
    ) -> Self {
        Self {
            listener_id: listener_id.into(),
            surface: surface.into(),
            market: market.into(),
            candidates: candidates.into_iter().map(|(track_id, relevance)| (track_id.into(), relevance)).collect(),
            ..Self::default()
        }
    }

    /// The ranking by relevance alone. Serve it if [`Client::rank`] or [`Client::promote`] fails.
    pub fn without_offers(&self) -> Ranking {
        self.ranking(Vec::new())
    }

    fn ranking(&self, offers: Vec<v1::Offer>) -> Ranking {
        Ranking::new(self.candidates.iter().map(|(track_id, relevance)| (track_id, *relevance)), offers)
    }
}

/// Asks for offers, with packed lists. Use it with [`Client::score`] to get the whole reply or to set `explain`.
impl From<&RankRequest> for v1::ScoreRequest {
    fn from(request: &RankRequest) -> Self {
        let (track_ids, relevances) = request.candidates.iter().cloned().unzip();
        Self {
            request_id: request.request_id.clone(),
            listener_id: request.listener_id.clone(),
            surface: request.surface.clone(),
            market: request.market.clone(),
            model: request.model.clone(),
            arm: request.arm.into(),
            offers: true,
            track_ids,
            relevances,
            ..Self::default()
        }
    }
}

impl Client {
    /// Requests offers and ranks the candidates by relevance × (1 + score). This reserves nothing, so it is safe to
    /// repeat. Claim the offers that you use with [`Client::claim_offers`]. Without candidates, it makes no call.
    ///
    /// # Errors
    /// See [`CallError`]. You can still serve [`RankRequest::without_offers`].
    #[boxed]
    pub async fn rank(&self, request: &RankRequest) -> Result<Ranking, CallError> {
        if request.candidates.is_empty() {
            return Ok(Ranking::default());
        }
        Ok(request.ranking(self.score(request.into()).await?.offers))
    }

    /// Requests offers, and claims those that move a track into a slate of this size. Serve [`Ranking::top`] of the
    /// result, in which every lift is paid for. At most the cluster's promoted share of the slate is promoted.
    ///
    /// If `hold_out` selects the listener, no track is lifted. The offers that would have been placed are claimed as
    /// hold-outs instead, and their tokens are in [`Ranking::held_out`]. Pass `&HoldOut::default()` to hold out nobody.
    ///
    /// # Errors
    /// See [`Client::rank`] and [`Client::claim`]. You can still serve [`RankRequest::without_offers`].
    #[boxed]
    pub async fn promote(&self, request: &RankRequest, size: usize, hold_out: &HoldOut) -> Result<Ranking, CallError> {
        let mut ranking = self.rank(request).await?;
        let slate_size = u32::try_from(ranking.top(size).len()).unwrap_or(u32::MAX);
        let options = ClaimOptions { slate_size, ..hold_out.claim_options(&request.listener_id) };
        let results = self.claim_offers(&ranking.moved_into(size), options).await?;
        ranking.apply_claims(results);
        Ok(ranking)
    }
}
