//! Restores a backup into a new cluster.

use std::path::{Path, PathBuf};

use andante_base::feature::CLUSTER_PAUSE;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tempfile::TempDir;
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::{
    BackupError, Verified,
    files::{self, CLUSTER_FILE, ShardReader, blocking},
    verify::verify_each,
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
    /// What was brought back.
    pub backup: Verified,
    /// A number that distinguishes the restored cluster from the one that made the backup.
    pub incarnation: u64,
    /// The number of shards in the new cluster.
    pub shards: u32,
    /// Whether this backup had already been restored, so that nothing was changed.
    pub repeated: bool,
}

/// A verified backup, with the files whose entries a restore sends.
struct Prepared {
    backup: Verified,
    /// The first request, without `dry_run`.
    begin: BeginRestoreRequest,
    /// The digest of the campaigns.
    digest: LedgersDigest,
    campaign_files: Vec<PathBuf>,
    /// The files with all other entries, such as final ledgers and accounts. They are sent after the campaigns.
    other_files: Vec<PathBuf>,
    /// The folder with the replayed entries, which is removed with this value.
    _replayed: TempDir,
}

/// Which field of a request takes the entries of a file.
#[derive(Clone, Copy)]
enum Entries {
    Campaigns,
    Others,
}

/// Restores the backup in a directory with its archive, into a cluster that has no campaigns. With `dry_run`, it only checks
/// that a restore is possible. It needs about as much room under TMPDIR as the backup has.
///
/// The cluster may have any number of nodes and shards. It stays paused until [`Client::resume_cluster`], because the
/// backup may lack what happened later. An interrupted restore can be repeated. `progress` is called with numbers of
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
    let level = client.describe_cluster().await?.feature_level;
    if level < CLUSTER_PAUSE {
        return Err(BackupError::CannotPause(level));
    }
    let source = dir.to_owned();
    let verify_progress = progress.clone();
    let Prepared { backup, begin, digest, campaign_files, other_files, _replayed } =
        blocking(move || prepare(&source, verify_progress)).await?;
    let backup_id = begin.backup_id.clone();
    let BeginRestoreResponse { incarnation, shards, finished } =
        client.begin_restore(&BeginRestoreRequest { dry_run, ..begin }).await?;
    if !finished && !dry_run {
        let sent_digest = send(client, &backup_id, campaign_files, Entries::Campaigns, &progress).await?;
        if sent_digest != digest {
            return Err(BackupError::Damaged(vec!["a file was changed during the restore".to_owned()]));
        }
        send(client, &backup_id, other_files, Entries::Others, &progress).await?;
        let finish =
            FinishRestoreRequest { backup_id, campaigns: backup.campaigns, digest: digest.to_bytes().to_vec() };
        client.finish_restore(&finish).await?;
    }
    Ok(Restored { backup, incarnation, shards, repeated: finished })
}

