//! Backups where the program and the cluster belong to different releases.

use andante_api::v1::{
    self,
    backup_service_server::{BackupService, BackupServiceServer},
    server_service_server::{ServerService, ServerServiceServer},
};
use andante_backup::{self as backup, BackupError};
use andante_base::{
    feature::{FEATURE_LEVEL, PREVIOUS_RELEASE},
    settings::Settings,
};
use andante_campaign::backup::LedgersDigest;
use andante_testkit::{
    campaign::spec,
    served::Served,
    trio::{Trio, streamed},
};
use andante_virtual_time::PipeListener;
use futures::stream::{self, BoxStream, StreamExt as _};
use tonic::{Request, Response, Status, transport::Server};

use super::{client, report};
use crate::file_threads::with_file_threads;

/// Bytes that no message of this release could hold.
const RECORD: &[u8] = b"\xff a record of the next release";

/// A cluster of the next release.
#[derive(Clone)]
struct Next;

#[tonic::async_trait]
impl BackupService for Next {
    type ReadShardStream = BoxStream<'static, Result<v1::ReadShardResponse, Status>>;
    type ReadSnapshotStream = BoxStream<'static, Result<v1::ReadSnapshotResponse, Status>>;

    async fn describe_cluster(
        &self,
        _: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        let feature_level = FEATURE_LEVEL + 1;
        Ok(Response::new(v1::DescribeClusterResponse { feature_level, shards: 1, ..Default::default() }))
    }

    async fn read_snapshot(
        &self,
        _: Request<v1::ReadSnapshotRequest>,
    ) -> Result<Response<Self::ReadSnapshotStream>, Status> {
        let digest = LedgersDigest::of(RECORD).to_bytes().to_vec();
        let summary = Some(v1::ShardSummary { campaigns: 1, digest, ..Default::default() });
        let parts = [
            v1::ReadSnapshotResponse { records: vec![RECORD.to_vec()], summary: None },
            v1::ReadSnapshotResponse { summary, ..Default::default() },
        ];
        Ok(Response::new(stream::iter(parts).map(Ok).boxed()))
    }

    async fn read_cluster_records(
        &self,
        _: Request<v1::ReadClusterRecordsRequest>,
    ) -> Result<Response<v1::ReadClusterRecordsResponse>, Status> {
        let records = Some(v1::ClusterRecords { records: vec![RECORD.to_vec()], ..Default::default() });
        let feature_level = FEATURE_LEVEL + 1;
        Ok(Response::new(v1::ReadClusterRecordsResponse { records, feature_level, ..Default::default() }))
    }

    async fn read_log(&self, _: Request<v1::ReadLogRequest>) -> Result<Response<v1::ReadLogResponse>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }

    async fn begin_restore(
        &self,
        _: Request<v1::BeginRestoreRequest>,
    ) -> Result<Response<v1::BeginRestoreResponse>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }

    async fn restore_campaigns(
        &self,
        _: Request<v1::RestoreCampaignsRequest>,
    ) -> Result<Response<v1::RestoreCampaignsResponse>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }

    async fn finish_restore(
        &self,
        _: Request<v1::FinishRestoreRequest>,
    ) -> Result<Response<v1::FinishRestoreResponse>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }

    async fn resume_cluster(
        &self,
        _: Request<v1::ResumeClusterRequest>,
    ) -> Result<Response<v1::ResumeClusterResponse>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }

    async fn report_backups(
        &self,
        _: Request<v1::ReportBackupsRequest>,
    ) -> Result<Response<v1::ReportBackupsResponse>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }

    async fn read_shard(&self, _: Request<v1::ReadShardRequest>) -> Result<Response<Self::ReadShardStream>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }
}

#[tonic::async_trait]
impl ServerService for Next {
    async fn get_server_info(
        &self,
        _: Request<v1::GetServerInfoRequest>,
    ) -> Result<Response<v1::GetServerInfoResponse>, Status> {
        Ok(Response::new(v1::GetServerInfoResponse::default()))
    }

    async fn confirm_clock(
        &self,
        _: Request<v1::ConfirmClockRequest>,
    ) -> Result<Response<v1::ConfirmClockResponse>, Status> {
        Err(Status::unimplemented("the test does not need it"))
    }
}

