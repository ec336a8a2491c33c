//! A cluster to look at, with invented campaigns and opt-ins, a few days of history and steady light traffic.
//!
//! The history is real traffic. The nodes start with a `clock` that lags by some days. The `audience` listens for a
//! moment, the clock jumps ahead, and this repeats until the clock has reached the present.

mod audience;
mod catalogue;
mod clock;
mod control;
mod roster;

use std::{
    convert::Infallible,
    net::SocketAddr,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use andante_api::v1;
use andante_base::settings::Settings;
use andante_client::{CallError, Client, ClientConfig, Deadlines};
use andante_cluster::env::{Clock as _, Env};
use andante_macros::boxed;
use andante_status::activity::PERIOD_MS;
use anyhow::ensure;
use futures::future::join_all;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use self::{
    audience::{Audience, Demand},
    clock::LaggingClock,
    roster::{RELEASES, Release, Twist},
};
use super::{
    Progress,
    cluster::{Extras, LocalCluster, MakePages},
};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Every shard adds writes to each round of traffic, so fewer shards make the history quicker to play.
const SHARDS: u32 = 6;
/// The rounds of traffic in one hour of the history. With longer jumps between them, the campaigns would overestimate
/// their traffic and lag.
const ROUNDS_PER_HOUR: u64 = 4;
/// The requests of one round, and those that are sent at once. No allowance outlasts a jump, and a campaign that waits for the
/// next one makes no further bid. If all requests came at once, each campaign would get only one placement in a round.
const ROUND_REQUESTS: u64 = 24;
const REQUESTS_AT_ONCE: u64 = 3;
/// A short tick shortens those waits.
const TICK_MS: u64 = 20;
/// The rounds before the last day are smaller. Growing traffic gives the campaigns a small lead, so that chance does not put
/// them behind their plans.
const EARLY_ROUND_REQUESTS: u64 = 15;
/// In the present, this many requests are sent at this interval.
const LIVE: (u64, Duration) = (2, Duration::from_millis(400));
/// The campaigns with a history are in a live request at this interval, which is as often as before. It is less than a
/// minute, so that they never count as being without traffic. The other live requests are for the release of the day.
const REGULAR_EVERY: Duration = Duration::from_millis(HOUR_MS / (ROUNDS_PER_HOUR * ROUND_REQUESTS));
/// The release of the day has had dense traffic for this long, which fills the charts of the last hour.
const RELEASED_AGO_MS: u64 = 600_000;
/// The history pauses for the rest of that hour, so that its sparse rounds stay out of those charts.
const PAUSED_AGO_MS: u64 = HOUR_MS + 60_000;
/// The clock's jumps in those minutes.
const SHORT_JUMP_MS: u64 = 6_000;
/// This share of the live traffic has come only since the release, which gives that campaign a lead too.
const GROWTH: f64 = 0.7;
/// A node takes a sample for the charts each second.
const SAMPLED_WITHIN: Duration = Duration::from_millis(1_050);
/// The release of the day gets traffic for this long before the cluster is shown, so that its checklist has figures.
const WARM_UP: Duration = Duration::from_secs(4);
/// Nothing here is urgent, so a slow machine gets time.
const CALL_MAX: Duration = Duration::from_secs(30);
/// How long before the present some campaigns are paused, edited or blocked.
const CHANGED_AGO_MS: u64 = 20 * HOUR_MS;

/// What to show.
#[derive(Debug, Clone, Copy)]
pub struct ShowcaseOptions {
    /// The days of history.
    pub days: u64,
    /// Number of nodes.
    pub nodes: usize,
    /// The seed from which the requests and outcomes are made.
    pub seed: u64,
    /// Builds the web pages of a node.
    pub pages: MakePages,
}

/// A running cluster with its traffic.
pub struct Showcase {
    cluster: LocalCluster,
    dir: PathBuf,
    traffic: Traffic,
    client: Client,
    clock: Arc<LaggingClock>,
}

struct Traffic {
    /// During the history, it calls only the first node, which leads the shards. Another node takes up to a second to tell
    /// a leader what it has placed, and hours of the history pass in that second.
    client: Client,
    audience: Audience,
    requests: u64,
    /// When the next live request for all campaigns is due.
    next_regular: Option<Instant>,
}

impl Showcase {
    /// Starts the nodes with their data in `dir`. Their clock is in the past until [`Showcase::fill`] has finished.
    ///
    /// # Errors
    /// The cluster does not start.
    #[boxed]
    pub async fn start(options: ShowcaseOptions, env: &(dyn Fn() -> Env + Sync), dir: &Path) -> anyhow::Result<Self> {
        let clock = Arc::new(LaggingClock::new(env().clock, options.days * DAY_MS));
        let env = || Env { clock: clock.clone(), ..env() };
        let settings = Settings { tick_ms: TICK_MS, ..Settings::default() };
        let extras = Extras { settings, shards: Some(SHARDS), pages: Some(options.pages), observers: Vec::new() };
        let cluster = LocalCluster::start(&env, dir, options.nodes, extras).await?;
        let connect = |addresses: &[String]| {
            Client::production(ClientConfig::new(addresses.to_vec()))
                .map(|client| client.with_deadlines(Deadlines::each(CALL_MAX)))
        };
        let addresses = cluster.addresses();
        let client = connect(&addresses)?;
        let first_node = connect(&addresses[..1])?;
        let audience = Audience::new(options.seed)?;
        let traffic = Traffic { client: first_node, audience, requests: 0, next_regular: None };
        Ok(Self { cluster, dir: dir.to_owned(), traffic, client, clock })
    }

    /// The nodes' addresses for clients and browsers.
    pub fn addresses(&self) -> Vec<String> {
        self.cluster.addresses()
    }

    /// The address at which a visitor logs in as one of the labels, and a new access token for that.
    ///
    /// # Errors
    /// The cluster refuses the token.
    pub async fn label_login(&self) -> Result<(SocketAddr, String), CallError> {
        let request = v1::AddOwnerRequest { owner: RELEASES[0].owner.into(), ..Default::default() };
        Ok((self.cluster.guarded_address(), self.client.add_owner(request).await?.token))
    }

    /// A client of all nodes.
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Creates the register, the opt-ins and the campaigns, and plays their history.
    ///
    /// # Errors
    /// The cluster refuses a campaign or a setting.
    #[boxed]
    pub async fn fill(&mut self, progress: &Progress) -> anyhow::Result<()> {
        self.unbalance().await?;
        roster::set_terms(&self.client).await?;
        catalogue::register(&self.client).await?;
        self.set_up().await?;
        catalogue::opt_in(&self.client).await?;
        let first_ms = self.clock.now_ms();
        let lag_ms = self.clock.lag_ms();
        let specs = RELEASES.iter().map(|release| release.spec(first_ms, first_ms + lag_ms)).collect();
        let import = self.client.import_campaigns(specs, |_| ()).await?;
        ensure!(import.failed == 0, "the cluster refused campaigns of the demo: {:?}", import.failures.first());

        self.play_until(CHANGED_AGO_MS, EARLY_ROUND_REQUESTS, progress).await;
        for release in &RELEASES {
            self.change(release).await?;
        }
        self.play_until(PAUSED_AGO_MS, ROUND_REQUESTS, progress).await;
        self.traffic.client = self.client.clone();
        progress.enter("playing the last minutes");
        self.play_last_minutes().await;
        progress.enter("starting the live traffic");
        let _always_elapses = timeout(WARM_UP, self.traffic.play()).await;
        Ok(())
    }

    async fn set_up(&self) -> Result<(), CallError> {
        let settings = Some(v1::ClusterSettings { currency: "EUR".into(), ..Default::default() });
        let mut request = v1::UpdateClusterSettingsRequest { settings, ..Default::default() };
        request.update_mask.get_or_insert_default().paths.push("currency".into());
        self.client.update_cluster_settings(request).await.map(drop)
    }

    /// Lets the first node lead all its shards, so that a rebalance has something to do.
    async fn unbalance(&self) -> anyhow::Result<()> {
        let kind = v1::OperationKind::Transfer.into();
        for status in self.client.cluster_status().await?.shards {
            if status.target.iter().skip(1).any(|node| *node == 1) {
                self.cluster
                    .operate(v1::OperationSpec { kind, shard: status.shard, node_id: 1, ..Default::default() })
                    .await?;
            }
        }
        Ok(())
    }

    /// Makes the change that a campaign's twist needs.
    async fn change(&self, release: &Release) -> Result<(), CallError> {
        let name = release.name();
        match release.twist {
            Twist::Paused => {
                self.client.pause_campaign(v1::PauseCampaignRequest { name, ..Default::default() }).await?;
            }
            Twist::HighFloor => {
                let spec = v1::CampaignSpec { name, relevance_floor: 5.0, ..Default::default() };
                let mut update = v1::UpdateCampaignRequest { spec: Some(spec), ..Default::default() };
                update.update_mask.get_or_insert_default().paths.push("relevance_floor".into());
                self.client.update_campaign(update).await?;
            }
            Twist::Blocked => {
                for track_id in release.tracks() {
                    let reason = "the rights are disputed".into();
                    self.client.block_track(v1::BlockTrackRequest { track_id, reason, ..Default::default() }).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Plays the history until the clock lags by at most `lag_ms`.
    async fn play_until(&mut self, lag_ms: u64, round_requests: u64, progress: &Progress) {
        while self.clock.lag_ms() > lag_ms {
            progress.enter(format!("playing the history, {} hours remain", self.clock.lag_ms() / HOUR_MS));
            self.clock.jump((HOUR_MS / ROUNDS_PER_HOUR).min(self.clock.lag_ms() - lag_ms));
            sleep(Duration::from_millis(TICK_MS)).await;
            self.traffic.send(round_requests, Demand::Regular).await;
        }
    }

    /// Plays the time since the release of the day, whose traffic grows to that of the present.
    async fn play_last_minutes(&mut self) {
        // The nodes must have sampled the earlier requests, or these would count in the funnel of the last minutes.
        sleep(SAMPLED_WITHIN).await;
        self.clock.jump(self.clock.lag_ms().saturating_sub(RELEASED_AGO_MS));
        let live_requests = LIVE.0 * SHORT_JUMP_MS / LIVE.1.as_millis() as u64;
        while self.clock.lag_ms() > 0 {
            // The other campaigns get the requests that they have missed in this hour.
            self.traffic
                .send(ROUNDS_PER_HOUR * ROUND_REQUESTS * PERIOD_MS / RELEASED_AGO_MS + 1, Demand::Regular)
                .await;
            // The clock rests shortly before each period of the charts ends, until every node has taken its sample.
            let rest_ms = (self.clock.now_ms() + SHORT_JUMP_MS).next_multiple_of(PERIOD_MS) - SHORT_JUMP_MS / 2;
            while self.clock.now_ms() < rest_ms && self.clock.lag_ms() > 0 {
                self.clock.jump(SHORT_JUMP_MS.min(rest_ms.saturating_sub(self.clock.now_ms())));
                sleep(Duration::from_millis(TICK_MS)).await;
                let grown = 1.0 - GROWTH * self.clock.lag_ms() as f64 / RELEASED_AGO_MS as f64;
                self.traffic.send((grown * live_requests as f64) as u64, Demand::ReleaseDay).await;
            }
            sleep(SAMPLED_WITHIN).await;
        }
    }

    /// Things to try, each with its command for a shell. `program` is the path of this program.
    pub fn things_to_try(&self, program: &str) -> Vec<(&'static str, String)> {
        control::things_to_try(&self.cluster, &self.dir, program)
    }

    /// Sends light traffic and obeys the visitor's commands until the future is dropped. `tell` gets their results.
    #[boxed]
    pub async fn play(&mut self, tell: &(dyn Fn(String) + Sync)) -> Infallible {
        tokio::select! {
            never = self.traffic.play() => never,
            never = control::obey(&mut self.cluster, &self.dir, tell) => never,
        }
    }

    /// Ends all nodes.
    ///
    /// # Errors
    /// A node does not stop.
    #[boxed]
    pub async fn end(mut self) -> anyhow::Result<()> {
        self.cluster.end().await
    }
}

impl Traffic {
    /// Sends light traffic until the future is dropped.
    async fn play(&mut self) -> Infallible {
        let mut ticks = interval(LIVE.1);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let now = ticks.tick().await;
            if self.next_regular.is_none_or(|next| now >= next) {
                self.next_regular = Some(now + REGULAR_EVERY);
                self.send(1, Demand::Regular).await;
            }
            self.send(LIVE.0, Demand::ReleaseDay).await;
        }
    }

    /// Sends requests at once and reports their outcomes. Like a real ranker, it goes on if a call fails, because a
    /// visitor may be draining a node.
    async fn send(&mut self, count: u64, demand: Demand) {
        let numbers = self.requests..self.requests + count;
        self.requests = numbers.end;
        let _ = self.try_to_send(numbers, demand).await;
    }

    async fn try_to_send(&self, numbers: Range<u64>, demand: Demand) -> Result<(), CallError> {
        let mut events = Vec::new();
        for first in numbers.clone().step_by(REQUESTS_AT_ONCE as usize) {
            let at_once = first..numbers.end.min(first + REQUESTS_AT_ONCE);
            let listening: Vec<_> = at_once.map(|number| self.audience.listen(&self.client, number, demand)).collect();
            events.extend(join_all(listening).await.into_iter().flatten());
        }
        for batch in events.chunks(andante_api::EVENTS_MAX) {
            self.client.report(batch.to_vec()).await?;
        }
        Ok(())
    }
}
