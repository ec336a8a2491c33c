//! Batches the writes of a connection while the node is overloaded.
//!
//! HTTP/2 usually writes each reply by itself, and that system call costs more than everything else in a refusal. An
//! overloaded node would spend its time on refusing. It therefore writes to each connection only once a millisecond.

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
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// The longest time for which bytes are held back.
const DELAY: Duration = Duration::from_millis(1);
/// The most bytes that are held back.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// A connection whose flush may only start a timer. The timer wakes the connection's task, which then flushes again.
pub(super) struct Batching {
    io: Box<dyn Io>,
    is_overloaded: Arc<AtomicBool>,
    batch: BytesMut,
    due: Option<Pin<Box<Sleep>>>,
}

impl Batching {
    pub(super) fn new(io: Box<dyn Io>, is_overloaded: Arc<AtomicBool>) -> Self {
        Self { io, is_overloaded, batch: BytesMut::new(), due: None }
    }

    fn poll_write_batch(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.batch.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.batch))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.batch.advance(written),
            }
        }
        self.due = None;
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Batching {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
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
        if self.is_overloaded.load(Ordering::Relaxed) && self.batch.len() + bytes <= BATCH_BYTES_MAX {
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
        if !self.batch.is_empty()
            && self.due.get_or_insert_with(|| Box::pin(sleep(DELAY))).as_mut().poll(cx).is_pending()
        {
            return Poll::Ready(Ok(()));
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
    use futures::{FutureExt as _, StreamExt as _, stream};
    use hyper_util::rt::TokioIo;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tonic::transport::{Endpoint, Server};
    use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

    use super::*;
    use crate::handlers::incoming::Connection;

    #[tokio::test(start_paused = true)]
    async fn bytes_are_held_back_only_under_overload_and_keep_their_order() {
        let (here, mut client) = tokio::io::duplex(64);
        let is_overloaded = Arc::new(AtomicBool::new(true));
        let mut batching = Batching::new(Box::new(here), Arc::clone(&is_overloaded));
        batching.write_all(b"a").await.unwrap();
        batching.flush().await.unwrap();
        assert!(client.read_u8().now_or_never().is_none());
        is_overloaded.store(false, Ordering::Relaxed);
        batching.write_all(b"b").await.unwrap();
        assert_eq!(client.read_u16().now_or_never().unwrap().unwrap().to_be_bytes(), *b"ab");
        is_overloaded.store(true, Ordering::Relaxed);
        batching.write_all(b"c").await.unwrap();
        batching.shutdown().await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), b'c');
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_back_reply_is_sent_although_nothing_else_happens() {
        let (here, there) = tokio::io::duplex(1 << 16);
        let connection = Connection::new(Box::new(Batching::new(Box::new(here), Arc::new(true.into()))), None);
        let incoming = stream::iter([io::Result::Ok(connection)]).chain(stream::pending());
        let (_reporter, health) = tonic_health::server::health_reporter();
        tokio::spawn(Server::builder().add_service(health).serve_with_incoming(incoming));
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
