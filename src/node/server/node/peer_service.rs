//! The gRPC service that other nodes call (`andante.peer.v1`). It passes each call to the part of the node that answers
//! it.

use std::{
    future::Future,
    pin::{Pin, pin},
    sync::{Arc, OnceLock, Weak},
};

use andante_base::{
    metrics::PeerCall,
    telemetry::{CallSpan, Received},
    work::{Job, Tenant, Workload},
};
use andante_cluster::{ShardId, peer::grpc_timeout};
use andante_macros::grpc_service;
use andante_management::{Management, Read, ShardParts};
use andante_router::{
    Router,
    exchange::Exchange,
    peer::v1::{
        self,
        router_service_server::{RouterService, RouterServiceServer},
    },
    topology::Topology,
};
use futures::{Stream, StreamExt as _, stream};
use prost::Message as _;
use tokio::time::{Duration, Instant};
use tonic::{Code, Request, Response, Status, metadata::MetadataMap, service::Routes};

/// The timeout of a read whose caller sends none.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The parts that answer. The references are weak, because each part holds the host, which holds this service.
pub(super) struct Parts {
    pub(super) topology: Weak<Topology>,
    pub(super) router: Weak<Router>,
    pub(super) exchange: Weak<Exchange>,
    pub(super) management: Weak<Management>,
}

/// The service for other nodes. It answers UNAVAILABLE until `parts` is set.
pub(super) fn routes(parts: Arc<OnceLock<Parts>>, workload: Arc<Workload>) -> Routes {
    Routes::new(RouterServiceServer::new(Handler { parts, workload }))
}

struct Handler {
    parts: Arc<OnceLock<Parts>>,
    workload: Arc<Workload>,
}

impl Handler {
    fn part<T>(&self, select: impl FnOnce(&Parts) -> &Weak<T>) -> Result<Arc<T>, Status> {
        let part = self.parts.get().map(select).and_then(Weak::upgrade);
        part.ok_or_else(|| Status::unavailable("the node is starting or stopping"))
    }
}

/// Answers a call as a part of the caller's trace.
async fn traced<T>(
    call: PeerCall,
    metadata: &MetadataMap,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<Response<T>, Status> {
    let span = CallSpan::of_node(call.rpc(), &Received(metadata));
    let result = span.around(answer).await;
    match &result {
        Ok(_) => span.finish(Code::Ok, ""),
        Err(status) => span.finish(status.code(), status.message()),
    }
    result.map(Response::new)
}

#[grpc_service]
impl RouterService for Handler {
    type WatchCatalogStream = Pin<Box<dyn Stream<Item = Result<v1::WatchCatalogResponse, Status>> + Send>>;
    type BackUpShardStream = ShardParts;

    async fn score(&self, request: Request<v1::ScoreRequest>) -> Result<Response<v1::ScoreResponse>, Status> {
        self.workload.note_score();
        let answer = async { self.part(|parts| &parts.router)?.offers_for_peer(request.get_ref()) };
        traced(PeerCall::Score, request.metadata(), answer).await
    }

    async fn take(&self, request: Request<v1::TakeRequest>) -> Result<Response<v1::TakeResponse>, Status> {
        self.workload.note_score();
        let answer = async { self.part(|parts| &parts.router)?.take_for_peer(request.get_ref()) };
        traced(PeerCall::Take, request.metadata(), answer).await
    }

    async fn read_campaigns(
        &self,
        request: Request<v1::ReadCampaignsRequest>,
    ) -> Result<Response<v1::ReadCampaignsResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let answer = async {
            let timeout = grpc_timeout(&metadata).ok().flatten().unwrap_or(READ_TIMEOUT);
            let read = Read::from_wire(request).ok_or_else(|| Status::invalid_argument("read: missing"))?;
            let management = self.part(|parts| &parts.management)?;
            let job = Job::of_peer(self.workload.clone(), &metadata);
            let admitted = job.admit(read.pool(), Duration::ZERO).await;
            admitted.map_err(|refused| Status::resource_exhausted(refused.to_string()))?;
            Ok::<_, Status>(job.run(pin!(management.read_for_peer(&read, Instant::now() + timeout))).await)
        };
        traced(PeerCall::Read, &metadata, answer).await
    }

    async fn watch_catalog(
        &self,
        request: Request<v1::WatchCatalogRequest>,
    ) -> Result<Response<Self::WatchCatalogStream>, Status> {
        let v1::WatchCatalogRequest { shard, node_id } = *request.get_ref();
        let watch = self.part(|parts| &parts.topology)?.watch(ShardId(shard), node_id);
        let watch = watch
            .ok_or_else(|| Status::unavailable("this node has no replica of the shard, or it is not in sync yet"))?;
        Ok(Response::new(Box::pin(watch.map(Ok))))
    }

    async fn back_up_shard(
        &self,
        request: Request<v1::BackUpShardRequest>,
    ) -> Result<Response<Self::BackUpShardStream>, Status> {
        let shard = request.get_ref().shard;
        let content = request.get_ref().into();
        let answer = async {
            let management = self.part(|parts| &parts.management)?;
            let parts = management.backups.back_up_here(ShardId(shard), content, Instant::now() + READ_TIMEOUT).await;
            let parts = parts.map_err(|error| Status::unavailable(error.to_string()))?;
            let job = Job::new(self.workload.clone(), Tenant::OPERATOR, true);
            let in_turns = stream::unfold((job, parts), |(job, mut parts)| async move {
                let part = job.run(pin!(parts.next())).await?;
                Some((part, (job, parts)))
            });
            Ok(in_turns.boxed())
        };
        traced(PeerCall::Backup, request.metadata(), answer).await
    }

    async fn read_shard_log(
        &self,
        request: Request<v1::ReadShardLogRequest>,
    ) -> Result<Response<v1::ReadShardLogResponse>, Status> {
        let answer = async {
            let asked = andante_api::v1::ReadLogRequest::decode(&request.get_ref().request[..]);
            let asked = asked.map_err(|error| Status::invalid_argument(error.to_string()))?;
            let management = self.part(|parts| &parts.management)?;
            let part = management.backups.read_log_here(asked, Instant::now() + READ_TIMEOUT).await;
            let part = part.map_err(|error| Status::unavailable(error.to_string()))?;
            Ok(v1::ReadShardLogResponse { response: part.encode_to_vec() })
        };
        traced(PeerCall::Log, request.metadata(), answer).await
    }

    async fn exchange(&self, request: Request<v1::ExchangeRequest>) -> Result<Response<v1::ExchangeResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let answer = async { Ok::<_, Status>(self.part(|parts| &parts.exchange)?.answer(request)) };
        traced(PeerCall::Exchange, &metadata, answer).await
    }

    async fn read_vitals(
        &self,
        request: Request<v1::ReadVitalsRequest>,
    ) -> Result<Response<v1::ReadVitalsResponse>, Status> {
        let answer = async {
            let topology = self.part(|parts| &parts.topology)?;
            let lag = topology.own_lag();
            Ok::<_, Status>(v1::ReadVitalsResponse {
                wall_ms: topology.clock.wall_ms(),
                verified_ms: Some(topology.clock.verified_ms().unwrap_or(0)),
                catalog_shards_behind: lag.shards_behind,
                catalog_lag_entries: lag.entries,
                cluster_incarnation: self.part(|parts| &parts.router)?.incarnation(),
            })
        };
        traced(PeerCall::Vitals, request.metadata(), answer).await
    }
}
