//! Serves one connection, and decides where each of its requests runs.
//!
//! Connections and slates run on a runtime of their own. All other calls run on the runtime of the cluster, where no
//! slate can queue in front of them. A slate for which the queue has no room is refused by the connection's own task,
//! before it has cost a task, a check of its access token or the decoding of its message.

use std::{
    convert::Infallible,
    future::{poll_fn, ready},
    pin::pin,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use andante_base::{
    rpc::{Method, Pool},
    work::{Queued, Refused},
};
use andante_management::error::ApiError;
use futures::{
    FutureExt as _,
    future::{BoxFuture, Either},
};
use http::{HeaderMap, Request, Response};
use hyper::{body::Incoming, rt::Executor, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::Notify};
use tonic::{Code, Status, body::Body, metadata::MetadataMap};
use tower::{Service, ServiceExt as _};

use super::{backlog::Backlog, batching::Batching, call, home::HomeLayer, incoming::Connection, score};
use crate::node::Node;

/// Requests at once on one connection, so that one client can't use up the node's memory.
const STREAMS_PER_CONNECTION_MAX: u32 = 1_024;
/// The most requests that a client may cancel before the node has read them, for example while the node is paused. Beyond
/// this number, HTTP/2 closes the connection with all its requests. A busy client sends fewer in a second.
const GIVEN_UP_REQUESTS_MAX: usize = 8_192;
/// HTTP/2 windows: a batch of outcomes fits without waiting for window updates.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 << 20;
/// Idle connections get a ping, and are closed if it is not answered.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a request's headers.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// A connection is closed if it sends slates faster than the node can refuse them, for this many default deadlines. Nobody
/// waits for its unread requests any more, and reading them would delay the node's recovery by many seconds.
const BACKLOG_DEADLINES_MAX: u32 = 4;

/// What all connections share.
pub(super) struct Dispatcher<S> {
    node: Arc<Node>,
    services: S,
    has_pages: bool,
    /// The runtime of the cluster.
    cluster: Handle,
    /// The headers that refuse a slate. Encoding them each time would cost too much.
    refusal: HeaderMap,
    home: HomeLayer,
}

/// Where a request runs.
#[derive(Clone, Copy, Default)]
enum Lane {
    /// Its answer is ready, so it needs no task.
    Refused,
    Slates,
    #[default]
    Cluster,
}

/// What the reader, the service and the executor of one connection share.
#[derive(Default)]
struct Shared {
    backlog: Arc<Backlog>,
    /// The lane of the latest request. HTTP/2 gives a request's future to the executor right after it has called the service.
    lane: Mutex<Lane>,
    is_flooded: Notify,
}

#[derive(Clone)]
struct Lanes {
    shared: Arc<Shared>,
    cluster: Handle,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Lanes {
    fn execute(&self, request: F) {
        let lane = std::mem::take(&mut *self.shared.lane.lock());
        match lane {
            Lane::Refused => drop(request.now_or_never()),
            Lane::Slates => drop(tokio::spawn(request)),
            Lane::Cluster => drop(self.cluster.spawn(request)),
        }
    }
}

impl<S> Dispatcher<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send,
{
    /// Call this on the runtime of the cluster.
    pub(super) fn new(node: Arc<Node>, services: S, has_pages: bool) -> Arc<Self> {
        let status = Status::from(ApiError::from(Refused::Overload(Pool::Scores)));
        let refusal = status.into_http::<()>().into_parts().0.headers;
        let home = HomeLayer::of(&node);
        Arc::new(Self { node, services, has_pages, cluster: Handle::current(), refusal, home })
    }

    /// Serves a connection until it closes. Once `leave` resolves, the client is asked to close it.
    pub(super) async fn serve(self: Arc<Self>, connection: Connection, leave: BoxFuture<'static, ()>) {
        let shared = Arc::new(Shared::default());
        let arrival = connection.arrival();
        let io = Batching::new(Box::new(connection), self.node.workload().overload_flag(), shared.backlog.clone());
        let service = service_fn(|request: Request<Incoming>| {
            let mut request = request.map(Body::new);
            let (lane, answer) = match self.admit(&request, &shared) {
                Err(method) => (Lane::Refused, Either::Left(ready(Ok(self.refuse(&request, method, Duration::ZERO))))),
                Ok(slate) => {
                    request.extensions_mut().insert(arrival.clone());
                    let lane = if slate.is_some() { Lane::Slates } else { Lane::Cluster };
                    (lane, Either::Right(Arc::clone(&self).answer(request, slate)))
                }
            };
            *shared.lane.lock() = lane;
            answer
        });
        let builder = self.builder(Lanes { shared: Arc::clone(&shared), cluster: self.cluster.clone() });
        let mut serving = pin!(builder.serve_connection(TokioIo::new(io), service));
        let mut leave = leave.fuse();
        let mut is_flooded = pin!(shared.is_flooded.notified());
        let ended = poll_fn(|cx| {
            if is_flooded.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err("it sends slates faster than the node can refuse them".into()));
            }
            if leave.poll_unpin(cx).is_ready() {
                serving.as_mut().graceful_shutdown();
            }
            shared.backlog.begin_turn();
            serving.as_mut().poll(cx)
        });
        if let Err(error) = ended.await {
            tracing::debug!(%error, "a connection has ended");
        }
    }

    fn builder(&self, lanes: Lanes) -> Builder<Lanes> {
        let mut builder = Builder::new(lanes);
        builder.http1().timer(TokioTimer::new());
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
            .max_pending_accept_reset_streams(GIVEN_UP_REQUESTS_MAX)
            // The rest of a request that was refused early would count as the client's error.
            .max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .max_header_list_size(HEADER_BYTES_MAX);
        if self.has_pages { builder } else { builder.http2_only() }
    }

    /// Queues a slate, and lets any other request pass. The error is the method of a slate that gets no room.
    fn admit(&self, request: &Request<Body>, shared: &Shared) -> Result<Option<(Method, Queued)>, Method> {
        let Some(method) = score::method_of(request) else { return Ok(None) };
        let backlog = shared.backlog.age();
        if let Some(queued) = self.node.workload().queue_slate(backlog) {
            return Ok(Some((method, queued)));
        }
        if backlog > BACKLOG_DEADLINES_MAX * Duration::from_millis(self.node.settings().score_deadline_ms) {
            shared.is_flooded.notify_one();
        }
        Err(method)
    }

    async fn answer(
        self: Arc<Self>,
        mut request: Request<Body>,
        slate: Option<(Method, Queued)>,
    ) -> Result<Response<Body>, Infallible> {
        if let Some((method, queued)) = slate {
            let waited = queued.leave();
            if self.node.workload().refuses_after(waited, || timeout_of(request.headers_mut())) {
                return Ok(self.refuse(&request, method, waited));
            }
        }
        self.services.clone().oneshot(request).await
    }

    fn refuse(&self, request: &Request<Body>, method: Method, waited: Duration) -> Response<Body> {
        self.node.metrics().rpc.begin(method).finish(Code::ResourceExhausted, waited.as_micros() as u64);
        let mut refusal = Response::default();
        refusal.headers_mut().clone_from(&self.refusal);
        self.home.name_cluster(request.headers(), refusal.headers_mut());
        refusal
    }
}

/// The caller's timeout. The handler refuses an invalid one.
fn timeout_of(headers: &mut HeaderMap) -> Option<Duration> {
    let metadata = MetadataMap::from_headers(std::mem::take(headers));
    let timeout = call::timeout(&metadata).ok().flatten();
    *headers = metadata.into_headers();
    timeout
}
