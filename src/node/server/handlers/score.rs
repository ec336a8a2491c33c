//! `SlateService`. It is a layer in front of the other services, so that it needs no routing and can have its own codec.

use std::{
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use andante_api::v1;
use andante_base::{
    feature,
    funnel::{Counts, Step},
    rpc::{Method, Pool},
    work::Refused,
};
use andante_campaign::{spec::is_surface, token::surface_hash};
use andante_management::{ReadError, requests::error::ApiError};
use andante_router::{
    FinishCall, ScoresCall, SlateCall,
    funnel::{Cause, Surface},
};
use futures::future::{BoxFuture, Either};
use http::HeaderMap;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, body::Body, metadata::MetadataMap};
use tonic_types::FieldViolation;
use tower::{Layer, Service, service_fn};

use super::{
    call::{self, Api},
    codec::grpc,
    validate_scores,
};

/// The status quotes at most this many characters of an invalid value.
const QUOTED_CHARS_MAX: usize = 40;

const METHODS: [Method; 3] = [Method::BuildSlate, Method::GetScores, Method::FinishSlate];

/// The headers that refuse a request under overload. Encoding them each time would cost too much.
static REFUSAL: LazyLock<HeaderMap> = LazyLock::new(|| {
    Status::from(ApiError::from(Refused::Overload(Pool::Scores))).into_http::<()>().into_parts().0.headers
});

#[derive(Clone)]
pub(super) struct ScoreLayer(pub(super) Arc<Api>);

impl<S> Layer<S> for ScoreLayer {
    type Service = ScoreService<S>;

    fn layer(&self, others: S) -> ScoreService<S> {
        ScoreService { api: self.0.clone(), others, cloned: None }
    }
}

/// Answers the calls of `SlateService`, and passes all other calls on.
pub(super) struct ScoreService<S> {
    api: Arc<Api>,
    others: S,
    /// When this clone was made, if it has not been called yet.
    cloned: Option<Instant>,
}

/// Measures how long a request waits for a processor, which tonic does not report. tonic clones the service when it reads
/// the request, and calls the clone when the request's task first runs.
impl<S: Clone> Clone for ScoreService<S> {
    fn clone(&self) -> Self {
        Self { api: Arc::clone(&self.api), others: self.others.clone(), cloned: Some(Instant::now()) }
    }
}

impl<S> ScoreService<S> {
    /// The refusal of a request that has waited too long. It is made before the request's message is read.
    fn shed(&mut self, method: Method, headers: &mut HeaderMap) -> Option<http::Response<Body>> {
        let waited = self.cloned.take().map(|cloned| cloned.elapsed()).unwrap_or_default();
        let timeout = || {
            let metadata = MetadataMap::from_headers(std::mem::take(headers));
            let timeout = call::timeout(&metadata).ok().flatten();
            *headers = metadata.into_headers();
            timeout
        };
        let node = &self.api.node;
        node.workload().sheds_after(method.pool(), waited, timeout).then(|| {
            node.metrics().rpc.begin(method).finish(Code::ResourceExhausted, waited.as_micros() as u64);
            let mut refusal = http::Response::default();
            refusal.headers_mut().clone_from(&REFUSAL);
            refusal
        })
    }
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

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let Some(method) = METHODS.into_iter().find(|method| method.path() == path) else {
            return Either::Right(self.others.call(request));
        };
        if let Some(refusal) = self.shed(method, request.headers_mut()) {
            return Either::Left(Box::pin(async { Ok(refusal) }));
        }
        let api = self.api.clone();
        if method == Method::BuildSlate {
            Either::Left(Box::pin(async move {
                Ok(grpc(SlateCall::decode).unary(service_fn(|call| build_slate(&api, call)), request).await)
            }))
        } else if method == Method::GetScores {
            Either::Left(Box::pin(async move {
                Ok(grpc(ScoresCall::decode).unary(service_fn(|call| get_scores(&api, call)), request).await)
            }))
        } else {
            Either::Left(Box::pin(async move {
                Ok(grpc(FinishCall::decode).unary(service_fn(|call| finish_slate(&api, call)), request).await)
            }))
        }
    }
}

