//! The handlers of `OutcomeService`. They validate and admit reports and reversals, and pass them to the router.

use std::sync::Arc;

use andante_api::{EVENTS_MAX, REVERSAL_REASON_BYTES_MAX, v1};
use andante_base::rpc::Method;
use andante_campaign::spec::is_text;
use andante_macros::grpc_service;
use andante_management::error::ApiError;
use tonic::{Request, Response, Status};

use super::{access::book_caller, call::Api, validate_scores};

pub(crate) struct OutcomeHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::outcome_service_server::OutcomeService for OutcomeHandler {
    /// Validates and admits a report, and lets the router apply its events. The reply has one result for each event.
    async fn report(&self, request: Request<v1::ReportRequest>) -> Result<Response<v1::ReportResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        let request = &request;
        api.answer(Method::Report, &metadata, "", |deadline| async move {
            // Validation comes first, because a request with too many events could never be admitted, however often it is sent.
            validate_scores::report(request).map_err(ApiError::Invalid)?;
            let _admitted = api.admit_events(request.events.len())?;
            let mut results = api.node.router().report(request, deadline).await;
            if let Some(observer) = &api.observer {
                observer.reported(&request.events, &mut results);
            }
            Ok(v1::ReportResponse { results })
        })
        .await
    }

    /// Validates and admits a reversal, and lets the router take back its plays in the caller's name.
    async fn reverse(&self, request: Request<v1::ReverseRequest>) -> Result<Response<v1::ReverseResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::Reverse, &metadata, "", |deadline| async move {
            // A request names its plays either by their tokens or by their placement ids.
            let (field, count) = match (request.tokens.len(), request.placement_ids.len()) {
                (tokens, 0) => ("tokens", tokens),
                (0, ids) => ("placement_ids", ids),
                _ => return Err(ApiError::invalid("placement_ids", "must be empty if `tokens` is set")),
            };
            if !(1..=EVENTS_MAX).contains(&count) {
                return Err(ApiError::invalid(field, format!("must have 1 to {EVENTS_MAX} entries, but has {count}")));
            }
            if !is_text(&request.reason, REVERSAL_REASON_BYTES_MAX) || request.reason.trim().is_empty() {
                let rule =
                    format!("must have 1 to {REVERSAL_REASON_BYTES_MAX} bytes of text and no control characters");
                return Err(ApiError::invalid("reason", rule));
            }
            let _admitted = api.admit_events(count)?;
            let author = book_caller(&extensions).author.unwrap_or_default().name;
            tracing::info!(tokens = count, reason = request.reason, by = author, "reversal requested");
            Ok(v1::ReverseResponse { results: api.node.router().reverse(&request, &author, deadline).await })
        })
        .await
    }
}
