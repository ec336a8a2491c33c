//! Plays a compressed day of listening against a cluster in this process, through the gRPC API. An actor and a node
//! crash during the day. A cluster of one node is restarted instead.
//!
//! `capacity` chooses the request rate, `traffic` makes the day from a seed, and `load` acts as the ranker. It asks for
//! its slates, and reports the outcomes of their placements. `faults` causes the crashes, `plan` reads
//! what the campaigns should have spent, and `judge` compares the ledgers with what was acknowledged.
//!
//! The flights last only as long as the day, so unused money must become free quickly. Each placement is settled or
//! released after about a second, and an allowance closes with its last token. A crashed actor and a stopping node
//! return their unissued tokens at once. Only the unissued tokens of a crashed node stay reserved until after the day.
//!
//! `showcase` runs the same kind of cluster for as long as somebody wants to try things on it. `check` puts a team's own
//! ranker in the place of `load`.

mod capacity;
pub mod check;
mod cluster;
mod faults;
mod judge;
mod load;
mod outcomes;
mod plan;
mod plot;
mod profile;
mod report;
mod showcase;
mod traffic;
mod verdict;

use andante_macros::boxed;
use std::{
    fmt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use andante_cluster::env::Env;
use anyhow::ensure;
use futures::FutureExt as _;
use tokio::time::{Instant, sleep_until};

pub use cluster::MakePages;
pub use showcase::{Showcase, ShowcaseOptions};
pub use verdict::{Delivery, ON_PLAN_SHARE, Verdict};

use crate::{
    demo::{
        capacity::RATES_PER_S,
        cluster::{Extras, LocalCluster},
        load::Load,
        traffic::Day,
        verdict::IS_UNOPTIMISED,
    },
    verify::{MeteredClient, Timeouts},
};
use andante_api::v1::{CampaignSpec, UpdateClusterSettingsRequest};
use andante_client::ClientConfig;

/// The highest request rate that the demo chooses by itself.
pub const DEFAULT_REQUESTS_PER_S: u64 = 2_000;
/// The limit on listener cost that we recommend.
const LISTENER_COST_LIMIT: f64 = 0.01;
/// Each shard adds log entries, on which an unoptimised build spends most of its time. This many fit on one slow core.
const UNOPTIMISED_SHARDS: u32 = 3;
/// The flights start at least this long after the import begins.
const LEAD_MIN: Duration = Duration::from_millis(300);

/// What to play.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Length of the day.
    pub seconds: u64,
    /// Requests per second, averaged over the day. With `None` the demo chooses a rate that the machine handles with
    /// ease.
    pub requests_per_s: Option<u64>,
    /// Number of nodes.
    pub nodes: usize,
    /// The seed from which the campaigns, requests and outcomes are made.
    pub seed: u64,
}

/// The state of a running demo.
#[derive(Debug, Default)]
pub struct Progress {
    /// Requests answered or dropped.
    pub requests: AtomicU64,
    /// Requests of the day.
    pub requests_total: AtomicU64,
    /// Micros billed.
    pub billed_micros: AtomicU64,
    /// The sum of the budgets, in micros.
    pub planned_micros: AtomicU64,
    phase: parking_lot::Mutex<String>,
}

impl Progress {
    /// The current phase in words.
    pub fn phase(&self) -> String {
        self.phase.lock().clone()
    }

    fn enter(&self, phase: impl Into<String>) {
        *self.phase.lock() = phase.into();
    }

    /// Share of the budgets that was billed.
    pub fn billed_share(&self) -> f64 {
        let planned = self.planned_micros.load(Ordering::Relaxed).max(1);
        self.billed_micros.load(Ordering::Relaxed) as f64 / planned as f64
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done = self.requests.load(Ordering::Relaxed);
        let total = self.requests_total.load(Ordering::Relaxed);
        if total > 0 {
            write!(f, "{done} of {total} requests, {:.0} % of the budgets billed; ", 100.0 * self.billed_share())?;
        }
        f.write_str(&self.phase())
    }
}

/// The result of a demo.
#[derive(Debug)]
pub struct Outcome {
    /// The figures.
    pub verdict: Verdict,
    /// The report, as a complete HTML page.
    pub html: String,
}

/// The day that this machine can play.
struct Plan {
    day: Arc<Day>,
    requests_per_s: u64,
    flight: Flight,
    /// The limit that the cluster has confirmed.
    listener_cost_limit: f64,
}

