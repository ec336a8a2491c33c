//! Connections to peers.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::OwnedSemaphorePermit,
    time::timeout,
};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};
use tonic::{
    Status,
    transport::{Channel, Endpoint, Uri, server::Connected},
};
use tower::service_fn;

use super::{
    addresses::AddressBook,
    hello::{self, Caller},
    paths::{Paths, Reaction},
    starts::Starts,
    stats::{PeerStats, add},
};
use crate::{
    NodeId,
    env::{Env, Io},
    proto::{Hello, NodeStart},
    security::PeerSecurity,
};

/// Resolving, connecting, TLS and greeting together.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection without traffic for this long is checked by a ping. Nodes send each other something every second, so a
/// connection that is in use needs no pings.
pub(super) const KEEPALIVE: Duration = Duration::from_millis(1_250);
/// The connection is closed if the ping has no answer for this long.
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Flow control: unread bytes in flight of one stream, and of a whole connection. Enough for 10 Gbit/s at 3 ms.
pub(super) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
pub(super) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Bytes of one HTTP/2 frame. Bigger frames cost less, but delay the other streams for longer.
pub(super) const HTTP2_FRAME_BYTES: u32 = 128 << 10;

/// A connection with an identified caller. Closed when the node stops.
pub(super) struct PeerIo {
    io: Box<dyn Io>,
    caller: Caller,
    stats: Arc<PeerStats>,
    closed: CancellationToken,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    _guard: DropGuard,
    /// Bytes that may still be read.
    left: u64,
    /// Held while the connection is open.
    _permit: Option<OwnedSemaphorePermit>,
}

impl PeerIo {
    /// A connection with a node. `closed` is cancelled when the connection is dropped.
    pub(super) fn of_node(io: Box<dyn Io>, node: NodeId, stats: Arc<PeerStats>, closed: CancellationToken) -> Self {
        Self::new(io, Caller { node: Some(node) }, stats, closed, u64::MAX, None)
    }

    /// A connection of an anonymous caller, which may send `max_bytes`.
    pub(super) fn of_anonymous(
        io: Box<dyn Io>,
        stats: Arc<PeerStats>,
        closed: CancellationToken,
        max_bytes: u64,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self::new(io, Caller { node: None }, stats, closed, max_bytes, Some(permit))
    }

    fn new(
        io: Box<dyn Io>,
        caller: Caller,
        stats: Arc<PeerStats>,
        closed: CancellationToken,
        left: u64,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Self {
        let closing = Box::pin(closed.clone().cancelled_owned());
        Self { io, caller, stats, closing, _guard: closed.clone().drop_guard(), closed, left, _permit: permit }
    }
}

impl Connected for PeerIo {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller
    }
}

fn stopped() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was closed")
}

impl AsyncRead for PeerIo {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.closing.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(stopped()));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buf);
        let bytes = (buf.filled().len() - before) as u64;
        add(&self.stats.bytes_in, bytes);
        let Some(left) = self.left.checked_sub(bytes) else {
            return Poll::Ready(Err(stopped()));
        };
        self.left = left;
        read
    }
}

impl PeerIo {
    fn written(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = &written {
            add(&self.stats.bytes_out, *bytes as u64);
        }
        written
    }
}

