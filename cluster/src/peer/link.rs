//! The link to one peer: its queue, its pending calls, and the session that carries them.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, atomic::AtomicBool},
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::Stream;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::{
    sync::{Notify, oneshot, watch},
    time::timeout,
};

use super::{
    PeerHandler,
    outbox::Outbox,
    stats::{PeerStats, add},
};
use crate::{
    GroupId, NodeId, mutant,
    proto::{Frame, frame::Body},
};

/// Why a call has no answer.
#[derive(Debug, Clone, Error)]
pub(super) enum CallError {
    #[error("there is no link to the node")]
    NoLink,
    #[error("the connection to the peer broke")]
    Broken,
    #[error("the queue to the node is full")]
    Full,
    #[error("no answer within {} ms", .0.as_millis())]
    Timeout(Duration),
    #[error("the node answered: {0}")]
    Failed(String),
    #[error("the answer is invalid")]
    Invalid,
}

/// One stream of frames in each direction, from its opening until it breaks.
pub(super) type SessionId = u64;

#[derive(Default)]
struct State {
    session: Option<SessionId>,
    sessions: u64,
    outbox: Outbox,
    /// Calls without an answer yet.
    pending: HashMap<u64, oneshot::Sender<Result<Body, CallError>>>,
    calls: u64,
    sender: Option<Waker>,
    /// No session can start.
    closed: bool,
}

/// The link to one peer.
pub(super) struct Link {
    pub(super) peer: NodeId,
    stats: Arc<PeerStats>,
    state: Mutex<State>,
    session: watch::Sender<Option<SessionId>>,
    /// Notified when the outbox is empty.
    emptied: Notify,
    /// The peer's address may have changed: dial again at once.
    pub(super) redial: Notify,
    /// A task keeps a session with the peer.
    pub(super) dialed: AtomicBool,
    /// The state that the handler was notified of last.
    notified_up: Mutex<bool>,
    /// Held while a snapshot is sent: one at a time.
    pub(super) snapshots: Arc<tokio::sync::Mutex<()>>,
}

impl Link {
    pub(super) fn new(peer: NodeId, stats: Arc<PeerStats>) -> Arc<Self> {
        Arc::new(Self {
            peer,
            stats,
            state: Mutex::default(),
            session: watch::Sender::new(None),
            emptied: Notify::new(),
            redial: Notify::new(),
            dialed: AtomicBool::new(false),
            notified_up: Mutex::default(),
            snapshots: Arc::default(),
        })
    }

    /// Starts a session, which replaces the previous one. `None`: the link is closed.
    pub(super) fn begin(&self) -> Option<SessionId> {
        let mut state = self.state.lock();
        if state.closed {
            return None;
        }
        state.sessions += 1;
        let session = state.sessions;
        let lost = self.replace(&mut state, Some(session));
        drop(state);
        fail(lost);
        Some(session)
    }

    /// Whether there is a session.
    pub(super) fn is_up(&self) -> bool {
        self.session.borrow().is_some()
    }

    /// Ends a session, unless another one has replaced it. All its calls fail.
    pub(super) fn end(&self, session: SessionId) {
        let mut state = self.state.lock();
        if state.session != Some(session) {
            return;
        }
        let lost = self.replace(&mut state, None);
        drop(state);
        fail(lost);
    }

    /// Ends the current session, which is with a former start of the peer.
    pub(super) fn reset(&self) {
        let mut state = self.state.lock();
        let lost = self.replace(&mut state, None);
        drop(state);
        fail(lost);
    }

