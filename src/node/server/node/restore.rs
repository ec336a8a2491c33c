//! Restoring a backup into this cluster.
//!
//! 1. **Begin**: the cluster must have no campaigns and no owners. It is paused, and each shard then accepts nothing but
//!    the restore. Only then the nodes accept the old cluster's tokens, so that an early report is told to try again. Last,
//!    the incarnation is raised above the backup's, which makes `andante ingest` read its files again.
//! 2. **Campaigns** are written in any order, and before their tails. Repeating a write is safe.
//! 3. **Finish**: the node reads everything back from the shards and compares it with the backup. Only then the shards
//!    open. The cluster stays paused until the operator resumes it.
//!
//! An interrupted restore can be started again at any point.

use std::collections::BTreeMap;

use andante_api::v1;
use andante_base::{
    backup_records,
    blocked::BlockError,
    directory_setting, feature, listener_keys,
    owners::{self, RecordError},
    records::{BackupKeys, BackupRecords, Pause},
    settings::ClusterSettings,
    surface_list,
};
use andante_campaign::{
    backup::LedgersDigest,
    proto::{
        Campaign, CampaignBackup, LostTime, RestoreBegin, RestoreCampaigns, RestoreFinish, TailBackup, Track,
        journal_entry::Entry, restore::Step,
    },
    token::{campaign_key, track_key},
};
use andante_cluster::{ShardId, host::SettingError};
use andante_macros::boxed;
use andante_management::{ReadError, SCANS_AT_ONCE, WriteError};
use andante_router::peer::v1::ShardSummary;
use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use prost::Message as _;
use tokio::time::Instant;

use super::{
    Node, SettingsChangeError,
    keys::{self, RotateError},
};

/// A backup, as a restore needs to know it before the first campaign.
#[derive(Debug, Clone)]
pub struct BackedUp {
    /// 16 bytes.
    pub backup_id: Vec<u8>,
    /// Incarnation of the backup's cluster.
    pub incarnation: u64,
    /// Feature level of that cluster.
    pub feature_level: u32,
    /// Settings of that cluster.
    pub settings: ClusterSettings,
    /// Above the incarnations of all its campaigns.
    pub next_incarnation: u32,
    /// Number of campaigns.
    pub campaigns: u64,
    /// The last moment that the backup has, or 0 if that is not known.
    pub backup_ms: u64,
    /// The tracks that were blocked in that cluster.
    pub blocked_tracks: Vec<v1::BlockedTrack>,
    /// The keys of that cluster's tokens. A backup from before feature level 9 has none.
    pub token_keys: Option<BackupKeys>,
}

/// Why a step of a restore failed. Each step may be repeated.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup does not fit this cluster, or differs from what was read back. None of its campaigns delivers.
    #[error("{0}")]
    NotRestorable(String),
    /// A shard or node does not answer.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A shard did not apply the step.
    #[error(transparent)]
    Write(WriteError),
    /// The backup's settings can't be applied.
    #[error(transparent)]
    Settings(#[from] SettingsChangeError),
    /// The directory did not accept the incarnation.
    #[error(transparent)]
    Directory(#[from] SettingError),
}

impl From<WriteError> for RestoreError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused { detail, .. } => Self::NotRestorable(detail),
            other => Self::Write(other),
        }
    }
}

impl From<RecordError> for RestoreError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Setting(error) => Self::Directory(error),
            other => Self::NotRestorable(other.to_string()),
        }
    }
}

impl From<RotateError> for RestoreError {
    fn from(error: RotateError) -> Self {
        match error {
            RotateError::Setting(error) => Self::Directory(error),
            other => Self::NotRestorable(other.to_string()),
        }
    }
}

fn undecodable(_: prost::DecodeError) -> RestoreError {
    RestoreError::NotRestorable("a final ledger or another record can't be decoded".into())
}

/// Progress of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// It can begin or continue.
    Open,
    /// It is finished.
    Finished,
}

/// Progress of the restore of this backup, judged by the contents of all shards.
fn progress(shards: &[ShardSummary], backup_id: &[u8]) -> Result<Progress, String> {
    for (shard, summary) in shards.iter().enumerate() {
        match &summary.restoration {
            Some(there) if there.backup_id != backup_id => {
                return Err(format!("another backup was restored into shard {shard}: use a new cluster"));
            }
            None if summary.campaigns > 0 => {
                return Err(format!(
                    "shard {shard} has {} campaigns. Restore the backup into an empty cluster",
                    summary.campaigns
                ));
            }
            _ => {}
        }
    }
    let finished = |summary: &ShardSummary| summary.restoration.as_ref().is_some_and(|there| there.finished);
    Ok(if shards.iter().all(finished) { Progress::Finished } else { Progress::Open })
}