/// Plays the day against nodes with their data in `dir`, each with its own environment.
///
/// # Errors
/// The cluster does not start, or does not recover from the faults.
#[boxed]
pub async fn run(
    options: Options,
    env: &(dyn Fn() -> Env + Sync),
    dir: &Path,
    progress: Arc<Progress>,
) -> anyhow::Result<Outcome> {
    let nodes = options.nodes;
    progress.enter(if nodes == 1 { "starting the node" } else { "forming the cluster" });
    let extras = Extras { shards: IS_UNOPTIMISED.then_some(UNOPTIMISED_SHARDS), ..Extras::default() };
    let mut cluster = LocalCluster::start(env, dir, nodes, extras).await?;
    let mut client = MeteredClient::new(ClientConfig::new(cluster.addresses()), Timeouts::default())?;
    let plan = plan(&options, &mut client, &progress).await?;

    progress.enter("playing the day");
    let day = plan.day.clone();
    let flight = plan.flight;
    let load = Load::new(day.clone(), flight, client.clone(), progress.clone());
    let schedule: Vec<Instant> = day.requests.iter().map(|request| flight.at(request.at)).collect();
    let readings = plan::follow(client.inner().clone(), flight).map(Ok);
    let ((), readings, faults) = tokio::try_join!(load.clone().play(schedule.into_iter()), readings, async {
        let faults = faults::inject(&mut cluster, &mut client, &day, flight, &progress).await?;
        sleep_until(flight.at(1.0)).await;
        progress.enter("waiting for the last outcomes");
        Ok(faults)
    })?;

    progress.enter("comparing the ledgers");
    let played = std::mem::take(&mut *load.played.lock());
    let verdict = judge::judge(&mut client, &options, &plan, &played, &faults, &readings).await?;
    cluster.end().await?;
    let html = report::render(&verdict, options.seconds, &played.spend_micros, &readings, &played.samples)?;
    Ok(Outcome { verdict, html })
}

/// Measures the machine, makes a day that fits it, and imports the day's campaigns.
async fn plan(options: &Options, client: &mut MeteredClient, progress: &Progress) -> anyhow::Result<Plan> {
    let Options { seconds, seed, .. } = *options;
    progress.enter("measuring the speed of this machine");
    let rates_per_s: &[u64] = if IS_UNOPTIMISED {
        // Even the lowest rate would leave a backlog, so the trial only times an import.
        &[]
    } else if options.requests_per_s.is_some() {
        // The trial only has to open the connections and to time an import.
        &RATES_PER_S[..1]
    } else {
        &RATES_PER_S
    };
    let capacity = capacity::measure(client, seed, rates_per_s).await?;
    let requests_per_s = options.requests_per_s.unwrap_or(capacity.requests_per_s);
    // The trial's unlimited budgets would have left the nodes with a low ceiling, so the limit is set after it.
    let mut limit = UpdateClusterSettingsRequest::default();
    limit.settings.get_or_insert_default().listener_cost_limit = LISTENER_COST_LIMIT;
    // The listeners like all tracks equally. But a play lasts for a large part of the compressed day, so the first skips
    // arrive long before the first streams, and they would hold a popular track back.
    limit.settings.get_or_insert_default().skip_margin = Some(1.0);
    limit.update_mask.get_or_insert_default().paths = vec!["listener_cost_limit".into(), "skip_margin".into()];
    let settings = client.inner().update_cluster_settings(limit).await?.settings.unwrap_or_default();
    progress.enter("generating the requests");
    let count = (seconds * requests_per_s) as usize;
    let mut day = tokio::task::spawn_blocking(move || Day::new("demo", seed, count)).await?;
    let planned_micros = day.campaigns.iter().map(|campaign| campaign.spec.budget_micros).sum();
    progress.requests_total.store(day.requests.len() as u64, Ordering::Relaxed);
    progress.planned_micros.store(planned_micros, Ordering::Relaxed);
    progress.enter(format!("importing {} campaigns", day.campaigns.len()));
    let lead = (capacity.import * 3).max(LEAD_MIN);
    let flight = Flight::import(client, &mut day, Duration::from_secs(seconds), lead).await?;
    Ok(Plan { day: Arc::new(day), requests_per_s, flight, listener_cost_limit: settings.listener_cost_limit })
}

/// The flight of all campaigns, which lasts exactly as long as the day.
#[derive(Debug, Clone, Copy)]
struct Flight {
    start: Instant,
    length: Duration,
    /// Its end on the cluster's clock, in UTC milliseconds.
    end_ms: u64,
}

impl Flight {
    /// The moment at which this share of the day has passed.
    fn at(&self, share: f64) -> Instant {
        self.start + self.length.mul_f64(share)
    }

    /// The share of the day that has passed at this moment.
    fn share_at(&self, moment: Instant) -> f64 {
        moment.duration_since(self.start).div_duration_f64(self.length)
    }

    /// Imports the campaigns with flights that begin after `lead`. If the import takes longer, the day is shorter.
    async fn import(
        client: &mut MeteredClient,
        day: &mut Day,
        length: Duration,
        lead: Duration,
    ) -> anyhow::Result<Self> {
        let start_ms = client.server_info().await?.now_ms + lead.as_millis() as u64;
        let end_ms = start_ms + length.as_millis() as u64;
        for campaign in &mut day.campaigns {
            (campaign.spec.start_ms, campaign.spec.end_ms) = (start_ms, end_ms);
        }
        let specs: Vec<CampaignSpec> = day.campaigns.iter().map(|campaign| campaign.spec.clone()).collect();
        let import = client.import(&specs).await?;
        ensure!(import.failed == 0, "the cluster refused campaigns of the demo: {:?}", import.failures.first());
        let now_ms = client.server_info().await?.now_ms;
        ensure!(now_ms < end_ms, "importing the campaigns took longer than the whole day; raise --seconds");
        let start = Instant::now() + Duration::from_millis(start_ms.saturating_sub(now_ms));
        Ok(Flight { start, length: Duration::from_millis(end_ms - start_ms.max(now_ms)), end_ms })
    }
}