impl AsyncWrite for PeerIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.closed.is_cancelled() {
            return Poll::Ready(Err(stopped()));
        }
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.written(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.closed.is_cancelled() {
            return Poll::Ready(Err(stopped()));
        }
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.written(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Opens connections to peers, at their current addresses.
pub(super) struct Connector {
    pub(super) env: Env,
    pub(super) cluster_id: [u8; 16],
    pub(super) node_id: NodeId,
    pub(super) security: PeerSecurity,
    pub(super) addresses: Mutex<AddressBook>,
    pub(super) starts: Starts,
    pub(super) paths: Paths,
    pub(super) stats: Arc<PeerStats>,
    /// Cancelled when the node stops.
    pub(super) closed: CancellationToken,
}

impl Connector {
    /// The address of a node, as far as it is known.
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        let address = self.addresses.lock().get(node).map(str::to_owned);
        address.or_else(|| self.starts.address(node))
    }

    /// Opens a connection to a node, on which the first message is a greeting. Has no timeout.
    pub(super) async fn open(&self, address: &str, node: NodeId) -> io::Result<Box<dyn Io>> {
        self.security.connect(self.dial(address, node).await?, node).await
    }

    /// Opens a TCP connection to the machine of a node. Has no timeout.
    pub(super) async fn dial(&self, address: &str, node: NodeId) -> io::Result<Box<dyn Io>> {
        match self.paths.needs_small_packets(node) {
            true => self.env.network.connect_with_small_packets(address).await,
            false => self.env.network.connect(address).await,
        }
    }

    /// This node's greeting to another one.
    pub(super) fn hello(&self, to_node_id: NodeId) -> Hello {
        let cluster_id = Bytes::copy_from_slice(&self.cluster_id);
        let start = Some(self.starts.own());
        Hello { cluster_id, node_id: self.node_id, to_node_id, start, ..Hello::default() }
    }

    /// Greets a node, or any node if `node` is 0, and takes note if it refuses this start as a copy.
    pub(super) async fn greet(&self, io: &mut Box<dyn Io>, node: NodeId) -> io::Result<Option<NodeStart>> {
        hello::greet(io, &self.hello(node)).await.inspect_err(|e| {
            if let Some(by) = hello::superseded(e) {
                self.starts.refused_by_peer(by);
            }
        })
    }

    /// Connects to whichever node of the cluster answers at an address. A certificate outlives the removal of its node,
    /// so a certified node must also pass `is_member`.
    pub(super) async fn connect_any(&self, address: &str, is_member: impl Fn(NodeId) -> bool) -> io::Result<Channel> {
        let connected = async {
            let io = self.env.network.connect(address).await?;
            let (mut io, certified) = self.security.connect_any(io).await?;
            if let Some(node) = certified.filter(|node| *node != self.node_id && !is_member(*node)) {
                return Err(io::Error::other(format!("node {node} at {address} is not a peer of this node")));
            }
            if self.greet(&mut io, 0).await?.is_some_and(|start| start.nonce == self.starts.own().nonce) {
                return Err(io::Error::other("this address belongs to this node itself"));
            }
            let io = PeerIo::of_node(io, certified.unwrap_or_default(), self.stats.clone(), self.closed.child_token());
            channel_over(io).await.map_err(|e| io::Error::other(with_causes(&e)))
        };
        timeout(CONNECT_TIMEOUT, connected).await?
    }

    /// Connects to a node, through a third node if that is the only way.
    async fn connect(&self, node: NodeId) -> io::Result<PeerIo> {
        // A direct attempt that is known to fail would cost its whole timeout.
        let known = self.paths.via(node).filter(|via| self.paths.relays(node).contains(via));
        if let Some(io) = self.connect_through(known.into_iter(), node).await {
            return Ok(io);
        }
        match self.connect_directly(node).await {
            Ok(io) => Ok(io),
            Err(error) => self.connect_through(self.paths.relays(node).into_iter(), node).await.ok_or(error),
        }
    }

    /// Connects to a node at its known address, and records whether its machine was silent.
    pub(super) async fn connect_directly(&self, node: NodeId) -> io::Result<PeerIo> {
        let address = self.address(node);
        let address = address.ok_or_else(|| io::Error::other(format!("the address of node {node} is not known")))?;
        let mut reaction = Reaction::Silent;
        let connected = self.connect_at(node, &address, &mut reaction).await;
        self.paths.set_reaction(node, reaction);
        connected
    }

    /// Connects to a node at an address. Fails if another node answers there, or a copy of the node. Sets `reaction`
    /// if the machine at the address accepts or refuses the connection.
    pub(super) async fn connect_at(&self, node: NodeId, address: &str, reaction: &mut Reaction) -> io::Result<PeerIo> {
        let connected = async {
            let dialled = self.dial(address, node).await;
            *reaction = match &dialled {
                Ok(_) => Reaction::Accepted,
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Reaction::Refused,
                Err(_) => Reaction::Silent,
            };
            let mut io = self.security.connect(dialled?, node).await?;
            let start = self.greet(&mut io, node).await?;
            io::Result::Ok((io, start))
        };
        let (io, start) = match timeout(CONNECT_TIMEOUT, connected).await {
            Ok(connected) => {
                connected.map_err(|e| io::Error::new(e.kind(), format!("node {node} at {address}: {e}")))?
            }
            Err(_) => {
                if *reaction == Reaction::Accepted {
                    *reaction = Reaction::Stalled;
                }
                let what = format!("node {node} at {address} did not answer within {} ms", CONNECT_TIMEOUT.as_millis());
                return Err(io::Error::new(io::ErrorKind::TimedOut, what));
            }
        };
        // The node may still be known at a former address.
        let admitted = self.admit(node, start).await;
        admitted.map_err(|refused| io::Error::new(io::ErrorKind::PermissionDenied, refused.why))?;
        Ok(PeerIo::of_node(io, node, self.stats.clone(), self.closed.child_token()))
    }

    /// A channel to a peer that connects on first use and after a broken connection.
    pub(super) fn channel(self: &Arc<Self>, node: NodeId) -> Channel {
        endpoint().connect_with_connector_lazy(self.service(node))
    }

    /// A channel to a peer, already connected.
    pub(super) async fn connected(self: &Arc<Self>, node: NodeId) -> Result<Channel, tonic::transport::Error> {
        endpoint().connect_with_connector(self.service(node)).await
    }

    fn service(
        self: &Arc<Self>,
        node: NodeId,
    ) -> impl tower::Service<Uri, Response = TokioIo<PeerIo>, Error = io::Error, Future: Send> + Send + 'static {
        let this = self.clone();
        service_fn(move |_: Uri| {
            let this = this.clone();
            async move { this.connect(node).await.map(TokioIo::new) }
        })
    }
}

/// A channel over one connection. It never reconnects.
pub(super) async fn channel_over(io: impl Io) -> Result<Channel, tonic::transport::Error> {
    let io = Mutex::new(Some(TokioIo::new(io)));
    let connector = service_fn(move |_: Uri| {
        let io = io.lock().take();
        async move { io.ok_or_else(|| io::Error::other("the connection broke")) }
    });
    endpoint().connect_with_connector(connector).await
}

/// Settings of connections between nodes.
fn endpoint() -> Endpoint {
    // The name is never resolved: the connector knows the address.
    Endpoint::from_static("http://node.andante")
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES)
        // Answers to calls that were given up count as errors of the peer; after 1,024 the connection would break.
        .http2_max_local_error_reset_streams(None::<usize>)
}

/// An error with its causes: tonic's own text is only "transport error", or repeats everything.
pub(super) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let text = |error: &(dyn std::error::Error + 'static)| match error.downcast_ref::<Status>() {
        Some(status) => status.message().to_owned(),
        None => error.to_string(),
    };
    let mut message = text(error);
    let mut cause = error.source();
    while let Some(error) = cause {
        let why = text(error);
        if !message.ends_with(&why) {
            message = format!("{message}: {why}");
        }
        cause = error.source();
    }
    message
}
