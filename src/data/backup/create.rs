//! Makes a backup of a running cluster.

use andante_macros::boxed;
use std::{
    fs, io,
    path::{Path, PathBuf},
};

use andante_base::feature;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{Duration, sleep},
};

use crate::{
    ArchiveLink, BackupError, BackupSettings, MANIFEST, Manifest, ShardEntry,
    files::{self, ShardWriter, blocking},
    manifest::{CAMPAIGNS_FORMAT, SNAPSHOT_FORMAT, shard_file},
};
use andante_api::v1;
use andante_client::Client;
use andante_cluster::host::offline::COPIES;

/// The number of shards that are backed up at once, so that one is written while another one arrives.
const CONCURRENT_SHARDS: usize = 2;
/// The maximum number of messages that wait to be written to disk.
const PENDING_PARTS: usize = 8;
/// The maximum number of attempts to read a shard whose stream breaks.
const ATTEMPTS: u32 = 5;
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);
/// The time for reading the directory's records.
const RECORDS_WITHIN: Duration = Duration::from_secs(60);

/// Backs up a running cluster to a directory, which is created if necessary. Calls `progress` with the number of
/// entries in each message. After a broken stream, some entries are counted twice.
///
/// # Errors
/// See [`BackupError`]. An interrupted backup leaves files without a manifest, and the next backup replaces them.
#[boxed]
pub async fn create(client: &Client, dir: &Path, progress: &(dyn Fn(u64) + Sync)) -> Result<Manifest, BackupError> {
    create_linked(client, dir, None, progress).await
}

