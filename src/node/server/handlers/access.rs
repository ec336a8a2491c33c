//! `AccessService`.

use std::sync::Arc;

use andante_api::v1;
use andante_base::{
    access::{Grant, Role},
    owners,
    rpc::Method,
};
use andante_campaign::proto;
use andante_cluster::security::ReplacementStep;
use andante_macros::grpc_service;
use andante_management::{error::ApiError, requests::tokens};
use tonic::{Request, Response, Status};

use super::call::Api;
use crate::node::RotateError;

pub(crate) struct AccessHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::access_service_server::AccessService for AccessHandler {
    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::CreateTokenResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::CreateToken, &metadata, "", |deadline| async move {
            let (new, warnings) = tokens::prepare(api.management(), request, deadline).await?;
            let (token, info) = api.node.access().create(new, api.node.agreed_ms(), deadline).await?;
            let id = id(info.id);
            let name = &info.name;
            tracing::info!(%id, %name, roles = ?info.roles, owners = ?info.owners, by = caller(&extensions), "access token created");
            Ok(v1::CreateTokenResponse { token: token.reveal(), access_token: Some((&info).into()), warnings })
        })
        .await
    }

    async fn list_tokens(
        &self,
        request: Request<v1::ListTokensRequest>,
    ) -> Result<Response<v1::ListTokensResponse>, Status> {
        let api = &*self.0;
        let extensions = request.extensions();
        api.answer(Method::ListTokens, request.metadata(), "", |_| async move {
            let mut listed = api.node.access().list();
            listed.retain(|token| tokens::may_manage(is_operator(extensions), token));
            let access_tokens = listed.iter().map(|token| (&**token).into()).collect();
            Ok(v1::ListTokensResponse { access_tokens })
        })
        .await
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Result<Response<v1::RevokeTokenResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::RevokeToken, &metadata, "", |deadline| async move {
            let id = andante_base::access::parse_id(&request.id).ok_or_else(|| {
                ApiError::invalid("id", "must be 16 hexadecimal digits, as shown in the list of tokens")
            })?;
            if !api.node.access().find(id).is_some_and(|token| tokens::may_manage(is_operator(&extensions), &token)) {
                return Err(ApiError::NoSuchToken);
            }
            let info = api.node.access().revoke(id, api.node.agreed_ms(), deadline).await?;
            tracing::info!(id = request.id, name = info.name, by = caller(&extensions), "access token revoked");
            Ok(v1::RevokeTokenResponse { access_token: Some((&info).into()) })
        })
        .await
    }

    async fn create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Result<Response<v1::CreateJoinTokenResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::CreateJoinToken, &metadata, "", |deadline| async move {
            let made = api.node.access().create_join_token(request.ttl_ms, api.node.agreed_ms(), deadline).await;
            let (token, expires_ms) = made?;
            tracing::info!(expires_ms, by = caller(&extensions), "join token created");
            Ok(v1::CreateJoinTokenResponse { join_token: token.encode(), expires_ms })
        })
        .await
    }

    async fn get_authority(
        &self,
        request: Request<v1::GetAuthorityRequest>,
    ) -> Result<Response<v1::GetAuthorityResponse>, Status> {
        let api = &*self.0;
        api.answer(Method::GetAuthority, request.metadata(), "", |_| async move {
            Ok(v1::GetAuthorityResponse { certificate_pem: api.node.access().authority_pem()? })
        })
        .await
    }

    async fn replace_authority(
        &self,
        request: Request<v1::ReplaceAuthorityRequest>,
    ) -> Result<Response<v1::ReplaceAuthorityResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::ReplaceAuthority, &metadata, "", |deadline| async move {
            let step = match v1::AuthorityStep::try_from(request.step) {
                Ok(v1::AuthorityStep::Unspecified) => None,
                Ok(v1::AuthorityStep::Start) => Some(ReplacementStep::Start),
                Ok(v1::AuthorityStep::Switch) => Some(ReplacementStep::Switch),
                Ok(v1::AuthorityStep::Finish) => Some(ReplacementStep::Finish),
                Ok(v1::AuthorityStep::Cancel) => Some(ReplacementStep::Cancel),
                Err(_) => return Err(ApiError::invalid("step", "must be a known step")),
            };
            Ok(api.node.replace_authority(step, &caller(&extensions), deadline).await?)
        })
        .await
    }

    async fn rotate_token_keys(
        &self,
        request: Request<v1::RotateTokenKeysRequest>,
    ) -> Result<Response<v1::RotateTokenKeysResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::RotateTokenKeys, &metadata, "", |deadline| async move {
            if request.drop_old {
                let (next, dropped) = api.node.drop_token_keys(deadline).await?;
                tracing::warn!(next, ?dropped, by = caller(&extensions), "all earlier token keys were dropped");
                return Ok(v1::RotateTokenKeysResponse {
                    current: next,
                    next,
                    mints_from_ms: api.node.now_ms(),
                    dropped,
                });
            }
            let rotation = api.node.rotate_token_keys(deadline).await?;
            tracing::info!(next = rotation.next, by = caller(&extensions), "rotation of the token keys requested");
            Ok(v1::RotateTokenKeysResponse {
                current: rotation.current.into(),
                next: rotation.next.into(),
                mints_from_ms: rotation.mints_from_ms,
                dropped: Vec::new(),
            })
        })
        .await
    }
}

/// Whether the caller may do everything. Without authentication, every caller may.
pub(super) fn is_operator(extensions: &tonic::Extensions) -> bool {
    extensions.get::<Grant>().is_none_or(|grant| grant.0.roles.allow(Role::Operator))
}

fn id(id: u64) -> String {
    andante_base::access::show_id(id)
}

/// Name of the caller's access token, for logs and records.
pub(super) fn caller(extensions: &tonic::Extensions) -> String {
    extensions.get::<Grant>().map_or_else(|| "somebody (authentication is off)".to_owned(), Grant::to_string)
}

/// The caller of a request about campaigns, as the book records and limits it.
pub(super) fn book_caller(extensions: &tonic::Extensions) -> proto::Caller {
    let token = extensions.get::<Grant>().map(|grant| &*grant.0);
    let author = token.map(|token| proto::Author { name: token.name.clone(), token_id: token.id, imports: false });
    let owners = token.iter().flat_map(|token| &token.owners).flat_map(|owner| owners::spellings(owner)).collect();
    proto::Caller { author: Some(author.unwrap_or_default()), owners, ..Default::default() }
}

impl From<RotateError> for ApiError {
    fn from(error: RotateError) -> Self {
        match error {
            RotateError::TooManyKeys(_) => ApiError::TooManyKeys(error.to_string()),
            RotateError::Setting(error) => error.into(),
            RotateError::Unusable(why) => {
                tracing::error!(why, "the token keys in the directory can't be used");
                ApiError::Internal
            }
        }
    }
}
