//! The clock, network, randomness and blocking work of tests on virtual time.
//!
//! A test with `#[tokio::test(start_paused = true)]` runs all its nodes and clients on its own thread. Time advances only
//! when every task waits, so the speed of the machine cannot cause a timeout. The state that the nodes of a test share
//! belongs to that thread.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use andante_env::{Blocking, CallerEnv, Clock, Incoming, Io, Network, Rng, SystemClock};
use tokio::{
    io::{AsyncBufRead as _, AsyncRead, AsyncWrite, BufReader, DuplexStream, ReadBuf, duplex},
    sync::mpsc,
    time::{Duration, Instant, Sleep, sleep},
};
use tonic::{async_trait, codegen::tokio_stream::Stream, transport::server::Connected};

/// Every test starts on Wednesday, 14 October 2026, at 10:10 UTC.
const START_MS: u64 = 1_791_972_600_000;
/// The time that bytes take through a pipe. Without it, a loop of calls would stop the clock.
const LATENCY: Duration = Duration::from_millis(1);
const PIPE_BYTES: usize = 256 << 10;
const FIRST_PORT: u16 = 20_000;

thread_local! {
    static STARTED: OnceCell<Instant> = const { OnceCell::new() };
    static DRAWS: Cell<u64> = const { Cell::new(0) };
    static PORTS: RefCell<BTreeMap<u16, mpsc::UnboundedSender<Pipe>>> = const { RefCell::new(BTreeMap::new()) };
}

/// The environment of a client.
pub fn caller_env() -> CallerEnv {
    CallerEnv { clock: Arc::new(VirtualClock::default()), network: Arc::new(Pipes), rng: Arc::new(SeededRng) }
}

/// Waits between two checks of a condition. A loop that only yields would stop the clock.
pub async fn wait_a_moment() {
    sleep(Duration::from_millis(5)).await;
}

/// The time of this test's [`VirtualClock`], or the machine's time if the test has not created one.
pub fn now_ms() -> u64 {
    match STARTED.with(|started| started.get().copied()) {
        Some(started) => VirtualClock(started).now_ms(),
        None => SystemClock::default().now_ms(),
    }
}

/// Follows tokio's clock from a fixed date. All such clocks of one test agree.
#[derive(Debug)]
pub struct VirtualClock(Instant);

impl Default for VirtualClock {
    fn default() -> Self {
        Self(STARTED.with(|started| *started.get_or_init(Instant::now)))
    }
}

impl Clock for VirtualClock {
    fn now_ms(&self) -> u64 {
        START_MS + self.0.elapsed().as_millis() as u64
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}

/// Draws from one sequence for each test, which is the same in every run.
pub struct SeededRng;

impl Rng for SeededRng {
    fn fill(&self, out: &mut [u8]) {
        for chunk in out.chunks_mut(8) {
            let mut hasher = DefaultHasher::new();
            DRAWS.replace(DRAWS.get() + 1).hash(&mut hasher);
            chunk.copy_from_slice(&hasher.finish().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// Runs blocking work as a task on the test's thread, where it takes no virtual time.
pub struct Inline;

impl Blocking for Inline {
    /// Only the real stores have workers of their own.
    fn spawn(&self, name: String, _work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, format!("there is no thread for {name} on virtual time")))
    }

    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::spawn(async move { work() });
    }
}

/// A network in memory. Only the port of an address matters, and each test has its own ports.
pub struct Pipes;

#[async_trait]
impl Network for Pipes {
    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Io>> {
        let port = addr.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.ok_or(io::ErrorKind::InvalidInput)?;
        sleep(LATENCY).await;
        let (near, far) = duplex(PIPE_BYTES);
        let accepted = PORTS.with_borrow(|ports| ports.get(&port)?.send(Pipe::new(far)).ok());
        accepted.ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(Pipe::new(near)))
    }

    async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        Ok(addr.parse().into_iter().collect())
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn Incoming>> {
        Ok(Box::new(PipeListener::bind(addr)?))
    }
}

/// Accepts connections until it is dropped. A tonic server takes it as a stream.
pub struct PipeListener {
    /// The address to connect to.
    pub addr: SocketAddr,
    waiting: mpsc::UnboundedReceiver<Pipe>,
}

impl PipeListener {
    /// Listens on a port that the test has never used.
    pub fn on_new_port() -> Self {
        Self::bind(([127, 0, 0, 1], 0).into()).expect("a new port is free")
    }

    fn bind(mut addr: SocketAddr) -> io::Result<Self> {
        PORTS.with_borrow_mut(|ports| {
            if addr.port() == 0 {
                addr.set_port(ports.keys().next_back().map_or(FIRST_PORT, |last| last + 1));
            }
            if ports.get(&addr.port()).is_some_and(|listener| !listener.is_closed()) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            let (sender, waiting) = mpsc::unbounded_channel();
            ports.insert(addr.port(), sender);
            Ok(Self { addr, waiting })
        })
    }
}

#[async_trait]
impl Incoming for PipeListener {
    fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    async fn accept(&mut self) -> io::Result<(Box<dyn Io>, SocketAddr)> {
        let pipe = self.waiting.recv().await.expect("the port stays registered");
        Ok((Box::new(pipe), ([127, 0, 0, 1], 0).into()))
    }
}

impl Stream for PipeListener {
    type Item = io::Result<Pipe>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.waiting.poll_recv(cx).map(|pipe| pipe.map(Ok))
    }
}

/// One end of a connection.
pub struct Pipe {
    io: BufReader<DuplexStream>,
    /// Ends when the buffered bytes may be read.
    arrival: Pin<Box<Sleep>>,
}

impl Pipe {
    fn new(io: DuplexStream) -> Self {
        Self { io: BufReader::with_capacity(PIPE_BYTES, io), arrival: Box::pin(sleep(Duration::ZERO)) }
    }
}

impl Connected for Pipe {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Pipe {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.io.buffer().is_empty() {
            if ready!(Pin::new(&mut self.io).poll_fill_buf(cx))?.is_empty() {
                return Poll::Ready(Ok(()));
            }
            self.arrival.as_mut().reset(Instant::now() + LATENCY);
        }
        ready!(self.arrival.as_mut().poll(cx));
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
