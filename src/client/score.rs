//! Score.

use andante_macros::boxed;
use std::{cmp::Reverse, sync::atomic::Ordering, time::Duration};

use andante_env::Backoff;

use super::{
    Client,
    attempts::Attempts,
    error::CallError,
    retry::{Kind, wait_for_missing},
};
use andante_api::v1::{self, score_service_client::ScoreServiceClient};

/// Waits for a shard's leader: shorter than other retries, as a score has little time.
const LEADER_RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(40));

impl Client {
    /// Requests offers. See [Retries](super#retries).
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn score(&self, request: v1::ScoreRequest) -> Result<v1::ScoreResponse, CallError> {
        let reply = self.best_reply(&request).await?;
        self.log_invalid_candidates(reply.invalid_candidates);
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
        self.shared.budget.earn();
        let mut attempts = Attempts::new(self, Kind::Scoring, self.deadlines.score);
        let mut best: Option<v1::ScoreResponse> = None;
        loop {
            let send = |service, request| async move { ScoreServiceClient::new(service).score(request).await };
            match attempts.attempt(request.clone(), send).await {
                Ok(reply) => {
                    let reply = match best.take() {
                        Some(before) => better(before, reply),
                        None => reply,
                    };
                    match self.wait_to_complete(&reply, attempts.backoff(LEADER_RETRY)) {
                        Some(wait) if self.shared.budget.spend() && attempts.wait(wait).await => best = Some(reply),
                        _ => return Ok(reply),
                    }
                }
                Err((failure, status)) => {
                    if let Err(error) = attempts.wait_to_retry(failure, status).await {
                        return best.ok_or(error);
                    }
                }
            }
        }
    }

    /// How long to wait before a retry that may complete the reply; `None`: use this reply.
    fn wait_to_complete(&self, reply: &v1::ScoreResponse, backoff: Duration) -> Option<Duration> {
        let coverage = reply.coverage.as_ref().filter(|_| !self.shared.accepts_incomplete)?;
        wait_for_missing(coverage, backoff)
    }
}

/// The more complete of two replies. Of equally complete ones, it is the one with more offers, and then the first.
fn better(before: v1::ScoreResponse, after: v1::ScoreResponse) -> v1::ScoreResponse {
    let rank = |reply: &v1::ScoreResponse| {
        let missing = reply.coverage.as_ref().map_or(0, |coverage| coverage.missing.len());
        (Reverse(missing), reply.offers.len())
    };
    if rank(&after) > rank(&before) { after } else { before }
}
