//! Clients of the other nodes' routers: with limits, deadlines and metrics.

use std::{collections::HashMap, future::Future, sync::Arc};

use andante_base::{
    metrics::{Metrics, PeerCall, PeerOutcome},
    telemetry::{CallSpan, Sent, continue_trace},
    work::Job,
};
use andante_cluster::env::Opaque;
use andante_cluster::{
    NodeId,
    env::{Clock, queue_capacity},
};
use andante_machine::mutant;
use futures::future::Either;
use parking_lot::RwLock;
use prometheus_client::metrics::gauge::Gauge;
use tokio::{
    sync::Semaphore,
    time::{Duration, Instant, timeout_at},
};
use tonic::{Code, Request, Response, Status, Streaming, transport::Channel};

use super::v1::{self, router_service_client::RouterServiceClient};

/// Returns the channel to a node's services; `None` if the node is unknown.
pub type Dial = Arc<dyn Fn(NodeId) -> Option<Channel> + Send + Sync>;

/// Calls of one kind to one node in flight; more are refused at once. At 0.3 ms for a score, 256 in flight are 800,000
/// a second: the limit is reached only if the node does not answer. Each call holds a request's memory.
const SCORES_IN_FLIGHT: usize = 256;
const TAKES_IN_FLIGHT: usize = 256;
/// Bulk work and the calls of owners do not count here, so that they cannot shut out the feed. Each of their callers
/// has a limit of its own. Further reads wait for a place.
const READS_IN_FLIGHT: usize = 64;
const VITALS_IN_FLIGHT: usize = 4;
/// One at a time, and one more when the node stops.
const EXCHANGES_IN_FLIGHT: usize = 2;
/// Counts until the first message; the called node limits how many shards it reads at once.
const BACKUPS_IN_FLIGHT: usize = 16;
/// Shards that a node follows on one other node.
const WATCHES_IN_FLIGHT: usize = 256;
/// Enough for a list of 1,000 campaigns with 500 tracks of 64 bytes each.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

fn in_flight_max(call: PeerCall) -> usize {
    match call {
        PeerCall::Score => queue_capacity(SCORES_IN_FLIGHT),
        PeerCall::Take => queue_capacity(TAKES_IN_FLIGHT),
        PeerCall::Read | PeerCall::Log => queue_capacity(READS_IN_FLIGHT),
        PeerCall::Watch => WATCHES_IN_FLIGHT,
        PeerCall::Vitals => VITALS_IN_FLIGHT,
        PeerCall::Exchange => EXCHANGES_IN_FLIGHT,
        PeerCall::Backup => BACKUPS_IN_FLIGHT,
    }
}

/// Why a call failed. It may have been executed, except after `Overloaded` and `Refused`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The deadline passed.
    #[error("no answer before the deadline")]
    Deadline,
    /// The node is unknown, or there is no connection to it, or the connection broke.
    #[error("the node can't be reached")]
    Unreachable,
    /// Too many calls to the node are in flight, or it is overloaded: the call was not executed.
    #[error("too many calls in flight")]
    Overloaded,
    /// The node can't execute this call, or not now.
    #[error("the node refused")]
    Refused,
}

impl CallError {
    fn of(status: &Status) -> Self {
        match status.code() {
            // A server's own timer answers CANCELLED.
            Code::DeadlineExceeded | Code::Cancelled => CallError::Deadline,
            Code::ResourceExhausted => CallError::Overloaded,
            Code::FailedPrecondition | Code::Unimplemented | Code::InvalidArgument => CallError::Refused,
            _ => CallError::Unreachable,
        }
    }

    /// The status that traces show.
    fn code(self) -> Code {
        match self {
            CallError::Deadline => Code::DeadlineExceeded,
            CallError::Unreachable => Code::Unavailable,
            CallError::Overloaded => Code::ResourceExhausted,
            CallError::Refused => Code::FailedPrecondition,
        }
    }

    fn outcome(self) -> PeerOutcome {
        match self {
            CallError::Deadline => PeerOutcome::Deadline,
            CallError::Unreachable => PeerOutcome::Unreachable,
            CallError::Overloaded => PeerOutcome::Overloaded,
            CallError::Refused => PeerOutcome::Refused,
        }
    }
}

struct Peer {
    permits: [Semaphore; PeerCall::ALL.len()],
    in_flight: Gauge,
}

