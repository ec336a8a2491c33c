//! The backup service. It builds its files with the product's own code and keeps them in memory, because the product's
//! loop needs files and threads.

use std::time::Duration;

use andante_api::v1;
use andante_backup::archive::{Missed, Segment};
use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    plan::Disaster,
    workloads::caller::Checked,
    world::{client::Client, rpc::Rpc},
};

/// The product's time between two segments, and its time limit for each call of a segment.
const SEGMENT_EVERY: Duration = Duration::from_secs(3);
const READ_WITHIN: Duration = Duration::from_millis(2_500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A complete backup, and the files of the archive that continue it.
pub(in crate::workloads) struct Backup {
    /// The time on a node's clock before the first shard was read.
    pub(super) begun_ms: u64,
    pub(super) snapshots: Vec<v1::ReadSnapshotResponse>,
    pub(super) cluster: v1::ReadClusterRecordsResponse,
    pub(super) files: Vec<Vec<u8>>,
}

/// What outlives the cluster and the service.
#[derive(Default)]
pub(super) struct Target {
    pub(super) newest: Option<Backup>,
}

impl Target {
    /// Runs until it is dropped. A service that has died stores nothing more.
    pub(super) async fn keep_archiving(&mut self, client: &Client, disaster: Disaster) -> Checked {
        while !client.desk.disaster.lock().is_prepared {
            sleep(RETRY_PAUSE).await;
        }
        let mut latest = Segment::start(client.plan.shards);
        // Whether the running archive continues the newest backup.
        let mut is_linked = false;
        loop {
            while client.desk.disaster.lock().is_service_hanging {
                sleep(RETRY_PAUSE).await;
            }
            let due = Instant::now() + SEGMENT_EVERY;
            let next = read_segment(client, &latest, disaster).await;
            if client.desk.disaster.lock().is_service_dead {
                return Ok(());
            }
            match next {
                Ok(segment) => latest = segment,
                Err(Missed::Entries(shard)) => {
                    client.monitor.line(client.true_ms(), &format!("the archive has missed entries of shard {shard}"));
                    latest = Segment::start(client.plan.shards);
                    is_linked = false;
                }
                Err(missed) => return Err(format!("the archive has ended without a reason: {missed}")),
            }
            if is_linked && let Some(backup) = &mut self.newest {
                backup.files.push(latest.encode());
            } else if latest.has_begun() {
                is_linked = self.store_backup(client).await;
            }
            if !latest.has_more() {
                sleep_until(due).await;
            }
        }
    }

    /// Returns whether the backup has succeeded.
    async fn store_backup(&mut self, client: &Client) -> bool {
        let Some(backup) = read_backup(client).await else { return false };
        let mut known = client.desk.disaster.lock();
        if known.is_service_dead {
            return false;
        }
        known.has_backup = true;
        client.monitor.line(client.true_ms(), "a backup is made");
        if self.newest.replace(backup).is_some() {
            client.monitor.markers.hit("archive-begun-again");
        }
        true
    }
}

async fn read_segment(client: &Client, latest: &Segment, disaster: Disaster) -> Result<Segment, Missed> {
    let shards = client.plan.shards;
    let read_log = async |shard: u32| {
        let delay_ms = disaster.read_spread_ms * u64::from(shard) / u64::from(shards - 1).max(1);
        sleep(Duration::from_millis(delay_ms)).await;
        read(client, &latest.log_request(shard)).await
    };
    let cluster_request = latest.cluster_request();
    let (cluster, logs) = tokio::join!(read(client, &cluster_request), join_all((0..shards).map(read_log)));
    latest.next(cluster, logs)
}

/// Returns `None` if a call has failed.
pub(in crate::workloads) async fn read_backup(client: &Client) -> Option<Backup> {
    let begun_ms = read(client, &v1::DescribeClusterRequest {}).await?.now_ms;
    let mut snapshots = Vec::new();
    for shard in 0..client.plan.shards {
        snapshots.push(read(client, &v1::ReadSnapshotRequest { shard }).await?);
    }
    let cluster = read(client, &v1::ReadClusterRecordsRequest::default()).await?;
    Some(Backup { begun_ms, snapshots, cluster, files: Vec::new() })
}

/// Tries random nodes until one answers or the time is over.
async fn read<Q: Rpc>(client: &Client, request: &Q) -> Option<Q::Response> {
    let deadline = Instant::now() + READ_WITHIN;
    while Instant::now() < deadline {
        if let Ok(response) = client.call(deadline - Instant::now(), request).await {
            return Some(response);
        }
        sleep(RETRY_PAUSE).await;
    }
    None
}
