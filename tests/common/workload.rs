//! Runs the shared [`workload`] in the background of a test, and turns what it records into assertions.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use andante_api::v1;
use andante_client::{CallError, Client, ClientConfig};
use andante_testkit::cluster::{Cluster, WAIT_MAX, until};
pub(crate) use andante_tools::verify::workload::{CAMPAIGNS, name, place, request, spec};
use andante_tools::verify::{
    Findings, MeteredClient, Timeouts,
    workload::{self, Play, Shape},
};
use hdrhistogram::Histogram;
use tokio::runtime::Runtime;

use super::Mode;

/// The failures that are described. Further ones are only counted.
const FAILURES_DESCRIBED: usize = 10;

pub(crate) async fn import(client: &Client, specs: impl IntoIterator<Item = v1::CampaignSpec>) {
    let imported = client.import_campaigns(specs.into_iter().collect(), |_| {}).await.expect("the import is answered");
    assert_eq!(imported.failed, 0, "{:?}", imported.failures);
}

/// An outcome that bills its token.
pub(crate) fn stream(token: impl AsRef<[u8]>) -> v1::OutcomeEvent {
    workload::stream(token.as_ref())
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
    fn of(plays: Vec<Play>, lasted: Duration) -> Self {
        let mut period = Self { lasted, ..Self::default() };
        for play in plays {
            period.billed += play.billed;
            if let Some(latency) = play.score_latency {
                period.score_micros.saturating_record(latency.as_micros() as u64);
            }
            period.failed += usize::from(play.failure.is_some());
            if let Some(why) = play.failure.filter(|_| period.failed <= FAILURES_DESCRIBED) {
                // The nodes' logs show the same clock.
                let at = prost_types::Timestamp::from(SystemTime::now() - play.ended.elapsed());
                period.first_failures.push(format!("{at}: {why}"));
            }
        }
        period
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
        let scores = self.score_micros.len();
        let rate = self.billed_per_second();
        let p99 = self.score_p99();
        write!(f, "{scores} scores with a p99 of {p99:?}, and {rate:.0} billings per second")
    }
}

/// Load that runs until [`Workload::finish`].
pub(crate) struct Workload {
    load: Arc<workload::Workload>,
    mode: Mode,
    addresses: Vec<String>,
    period_begun: Instant,
    runtime: Runtime,
}

impl Workload {
    /// Creates the campaigns and starts the load.
    pub(crate) fn start(cluster: &Cluster, mode: &Mode) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let addresses = cluster.addresses();
        let client = mode.client(&runtime, addresses.clone());
        let shape = Shape { shards: mode.shards, workers: mode.workers, pause: mode.pause };
        let load = runtime.block_on(workload::Workload::start(client, shape)).expect("the campaigns are created");
        Self { load, mode: mode.clone(), addresses, period_begun: Instant::now(), runtime }
    }

    /// Waits until the load has billed as many more tokens as make one phase.
    #[track_caller]
    pub(crate) fn run_one_phase(&self) {
        let enough = self.load.billed() + self.mode.phase_billings;
        until("more billings", || (self.load.billed() >= enough).then_some(()));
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
        Period::of(self.load.take_plays(), lasted)
    }

    /// Stops the load once a small budget has run out, and checks the promises. No request has failed in the last
    /// period, the ledgers have every acknowledged billing exactly once, and no budget is exceeded.
    pub(crate) fn finish(mut self) {
        let spent = until("a small budget to run out", || self.load.spent_campaign());
        let (findings, forgotten) = self.stop_and_audit().expect("the cluster answers the audit");
        self.end_period("in the last period");
        assert!(findings.clean() && forgotten == 0, "{findings:#?}, and {forgotten} tokens were forgotten");
        let client = self.mode.client(&self.runtime, self.addresses.clone());
        let spent = self.runtime.block_on(client.get_campaign(&name(spent))).expect("the campaign can be read");
        assert_eq!(spent.phase(), v1::CampaignPhase::Exhausted, "{spent:?}");
    }

    /// Stops the load, and compares the ledgers with its record. It also returns the number of tokens whose allowance
    /// closed too long ago for a check.
    pub(crate) fn stop_and_audit(&self) -> Result<(Findings, u64), CallError> {
        self.runtime.block_on(async {
            self.load.stop().await;
            let timeouts = Timeouts { call: WAIT_MAX, outage: WAIT_MAX };
            let mut auditor = MeteredClient::new(ClientConfig::new(&self.addresses), timeouts).expect("a client");
            self.load.audit(&mut auditor).await
        })
    }
}
