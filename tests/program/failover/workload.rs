//! Load in the background: scores whose placements are all billed, and a final audit of the ledgers.
//!
//! The workers ask for campaigns with more money than a test can spend. One more task spends small budgets, one after
//! the other, so that a budget is about to run out whenever a fault happens.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use andante_api::v1;
use andante_client::{Client, ClientConfig, Incomplete, ScoreRetries};
use andante_cluster::env::{Clock as _, SystemClock};
use andante_testkit::cluster::{Cluster, PATIENCE, until};
use andante_tools::verify::{
    Event, EventResult, MIN_STREAM_MS, MeteredClient, Tally, Timeouts, compare_ledgers, repeat_tokens,
};
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::{runtime::Runtime, sync::RwLock, task::JoinSet, time::sleep};

use super::Mode;

const MINUTE_MS: u64 = 60_000;
const PRICE_MICROS: u64 = 1_000;
/// The campaigns with more money than a test can spend.
const AMPLE: Range<usize> = 0..48;
/// The campaigns with small budgets.
const SMALL: Range<usize> = 48..80;
/// The workload's campaigns have the numbers below this one.
pub(crate) const CAMPAIGNS: usize = SMALL.end;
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
/// The placements that a request asks for.
const SLOTS: u32 = 3;
/// The failures that are described. Further ones are only counted.
const FAILURES_DESCRIBED: usize = 10;

/// For scenarios that kill nodes. A score that is in flight on a killed node has no answer, and by default the client
/// does not repeat it, because it may have taken tokens.
pub(crate) const RETRY_LOST_SCORES: ScoreRetries =
    ScoreRetries { incomplete: Incomplete::RetryAndRelease, lost_placements: true };

pub(super) fn name(campaign: usize) -> String {
    format!("load-{campaign}")
}

