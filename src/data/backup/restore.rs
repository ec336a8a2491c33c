//! Restores a backup into a new cluster.

use std::path::{Path, PathBuf};

use andante_base::feature::{FEATURE_LEVEL, JOURNAL, OWNER_TERMS};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use serde::Serialize;
use tokio::{sync::mpsc, task::spawn_blocking};

use crate::{
    BackupError, Manifest,
    files::{self, ShardReader},
    verify,
};
use andante_api::v1::{BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, RestoreCampaignsRequest};
use andante_campaign::{
    backup::{self, LedgersDigest},
    book::hold_back_backups,
    proto::{CampaignBackup, State},
};
use andante_client::Client;

/// The maximum size of a batch. Only a batch with a single campaign may be larger.
const BATCH_BYTES: usize = 1 << 20;
/// The number of batches in flight. Concurrent batches share the disk syncs of the Raft logs.
const CONCURRENT_BATCHES: usize = 4;

/// What a restore does about the money that campaigns spent after the backup. The backup does not show that money.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LaterSpend {
    /// Campaigns run at once, and may spend that money again.
    #[default]
    Ignored,
    /// All free money stays reserved until each flight ends.
    HeldBack,
    /// Campaigns are paused and locked, so that an operator can correct their budgets first.
    Paused,
}

/// Campaigns as a restore sends them.
#[derive(Debug, Default)]
pub struct Prepared {
    /// The encoded campaigns.
    pub campaigns: Vec<Vec<u8>>,
    /// The money that is held back.
    pub held_back_micros: u64,
    /// The number of campaigns that were paused.
    pub paused: u64,
}

impl LaterSpend {
    /// Applies this choice to the encoded campaigns of a backup with this time and feature level.
    ///
    /// # Errors
    /// A campaign is damaged.
    pub fn apply(self, campaigns: Vec<Vec<u8>>, backup_ms: u64, feature_level: u32) -> Result<Prepared, String> {
        let decoded = || campaigns.iter().map(|campaign| backup::decode(campaign)).collect::<Result<Vec<_>, _>>();
        let encoded = |changed: Vec<CampaignBackup>| changed.iter().map(CampaignBackup::encode_to_vec).collect();
        let mut prepared = Prepared::default();
        prepared.campaigns = match self {
            Self::Ignored => campaigns,
            Self::HeldBack => {
                let (changed, micros) = hold_back_backups(decoded()?, backup_ms, feature_level >= JOURNAL)?;
                prepared.held_back_micros = micros;
                encoded(changed)
            }
            Self::Paused => {
                let mut changed = decoded()?;
                let ledgers = changed.iter_mut().filter_map(|backup| backup.campaign.as_mut());
                // The pause protects budgets. An opt-in has no budget, so it keeps running.
                let ledgers =
                    ledgers.filter(|campaign| campaign.spec.as_ref().is_some_and(|spec| spec.opt_in.is_none()));
                for campaign in ledgers.filter(|campaign| matches!(campaign.state(), State::Active | State::Paused)) {
                    prepared.paused += u64::from(campaign.state() == State::Active);
                    campaign.set_state(State::Paused);
                    campaign.pause_locked = feature_level >= OWNER_TERMS;
                }
                encoded(changed)
            }
        };
        Ok(prepared)
    }
}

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
    /// The money that is held back.
    pub held_back_micros: u64,
    /// The number of campaigns that were paused.
    pub paused: u64,
}