/// Verifies a backup, replays its archive, and writes the entries that the restore will send into temporary files. This
/// happens first, so that the cluster is not touched before all entries are known. The call blocks.
fn prepare(dir: &Path, progress: impl Fn(u64)) -> Result<Prepared, BackupError> {
    let replayed = files::temporary_dir()?;
    let mut campaign_files = Vec::new();
    let mut other_files = Vec::new();
    let mut digest = LedgersDigest::default();
    let mut next_incarnation = 1;
    // Only one shard's book is kept in memory at a time, so its entries are written to temporary files.
    let mut backup = verify_each(dir, progress, |shard, entries| {
        let path = replayed.path().join(files::shard_file(shard));
        let written = files::write_entries(&path, entries.campaigns()).map_err(BackupError::io(&path))?;
        digest = digest + written.digest;
        campaign_files.push(path);
        let path = replayed.path().join(files::ledgers_file(shard));
        files::write_entries(&path, entries.others()).map_err(BackupError::io(&path))?;
        other_files.push(path);
        next_incarnation = entries.next_incarnation().max(next_incarnation);
        Ok(())
    })?;
    if backup.is_too_new() {
        return Err(BackupError::Newer(backup.feature_level));
    }
    let records = backup.records.take();
    let manifest = &backup.manifest;
    for shard in &manifest.shards {
        next_incarnation = next_incarnation.max(shard.next_incarnation);
    }
    let mut begin = BeginRestoreRequest {
        backup_id: id_of(&backup),
        incarnation: manifest.incarnation,
        feature_level: backup.feature_level,
        next_incarnation,
        campaigns: backup.campaigns,
        backup_ms: backup.complete_ms,
        ..BeginRestoreRequest::default()
    };
    if let Some(records) = records {
        begin.settings = records.settings;
        begin.blocked_tracks = records.blocked_tracks;
        begin.token_keys = records.token_keys;
        let path = replayed.path().join(CLUSTER_FILE);
        files::write_entries(&path, records.records).map_err(BackupError::io(&path))?;
        other_files.insert(0, path);
    } else {
        // A backup of format 1 has nothing to replay. Its own files hold the entries, and its manifest holds the settings.
        begin.settings = Some(manifest.settings.clone().into());
        begin.blocked_tracks = manifest.blocked_tracks.iter().cloned().map(Into::into).collect();
        digest = manifest.digest.parse().expect("the digest was verified");
        for shard in &manifest.shards {
            campaign_files.push(dir.join(&shard.file));
            if shard.final_ledgers.is_some() {
                other_files.push(dir.join(files::ledgers_file(shard.shard)));
            }
        }
    }
    Ok(Prepared { backup, begin, digest, campaign_files, other_files, _replayed: replayed })
}

/// The id under which a backup is restored. It depends on the number of replayed files, so that an interrupted restore is
/// never continued with a longer archive, whose entries would differ.
fn id_of(backup: &Verified) -> Vec<u8> {
    let id = u128::from_be_bytes(backup.manifest.id());
    id.wrapping_add(backup.archive_files.into()).to_be_bytes().to_vec()
}

/// Sends the entries of these files to the cluster in concurrent batches, and returns the digest of what was read.
async fn send(
    client: &Client,
    backup_id: &[u8],
    files: Vec<PathBuf>,
    kind: Entries,
    progress: &(impl Fn(u64) + Send),
) -> Result<LedgersDigest, BackupError> {
    // One thread reads the files while the batches are sent. The channel limits how far it reads ahead.
    let (sender, receiver) = mpsc::channel(CONCURRENT_BATCHES);
    let reading = spawn_blocking(move || read(&files, &sender));
    let batches = stream::unfold(receiver, |mut receiver| async move {
        let batch = receiver.recv().await?;
        Some((batch, receiver))
    });
    let sent = batches.map(Ok).try_for_each_concurrent(CONCURRENT_BATCHES, |entries: Vec<Vec<u8>>| async move {
        let mut batch = RestoreCampaignsRequest { backup_id: backup_id.to_vec(), ..Default::default() };
        match kind {
            Entries::Campaigns => batch.campaigns = entries,
            Entries::Others => batch.final_ledgers = entries,
        }
        client.restore_campaigns(&batch).await?;
        progress(batch.campaigns.len() as u64);
        Ok::<_, BackupError>(())
    });
    sent.await?;
    reading.await.expect("the task does not panic")
}

/// Reads the entries of these files into the channel `batches`, and returns their digest. The call blocks.
///
/// A closed channel is no error here. It closes only if sending to the cluster has failed, and [`send`] reports that
/// failure.
fn read(files: &[PathBuf], batches: &mpsc::Sender<Vec<Vec<u8>>>) -> Result<LedgersDigest, BackupError> {
    let mut digest = LedgersDigest::default();
    for file in files {
        for_each_batch(file, |entries| {
            digest = digest + entries.iter().map(|entry| LedgersDigest::of(entry)).sum();
            batches.blocking_send(entries).is_ok()
        })?;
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
