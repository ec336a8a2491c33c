//! `BackupService`.

use std::sync::Arc;

use andante_api::v1;
use andante_base::{backup_records, feature, records::BackupKeys, rpc::Method};
use andante_campaign::backup::LedgersDigest;
use andante_cluster::{ShardId, directory::Directory};
use andante_macros::grpc_service;
use andante_management::{ShardContent, WriteError, error::ApiError, requests::resume::resume};
use andante_router::peer;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use prost::Message as _;
use tokio::time::{Duration, Instant};
use tonic::{Request, Response, Status};

use super::{access::caller, auth::Credential, call::Api, server::hexadecimal};
use crate::node::{BackedUp, BackupReport, RestoreError};

pub(crate) struct BackupHandler(pub(crate) Arc<Api>);

#[grpc_service]
impl v1::backup_service_server::BackupService for BackupHandler {
    type ReadShardStream = BoxStream<'static, Result<v1::ReadShardResponse, Status>>;
    type ReadSnapshotStream = BoxStream<'static, Result<v1::ReadSnapshotResponse, Status>>;

    async fn describe_cluster(
        &self,
        request: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        let api = &*self.0;
        api.answer(Method::DescribeCluster, request.metadata(), "", |deadline| async move {
            let cluster = directory(api, deadline).await.cluster.clone().ok_or(ApiError::Internal)?;
            Ok(v1::DescribeClusterResponse {
                cluster_id: hexadecimal(&cluster.id),
                incarnation: cluster.incarnation,
                feature_level: cluster.feature_level,
                shards: cluster.shards,
                settings: Some(api.node.cluster_settings().into()),
                now_ms: api.node.agreed_ms(),
            })
        })
        .await
    }

    async fn read_shard(
        &self,
        request: Request<v1::ReadShardRequest>,
    ) -> Result<Response<Self::ReadShardStream>, Status> {
        let api = &*self.0;
        let shard = request.get_ref().shard;
        let credential = Credential::of(&api.node, request.metadata(), request.extensions());
        api.answer(Method::ReadShard, request.metadata(), "", |deadline| async move {
            check_shard(api, shard)?;
            let entries = match shard {
                0 => backup_records::entries_of(&*directory(api, deadline).await, api.node.cluster_settings()),
                _ => Vec::new(),
            };
            let records = stream::iter(entries)
                .map(|entry| Ok(v1::ReadShardResponse { final_ledgers: vec![entry], ..Default::default() }));
            let parts =
                api.node.management().backups.back_up(ShardId(shard), ShardContent::Campaigns, deadline).await?;
            Ok(credential.guard(records.chain(parts.map(|part| part.map(shown)))))
        })
        .await
    }

    async fn read_snapshot(
        &self,
        request: Request<v1::ReadSnapshotRequest>,
    ) -> Result<Response<Self::ReadSnapshotStream>, Status> {
        let api = &*self.0;
        let shard = request.get_ref().shard;
        let credential = Credential::of(&api.node, request.metadata(), request.extensions());
        api.answer(Method::ReadSnapshot, request.metadata(), "", |deadline| async move {
            check_archive_level(api)?;
            check_shard(api, shard)?;
            let parts = api.node.management().backups.back_up(ShardId(shard), ShardContent::Snapshot, deadline).await?;
            Ok(credential.guard(parts.map(|part| {
                let v1::ReadShardResponse { campaigns: records, summary, .. } = shown(part?);
                Ok(v1::ReadSnapshotResponse { records, summary })
            })))
        })
        .await
    }

    async fn read_log(&self, request: Request<v1::ReadLogRequest>) -> Result<Response<v1::ReadLogResponse>, Status> {
        let api = &*self.0;
        let asked = *request.get_ref();
        api.answer(Method::ReadLog, request.metadata(), "", |deadline| async move {
            check_archive_level(api)?;
            check_shard(api, asked.shard)?;
            Ok(api.node.management().backups.read_log(asked, deadline).await?)
        })
        .await
    }

