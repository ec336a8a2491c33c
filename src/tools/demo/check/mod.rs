//! Runs a team's own ranker against a cluster in this process, while nodes and actors crash and shards move.
//!
//! `record` notes what the nodes see of each placement, and `verdict` names the mistakes.

mod record;
mod verdict;

use std::{
    ffi::OsString,
    io::stderr,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use andante_api::v1;
use andante_base::settings::Settings;
use andante_campaign::limits::{BOOST_CAP_MAX, TRACKS_MAX};
use andante_client::{Client, ClientConfig, Deadlines};
use andante_cluster::env::Env;
use andante_macros::boxed;
use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use tokio::time::{Instant, sleep};

use self::record::{NodeWitness, Record};
pub use self::verdict::{Mistake, Verdict};
use super::{
    Progress,
    cluster::{Extras, LocalCluster},
};

/// A shard has three replicas, so it can move only if there is a fourth node.
const NODES: usize = 4;
const SHARDS: u32 = 4;
/// The tracks are spread over this many campaigns, or over more if they do not fit.
const CAMPAIGNS: usize = 8;
/// The most tracks.
pub const CHECKED_TRACKS_MAX: usize = 100_000;
/// The longest run of the command.
const RUN_MAX: Duration = Duration::from_secs(900);
/// A node stays down until another one gets a request, within these bounds.
const DOWN_MIN: Duration = Duration::from_millis(1_500);
const DOWN_MAX: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const CALL_MAX: Duration = Duration::from_secs(60);

/// What to check.
#[derive(Debug, Clone)]
pub struct Options {
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// The tracks that get campaigns.
    pub tracks: Vec<String>,
    /// The shortest length of the check.
    pub seconds: u64,
    /// The seed of the faults.
    pub seed: u64,
}

/// Runs the check with the nodes' data in `dir`.
///
/// # Errors
/// The command does not start or end, or the cluster does not recover from a fault.
#[boxed]
pub async fn run(options: &Options, dir: &Path, progress: &Progress) -> anyhow::Result<Verdict> {
    progress.enter("forming the cluster");
    let record = Arc::new(Mutex::new(Record::default()));
    let witnesses = (0..NODES).map(|node| Arc::new(NodeWitness { node, record: record.clone() }) as _).collect();
    // A test may skip every track, which must not stop its placements.
    let settings = Settings { skip_margin: 1.0, ..Settings::default() };
    let extras = Extras { settings, shards: Some(SHARDS), pages: None, witnesses };
    let mut cluster = LocalCluster::start(&Env::production, dir, NODES, extras).await?;
    let addresses = cluster.addresses();
    let client = Client::production(ClientConfig::new(addresses.clone()))?.with_deadlines(Deadlines::each(CALL_MAX));
    let ran = async {
        let campaigns = create_campaigns(&client, &options.tracks).await?;
        progress.enter("waiting for the first request");
        let faults = Faults { cluster: &mut cluster, client: &client, campaigns, record: &record, progress };
        let command = async {
            let ran = repeat_command(options, &addresses, &record).await;
            record.lock().is_over = true;
            ran
        };
        tokio::try_join!(command, faults.cause(options.seed))
    };
    let ran = Box::pin(ran).await;
    cluster.end().await?;
    ran.map(|_| Verdict::of(&record.lock()))
}

/// Creates campaigns that promote whenever they can, and returns their names.
async fn create_campaigns(client: &Client, tracks: &[String]) -> anyhow::Result<Vec<String>> {
    let end_ms = client.server_info().await?.now_ms + 4 * 3_600_000;
    let spec = |(tracks, number): (&[String], u32)| v1::CampaignSpec {
        name: format!("check-{number}"),
        owner: "check".into(),
        track_ids: tracks.to_vec(),
        end_ms,
        budget_micros: 1_000_000_000_000,
        price_micros: 10_000,
        boost_cap: BOOST_CAP_MAX,
        ..Default::default()
    };
    let specs = Vec::from_iter(tracks.chunks(tracks.len().div_ceil(CAMPAIGNS).clamp(1, TRACKS_MAX)).zip(1..).map(spec));
    let names = specs.iter().map(|spec| spec.name.clone()).collect();
    let import = client.import_campaigns(specs.into(), |_| ()).await?;
    ensure!(import.failed == 0, "the cluster refused a campaign for these tracks: {:?}", import.failures.first());
    Ok(names)
}

/// A command that ends with the check.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Both calls fail if it has already ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs the command again and again, until it has met every fault.
async fn repeat_command(options: &Options, addresses: &[String], record: &Mutex<Record>) -> anyhow::Result<()> {
    let (program, arguments) = options.command.split_first().context("there is no command")?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("ANDANTE_ADDR", addresses.join(","))
        .env_remove("ANDANTE_TOKEN")
        .env_remove("ANDANTE_CA");
    command.stdin(Stdio::null()).stdout(stderr());
    let earliest_end = Instant::now() + Duration::from_secs(options.seconds);
    loop {
        let mut running = Running(command.spawn().with_context(|| format!("{} cannot be started", program.display()))?);
        let deadline = Instant::now() + RUN_MAX;
        let status = loop {
            sleep(LOOK_EVERY).await;
            if let Some(status) = running.0.try_wait()? {
                break status;
            }
            ensure!(Instant::now() < deadline, "the command did not end within {} minutes", RUN_MAX.as_secs() / 60);
        };
        let mut record = record.lock();
        record.end_run(status.success());
        let is_time = Instant::now() >= earliest_end;
        let is_hopeless = record.requests() == 0 && (is_time || !status.success());
        if is_hopeless || is_time && record.moves >= NODES {
            return Ok(());
        }
    }
}

struct Faults<'a> {
    cluster: &'a mut LocalCluster,
    client: &'a Client,
    campaigns: Vec<String>,
    record: &'a Mutex<Record>,
    progress: &'a Progress,
}

