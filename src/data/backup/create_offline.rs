//! Makes a backup from the disk of a stopped node.

use std::{collections::BTreeSet, fs, path::Path};

use andante_base::{backup_records, blocked::blocked_tracks_of, settings::stored::cluster_settings_of};
use prost::Message as _;
use serde::Serialize;

use crate::{
    BackupError, BackupSettings, Manifest, ShardEntry, create,
    files::{self, ShardWriter},
    manifest::{FORMAT, cluster_id_text},
    stopped_book::StoppedBook,
};
use andante_cluster::{
    ShardId,
    env::Env,
    host::offline::{OfflineError, ReplayLimit, Survivors},
};

/// Describes how much of a shard could be read from a stopped node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReadShard {
    /// The number of the shard.
    pub shard: u32,
    /// The log index at which the campaigns were read. `None` means that the node had no replica, so the shard's
    /// campaigns are missing from the backup.
    pub applied_index: Option<u64>,
    /// The number of later log entries that were left out because the node did not know whether they were committed.
    pub left_out: u64,
    /// The other nodes that may have committed further entries without this node.
    pub more_on: BTreeSet<u64>,
}

/// Backs up the data of a stopped node to a directory, which is created if necessary. The node's data directory is not
/// changed, and the node cannot start during the call. Calls `progress` with the number of campaigns of each shard. The
/// call blocks.
///
/// # Errors
/// See [`BackupError`].
pub fn create_offline(
    env: &Env,
    data_dir: &Path,
    dir: &Path,
    progress: impl Fn(u64),
) -> Result<(Manifest, Vec<ReadShard>), BackupError> {
    let is_new = !dir.exists();
    create::prepare(dir)?;
    let survivors =
        Survivors::open(env, dir, &[data_dir.to_owned()], ReplayLimit::Committed, None).inspect_err(|_| {
            if is_new {
                // This fails if the directory is not empty, which is intended.
                let _ = fs::remove_dir(dir);
            }
        })?;
    let failed = |why: String| OfflineError::Failed { path: data_dir.to_owned(), why };
    let directory = survivors.directory();
    let cluster = directory
        .cluster
        .clone()
        .ok_or_else(|| failed("the node has not received the cluster's metadata yet".into()))?;
    let settings = cluster_settings_of(directory).map_err(|error| failed(format!("{error:#}")))?;
    let mut records = backup_records::entries_of(directory, settings.clone());
    let blocked = blocked_tracks_of(directory).into_iter().filter(|block| block.owner.is_empty());
    let mut manifest = Manifest {
        format: FORMAT,
        cluster_id: cluster_id_text(cluster.id),
        incarnation: cluster.incarnation,
        feature_level: cluster.feature_level,
        begun_ms: 0,
        settings: BackupSettings::new(settings.into(), cluster.feature_level),
        blocked_tracks: blocked.map(Into::into).collect(),
        campaigns: 0,
        digest: String::new(),
        shards: Vec::new(),
        checksum: String::new(),
    };
    let mut read = Vec::new();
    for shard in survivors.shards() {
        let mut machine = StoppedBook::default();
        let summary = survivors.restore(shard, &mut machine)?;
        if summary.best.is_some() {
            manifest.begun_ms = manifest.begun_ms.max(machine.latest_ms());
            let applied = summary.applied.unwrap_or(0);
            let records = std::mem::take(&mut records);
            let entry = write(dir, shard, applied, machine, records, cluster.feature_level)?;
            progress(entry.campaigns);
            manifest.shards.push(entry);
        }
        let more_on = summary.may_have_more();
        let applied_index = summary.applied;
        let left_out = summary.left_out();
        read.push(ReadShard { shard: shard.0, applied_index, left_out, more_on });
    }
    // A node without any shard still has the directory's records.
    if !records.is_empty() {
        manifest.shards.push(write(dir, ShardId(0), 0, StoppedBook::default(), records, cluster.feature_level)?);
    }
    // This removes the temporary copy of the node's data from the backup directory.
    drop(survivors);
    Ok((manifest.publish(dir)?, read))
}

fn write(
    dir: &Path,
    shard: ShardId,
    applied: u64,
    machine: StoppedBook,
    mut entries: Vec<Vec<u8>>,
    level: u32,
) -> Result<ShardEntry, BackupError> {
    let StoppedBook { book, .. } = machine;
    if book.is_restoring() {
        let why = "a restore into this shard was started but not finished".into();
        return Err(BackupError::Broken { shard: shard.0, why });
    }
    let path = dir.join(files::shard_file(shard.0));
    let io = || BackupError::io(&path);
    let mut writer = ShardWriter::create(path.clone()).map_err(io())?;
    let backup = book.back_up();
    for campaign in backup.campaigns() {
        writer.write(&campaign.encode_to_vec()).map_err(io())?;
    }
    let content = writer.content();
    writer.publish().map_err(io())?;
    entries.extend(backup_records::entries_of_shard(&backup).filter(|_| level >= backup_records::MANIFEST_LEVEL));
    ShardEntry::new(shard.0, content, applied, backup.next_incarnation).with_final_ledgers(dir, &entries)
}
