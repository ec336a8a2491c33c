//! `CampaignService`.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use andante_api::v1;
use andante_base::{
    access::{Denied, Grant, Role},
    rpc::Method,
    work,
};
use andante_campaign::proto::{self, Caller};
use andante_macros::grpc_service;
use andante_management::{
    error::ApiError,
    requests::{accounts, blocked, campaign, changes, import, lift, report},
};
use andante_rules::validate;
use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::{
    access::book_caller,
    auth::Credential,
    call::{Api, work_for},
    watch,
};

pub(crate) struct CampaignHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::campaign_service_server::CampaignService for CampaignHandler {
    type WatchPacingStream = Pin<Box<dyn Stream<Item = Result<v1::WatchPacingResponse, Status>> + Send>>;
    type GetReportStream = Pin<Box<dyn Stream<Item = Result<v1::GetReportResponse, Status>> + Send>>;

    async fn create_campaign(
        &self,
        request: Request<v1::CreateCampaignRequest>,
    ) -> Result<Response<v1::CreateCampaignResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let request = &request;
        let caller = &book_caller(&extensions);
        api.answer(Method::CreateCampaign, &metadata, &request.request_id, |deadline| {
            campaign::create(api.management(), request, caller, deadline)
        })
        .await
    }

    async fn get_campaign(
        &self,
        request: Request<v1::GetCampaignRequest>,
    ) -> Result<Response<v1::GetCampaignResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let caller = &book_caller(&extensions);
        api.answer(Method::GetCampaign, &metadata, "", |deadline| {
            campaign::get(api.management(), &request, caller, deadline)
        })
        .await
    }

    async fn list_campaigns(
        &self,
        request: Request<v1::ListCampaignsRequest>,
    ) -> Result<Response<v1::ListCampaignsResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let request = &request;
        let caller = book_caller(&extensions);
        work_for(&request.owner, &caller);
        api.answer(Method::ListCampaigns, &metadata, "", |deadline| {
            campaign::list(api.management(), request, caller, deadline)
        })
        .await
    }

    async fn update_campaign(
        &self,
        request: Request<v1::UpdateCampaignRequest>,
    ) -> Result<Response<v1::UpdateCampaignResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let request = &request;
        let extensions = &extensions;
        api.answer(Method::UpdateCampaign, &metadata, &request.request_id, |deadline| async move {
            campaign::update(
                api.management(),
                request,
                forcing_caller(extensions, request.accepted_loss_micros)?,
                deadline,
            )
            .await
        })
        .await
    }

    async fn pause_campaign(
        &self,
        request: Request<v1::PauseCampaignRequest>,
    ) -> Result<Response<v1::PauseCampaignResponse>, Status> {
        let (metadata, extensions, v1::PauseCampaignRequest { name, etag, request_id }) = request.into_parts();
        let change = Change { method: Method::PauseCampaign, state: proto::State::Paused, name, etag, request_id };
        let campaign = change.make(&self.0, &metadata, &extensions, None).await?;
        Ok(campaign.map(|campaign| v1::PauseCampaignResponse { campaign }))
    }

    async fn resume_campaign(
        &self,
        request: Request<v1::ResumeCampaignRequest>,
    ) -> Result<Response<v1::ResumeCampaignResponse>, Status> {
        let (metadata, extensions, v1::ResumeCampaignRequest { name, etag, request_id }) = request.into_parts();
        let change = Change { method: Method::ResumeCampaign, state: proto::State::Active, name, etag, request_id };
        let campaign = change.make(&self.0, &metadata, &extensions, None).await?;
        Ok(campaign.map(|campaign| v1::ResumeCampaignResponse { campaign }))
    }

    async fn end_campaign(
        &self,
        request: Request<v1::EndCampaignRequest>,
    ) -> Result<Response<v1::EndCampaignResponse>, Status> {
        let (metadata, extensions, v1::EndCampaignRequest { name, etag, request_id }) = request.into_parts();
        let change = Change { method: Method::EndCampaign, state: proto::State::Ended, name, etag, request_id };
        let campaign = change.make(&self.0, &metadata, &extensions, None).await?;
        Ok(campaign.map(|campaign| v1::EndCampaignResponse { campaign }))
    }

    async fn delete_campaign(
        &self,
        request: Request<v1::DeleteCampaignRequest>,
    ) -> Result<Response<v1::DeleteCampaignResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let v1::DeleteCampaignRequest { name, etag, request_id, accepted_loss_micros } = request;
        let change = Change { method: Method::DeleteCampaign, state: proto::State::Deleting, name, etag, request_id };
        let campaign = change.make(&self.0, &metadata, &extensions, accepted_loss_micros).await?;
        Ok(campaign.map(|campaign| v1::DeleteCampaignResponse { campaign }))
    }

    async fn import_campaigns(
        &self,
        request: Request<Streaming<v1::ImportCampaignsRequest>>,
    ) -> Result<Response<v1::ImportCampaignsResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, requests) = request.into_parts();
        let credential = Credential::of(&api.node, &metadata, &extensions);
        api.answer(Method::ImportCampaigns, &metadata, "", |deadline| {
            run_import(api, requests, credential, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn check_import(
        &self,
        request: Request<v1::CheckImportRequest>,
    ) -> Result<Response<v1::CheckImportResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::CheckImport, &metadata, "", |deadline| {
            import::check(api.management(), request, book_caller(&extensions), deadline)
        })
        .await
    }

    async fn explain_campaign(
        &self,
        request: Request<v1::ExplainCampaignRequest>,
    ) -> Result<Response<v1::ExplainCampaignResponse>, Status> {
        let api = &*self.0;
        let name = &request.get_ref().name;
        let caller = book_caller(request.extensions());
        api.answer(Method::ExplainCampaign, request.metadata(), "", |deadline| {
            campaign::explain(api.management(), name, caller, deadline)
        })
        .await
    }

    async fn watch_pacing(
        &self,
        request: Request<v1::WatchPacingRequest>,
    ) -> Result<Response<Self::WatchPacingStream>, Status> {
        let api = &self.0;
        let (metadata, extensions, request) = request.into_parts();
        let ends = &metadata;
        let credential = Credential::of(&api.node, &metadata, &extensions);
        api.answer(Method::WatchPacing, &metadata, "", |deadline| async move {
            let stream = watch::start(Arc::clone(api), request, ends, book_caller(&extensions), deadline).await?;
            Ok(credential.guard(stream))
        })
        .await
    }

    async fn list_campaign_changes(
        &self,
        request: Request<v1::ListCampaignChangesRequest>,
    ) -> Result<Response<v1::ListCampaignChangesResponse>, Status> {
        let api = &*self.0;
        let name = &request.get_ref().name;
        let caller = &book_caller(request.extensions());
        api.answer(Method::ListCampaignChanges, request.metadata(), "", |deadline| {
            changes::list(api.management(), name, caller, deadline)
        })
        .await
    }

    async fn get_report(
        &self,
        request: Request<v1::GetReportRequest>,
    ) -> Result<Response<Self::GetReportStream>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let credential = Credential::of(&api.node, &metadata, &extensions);
        let caller = book_caller(&extensions);
        work_for(&request.owner, &caller);
        api.answer_in(report::pool(&request.campaign), Method::GetReport, &metadata, "", |deadline| async move {
            Ok(credential.guard(report::run(api.management(), &request, &caller, deadline).await?))
        })
        .await
    }

    async fn book_adjustment(
        &self,
        request: Request<v1::BookAdjustmentRequest>,
    ) -> Result<Response<v1::BookAdjustmentResponse>, Status> {
        let api = &*self.0;
        let asked = request.get_ref();
        let caller = book_caller(request.extensions());
        api.answer(Method::BookAdjustment, request.metadata(), &asked.id, |deadline| {
            accounts::adjust(api.management(), asked, caller, deadline)
        })
        .await
    }

    async fn get_lift(&self, request: Request<v1::GetLiftRequest>) -> Result<Response<v1::GetLiftResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let caller = book_caller(&extensions);
        work_for(&request.owner, &caller);
        api.answer_in(report::pool(&request.campaign), Method::GetLift, &metadata, "", |deadline| {
            lift::get(api.management(), request, caller, deadline)
        })
        .await
    }

    async fn block_track(
        &self,
        request: Request<v1::BlockTrackRequest>,
    ) -> Result<Response<v1::BlockTrackResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let caller = book_caller(&extensions);
        api.answer(Method::BlockTrack, &metadata, "", |deadline| {
            blocked::block(api.management(), request, caller, deadline)
        })
        .await
    }

    async fn unblock_track(
        &self,
        request: Request<v1::UnblockTrackRequest>,
    ) -> Result<Response<v1::UnblockTrackResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let caller = book_caller(&extensions);
        api.answer(Method::UnblockTrack, &metadata, "", |deadline| {
            blocked::unblock(api.management(), request, caller, deadline)
        })
        .await
    }

    async fn list_blocked_tracks(
        &self,
        request: Request<v1::ListBlockedTracksRequest>,
    ) -> Result<Response<v1::ListBlockedTracksResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        let caller = book_caller(&extensions);
        api.answer(Method::ListBlockedTracks, &metadata, "", |deadline| {
            blocked::list(api.management(), request, caller, deadline)
        })
        .await
    }
}