    async fn read_cluster_records(
        &self,
        request: Request<v1::ReadClusterRecordsRequest>,
    ) -> Result<Response<v1::ReadClusterRecordsResponse>, Status> {
        let api = &*self.0;
        let known_revision = request.get_ref().known_revision;
        api.answer(Method::ReadClusterRecords, request.metadata(), "", |deadline| async move {
            check_archive_level(api)?;
            let asked_ms = api.node.agreed_ms();
            let is_current = catch_up(api, deadline).await;
            let directory = api.node.host().directory().borrow().clone();
            let response = backup_records::cluster_records(&directory, known_revision).map_err(|error| {
                tracing::error!(error = format!("{error:#}"), "the directory's records cannot be backed up");
                ApiError::Internal
            })?;
            Ok(v1::ReadClusterRecordsResponse { complete_ms: if is_current { asked_ms } else { 0 }, ..response })
        })
        .await
    }

    async fn begin_restore(
        &self,
        request: Request<v1::BeginRestoreRequest>,
    ) -> Result<Response<v1::BeginRestoreResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::BeginRestore, &metadata, "", |deadline| async move {
            let dry_run = request.dry_run;
            let backup = backed_up(request)?;
            let finished = api.node.begin_restore(&backup, dry_run, deadline).await?;
            tracing::info!(dry_run, finished, by = caller(&extensions), "restore of a backup requested");
            let incarnation = api.node.incarnation().into();
            let shards = api.node.info().shards;
            Ok(v1::BeginRestoreResponse { incarnation, shards, finished })
        })
        .await
    }

    async fn restore_campaigns(
        &self,
        request: Request<v1::RestoreCampaignsRequest>,
    ) -> Result<Response<v1::RestoreCampaignsResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::RestoreCampaigns, &metadata, "", |deadline| async move {
            let v1::RestoreCampaignsRequest { backup_id, campaigns, final_ledgers } = request;
            check_id(&backup_id)?;
            let bytes: usize = campaigns.iter().chain(&final_ledgers).map(Vec::len).sum();
            if campaigns.len() + final_ledgers.len() > 1 && bytes > BATCH_BYTES_MAX {
                return Err(ApiError::invalid(
                    "campaigns",
                    format!("must have at most {BATCH_BYTES_MAX} bytes, but has {bytes}"),
                ));
            }
            api.node.restore_campaigns(&backup_id, &campaigns, &final_ledgers, deadline).await?;
            Ok(v1::RestoreCampaignsResponse {})
        })
        .await
    }

    async fn finish_restore(
        &self,
        request: Request<v1::FinishRestoreRequest>,
    ) -> Result<Response<v1::FinishRestoreResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::FinishRestore, &metadata, "", |deadline| async move {
            let v1::FinishRestoreRequest { backup_id, campaigns, digest } = request;
            check_id(&backup_id)?;
            let digest = LedgersDigest::from_bytes(&digest);
            let digest = digest.ok_or_else(|| ApiError::invalid("digest", "must have 16 bytes"))?;
            api.node.finish_restore(&backup_id, campaigns, digest, deadline).await?;
            Ok(v1::FinishRestoreResponse {})
        })
        .await
    }

    async fn resume_cluster(
        &self,
        request: Request<v1::ResumeClusterRequest>,
    ) -> Result<Response<v1::ResumeClusterResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, _) = request.into_parts();
        api.answer(Method::ResumeCluster, &metadata, "", |deadline| async move {
            let response = resume(api.node.management(), deadline).await?;
            let v1::ResumeClusterResponse { was_paused, uncovered_owners } = &response;
            tracing::info!(was_paused, uncovered = uncovered_owners.len(), by = caller(&extensions), "cluster resumed");
            Ok(response)
        })
        .await
    }

    async fn report_backups(
        &self,
        request: Request<v1::ReportBackupsRequest>,
    ) -> Result<Response<v1::ReportBackupsResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::ReportBackups, &metadata, "", |deadline| async move {
            let v1::ReportBackupsRequest { target, keeper, every_ms, latest_ms, leaving, archived_ms } = request;
            for (field, text) in [("target", &target), ("keeper", &keeper)] {
                if text.len() > PLACE_BYTES_MAX {
                    return Err(ApiError::invalid(field, format!("must have at most {PLACE_BYTES_MAX} bytes")));
                }
            }
            let report = BackupReport { target, keeper, every_ms, latest_ms, leaving, archived_ms };
            let (other, targets) = api.node.report_backups(&report, deadline).await?;
            Ok(v1::ReportBackupsResponse { other_keeper: other.unwrap_or_default(), targets })
        })
        .await
    }
}

