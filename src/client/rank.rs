//! Score with offers, for callers that want a ranking in return.

use std::collections::HashSet;

use andante_macros::boxed;

use super::{Client, Ranking, candidates::Sent, error::CallError};
use andante_api::{CANDIDATES_MAX, v1};

/// A listener and the tracks that the caller is considering. [`v1::ScoreRequest`] gives the limits of each field.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RankRequest {
    /// A stable, pseudonymous id of the listener.
    pub listener_id: String,
    /// Where the tracks will appear, such as `radio`.
    pub surface: String,
    /// The listener's country, such as `SE`.
    pub market: String,
    /// Pairs of a track id and its relevance. Of more than 500, only the most relevant 500 can be promoted. A candidate
    /// with an invalid id or relevance is ranked but never promoted.
    pub candidates: Vec<(String, f64)>,
    /// The optional name of the model that computed the relevances.
    pub model: String,
    /// The listener's group in your experiment. 0 means no experiment.
    pub arm: u16,
    /// An optional id for tracing.
    pub request_id: String,
    /// The number of tracks that you will play or show. [`Client::rank`] needs it, and a method with a `size` sends that instead.
    pub slate_length: u32,
    /// For [`Client::rank`], the lowest relevance in the slate that your own rules build without promotion.
    pub cutoff: f64,
    /// This number of the most relevant candidates is not promoted, because the listener would soon hear them anyway.
    pub organic_depth: u32,
    /// The listener's recent promoted tracks and hold-outs. They count toward the cluster's `listener_cap`.
    pub promoted_recently: u32,
    /// The tracks that the listener has skipped. They are not promoted.
    pub skipped_track_ids: Vec<String>,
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

    /// The ranking by relevance alone. Serve it if [`Client::rank`]  fails.
    pub fn without_offers(&self) -> Ranking {
        self.ranking(Vec::new())
    }

    fn ranking(&self, offers: Vec<v1::Offer>) -> Ranking {
        Ranking::new(self.candidates.iter().cloned(), offers)
    }

    /// The request with these candidates in place of its own, and with only the skipped tracks that are among them.
    pub(super) fn with_lists(&self, track_ids: Vec<String>, relevances: Vec<f64>) -> v1::ScoreRequest {
        let mut skipped: HashSet<&String> = self.skipped_track_ids.iter().collect();
        v1::ScoreRequest {
            skipped_track_ids: track_ids.iter().filter(|track_id| skipped.remove(track_id)).cloned().collect(),
            slate_length: self.slate_length.min(CANDIDATES_MAX as u32),
            organic_depth: self.organic_depth.min(CANDIDATES_MAX as u32),
            track_ids,
            relevances,
            ..self.without_lists()
        }
    }

    fn without_lists(&self) -> v1::ScoreRequest {
        v1::ScoreRequest {
            request_id: self.request_id.clone(),
            listener_id: self.listener_id.clone(),
            surface: self.surface.clone(),
            market: self.market.clone(),
            model: self.model.clone(),
            arm: self.arm.into(),
            offers: true,
            slate_length: self.slate_length,
            cutoff: self.cutoff,
            organic_depth: self.organic_depth,
            promoted_recently: self.promoted_recently,
            ..v1::ScoreRequest::default()
        }
    }
}

/// Asks for offers, with packed lists. Use it with [`Client::score`] to get the whole reply or to set `explain`.
impl From<&RankRequest> for v1::ScoreRequest {
    fn from(request: &RankRequest) -> Self {
        let (track_ids, relevances) = request.candidates.iter().cloned().unzip();
        Self { track_ids, relevances, skipped_track_ids: request.skipped_track_ids.clone(), ..request.without_lists() }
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
        self.rank_with(request, None).await
    }

    pub(super) async fn rank_with(
        &self,
        request: &RankRequest,
        history: Option<v1::PromotionHistory>,
    ) -> Result<Ranking, CallError> {
        if request.candidates.is_empty() {
            return Ok(Ranking::default());
        }
        let Sent { track_ids, relevances, .. } = Sent::most_relevant(&request.candidates);
        let reply = self.score(v1::ScoreRequest { history, ..request.with_lists(track_ids, relevances) }).await?;
        Ok(request.ranking(reply.offers))
    }
}
