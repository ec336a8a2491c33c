//! Makes a backup from the disk of a stopped node.

use std::{collections::BTreeSet, fs, path::Path};

use prost::Message as _;
use serde::Serialize;

use super::{
    BackupError, Manifest, ShardEntry, create,
    files::{self, ShardWriter},
    manifest::FORMAT,
};
use crate::recover::{Left, StoppedBook, hexadecimal};
use andante_campaign::book::ShardBackup;
use andante_cluster::{
    ShardId,
    env::Env,
    host::offline::{HowFar, OfflineError, Survivors},
};
use andante_server::node::cluster_settings_of;

/// What a stopped node had of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReadShard {
    /// The shard.
    pub shard: u32,
    /// Log index up to which its campaigns are in the backup; `None`: the node had no replica, they are missing.
    pub applied_index: Option<u64>,
    /// Later entries of the node's log: it did not know whether the others had accepted them.
    pub left_out: u64,
    /// Nodes that may have accepted more among themselves.
    pub more_on: BTreeSet<u64>,
}

/// Backs up what a stopped node knows to a directory, and creates the directory if necessary. The node's own directory
/// stays as it is; the node can't start meanwhile. Calls `seen` with the number of campaigns of each shard. Blocking.
///
/// # Errors
/// See [`BackupError`].
pub fn create_from(
    env: &Env,
    data_dir: &Path,
    dir: &Path,
    seen: impl Fn(u64),
) -> Result<(Manifest, Vec<ReadShard>), BackupError> {
    let is_new = !dir.exists();
    create::prepare(dir)?;
    let survivors = Survivors::open(env, dir, &[data_dir.to_owned()], HowFar::Committed).inspect_err(|_| {
        if is_new {
            // Fails if there is something in it.
            let _ = fs::remove_dir(dir);
        }
    })?;
    let failed = |why: String| OfflineError::Failed { path: data_dir.to_owned(), why };
    let directory = survivors.directory();
    let cluster = directory.cluster.clone().ok_or_else(|| failed("the cluster's directory is empty".into()))?;
    let mut manifest = Manifest {
        format: FORMAT,
        cluster_id: hexadecimal(cluster.id),
        incarnation: cluster.incarnation,
        feature_level: cluster.feature_level,
        begun_ms: env.clock.now_ms(),
        settings: cluster_settings_of(directory).map_err(|error| failed(format!("{error:#}")))?,
        campaigns: 0,
        digest: String::new(),
        shards: Vec::new(),
        checksum: String::new(),
    };
    let mut read = Vec::new();
    for shard in survivors.shards() {
        let mut machine = StoppedBook::default();
        let standing = survivors.restore(shard, &mut machine)?;
        if standing.best.is_some() {
            let entry = write(dir, shard, standing.applied.unwrap_or(0), machine)?;
            seen(entry.campaigns);
            manifest.shards.push(entry);
        }
        let Left { more_on, .. } = (&standing).into();
        let (applied_index, left_out) = (standing.applied, standing.left_out());
        read.push(ReadShard { shard: shard.0, applied_index, left_out, more_on });
    }
    // Removes its copies.
    drop(survivors);
    Ok((manifest.publish(dir)?, read))
}

fn write(dir: &Path, shard: ShardId, applied: u64, machine: StoppedBook) -> Result<ShardEntry, BackupError> {
    let StoppedBook { book, .. } = machine;
    if book.is_restoring() {
        let why = "a restore into it had begun and was not finished".into();
        return Err(BackupError::Broken { shard: shard.0, why });
    }
    let path = dir.join(files::shard_file(shard.0));
    let io = || BackupError::io(&path);
    let mut writer = ShardWriter::create(dir, shard.0).map_err(io())?;
    let ShardBackup { campaigns, next_incarnation, .. } = book.back_up();
    for campaign in campaigns {
        writer.write(&campaign.state().to_backup().encode_to_vec()).map_err(io())?;
    }
    let content = writer.content();
    writer.publish().map_err(io())?;
    Ok(ShardEntry::new(shard.0, content, applied, next_incarnation))
}