#[tokio::test(start_paused = true)]
async fn the_data_of_a_newer_cluster_is_stored_unchanged_and_only_a_newer_program_restores_it() {
    let listener = PipeListener::on_new_port();
    let client = client([listener.addr]);
    let server =
        Server::builder().add_service(ServerServiceServer::new(Next)).add_service(BackupServiceServer::new(Next));
    let serving = tokio::spawn(server.serve_with_incoming(listener));

    let dir = tempfile::tempdir().expect("a folder");
    let manifest = with_file_threads(backup::create(&client, dir.path(), &|_| {})).await.expect("backs up");
    let verified = backup::verify(dir.path(), |_| {}).expect("is whole");
    assert!(verified.manifest == manifest && verified.is_too_new());
    for name in ["shard-000.snapshot", "cluster.records"] {
        let file = std::fs::read(dir.path().join(name)).expect("reads");
        assert!(file.windows(RECORD.len()).any(|bytes| bytes == RECORD), "{name}");
    }
    let refused = with_file_threads(backup::restore(&client, dir.path(), false, |_| {})).await;
    assert!(matches!(refused, Err(BackupError::Newer(_))), "{refused:?}");

    let snapshot = dir.path().join("shard-000.snapshot");
    std::fs::write(&snapshot, std::fs::read(&snapshot).expect("reads").to_ascii_uppercase()).expect("writes");
    assert!(matches!(backup::verify(dir.path(), |_| {}), Err(BackupError::Damaged(_))));
    serving.abort();
}

#[tokio::test(start_paused = true)]
async fn a_cluster_of_the_previous_level_gives_a_backup_of_its_own_format_whose_tokens_bill_nothing() {
    let trio = Trio::of_level(PREVIOUS_RELEASE, 2, Settings::default()).await;
    trio.node(0).campaigns().create("a", spec("a"), trio.deadline()).await.expect("creates");
    let billed = trio.place(0, "a").await.token;
    trio.node(0).router().report(&streamed(&billed), trio.deadline()).await;
    let unreported = trio.place(0, "a").await.token;
    let api = trio.serve(0).await;
    let from = client([api.addr]);
    assert!(from.read_snapshot(0).await.is_err(), "an older node would send campaigns");
    let dir = tempfile::tempdir().expect("a folder");
    let manifest = with_file_threads(backup::create(&from, dir.path(), &|_| {})).await.expect("backs up");
    assert_eq!((manifest.format, manifest.cluster_records), (1, None));

    let new = Served::start().await;
    let to = client([new.grpc]);
    with_file_threads(backup::restore(&to, dir.path(), false, |_| {})).await.expect("restores");
    assert_eq!(to.get_campaign("a").await.expect("is there").ledger.expect("a ledger").billed, 1);
    assert_eq!(report(&new, &unreported).await, v1::OutcomeStatus::InvalidToken);
    new.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_records_of_a_backup_apply_only_during_its_restore() {
    let [old, new] = [Served::start().await, Served::start().await];
    let from = client([old.grpc]);
    let to = client([new.grpc]);
    let set_cap = async |node: &Served, cap: u64| {
        let deadline = tokio::time::Instant::now() + andante_testkit::served::TIMEOUT;
        node.node
            .change_cluster_settings(|settings| settings.listener_cap = cap, None, deadline)
            .await
            .expect("changes");
    };
    set_cap(&old, 3).await;
    let dir = tempfile::tempdir().expect("a folder");
    let manifest = with_file_threads(backup::create(&from, dir.path(), &|_| {})).await.expect("backs up");
    let first = from.read_shard(0).await.expect("reads").message().await.expect("answers").expect("has records");
    let records = v1::RestoreCampaignsRequest {
        backup_id: manifest.id().to_vec(),
        final_ledgers: first.final_ledgers,
        ..Default::default()
    };

    assert!(to.restore_campaigns(&records).await.is_err());
    assert_eq!(new.node.cluster_settings().listener_cap, 0);
    with_file_threads(backup::restore(&to, dir.path(), false, |_| {})).await.expect("restores");
    assert_eq!(new.node.cluster_settings().listener_cap, 3);
    set_cap(&new, 9).await;
    to.restore_campaigns(&records).await.expect("is a harmless repetition");
    assert_eq!(new.node.cluster_settings().listener_cap, 9);
    old.stop().await;
    new.stop().await;
}
