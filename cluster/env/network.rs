//! Connections.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs as _},
};

use async_trait::async_trait;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::Semaphore,
    task::spawn_blocking,
};

/// A TCP segment of this size fits into the smallest packet that IPv6 allows, and through all usual tunnels.
const SMALL_SEGMENT_BYTES: u32 = 1_200;
/// The names that are being resolved. Each takes a thread that cannot be interrupted, and the disks need those threads too.
static LOOKUPS: Semaphore = Semaphore::const_new(64);

/// A connection.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A listening socket.
#[async_trait]
pub trait Incoming: Send + 'static {
    /// The address it listens on (with the actual port if 0 was requested).
    fn local_addr(&self) -> SocketAddr;
    /// The next connection and its peer. An error concerns only one connection: continue to accept.
    async fn accept(&mut self) -> io::Result<(Box<dyn Io>, SocketAddr)>;
}

/// The only way to open and accept connections.
#[async_trait]
pub trait Network: Send + Sync + 'static {
    /// Connects to `host:port`.
    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Io>>;

    /// Connects like [`Network::connect`], but both ends send only small packets. Such a connection also works on a
    /// network that silently drops large packets.
    async fn connect_with_small_packets(&self, addr: &str) -> io::Result<Box<dyn Io>> {
        self.connect(addr).await
    }

    /// The addresses of `host:port`. The list is empty if this network does not tell them.
    async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        let _ = addr;
        Ok(Vec::new())
    }

    /// Listens on an address.
    async fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn Incoming>>;
}

/// TCP, without Nagle's delay.
#[derive(Debug, Default)]
pub struct TcpNetwork;

#[async_trait]
impl Network for TcpNetwork {
    async fn connect(&self, addr: &str) -> io::Result<Box<dyn Io>> {
        let stream = TcpStream::connect(&self.resolve(addr).await?[..]).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    async fn connect_with_small_packets(&self, addr: &str) -> io::Result<Box<dyn Io>> {
        let mut error = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
        for address in self.resolve(addr).await? {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            // Some systems refuse this option before the connection exists. Ordinary packets may still get through.
            drop(socket2::SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES));
            match socket.connect(address).await {
                Ok(stream) => {
                    stream.set_nodelay(true)?;
                    return Ok(Box::new(stream));
                }
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }

    async fn resolve(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = addr.parse() {
            return Ok(vec![address]);
        }
        let turn = LOOKUPS.acquire().await.map_err(io::Error::other)?;
        let name = addr.to_owned();
        let look_up = move || {
            let _turn = turn;
            name.to_socket_addrs().map(Iterator::collect)
        };
        spawn_blocking(look_up).await?
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn Incoming>> {
        let listener = TcpListener::bind(addr).await?;
        let local = listener.local_addr()?;
        Ok(Box::new(TcpIncoming { listener, local }))
    }
}

struct TcpIncoming {
    listener: TcpListener,
    local: SocketAddr,
}

#[async_trait]
impl Incoming for TcpIncoming {
    fn local_addr(&self) -> SocketAddr {
        self.local
    }

    async fn accept(&mut self) -> io::Result<(Box<dyn Io>, SocketAddr)> {
        let (stream, peer) = self.listener.accept().await?;
        stream.set_nodelay(true)?;
        Ok((Box::new(stream), peer))
    }
}
