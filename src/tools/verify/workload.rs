//! Load for tests with real processes: slates whose placements are all billed, and a final audit of the ledgers.
//!
//! The workers ask for campaigns with more money than a test can spend. One more task spends small budgets, one after
//! the other, so that a budget is about to run out whenever a fault happens.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_api::v1;
use andante_client::{CallError, Client};
use andante_cluster::env::{Clock as _, SystemClock};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{
    load::{CancellationToken, closed_loop},
    verify::{Billings, Event, Findings, MIN_STREAM_MS, MeteredClient},
};

const MINUTE_MS: u64 = 60_000;
const PRICE_MICROS: u64 = 1_000;
/// The campaigns with more money than a test can spend.
const AMPLE: Range<usize> = 0..48;
/// The campaigns with small budgets.
const SMALL: Range<usize> = 48..80;
/// The workload's campaigns have the numbers below this one.
pub const CAMPAIGNS: usize = SMALL.end;
/// The deliveries that a small budget pays for.
const SMALL_DELIVERIES: u64 = 6;
/// The pause before each request for small budgets.
const SMALL_PAUSE: Duration = Duration::from_millis(200);
/// After this many requests a small budget is left unspent, because a killed node may hold its last tokens.
const SMALL_REQUESTS_MAX: usize = 50;
/// The workers ask for about this many campaigns of each shard.
const CAMPAIGNS_PER_SHARD: usize = 4;
/// The candidates of a worker's request.
const CANDIDATES: usize = 12;
/// The placements that a worker's request can get.
const PLACEMENTS: usize = 3;
/// With this many unpromoted tracks for each promoted one, the default limits never lower a boost.
const UNPROMOTED_PER_TRACK: usize = 5;
/// The relevances of a track that just misses the slate, and of one that no boost moves into it.
const NEAR_RELEVANCE: f64 = 0.999;
const FAR_RELEVANCE: f64 = 0.1;

/// The listeners so far. Each request has a new one, so that no frequency cap is reached.
static LISTENERS: AtomicU64 = AtomicU64::new(0);

/// The name of a campaign, and of its only track.
pub fn name(campaign: usize) -> String {
    format!("load-{campaign}")
}

/// A campaign with one track and more money than a test can spend. Its flight ends in 30 minutes.
pub fn spec(campaign: usize) -> v1::CampaignSpec {
    let now_ms = SystemClock::default().now_ms();
    v1::CampaignSpec {
        name: name(campaign),
        owner: "label".into(),
        track_ids: vec![name(campaign)],
        start_ms: now_ms - 60 * MINUTE_MS,
        end_ms: now_ms + 30 * MINUTE_MS,
        budget_micros: 1_000_000_000_000,
        price_micros: PRICE_MICROS,
        // No token expires within the deadlines of its score and its report.
        hold_ms: 3 * MINUTE_MS,
        ..Default::default()
    }
}

/// A campaign with a small budget. Its flight ends before an unused token would give its money back, so pacing does not
/// hold it back.
fn small_spec(campaign: usize) -> v1::CampaignSpec {
    v1::CampaignSpec { budget_micros: SMALL_DELIVERIES * PRICE_MICROS, hold_ms: 60 * MINUTE_MS, ..spec(campaign) }
}

/// A new listener's request for a slate, which the tracks of these campaigns just miss.
pub fn request(campaigns: impl IntoIterator<Item = usize>) -> v1::BuildSlateRequest {
    let mut track_ids: Vec<String> = campaigns.into_iter().map(name).collect();
    let mut relevances = vec![NEAR_RELEVANCE; track_ids.len()];
    let length = UNPROMOTED_PER_TRACK * track_ids.len();
    for rank in 0..length {
        track_ids.push(format!("unpromoted-{rank}"));
        relevances.push(1.0);
    }
    v1::BuildSlateRequest {
        listener_id: format!("listener-{}", LISTENERS.fetch_add(1, Ordering::Relaxed)),
        surface: "radio".into(),
        market: "DE".into(),
        slate_length: length as u32,
        track_ids,
        relevances,
        ..Default::default()
    }
}

/// Requests a slate, and returns its placements.
///
/// # Errors
/// The call failed, or its reply lacks shards.
pub async fn place(client: &Client, request: &v1::BuildSlateRequest) -> Result<Vec<v1::Placement>, String> {
    let slate = client.request_slate(request).await.map_err(|error| format!("slate: {error}"))?;
    check_coverage(slate.coverage.as_ref())?;
    Ok(slate.placements().chain(&slate.held_out).cloned().collect())
}

fn check_coverage(coverage: Option<&v1::Coverage>) -> Result<(), String> {
    match coverage {
        Some(coverage) if coverage.missing.is_empty() => Ok(()),
        Some(coverage) => Err(format!("score: the reply lacks {:?}", coverage.missing)),
        None => Err("score: the reply has no coverage".into()),
    }
}

/// An outcome that bills its token.
pub fn stream(token: &[u8]) -> v1::OutcomeEvent {
    Event::stream(MIN_STREAM_MS).for_token(token)
}

/// The amount and the kind of load.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// The shards of the cluster.
    pub shards: u32,
    /// Each worker has one request in flight.
    pub workers: usize,
    /// A worker's pause before each request.
    pub pause: Duration,
}

