//! Shares an overloaded node's reading among its connections.
//!
//! Without this, the node would read all that a flooded connection has sent before it looks at the next one. A
//! connection with a single report would then wait for seconds. Requests also age unseen while they lie in the socket,
//! so the node measures for how long it has not reached the end of them.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, ReadBuf},
    time::{Duration, Instant},
};

/// An overloaded node reads about this much from a connection before the other tasks have their turn.
const TURN_BYTES: usize = 32 << 10;

/// The unread requests of one connection. Only the connection's own task uses it.
#[derive(Default)]
pub(super) struct Backlog(Mutex<State>);

#[derive(Default)]
struct State {
    /// The first read since the socket was last empty.
    since: Option<Instant>,
    turn_bytes: usize,
}

impl Backlog {
    /// Call this whenever the connection's task runs. HTTP/2 reads again and again within one run.
    pub(super) fn begin_turn(&self) {
        self.0.lock().turn_bytes = 0;
    }

    /// For how long the overloaded node has been reading without reaching the end.
    pub(super) fn age(&self) -> Duration {
        self.0.lock().since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Reads from the connection, unless its turn is over.
    pub(super) fn poll_read(
        &self,
        io: Pin<&mut (impl AsyncRead + ?Sized)>,
        is_overloaded: bool,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.turn_bytes >= TURN_BYTES {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let filled_before = buf.filled().len();
        let read = io.poll_read(cx, buf);
        if is_overloaded && read.is_ready() {
            state.since.get_or_insert_with(Instant::now);
            state.turn_bytes += buf.filled().len() - filled_before;
        } else {
            state.since = None;
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncWriteExt as _, DuplexStream};

    use super::*;

    /// Runs the connection's task once, and returns the bytes that it has read.
    fn turn(backlog: &Backlog, socket: &mut DuplexStream, is_overloaded: bool) -> usize {
        let mut cx = Context::from_waker(Waker::noop());
        let mut bytes = 0;
        backlog.begin_turn();
        loop {
            let mut room = [0; 8 << 10];
            let mut buf = ReadBuf::new(&mut room);
            if backlog.poll_read(Pin::new(&mut *socket), is_overloaded, &mut cx, &mut buf).is_pending() {
                return bytes;
            }
            bytes += buf.filled().len();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_overloaded_node_reads_in_turns_and_the_backlog_ages_until_its_end() {
        let (mut socket, mut client) = tokio::io::duplex(1 << 20);
        let backlog = Backlog::default();
        client.write_all(&vec![0; 3 * TURN_BYTES]).await.unwrap();
        assert_eq!((turn(&backlog, &mut socket, false), backlog.age()), (3 * TURN_BYTES, Duration::ZERO));

        client.write_all(&vec![0; 2 * TURN_BYTES + 1]).await.unwrap();
        for seconds in 0..2 {
            assert_eq!((turn(&backlog, &mut socket, true), backlog.age().as_secs()), (TURN_BYTES, seconds));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!((turn(&backlog, &mut socket, true), backlog.age()), (1, Duration::ZERO));
    }
}
