//! Score.

use andante_macros::boxed;
use std::{
    cmp::Reverse,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use andante_env::Backoff;

use super::{
    Client, Incomplete,
    attempts::Attempts,
    error::CallError,
    event,
    retry::{Kind, wait_for_missing},
    slate, unsupported,
};
use andante_api::v1::{self, Placement, score_service_client::ScoreServiceClient};

/// Waits for a shard's leader: shorter than other retries, as a score has little time.
const LEADER_RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(40));

impl Client {
    /// Requests promotion scores. See [Retries](super#retries). With `slots` and `slate_length`, the reply always has
    /// a `slate`, even if the node is too old to build one.
    ///
    /// # Errors
    /// See [`CallError`]. With `slots`, [`CallError::Unknown`] means that a node may have handed out tokens; they expire.
    /// If the node is too old for offers or packed lists, the call is refused with the reason UNSUPPORTED.
    #[boxed]
    pub async fn score(&self, request: v1::ScoreRequest) -> Result<v1::ScoreResponse, CallError> {
        let mut reply = self.best_reply(&request).await?;
        self.log_invalid_candidates(reply.invalid_candidates);
        if request.slots > 0 && request.slate_length > 0 && reply.slate.is_empty() {
            reply.slate = slate::with_slots(&request, &reply.placements);
        }
        Ok(reply)
    }

    /// Logs the first reply that has invalid candidates, because the call itself succeeds.
    pub(super) fn log_invalid_candidates(&self, count: u32) {
        if count > 0 && !self.shared.has_logged_invalid_candidates.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                count,
                "candidates cannot be promoted, because their relevances are negative or not a number. This is logged only once"
            );
        }
    }

    async fn best_reply(&self, request: &v1::ScoreRequest) -> Result<v1::ScoreResponse, CallError> {
        let kind = if request.slots > 0 { Kind::Placing } else { Kind::Scoring };
        self.shared.budget.earn();
        let mut attempts = Attempts::new(self, kind, self.deadlines.score);
        let mut best: Option<v1::ScoreResponse> = None;
        loop {
            let send = |service, request| async move { ScoreServiceClient::new(service).score(request).await };
            match attempts.attempt(request.clone(), send).await {
                Ok(reply) => {
                    if let Err(error) = unsupported::reject_preview(request, &reply) {
                        return best.ok_or(error);
                    }
                    let reply = match best.take() {
                        Some(before) => self.better(before, reply),
                        None => reply,
                    };
                    match self.wait_to_complete(&reply, attempts.backoff(LEADER_RETRY)) {
                        Some(wait) if self.shared.budget.spend() && attempts.wait(wait).await => best = Some(reply),
                        _ => return Ok(reply),
                    }
                }
                Err((failure, status)) => {
                    if let Err(error) = attempts.wait_to_retry(failure, status).await {
                        return best.ok_or_else(|| unsupported::explain_score(request, error));
                    }
                }
            }
        }
    }

    /// How long to wait before a retry that may complete the reply; `None`: use this reply.
    fn wait_to_complete(&self, reply: &v1::ScoreResponse, backoff: Duration) -> Option<Duration> {
        let allowed = match self.shared.score_retries.incomplete {
            Incomplete::Accept => false,
            Incomplete::RetryUnplaced => reply.placements.is_empty() && reply.offers.is_empty(),
            Incomplete::RetryAndRelease => true,
        };
        let coverage = reply.coverage.as_ref().filter(|_| allowed)?;
        wait_for_missing(coverage, backoff)
    }

    /// The more complete of two replies; of equally complete ones the one with more placements or offers, then the
    /// first. Releases the other's placements.
    fn better(&self, before: v1::ScoreResponse, after: v1::ScoreResponse) -> v1::ScoreResponse {
        let rank = |reply: &v1::ScoreResponse| {
            let missing = reply.coverage.as_ref().map_or(0, |coverage| coverage.missing.len());
            (Reverse(missing), reply.placements.len() + reply.offers.len())
        };
        let (used, unused) = if rank(&after) > rank(&before) { (after, before) } else { (before, after) };
        self.release(&unused.placements);
        used
    }

    /// Reports placements as not used, in the background. Best effort: otherwise their tokens expire.
    pub(super) fn release(&self, placements: &[Placement]) {
        if placements.is_empty() {
            return;
        }
        let Ok(permit) = Arc::clone(&self.shared.releases).try_acquire_owned() else { return };
        let client = self.clone();
        let events = placements.iter().map(|placement| event::not_used(&placement.token)).collect();
        tokio::spawn(async move {
            let _permit = permit;
            if let Err(error) = client.report(events).await {
                tracing::debug!(%error, "unused placements were not released; their tokens will expire");
            }
        });
    }
}