/// A campaign with one track and more money than a test can spend.
pub(crate) fn spec(campaign: usize) -> v1::CampaignSpec {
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

pub(crate) async fn import(client: &Client, specs: impl IntoIterator<Item = v1::CampaignSpec>) {
    let imported = client.import_campaigns(specs.into_iter().collect(), |_| {}).await.expect("the import is answered");
    assert_eq!(imported.failed, 0, "{:?}", imported.failures);
}

/// A request for the tracks of some campaigns, and for at most `slots` placements.
pub(crate) fn request(campaigns: impl IntoIterator<Item = usize>, slots: u32) -> v1::ScoreRequest {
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

/// The placements of a score. A reply that lacks shards counts as an error.
pub(crate) async fn score(client: &Client, request: v1::ScoreRequest) -> Result<Vec<v1::Placement>, String> {
    let reply = client.score(request).await.map_err(|error| format!("score: {error}"))?;
    let missing = reply.coverage.expect("every reply has a coverage").missing;
    if missing.is_empty() { Ok(reply.placements) } else { Err(format!("score: the reply lacks {missing:?}")) }
}

/// An outcome that bills its token.
pub(crate) fn stream(token: Vec<u8>) -> v1::OutcomeEvent {
    Event::stream(MIN_STREAM_MS).for_token(&token)
}

/// What the load saw in one period, or in several that were added up.
pub(crate) struct Period {
    pub(crate) billed: u64,
    pub(crate) score_micros: Histogram<u64>,
    lasted: Duration,
    failed: usize,
    first_failures: Vec<String>,
}

impl Default for Period {
    fn default() -> Self {
        let score_micros = Histogram::new_with_bounds(1, 60_000_000, 3).expect("valid bounds");
        Self { billed: 0, score_micros, lasted: Duration::ZERO, failed: 0, first_failures: Vec::new() }
    }
}

impl Period {
    fn fail(&mut self, why: &str) {
        self.failed += 1;
        if self.first_failures.len() < FAILURES_DESCRIBED {
            // The nodes' logs show the same clock.
            let at = prost_types::Timestamp::from(std::time::SystemTime::now());
            self.first_failures.push(format!("{at}: {why}"));
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.billed += other.billed;
        self.lasted += other.lasted;
        self.score_micros += &other.score_micros;
    }

    pub(crate) fn billed_per_second(&self) -> f64 {
        self.billed as f64 / self.lasted.as_secs_f64()
    }

    pub(crate) fn score_p99(&self) -> Duration {
        Duration::from_micros(self.score_micros.value_at_quantile(0.99))
    }
}

impl std::fmt::Display for Period {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (scores, rate, p99) = (self.score_micros.len(), self.billed_per_second(), self.score_p99());
        write!(f, "{scores} scores with a p99 of {p99:?}, and {rate:.0} billings per second")
    }
}

/// Everything that the load has seen.
#[derive(Default)]
struct Record {
    /// By the campaign's name.
    tallies: BTreeMap<String, Tally>,
    /// The tokens whose billing was acknowledged.
    billed: Vec<Vec<u8>>,
    period: Period,
}

/// What the tasks of the load share.
struct Shared {
    /// A task holds the read lock for each request, so that replacing the client waits for the requests in flight.
    client: RwLock<Client>,
    record: Mutex<Record>,
    stop: AtomicBool,
}

impl Shared {
    async fn work(self: Arc<Self>, worker: usize, mode: Mode) {
        let busy = (CAMPAIGNS_PER_SHARD * mode.shards as usize).clamp(CANDIDATES, AMPLE.len());
        for turn in (worker..).step_by(mode.workers).take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            if !mode.pause.is_zero() {
                sleep(mode.pause).await;
            }
            let campaigns = (0..CANDIDATES).map(|i| (turn * 7 + i * busy / CANDIDATES) % busy);
            // The campaigns with the most streams win every contest for slots. Some requests therefore have no contest,
            // so that all campaigns and shards get billings.
            let count = if (turn / mode.workers).is_multiple_of(2) { CANDIDATES } else { SLOTS as usize };
            self.play(request(campaigns.take(count), SLOTS)).await;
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
                self.play(request((newest - 2).max(SMALL.start)..=newest, SLOTS)).await;
            }
        }
    }

    fn is_spent(&self, small: usize) -> bool {
        self.record.lock().tallies[&name(small)].billed.acked >= SMALL_DELIVERIES
    }

    /// Sends one score and bills its placements.
    async fn play(&self, request: v1::ScoreRequest) {
        let client = self.client.read().await;
        let begun = Instant::now();
        let placements = match score(&client, request).await {
            Ok(placements) => placements,
            Err(why) => return self.record.lock().period.fail(&why),
        };
        self.record.lock().period.score_micros.saturating_record(begun.elapsed().as_micros() as u64);
        let events = placements.iter().map(|placement| stream(placement.token.clone())).collect();
        let results = match client.report(events).await {
            Ok(results) => results,
            Err(refusal) => return self.record.lock().period.fail(&format!("report: {refusal}")),
        };
        let (mut record, event) = (self.record.lock(), Event::stream(MIN_STREAM_MS));
        for (placement, reported) in placements.into_iter().zip(results) {
            let result = event.result(&reported);
            record.tallies.get_mut(&placement.campaign).expect("a campaign of the load").add(event, result);
            if result == EventResult::Counted {
                record.billed.push(placement.token);
                record.period.billed += 1;
            } else {
                record.period.fail(&format!("report: {reported:?}"));
            }
        }
    }
}

/// Load that runs until [`Workload::finish`].
pub(crate) struct Workload {
    shared: Arc<Shared>,
    mode: Mode,
    addresses: Vec<String>,
    period_begun: Instant,
    tasks: JoinSet<()>,
    runtime: Runtime,
}

