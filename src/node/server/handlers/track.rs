//! `TrackService`.

use std::sync::Arc;

use andante_api::v1;
use andante_base::rpc::Method;
use andante_macros::grpc_service;
use andante_management::requests::track;
use tonic::{Request, Response, Status};

use super::{
    access::book_caller,
    call::{Api, work_for},
};

pub(crate) struct TrackHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::track_service_server::TrackService for TrackHandler {
    async fn put_tracks(
        &self,
        request: Request<v1::PutTracksRequest>,
    ) -> Result<Response<v1::PutTracksResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::PutTracks, &metadata, "", |deadline| {
            track::put(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn remove_tracks(
        &self,
        request: Request<v1::RemoveTracksRequest>,
    ) -> Result<Response<v1::RemoveTracksResponse>, Status> {
        let api = &*self.0;
        let ids = &request.get_ref().track_ids;
        api.answer(Method::RemoveTracks, request.metadata(), "", |deadline| {
            track::remove(api.management(), ids, book_caller(request.extensions()), deadline)
        })
        .await
    }

    async fn get_tracks(
        &self,
        request: Request<v1::GetTracksRequest>,
    ) -> Result<Response<v1::GetTracksResponse>, Status> {
        let api = &*self.0;
        let names = &request.get_ref().names;
        let caller = book_caller(request.extensions());
        api.answer(Method::GetTracks, request.metadata(), "", |deadline| {
            track::get(api.management(), names, caller, deadline)
        })
        .await
    }

    async fn list_tracks(
        &self,
        request: Request<v1::ListTracksRequest>,
    ) -> Result<Response<v1::ListTracksResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let caller = book_caller(&extensions);
        work_for(&request.owner, &caller);
        api.answer(Method::ListTracks, &metadata, "", |deadline| {
            track::list(api.management(), request, caller, deadline)
        })
        .await
    }

    async fn check_tracks(
        &self,
        request: Request<v1::CheckTracksRequest>,
    ) -> Result<Response<v1::CheckTracksResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let caller = book_caller(&extensions);
        api.answer(Method::CheckTracks, &metadata, "", |deadline| {
            track::check(api.management(), request, caller, deadline)
        })
        .await
    }
}
