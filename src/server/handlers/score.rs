//! `ScoreService`.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use super::{call::Api, error::ApiError, validate};
use crate::{feature, rpc::Method};
use andante_api::v1;

pub(crate) struct ScoreHandler(pub(crate) Arc<Api>);

#[tonic::async_trait]
impl v1::score_service_server::ScoreService for ScoreHandler {
    async fn score(&self, request: Request<v1::ScoreRequest>) -> Result<Response<v1::ScoreResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        let request = &request;
        api.answer(Method::Score, &metadata, &request.request_id, |deadline| async move {
            // Admission comes first: under overload even validation costs too much.
            let _permit = api.admit_score()?;
            validate::score(request).map_err(ApiError::Invalid)?;
            if request.offers {
                require_offers(api)?;
            }
            Ok(api.node.router().score(request, deadline).await)
        })
        .await
    }

    async fn claim(&self, request: Request<v1::ClaimRequest>) -> Result<Response<v1::ClaimResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        let request = &request;
        api.answer(Method::Claim, &metadata, &request.request_id, |deadline| async move {
            let _permit = api.admit_claim()?;
            validate::claim(request).map_err(ApiError::Invalid)?;
            require_offers(api)?;
            Ok(v1::ClaimResponse { results: api.node.router().claim(request, deadline).await })
        })
        .await
    }
}

fn require_offers(api: &Api) -> Result<(), ApiError> {
    let level = api.node.router().feature_level();
    if level >= feature::OFFERS {
        return Ok(());
    }
    let text = format!(
        "offers and claims need feature level {}, but the cluster uses level {level}. Upgrade every node",
        feature::OFFERS
    );
    Err(ApiError::FeatureLevel { level, text })
}