/// Works like [`create`](fn@create), for a backup that an archive continues. The archive must already be running.
pub(crate) async fn create_linked(
    client: &Client,
    dir: &Path,
    archive: Option<ArchiveLink>,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Manifest, BackupError> {
    let prepared = dir.to_owned();
    blocking(move || prepare(&prepared)).await?;
    let begun = client.describe_cluster().await?;
    let manifest = if begun.feature_level >= feature::ARCHIVE {
        Manifest { archive, ..read_snapshots(client, dir, &begun, progress).await? }
    } else {
        read_campaigns(client, dir, &begun, progress).await?
    };
    let dir = dir.to_owned();
    blocking(move || manifest.publish(&dir)).await
}

async fn read_snapshots(
    client: &Client,
    dir: &Path,
    begun: &v1::DescribeClusterResponse,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Manifest, BackupError> {
    let recovery = client.server_info().await?.recovery;
    let shards = read_shards(client, dir, SNAPSHOT_FORMAT, begun.shards, progress).await?;
    // The feature level is read after the shards, so that it is high enough for all of them.
    let cluster = client.read_cluster_records(&v1::ReadClusterRecordsRequest::default(), RECORDS_WITHIN).await?;
    // A recovery replaces the ends of the logs, so the archive from before it does not continue a later snapshot.
    let is_same = cluster.cluster_id == begun.cluster_id
        && cluster.incarnation == begun.incarnation
        && client.server_info().await?.recovery == recovery;
    if !is_same {
        return Err(BackupError::Replaced);
    }
    let dir = dir.to_owned();
    let begun_ms = begun.now_ms;
    blocking(move || Manifest::of_snapshots(&dir, cluster, begun_ms, shards)).await
}

async fn read_campaigns(
    client: &Client,
    dir: &Path,
    begun: &v1::DescribeClusterResponse,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Manifest, BackupError> {
    let shards = read_shards(client, dir, CAMPAIGNS_FORMAT, begun.shards, progress).await?;
    // The feature level is read after the campaigns, so that it is high enough for all of them.
    let v1::DescribeClusterResponse { cluster_id, incarnation, feature_level, settings, .. } =
        client.describe_cluster().await?;
    let blocked = client.list_blocked_tracks(v1::ListBlockedTracksRequest::default()).await?.tracks;
    Ok(Manifest {
        format: CAMPAIGNS_FORMAT,
        cluster_id,
        incarnation,
        feature_level,
        begun_ms: begun.now_ms,
        settings: BackupSettings::new(settings.unwrap_or_default(), feature_level),
        blocked_tracks: blocked.into_iter().map(Into::into).collect(),
        campaigns: 0,
        digest: String::new(),
        shards,
        cluster_records: None,
        former_cluster_ids: Vec::new(),
        archive: None,
        checksum: String::new(),
    })
}

async fn read_shards(
    client: &Client,
    dir: &Path,
    format: u32,
    shards: u32,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Vec<ShardEntry>, BackupError> {
    let entries = stream::iter(0..shards).map(|shard| back_up(client, dir, format, shard, progress));
    entries.buffered(CONCURRENT_SHARDS).try_collect().await
}

/// Creates the directory, or removes the files of an interrupted backup from it. The call blocks.
pub(crate) fn prepare(dir: &Path) -> Result<(), BackupError> {
    let io = || BackupError::io(dir);
    fs::create_dir_all(dir).map_err(io())?;
    let mut leftovers: Vec<PathBuf> = Vec::new();
    for entry in fs::read_dir(dir).map_err(io())? {
        let entry = entry.map_err(io())?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let occupied = |why: String| BackupError::Occupied { dir: dir.to_owned(), why };
        match name.as_str() {
            MANIFEST => return Err(occupied("already contains a backup. Choose another directory".into())),
            name if name.starts_with(COPIES) => fs::remove_dir_all(entry.path()).map_err(io())?,
            name if files::is_leftover(name) => leftovers.push(entry.path()),
            name => return Err(occupied(format!("is not empty: it contains {name}. Choose another directory"))),
        }
    }
    files::private_dir(dir).map_err(io())?;
    leftovers.iter().try_for_each(|path| fs::remove_file(path).map_err(BackupError::io(path)))
}

/// Backs up one shard, with retries.
async fn back_up(
    client: &Client,
    dir: &Path,
    format: u32,
    shard: u32,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<ShardEntry, BackupError> {
    let mut attempts = 1;
    loop {
        match try_back_up(client, dir, format, shard, progress).await {
            Err(BackupError::Broken { .. }) if attempts < ATTEMPTS => {
                attempts += 1;
                sleep(PAUSE).await;
            }
            done => return done,
        }
    }
}

/// The messages of a shard. Those of a snapshot have its records in place of campaigns.
async fn open(
    client: &Client,
    format: u32,
    shard: u32,
) -> Result<BoxStream<'static, Result<v1::ReadShardResponse, String>>, BackupError> {
    let parts = if format == SNAPSHOT_FORMAT {
        let as_shard = |v1::ReadSnapshotResponse { records, summary }| v1::ReadShardResponse {
            campaigns: records,
            summary,
            final_ledgers: Vec::new(),
        };
        client.read_snapshot(shard).await?.map_ok(as_shard).boxed()
    } else {
        client.read_shard(shard).await?.boxed()
    };
    Ok(parts.map_err(|status| status.message().to_owned()).boxed())
}

async fn try_back_up(
    client: &Client,
    dir: &Path,
    format: u32,
    shard: u32,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<ShardEntry, BackupError> {
    let broken = |why: String| BackupError::Broken { shard, why };
    let file = shard_file(format, shard);
    let path = dir.join(&file);
    let mut parts = open(client, format, shard).await?;
    let (to_disk, written) = mpsc::channel(PENDING_PARTS);
    let writing = {
        let path = path.clone();
        spawn_blocking(move || write(&path, written).map_err(BackupError::io(&path)))
    };
    let mut ledgers = Vec::new();
    let summary = loop {
        let part = parts.try_next().await.map_err(broken)?;
        let v1::ReadShardResponse { campaigns, summary, final_ledgers } =
            part.ok_or_else(|| broken("the stream ended early".into()))?;
        if let Some(summary) = summary {
            break summary;
        }
        ledgers.extend(final_ledgers);
        progress(campaigns.len() as u64);
        if to_disk.send(campaigns).await.is_err() {
            // Writing failed. The error is returned below, when the writer is awaited.
            break v1::ShardSummary::default();
        }
    };
    drop(to_disk);
    let writer = writing.await.expect("the task does not panic")?;
    let content = writer.content();
    let lacks_campaigns = format == CAMPAIGNS_FORMAT && content.entries != summary.campaigns;
    if lacks_campaigns || content.digest.to_bytes()[..] != summary.digest {
        return Err(broken("the entries that arrived do not match the node's summary".into()));
    }
    let dir = dir.to_owned();
    blocking(move || {
        writer.publish().map_err(BackupError::io(&path))?;
        ShardEntry::new(shard, file, content, &summary).with_final_ledgers(&dir, &ledgers)
    })
    .await
}

fn write(path: &Path, mut parts: mpsc::Receiver<Vec<Vec<u8>>>) -> io::Result<ShardWriter> {
    let mut writer = ShardWriter::create(path.to_owned())?;
    while let Some(campaigns) = parts.blocking_recv() {
        campaigns.iter().try_for_each(|campaign| writer.write(campaign))?;
    }
    Ok(writer)
}