/// Campaigns and digest of all shards as they were restored. Finished shards may have changed since.
fn restored(shards: &[ShardSummary]) -> (u64, LedgersDigest) {
    let each = shards.iter().map(|summary| match &summary.restoration {
        Some(there) if there.finished => (there.campaigns, &there.digest),
        _ => (summary.campaigns, &summary.digest),
    });
    each.fold(Default::default(), |(campaigns, digest), (more, next)| {
        (campaigns + more, digest + LedgersDigest::from_bytes(next).unwrap_or_default())
    })
}

impl Node {
    /// Prepares the cluster for a backup's campaigns, or with `dry_run` only checks whether it could. `true`: this
    /// backup is already restored.
    ///
    /// # Errors
    /// See [`RestoreError`].
    #[boxed]
    pub async fn begin_restore(
        &self,
        backup: &BackedUp,
        dry_run: bool,
        deadline: Instant,
    ) -> Result<bool, RestoreError> {
        let refuse = |why: String| Err(RestoreError::NotRestorable(why));
        let level = self.host.directory().borrow().cluster.as_ref().map_or(0, |cluster| cluster.feature_level);
        let keeps_tokens = backup.token_keys.is_some();
        let needed = backup.feature_level.max(if keeps_tokens { feature::ARCHIVE } else { 0 });
        if level < needed {
            return refuse(format!(
                "the backup needs a cluster of feature level {needed}, but this one has level {level}. {}",
                if needed <= self.host.supported_level() { feature::FINISH_UPGRADE } else { "Upgrade the nodes" }
            ));
        }
        let Some(incarnation) =
            u32::try_from(backup.incarnation).ok().and_then(|incarnation| incarnation.checked_add(1))
        else {
            return refuse("the backup's cluster has the highest possible incarnation".into());
        };
        let max = self.settings.max_campaigns;
        if backup.campaigns > max {
            let campaigns = backup.campaigns;
            return refuse(format!(
                "the backup has {campaigns} campaigns, but settings.max_campaigns allows only {max}"
            ));
        }
        let shards = self.summaries(deadline).await?;
        let progress = progress(&shards, &backup.backup_id).map_err(RestoreError::NotRestorable)?;
        let has_had_campaigns = |summary: &ShardSummary| summary.restoration.is_none() && summary.next_incarnation > 1;
        if keeps_tokens && shards.iter().any(has_had_campaigns) {
            return refuse("the cluster has had campaigns of its own. Restore the backup into a new cluster".into());
        }
        // The account of such an owner would stay, and the backup's account of that name would be lost.
        if shards.iter().all(|summary| summary.restoration.is_none())
            && let Some(owner) = self.management.any_owner(deadline).await?
        {
            return refuse(format!(
                "the cluster already has the owner {owner:?}. Restore the backup into an empty cluster"
            ));
        }
        if dry_run || progress == Progress::Finished {
            return Ok(progress == Progress::Finished);
        }
        // The pause comes first, so a node that confirms the incarnation has it too.
        let since_ms = self.agreed_ms();
        self.router.blocked.change_pause(|_| Pause::of_all(since_ms), deadline).await?;
        // Once all shards have begun, the backup's records may have brought later settings and the default terms.
        if shards.iter().any(|summary| summary.restoration.is_none()) {
            self.restore_settings(&backup.settings, deadline).await?;
            owners::clear_defaults(&self.host, deadline).await?;
        }
        self.restore_blocks(&backup.blocked_tracks, deadline).await?;
        let lost = LostTime { from_ms: backup.backup_ms, until_ms: self.agreed_ms(), late_window_ms: 0 };
        let lost = Some(lost).filter(|lost| lost.from_ms > 0);
        let begin = Step::Begin(RestoreBegin { next_incarnation: backup.next_incarnation, lost, keeps_tokens });
        let shards = (0..self.info.shards).map(ShardId);
        try_join_all(
            shards.map(|shard| self.management.backups.restore(shard, &backup.backup_id, begin.clone(), deadline)),
        )
        .await?;
        if let Some(token_keys) = &backup.token_keys {
            keys::restore(&self.host, token_keys, self.agreed_ms(), deadline).await?;
        }
        self.host.raise_incarnation(incarnation.into(), deadline).await?;
        self.management.backups.until_incarnation(incarnation, &|| self.incarnation(), deadline).await?;
        tracing::info!(incarnation, campaigns = backup.campaigns, "restore begun");
        Ok(false)
    }

