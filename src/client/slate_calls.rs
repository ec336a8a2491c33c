//! The calls of SlateService, with the API's own messages.

use std::sync::atomic::Ordering;

use andante_api::v1::{self, slate_service_client::SlateServiceClient};
use andante_macros::boxed;

use super::{CallError, Client, attempts::Route, retry::Kind};

impl Client {
    /// Makes the call of [`Client::build_slate`] with the API's own messages.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn request_slate(&self, request: &v1::BuildSlateRequest) -> Result<v1::BuildSlateResponse, CallError> {
        let send = |service, request| async move { SlateServiceClient::new(service).build_slate(request).await };
        let reply = self.call_along(Kind::Building, &mut self.route(Some(request)), request, send).await?;
        self.log_invalid_candidates(&reply);
        Ok(reply)
    }

    /// Makes the first call of [`Client::build_scored_slate`] with the API's own messages. It changes nothing, so it also
    /// suits shadow traffic.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn get_scores(&self, request: &v1::GetScoresRequest) -> Result<v1::GetScoresResponse, CallError> {
        self.get_scores_along(&mut self.route(request.slate.as_ref()), request).await
    }

    /// Makes the second call of [`Client::build_scored_slate`] with the API's own messages.
    ///
    /// # Errors
    /// See [`CallError`]. After any error, play your own slate.
    #[boxed]
    pub async fn finish_slate(&self, request: &v1::FinishSlateRequest) -> Result<v1::FinishSlateResponse, CallError> {
        self.finish_slate_along(&mut self.route(request.slate.as_ref()), request).await
    }

    pub(super) async fn get_scores_along(
        &self,
        route: &mut Route<'_>,
        request: &v1::GetScoresRequest,
    ) -> Result<v1::GetScoresResponse, CallError> {
        let send = |service, request| async move { SlateServiceClient::new(service).get_scores(request).await };
        self.call_along(Kind::Scoring, route, request, send).await
    }

    pub(super) async fn finish_slate_along(
        &self,
        route: &mut Route<'_>,
        request: &v1::FinishSlateRequest,
    ) -> Result<v1::FinishSlateResponse, CallError> {
        let send = |service, request| async move { SlateServiceClient::new(service).finish_slate(request).await };
        let reply = self.call_along(Kind::Building, route, request, send).await?;
        if let Some(slate) = &reply.slate {
            self.log_invalid_candidates(slate);
        }
        Ok(reply)
    }

    pub(super) fn route<'a>(&self, request: Option<&'a v1::BuildSlateRequest>) -> Route<'a> {
        Route::new(request.map(|request| request.listener_id.as_str()), self.deadlines.slate)
    }

    /// Logs the first reply that has invalid candidates, because the call itself succeeds.
    fn log_invalid_candidates(&self, reply: &v1::BuildSlateResponse) {
        let count = reply.invalid_candidates;
        if count > 0 && !self.shared.has_logged_invalid_candidates.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                count,
                "candidates cannot be promoted, because their relevances are negative or not a number. This is logged only once"
            );
        }
    }
}
