//! Calls about the track register.

use andante_macros::boxed;
use std::time::Duration;

use super::{Client, error::CallError, retry::Kind};
use andante_api::v1::{self, track_service_client::TrackServiceClient};

/// The shortest deadline of bulk work, which a busy node does slowly.
const BULK: Duration = Duration::from_secs(60);
/// The longest answer. Each of many ISRCs can stand for several tracks.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Calls, each with its [`Kind`] and its shortest deadline.
macro_rules! calls {
    ($($(#[$doc:meta])* $method:ident($kind:ident, $shortest:expr, $request:ident) -> $response:ident;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        /// See [`CallError`].
        #[boxed]
        pub async fn $method(&self, request: v1::$request) -> Result<v1::$response, CallError> {
            let send = |service, request| async move {
                TrackServiceClient::new(service).max_decoding_message_size(ANSWER_BYTES_MAX).$method(request).await
            };
            self.call(Kind::$kind, self.deadlines.campaigns.max($shortest), &request, send).await
        }
    )*};
}

impl Client {
    calls! {
        /// Adds tracks to the register or changes them.
        put_tracks(Write, BULK, PutTracksRequest) -> PutTracksResponse;
        /// Removes tracks from the register.
        remove_tracks(Write, BULK, RemoveTracksRequest) -> RemoveTracksResponse;
        /// The register's tracks with these ids or ISRCs.
        get_tracks(Read, Duration::ZERO, GetTracksRequest) -> GetTracksResponse;
        /// One page of the register, sorted by id. Only a page without a token for the next one is the last.
        list_tracks(Read, BULK, ListTracksRequest) -> ListTracksResponse;
        /// What the register says about the tracks of a campaign that is about to be created or updated.
        check_tracks(Read, Duration::ZERO, CheckTracksRequest) -> CheckTracksResponse;
    }
}