/// Restores a backup into a cluster that has no campaigns. With `dry_run`, it only checks that a restore is possible.
///
/// The cluster may have any number of nodes and shards. The campaigns start to deliver after the cluster has compared
/// all of them with the backup. An interrupted restore can be repeated with the same `later_spend`. `progress` is
/// called with numbers of campaigns, first while they are verified and then while they are restored.
///
/// # Errors
/// See [`BackupError`]. No restored campaign delivers until a restore has succeeded.
pub async fn restore(
    client: &Client,
    dir: &Path,
    later_spend: LaterSpend,
    dry_run: bool,
    progress: impl Fn(u64) + Clone + Send + 'static,
) -> Result<Restored, BackupError> {
    let source = dir.to_owned();
    let verify_progress = progress.clone();
    let manifest = spawn_blocking(move || verify(&source, verify_progress)).await.expect("the task does not panic")?;
    // These choices decode each campaign and encode it again, which would drop the fields of a newer level.
    if later_spend != LaterSpend::Ignored && manifest.feature_level > FEATURE_LEVEL {
        return Err(BackupError::Newer(manifest.feature_level));
    }
    // Each choice writes different campaigns, so the cluster must see it as a different backup.
    let mut backup_id = manifest.id().to_vec();
    backup_id[0] ^= later_spend as u8;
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
    let restored = Restored { manifest, incarnation, shards, repeated: finished, held_back_micros: 0, paused: 0 };
    if finished || dry_run && later_spend == LaterSpend::Ignored {
        return Ok(restored);
    }

    let (batches, to_send) = mpsc::channel(CONCURRENT_BATCHES);
    let dir = dir.to_owned();
    let manifest = restored.manifest.clone();
    let backup_ms = manifest.begun_ms;
    let feature_level = manifest.feature_level;
    let reader = Reader { dir, later_spend, backup_ms, feature_level, batches, totals: Totals::default() };
    let reading = spawn_blocking(move || reader.read(&manifest));
    let to_send = stream::unfold(to_send, |mut to_send| async move { Some((to_send.recv().await?, to_send)) });
    let sent = to_send.map(Ok).try_for_each_concurrent(CONCURRENT_BATCHES, |batch: RestoreCampaignsRequest| {
        let batch = RestoreCampaignsRequest { backup_id: backup_id.clone(), ..batch };
        let progress = &progress;
        async move {
            if !dry_run {
                client.restore_campaigns(&batch).await?;
            }
            progress(batch.campaigns.len() as u64);
            Ok::<_, BackupError>(())
        }
    });
    sent.await?;
    let Totals { read, sent, held_back_micros, paused } = reading.await.expect("the task does not panic")?;
    if read.to_string() != restored.manifest.digest {
        return Err(BackupError::Damaged(vec!["a file was changed during the restore".to_owned()]));
    }
    if !dry_run {
        let campaigns = restored.manifest.campaigns;
        let digest = sent.to_bytes().to_vec();
        client.finish_restore(&FinishRestoreRequest { backup_id, campaigns, digest }).await?;
    }
    Ok(Restored { held_back_micros, paused, ..restored })
}

#[derive(Default)]
struct Totals {
    /// The digests of the campaigns as the backup has them, and as the cluster receives them.
    read: LedgersDigest,
    sent: LedgersDigest,
    held_back_micros: u64,
    paused: u64,
}

/// Turns the files of a backup into batches. All calls block.
struct Reader {
    dir: PathBuf,
    later_spend: LaterSpend,
    backup_ms: u64,
    feature_level: u32,
    batches: mpsc::Sender<RestoreCampaignsRequest>,
    totals: Totals,
}

impl Reader {
    /// Sending fails only if the receiver is dropped, and the receiver then reports its own error.
    fn read(mut self, manifest: &Manifest) -> Result<Totals, BackupError> {
        for shard in &manifest.shards {
            for_each_batch(&self.dir.join(&shard.file), |campaigns| {
                let campaigns = self.prepare(campaigns).map_err(|why| BackupError::Damaged(vec![why]))?;
                Ok(self.batches.blocking_send(RestoreCampaignsRequest { campaigns, ..Default::default() }).is_ok())
            })?;
            if shard.final_ledgers.is_some() {
                for_each_batch(&self.dir.join(files::ledgers_file(shard.shard)), |final_ledgers| {
                    Ok(self
                        .batches
                        .blocking_send(RestoreCampaignsRequest { final_ledgers, ..Default::default() })
                        .is_ok())
                })?;
            }
        }
        Ok(self.totals)
    }

    /// Applies [`LaterSpend`] to encoded campaigns.
    fn prepare(&mut self, campaigns: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, String> {
        let digest = |campaigns: &[Vec<u8>]| campaigns.iter().map(|campaign| LedgersDigest::of(campaign)).sum();
        let totals = &mut self.totals;
        totals.read = totals.read + digest(&campaigns);
        let prepared = self.later_spend.apply(campaigns, self.backup_ms, self.feature_level)?;
        totals.held_back_micros = totals.held_back_micros.saturating_add(prepared.held_back_micros);
        totals.paused += prepared.paused;
        totals.sent = totals.sent + digest(&prepared.campaigns);
        Ok(prepared.campaigns)
    }
}

/// Reads a file in batches, until it ends or `visit` returns false.
fn for_each_batch(
    file: &Path,
    mut visit: impl FnMut(Vec<Vec<u8>>) -> Result<bool, BackupError>,
) -> Result<(), BackupError> {
    let mut reader = ShardReader::open(file).map_err(BackupError::io(file))?;
    let mut batch = Vec::new();
    let mut bytes = 0;
    while let Some(entry) = reader.next().map_err(BackupError::io(file))? {
        if bytes + entry.len() > BATCH_BYTES && !batch.is_empty() {
            bytes = 0;
            if !visit(std::mem::take(&mut batch))? {
                return Ok(());
            }
        }
        bytes += entry.len();
        batch.push(entry);
    }
    if !batch.is_empty() {
        visit(batch)?;
    }
    Ok(())
}
