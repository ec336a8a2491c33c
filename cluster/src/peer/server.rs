//! Serves peers: accepts connections, identifies the callers, and lets anonymous ones only join.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::Either;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, mpsc},
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body, codegen::http, service::Routes, transport::Server};
use tower::{Layer, Service};

use super::{
    Inner, PeerHandler,
    connect::{CONNECTION_WINDOW_BYTES, HTTP2_FRAME_BYTES, KEEPALIVE, KEEPALIVE_TIMEOUT, PeerIo, STREAM_WINDOW_BYTES},
    hello::{self, Caller},
    service::PeerCalls,
    stats::add,
};
use crate::{
    env::{Incoming, Io},
    proto::peer_service_server::PeerServiceServer,
    security::PeerSecurity,
};

/// Longest message between nodes: the longest command with its envelope. A message of frames has at most one large
/// append, which contains a single command or few bytes.
pub(super) const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// TLS and greeting together: generous for busy nodes, bounded because any host can connect.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Handshakes at once.
const MAX_HANDSHAKES: usize = 64;
/// Limits for anonymous callers: connections at once, time and bytes of one connection. Enough to join.
const MAX_ANONYMOUS: usize = 32;
const ANONYMOUS_TIMEOUT: Duration = Duration::from_secs(30);
const ANONYMOUS_BYTES: u64 = 64 << 10;
/// Pause after a failure to accept, which may be a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Refused connections are logged at most this often, because any host can connect.
const LOG_EVERY: Duration = Duration::from_secs(10);
/// Calls that a peer has given up before this node, which may have stood still for a moment, came to them. Beyond this
/// number HTTP/2 breaks the connection with all its calls and streams. A peer makes that many in about a second.
const GIVEN_UP_CALLS_MAX: usize = 16_384;
/// How long running calls may take when the node stops.
const DRAIN: Duration = Duration::from_secs(2);
/// The only call open to anonymous callers.
const JOIN: &str = "/andante.cluster.v1.PeerService/Join";

/// Serves peers until `stop`, then waits for running calls.
pub(super) async fn serve(
    inner: Arc<Inner>,
    incoming: Box<dyn Incoming>,
    handler: Arc<dyn PeerHandler>,
    services: Routes,
    stop: CancellationToken,
) {
    let (tx, rx) = mpsc::channel(MAX_HANDSHAKES);
    let accepting = inner.tasks.vital("accept_peers", accept(inner.clone(), incoming, tx, stop.clone()));
    let calls =
        PeerServiceServer::new(PeerCalls::new(inner.clone(), handler)).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let connections = futures::StreamExt::map(ReceiverStream::new(rx), Ok::<_, io::Error>);
    let server = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES)
        .http2_max_pending_accept_reset_streams(Some(GIVEN_UP_CALLS_MAX))
        .layer(Gate(inner.clone()))
        .add_routes(services)
        .add_service(calls)
        .serve_with_incoming_shutdown(connections, stop.clone().cancelled_owned());
    let drained = async {
        stop.cancelled().await;
        sleep(DRAIN).await;
    };
    tokio::select! {
        served = server => if let Err(e) = served {
            tracing::error!(error = %e, "the server for peers has failed");
        },
        () = drained => tracing::debug!("calls from peers were still running and have been aborted"),
        () = inner.connector.closed.cancelled() => {}
    }
    accepting.abort();
}

async fn accept(inner: Arc<Inner>, mut incoming: Box<dyn Incoming>, tx: mpsc::Sender<PeerIo>, stop: CancellationToken) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let anonymous = Arc::new(Semaphore::new(MAX_ANONYMOUS));
    let refusals = Arc::<Refusals>::default();
    loop {
        // The semaphore is never closed.
        let Ok(permit) = handshakes.clone().acquire_owned().await else { return };
        let (io, from) = tokio::select! {
            () = stop.cancelled() => return,
            () = inner.connector.closed.cancelled() => return,
            accepted = incoming.accept() => match accepted {
                Ok(accepted) => accepted,
                Err(e) => {
                    tracing::warn!(error = %e, "a connection was not accepted");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            },
        };
        let inner = inner.clone();
        let anonymous = anonymous.clone();
        let tx = tx.clone();
        let refusals = refusals.clone();
        tokio::spawn(async move {
            let _permit = permit;
            let welcomed = timeout(HANDSHAKE_TIMEOUT, welcome(&inner, io, &anonymous)).await;
            match welcomed.unwrap_or_else(|_| {
                Err(io::Error::new(io::ErrorKind::TimedOut, "the handshake did not complete in time"))
            }) {
                // An error means that the server has ended.
                Ok(Some(io)) => drop(tx.send(io).await),
                Ok(None) => {}
                Err(e) => {
                    add(&inner.stats.connections_refused, 1);
                    refusals.log(from, &e);
                }
            }
        });
    }
}

/// Logs refused connections, at a bounded rate.
#[derive(Default)]
struct Refusals(Mutex<Logged>);

#[derive(Default)]
struct Logged {
    last: Option<Instant>,
    /// Refusals since then that were not logged.
    omitted: u64,
}

