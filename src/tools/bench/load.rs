//! The load: requests that are sent when they are due, over several connections.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use andante_api::v1::{DeleteCampaignRequest, OutcomeEvent, OutcomeKind, OutcomeStatus, Placement};
use andante_client::{BatcherConfig, CallError, Client, ClientConfig, Incomplete, OutcomeBatcher, ScoreRetries};
use andante_cluster::env::{Clock as _, SystemClock};
use anyhow::ensure;
use futures::{StreamExt as _, stream};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::Semaphore,
    task::{JoinSet, spawn_blocking},
    time::Instant,
};

use super::{
    Mix, News, Options,
    report::{Latency, Trial},
};
use crate::verify::MIN_STREAM_MS;

/// Requests in flight: more than any cluster answers within a deadline. Further ones are not sent, and counted.
const IN_FLIGHT_MAX: usize = 20_000;
/// Campaigns that are deleted at once.
const DELETED_AT_ONCE: usize = 64;
/// The flights end by themselves this long after the measurement, if the campaigns can't be deleted. Real flights are as long,
/// and how often pacing steps depends on that.
const FLIGHT_AFTER: Duration = Duration::from_secs(7 * 86_400);
/// Different errors that are told.
const ERRORS_MAX: usize = 5;

/// A connection to each node.
struct Lane {
    client: Client,
    outcomes: OutcomeBatcher,
}

/// Campaigns that are there, and the connections.
pub struct Load {
    lanes: Vec<Arc<Lane>>,
    mix: Arc<Mix>,
    warm_up: Duration,
    length: Duration,
}

/// What a measurement has counted so far.
struct Counts {
    answered: u64,
    failed: u64,
    /// Replies that lacked shards.
    incomplete: u64,
    placements: u64,
    billed: u64,
    latency: Histogram<u64>,
    by_second: Vec<Histogram<u64>>,
    errors: BTreeMap<String, u64>,
}

impl Counts {
    fn new(seconds: usize) -> Self {
        let histogram = |digits| Histogram::new(digits).expect("the digits are valid");
        Self {
            answered: 0,
            failed: 0,
            incomplete: 0,
            placements: 0,
            billed: 0,
            latency: histogram(3),
            by_second: vec![histogram(2); seconds],
            errors: BTreeMap::new(),
        }
    }

    fn failed(&mut self, error: &CallError) {
        self.failed += 1;
        let error = error.to_string();
        if self.errors.len() < ERRORS_MAX || self.errors.contains_key(&error) {
            *self.errors.entry(error).or_default() += 1;
        }
    }
}