    /// Writes campaigns and final ledgers of a backup, each encoded.
    ///
    /// # Errors
    /// See [`RestoreError`].
    #[boxed]
    pub async fn restore_campaigns(
        &self,
        backup_id: &[u8],
        campaigns: &[Vec<u8>],
        final_ledgers: &[Vec<u8>],
        deadline: Instant,
    ) -> Result<(), RestoreError> {
        if let Some(shortage) = self.host.shortage() {
            return Err(WriteError::Full { reason: shortage.to_string() }.into());
        }
        let mut shards: BTreeMap<ShardId, RestoreCampaigns> = BTreeMap::new();
        for bytes in campaigns {
            let campaign = CampaignBackup::decode(&bytes[..]).ok();
            let name = campaign.as_ref().and_then(|c| c.campaign.as_ref()?.spec.as_ref()).map(|spec| &spec.name);
            let shard = name.map(|name| self.host.shard_of(campaign_key(name)));
            match shard.zip(campaign) {
                Some((shard, campaign)) => shards.entry(shard).or_default().campaigns.push(campaign),
                None => return Err(RestoreError::NotRestorable("a campaign can't be decoded".into())),
            }
        }
        let mut records = BackupRecords::default();
        let mut ledgers: Vec<&Vec<u8>> = Vec::new();
        for entry in final_ledgers {
            match backup_records::unpack(entry).map_err(undecodable)? {
                Some(BackupRecords { settings, blocks, owners, journal, listener_keys, tracks, surfaces, tails }) => {
                    records.settings = settings.or(records.settings);
                    records.blocks.extend(blocks);
                    records.owners.extend(owners);
                    records.journal.extend(journal);
                    records.listener_keys.extend(listener_keys);
                    records.tracks.extend(tracks);
                    records.surfaces = surfaces.or(records.surfaces);
                    records.tails.extend(tails);
                }
                None => ledgers.push(entry),
            }
        }
        for bytes in ledgers.into_iter().chain(&records.journal) {
            let ledger = Campaign::decode(&bytes[..]).map_err(undecodable)?;
            shards.entry(self.host.shard_of(ledger.key)).or_default().final_ledgers.push(ledger);
        }
        for bytes in &records.tracks {
            let track = Track::decode(&bytes[..]).map_err(undecodable)?;
            shards.entry(self.host.shard_of(track_key(&track.id))).or_default().tracks.push(track);
        }
        for bytes in &records.tails {
            let tail = TailBackup::decode(&bytes[..]).map_err(undecodable)?;
            shards.entry(self.host.shard_of(tail.campaign)).or_default().tails.push(tail);
        }
        let has_entry = |is_it: fn(&Entry) -> bool| {
            let ledgers = shards.values().flat_map(|batch| &batch.final_ledgers);
            ledgers.filter_map(|ledger| ledger.journal.as_ref()?.entry.as_ref()).any(is_it)
        };
        if !records.tracks.is_empty() || has_entry(|entry| matches!(entry, Entry::FormerTrack(_))) {
            self.management.register.announce_register(deadline).await?;
        }
        if has_entry(|entry| matches!(entry, Entry::Account(_))) {
            owners::announce_accounts(&self.host, deadline).await?;
        }
        self.restore_records(backup_id, &records, deadline).await?;
        for batch in shards.values_mut() {
            batch.feeds_accounts = true;
            batch.splits_owners = true;
            // Rows with an older time would belong to days that an exporter has already marked as complete.
            batch.now_ms = self.now_ms();
        }
        let restore =
            |(shard, batch)| self.management.backups.restore(shard, backup_id, Step::Campaigns(batch), deadline);
        try_join_all(shards.into_iter().map(restore)).await?;
        Ok(())
    }

    /// Writes the records that belong in the directory. Once the restore is finished, they would undo later changes.
    async fn restore_records(
        &self,
        backup_id: &[u8],
        records: &BackupRecords,
        deadline: Instant,
    ) -> Result<(), RestoreError> {
        let BackupRecords { settings, blocks, owners, journal: _, listener_keys, tracks: _, surfaces, tails: _ } =
            records;
        if settings.is_none()
            && surfaces.is_none()
            && blocks.is_empty()
            && owners.is_empty()
            && listener_keys.is_empty()
        {
            return Ok(());
        }
        match self.management.backups.summary(ShardId(0), deadline).await?.restoration {
            Some(there) if there.backup_id == backup_id && there.finished => return Ok(()),
            Some(there) if there.backup_id == backup_id => {}
            _ => return Err(RestoreError::NotRestorable("the restore of this backup has not been started".into())),
        }
        if let Some(settings) = settings {
            let settings = v1::ClusterSettings::decode(&settings[..]).map_err(undecodable)?;
            self.restore_settings(&settings.into(), deadline).await?;
        }
        if let Some(surfaces) = surfaces {
            // This cluster has issued no token yet, so its own numbers mean nothing.
            let replace = |_: &_| Ok::<_, SettingError>((surfaces.clone(), ()));
            directory_setting::change(&self.host, surface_list::SETTING, deadline, replace).await?;
        }
        listener_keys::restore(&self.host, listener_keys, deadline).await?;
        let blocks: Result<Vec<_>, _> = blocks.iter().map(|block| v1::BlockedTrack::decode(&block[..])).collect();
        self.restore_blocks(&blocks.map_err(undecodable)?, deadline).await?;
        Ok(owners::restore(&self.host, owners, deadline).await?)
    }

