//! Builds slates as a ranker does, and reports a stream for each promoted track.

use std::sync::atomic::{AtomicU64, Ordering};

use andante_api::v1;
use andante_client::{Client, HoldOut, RankRequest};
use andante_tools::verify::{
    Billings,
    workload::{self, Play},
};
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
    /// A score with a slate length, and then a claim. This shows the coverage, the offers and the claim's results.
    Offers,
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
        RankRequest {
            slate_length: SLATE_LENGTH as u32,
            ..RankRequest::new(listener, "radio", "DE", organic.chain(promoted))
        }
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
                Call::Offers => {
                    let request = v1::ScoreRequest::from(request);
                    let reply = workload::score(client, request.clone()).await?;
                    play.score_latency = Some(begun.elapsed());
                    self.billings.claim(client, &request, reply, SLATE_LENGTH).await?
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
}

/// The placements of one slate.
pub(super) async fn slate(client: &Client, request: &RankRequest) -> Result<Vec<v1::Placement>, String> {
    let slate = client.build_slate(request, SLATE_LENGTH, &HoldOut::default()).await;
    match &slate.error {
        Some(error) => Err(format!("slate: {error}")),
        None => Ok(slate.placements().cloned().collect()),
    }
}