impl Workload {
    /// Creates the campaigns and starts the load.
    pub(crate) fn start(cluster: &Cluster, mode: &Mode, score_retries: ScoreRetries) -> Self {
        let (runtime, addresses) = (Runtime::new().expect("a runtime"), cluster.addresses());
        let client = mode.client(&runtime, addresses.clone(), score_retries);
        runtime.block_on(import(&client, AMPLE.map(spec).chain(SMALL.map(small_spec))));
        let tally = |campaign| {
            let mut tally = Tally::new(&name(campaign), PRICE_MICROS);
            // When the client repeats a score, it releases the placements of the discarded reply by itself.
            tally.released.unknown = u64::MAX;
            (name(campaign), tally)
        };
        let record = Record { tallies: (0..CAMPAIGNS).map(tally).collect(), ..Record::default() };
        let shared = Arc::new(Shared { client: RwLock::new(client), record: Mutex::new(record), stop: false.into() });
        let mut tasks = JoinSet::new();
        for worker in 0..mode.workers {
            tasks.spawn_on(shared.clone().work(worker, mode.clone()), runtime.handle());
        }
        tasks.spawn_on(shared.clone().spend_small_budgets(), runtime.handle());
        Self { shared, mode: mode.clone(), addresses, period_begun: Instant::now(), tasks, runtime }
    }

    /// Replaces the client with one that retries scores in another way.
    pub(crate) fn set_retries(&self, score_retries: ScoreRetries) {
        let client = self.mode.client(&self.runtime, self.addresses.clone(), score_retries);
        *self.shared.client.blocking_write() = client;
    }

    /// Waits until the load has billed as many more tokens as make one phase.
    #[track_caller]
    pub(crate) fn run_one_phase(&self) {
        let billed = || self.shared.record.lock().billed.len() as u64;
        let enough = billed() + self.mode.phase_billings;
        until("more billings", || (billed() >= enough).then_some(()));
    }

    /// Returns what the load has seen since the last period ended.
    ///
    /// # Panics
    /// If a request failed in this period, or a reply lacked a shard.
    #[track_caller]
    pub(crate) fn end_period(&mut self, what: &str) -> Period {
        let period = self.end_outage();
        let Period { failed, first_failures, .. } = &period;
        assert!(*failed == 0, "{failed} requests failed {what}, beside {period}. The first ones: {first_failures:#?}");
        period
    }

    /// Ends a period in which requests were allowed to fail, because no node was running.
    pub(crate) fn end_outage(&mut self) -> Period {
        let lasted = std::mem::replace(&mut self.period_begun, Instant::now()).elapsed();
        Period { lasted, ..std::mem::take(&mut self.shared.record.lock().period) }
    }

    /// Stops the load once a small budget has run out, and checks the promises. No request has failed in the last
    /// period, the ledgers have every acknowledged billing exactly once, and no budget is exceeded.
    pub(crate) fn finish(mut self) {
        let spent = until("a small budget to run out", || SMALL.clone().find(|small| self.shared.is_spent(*small)));
        self.shared.stop.store(true, Ordering::Relaxed);
        self.runtime.block_on(std::mem::take(&mut self.tasks).join_all());
        self.runtime.block_on(self.shared.play(request([spent], SLOTS)));
        self.end_period("in the last period");

        let Record { tallies, billed, .. } = std::mem::take(&mut *self.shared.record.lock());
        let tallies: Vec<Tally> = tallies.into_values().collect();
        self.runtime.block_on(async {
            let timeouts = Timeouts { call: PATIENCE, outage: PATIENCE };
            let mut auditor = MeteredClient::new(ClientConfig::new(&self.addresses), timeouts).expect("a client");
            let findings = compare_ledgers(&mut auditor, &tallies).await.expect("the ledgers can be read");
            assert!(findings.clean(), "{findings:#?}");
            let repeated = repeat_tokens(&mut auditor, &billed).await.expect("the tokens can be reported again");
            assert!(repeated.findings.clean() && repeated.forgotten == 0, "{repeated:#?}");
            let spent = auditor.campaign(&name(spent)).await.expect("the campaign can be read");
            assert_eq!(spent.phase(), v1::CampaignPhase::Exhausted, "{spent:?}");
        });
    }
}