impl Load {
    /// Creates the campaigns.
    ///
    /// # Errors
    /// The configuration is invalid, or the campaigns can't be created.
    pub async fn prepare(options: &Options, tell: &(dyn Fn(News<'_>) + Sync)) -> anyhow::Result<Self> {
        let Options { client, connections, mix, length, warm_up, .. } = options;
        // A second try would count as one answer, and cost as two.
        let score_retries = ScoreRetries { incomplete: Incomplete::Accept, ..client.score_retries };
        let config = ClientConfig { score_retries, ..client.clone() };
        let lane = |_| {
            let client = Client::production(config.clone())?;
            anyhow::Ok(Arc::new(Lane {
                outcomes: OutcomeBatcher::new(client.clone(), BatcherConfig::default()),
                client,
            }))
        };
        let lanes = (0..*connections).map(lane).collect::<anyhow::Result<Vec<_>>>()?;
        let load = Self { lanes, mix: Arc::new(mix.clone()), warm_up: *warm_up, length: *length };
        let end_ms = SystemClock::default().now_ms() + (*length + FLIGHT_AFTER).as_millis() as u64;
        let imported = load.lanes[0].client.import_campaigns(mix.specs(end_ms).into(), |_| {}).await?;
        if let Some(failure) = imported.failures.first() {
            load.clean_up().await;
            ensure!(imported.failed == 0, "{} campaigns were not created: {}", imported.failed, failure.reason);
        }
        tell(News::Imported(mix.campaigns));
        Ok(load)
    }

    /// Sends requests at this rate, and measures after the warm-up.
    ///
    /// # Errors
    /// The thread that sends has panicked. Requests that fail are counted.
    pub async fn measure(&self, rate_per_s: f64, tell: &(dyn Fn(News<'_>) + Sync)) -> anyhow::Result<Trial> {
        tell(News::Begins(rate_per_s));
        let counts = Arc::new(Mutex::new(Counts::new(self.length.as_secs_f64().ceil() as usize)));
        let begin = Instant::now();
        let measured_from = begin + self.warm_up;
        let sending = Sending {
            lanes: self.lanes.clone(),
            mix: self.mix.clone(),
            rate_per_s,
            begin,
            measured_from,
            until: measured_from + self.length,
            counts: counts.clone(),
        };
        let (handle, in_flight) = (Handle::current(), Arc::new(Semaphore::new(IN_FLIGHT_MAX)));
        let sending = spawn_blocking(move || sending.run(&handle, &in_flight));
        tokio::time::sleep_until(measured_from).await;
        let cpu_before = self.cpu_micros().await;
        let (mut requests, shed) = sending.await?;
        let cpu_after = self.cpu_micros().await;
        while requests.join_next().await.is_some() {}

        let counts = counts.lock();
        let sent = counts.answered + counts.failed;
        let cpu_micros = cpu_before.zip(cpu_after).and_then(|(before, after)| after.checked_sub(before));
        let trial = Trial {
            rate_per_s,
            sent,
            shed,
            answered: counts.answered,
            failed: counts.failed,
            incomplete: counts.incomplete,
            placements: counts.placements,
            billed: counts.billed,
            latency: Latency::of(&counts.latency),
            by_second: counts.by_second.iter().map(Latency::of).collect(),
            cpu_micros_per_request: cpu_micros.filter(|_| sent > 0).map(|micros| micros as f64 / sent as f64),
            errors: counts.errors.clone(),
        };
        tell(News::Measured(&trial));
        Ok(trial)
    }

    /// CPU time of all nodes together; `None`: one of them does not tell it.
    async fn cpu_micros(&self) -> Option<u64> {
        let status = self.lanes[0].client.cluster_status().await.ok()?;
        status.nodes.iter().map(|node| Some(node.cpu_micros).filter(|micros| *micros > 0)).sum()
    }

    /// Deletes the campaigns; returns how many are left.
    pub(super) async fn clean_up(&self) -> usize {
        let delete = |i: usize| {
            let client = self.lanes[i % self.lanes.len()].client.clone();
            let request = DeleteCampaignRequest { name: self.mix.campaign(i), ..DeleteCampaignRequest::default() };
            async move { client.delete_campaign(request).await.is_err() }
        };
        let deleted = stream::iter(0..self.mix.campaigns).map(delete).buffer_unordered(DELETED_AT_ONCE);
        deleted.filter(|is_left| std::future::ready(*is_left)).count().await
    }
}

/// The requests of a measurement.
struct Sending {
    lanes: Vec<Arc<Lane>>,
    mix: Arc<Mix>,
    rate_per_s: f64,
    begin: Instant,
    measured_from: Instant,
    until: Instant,
    counts: Arc<Mutex<Counts>>,
}

impl Sending {
    /// Sends each request when it is due. Blocks: the timers of tokio are as coarse as the latencies that are measured.
    /// Returns the requests that still run, and how many were not sent because too many did.
    fn run(self, handle: &Handle, in_flight: &Arc<Semaphore>) -> (JoinSet<()>, u64) {
        let (mut requests, mut shed) = (JoinSet::new(), 0);
        for number in 0.. {
            let due = self.begin + Duration::from_secs_f64(number as f64 / self.rate_per_s);
            if due >= self.until {
                break;
            }
            let wait = due.saturating_duration_since(Instant::now());
            if !wait.is_zero() {
                std::thread::sleep(wait);
            }
            while requests.try_join_next().is_some() {}
            let second = due.checked_duration_since(self.measured_from).map(|after| after.as_secs() as usize);
            match in_flight.clone().try_acquire_owned() {
                Ok(permit) => {
                    let (lane, mix) = (self.lanes[number as usize % self.lanes.len()].clone(), self.mix.clone());
                    let counts = self.counts.clone();
                    let request = async move {
                        one(&lane, &mix, number, (due, second), &counts).await;
                        drop(permit);
                    };
                    requests.spawn_on(request, handle);
                }
                Err(_) => shed += u64::from(second.is_some()),
            }
        }
        (requests, shed)
    }
}

/// One request, and the outcomes of its placements. `second`: of the measurement; `None`: it has not begun.
async fn one(lane: &Lane, mix: &Mix, number: u64, (due, second): (Instant, Option<usize>), counts: &Mutex<Counts>) {
    let answer = lane.client.score(mix.request(number)).await;
    let micros = due.elapsed().as_micros() as u64;
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => {
            if second.is_some() {
                counts.lock().failed(&error);
            }
            return;
        }
    };
    if let Some(second) = second {
        let mut counts = counts.lock();
        counts.answered += 1;
        counts.incomplete += u64::from(answer.coverage.is_some_and(|coverage| !coverage.missing.is_empty()));
        counts.placements += answer.placements.len() as u64;
        counts.latency += micros;
        if let Some(histogram) = counts.by_second.get_mut(second) {
            *histogram += micros;
        }
    }
    let billed = report(lane, mix, number, answer.placements).await;
    if second.is_some() {
        counts.lock().billed += billed;
    }
}

/// Reports a share of the placements as billable streams; returns how many were billed.
async fn report(lane: &Lane, mix: &Mix, number: u64, placements: Vec<Placement>) -> u64 {
    let mut receipts = Vec::new();
    for (place, placement) in placements.into_iter().enumerate() {
        // Spread evenly: of a share of a half, each second one.
        let position = (number * u64::from(mix.slots) + place as u64) as f64;
        if ((position + 1.0) * mix.reported).floor() <= (position * mix.reported).floor() {
            continue;
        }
        let kind = OutcomeKind::Stream.into();
        let event = OutcomeEvent { token: placement.token, kind, stream_ms: MIN_STREAM_MS };
        if let Ok(receipt) = lane.outcomes.send(event).await {
            receipts.push(receipt);
        }
    }
    let mut billed = 0;
    for receipt in receipts {
        billed += u64::from(receipt.await.is_ok_and(|reported| reported.status == OutcomeStatus::Billed));
    }
    billed
}
