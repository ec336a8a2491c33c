//! `SlateService`. It is a layer in front of the other services, so that it needs no routing and can have its own codec.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use andante_api::v1;
use andante_base::{
    feature,
    funnel::{Step, StepCounts},
    rpc::{Method, Pool},
};
use andante_campaign::{spec::is_surface, token::surface_hash};
use andante_management::{ReadError, error::ApiError};
use andante_router::{
    FinishCall, ScoresCall, SlateCall,
    funnel::{Cause, Surface},
};
use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use prost::DecodeError;
use tonic::{Code, Request, Response, Status, body::Body};
use tonic_types::FieldViolation;
use tower::{Layer, Service, service_fn};

use super::{
    call::Api,
    codec::{IntoBytes, grpc},
    validate_scores,
};

/// The cluster's status quotes at most this many characters of an invalid value.
const QUOTED_CHARS_MAX: usize = 40;

const METHODS: [Method; 3] = [Method::BuildSlate, Method::GetScores, Method::FinishSlate];

/// The method of a request, if it belongs to `SlateService`.
pub(super) fn method_of(request: &http::Request<Body>) -> Option<Method> {
    METHODS.into_iter().find(|method| method.path() == request.uri().path())
}

#[derive(Clone)]
pub(super) struct ScoreLayer(pub(super) Arc<Api>);

impl<S> Layer<S> for ScoreLayer {
    type Service = ScoreService<S>;

    fn layer(&self, others: S) -> ScoreService<S> {
        ScoreService { api: self.0.clone(), others }
    }
}

/// Answers the calls of `SlateService`, and passes all other calls on.
#[derive(Clone)]
pub(super) struct ScoreService<S> {
    api: Arc<Api>,
    others: S,
}

impl<S: Service<http::Request<Body>, Response = http::Response<Body>>> Service<http::Request<Body>>
    for ScoreService<S>
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<BoxFuture<'static, Result<S::Response, S::Error>>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.others.poll_ready(cx)
    }

    /// Answers a call of `SlateService` with its method's decoder and handler. Any other call goes to the inner service.
    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Some(method) = method_of(&request) else {
            return Either::Right(self.others.call(request));
        };
        let api = self.api.clone();
        if method == Method::BuildSlate {
            Either::Left(Box::pin(async move {
                Ok(answer(&api, method, request, SlateCall::decode, |call| build_slate(&api, call)).await)
            }))
        } else if method == Method::GetScores {
            Either::Left(Box::pin(async move {
                Ok(answer(&api, method, request, ScoresCall::decode, |call| get_scores(&api, call)).await)
            }))
        } else {
            Either::Left(Box::pin(async move {
                Ok(answer(&api, method, request, FinishCall::decode, |call| finish_slate(&api, call)).await)
            }))
        }
    }
}

/// Decodes a request's message, passes it to `handler`, and returns the encoded response.
///
/// The handler records its call in the metrics. This function records a call that never reaches the handler, for example
/// because its caller has given up. The metrics would otherwise miss a node that stalls.
async fn answer<Call: Send + 'static, Reply: IntoBytes + Send + 'static, Answer>(
    api: &Api,
    method: Method,
    request: http::Request<Body>,
    decode: fn(Bytes) -> Result<Call, DecodeError>,
    handler: impl Fn(Request<Call>) -> Answer,
) -> http::Response<Body>
where
    Answer: Future<Output = Result<Response<Reply>, Status>>,
{
    let mut unhandled_call = Some(api.node.metrics().rpc.begin(method));
    let service = service_fn(|call| {
        if let Some(count) = unhandled_call.take() {
            count.discard();
        }
        handler(call)
    });
    let response = grpc(decode).unary(service, request).await;
    if let Some(count) = unhandled_call {
        let status = Status::from_header_map(response.headers()).unwrap_or_else(|| Status::cancelled(""));
        // tonic describes a request that ended before its message in these words.
        let is_given_up = status.message().starts_with("Missing request message");
        count.finish(if is_given_up { Code::Cancelled } else { status.code() }, 0);
    }
    response
}