/// Calls from one node to all others.
pub struct Links {
    dial: Dial,
    /// For durations.
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    peers: Opaque<RwLock<HashMap<NodeId, Arc<Peer>>>>,
}

impl Links {
    /// `dial` must not block.
    pub fn new(dial: Dial, clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Self {
        Self { dial, clock, metrics, peers: Opaque::default() }
    }

    /// The bids of a node's campaigns.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn score(
        &self,
        node: NodeId,
        request: v1::ScoreRequest,
        deadline: Instant,
    ) -> Result<v1::ScoreResponse, CallError> {
        self.call(node, PeerCall::Score, deadline, async move |mut client, timeout| {
            client.score(timed(request, timeout)).await
        })
        .await
    }

    /// Takes tokens. After an error tokens may have been handed out: they stay on hold until they expire.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn take(
        &self,
        node: NodeId,
        request: v1::TakeRequest,
        deadline: Instant,
    ) -> Result<v1::TakeResponse, CallError> {
        self.call(node, PeerCall::Take, deadline, async move |mut client, timeout| {
            client.take(timed(request, timeout)).await
        })
        .await
    }

    /// Reads campaigns of shards that a node leads, on behalf of the current job.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn read(
        &self,
        node: NodeId,
        request: v1::ReadCampaignsRequest,
        deadline: Instant,
    ) -> Result<v1::ReadCampaignsResponse, CallError> {
        self.call(node, PeerCall::Read, deadline, async move |mut client, timeout| {
            let mut request = timed(request, timeout);
            Job::current().inspect(|job| job.name_in(request.metadata_mut()));
            client.read_campaigns(request).await
        })
        .await
    }

    /// Follows the catalog of a shard at one of its replicas; `deadline` is for the first message.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn watch(
        &self,
        node: NodeId,
        request: v1::WatchCatalogRequest,
        deadline: Instant,
    ) -> Result<Streaming<v1::WatchCatalogResponse>, CallError> {
        self.call(node, PeerCall::Watch, deadline, async move |mut client, _| {
            client.watch_catalog(traced(request)).await
        })
        .await
    }

    /// The campaigns of a shard from a node's replica; `deadline` is for the first message.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn back_up(
        &self,
        node: NodeId,
        request: v1::BackUpShardRequest,
        deadline: Instant,
    ) -> Result<Streaming<v1::BackUpShardResponse>, CallError> {
        self.call(node, PeerCall::Backup, deadline, async move |mut client, _| {
            client.back_up_shard(traced(request)).await
        })
        .await
    }

    /// A part of a shard's log from a node's replica.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn read_log(
        &self,
        node: NodeId,
        request: v1::ReadShardLogRequest,
        deadline: Instant,
    ) -> Result<v1::ReadShardLogResponse, CallError> {
        self.call(node, PeerCall::Log, deadline, async move |mut client, timeout| {
            client.read_shard_log(timed(request, timeout)).await
        })
        .await
    }

    /// Sends the reports of this node's cells to a leader, and returns its answers.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn exchange(
        &self,
        node: NodeId,
        request: v1::ExchangeRequest,
        deadline: Instant,
    ) -> Result<v1::ExchangeResponse, CallError> {
        self.call(node, PeerCall::Exchange, deadline, async move |mut client, timeout| {
            client.exchange(timed(request, timeout)).await
        })
        .await
    }

    /// A node's clock, catalog lag and cluster incarnation.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn vitals(&self, node: NodeId, deadline: Instant) -> Result<v1::ReadVitalsResponse, CallError> {
        self.call(node, PeerCall::Vitals, deadline, async move |mut client, timeout| {
            client.read_vitals(timed(v1::ReadVitalsRequest {}, timeout)).await
        })
        .await
    }

    async fn call<T, W>(
        &self,
        node: NodeId,
        call: PeerCall,
        deadline: Instant,
        work: impl FnOnce(RouterServiceClient<Channel>, Duration) -> W,
    ) -> Result<T, CallError>
    where
        W: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = if mutant!(RpcWithoutDeadline) { Instant::now() + Duration::from_secs(3_600) } else { deadline };
        let begun = self.clock.monotonic_micros();
        let peer = self.peer(node);
        let guard = self.metrics.peer.begin(&peer.in_flight, call);
        let span = CallSpan::to_node(call.rpc(), node);
        let work = async {
            let job = (call == PeerCall::Read).then(Job::current).flatten().filter(|job| job.queues_reads());
            let _permit = match job {
                Some(job) => {
                    let permit = timeout_at(deadline, job.read_permit(node)).await;
                    Either::Left(permit.map_err(|_| CallError::Deadline)?)
                }
                // One call reads many shards at once. If a single refusal failed it, every retry could fail in the same
                // way. The admission of calls bounds the number of waiting reads.
                None if call == PeerCall::Read => {
                    let permit = timeout_at(deadline, peer.permits[call as usize].acquire()).await;
                    Either::Right(permit.map_err(|_| CallError::Deadline)?.expect("the semaphore is never closed"))
                }
                None => Either::Right(peer.permits[call as usize].try_acquire().map_err(|_| CallError::Overloaded)?),
            };
            let channel = (self.dial)(node).ok_or(CallError::Unreachable)?;
            let client = RouterServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
            let left = deadline.saturating_duration_since(Instant::now());
            match timeout_at(deadline, Box::pin(work(client, left))).await {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => {
                    tracing::debug!(node, call = call.name(), %status, "a call to another node failed");
                    Err(CallError::of(&status))
                }
                Err(_) => Err(CallError::Deadline),
            }
        };
        let result = span.around(work).await;
        match &result {
            Ok(_) => span.finish(Code::Ok, ""),
            Err(error) => span.finish(error.code(), &error.to_string()),
        }
        let micros = self.clock.monotonic_micros().saturating_sub(begun);
        guard.finish(result.as_ref().err().map_or(PeerOutcome::Answered, |error| error.outcome()), micros);
        result
    }

    /// Drops the state and the metrics of the nodes that were removed from the cluster.
    pub(crate) fn forget(&self, is_removed: impl Fn(NodeId) -> bool) {
        let removed: Vec<NodeId> = self.peers.read().keys().copied().filter(|node| is_removed(*node)).collect();
        for node in removed {
            self.peers.write().remove(&node);
            self.metrics.peer.forget(node);
        }
    }

    fn peer(&self, node: NodeId) -> Arc<Peer> {
        if let Some(peer) = self.peers.read().get(&node) {
            return peer.clone();
        }
        let new = || Peer {
            permits: PeerCall::ALL.map(|call| Semaphore::new(in_flight_max(call))),
            in_flight: self.metrics.peer.in_flight(node),
        };
        self.peers.write().entry(node).or_insert_with(|| Arc::new(new())).clone()
    }
}