/// Pause, resume, end or delete.
struct Change {
    method: Method,
    state: proto::State,
    name: String,
    etag: String,
    request_id: String,
}

impl Change {
    /// The campaign afterwards; `None`: it is gone.
    async fn make(
        &self,
        api: &Api,
        metadata: &tonic::metadata::MetadataMap,
        extensions: &tonic::Extensions,
        accepted_loss_micros: Option<u64>,
    ) -> Result<Response<Option<v1::Campaign>>, Status> {
        let Change { method, state, name, etag, request_id } = self;
        api.answer(*method, metadata, request_id, |deadline| async move {
            let expected = validate::state_change(name, etag, request_id).map_err(ApiError::Invalid)?;
            let caller = forcing_caller(extensions, accepted_loss_micros)?;
            campaign::set_state(api.management(), name, *state, expected, request_id, caller, deadline).await
        })
        .await
    }
}

/// The caller of a change that an operator can force by accepting a loss.
fn forcing_caller(extensions: &tonic::Extensions, accepted_loss_micros: Option<u64>) -> Result<Caller, ApiError> {
    if accepted_loss_micros.is_some()
        && extensions.get::<Grant>().is_some_and(|grant| !grant.0.roles.allow(Role::Operator))
    {
        return Err(ApiError::Denied(Denied::Role(Role::Operator)));
    }
    Ok(Caller { accepted_loss_micros, ..book_caller(extensions) })
}

