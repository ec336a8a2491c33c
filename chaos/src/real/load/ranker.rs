//! Builds slates as a ranker does, and reports a stream for each promoted track.

use std::sync::atomic::{AtomicU64, Ordering};

use andante_api::v1;
use andante_client::{Client, HoldOut, RankRequest};
use andante_tools::verify::{Billings, workload::Play};
use tokio::time::Instant;

/// A request has at most four tracks to promote. They displace a fifth of the slate and cost listeners 0.02 %. That is
/// within the recommended limits, so the limits are never a reason for a slate without promotion.
const SLATE_LENGTH: usize = 20;
const PROMOTED_RELEVANCE: f64 = 0.999;

/// How a ranker gets its placements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    /// The recommended call. The verdict counts its whole time as that of a score.
    Slate,
    /// GetScores and FinishSlate. Their replies show the coverage and the refusals.
    Proposal,
}

pub(super) struct Ranker {
    pub(super) billings: Billings,
    listeners: AtomicU64,
}

impl Ranker {
    pub(super) fn new(specs: Vec<v1::CampaignSpec>) -> Self {
        Self { billings: Billings::new(specs), listeners: 0.into() }
    }

    /// A request of a new listener, in which these tracks just miss the slate.
    pub(super) fn request(&self, tracks: impl IntoIterator<Item = String>) -> RankRequest {
        let listener = format!("listener-{}", self.listeners.fetch_add(1, Ordering::Relaxed));
        let organic = (0..SLATE_LENGTH).map(|track| (format!("organic-{track}"), 1.0));
        let promoted = tracks.into_iter().map(|track| (track, PROMOTED_RELEVANCE));
        RankRequest::new(listener, "radio", "DE", organic.chain(promoted))
    }

    /// Plays one slate. The caller must not cancel the call.
    pub(super) async fn play(&self, client: &Client, request: &RankRequest, call: Call) -> Play {
        let begun = Instant::now();
        let mut play = Play { begun, ended: begun, score_latency: None, billed: 0, empty: false, failure: None };
        let result = async {
            let placements = match call {
                Call::Slate => {
                    let placements = slate(client, request).await?;
                    play.score_latency = Some(begun.elapsed());
                    placements
                }
                Call::Proposal => {
                    let request = v1::BuildSlateRequest { own_slate: true, ..message(request) };
                    let scored = scores(client, &request).await?;
                    play.score_latency = Some(begun.elapsed());
                    self.finish(client, &request, &scored).await?
                }
            };
            // The opt-in's placement must not hide that the paid campaigns got none.
            play.empty = placements.iter().all(|placement| placement.price_micros == 0);
            self.billings.bill(client, placements, &mut play.billed).await
        };
        play.failure = result.await.err();
        play.ended = Instant::now();
        play
    }

    /// Proposes every track that has a score instead of one of the slate's last tracks, and returns the placements.
    async fn finish(
        &self,
        client: &Client,
        request: &v1::BuildSlateRequest,
        scored: &v1::GetScoresResponse,
    ) -> Result<Vec<v1::Placement>, String> {
        let mut proposal = Vec::new();
        for (position, score) in (0..).zip(&scored.scores) {
            if *score > 0.0 {
                proposal.push(position);
            }
        }
        proposal.extend(0..request.slate_length);
        proposal.truncate(SLATE_LENGTH);
        let finish = v1::FinishSlateRequest { slate: Some(request.clone()), proposal, seed: scored.seed };
        let finished = client.finish_slate(&finish).await.map_err(|error| format!("proposal: {error}"))?;
        let reply = finished.slate.unwrap_or_default();
        self.billings.check_slate(request, &reply);
        Ok(reply.placements().cloned().collect())
    }
}

/// The message for one of the ranker's requests.
pub(super) fn message(request: &RankRequest) -> v1::BuildSlateRequest {
    let (track_ids, relevances) = request.candidates.iter().cloned().unzip();
    v1::BuildSlateRequest {
        listener_id: request.listener_id.clone(),
        surface: request.surface.clone(),
        market: request.market.clone(),
        slate_length: SLATE_LENGTH as u32,
        track_ids,
        relevances,
        ..Default::default()
    }
}

/// The scores of all shards.
async fn scores(client: &Client, request: &v1::BuildSlateRequest) -> Result<v1::GetScoresResponse, String> {
    let request = v1::GetScoresRequest { slate: Some(request.clone()), explain: false };
    let reply = client.get_scores(&request).await.map_err(|error| format!("score: {error}"))?;
    match &reply.coverage {
        Some(coverage) if coverage.missing.is_empty() => Ok(reply),
        coverage => Err(format!("score: the reply lacks shards: {coverage:?}")),
    }
}

/// The placements of one slate.
pub(super) async fn slate(client: &Client, request: &RankRequest) -> Result<Vec<v1::Placement>, String> {
    let slate = client.build_slate(request, SLATE_LENGTH, &HoldOut::default()).await;
    match &slate.error {
        Some(error) => Err(format!("slate: {error}")),
        None => Ok(slate.placements().cloned().collect()),
    }
}
