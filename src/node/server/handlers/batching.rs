//! Batches the writes of a busy connection.
//!
//! HTTP/2 usually writes each reply by itself. That system call takes a fifth of a slate's time, and more than everything
//! else in a refusal.
//!
//! | situation | when a reply is written |
//! |---|---|
//! | It is the first one for a while. | At once |
//! | It closely follows another one. | When its thread has run the other tasks that are ready, together with their replies |
//! | The node is overloaded. | Once a millisecond, because the node would otherwise spend its time on refusing |

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use andante_cluster::env::Io;
use bytes::{Buf as _, BytesMut};
use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::yield_now,
    time::{Instant, sleep},
};

use super::backlog::Backlog;

/// How long an overloaded node holds bytes back.
const DELAY: Duration = Duration::from_millis(1);
/// A write this soon after the previous one shows that the connection has further requests in the queue.
const CLOSE: Duration = Duration::from_micros(200);
/// The most bytes that are held back.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// A connection whose flush may only start a wait. Its end wakes the connection's task, which then flushes again.
pub(super) struct Batching {
    io: Box<dyn Io>,
    is_overloaded: Arc<AtomicBool>,
    backlog: Arc<Backlog>,
    batch: BytesMut,
    due: Option<BoxFuture<'static, ()>>,
    /// Writes before this time are held back.
    busy_until: Instant,
}

impl Batching {
    pub(super) fn new(io: Box<dyn Io>, is_overloaded: Arc<AtomicBool>, backlog: Arc<Backlog>) -> Self {
        Self { io, is_overloaded, backlog, batch: BytesMut::new(), due: None, busy_until: Instant::now() }
    }

    fn poll_write_batch(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.batch.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.batch))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.batch.advance(written),
            }
            self.busy_until = Instant::now() + CLOSE;
        }
        self.due = None;
        Poll::Ready(Ok(()))
    }

    /// Begins the wait of a batch, unless it has begun. Returns `false` if the next bytes should be written at once.
    fn holds_back(&mut self) -> bool {
        if self.due.is_some() {
            return true;
        }
        let now = Instant::now();
        if self.is_overloaded.load(Ordering::Relaxed) {
            self.due = Some(sleep(DELAY).boxed());
        } else if now < self.busy_until {
            // A yield in this task would end at its next flush, which HTTP/2 may make without giving up the thread.
            self.due = Some(tokio::spawn(yield_now()).map(drop).boxed());
        }
        self.busy_until = now + CLOSE;
        self.due.is_some()
    }
}

impl AsyncRead for Batching {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { io, is_overloaded, backlog, .. } = &mut *self;
        backlog.poll_read(Pin::new(io), is_overloaded.load(Ordering::Relaxed), cx, buf)
    }
}

impl AsyncWrite for Batching {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = bufs.iter().map(|buf| buf.len()).sum();
        if self.batch.len() + bytes <= BATCH_BYTES_MAX && self.holds_back() {
            bufs.iter().for_each(|buf| self.batch.extend_from_slice(buf));
            return Poll::Ready(Ok(bytes));
        }
        ready!(self.poll_write_batch(cx))?;
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(due) = &mut self.due {
            if due.poll_unpin(cx).is_pending() {
                return Poll::Ready(Ok(()));
            }
            self.due = None;
        }
        ready!(self.poll_write_batch(cx))?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_batch(cx))?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::{
        rt::{TokioExecutor, TokioIo},
        server::conn::auto::Builder,
        service::TowerToHyperService,
    };
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tonic::transport::Endpoint;
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_other_tasks_only_if_it_closely_follows_another_one() {
        let (here, mut client) = tokio::io::duplex(64);
        let mut batching = Batching::new(Box::new(here), Arc::default(), Arc::default());
        for _ in 0..2 {
            batching.write_all(b"a").await.unwrap();
            assert_eq!(client.read_u8().now_or_never().unwrap().unwrap(), b'a');
            for byte in [b"b", b"c"] {
                batching.write_all(byte).await.unwrap();
                batching.flush().await.unwrap();
            }
            assert!(client.read_u8().now_or_never().is_none());
            sleep(DELAY).await;
            batching.flush().await.unwrap();
            assert_eq!(client.read_u16().now_or_never().unwrap().unwrap().to_be_bytes(), *b"bc");
            sleep(DELAY).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_are_held_back_under_overload_and_keep_their_order() {
        let (here, mut client) = tokio::io::duplex(64);
        let is_overloaded = Arc::new(AtomicBool::new(true));
        let mut batching = Batching::new(Box::new(here), Arc::clone(&is_overloaded), Arc::default());
        batching.write_all(b"a").await.unwrap();
        batching.flush().await.unwrap();
        assert!(client.read_u8().now_or_never().is_none());
        is_overloaded.store(false, Ordering::Relaxed);
        batching.write_all(b"b").await.unwrap();
        sleep(2 * DELAY).await;
        batching.flush().await.unwrap();
        assert_eq!(client.read_u16().now_or_never().unwrap().unwrap().to_be_bytes(), *b"ab");
        is_overloaded.store(true, Ordering::Relaxed);
        batching.write_all(b"c").await.unwrap();
        batching.shutdown().await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'c');
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_back_reply_is_sent_although_nothing_else_happens() {
        for is_overloaded in [false, true] {
            check_health_repeatedly(is_overloaded).await;
        }
    }

    async fn check_health_repeatedly(is_overloaded: bool) {
        let (here, there) = tokio::io::duplex(1 << 16);
        let batching = Batching::new(Box::new(here), Arc::new(is_overloaded.into()), Arc::default());
        let (_reporter, health) = tonic_health::server::health_reporter();
        tokio::spawn(async move {
            let service = TowerToHyperService::new(health);
            Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(batching), service).await
        });
        let mut pipe = Some(there);
        let connector = tower::service_fn(move |_| {
            std::future::ready(pipe.take().map(TokioIo::new).ok_or_else(|| io::Error::other("one connection only")))
        });
        let mut client = HealthClient::new(Endpoint::from_static("http://node").connect_with_connector_lazy(connector));
        for _ in 0..3 {
            let reply = tokio::time::timeout(10 * DELAY, client.check(HealthCheckRequest::default())).await;
            reply.expect("it comes in time").expect("the call succeeds");
        }
    }
}