impl Refusals {
    /// Warns about callers that claim to be a node and are not, or that use another protocol. Connections that are
    /// closed or stay silent are not worth a warning.
    fn log(&self, from: SocketAddr, error: &io::Error) {
        let matters = matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidData);
        match matters.then(|| self.0.lock().due(Instant::now())).flatten() {
            Some(omitted) => tracing::warn!(%from, %error, omitted, "a connection was refused"),
            None => tracing::debug!(%from, %error, "a connection was refused"),
        }
    }
}

impl Logged {
    /// Whether to log a refusal now, and how many were omitted since the last one.
    fn due(&mut self, now: Instant) -> Option<u64> {
        if self.last.is_some_and(|last| now.duration_since(last) < LOG_EVERY) {
            self.omitted += 1;
            return None;
        }
        self.last = Some(now);
        Some(std::mem::take(&mut self.omitted))
    }
}

/// Identifies a caller. Returns `None` if the connection ends after the greeting.
async fn welcome(inner: &Inner, io: Box<dyn Io>, anonymous: &Arc<Semaphore>) -> io::Result<Option<PeerIo>> {
    let connector = &inner.connector;
    let (mut io, certified) = connector.security.accept(io).await?;
    let secured = matches!(connector.security, PeerSecurity::Mutual(_));
    let hello = hello::receive(&mut io).await?;
    // A node that has ended must not look as if it ran.
    if connector.closed.is_cancelled() {
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    let caller = match hello::identify(&hello, (connector.cluster_id, connector.node_id), secured, certified) {
        Ok(caller) => caller,
        Err(why) => {
            inner.warn_of_strangers(&hello);
            return Err(hello::refuse(&mut io, why, None).await);
        }
    };
    if hello.claimed_by != 0 {
        connector.starts.claimed(hello.claimed_by);
        return hello::accept(&mut io, connector.starts.own()).await.map(|()| None);
    }
    // A node that looks for its peers may reach itself under another name.
    if caller.node == Some(connector.node_id) {
        return hello::accept(&mut io, connector.starts.own()).await.map(|()| None);
    }
    if let Some(node) = caller.node {
        match connector.admit(node, hello.start).await {
            Ok(true) => inner.reset_link(node),
            Ok(false) => {}
            Err(refused) => return Err(hello::refuse(&mut io, refused.why, Some(refused.by)).await),
        }
    }
    if hello.relay_to != 0 && caller.node.is_some_and(|node| inner.may_call(node)) {
        return inner.relay(io, hello.relay_to).await.map(|()| None);
    }
    hello::accept(&mut io, connector.starts.own()).await?;
    let stats = inner.stats.clone();
    let closed = connector.closed.child_token();
    let Some(node) = caller.node else {
        let permit =
            anonymous.clone().try_acquire_owned().map_err(|_| io::Error::other("too many anonymous connections"))?;
        let expiring = closed.clone();
        tokio::spawn(async move {
            if timeout(ANONYMOUS_TIMEOUT, expiring.cancelled()).await.is_err() {
                expiring.cancel();
            }
        });
        return Ok(Some(PeerIo::of_anonymous(io, stats, closed, ANONYMOUS_BYTES, permit)));
    };
    Ok(Some(PeerIo::of_node(io, node, stats, closed)))
}

/// Refuses calls of anonymous callers, except Join, and of removed nodes, except Announce.
#[derive(Clone)]
struct Gate(Arc<Inner>);

impl<S> Layer<S> for Gate {
    type Service = Gated<S>;

    fn layer(&self, service: S) -> Gated<S> {
        Gated { inner: self.0.clone(), service }
    }
}

#[derive(Clone)]
struct Gated<S> {
    inner: Arc<Inner>,
    service: S,
}

impl<S> Gated<S> {
    fn check<B>(&self, request: &http::Request<B>) -> Result<(), Status> {
        let path = request.uri().path();
        match request.extensions().get::<Caller>().and_then(|caller| caller.node) {
            _ if path == JOIN => Ok(()),
            None => Err(Status::unauthenticated("only nodes of the cluster may call this")),
            Some(_) if path == "/andante.cluster.v1.PeerService/Announce" => Ok(()),
            Some(node) if self.inner.may_call(node) => Ok(()),
            Some(node) => Err(Status::permission_denied(format!(
                "node {node} was removed from the cluster, as far as node {} knows",
                self.inner.node_id
            ))),
        }
    }
}

impl<S, B> Service<http::Request<B>> for Gated<S>
where
    S: Service<http::Request<B>, Response = http::Response<Body>, Error = Infallible>,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = Either<Ready<Result<S::Response, Infallible>>, S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        match self.check(&request) {
            Ok(()) => Either::Right(self.service.call(request)),
            Err(refused) => Either::Left(ready(Ok(refused.into_http()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_refusals_are_logged_rarely_with_their_number() {
        let mut logged = Logged::default();
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let due = [0, 1, 2, 9, 10, 11, 30].map(|seconds| logged.due(after(seconds)));
        assert_eq!(due, [Some(0), None, None, None, Some(3), None, Some(1)]);
    }
}
