//! Backups where the program and the cluster belong to different releases.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use andante_api::v1::{
    self,
    backup_service_server::{BackupService, BackupServiceServer},
};
use andante_backup::{self as backup, BackupError};
use andante_base::feature::FEATURE_LEVEL;
use andante_campaign::backup::LedgersDigest;
use andante_testkit::served::Served;
use andante_virtual_time::PipeListener;
use futures::stream::{self, BoxStream, StreamExt as _};
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{Service, http},
    server::NamedService,
    transport::Server,
};

use super::client;
use crate::file_threads::with_file_threads;

/// Bytes that no message of this release could hold.
const CAMPAIGN: &[u8] = b"\xff a campaign of the next release";
const RECORD: &[u8] = b"\xff a record of the next release";

/// A cluster of the next release. It keeps what a restore sends.
#[derive(Clone, Default)]
struct Next(Arc<Mutex<v1::RestoreCampaignsRequest>>);

#[tonic::async_trait]
impl BackupService for Next {
    type ReadShardStream = BoxStream<'static, Result<v1::ReadShardResponse, Status>>;

    async fn describe_cluster(
        &self,
        _: Request<v1::DescribeClusterRequest>,
    ) -> Result<Response<v1::DescribeClusterResponse>, Status> {
        let feature_level = FEATURE_LEVEL + 1;
        Ok(Response::new(v1::DescribeClusterResponse { feature_level, shards: 1, ..Default::default() }))
    }

    async fn read_shard(&self, _: Request<v1::ReadShardRequest>) -> Result<Response<Self::ReadShardStream>, Status> {
        let campaigns = vec![CAMPAIGN.to_vec()];
        let final_ledgers = vec![RECORD.to_vec()];
        let digest = LedgersDigest::of(CAMPAIGN).to_bytes().to_vec();
        let summary = Some(v1::ShardSummary { campaigns: 1, digest, ..Default::default() });
        let parts = [
            v1::ReadShardResponse { campaigns, final_ledgers, summary: None },
            v1::ReadShardResponse { summary, ..Default::default() },
        ];
        Ok(Response::new(stream::iter(parts).map(Ok).boxed()))
    }

    async fn begin_restore(
        &self,
        _: Request<v1::BeginRestoreRequest>,
    ) -> Result<Response<v1::BeginRestoreResponse>, Status> {
        Ok(Response::new(v1::BeginRestoreResponse::default()))
    }

    async fn restore_campaigns(
        &self,
        request: Request<v1::RestoreCampaignsRequest>,
    ) -> Result<Response<v1::RestoreCampaignsResponse>, Status> {
        let request = request.into_inner();
        let mut kept = self.0.lock().expect("no panic");
        kept.campaigns.extend(request.campaigns);
        kept.final_ledgers.extend(request.final_ledgers);
        Ok(Response::new(v1::RestoreCampaignsResponse {}))
    }

    async fn finish_restore(
        &self,
        _: Request<v1::FinishRestoreRequest>,
    ) -> Result<Response<v1::FinishRestoreResponse>, Status> {
        Ok(Response::new(v1::FinishRestoreResponse {}))
    }

    async fn resume_cluster(
        &self,
        _: Request<v1::ResumeClusterRequest>,
    ) -> Result<Response<v1::ResumeClusterResponse>, Status> {
        Ok(Response::new(v1::ResumeClusterResponse::default()))
    }

    async fn report_backups(
        &self,
        _: Request<v1::ReportBackupsRequest>,
    ) -> Result<Response<v1::ReportBackupsResponse>, Status> {
        Ok(Response::new(v1::ReportBackupsResponse::default()))
    }
}

/// Answers the call for the blocked tracks with an empty message, which it borrows from `ReportBackups`.
#[derive(Clone)]
struct NoBlocks(BackupServiceServer<Next>);

impl NamedService for NoBlocks {
    const NAME: &'static str = "andante.v1.CampaignService";
}

impl Service<http::Request<Body>> for NoBlocks {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = <BackupServiceServer<Next> as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        *request.uri_mut() = http::Uri::from_static("/andante.v1.BackupService/ReportBackups");
        self.0.call(request)
    }
}

#[tokio::test(start_paused = true)]
async fn the_data_of_a_newer_cluster_passes_through_create_verify_and_restore_unchanged() {
    let listener = PipeListener::on_new_port();
    let client = client([listener.addr]);
    let next = Next::default();
    let service = BackupServiceServer::new(next.clone());
    let server = Server::builder().add_service(NoBlocks(service.clone())).add_service(service);
    let serving = tokio::spawn(server.serve_with_incoming(listener));

    let dir = tempfile::tempdir().expect("a folder");
    let manifest = with_file_threads(backup::create(&client, dir.path(), &|_| {})).await.expect("backs up");
    assert_eq!(backup::verify(dir.path(), |_| {}).expect("is whole"), manifest);
    with_file_threads(backup::restore(&client, dir.path(), false, |_| {})).await.expect("restores");
    let restored = next.0.lock().expect("no panic").clone();
    assert_eq!((restored.campaigns, restored.final_ledgers), (vec![CAMPAIGN.to_vec()], vec![RECORD.to_vec()]));

    let ledgers = dir.path().join("shard-000.ledgers");
    std::fs::write(&ledgers, std::fs::read(&ledgers).expect("reads").to_ascii_uppercase()).expect("writes");
    assert!(matches!(backup::verify(dir.path(), |_| {}), Err(BackupError::Damaged(_))));
    serving.abort();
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
    assert_eq!(manifest.final_ledgers(), 0);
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