/// One request for a slate, together with the report that followed it.
#[derive(Debug, Clone)]
pub struct Play {
    /// When the score request was sent.
    pub begun: Instant,
    /// When the last call ended.
    pub ended: Instant,
    /// The latency of the score request, if it got a complete reply.
    pub score_latency: Option<Duration>,
    /// The placements whose billing was acknowledged.
    pub billed: u64,
    /// Whether the request got no placement, although its campaigns have ample money.
    pub empty: bool,
    /// The first call that failed, and why.
    pub failure: Option<String>,
}

/// The load and its record.
pub struct Workload {
    client: Client,
    billings: Billings,
    plays: Mutex<Vec<Play>>,
    tasks: Mutex<JoinSet<()>>,
    stop: CancellationToken,
}

impl Workload {
    /// Creates the campaigns and starts the load, which runs until [`Self::stop`].
    ///
    /// # Errors
    /// The campaigns could not be created.
    pub async fn start(client: Client, shape: Shape) -> anyhow::Result<Arc<Self>> {
        let specs: Vec<_> = AMPLE.map(spec).chain(SMALL.map(small_spec)).collect();
        let imported = client.import_campaigns(specs.clone().into(), |_| {}).await?;
        anyhow::ensure!(imported.failed == 0, "campaigns could not be created: {:?}", imported.failures);
        let load = Arc::new(Self {
            client,
            billings: Billings::new(specs),
            plays: Mutex::default(),
            tasks: Mutex::default(),
            stop: CancellationToken::new(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(load.clone().spend_ample_budgets(shape));
        tasks.spawn(load.clone().spend_small_budgets());
        *load.tasks.lock() = tasks;
        Ok(load)
    }

    /// The number of acknowledged billings so far.
    pub fn billed(&self) -> u64 {
        self.billings.total()
    }

    /// The campaign with a small budget that ran out first.
    pub fn spent_campaign(&self) -> Option<usize> {
        SMALL.clone().find(|small| self.is_spent(*small))
    }

    /// Returns the plays that have ended since the last call.
    pub fn take_plays(&self) -> Vec<Play> {
        std::mem::take(&mut *self.plays.lock())
    }

    /// Waits for the requests in flight, and sends one last request for a campaign whose money is gone.
    pub async fn stop(&self) {
        self.stop.cancel();
        let tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.join_all().await;
        if let Some(spent) = self.spent_campaign() {
            self.play(request([spent]), false).await;
        }
    }

    /// Checks that the ledgers have every acknowledged billing exactly once, that no budget is exceeded, and that no
    /// token bills again. Also returns the number of tokens whose allowance closed too long ago for the last check.
    ///
    /// # Errors
    /// The cluster did not answer.
    pub async fn audit(&self, auditor: &mut MeteredClient) -> Result<(Findings, u64), CallError> {
        self.billings.audit(auditor).await
    }

    async fn spend_ample_budgets(self: Arc<Self>, shape: Shape) {
        let stop = self.stop.clone();
        let source = move |_, number: u64| self.clone().play_ample(number as usize, shape);
        closed_loop(shape.workers, u64::MAX, stop, source).await.expect("a play records its failure, and returns none");
    }

    async fn play_ample(self: Arc<Self>, number: usize, shape: Shape) -> anyhow::Result<()> {
        if !shape.pause.is_zero() {
            sleep(shape.pause).await;
        }
        let busy = (CAMPAIGNS_PER_SHARD * shape.shards as usize).clamp(CANDIDATES, AMPLE.len());
        let mut campaigns = (0..CANDIDATES).map(|i| (number * 7 + i * busy / CANDIDATES) % busy);
        let mut request = request(campaigns.by_ref().take(PLACEMENTS));
        // The other candidates make the request concern more shards.
        for far in campaigns {
            request.track_ids.push(name(far));
            request.relevances.push(FAR_RELEVANCE);
        }
        self.play(request, true).await;
        Ok(())
    }

    async fn spend_small_budgets(self: Arc<Self>) {
        for newest in SMALL {
            for _ in (0..SMALL_REQUESTS_MAX).take_while(|_| !self.is_spent(newest)) {
                if self.stop.is_cancelled() {
                    return;
                }
                sleep(SMALL_PAUSE).await;
                // The two campaigns before the newest one are still asked for, although their money is gone.
                self.play(request((newest - 2).max(SMALL.start)..=newest), false).await;
            }
        }
    }

    fn is_spent(&self, small: usize) -> bool {
        self.billings.of(&name(small)).acked >= SMALL_DELIVERIES
    }

    /// Requests one slate, bills its placements, and records what happened.
    async fn play(&self, request: v1::BuildSlateRequest, ample: bool) {
        let client = &self.client;
        let begun = Instant::now();
        let mut play = Play { begun, ended: begun, score_latency: None, billed: 0, empty: false, failure: None };
        let result = async {
            let placements = place(client, &request).await?;
            play.score_latency = Some(begun.elapsed());
            play.empty = ample && placements.is_empty();
            self.billings.bill(client, placements, &mut play.billed).await
        };
        play.failure = result.await.err();
        play.ended = Instant::now();
        self.plays.lock().push(play);
    }
}
