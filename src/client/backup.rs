//! Backup and restore. These calls handle all campaigns and have an import's deadline.

use std::time::Duration;

use andante_macros::boxed;
use tonic::{Request, Streaming};

use super::{Client, channel::Service, error::CallError, retry::Kind};
use andante_api::{
    BACKUP_MESSAGE_BYTES_MAX,
    v1::{self, backup_service_client::BackupServiceClient},
};

fn backups(service: Service) -> BackupServiceClient<Service> {
    let client = BackupServiceClient::new(service);
    client.max_decoding_message_size(BACKUP_MESSAGE_BYTES_MAX).max_encoding_message_size(BACKUP_MESSAGE_BYTES_MAX)
}

impl Client {
    /// The cluster's part of a backup: identity, feature level, settings.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn describe_cluster(&self) -> Result<v1::DescribeClusterResponse, CallError> {
        let send = |service, request| async move { backups(service).describe_cluster(request).await };
        self.call(Kind::Read, self.deadlines.import, &v1::DescribeClusterRequest {}, send).await
    }

    /// All campaigns of a shard at one log index. The stream breaks when its node stops: read it from the start then.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn read_shard(&self, shard: u32) -> Result<Streaming<v1::ReadShardResponse>, CallError> {
        // A deadline in the request would end the stream.
        let send = |service, request: Request<v1::ReadShardRequest>| async move {
            backups(service).read_shard(request.into_inner()).await
        };
        self.call(Kind::Read, self.deadlines.import, &v1::ReadShardRequest { shard }, send).await
    }

    /// The records of a shard at one log index. The stream breaks when its node stops: read it from the start then.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn read_snapshot(&self, shard: u32) -> Result<Streaming<v1::ReadSnapshotResponse>, CallError> {
        // A deadline in the request would end the stream.
        let send = |service, request: Request<v1::ReadSnapshotRequest>| async move {
            backups(service).read_snapshot(request.into_inner()).await
        };
        self.call(Kind::Read, self.deadlines.import, &v1::ReadSnapshotRequest { shard }, send).await
    }

    /// The commands that a shard has committed after a position. The call takes at most `within`.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn read_log(
        &self,
        request: &v1::ReadLogRequest,
        within: Duration,
    ) -> Result<v1::ReadLogResponse, CallError> {
        let send = |service, request| async move { backups(service).read_log(request).await };
        self.call(Kind::Read, within, request, send).await
    }

    /// What a backup holds beside the shards. The call takes at most `within`.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn read_cluster_records(
        &self,
        request: &v1::ReadClusterRecordsRequest,
        within: Duration,
    ) -> Result<v1::ReadClusterRecordsResponse, CallError> {
        let send = |service, request| async move { backups(service).read_cluster_records(request).await };
        self.call(Kind::Read, within, request, send).await
    }

    /// Prepares an empty cluster for a restore.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn begin_restore(
        &self,
        request: &v1::BeginRestoreRequest,
    ) -> Result<v1::BeginRestoreResponse, CallError> {
        let send = |service, request| async move { backups(service).begin_restore(request).await };
        self.call(Kind::Write, self.deadlines.import, request, send).await
    }

    /// Restores some campaigns of a backup.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn restore_campaigns(&self, request: &v1::RestoreCampaignsRequest) -> Result<(), CallError> {
        let send = |service, request| async move { backups(service).restore_campaigns(request).await };
        self.call(Kind::Write, self.deadlines.import, request, send).await.map(|v1::RestoreCampaignsResponse {}| ())
    }

    /// Compares the restored campaigns with the backup, and opens the shards if they are equal.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn finish_restore(&self, request: &v1::FinishRestoreRequest) -> Result<(), CallError> {
        let send = |service, request| async move { backups(service).finish_restore(request).await };
        self.call(Kind::Write, self.deadlines.import, request, send).await.map(|v1::FinishRestoreResponse {}| ())
    }

    /// Lifts the pause of a restored or recovered cluster, apart from the owners that have booked more than their credit.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn resume_cluster(&self) -> Result<v1::ResumeClusterResponse, CallError> {
        let send = |service, request| async move { backups(service).resume_cluster(request).await };
        self.call(Kind::Write, self.deadlines.import, &v1::ResumeClusterRequest {}, send).await
    }

    /// Tells the cluster how the backups of a schedule are, and learns who makes them. UNIMPLEMENTED: the server is older
    /// than this method.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn report_backups(
        &self,
        request: &v1::ReportBackupsRequest,
    ) -> Result<v1::ReportBackupsResponse, CallError> {
        let send = |service, request| async move { backups(service).report_backups(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, request, send).await
    }
}