    /// Ends the current session; no other one can start.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let lost = self.replace(&mut state, None);
        drop(state);
        fail(lost);
    }

    fn replace(
        &self,
        state: &mut State,
        by: Option<SessionId>,
    ) -> HashMap<u64, oneshot::Sender<Result<Body, CallError>>> {
        state.session = by;
        state.outbox.clear();
        if let Some(sender) = state.sender.take() {
            sender.wake();
        }
        self.session.send_replace(by);
        self.emptied.notify_waiters();
        std::mem::take(&mut state.pending)
    }

    /// Waits until a session has ended or was replaced.
    pub(super) async fn ended(&self, session: SessionId) {
        // The sender lives in `self`.
        let _ = self.session.subscribe().wait_for(|now| *now != Some(session)).await;
    }

    /// Notifies the handler if the link was opened or has broken. Called after each change; the last notification is
    /// right even if calls overtake each other.
    pub(super) fn notify_changed(&self, handler: &dyn PeerHandler) {
        let mut notified_up = self.notified_up.lock();
        let up = self.state.lock().session.is_some();
        if std::mem::replace(&mut *notified_up, up) != up {
            handler.link_changed(self.peer, up);
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Waits until the outbox is empty.
    pub(super) async fn drained(&self) {
        loop {
            let emptied = self.emptied.notified();
            if self.state.lock().outbox.len() == 0 {
                return;
            }
            emptied.await;
        }
    }

    /// Calls the peer's replica of a group. The call is queued when this is first polled.
    pub(super) async fn call(
        &self,
        group: GroupId,
        body: Body,
        urgent: bool,
        limit: Duration,
    ) -> Result<Body, CallError> {
        let limit = if mutant!(RpcWithoutDeadline) { Duration::from_secs(3_600) } else { limit };
        let (call, answer) = self.begin_call(group, body, urgent).inspect_err(|_| add(&self.stats.calls_failed, 1))?;
        // Removes the call however the wait ends.
        let _pending = PendingCall { link: self, call };
        let answer = match timeout(limit, answer).await {
            Err(_) => Err(CallError::Timeout(limit)),
            Ok(Err(_)) => Err(CallError::Broken),
            Ok(Ok(Ok(Body::Failed(why)))) => Err(CallError::Failed(why)),
            Ok(Ok(answer)) => answer,
        };
        answer.inspect_err(|_| add(&self.stats.calls_failed, 1))
    }

    fn begin_call(
        &self,
        group: GroupId,
        body: Body,
        urgent: bool,
    ) -> Result<(u64, oneshot::Receiver<Result<Body, CallError>>), CallError> {
        let mut state = self.state.lock();
        if state.session.is_none() {
            return Err(CallError::NoLink);
        }
        state.calls += 1;
        let call = state.calls;
        let frame = Frame { group: group.0, call, body: Some(body) };
        state.outbox.push(frame, urgent).map_err(|_| CallError::Full)?;
        let (tx, rx) = oneshot::channel();
        state.pending.insert(call, tx);
        let sender = state.sender.take();
        drop(state);
        if let Some(sender) = sender {
            sender.wake();
        }
        Ok((call, rx))
    }

    /// Passes an answer to its call; ignored if the call has ended.
    pub(super) fn answered(&self, session: SessionId, call: u64, answer: Body) {
        let mut state = self.state.lock();
        let waiting = state.pending.remove(&call).filter(|_| state.session == Some(session));
        drop(state);
        if let Some(waiting) = waiting {
            // Fails if the call has just ended.
            let _ = waiting.send(Ok(answer));
        }
    }

    /// Sends a frame that expects no answer. Dropped if there is no session, if `session` has ended, or if the queue is
    /// full.
    pub(super) fn send(&self, session: Option<SessionId>, frame: Frame) {
        let mut state = self.state.lock();
        if state.session.is_none() || session.is_some_and(|session| state.session != Some(session)) {
            return;
        }
        if state.outbox.push(frame, true).is_err() {
            add(&self.stats.frames_dropped, 1);
        }
        let sender = state.sender.take();
        drop(state);
        if let Some(sender) = sender {
            sender.wake();
        }
    }

    /// The messages that a session sends; ends with the session.
    pub(super) fn outgoing(self: &Arc<Self>, session: SessionId) -> Outgoing {
        Outgoing { link: self.clone(), session }
    }
}

fn fail(calls: HashMap<u64, oneshot::Sender<Result<Body, CallError>>>) {
    for waiting in calls.into_values() {
        // Fails if the call has just ended.
        let _ = waiting.send(Err(CallError::Broken));
    }
}

/// Removes a call from the pending ones when dropped.
struct PendingCall<'a> {
    link: &'a Link,
    call: u64,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        self.link.state.lock().pending.remove(&self.call);
    }
}

/// The messages that a session sends. Each takes all frames queued since the previous one, without a timer.
pub(super) struct Outgoing {
    link: Arc<Link>,
    session: SessionId,
}

impl Stream for Outgoing {
    type Item = Vec<Frame>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Vec<Frame>>> {
        let mut state = self.link.state.lock();
        if state.session != Some(self.session) {
            return Poll::Ready(None);
        }
        let State { outbox, pending, .. } = &mut *state;
        let batch = outbox.next_batch(|call| pending.contains_key(&call));
        if outbox.len() == 0 {
            self.link.emptied.notify_waiters();
        }
        if batch.is_empty() {
            state.sender = Some(cx.waker().clone());
            return Poll::Pending;
        }
        add(&self.link.stats.frames_out, batch.len() as u64);
        add(&self.link.stats.batches_out, 1);
        Poll::Ready(Some(batch))
    }
}