/// Passes the records of a stream to the import, as long as they keep coming and the token is valid.
async fn run_import(
    api: &Api,
    requests: Streaming<v1::ImportCampaignsRequest>,
    credential: Credential,
    caller: Caller,
    deadline: Instant,
) -> Result<v1::ImportCampaignsResponse, ApiError> {
    let call = work::Job::current().ok_or(ApiError::Internal)?;
    let has_stalled = AtomicBool::new(false);
    let requests = until_stalled(&call, credential.clone().guard(requests), &has_stalled);
    let answer = import::run(api.management(), requests, caller, deadline).await;
    if has_stalled.into_inner() {
        return Err(ApiError::Stalled { writes: true });
    }
    // A revoked token ends the stream with a read error. In that case the caller is told about the token instead.
    answer.map_err(|error| credential.check().err().unwrap_or(error))
}

/// The same stream, which ends early if it stalls.
fn until_stalled<'a, T: Send + 'a>(
    call: &'a work::Job,
    requests: BoxStream<'a, T>,
    has_stalled: &'a AtomicBool,
) -> BoxStream<'a, T> {
    Box::pin(stream::unfold(requests, move |mut requests| async move {
        let next = call.unless_stalled(requests.next()).await;
        has_stalled.store(next.is_err(), Ordering::Relaxed);
        Some((next.ok()??, requests))
    }))
}