impl Faults<'_> {
    /// Each round crashes an actor and the next node, and then moves a shard.
    async fn cause(self, seed: u64) -> anyhow::Result<()> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut nodes = Vec::from_iter(0..NODES);
        nodes.shuffle(&mut rng);
        self.until_more_requests(0, RUN_MAX).await;
        for node in nodes.into_iter().cycle() {
            sleep(Duration::from_millis(rng.random_range(500..1_500))).await;
            if self.record.lock().is_over {
                break;
            }
            let campaign = self.campaigns.choose(&mut rng).context("there is no track")?;
            let has_crashed = self.cluster.crash_actor(campaign).await;
            self.record.lock().actor_crashes += usize::from(has_crashed);

            self.progress.enter(format!("node {} is down", node + 1));
            self.cluster.crash(node).await?;
            let requests = self.record.lock().crash(node);
            tokio::join!(sleep(DOWN_MIN), self.until_more_requests(requests, DOWN_MAX));
            self.cluster.start_again(node).await?;

            let status = self.client.cluster_status().await?;
            let v1::ShardStatus { shard, target, .. } = status.shards.choose(&mut rng).context("there is no shard")?;
            let to_node_id = (1..=NODES as u64).find(|node| !target.contains(node)).context("no node has room")?;
            self.progress.enter(format!("shard {shard} is moving to node {to_node_id}"));
            let kind = v1::OperationKind::Move.into();
            let spec =
                v1::OperationSpec { kind, shard: *shard, from_node_id: target[0], to_node_id, ..Default::default() };
            self.cluster.operate(spec).await?;
            self.record.lock().moves += 1;
        }
        Ok(())
    }

    async fn until_more_requests(&self, requests: u64, longest: Duration) {
        let deadline = Instant::now() + longest;
        let is_due = |record: &Record| record.requests() > requests || record.is_over;
        while Instant::now() < deadline && !is_due(&self.record.lock()) {
            sleep(LOOK_EVERY).await;
        }
    }
}
