//! Runs a team's own ranker against a cluster in this process, while nodes and actors crash and shards move.
//!
//! `command` runs the ranker, and `faults` disturbs it. `record` notes what the nodes see of each placement and of the
//! `listeners`, and `verdict` names the mistakes.

mod command;
mod faults;
mod listeners;
mod record;
mod verdict;

use std::{ffi::OsString, path::Path, sync::Arc, time::Duration};

use andante_api::v1;
use andante_base::settings::Settings;
use andante_campaign::limits::{BOOST_CAP_MAX, TRACKS_MAX};
use andante_client::{Client, ClientConfig, Deadlines};
use andante_cluster::env::Env;
use andante_macros::boxed;
use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::verdict::{Mistake, Verdict};
use self::{
    command::TeamCommand,
    faults::Faults,
    record::{NodeObserver, Record},
};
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
const LOOK_EVERY: Duration = Duration::from_millis(100);
const CALL_MAX: Duration = Duration::from_secs(60);
const STOPPED: &str = "the check was stopped, so it has no verdict";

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

/// Runs the check with the nodes' data in `dir`. If `stop` is cancelled, the command gets time to end.
///
/// # Errors
/// The check is stopped, the command does not start or end, or the cluster does not recover from a fault.
#[boxed]
pub async fn run(
    options: &Options,
    dir: &Path,
    progress: &Progress,
    stop: &CancellationToken,
) -> anyhow::Result<Verdict> {
    progress.enter("forming the cluster");
    let record = Arc::new(Mutex::new(Record::default()));
    let observers = (0..NODES).map(|node| Arc::new(NodeObserver { node, record: record.clone() }) as _).collect();
    // A test may skip every track, which must not stop its placements.
    let settings = Settings { skip_margin: 1.0, ..Settings::default() };
    let extras = Extras { settings, shards: Some(SHARDS), pages: None, observers };
    let starting = Box::pin(LocalCluster::start(&Env::production, dir, NODES, extras));
    let mut cluster = stop.run_until_cancelled(starting).await.context(STOPPED)??;
    let addresses = cluster.addresses();
    let client = Client::production(ClientConfig::new(addresses.clone()))?.with_deadlines(Deadlines::each(CALL_MAX));
    let mut command = TeamCommand::new(&options.command, &addresses)?;
    let ran = async {
        let campaigns = create_campaigns(&client, &options.tracks).await?;
        progress.enter("waiting for the first request");
        let faults = Faults { cluster: &mut cluster, client: &client, campaigns, record: &record, progress };
        tokio::try_join!(repeat(&mut command, options.seconds, &record), faults.cause(options.seed))
    };
    let ran = stop.run_until_cancelled(Box::pin(ran)).await;
    // The nodes still run, so that the command's processes can send their last reports.
    command.end().await;
    cluster.end().await?;
    ran.context(STOPPED)?.map(|_| Verdict::of(&record.lock()))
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

/// Runs the command again and again, until every node has been down.
async fn repeat(command: &mut TeamCommand, seconds: u64, record: &Mutex<Record>) -> anyhow::Result<()> {
    let earliest_end = Instant::now() + Duration::from_secs(seconds);
    loop {
        let began = Instant::now();
        let status = command.run().await?;
        let mut record = record.lock();
        record.end_run(began.elapsed(), status.success());
        let is_time = Instant::now() >= earliest_end;
        let is_hopeless = record.requests() == 0 && (is_time || !status.success());
        if is_hopeless || is_time && record.moves.caused >= NODES {
            record.is_over = true;
            return Ok(());
        }
    }
}