    async fn restore_settings(&self, backup: &ClusterSettings, deadline: Instant) -> Result<(), RestoreError> {
        let apply = |settings: &mut ClusterSettings| *settings = settings.clone().restored(backup);
        Ok(self.change_cluster_settings(apply, None, deadline).await.map(drop)?)
    }

    async fn restore_blocks(&self, blocks: &[v1::BlockedTrack], deadline: Instant) -> Result<(), RestoreError> {
        self.router.blocked.block(blocks, deadline).await.map_err(|error| match error {
            BlockError::Setting(error) => RestoreError::Directory(error),
            other => RestoreError::NotRestorable(other.to_string()),
        })
    }

    /// Reads everything back. If it equals the backup, the shards accept changes from now on.
    ///
    /// # Errors
    /// See [`RestoreError`].
    #[boxed]
    pub async fn finish_restore(
        &self,
        backup_id: &[u8],
        campaigns: u64,
        digest: LedgersDigest,
        deadline: Instant,
    ) -> Result<(), RestoreError> {
        let shards = self.summaries(deadline).await?;
        progress(&shards, backup_id).map_err(RestoreError::NotRestorable)?;
        let there = restored(&shards);
        if there != (campaigns, digest) {
            return Err(RestoreError::NotRestorable(format!(
                "the restored data has {} campaigns with the digest {}, but the backup has {campaigns} with the digest {digest}",
                there.0, there.1
            )));
        }
        try_join_all((0..).map(ShardId).zip(shards).map(|(shard, ShardSummary { campaigns, digest, .. })| {
            let step = Step::Finish(RestoreFinish { campaigns, digest, now_ms: self.agreed_ms() });
            self.management.backups.restore(shard, backup_id, step, deadline)
        }))
        .await?;
        tracing::info!(campaigns, %digest, "backup restored");
        Ok(())
    }

    /// Summaries of all shards, in the order of their ids.
    async fn summaries(&self, deadline: Instant) -> Result<Vec<ShardSummary>, ReadError> {
        let shards = stream::iter((0..self.info.shards).map(ShardId));
        shards.map(|shard| self.management.backups.summary(shard, deadline)).buffered(SCANS_AT_ONCE).try_collect().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use andante_campaign::proto::Restoration;

    fn shard(campaigns: u64, restoration: Option<(u8, bool)>) -> ShardSummary {
        let digest = LedgersDigest::of(&[campaigns as u8]).to_bytes().to_vec();
        let restoration = restoration.map(|(id, finished)| Restoration {
            backup_id: vec![id; 16],
            finished,
            campaigns: 7,
            digest: LedgersDigest::of(&[7]).to_bytes().to_vec(),
            keeps_tokens: true,
        });
        ShardSummary { campaigns, digest, restoration, ..Default::default() }
    }

    #[test]
    fn a_restore_begins_without_campaigns_and_goes_on_with_its_own() {
        let id = [1; 16];
        let fresh = shard(0, None);
        let begun = shard(3, Some((1, false)));
        let finished = shard(9, Some((1, true)));
        for (shards, expected) in [
            (vec![fresh.clone(), fresh.clone()], Ok(Progress::Open)),
            (vec![fresh.clone(), begun.clone()], Ok(Progress::Open)),
            (vec![finished.clone(), begun.clone()], Ok(Progress::Open)),
            (vec![finished.clone(), finished.clone()], Ok(Progress::Finished)),
            (vec![fresh.clone(), shard(3, None)], Err(())),
            (vec![shard(3, Some((2, false))), begun.clone()], Err(())),
            (vec![shard(0, Some((2, true)))], Err(())),
        ] {
            assert_eq!(progress(&shards, &id).map_err(drop), expected, "{shards:?}");
        }
    }

    #[test]
    fn shards_that_deliver_again_count_as_they_were_restored() {
        let digest = LedgersDigest::of(&[3]) + LedgersDigest::of(&[7]);
        assert_eq!(restored(&[shard(3, Some((1, false))), shard(9, Some((1, true)))]), (10, digest));
    }
}