/// Handles `BuildSlate`: admits and validates the request, and lets the router build the slate.
async fn build_slate(api: &Api, request: Request<SlateCall>) -> Result<Response<v1::BuildSlateResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::BuildSlate, request.metadata(), &call.fields.request_id, |deadline| async move {
        // Admission comes first, because under overload even validation costs too much.
        let permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        validate_scores::build_slate(call).map_err(|violations| refuse_invalid(api, &call.fields, violations))?;
        check_can_score(api)?;
        let reply = api.node.router().build_slate(call, Some(permit), deadline).await;
        show_to_observer(api, call, &reply);
        Ok(reply)
    })
    .await
}

/// Handles `GetScores`: admits and validates the request, and returns the router's boost for each candidate.
async fn get_scores(api: &Api, request: Request<ScoresCall>) -> Result<Response<v1::GetScoresResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::GetScores, request.metadata(), &call.slate.fields.request_id, |deadline| async move {
        let _permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        // Record an invalid request although valid ones are not counted here. A ranker sends no `FinishSlate` after a
        // refused `GetScores`, so the cluster's status would never show the mistake.
        validate_scores::build_slate(&call.slate)
            .map_err(|violations| refuse_invalid(api, &call.slate.fields, violations))?;
        check_feature_level(api)?;
        check_can_score(api)?;
        Ok(api.node.router().get_scores(call, deadline).await)
    })
    .await
}

/// Handles `FinishSlate`: admits and validates the request, and lets the router turn the ranker's proposal into a slate.
async fn finish_slate(api: &Api, request: Request<FinishCall>) -> Result<Response<v1::FinishSlateResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::FinishSlate, request.metadata(), &call.slate.fields.request_id, |deadline| async move {
        let permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        validate_scores::finish_slate(call)
            .map_err(|violations| refuse_invalid(api, &call.slate.fields, violations))?;
        check_feature_level(api)?;
        check_can_score(api)?;
        let reply = api.node.router().finish_slate(call, Some(permit), deadline).await;
        show_to_observer(api, &call.slate, &reply);
        Ok(v1::FinishSlateResponse { slate: Some(reply) })
    })
    .await
}

/// Refuses the call until all nodes of the cluster understand scores and proposals.
fn check_feature_level(api: &Api) -> Result<(), ApiError> {
    ApiError::unless_level(api.node.router().feature_level(), feature::PROPOSALS, "scores and proposals")
}

/// Refuses the call as unavailable if this node can score no shard, so that the client tries another node.
fn check_can_score(api: &Api) -> Result<(), ApiError> {
    if api.node.router().can_score() {
        return Ok(());
    }
    let reason = "this node can score no shard, because it is starting or reaches no leader. Try another node";
    Err(ReadError::Unavailable { reason: reason.into(), retry_after_ms: 1 }.into())
}

/// Reports a request with its placements and hold-outs to the node's observer, if the node has one.
fn show_to_observer(api: &Api, call: &SlateCall, reply: &v1::BuildSlateResponse) {
    if let Some(observer) = &api.observer {
        observer.asked(&call.fields, call.history.as_ref().map(|history| history.times_ms.len()));
        observer.placed(&call.fields.listener_id, &mut reply.placements().chain(&reply.held_out));
    }
}

/// Returns the error for an invalid request. It also reports the first violation to the node's observer, if there is one,
/// and counts it in the funnel, so that the cluster's status can say why requests are refused.
fn refuse_invalid(api: &Api, request: &v1::BuildSlateRequest, violations: Vec<FieldViolation>) -> ApiError {
    let v1::BuildSlateRequest { surface, market, .. } = request;
    if let Some(FieldViolation { field, description, .. }) = violations.first() {
        let reason = || {
            let value = match field.as_str() {
                "surface" => surface,
                "market" => market,
                _ => return format!("`{field}` {description}"),
            };
            let quoted: String = value.chars().take(QUOTED_CHARS_MAX).collect();
            format!("`{field}` {description}, but is {quoted:?}")
        };
        if let Some(observer) = &api.observer {
            observer.refused(reason());
        }
        let cause = || Cause::Text(format!("requests are refused, because {}", reason()).into());
        let surface =
            if is_surface(surface) { Surface::Named(surface, surface_hash(surface)) } else { Surface::UNKNOWN };
        api.node.router().funnels.count_loss(surface, StepCounts::of([(Step::Requests, 1)]), Step::Valid, cause);
    }
    ApiError::Invalid(violations)
}
