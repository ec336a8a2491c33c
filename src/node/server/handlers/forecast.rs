//! `ForecastService`.

use std::sync::Arc;

use andante_api::v1;
use andante_base::{rpc::Method, work::Job};
use andante_macros::grpc_service;
use andante_management::{
    error::ApiError,
    requests::forecast::{TRACKS_MAX, campaigns, catalogue},
};
use futures::StreamExt as _;
use prost::Message;
use tonic::{Request, Response, Status, Streaming};

use super::{
    access::book_caller,
    auth::Credential,
    call::{Api, work_for},
};

/// The campaigns of one call.
const CAMPAIGNS_MAX: usize = 1_000;
/// The messages of one call, which the node holds in memory.
const CALL_BYTES_MAX: usize = 32 << 20;

pub(crate) struct ForecastHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::forecast_service_server::ForecastService for ForecastHandler {
    async fn forecast_campaigns(
        &self,
        request: Request<Streaming<v1::ForecastCampaignsRequest>>,
    ) -> Result<Response<v1::ForecastCampaignsResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, requests) = request.into_parts();
        let credential = Credential::of(&api.node, &metadata, &extensions);
        let caller = book_caller(&extensions);
        api.answer(Method::ForecastCampaigns, &metadata, "", |deadline| async move {
            let tracks =
                |request: &v1::ForecastCampaignsRequest| request.spec.as_ref().map_or(0, |it| it.track_ids.len());
            let requests = Box::pin(receive(requests, "spec", tracks)).await?;
            // The token may have been revoked while the messages arrived.
            credential.check()?;
            campaigns::forecast(api.management(), &requests, &caller, deadline).await
        })
        .await
    }

    async fn forecast_opt_in(
        &self,
        request: Request<Streaming<v1::ForecastOptInRequest>>,
    ) -> Result<Response<v1::ForecastOptInResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, requests) = request.into_parts();
        let credential = Credential::of(&api.node, &metadata, &extensions);
        let caller = book_caller(&extensions);
        api.answer(Method::ForecastOptIn, &metadata, "", |deadline| async move {
            let tracks = |request: &v1::ForecastOptInRequest| request.track_ids.len();
            let requests = Box::pin(receive(requests, "opt_in", tracks)).await?;
            credential.check()?;
            catalogue::opt_in(api.management(), requests, &caller, deadline).await
        })
        .await
    }

    async fn suggest_tracks(
        &self,
        request: Request<v1::SuggestTracksRequest>,
    ) -> Result<Response<v1::SuggestTracksResponse>, Status> {
        let api = &*self.0;
        let asked = request.get_ref();
        let caller = &book_caller(request.extensions());
        work_for(&asked.owner, caller);
        api.answer(Method::SuggestTracks, request.metadata(), "", |deadline| {
            catalogue::suggest(api.management(), asked, caller, deadline)
        })
        .await
    }
}

/// Reads all messages of a call. There must be one, which has this `field`.
async fn receive<M: Message + 'static>(
    mut requests: Streaming<M>,
    field: &str,
    tracks_of: impl Fn(&M) -> usize,
) -> Result<Vec<M>, ApiError> {
    let job = Job::current().ok_or(ApiError::Internal)?;
    let mut all = Vec::new();
    let mut tracks = 0;
    let mut bytes = 0;
    while let Some(request) =
        job.unless_stalled(requests.next()).await.map_err(|_| ApiError::Stalled { writes: false })?
    {
        let request =
            request.map_err(|status| ApiError::invalid(field, format!("can't be read: {}", status.message())))?;
        tracks += tracks_of(&request);
        bytes += request.encoded_len();
        all.push(request);
        if all.len() > CAMPAIGNS_MAX || tracks > TRACKS_MAX || bytes > CALL_BYTES_MAX {
            let most = format!("{CAMPAIGNS_MAX} messages, {TRACKS_MAX} tracks and {} MiB", CALL_BYTES_MAX >> 20);
            return Err(ApiError::invalid(field, format!("one forecast can have at most {most}")));
        }
    }
    if all.is_empty() { Err(ApiError::invalid(field, "is required")) } else { Ok(all) }
}
