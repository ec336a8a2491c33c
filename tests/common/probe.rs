//! Probes that find out for how long each shard did not serve.
//!
//! Each shard gets scores for one campaign and reports of one token at fixed intervals. Unlike the workload, a probe
//! does not wait for the previous answer, so scores go on while reports wait for a new leader.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use andante_campaign::token::campaign_key;
use andante_client::Client;
use andante_cluster::{BUCKETS, bucket_of};
use andante_testkit::cluster::{Cluster, until};
use parking_lot::Mutex;
use tokio::{
    runtime::Runtime,
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use super::{
    Mode,
    workload::{CAMPAIGNS, import, name, place, request, spec, stream},
};

/// A shard gets this many scores for each report.
const SCORES_PER_REPORT: u32 = 2;
/// A shard gets no more probes of a kind while those of this much time are unanswered.
const BACKLOG_MAX: Duration = Duration::from_secs(2);

/// What a probe can achieve.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Success {
    /// A reply that lacks no shard.
    Score,
    /// A reply with a placement.
    Placement,
    /// An acknowledged report.
    Report,
}

/// The results of one shard's probes.
#[derive(Default)]
struct Results {
    /// When each successful probe was sent and answered, by [`Success`] and in the order of the answers.
    successes: [Vec<(Instant, Instant)>; 3],
    failures: Vec<String>,
    /// The tokens that are not reported yet.
    tokens: Vec<Vec<u8>>,
}

impl Results {
    fn succeed(&mut self, success: Success, sent: Instant) {
        self.successes[success as usize].push((sent, Instant::now()));
    }

    fn fail(&mut self, why: &str) {
        self.failures.push(format!("{}: {why}", prost_types::Timestamp::from(std::time::SystemTime::now())));
    }
}

/// The probes of all shards.
pub(crate) struct Probes {
    shards: Vec<Arc<Mutex<Results>>>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
    runtime: Runtime,
}

impl Probes {
    /// Creates a campaign in each shard and starts probing it.
    pub(crate) fn start(cluster: &Cluster, mode: &Mode) -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let client = mode.client(&runtime, cluster.addresses());
        let shard_of = |i: usize| u32::from(bucket_of(campaign_key(&name(i)))) * mode.shards / u32::from(BUCKETS);
        let campaign_in = |shard: u32| (CAMPAIGNS..).find(|i| shard_of(*i) == shard).expect("numbers do not run out");
        let campaigns: Vec<usize> = (0..mode.shards).map(campaign_in).collect();
        runtime.block_on(import(&client, campaigns.iter().copied().map(spec)));

        let mut probes = Self { shards: Vec::new(), stop: Arc::default(), tasks: JoinSet::new(), runtime };
        for campaign in campaigns {
            let shard = Arc::<Mutex<Results>>::default();
            let caller = client.clone();
            let results = shard.clone();
            probes.repeat(mode.probe_every, move || probe_score(caller.clone(), campaign, results.clone()));
            let caller = client.clone();
            let results = shard.clone();
            probes.repeat(mode.probe_every * SCORES_PER_REPORT, move || probe_report(caller.clone(), results.clone()));
            probes.shards.push(shard);
        }
        probes
    }

    fn repeat<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        every: Duration,
        probe: impl Fn() -> F + Send + 'static,
    ) {
        let stop = self.stop.clone();
        let task = async move {
            let mut ticks = interval(every);
            let mut calls = JoinSet::new();
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            while !stop.load(Ordering::Relaxed) {
                ticks.tick().await;
                while let Some(ended) = calls.try_join_next() {
                    ended.expect("a probe does not panic");
                }
                if every * (calls.len() as u32) < BACKLOG_MAX {
                    calls.spawn(probe());
                }
            }
            calls.join_all().await;
        };
        self.tasks.spawn_on(task, self.runtime.handle());
    }

    /// Waits until every shard has acknowledged `reports` reports that are sent from now on.
    #[track_caller]
    pub(crate) fn until_reported(&self, reports: usize) {
        let now = Instant::now();
        let has_enough = |shard: &Arc<Mutex<Results>>| {
            shard.lock().successes[Success::Report as usize].iter().filter(|(sent, _)| *sent > now).count() >= reports
        };
        until("every shard to acknowledge reports", || self.shards.iter().all(has_enough).then_some(()));
    }

    /// The longest time between `from` and now in which a shard had no such success.
    pub(crate) fn gap(&self, shard: usize, success: Success, from: Instant) -> Duration {
        let results = self.shards[shard].lock();
        let answers = results.successes[success as usize].iter().map(|(_, answered)| *answered).filter(|at| *at > from);
        let moments: Vec<Instant> = [from].into_iter().chain(answers).chain([Instant::now()]).collect();
        moments.windows(2).map(|pair| pair[1] - pair[0]).max().expect("at least two moments")
    }

    /// Stops probing, and checks that no probe failed and no reply lacked its shard.
    #[track_caller]
    pub(crate) fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.runtime.block_on(self.tasks.join_all());
        for (shard, results) in self.shards.iter().enumerate() {
            let failures = &results.lock().failures;
            assert!(failures.is_empty(), "{} probes of shard {shard} failed: {failures:#?}", failures.len());
        }
    }
}

async fn probe_score(client: Client, campaign: usize, results: Arc<Mutex<Results>>) {
    let sent = Instant::now();
    let answer = place(&client, &request([campaign])).await;
    let mut results = results.lock();
    match answer {
        Ok(placements) => {
            results.succeed(Success::Score, sent);
            for placement in placements {
                results.succeed(Success::Placement, sent);
                results.tokens.push(placement.token);
            }
        }
        Err(why) => results.fail(&why),
    }
}

async fn probe_report(client: Client, results: Arc<Mutex<Results>>) {
    let Some(token) = std::mem::take(&mut results.lock().tokens).pop() else { return };
    let sent = Instant::now();
    match client.report(vec![stream(token)]).await {
        Ok(answers) if answers[0].acknowledged() => results.lock().succeed(Success::Report, sent),
        other => results.lock().fail(&format!("report: {other:?}")),
    }
}

/// The gaps of several shards, by [`Success`].
#[derive(Default)]
pub(crate) struct Gaps([Vec<Duration>; 3]);

impl Gaps {
    /// Adds the gaps that a shard had between `from` and now.
    pub(crate) fn add(&mut self, probes: &Probes, shard: usize, from: Instant) {
        for success in [Success::Score, Success::Placement, Success::Report] {
            self.0[success as usize].push(probes.gap(shard, success, from));
            self.0[success as usize].sort_unstable();
        }
    }

    pub(crate) fn percentile(&self, success: Success, percent: usize) -> Duration {
        let gaps = &self.0[success as usize];
        gaps[(gaps.len() * percent / 100).min(gaps.len() - 1)]
    }

    pub(crate) fn longest(&self, success: Success) -> Duration {
        self.percentile(success, 100)
    }
}

impl std::fmt::Display for Gaps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        [Success::Score, Success::Placement, Success::Report].into_iter().try_for_each(|success| {
            let [median, p95, longest] = [50, 95, 100].map(|percent| self.percentile(success, percent));
            write!(f, "\n  {success:?}: median {median:.0?}, p95 {p95:.0?}, longest {longest:.0?}")
        })
    }
}