fn timed<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = traced(message);
    request.set_timeout(timeout);
    request
}

fn traced<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    continue_trace(&mut Sent(request.metadata_mut()));
    request
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use andante_cluster::env::SystemClock;
    use futures::{Stream, future::join_all};
    use hyper_util::rt::TokioIo;
    use tonic::transport::{Endpoint, Server};

    use super::*;
    use v1::router_service_server::{RouterService, RouterServiceServer};

    /// Never answers a score, and refuses tokens.
    struct Stubborn;

    #[tonic::async_trait]
    impl RouterService for Stubborn {
        type WatchCatalogStream = Pin<Box<dyn Stream<Item = Result<v1::WatchCatalogResponse, Status>> + Send>>;
        type BackUpShardStream = Pin<Box<dyn Stream<Item = Result<v1::BackUpShardResponse, Status>> + Send>>;

        async fn score(&self, _: Request<v1::ScoreRequest>) -> Result<Response<v1::ScoreResponse>, Status> {
            std::future::pending().await
        }
        async fn take(&self, _: Request<v1::TakeRequest>) -> Result<Response<v1::TakeResponse>, Status> {
            Err(Status::resource_exhausted("too much"))
        }
        async fn read_campaigns(
            &self,
            _: Request<v1::ReadCampaignsRequest>,
        ) -> Result<Response<v1::ReadCampaignsResponse>, Status> {
            Err(Status::unimplemented("of an older build"))
        }
        async fn watch_catalog(
            &self,
            _: Request<v1::WatchCatalogRequest>,
        ) -> Result<Response<Self::WatchCatalogStream>, Status> {
            Err(Status::unavailable("not here"))
        }
        async fn back_up_shard(
            &self,
            _: Request<v1::BackUpShardRequest>,
        ) -> Result<Response<Self::BackUpShardStream>, Status> {
            Err(Status::unavailable("not here"))
        }
        async fn read_shard_log(
            &self,
            _: Request<v1::ReadShardLogRequest>,
        ) -> Result<Response<v1::ReadShardLogResponse>, Status> {
            Err(Status::unavailable("not here"))
        }
        async fn exchange(&self, _: Request<v1::ExchangeRequest>) -> Result<Response<v1::ExchangeResponse>, Status> {
            Err(Status::unimplemented("of an older build"))
        }
        async fn read_vitals(
            &self,
            _: Request<v1::ReadVitalsRequest>,
        ) -> Result<Response<v1::ReadVitalsResponse>, Status> {
            Ok(Response::new(v1::ReadVitalsResponse { wall_ms: 7, ..Default::default() }))
        }
    }

    /// Links to one node, 2, over a pipe.
    fn links() -> Links {
        let (here, there) = tokio::io::duplex(1 << 16);
        let incoming = futures::stream::once(async { Ok::<_, std::io::Error>(there) });
        tokio::spawn(Server::builder().add_service(RouterServiceServer::new(Stubborn)).serve_with_incoming(incoming));
        let mut pipe = Some(here);
        let connector = tower::service_fn(move |_| {
            let pipe = pipe.take();
            async { pipe.map(TokioIo::new).ok_or_else(|| std::io::Error::other("one connection only")) }
        });
        let channel = Endpoint::from_static("http://node").connect_with_connector_lazy(connector);
        let dial: Dial = Arc::new(move |node| (node == 2).then(|| channel.clone()));
        Links::new(dial, Arc::new(SystemClock::default()), Arc::default())
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(10)
    }

    #[tokio::test]
    async fn errors_say_why_a_call_failed() {
        let links = links();
        assert_eq!(links.vitals(2, soon()).await.map(|vitals| vitals.wall_ms), Ok(7));
        assert_eq!(links.take(2, v1::TakeRequest::default(), soon()).await, Err(CallError::Overloaded));
        assert_eq!(links.read(2, v1::ReadCampaignsRequest::default(), soon()).await, Err(CallError::Refused));
        assert!(matches!(
            links.watch(2, v1::WatchCatalogRequest::default(), soon()).await,
            Err(CallError::Unreachable)
        ));
        assert_eq!(links.vitals(3, soon()).await, Err(CallError::Unreachable), "an unknown node");
        let at_once = Instant::now() + Duration::from_millis(5);
        assert_eq!(links.score(2, v1::ScoreRequest::default(), at_once).await, Err(CallError::Deadline));
    }

    /// Five readers of the feed make this many reads if one node leads 16 shards.
    #[tokio::test(start_paused = true)]
    async fn reads_beyond_the_limit_wait_for_a_place() {
        let links = links();
        let reads = (0..READS_IN_FLIGHT + 16).map(|_| links.read(2, v1::ReadCampaignsRequest::default(), soon()));
        for result in join_all(reads).await {
            assert_eq!(result, Err(CallError::Refused), "this answer comes from the other node");
        }
    }

    // The paused clock advances only when all tasks wait, so the deadline cannot pass before the first call arrives.
    #[tokio::test(start_paused = true)]
    async fn calls_to_a_node_that_does_not_answer_are_limited() {
        let links = links();
        let in_a_moment = Instant::now() + Duration::from_millis(200);
        let calls = (0..=SCORES_IN_FLIGHT).map(|_| links.score(2, v1::ScoreRequest::default(), in_a_moment));
        let mut results = join_all(calls).await;
        assert_eq!(results.pop(), Some(Err(CallError::Overloaded)), "one more than the limit");
        assert!(results.iter().all(|result| *result == Err(CallError::Deadline)));
        let soon = Instant::now() + Duration::from_millis(5);
        assert_eq!(
            links.score(2, v1::ScoreRequest::default(), soon).await,
            Err(CallError::Deadline),
            "permits are free again"
        );
    }

    #[test]
    fn methods_are_named_as_in_the_contract() {
        let generated = include_str!("generated/andante.peer.v1.rs");
        for call in PeerCall::ALL {
            assert!(generated.contains(&format!("\"/{}\"", call.rpc())), "{}", call.rpc());
        }
    }
}
