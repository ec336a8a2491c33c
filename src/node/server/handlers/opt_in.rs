//! `OptInService`.

use std::sync::Arc;

use andante_api::v1::{self, SelectionAction};
use andante_base::{rpc::Method, work::Job};
use andante_macros::grpc_service;
use andante_management::{
    error::ApiError,
    requests::opt_in::{self, change, export, lists},
};
use futures::StreamExt as _;
use tonic::{Request, Response, Status, Streaming};

use super::{
    access::book_caller,
    auth::Credential,
    call::{Api, work_for},
};

/// The entries of one change. A list may name a track more than once.
const ENTRIES_MAX: usize = 2_000_000;
/// The tracks of one `WithdrawTracks`.
const WITHDRAWN_MAX: usize = 10_000;
/// The texts of one change, which the node holds in memory.
const ENTRIES_BYTES_MAX: usize = 256 << 20;

pub(crate) struct OptInHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::opt_in_service_server::OptInService for OptInHandler {
    async fn change_selection(
        &self,
        request: Request<Streaming<v1::ChangeSelectionRequest>>,
    ) -> Result<Response<v1::ChangeSelectionResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, requests) = request.into_parts();
        let credential = Credential::of(&api.node, &metadata, &extensions);
        let caller = book_caller(&extensions);
        api.answer(Method::ChangeSelection, &metadata, "", |deadline| async move {
            let (asked, tracks) = receive(requests).await?;
            // The token may have been revoked while the tracks arrived.
            credential.check()?;
            let difference = change::run(api.management(), &caller, asked, tracks, deadline).await?;
            Ok(v1::ChangeSelectionResponse { difference: Some(difference) })
        })
        .await
    }

    async fn withdraw_tracks(
        &self,
        request: Request<v1::WithdrawTracksRequest>,
    ) -> Result<Response<v1::WithdrawTracksResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::WithdrawTracks, &metadata, "", |deadline| async move {
            let v1::WithdrawTracksRequest { owner, tracks } = request;
            if !(1..=WITHDRAWN_MAX).contains(&tracks.len()) {
                let why = format!("must have 1 to {WITHDRAWN_MAX} entries, but has {}", tracks.len());
                return Err(ApiError::invalid("tracks", why));
            }
            let action = SelectionAction::Remove.into();
            // The caller has named each track, and a takedown must not wait for a confirmation.
            let asked = v1::SelectionChange { owner, action, may_withdraw_most: true, ..Default::default() };
            let tracks = tracks.into_iter().map(|track| v1::OptInTrack { track, artist: String::new() }).collect();
            let difference = change::run(api.management(), &book_caller(&extensions), asked, tracks, deadline).await?;
            Ok(v1::WithdrawTracksResponse { difference: Some(difference) })
        })
        .await
    }

    async fn get_selection(
        &self,
        request: Request<v1::GetSelectionRequest>,
    ) -> Result<Response<v1::GetSelectionResponse>, Status> {
        let api = &*self.0;
        let owner = &request.get_ref().owner;
        let caller = &book_caller(request.extensions());
        work_for(owner, caller);
        api.answer(Method::GetSelection, request.metadata(), "", |deadline| async move {
            let selection = opt_in::read(api.management(), owner, caller, deadline).await?;
            Ok(v1::GetSelectionResponse { selection: Some(lists::summary(api.management(), caller, &selection).await) })
        })
        .await
    }

    async fn list_selected_artists(
        &self,
        request: Request<v1::ListSelectedArtistsRequest>,
    ) -> Result<Response<v1::ListSelectedArtistsResponse>, Status> {
        let api = &*self.0;
        let asked = request.get_ref();
        let caller = &book_caller(request.extensions());
        work_for(&asked.owner, caller);
        api.answer(Method::ListSelectedArtists, request.metadata(), "", |deadline| async move {
            let listing =
                opt_in::read_for_page(api.management(), &asked.owner, &asked.page_token, caller, deadline).await?;
            lists::artists(&listing.selection, asked).await
        })
        .await
    }

    async fn list_selected_tracks(
        &self,
        request: Request<v1::ListSelectedTracksRequest>,
    ) -> Result<Response<v1::ListSelectedTracksResponse>, Status> {
        let api = &*self.0;
        let asked = request.get_ref();
        let caller = &book_caller(request.extensions());
        work_for(&asked.owner, caller);
        api.answer(Method::ListSelectedTracks, request.metadata(), "", |deadline| async move {
            let listing =
                opt_in::read_for_page(api.management(), &asked.owner, &asked.page_token, caller, deadline).await?;
            lists::tracks(api.management(), caller, &listing, asked, deadline).await
        })
        .await
    }

    async fn export_opt_ins(
        &self,
        request: Request<v1::ExportOptInsRequest>,
    ) -> Result<Response<v1::ExportOptInsResponse>, Status> {
        let api = &*self.0;
        let asked = request.get_ref();
        let caller = &book_caller(request.extensions());
        work_for(&asked.owner, caller);
        api.answer(Method::ExportOptIns, request.metadata(), "", |deadline| {
            export::page(api.management(), asked, caller, deadline)
        })
        .await
    }
}

/// Reads all messages of a change. Nothing is changed before the last one, so a broken stream withdraws no track.
async fn receive(
    mut requests: Streaming<v1::ChangeSelectionRequest>,
) -> Result<(v1::SelectionChange, Vec<v1::OptInTrack>), ApiError> {
    let job = Job::current().ok_or(ApiError::Internal)?;
    let mut asked: Option<v1::SelectionChange> = None;
    let mut tracks = Vec::new();
    let mut bytes = 0;
    while let Some(request) =
        job.unless_stalled(requests.next()).await.map_err(|_| ApiError::Stalled { writes: false })?
    {
        let unreadable = |status: Status| ApiError::invalid("tracks", format!("can't be read: {}", status.message()));
        let request = request.map_err(unreadable)?;
        if request.change.is_some() == asked.is_some() {
            return Err(ApiError::invalid("change", "is required in the first message, and not allowed in later ones"));
        }
        asked = asked.or(request.change);
        bytes += request.tracks.iter().map(|entry| entry.track.len() + entry.artist.len()).sum::<usize>();
        tracks.extend(request.tracks);
        // A caller that announces too many need not send them first.
        let announced = asked.as_ref().and_then(|asked| asked.track_count).unwrap_or(0);
        if announced.max(tracks.len() as u64) > ENTRIES_MAX as u64 || bytes > ENTRIES_BYTES_MAX {
            let why = format!("must have at most {ENTRIES_MAX} entries and {} MiB", ENTRIES_BYTES_MAX >> 20);
            return Err(ApiError::invalid("tracks", why));
        }
    }
    let asked = asked.ok_or_else(|| ApiError::invalid("change", "is required"))?;
    match asked.track_count {
        Some(count) if count != tracks.len() as u64 => {
            Err(ApiError::invalid("change.track_count", format!("is {count}, but {} tracks arrived", tracks.len())))
        }
        _ => Ok((asked, tracks)),
    }
}
