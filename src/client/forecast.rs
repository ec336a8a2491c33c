//! Calls about forecasts.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{self, forecast_service_client::ForecastServiceClient as Forecasts};
use andante_macros::boxed;
use tonic::Request;

use super::{Client, attempts::Attempts, error::CallError, retry::Kind};

/// The tracks of one message. The longest valid ones then fit into it.
const MESSAGE_TRACKS: usize = 10_000;
/// The shortest deadline of these calls, each of which may read 100,000 tracks.
const DEADLINE: Duration = Duration::from_secs(60);
/// The longest answer. Each of 1,000 forecasts can list 250 tracks.
const ANSWER_BYTES_MAX: usize = 96 << 20;

impl Client {
    /// Forecasts new campaigns and edits of existing ones. They compete with each other and with the booked campaigns.
    ///
    /// # Errors
    /// See [`CallError`]. Too little traffic is not an error, and the forecast's `limit` reports it.
    #[boxed]
    pub async fn forecast_campaigns(
        &self,
        campaigns: Arc<[v1::ForecastCampaignsRequest]>,
    ) -> Result<v1::ForecastCampaignsResponse, CallError> {
        let mut attempts = Attempts::new(self, Kind::Read, self.deadlines.campaigns.max(DEADLINE));
        loop {
            let campaigns = Arc::clone(&campaigns);
            let send = |service, _: Request<()>| async move {
                let messages = (0..campaigns.len()).map(move |number| campaigns[number].clone());
                let mut forecasts = Forecasts::new(service).max_decoding_message_size(ANSWER_BYTES_MAX);
                forecasts.forecast_campaigns(tokio_stream::iter(messages)).await
            };
            let (failure, status) = match attempts.long_attempt(send).await {
                Ok(answer) => return Ok(answer),
                Err(failed) => failed,
            };
            attempts.wait_to_retry(failure, status).await?;
        }
    }

    /// Forecasts what the tracks with these ids or ISRCs would get if they were opted in.
    ///
    /// # Errors
    /// See [`CallError`]. Too little traffic is not an error, and the response's `limit` reports it.
    #[boxed]
    pub async fn forecast_opt_in(
        &self,
        opt_in: v1::PlannedOptIn,
        tracks: Arc<[String]>,
    ) -> Result<v1::ForecastOptInResponse, CallError> {
        let mut attempts = Attempts::new(self, Kind::Read, self.deadlines.campaigns.max(DEADLINE));
        loop {
            let opt_in = opt_in.clone();
            let tracks = Arc::clone(&tracks);
            let send = |service, _: Request<()>| async move {
                let messages = tracks.len().div_ceil(MESSAGE_TRACKS).max(1);
                let message = move |number: usize| v1::ForecastOptInRequest {
                    opt_in: (number == 0).then(|| opt_in.clone()),
                    track_ids: tracks.chunks(MESSAGE_TRACKS).nth(number).unwrap_or_default().to_vec(),
                };
                Forecasts::new(service).forecast_opt_in(tokio_stream::iter((0..messages).map(message))).await
            };
            let (failure, status) = match attempts.long_attempt(send).await {
                Ok(answer) => return Ok(answer),
                Err(failed) => failed,
            };
            attempts.wait_to_retry(failure, status).await?;
        }
    }

    /// The tracks of an owner that would gain the most plays from promotion.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn suggest_tracks(
        &self,
        request: v1::SuggestTracksRequest,
    ) -> Result<v1::SuggestTracksResponse, CallError> {
        let send = |service, request| async move { Forecasts::new(service).suggest_tracks(request).await };
        self.call(Kind::Read, self.deadlines.campaigns.max(DEADLINE), &request, send).await
    }
}
