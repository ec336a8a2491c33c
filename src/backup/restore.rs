//! Restores a backup into a new cluster.

use std::path::{Path, PathBuf};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::{BackupError, Manifest, files::ShardReader, verify};
use andante_api::v1::{BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, RestoreCampaignsRequest};
use andante_campaign::backup::LedgersDigest;
use andante_client::Client;

/// The maximum size of a batch. Only a batch with a single campaign may be larger.
const BATCH_BYTES: usize = 1 << 20;
/// The number of batches in flight. Concurrent batches share the disk syncs of the Raft logs.
const CONCURRENT_BATCHES: usize = 4;

/// The result of a restore or its dry run.
#[derive(Debug, Clone)]
pub struct Restored {
    /// The manifest of the restored backup.
    pub manifest: Manifest,
    /// The cluster's new incarnation.
    pub incarnation: u64,
    /// The number of shards in the new cluster.
    pub shards: u32,
    /// Whether this backup had already been restored, so that nothing was changed.
    pub repeated: bool,
}

/// Restores a backup into a cluster that has no campaigns. With `dry_run`, it only checks that a restore is possible.
///
/// The cluster may have any number of nodes and shards. The campaigns start to deliver after the cluster has compared
/// all of them with the backup. An interrupted restore can be repeated. `progress` is called with numbers of campaigns,
/// first while they are verified and then while they are restored.
///
/// # Errors
/// See [`BackupError`]. No restored campaign delivers until a restore has succeeded.
pub async fn restore(
    client: &Client,
    dir: &Path,
    dry_run: bool,
    progress: impl Fn(u64) + Clone + Send + 'static,
) -> Result<Restored, BackupError> {
    let (source, verify_progress) = (dir.to_owned(), progress.clone());
    let manifest = spawn_blocking(move || verify(&source, verify_progress)).await.expect("the task does not panic")?;
    let backup_id = manifest.id().to_vec();
    let begin = BeginRestoreRequest {
        backup_id: backup_id.clone(),
        incarnation: manifest.incarnation,
        feature_level: manifest.feature_level,
        settings: Some(manifest.settings.into()),
        next_incarnation: manifest.shards.iter().map(|shard| shard.next_incarnation).max().unwrap_or(1),
        campaigns: manifest.campaigns,
        dry_run,
    };
    let BeginRestoreResponse { incarnation, shards, finished } = client.begin_restore(&begin).await?;
    let restored = Restored { manifest, incarnation, shards, repeated: finished };
    if dry_run || finished {
        return Ok(restored);
    }

    let manifest = &restored.manifest;
    let (batches, to_send) = mpsc::channel(CONCURRENT_BATCHES);
    let files: Vec<PathBuf> = manifest.shards.iter().map(|shard| dir.join(&shard.file)).collect();
    let reading = spawn_blocking(move || files.iter().try_for_each(|file| read(file, &batches)));
    let to_send = stream::unfold(to_send, |mut to_send| async move { Some((to_send.recv().await?, to_send)) });
    let sent = to_send.map(Ok).try_for_each_concurrent(CONCURRENT_BATCHES, |campaigns: Vec<Vec<u8>>| {
        let (count, backup_id) = (campaigns.len() as u64, backup_id.clone());
        let progress = &progress;
        async move {
            client.restore_campaigns(&RestoreCampaignsRequest { backup_id, campaigns }).await?;
            progress(count);
            Ok::<_, BackupError>(())
        }
    });
    sent.await?;
    reading.await.expect("the task does not panic")?;
    let digest: LedgersDigest = manifest.digest.parse().expect("the digest was verified");
    let (campaigns, digest) = (manifest.campaigns, digest.to_bytes().to_vec());
    client.finish_restore(&FinishRestoreRequest { backup_id, campaigns, digest }).await?;
    Ok(restored)
}

/// Reads a file in batches. It stops early if the receiver is dropped, because the receiver then reports the error.
fn read(file: &Path, batches: &mpsc::Sender<Vec<Vec<u8>>>) -> Result<(), BackupError> {
    let mut reader = ShardReader::open(file).map_err(BackupError::io(file))?;
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some(campaign) = reader.next().map_err(BackupError::io(file))? {
        if bytes + campaign.len() > BATCH_BYTES && !batch.is_empty() {
            bytes = 0;
            if batches.blocking_send(std::mem::take(&mut batch)).is_err() {
                return Ok(());
            }
        }
        bytes += campaign.len();
        batch.push(campaign);
    }
    if !batch.is_empty() {
        // Sending fails only if the receiver is dropped.
        let _gone = batches.blocking_send(batch);
    }
    Ok(())
}
