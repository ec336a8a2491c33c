//! Calls about opt-ins.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, SelectionDifference, opt_in_service_client::OptInServiceClient as OptIns};
use andante_macros::boxed;
use tonic::Request;

use super::{Client, attempts::Attempts, error::CallError, retry::Kind};

/// The tracks of one message. The longest valid ones then fit into it.
const MESSAGE_TRACKS: usize = 1_000;
/// The shortest deadline of these calls, each of which may read a million tracks.
const DEADLINE: Duration = Duration::from_secs(60);

macro_rules! calls {
    ($($(#[$doc:meta])* $method:ident($kind:ident, $request:ident) -> $response:ident;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        /// See [`CallError`].
        #[boxed]
        pub async fn $method(&self, request: v1::$request) -> Result<v1::$response, CallError> {
            let send = |service, request| async move { OptIns::new(service).$method(request).await };
            self.call(Kind::$kind, self.deadlines.campaigns.max(DEADLINE), &request, send).await
        }
    )*};
}

impl Client {
    /// Changes an owner's selection, or with `dry_run` only tells what would change. An interrupted change is repeated.
    ///
    /// To apply exactly what a dry run has shown, copy the etag of its `before` into the change.
    ///
    /// # Errors
    /// See [`CallError`]. Tracks that were refused are not an error, and the difference lists them.
    #[boxed]
    pub async fn change_selection(
        &self,
        change: v1::SelectionChange,
        tracks: Arc<[v1::OptInTrack]>,
    ) -> Result<SelectionDifference, CallError> {
        let kind = if change.dry_run { Kind::Read } else { Kind::Write };
        let change = v1::SelectionChange { track_count: Some(tracks.len() as u64), ..change };
        let mut attempts = Attempts::new(self, kind, self.deadlines.import);
        loop {
            let change = change.clone();
            let tracks = Arc::clone(&tracks);
            let send = |service, _: Request<()>| async move {
                let messages = tracks.len().div_ceil(MESSAGE_TRACKS).max(1);
                let message = move |number: usize| v1::ChangeSelectionRequest {
                    change: (number == 0).then(|| change.clone()),
                    tracks: tracks.chunks(MESSAGE_TRACKS).nth(number).unwrap_or_default().to_vec(),
                };
                OptIns::new(service).change_selection(tokio_stream::iter((0..messages).map(message))).await
            };
            let (failure, status) = match attempts.long_attempt(send).await {
                Ok(v1::ChangeSelectionResponse { difference }) => return Ok(difference.unwrap_or_default()),
                Err(failed) => failed,
            };
            attempts.wait_to_retry(failure, status).await?;
        }
    }

    calls! {
        /// Withdraws tracks at once, also from the next month.
        withdraw_tracks(Write, WithdrawTracksRequest) -> WithdrawTracksResponse;
        /// A summary of an owner's selection for this month and the next.
        get_selection(Read, GetSelectionRequest) -> GetSelectionResponse;
        /// One page of the artists of a selection.
        list_selected_artists(Read, ListSelectedArtistsRequest) -> ListSelectedArtistsResponse;
        /// One page of the tracks of a selection.
        list_selected_tracks(Read, ListSelectedTracksRequest) -> ListSelectedTracksResponse;
        /// One page of the records of which track was opted in, by whom, where and when.
        export_opt_ins(Read, ExportOptInsRequest) -> ExportOptInsResponse;
    }
}
