//! Incoming connections for gRPC and HTTP: bounded, counted, with TLS if configured. Those that say nothing lose their
//! permit.

use std::{
    future::{pending, ready},
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use andante_base::{
    access::{Person, ServerTls},
    metrics::Metrics,
};
use andante_cluster::env::{Incoming, Io};
use futures::{Stream, StreamExt as _, future::BoxFuture, stream};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

/// Pause after a failed accept. Its usual cause, a lack of file descriptors, lasts longer than an immediate retry.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The shortest time between two warnings that all connections are in use.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Beyond its limit, the gRPC port has a quarter as many spare permits, within these bounds.
const SPARE_MIN: usize = 4;
const SPARE_MAX: usize = 256;
/// A client in a spare permit is asked to leave after this time, so that an operator's command soon gets its turn.
pub(super) const SPARE_TURN: Duration = Duration::from_secs(1);

/// Time for a TLS handshake, which takes two round trips and some computation.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the first bytes of HTTP/2, which clients send at once. Later HTTP/2 finds silent connections by pings.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest silence of a new connection while less than half of the permits are free: others may be waiting for its own.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(2);
/// Time to answer the farewell of a server that stops. It contains a ping, which living clients answer at once.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(2);
/// Each HTTP/2 connection begins with these bytes, `PRI * HTTP/2.0` and some more.
const PREFACE_BYTES: usize = 24;
/// The first letters of that preface and of a browser's `GET`. TLS never begins with them.
const PLAIN_BEGINS: [u8; 2] = *b"PG";

/// A connection with its permit.
pub(crate) struct Connection {
    io: Box<dyn Io>,
    /// The first byte, if it was read to see whether the client uses TLS.
    first: Option<u8>,
    /// The port has TLS, but the client does not use it.
    lacks_tls: bool,
    /// A page of the console has opened it.
    is_of_page: bool,
    person: Option<Arc<Person>>,
    /// Bytes that must arrive before the client's time is over.
    awaited: usize,
    time_over: BoxFuture<'static, ()>,
    /// Few permits were left when it came.
    crowded: bool,
    /// It came when the limit was reached.
    pub(super) is_spare: bool,
    /// The client has got a farewell that it must answer.
    farewell: Arc<AtomicBool>,
    /// Tells of the connection's end by being dropped.
    _open: Option<oneshot::Sender<()>>,
    _permit: Option<Permit>,
}

/// The connections that a server accepts at once.
pub(crate) struct ConnectionLimit {
    count: usize,
    /// The free permits with the spare ones, and without them.
    free: Arc<Semaphore>,
    lasting: Arc<Semaphore>,
    open: Gauge,
}

impl ConnectionLimit {
    /// `open` shows how many are taken.
    pub(crate) fn new(count: usize, open: Gauge) -> Self {
        Self { count, free: Arc::new(Semaphore::new(count)), lasting: Arc::new(Semaphore::new(count)), open }
    }

    /// The next connection, once there is a permit for it. More connections wait in the listener's queue.
    pub(crate) async fn accept(&self, incoming: &mut dyn Incoming) -> Option<Connection> {
        // The semaphore is never closed.
        let permit = Arc::clone(&self.free).acquire_owned().await.ok()?;
        loop {
            match incoming.accept().await {
                Ok((io, _peer)) => {
                    self.open.inc();
                    let lasting = Arc::clone(&self.lasting).try_acquire_owned().ok();
                    let is_spare = lasting.is_none();
                    let permit = Permit { open: self.open.clone(), _lasting: lasting, _permit: permit };
                    let crowded = 2 * self.lasting.available_permits() < self.count;
                    return Some(Connection { crowded, is_spare, ..Connection::new(io, Some(permit)) });
                }
                Err(error) => {
                    tracing::warn!(%error, "connection not accepted");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// One of the connections allowed at once, counted as open until it is dropped.
pub(super) struct Permit {
    open: Gauge,
    _lasting: Option<OwnedSemaphorePermit>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.open.dec();
    }
}

impl Connection {
    pub(super) fn new(io: Box<dyn Io>, permit: Option<Permit>) -> Self {
        Self {
            io,
            first: None,
            lacks_tls: false,
            is_of_page: false,
            person: None,
            awaited: 0,
            time_over: Box::pin(pending()),
            crowded: false,
            is_spare: false,
            farewell: Arc::default(),
            _open: None,
            _permit: permit,
        }
    }

    /// A connection inside the process, over which a page calls the API.
    pub(super) fn of_page(io: Box<dyn Io>, person: Option<Arc<Person>>) -> Self {
        Self { is_of_page: true, person, ..Self::new(io, None) }
    }

    pub(super) fn arrival(&self) -> Arrival {
        Arrival {
            lacks_tls: self.lacks_tls,
            is_of_page: self.is_of_page,
            is_spare: self.is_spare,
            person: self.person.clone(),
        }
    }

    /// How long its client may be silent at first, if it may usually be silent for this time.
    pub(crate) fn time_limit(&self, usual: Duration) -> Duration {
        if self.crowded { usual.min(CROWDED_TIMEOUT) } else { usual }
    }

    /// The same connection; it breaks unless this number of bytes arrives before the time is over.
    pub(crate) fn awaiting(self, bytes: usize, time_over: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { awaited: bytes, time_over: Box::pin(time_over), ..self }
    }

    /// To be set before the client gets the farewell of a server that stops: the connection then breaks unless the
    /// client answers.
    pub(crate) fn farewell(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.farewell)
    }

    /// Resolves when the connection is dropped.
    pub(crate) fn closed(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let (open, closed) = oneshot::channel();
        self._open = Some(open);
        async move {
            // An error, since nothing is ever sent.
            let _ = closed.await;
        }
    }
}

/// All gRPC connections, in an endless stream. With TLS, each appears after its handshake.
pub(crate) fn connections(
    incoming: Box<dyn Incoming>,
    max: usize,
    tls: Option<&ServerTls>,
    metrics: &Metrics,
    draining: watch::Receiver<bool>,
) -> impl Stream<Item = Connection> + use<> {
    let connections = ConnectionLimit::new(max, metrics.grpc_connections.clone());
    connections.free.add_permits((max / 4).clamp(SPARE_MIN, SPARE_MAX));
    metrics.grpc_connections_allowed.set(max as i64);
    let plain = stream::unfold(
        (incoming, connections, Instant::now()),
        |(mut incoming, connections, mut warn_at)| async move {
            if connections.lasting.available_permits() == 0 && Instant::now() >= warn_at {
                warn_at = Instant::now() + WARN_EVERY;
                tracing::warn!(
                    limit = connections.count,
                    "all connections are in use, so new clients take turns. Raise max_connections"
                );
            }
            let connection = connections.accept(&mut *incoming).await?;
            Some((connection, (incoming, connections, warn_at)))
        },
    );
    let connections = match tls {
        None => plain.left_stream(),
        Some(tls) => {
            let acceptor = tls.acceptor();
            let failed = metrics.failed_handshakes.clone();
            let handshakes = plain.map(move |connection| handshake(connection, acceptor.clone(), failed.clone()));
            // Slow or hostile clients do not delay others: handshakes run concurrently, each with a timeout.
            handshakes.buffer_unordered(max).filter_map(ready).right_stream()
        }
    };
    connections.map(move |connection| {
        let limit = connection.time_limit(PREFACE_TIMEOUT);
        let drains = until_draining(draining.clone());
        connection.awaiting(PREFACE_BYTES, async move {
            tokio::select! {
                () = sleep(limit) => {}
                // Nothing is lost: the client has asked for nothing yet.
                () = drains => {}
            }
        })
    })
}

/// Resolves when the server drains, or has ended.
pub(crate) async fn until_draining(mut draining: watch::Receiver<bool>) {
    let _ = draining.wait_for(|draining| *draining).await;
}

/// The same connection with TLS; `None`: the handshake failed. A client that speaks HTTP without TLS keeps its
/// connection, so that its calls can be told what they lack.
async fn handshake(mut plain: Connection, acceptor: TlsAcceptor, failed: Counter) -> Option<Connection> {
    let limit = plain.time_limit(HANDSHAKE_TIMEOUT);
    let Connection { crowded, is_spare, .. } = plain;
    let shaken = async move {
        let first = plain.read_u8().await?;
        plain.first = Some(first);
        if PLAIN_BEGINS.contains(&first) {
            plain.lacks_tls = true;
            return Ok(plain);
        }
        let tls = acceptor.accept(plain).await?;
        io::Result::Ok(Connection { crowded, is_spare, ..Connection::new(Box::new(tls), None) })
    };
    let why = match timeout(limit, shaken).await {
        Ok(Ok(connection)) => {
            if connection.lacks_tls {
                failed.inc();
            }
            return Some(connection);
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it did not finish within {limit:?}"),
    };
    failed.inc();
    tracing::debug!(why, "TLS handshake failed");
    None
}

/// What each call knows of its connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct Arrival {
    /// The port has TLS, but the client does not use it.
    pub(crate) lacks_tls: bool,
    /// A page of the console makes the call.
    pub(crate) is_of_page: bool,
    /// The connection has a spare permit.
    pub(crate) is_spare: bool,
    /// The person for whom the page calls. It belongs to the connection, so no header of a call can claim it.
    pub(crate) person: Option<Arc<Person>>,
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.awaited == 0 && this.farewell.swap(false, Ordering::Relaxed) {
            // A server that stops would wait for clients that are gone.
            this.awaited = 1;
            this.time_over = Box::pin(sleep(FAREWELL_TIMEOUT));
        }
        if buf.remaining() > 0
            && let Some(first) = this.first.take()
        {
            buf.put_slice(&[first]);
            this.awaited = this.awaited.saturating_sub(1);
            return Poll::Ready(Ok(()));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut this.io).poll_read(cx, buf);
        this.awaited = this.awaited.saturating_sub(buf.filled().len() - before);
        if read.is_pending() && this.awaited > 0 && this.time_over.as_mut().poll(cx).is_ready() {
            this.awaited = 0;
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use futures::FutureExt as _;
    use tokio::io::{AsyncWriteExt as _, DuplexStream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_says_too_little_breaks_and_one_that_speaks_may_be_silent_afterwards() {
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        for (said, breaks) in [(0, true), (1, true), (PREFACE_BYTES - 1, true), (PREFACE_BYTES, false)] {
            let (here, mut client) = tokio::io::duplex(64);
            let mut connection = Connection::new(Box::new(here), None).awaiting(PREFACE_BYTES, sleep(PREFACE_TIMEOUT));
            client.write_all(&preface[..said]).await.unwrap();
            let mut received = vec![0; said];
            connection.read_exact(&mut received).await.unwrap();
            assert_eq!(received, preface[..said]);
            let next = timeout(2 * PREFACE_TIMEOUT, connection.read_u8()).await;
            let broken = matches!(next, Ok(Err(error)) if error.kind() == io::ErrorKind::TimedOut);
            assert_eq!(broken, breaks, "after {said} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_breaks_if_its_client_does_not_answer_the_farewell() {
        for answers in [true, false] {
            let (here, mut client) = tokio::io::duplex(64);
            let mut connection = Connection::new(Box::new(here), None);
            assert!(timeout(2 * FAREWELL_TIMEOUT, connection.read_u8()).await.is_err(), "before, it may be silent");
            connection.farewell().store(true, Ordering::Relaxed);
            if answers {
                client.write_all(b"!").await.unwrap();
                connection.read_u8().await.unwrap();
            }
            let next = timeout(2 * FAREWELL_TIMEOUT, connection.read_u8()).await;
            assert_eq!(next.is_err(), answers, "{next:?}");
        }
    }

    /// A client that says nothing, again and again.
    struct Silent(Vec<DuplexStream>);

    #[tonic::async_trait]
    impl Incoming for Silent {
        fn local_addr(&self) -> SocketAddr {
            SocketAddr::from(([127, 0, 0, 1], 0))
        }

        async fn accept(&mut self) -> io::Result<(Box<dyn Io>, SocketAddr)> {
            let (here, there) = tokio::io::duplex(64);
            self.0.push(there);
            Ok((Box::new(here), self.local_addr()))
        }
    }

    #[tokio::test]
    async fn silent_connections_have_less_time_when_few_places_are_left() {
        let connections = ConnectionLimit::new(4, Gauge::default());
        let mut clients = Silent(Vec::new());
        let mut taken = Vec::new();
        for crowded in [false, false, true, true] {
            let connection = connections.accept(&mut clients).await.unwrap();
            let limit = if crowded { CROWDED_TIMEOUT } else { PREFACE_TIMEOUT };
            assert_eq!(connection.time_limit(PREFACE_TIMEOUT), limit, "{} are taken", taken.len());
            taken.push(connection);
        }
        assert!(connections.accept(&mut clients).now_or_never().is_none(), "the fifth waits");
        taken.clear();
        assert_eq!(connections.open.get(), 0);
        assert!(!connections.accept(&mut clients).await.unwrap().crowded);
    }

    #[tokio::test]
    async fn the_first_byte_is_read_again_and_counts() {
        let (here, mut client) = tokio::io::duplex(64);
        let mut connection = Connection::new(Box::new(here), None).awaiting(3, pending());
        connection.first = Some(b'P');
        client.write_all(b"RI").await.unwrap();
        let mut received = [0; 3];
        connection.read_exact(&mut received).await.unwrap();
        assert_eq!((&received, connection.awaited), (b"PRI", 0));
    }

    #[tokio::test]
    async fn whoever_waits_for_the_end_of_a_connection_learns_of_it() {
        let (here, _client) = tokio::io::duplex(64);
        let mut connection = Connection::new(Box::new(here), None);
        let closed = connection.closed();
        drop(connection);
        closed.await;
    }
}
