//! Makes a backup of a running cluster.

use andante_macros::boxed;
use std::{
    fs, io,
    path::{Path, PathBuf},
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{
    sync::mpsc,
    task::spawn_blocking,
    time::{Duration, sleep},
};

use crate::{
    BackupError, BackupSettings, MANIFEST, Manifest, ShardEntry,
    files::{self, ShardWriter},
    manifest::FORMAT,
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

/// Backs up a running cluster to a directory, which is created if necessary. Calls `progress` with the number of
/// campaigns in each message. After a broken stream, some campaigns are counted twice.
///
/// # Errors
/// See [`BackupError`]. An interrupted backup leaves files without a manifest, and the next backup replaces them.
#[boxed]
pub async fn create(client: &Client, dir: &Path, progress: &(dyn Fn(u64) + Sync)) -> Result<Manifest, BackupError> {
    let prepared = dir.to_owned();
    blocking(move || prepare(&prepared)).await?;
    let begun = client.describe_cluster().await?;
    let shards = stream::iter(0..begun.shards).map(|shard| async move {
        let (entry, ledgers) = back_up(client, dir, shard, progress).await?;
        let dir = dir.to_owned();
        blocking(move || entry.with_final_ledgers(&dir, &ledgers)).await
    });
    let shards: Vec<ShardEntry> = shards.buffered(CONCURRENT_SHARDS).try_collect().await?;
    // The feature level is read after the campaigns, so that it is high enough for all of them.
    let v1::DescribeClusterResponse { cluster_id, incarnation, feature_level, settings, .. } =
        client.describe_cluster().await?;
    let blocked = client.list_blocked_tracks(v1::ListBlockedTracksRequest::default()).await?.tracks;
    let manifest = Manifest {
        format: FORMAT,
        cluster_id,
        incarnation,
        feature_level,
        begun_ms: begun.now_ms,
        settings: BackupSettings::new(settings.unwrap_or_default(), feature_level),
        blocked_tracks: blocked.into_iter().map(Into::into).collect(),
        campaigns: 0,
        digest: String::new(),
        shards,
        checksum: String::new(),
    };
    let dir = dir.to_owned();
    blocking(move || manifest.publish(&dir)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    spawn_blocking(work).await.expect("the task does not panic")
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

/// Backs up one shard's campaigns, with retries. Also returns the entries of its removed campaigns.
async fn back_up(
    client: &Client,
    dir: &Path,
    shard: u32,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(ShardEntry, Vec<Vec<u8>>), BackupError> {
    let mut attempts = 1;
    loop {
        match try_back_up(client, dir, shard, progress).await {
            Err(BackupError::Broken { .. }) if attempts < ATTEMPTS => {
                attempts += 1;
                sleep(PAUSE).await;
            }
            done => return done,
        }
    }
}

async fn try_back_up(
    client: &Client,
    dir: &Path,
    shard: u32,
    progress: &(dyn Fn(u64) + Sync),
) -> Result<(ShardEntry, Vec<Vec<u8>>), BackupError> {
    let broken = |why: String| BackupError::Broken { shard, why };
    let path = dir.join(files::shard_file(shard));
    let mut parts = client.read_shard(shard).await?;
    let (to_disk, written) = mpsc::channel(PENDING_PARTS);
    let writing = {
        let path = path.clone();
        spawn_blocking(move || write(&path, written).map_err(BackupError::io(&path)))
    };
    let mut ledgers = Vec::new();
    let summary = loop {
        let part = parts.message().await.map_err(|status| broken(status.message().to_owned()))?;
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
    if content.campaigns != summary.campaigns || content.digest.to_bytes()[..] != summary.digest {
        return Err(broken("the campaigns that arrived do not match the node's summary".into()));
    }
    blocking(move || writer.publish().map_err(BackupError::io(&path))).await?;
    Ok((ShardEntry::new(shard, content, summary.applied_index, summary.next_incarnation), ledgers))
}

fn write(path: &Path, mut parts: mpsc::Receiver<Vec<Vec<u8>>>) -> io::Result<ShardWriter> {
    let mut writer = ShardWriter::create(path.to_owned())?;
    while let Some(campaigns) = parts.blocking_recv() {
        campaigns.iter().try_for_each(|campaign| writer.write(campaign))?;
    }
    Ok(writer)
}