/// Longest wait for the directory's latest state: some elections.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest name of a target or a keeper: the directory keeps some of them in one setting.
const PLACE_BYTES_MAX: usize = 1_000;
/// Most bytes of campaigns in one request: they fit into one log entry, even if all belong to one shard.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The directory, as current as possible. Without a leader it does not change, so this node's copy will do. A backup is
/// most wanted at such a time.
async fn directory(api: &Api, deadline: Instant) -> Arc<Directory> {
    catch_up(api, deadline).await;
    api.node.host().directory().borrow().clone()
}

/// Returns whether this node's copy of the directory is up to date.
async fn catch_up(api: &Api, deadline: Instant) -> bool {
    let now = Instant::now();
    api.node.host().read_directory(now + DIRECTORY_TIMEOUT.min(deadline.duration_since(now) / 2)).await.is_ok()
}

fn check_shard(api: &Api, shard: u32) -> Result<(), ApiError> {
    let shards = api.node.info().shards;
    if shard >= shards {
        return Err(ApiError::invalid("shard", format!("must be less than {shards}, the number of shards")));
    }
    Ok(())
}

/// An older node would send campaigns instead of a snapshot.
fn check_archive_level(api: &Api) -> Result<(), ApiError> {
    let level = feature::level(&api.node.host().directory().borrow());
    if level < feature::ARCHIVE {
        return Err(ApiError::NotRestorable(format!(
            "the archive needs feature level {}, but the cluster has level {level}. {}",
            feature::ARCHIVE,
            feature::FINISH_UPGRADE
        )));
    }
    Ok(())
}

fn check_id(backup_id: &[u8]) -> Result<(), ApiError> {
    if backup_id.len() == 16 { Ok(()) } else { Err(ApiError::invalid("backup_id", "must have 16 bytes")) }
}

fn backed_up(request: v1::BeginRestoreRequest) -> Result<BackedUp, ApiError> {
    check_id(&request.backup_id)?;
    let mut token_keys = None;
    if !request.token_keys.is_empty() {
        let decoded = BackupKeys::decode(&request.token_keys[..]);
        token_keys = Some(decoded.map_err(|_| ApiError::invalid("token_keys", "must be those of ClusterRecords"))?);
    }
    let settings = request.settings.ok_or_else(|| ApiError::invalid("settings", "is missing"))?;
    let v1::BeginRestoreRequest { backup_id, incarnation, feature_level, next_incarnation, campaigns, .. } = request;
    let settings = settings.into();
    let blocked_tracks = request.blocked_tracks;
    let backup_ms = request.backup_ms;
    Ok(BackedUp {
        backup_id,
        incarnation,
        feature_level,
        settings,
        next_incarnation,
        campaigns,
        backup_ms,
        blocked_tracks,
        token_keys,
    })
}

fn shown(part: peer::v1::BackUpShardResponse) -> v1::ReadShardResponse {
    let summary = part.summary.map(|summary| {
        let peer::v1::ShardSummary { applied_index, campaigns, digest, next_incarnation, .. } = summary;
        v1::ShardSummary { applied_index, campaigns, digest, next_incarnation }
    });
    v1::ReadShardResponse { campaigns: part.campaigns, summary, final_ledgers: part.final_ledgers }
}

impl From<RestoreError> for ApiError {
    fn from(error: RestoreError) -> Self {
        match error {
            RestoreError::NotRestorable(why) => ApiError::NotRestorable(why),
            RestoreError::Read(error) => error.into(),
            RestoreError::Write(error) => WriteError::into(error),
            RestoreError::Settings(error) => error.into(),
            RestoreError::Directory(error) => error.into(),
        }
    }
}
