//! `ScoreService`. It is a layer in front of the other services, so that it needs no routing and can have its own codec.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::{BoxFuture, Either};
use tonic::{Request, Response, Status, body::Body};
use tower::{Layer, Service, service_fn};

use super::{
    call::Api,
    codec::{decode, grpc},
    error::ApiError,
    validate,
};
use crate::{feature, router::ScoreCall, rpc::Method};
use andante_api::v1;

#[derive(Clone)]
pub(super) struct ScoreLayer(pub(super) Arc<Api>);

impl<S> Layer<S> for ScoreLayer {
    type Service = ScoreService<S>;

    fn layer(&self, others: S) -> ScoreService<S> {
        ScoreService { api: self.0.clone(), others }
    }
}

/// Answers `Score` and `Claim`, and passes all other calls on.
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

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path();
        if path == Method::Score.path() {
            let api = self.api.clone();
            Either::Left(Box::pin(async move {
                Ok(grpc(ScoreCall::decode).unary(service_fn(|call| score(&api, call)), request).await)
            }))
        } else if path == Method::Claim.path() {
            let api = self.api.clone();
            Either::Left(Box::pin(async move {
                Ok(grpc(decode).unary(service_fn(|call| claim(&api, call)), request).await)
            }))
        } else {
            Either::Right(self.others.call(request))
        }
    }
}

async fn score(api: &Api, request: Request<ScoreCall>) -> Result<Response<v1::ScoreResponse>, Status> {
    let call = request.get_ref();
    api.answer(Method::Score, request.metadata(), &call.fields.request_id, |deadline| async move {
        // Admission comes first: under overload even validation costs too much.
        let _permit = api.admit_score()?;
        validate::score(call).map_err(ApiError::Invalid)?;
        if call.fields.offers {
            require_offers(api)?;
        }
        Ok(api.node.router().score_call(call, deadline).await)
    })
    .await
}

async fn claim(api: &Api, request: Request<v1::ClaimRequest>) -> Result<Response<v1::ClaimResponse>, Status> {
    let claim = request.get_ref();
    api.answer(Method::Claim, request.metadata(), &claim.request_id, |deadline| async move {
        let _permit = api.admit_claim()?;
        validate::claim(claim).map_err(ApiError::Invalid)?;
        require_offers(api)?;
        Ok(v1::ClaimResponse { results: api.node.router().claim(claim, deadline).await })
    })
    .await
}

fn require_offers(api: &Api) -> Result<(), ApiError> {
    api.require_level(feature::OFFERS, "offers and claims")
}
