//! `OwnerService`.

use std::sync::Arc;

use andante_api::v1;
use andante_base::rpc::{Method, Pool};
use andante_macros::grpc_service;
use andante_management::requests::owner;
use tonic::{Request, Response, Status};

use super::{access::book_caller, call::Api};

pub(crate) struct OwnerHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::owner_service_server::OwnerService for OwnerHandler {
    async fn get_owner(&self, request: Request<v1::GetOwnerRequest>) -> Result<Response<v1::GetOwnerResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let pool = if request.with_usage { Pool::Queries } else { Method::GetOwner.pool() };
        api.answer_in(pool, Method::GetOwner, &metadata, "", |deadline| {
            owner::get(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn add_owner(&self, request: Request<v1::AddOwnerRequest>) -> Result<Response<v1::AddOwnerResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::AddOwner, &metadata, "", |deadline| {
            owner::add(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn list_owners(
        &self,
        request: Request<v1::ListOwnersRequest>,
    ) -> Result<Response<v1::ListOwnersResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::ListOwners, &metadata, "", |deadline| owner::list(api.management(), request, deadline)).await
    }

    async fn list_journal(
        &self,
        request: Request<v1::ListJournalRequest>,
    ) -> Result<Response<v1::ListJournalResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::ListJournal, &metadata, "", |deadline| {
            owner::list_journal(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn set_terms(&self, request: Request<v1::SetTermsRequest>) -> Result<Response<v1::SetTermsResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::SetTerms, &metadata, "", |deadline| {
            owner::set_terms(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn record_payment(
        &self,
        request: Request<v1::RecordPaymentRequest>,
    ) -> Result<Response<v1::RecordPaymentResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::RecordPayment, &metadata, "", |deadline| {
            owner::record_payment(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn set_suspension(
        &self,
        request: Request<v1::SetSuspensionRequest>,
    ) -> Result<Response<v1::SetSuspensionResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::SetSuspension, &metadata, "", |deadline| {
            owner::set_suspension(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }
}
