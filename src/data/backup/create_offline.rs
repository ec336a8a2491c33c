//! Makes a backup from the disk of a stopped node.

use std::{collections::BTreeSet, fs, path::Path};

use andante_api::v1;
use andante_base::backup_records;
use andante_campaign::book::Book;
use serde::Serialize;

use crate::{BackupError, Manifest, ShardEntry, create, files, stopped_book::StoppedBook};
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
    let cluster = backup_records::cluster_records(survivors.directory(), 0)
        .map_err(|error| OfflineError::Failed { path: data_dir.to_owned(), why: format!("{error:#}") })?;
    let mut latest_ms = 0;
    let mut shards = Vec::new();
    let mut read = Vec::new();
    for shard in survivors.shards() {
        let mut machine = StoppedBook::default();
        let summary = survivors.restore(shard, &mut machine)?;
        if summary.best.is_some() {
            latest_ms = latest_ms.max(machine.latest_ms());
            shards.push(write(dir, shard, summary.applied.unwrap_or(0), &machine.book)?);
            progress(machine.book.len() as u64);
        }
        let more_on = summary.may_have_more();
        let applied_index = summary.applied;
        let left_out = summary.left_out();
        read.push(ReadShard { shard: shard.0, applied_index, left_out, more_on });
    }
    // This removes the temporary copy of the node's data from the backup directory.
    drop(survivors);
    Ok((Manifest::of_snapshots(dir, cluster, latest_ms, shards)?.publish(dir)?, read))
}

fn write(dir: &Path, shard: ShardId, applied_index: u64, book: &Book) -> Result<ShardEntry, BackupError> {
    if book.is_restoring() {
        let why = "a restore into this shard was started but not finished".into();
        return Err(BackupError::Broken { shard: shard.0, why });
    }
    let file = files::snapshot_file(shard.0);
    let path = dir.join(&file);
    let content = files::write_entries(&path, backup_records::snapshot_of(book)).map_err(BackupError::io(&path))?;
    let summary = v1::ShardSummary {
        applied_index,
        campaigns: book.len() as u64,
        next_incarnation: book.next_incarnation(),
        digest: Vec::new(),
    };
    Ok(ShardEntry::new(shard.0, file, content, &summary))
}