async fn build_slate(api: &Api, request: Request<SlateCall>) -> Result<Response<v1::BuildSlateResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::BuildSlate, request.metadata(), &call.fields.request_id, |deadline| async move {
        // Admission comes first, because under overload even validation costs too much.
        let permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        validate_scores::build_slate(call).map_err(|violations| invalid(api, &call.fields, violations))?;
        check_can_score(api)?;
        let reply = api.node.router().build_slate(call, Some(permit), deadline).await;
        show_to_witness(api, call, &reply);
        Ok(reply)
    })
    .await
}

async fn get_scores(api: &Api, request: Request<ScoresCall>) -> Result<Response<v1::GetScoresResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::GetScores, request.metadata(), &call.slate.fields.request_id, |deadline| async move {
        let _permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        // A client whose first call is refused makes no second one, so the status learns of the mistake only here.
        validate_scores::build_slate(&call.slate).map_err(|violations| invalid(api, &call.slate.fields, violations))?;
        check_level(api)?;
        check_can_score(api)?;
        Ok(api.node.router().get_scores(call, deadline).await)
    })
    .await
}

async fn finish_slate(api: &Api, request: Request<FinishCall>) -> Result<Response<v1::FinishSlateResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::FinishSlate, request.metadata(), &call.slate.fields.request_id, |deadline| async move {
        let permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        validate_scores::finish_slate(call).map_err(|violations| invalid(api, &call.slate.fields, violations))?;
        check_level(api)?;
        check_can_score(api)?;
        let reply = api.node.router().finish_slate(call, Some(permit), deadline).await;
        show_to_witness(api, &call.slate, &reply);
        Ok(v1::FinishSlateResponse { slate: Some(reply) })
    })
    .await
}

fn check_level(api: &Api) -> Result<(), ApiError> {
    ApiError::unless_level(api.node.router().feature_level(), feature::PROPOSALS, "scores and proposals")
}

fn check_can_score(api: &Api) -> Result<(), ApiError> {
    if api.node.router().can_score() {
        return Ok(());
    }
    let reason = "this node can score no shard, because it is starting or reaches no leader. Try another node";
    Err(ReadError::Unavailable { reason: reason.into(), retry_after_ms: 1 }.into())
}

fn show_to_witness(api: &Api, call: &SlateCall, reply: &v1::BuildSlateResponse) {
    if let Some(witness) = &api.witness {
        witness.asked(&call.fields, call.history.as_ref().map(|history| history.times_ms.len()));
        witness.placed(&call.fields.listener_id, &mut reply.placements().chain(&reply.held_out));
    }
}

/// Counts an invalid request in the funnel, and returns its refusal.
fn invalid(api: &Api, request: &v1::BuildSlateRequest, violations: Vec<FieldViolation>) -> ApiError {
    let v1::BuildSlateRequest { surface, market, .. } = request;
    if let Some(FieldViolation { field, description, .. }) = violations.first() {
        let reason = || {
            let given = [("surface", surface), ("market", market)].into_iter().find(|(name, _)| name == field);
            let quoted = given.map(|(_, value)| String::from_iter(value.chars().take(QUOTED_CHARS_MAX)));
            let quoted = quoted.map(|value| format!(", but is {value:?}")).unwrap_or_default();
            format!("`{field}` {description}{quoted}")
        };
        if let Some(witness) = &api.witness {
            witness.refused(reason());
        }
        let cause = || Cause::Text(format!("requests are refused, because {}", reason()).into());
        let surface =
            if is_surface(surface) { Surface::Named(surface, surface_hash(surface)) } else { Surface::UNKNOWN };
        api.node.router().funnels.count_loss(surface, Counts::of([(Step::Requests, 1)]), Step::Valid, cause);
    }
    ApiError::Invalid(violations)
}
