//! Replays the newest backup with its archive, and restores the result in the order of `andante backup restore`.

use andante_api::v1;
use andante_backup::archive::{Replay, Segment};
use andante_campaign::backup::LedgersDigest;

use super::archive::Backup;
use crate::{
    workloads::caller::{Caller, Checked},
    world::client::Client,
};

/// The entries of one request. They are few, so that a shard gets its entries in several commands.
const BATCH_ENTRIES: usize = 16;

/// Returns the last moment that the restore has.
pub(in crate::workloads) async fn restore(caller: &Caller<'_>, backup: Backup, tears_file: bool) -> Checked<u64> {
    let Backup { begun_ms, snapshots, mut cluster, files } = backup;
    let segments = read_files(caller.client, files, tears_file)?;
    let mut complete_ms = begun_ms;
    for segment in &segments {
        complete_ms = complete_ms.max(segment.cluster.complete_ms);
        if segment.cluster.records.is_some() && segment.cluster.revision > cluster.revision {
            cluster = segment.cluster.clone();
        }
    }

    let records = cluster.records.ok_or("the backup lacks the cluster's records")?;
    let mut campaigns = Vec::new();
    let mut others = records.records;
    let mut next_incarnation = 1;
    for (shard, snapshot) in snapshots.into_iter().enumerate() {
        let index = snapshot.summary.ok_or("a snapshot has no summary")?.applied_index;
        let mut replay = Replay::new(snapshot.records, index, begun_ms)?;
        for segment in &segments {
            replay.apply(&segment.shards[shard])?;
        }
        complete_ms = complete_ms.min(replay.complete_ms());
        let entries = replay.finish()?;
        campaigns.extend(entries.campaigns());
        others.extend(entries.others());
        next_incarnation = entries.next_incarnation().max(next_incarnation);
    }

    let backup_id = u128::from(begun_ms).to_be_bytes().to_vec();
    let count = campaigns.len() as u64;
    let begin = v1::BeginRestoreRequest {
        backup_id: backup_id.clone(),
        incarnation: cluster.incarnation,
        feature_level: cluster.feature_level,
        settings: records.settings,
        next_incarnation,
        campaigns: count,
        dry_run: false,
        blocked_tracks: records.blocked_tracks,
        backup_ms: complete_ms,
        token_keys: records.token_keys,
    };
    caller.get(&begin).await?;
    let empty = v1::RestoreCampaignsRequest { backup_id: backup_id.clone(), ..Default::default() };
    for batch in campaigns.chunks(BATCH_ENTRIES) {
        send(caller, &v1::RestoreCampaignsRequest { campaigns: batch.to_vec(), ..empty.clone() }).await?;
    }
    for batch in others.chunks(BATCH_ENTRIES) {
        send(caller, &v1::RestoreCampaignsRequest { final_ledgers: batch.to_vec(), ..empty.clone() }).await?;
    }
    let digest: LedgersDigest = campaigns.iter().map(|campaign| LedgersDigest::of(campaign)).sum();
    caller.get(&v1::FinishRestoreRequest { backup_id, campaigns: count, digest: digest.to_bytes().to_vec() }).await?;
    Ok(complete_ms)
}

/// Sends a batch. Some are sent twice, as after a lost answer.
async fn send(caller: &Caller<'_>, batch: &v1::RestoreCampaignsRequest) -> Checked {
    if caller.client.dice.chance(caller.client.plan.load.duplicated) {
        caller.get(batch).await?;
    }
    caller.get(batch).await.map(drop)
}

/// Decodes the archive's files. With `tears_file`, the last one is first cut off, and must then be recognised as torn.
fn read_files(client: &Client, mut files: Vec<Vec<u8>>, tears_file: bool) -> Checked<Vec<Segment>> {
    if tears_file && let Some(mut last) = files.pop() {
        last.truncate(client.dice.below(last.len()));
        if Segment::decode(&last).is_ok() {
            return Err(format!("a file that was cut off after {} bytes is read as a whole one", last.len()));
        }
        client.monitor.markers.hit("torn-file-ignored");
    }
    files.iter().map(|file| Segment::decode(file)).collect()
}
