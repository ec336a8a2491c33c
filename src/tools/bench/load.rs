//! Creates the benchmark's campaigns, sends requests at a constant rate, and deletes the campaigns.

use std::{sync::Arc, time::Duration};

use andante_api::v1::{BuildSlateResponse, DeleteCampaignRequest, OutcomeStatus, Placement};
use andante_client::{BatcherConfig, CallError, Client, OutcomeBatcher};
use andante_cluster::env::{Clock as _, SystemClock};
use anyhow::bail;
use futures::{StreamExt as _, stream};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    Mix, Options, Progress,
    report::{Latency, Trial},
};
use crate::{
    load::{Slates, at_rate, open_loop},
    verify::{Event, MIN_STREAM_MS},
};

/// Maximum number of requests in flight. No cluster answers more than these within a deadline.
const IN_FLIGHT_MAX: usize = 20_000;
/// Number of campaigns that are deleted concurrently.
const DELETED_AT_ONCE: usize = 64;
/// The flights last this much longer than a measurement. The length of a flight decides how often its actor runs, so it
/// has to be realistic.
const FLIGHT_AFTER: Duration = Duration::from_secs(7 * 86_400);

/// A measurement waits this long for the result of a play, because the batcher itself never gives up.
const BILLED_WITHIN: Duration = Duration::from_secs(60);

/// The length of a play that does not bill.
const SKIPPED_AFTER_MS: u64 = 5_000;

/// One connection to each node.
struct Connection {
    client: Client,
    outcomes: OutcomeBatcher,
}

/// A benchmark whose campaigns exist and which is ready to measure.
pub struct Load {
    connections: Arc<[Connection]>,
    mix: Mix,
    warm_up: Duration,
    length: Duration,
}

/// The request source of one measurement.
struct Measurement {
    connections: Arc<[Connection]>,
    mix: Mix,
    /// The end of the warm-up. Requests that are due earlier are not counted.
    start: Instant,
    counts: Mutex<LoadCounts>,
}

struct LoadCounts {
    slates: Slates,
    billed: u64,
    micros_by_second: Vec<Histogram<u64>>,
}

impl Load {
    /// Creates the campaigns.
    ///
    /// # Errors
    /// The configuration is invalid, or the campaigns cannot be created.
    pub async fn prepare(options: &Options) -> anyhow::Result<Self> {
        let Options { client, connections, mix, length, warm_up, .. } = options;
        let connect = |_| {
            let client = Client::production(client.clone())?;
            anyhow::Ok(Connection { outcomes: OutcomeBatcher::new(client.clone(), BatcherConfig::default()), client })
        };
        let connections = (0..*connections).map(connect).collect::<anyhow::Result<_>>()?;
        let load = Self { connections, mix: mix.clone(), warm_up: *warm_up, length: *length };
        let end_ms = SystemClock::default().now_ms() + (*length + FLIGHT_AFTER).as_millis() as u64;
        let imported = load.client().import_campaigns(mix.specs(end_ms).into(), |_| {}).await?;
        if let Some(failure) = imported.failures.first() {
            load.clean_up().await;
            bail!("the cluster refused {} of the benchmark's campaigns: {}", imported.failed, failure.reason);
        }
        Ok(load)
    }

