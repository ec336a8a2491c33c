//! Restores a backup into a new cluster.

use std::path::Path;

use andante_base::feature::CLUSTER_PAUSE;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::{
    BackupError, Manifest,
    files::{self, ShardReader},
    verify,
};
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
/// The cluster may have any number of nodes and shards. It stays paused until [`Client::resume_cluster`], because the
/// backup lacks what happened later. An interrupted restore can be repeated. `progress` is called with numbers of
/// campaigns, first while they are verified and then while they are restored.
///
/// # Errors
/// See [`BackupError`].
pub async fn restore(
    client: &Client,
    dir: &Path,
    dry_run: bool,
    progress: impl Fn(u64) + Clone + Send + 'static,
) -> Result<Restored, BackupError> {
    let source = dir.to_owned();
    let verify_progress = progress.clone();
    let manifest = spawn_blocking(move || verify(&source, verify_progress)).await.expect("the task does not panic")?;
    let level = client.describe_cluster().await?.feature_level;
    if level < CLUSTER_PAUSE {
        return Err(BackupError::CannotPause(level));
    }
    let backup_id = manifest.id().to_vec();
    let begin = BeginRestoreRequest {
        backup_id: backup_id.clone(),
        incarnation: manifest.incarnation,
        feature_level: manifest.feature_level,
        settings: Some(manifest.settings.clone().into()),
        next_incarnation: manifest.shards.iter().map(|shard| shard.next_incarnation).max().unwrap_or(1),
        campaigns: manifest.campaigns,
        backup_ms: manifest.begun_ms,
        dry_run,
        blocked_tracks: manifest.blocked_tracks.iter().cloned().map(Into::into).collect(),
    };
    let BeginRestoreResponse { incarnation, shards, finished } = client.begin_restore(&begin).await?;
    let restored = Restored { manifest, incarnation, shards, repeated: finished };
    if finished || dry_run {
        return Ok(restored);
    }

    let (batches, to_send) = mpsc::channel(CONCURRENT_BATCHES);
    let dir = dir.to_owned();
    let manifest = restored.manifest.clone();
    let reading = spawn_blocking(move || read(&dir, &manifest, &batches));
    let to_send = stream::unfold(to_send, |mut to_send| async move { Some((to_send.recv().await?, to_send)) });
    let sent = to_send.map(Ok).try_for_each_concurrent(CONCURRENT_BATCHES, |batch: RestoreCampaignsRequest| {
        let batch = RestoreCampaignsRequest { backup_id: backup_id.clone(), ..batch };
        let progress = &progress;
        async move {
            client.restore_campaigns(&batch).await?;
            progress(batch.campaigns.len() as u64);
            Ok::<_, BackupError>(())
        }
    });
    sent.await?;
    let digest = reading.await.expect("the task does not panic")?;
    if digest.to_string() != restored.manifest.digest {
        return Err(BackupError::Damaged(vec!["a file was changed during the restore".to_owned()]));
    }
    let campaigns = restored.manifest.campaigns;
    client.finish_restore(&FinishRestoreRequest { backup_id, campaigns, digest: digest.to_bytes().to_vec() }).await?;
    Ok(restored)
}

/// Turns the files of a backup into batches, and returns the digest of its campaigns. The call blocks.
///
/// Sending fails only if the receiver is dropped, and the receiver then reports its own error.
fn read(
    dir: &Path,
    manifest: &Manifest,
    batches: &mpsc::Sender<RestoreCampaignsRequest>,
) -> Result<LedgersDigest, BackupError> {
    let mut digest = LedgersDigest::default();
    for shard in &manifest.shards {
        for_each_batch(&dir.join(&shard.file), |campaigns| {
            digest = digest + campaigns.iter().map(|campaign| LedgersDigest::of(campaign)).sum();
            batches.blocking_send(RestoreCampaignsRequest { campaigns, ..Default::default() }).is_ok()
        })?;
        if shard.final_ledgers.is_some() {
            for_each_batch(&dir.join(files::ledgers_file(shard.shard)), |final_ledgers| {
                batches.blocking_send(RestoreCampaignsRequest { final_ledgers, ..Default::default() }).is_ok()
            })?;
        }
    }
    Ok(digest)
}

/// Reads a file in batches, until it ends or `visit` returns false.
fn for_each_batch(file: &Path, mut visit: impl FnMut(Vec<Vec<u8>>) -> bool) -> Result<(), BackupError> {
    let mut reader = ShardReader::open(file).map_err(BackupError::io(file))?;
    let mut batch = Vec::new();
    let mut bytes = 0;
    while let Some(entry) = reader.next().map_err(BackupError::io(file))? {
        if bytes + entry.len() > BATCH_BYTES && !batch.is_empty() {
            bytes = 0;
            if !visit(std::mem::take(&mut batch)) {
                return Ok(());
            }
        }
        bytes += entry.len();
        batch.push(entry);
    }
    if !batch.is_empty() {
        visit(batch);
    }
    Ok(())
}
