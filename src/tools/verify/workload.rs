//! Load for tests with real processes: scores whose placements are all billed, and a final audit of the ledgers.
//!
//! The workers ask for campaigns with more money than a test can spend. One more task spends small budgets, one after
//! the other, so that a budget is about to run out whenever a fault happens.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use andante_api::v1;
use andante_client::{CallError, Client};
use andante_cluster::env::{Clock as _, SystemClock};
use parking_lot::Mutex;
use tokio::{
    sync::RwLock,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::verify::{Billings, Event, Findings, MIN_STREAM_MS, MeteredClient};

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
/// The placements that a request asks for, and the offers that are claimed from one reply.
const SLOTS: u32 = 3;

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

/// A request for the tracks of some campaigns, and for at most `slots` placements.
pub fn request(campaigns: impl IntoIterator<Item = usize>, slots: u32) -> v1::ScoreRequest {
    let candidates: Vec<_> =
        campaigns.into_iter().map(|i| v1::Candidate { track_id: name(i), relevance: 1.0 }).collect();
    v1::ScoreRequest {
        listener_id: "listener".into(),
        surface: "radio".into(),
        market: "DE".into(),
        slots: slots.min(candidates.len() as u32),
        candidates,
        ..Default::default()
    }
}

/// A packed request for offers.
fn request_offers(campaigns: impl IntoIterator<Item = usize>) -> v1::ScoreRequest {
    let track_ids: Vec<String> = campaigns.into_iter().map(name).collect();
    v1::ScoreRequest { offers: true, relevances: vec![1.0; track_ids.len()], track_ids, ..request([], 0) }
}

/// Sends a score request.
///
/// # Errors
/// The call failed, or its reply lacks shards.
pub async fn score(client: &Client, request: v1::ScoreRequest) -> Result<v1::ScoreResponse, String> {
    let reply = client.score(request).await.map_err(|error| format!("score: {error}"))?;
    match &reply.coverage {
        Some(coverage) if coverage.missing.is_empty() => Ok(reply),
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
    /// Whether half of the requests ask for offers, which needs feature level 4. All others ask for slots.
    pub offers: bool,
}

/// One score request, together with the claim and the report that followed it.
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
    /// A task holds the read lock for each request, so that replacing the client waits for the requests in flight.
    client: RwLock<Client>,
    billings: Billings,
    plays: Mutex<Vec<Play>>,
    tasks: Mutex<JoinSet<()>>,
    stop: AtomicBool,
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
            client: client.into(),
            billings: Billings::new(specs),
            plays: Mutex::default(),
            tasks: Mutex::default(),
            stop: false.into(),
        });
        let mut tasks = JoinSet::new();
        for worker in 0..shape.workers {
            tasks.spawn(load.clone().work(worker, shape));
        }
        tasks.spawn(load.clone().spend_small_budgets());
        *load.tasks.lock() = tasks;
        Ok(load)
    }

    /// Replaces the client, once the requests in flight have ended.
    pub async fn set_client(&self, client: Client) {
        *self.client.write().await = client;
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
        self.stop.store(true, Ordering::Relaxed);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.join_all().await;
        if let Some(spent) = self.spent_campaign() {
            self.play(request([spent], SLOTS), false).await;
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

    async fn work(self: Arc<Self>, worker: usize, shape: Shape) {
        let busy = (CAMPAIGNS_PER_SHARD * shape.shards as usize).clamp(CANDIDATES, AMPLE.len());
        for turn in (worker..).step_by(shape.workers).take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            if !shape.pause.is_zero() {
                sleep(shape.pause).await;
            }
            // The campaigns with the most streams win every contest for slots. Some requests therefore have no contest,
            // so that all campaigns and shards get billings.
            let round = turn / shape.workers;
            let count = if round.is_multiple_of(2) { CANDIDATES } else { SLOTS as usize };
            let campaigns = (0..count).map(|i| (turn * 7 + i * busy / CANDIDATES) % busy);
            let offers = shape.offers && round % 4 >= 2;
            self.play(if offers { request_offers(campaigns) } else { request(campaigns, SLOTS) }, true).await;
        }
    }

    async fn spend_small_budgets(self: Arc<Self>) {
        for newest in SMALL {
            for _ in (0..SMALL_REQUESTS_MAX).take_while(|_| !self.is_spent(newest)) {
                if self.stop.load(Ordering::Relaxed) {
                    return;
                }
                sleep(SMALL_PAUSE).await;
                // The two campaigns before the newest one are still asked for, although their money is gone.
                self.play(request((newest - 2).max(SMALL.start)..=newest, SLOTS), false).await;
            }
        }
    }

    fn is_spent(&self, small: usize) -> bool {
        self.billings.of(&name(small)).acked >= SMALL_DELIVERIES
    }

    /// Sends one score, claims its first offers, bills the placements, and records what happened.
    async fn play(&self, request: v1::ScoreRequest, ample: bool) {
        let client = self.client.read().await;
        let begun = Instant::now();
        let mut play = Play { begun, ended: begun, score_latency: None, billed: 0, empty: false, failure: None };
        let result = async {
            let reply = score(&client, request.clone()).await?;
            play.score_latency = Some(begun.elapsed());
            let placements = if request.offers {
                self.billings.claim(&client, &request, reply, SLOTS as usize).await?
            } else {
                reply.placements
            };
            play.empty = ample && placements.is_empty();
            self.billings.bill(&client, placements, &mut play.billed).await
        };
        play.failure = result.await.err();
        play.ended = Instant::now();
        self.plays.lock().push(play);
    }
}
