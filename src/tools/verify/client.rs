//! A client that survives restarts of the nodes and measures what they cost.

use std::time::Duration;

use andante_cluster::env::Backoff;
use tokio::time::Instant;

use crate::{
    load::Flow,
    verify::{Event, EventResult},
};
use andante_api::v1::{self, Campaign, OutcomeStatus};
use andante_client::{CallError, Client, ClientConfig, ConfigError, Deadlines, Reported};

/// The waits between the attempts to get a slate during an outage.
const SLATE_RETRY: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(200));

/// Timeouts of a [`MeteredClient`].
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// The timeout of one attempt to get a slate.
    pub call: Duration,
    /// The timeout of all attempts of a call together. It should be longer than a restart takes.
    pub outage: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts { call: Duration::from_secs(10), outage: Duration::from_secs(30) }
    }
}

/// A client that counts retries. Clones share the connections, but not the counts.
#[derive(Clone)]
pub struct MeteredClient {
    client: Client,
    /// Slates fail at once during an outage, so that their callers can count it.
    slates: Client,
    outage: Duration,
    /// Retries so far.
    pub retries: u64,
    /// Longest time from the first attempt to the answer of a retried report.
    pub longest_outage: Duration,
}

impl MeteredClient {
    /// A client that connects at the first call. The timeouts replace the configured deadlines.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ClientConfig, timeouts: Timeouts) -> Result<Self, ConfigError> {
        let Timeouts { call, outage } = timeouts;
        let deadlines = Deadlines { slate: call, report: outage, campaigns: outage, import: outage };
        let client = Client::production(ClientConfig { deadlines, ..config })?;
        let slates = client.with_fail_fast(true);
        let client = client.with_fail_fast(false);
        Ok(MeteredClient { client, slates, outage, retries: 0, longest_outage: Duration::ZERO })
    }

    /// Asks for a slate until a node answers. Returns the reply and the latency of the attempt that was answered.
    ///
    /// # Errors
    /// A node refused the request, or no node answered within [`Timeouts::outage`]. Only the latter error is transient.
    pub async fn slate_with_retries(
        &mut self,
        flow: Flow,
        request: &v1::BuildSlateRequest,
    ) -> Result<(v1::BuildSlateResponse, Duration), CallError> {
        let first = Instant::now();
        let mut backoff = SLATE_RETRY;
        loop {
            let started = Instant::now();
            match flow.slate(&self.slates, request).await {
                Err(error) if error.transient() && first.elapsed() < self.outage => self.retries += 1,
                result => return result.map(|reply| (reply, started.elapsed())),
            }
            backoff.sleep().await;
        }
    }

    /// The client underneath, whose calls are not counted.
    pub fn inner(&self) -> &Client {
        &self.client
    }

    /// Reports one event until it has a final result or the timeout passes.
    pub async fn report(&mut self, token: &[u8], event: Event) -> EventResult {
        match self.report_all(&[token], event).await {
            Ok(reported) => event.result(&reported[0]),
            Err(_) => EventResult::Wrong(OutcomeStatus::Unspecified),
        }
    }

    /// Reports the same event for many tokens until all have final results or the timeout passes.
    ///
    /// # Errors
    /// The server refuses the report.
    pub async fn report_all<T: AsRef<[u8]>>(&mut self, tokens: &[T], event: Event) -> Result<Vec<Reported>, CallError> {
        self.report_events(tokens.iter().map(|token| event.for_token(token.as_ref())).collect()).await
    }

    /// Reports events until all have final results or the timeout passes.
    ///
    /// # Errors
    /// The server refuses the report.
    pub async fn report_events(&mut self, events: Vec<v1::OutcomeEvent>) -> Result<Vec<Reported>, CallError> {
        let started = Instant::now();
        let reported = self.client.report(events).await?;
        let tries = reported.iter().map(|event| event.tries).max().unwrap_or(0);
        if tries > 1 {
            self.retries += u64::from(tries - 1);
            self.longest_outage = self.longest_outage.max(started.elapsed());
        }
        Ok(reported)
    }

    /// One campaign.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn campaign(&mut self, name: &str) -> Result<Campaign, CallError> {
        self.client.get_campaign(name).await
    }

    /// Creates campaigns.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn import(&mut self, specs: &[v1::CampaignSpec]) -> Result<v1::ImportCampaignsResponse, CallError> {
        self.client.import_campaigns(specs.into(), |_| {}).await
    }

    /// Version, limits and wall clock of a node.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn server_info(&mut self) -> Result<v1::GetServerInfoResponse, CallError> {
        self.client.server_info().await
    }
}
