//! `SlateService` and `ScoreService`. They are a layer in front of the other services, so that they need no routing and can
//! have their own codec.

use std::{
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use andante_api::v1;
use andante_base::{
    funnel::{Counts, Step},
    rpc::{Method, Pool},
    work::Refused,
};
use andante_campaign::{spec::is_surface, token::surface_hash};
use andante_management::{ReadError, requests::error::ApiError};
use andante_router::{
    ScoreCall, SlateCall,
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
    codec::{decode, grpc},
    validate_scores,
};

/// The status quotes at most this many characters of an invalid value.
const QUOTED_CHARS_MAX: usize = 40;

const METHODS: [Method; 3] = [Method::BuildSlate, Method::Score, Method::Claim];

/// The headers that refuse a score request and a claim under overload. Encoding them each time would cost too much.
static REFUSALS: LazyLock<[HeaderMap; 2]> = LazyLock::new(|| {
    let refusal = |pool| Status::from(ApiError::from(Refused::Overload(pool))).into_http::<()>().into_parts().0.headers;
    [Pool::Scores, Pool::Claims].map(refusal)
});

#[derive(Clone)]
pub(super) struct ScoreLayer(pub(super) Arc<Api>);

impl<S> Layer<S> for ScoreLayer {
    type Service = ScoreService<S>;

    fn layer(&self, others: S) -> ScoreService<S> {
        ScoreService { api: self.0.clone(), others, cloned: None }
    }
}

/// Answers `BuildSlate`, `Score` and `Claim`, and passes all other calls on.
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
            refusal.headers_mut().clone_from(&REFUSALS[usize::from(method == Method::Claim)]);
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
        } else if method == Method::Score {
            Either::Left(Box::pin(async move {
                Ok(grpc(ScoreCall::decode).unary(service_fn(|call| score(&api, call)), request).await)
            }))
        } else {
            Either::Left(Box::pin(async move {
                Ok(grpc(decode).unary(service_fn(|call| claim(&api, call)), request).await)
            }))
        }
    }
}

async fn build_slate(api: &Api, request: Request<SlateCall>) -> Result<Response<v1::BuildSlateResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::BuildSlate, request.metadata(), &call.score.fields.request_id, |deadline| async move {
        let permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        validate_scores::build_slate(call).map_err(|violations| invalid(api, &call.score.fields, violations))?;
        if !api.node.router().can_score() {
            let reason = "this node can score no shard, because it is starting or reaches no leader. Try another node";
            return Err(ReadError::Unavailable { reason: reason.into(), retry_after_ms: 1 }.into());
        }
        show_to_witness(api, &call.score);
        let reply = api.node.router().build_slate(call, Some(permit), deadline).await;
        if let Some(witness) = &api.witness {
            let mut placements = reply.tracks.iter().flat_map(|track| &track.placement).chain(&reply.held_out);
            witness.placed(&call.score.fields.listener_id, &mut placements);
        }
        Ok(reply)
    })
    .await
}

async fn score(api: &Api, request: Request<ScoreCall>) -> Result<Response<v1::ScoreResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::Score, request.metadata(), &call.fields.request_id, |deadline| async move {
        // Admission comes first: under overload even validation costs too much.
        let _permit = api.node.workload().admit_counted(Pool::Scores, 1)?;
        validate_scores::score(call).map_err(|violations| invalid(api, &call.fields, violations))?;

        show_to_witness(api, call);
        Ok(api.node.router().score_call(call, deadline).await)
    })
    .await
}

async fn claim(api: &Api, request: Request<v1::ClaimRequest>) -> Result<Response<v1::ClaimResponse>, Status> {
    let claim = request.get_ref();
    api.answer(Method::Claim, request.metadata(), &claim.request_id, |deadline| async move {
        let _permit = api.node.workload().admit_counted(Pool::Claims, 1)?;
        validate_scores::claim(claim).map_err(|violations| {
            if let Some((witness, first)) = api.witness.as_ref().zip(violations.first()) {
                witness.refused(format!("`{}` {}", first.field, first.description));
            }
            ApiError::Invalid(violations)
        })?;
        let results = api.node.router().claim(claim, deadline).await;
        if let Some(witness) = &api.witness {
            witness.placed("", &mut results.iter().flat_map(|result| &result.placement));
        }
        Ok(v1::ClaimResponse { results })
    })
    .await
}

fn show_to_witness(api: &Api, call: &ScoreCall) {
    if let Some(witness) = &api.witness {
        witness.asked(&call.fields, call.history.as_ref().map(|history| history.times_ms.len()));
    }
}

/// Counts an invalid request in the funnel, and returns its refusal.
fn invalid(api: &Api, request: &v1::ScoreRequest, violations: Vec<FieldViolation>) -> ApiError {
    let v1::ScoreRequest { surface, market, dry_run, .. } = request;
    if let Some(FieldViolation { field, description, .. }) = violations.first().filter(|_| !dry_run) {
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