    /// Sends requests at this rate and measures those that are due after the warm-up.
    ///
    /// # Errors
    /// The runtime is shutting down. Failed requests are counted and are not an error.
    pub async fn measure(&self, rate_per_s: f64, tell: &(dyn Fn(Progress<'_>) + Sync)) -> anyhow::Result<Trial> {
        tell(Progress::Measuring(rate_per_s));
        let micros_by_second = vec![Histogram::new(2)?; self.length.as_secs_f64().ceil() as usize];
        let counts = Mutex::new(LoadCounts { slates: Slates::default(), billed: 0, micros_by_second });
        let now = Instant::now();
        let start = now + self.warm_up;
        let end = now + self.warm_up + self.length;
        let connections = self.connections.clone();
        let mix = self.mix.clone();
        let measurement = Arc::new(Measurement { connections, mix, start, counts });
        let schedule = at_rate(now, rate_per_s).take_while(move |due| *due < end);
        let source = measurement.clone();
        let source = move |number, due| source.clone().send(number, due);
        let sending = open_loop(schedule.clone(), IN_FLIGHT_MAX, CancellationToken::new(), source);
        let (sending, cpu_before) = tokio::join!(sending, async {
            sleep_until(start).await;
            self.cpu_micros().await
        });
        sending?;
        let cpu_after = self.cpu_micros().await;

        let LoadCounts { slates, billed, micros_by_second } = &*measurement.counts.lock();
        let sent = slates.sent();
        let cpu_micros = cpu_before.zip(cpu_after).and_then(|(before, after)| after.checked_sub(before));
        let trial = Trial {
            rate_per_s,
            sent,
            shed: schedule.filter(|due| *due >= start).count() as u64 - sent,
            answered: slates.answered,
            failed: slates.failed,
            incomplete: slates.incomplete,
            refused_by_status: slates.refused_by_status.clone(),
            placements: slates.placements,
            billed: *billed,
            latency: Latency::of(&slates.latency_micros),
            by_second: micros_by_second.iter().map(Latency::of).collect(),
            cpu_micros_per_request: cpu_micros.filter(|_| sent > 0).map(|micros| micros as f64 / sent as f64),
            errors: slates.errors.clone(),
        };
        tell(Progress::Measured(&trial));
        Ok(trial)
    }

    fn client(&self) -> &Client {
        &self.connections[0].client
    }

    /// The CPU time of all nodes together, or `None` if a node does not report its own.
    async fn cpu_micros(&self) -> Option<u64> {
        let status = self.client().cluster_status().await.ok()?;
        status.nodes.iter().map(|node| Some(node.cpu_micros).filter(|micros| *micros > 0)).sum()
    }

    /// Deletes the campaigns. Returns how many could not be deleted.
    pub(super) async fn clean_up(&self) -> usize {
        let delete = |i: usize| {
            let client = self.connections[i % self.connections.len()].client.clone();
            let request = DeleteCampaignRequest { name: self.mix.campaign(i), ..DeleteCampaignRequest::default() };
            async move { client.delete_campaign(request).await.is_err() }
        };
        let deleted = stream::iter(0..self.mix.campaigns).map(delete).buffer_unordered(DELETED_AT_ONCE);
        deleted.filter(|is_left| std::future::ready(*is_left)).count().await
    }
}

impl Measurement {
    /// Sends one request, and reports the outcomes of its placements.
    async fn send(self: Arc<Self>, number: u64, due: Instant) -> anyhow::Result<()> {
        let Connection { client, outcomes } = &self.connections[number as usize % self.connections.len()];
        let request = self.mix.request(number);
        let result = self.mix.flow.slate(client, &request).await;
        self.count(due, &result);
        let placements =
            result.into_iter().flat_map(|reply| reply.tracks).filter_map(|track| track.placement).collect();
        let billed = report(outcomes, &self.mix, number, placements).await;
        if due >= self.start {
            self.counts.lock().billed += billed;
        }
        Ok(())
    }

    /// Counts a request that has just ended, unless it belongs to the warm-up.
    fn count(&self, due: Instant, result: &Result<BuildSlateResponse, CallError>) {
        let latency = due.elapsed();
        match result {
            _ if due < self.start => {}
            Ok(reply) => {
                let mut counts = self.counts.lock();
                counts.slates.add_reply(reply, latency);
                counts.micros_by_second[(due - self.start).as_secs() as usize] += latency.as_micros() as u64;
            }
            Err(error) => self.counts.lock().slates.add_failure(error),
        }
    }
}

/// Reports a share of the placements as billable streams. The others are reported as skipped.
/// Returns how many were billed.
async fn report(outcomes: &OutcomeBatcher, mix: &Mix, number: u64, placements: Vec<Placement>) -> u64 {
    let mut receipts = Vec::new();
    for (slot, placement) in placements.into_iter().enumerate() {
        // The reported placements are spread evenly. With a share of 0.5, every second one is reported.
        let position = (number + slot as u64) as f64;
        let bills = ((position + 1.0) * mix.reported).floor() > (position * mix.reported).floor();
        let event = Event::end_of_play(if bills { MIN_STREAM_MS } else { SKIPPED_AFTER_MS });
        // A cluster that cannot keep up with the reports shows in the number of billed plays.
        receipts.extend(outcomes.send(event.for_token(&placement.token)).ok());
    }
    let mut billed = 0;
    let deadline = Instant::now() + BILLED_WITHIN;
    for receipt in receipts {
        if let Ok(Ok(reported)) = timeout_at(deadline, receipt).await {
            billed += u64::from(reported.status == OutcomeStatus::Billed);
        }
    }
    billed
}
