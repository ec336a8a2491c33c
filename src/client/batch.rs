//! Outcomes in batches: few calls for many events, with bounded memory.
//!
//! A batch is a patient report, unless its wait could hold up the caller. That is the case if it is full, if a flush waits
//! for it, or if half of the room for pending events is in use.

use andante_macros::boxed;
use std::{
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    task::{self, JoinHandle, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    Client, Reported,
    config::Deadlines,
    error::CallError,
    leftovers::{Leftovers, Pending},
};
use andante_api::{
    EVENTS_MAX,
    v1::{OutcomeEvent, OutcomeStatus},
};

/// Estimated memory of an event beside its token: the event, its receipt, its queue entries.
const OVERHEAD_BYTES: usize = 256;
/// No valid token is longer.
const TOKEN_BYTES_MAX: usize = 64;

/// The configuration of an [`OutcomeBatcher`]. Values out of range are clamped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatcherConfig {
    /// Events per batch; at most 1,000.
    pub batch_events: usize,
    /// Longest time an event waits for its batch to fill.
    pub max_age: Duration,
    /// Concurrent batches.
    pub batches_in_flight: usize,
    /// Most pending events, waiting or in flight. At this limit [`OutcomeBatcher::send`] waits.
    pub pending_events: usize,
    /// Most bytes of pending events.
    pub pending_bytes: usize,
    /// How long an event is retried: longer than a node's restart takes.
    pub deadline: Duration,
}

impl Default for BatcherConfig {
    fn default() -> Self {
        Self {
            batch_events: 500,
            max_age: Duration::from_millis(10),
            batches_in_flight: 4,
            pending_events: 10_000,
            pending_bytes: 8 << 20,
            deadline: Duration::from_secs(60),
        }
    }
}

/// The batcher is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the batcher is closed")]
pub struct Closed;

/// Why the batcher did not accept an event. Returns the event.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum TrySendError {
    /// The limit of pending events or bytes is reached.
    #[error("too many outcomes are pending")]
    Full(OutcomeEvent),
    /// The batcher is closed.
    #[error("the batcher is closed")]
    Closed(OutcomeEvent),
}

/// The result of one event: resolves when it is final, or when the deadline has passed (see [`Reported::open`]). May be
/// dropped; the event is reported all the same.
#[derive(Debug)]
pub struct Receipt(oneshot::Receiver<Result<Reported, CallError>>);

impl Future for Receipt {
    type Output = Result<Reported, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| {
            // The runtime shut down before the event had a result.
            result.unwrap_or_else(|_| {
                let detail = "the batcher stopped before it had an answer".to_owned();
                Ok(Reported { detail, ..Reported::unanswered(true) })
            })
        })
    }
}

/// One pending event with its permits.
struct Item {
    pending: Pending,
    receipt: oneshot::Sender<Result<Reported, CallError>>,
    _permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
}

enum Message {
    Item(Item),
    /// Acknowledged when all earlier events have results.
    Flush(oneshot::Sender<()>),
}

/// Reports outcomes in batches and resolves a [`Receipt`] for each. It never drops an event silently: an accepted event
/// is reported until its result is final or its deadline has passed.
///
/// A node may hold a batch for up to half a second, because that makes its events much cheaper. See
/// [`Client::report_patiently`]. [`OutcomeBatcher::flush`] and [`OutcomeBatcher::close`] end that wait.
///
/// Share it by reference or in an `Arc`. If it is dropped without [`OutcomeBatcher::close`], it still reports the
/// pending events. With [`Client::production`], the shutdown of the runtime waits up to ten seconds for that.
pub struct OutcomeBatcher {
    queue: mpsc::UnboundedSender<Message>,
    events: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    events_max: usize,
    bytes_max: u32,
    /// It is weak, because a batcher in a static variable is never dropped.
    leftovers: Weak<Leftovers>,
    worker: JoinHandle<()>,
}

impl OutcomeBatcher {
    /// Starts the task that reports; must be called within a tokio runtime.
    pub fn new(client: Client, config: BatcherConfig) -> Self {
        let config = BatcherConfig {
            batch_events: config.batch_events.clamp(1, EVENTS_MAX),
            batches_in_flight: config.batches_in_flight.max(1),
            pending_events: config.pending_events.clamp(1, Semaphore::MAX_PERMITS),
            pending_bytes: config.pending_bytes.clamp(1, u32::MAX as usize),
            ..config
        };
        let deadline = config.deadline.max(Duration::from_millis(1));
        let client = client.with_deadlines(Deadlines { report: deadline, ..client.deadlines });
        // The two semaphores bound it.
        let (queue, accepted) = mpsc::unbounded_channel();
        let events = Arc::new(Semaphore::new(config.pending_events));
        let bytes = Arc::new(Semaphore::new(config.pending_bytes));
        let worker = Worker {
            leftovers: Leftovers::new(client.clone()),
            client,
            events: Arc::clone(&events),
            bytes: Arc::clone(&bytes),
            hurry: CancellationToken::new(),
            config,
            waiting: Vec::new(),
            due: Instant::now(),
            next_batch: 0,
            in_flight: Vec::new(),
            flushes: Vec::new(),
            calls: JoinSet::new(),
            has_logged_invalid: Arc::default(),
        };
        Self {
            queue,
            events,
            bytes,
            events_max: config.pending_events,
            bytes_max: config.pending_bytes as u32,
            leftovers: Arc::downgrade(&worker.leftovers),
            worker: tokio::spawn(worker.run(accepted)),
        }
    }

    /// Accepts an event; waits while the limits are reached.
    ///
    /// # Errors
    /// The batcher is closed.
    #[boxed]
    pub async fn send(&self, event: OutcomeEvent) -> Result<Receipt, Closed> {
        let cost = self.cost(&event);
        let bytes = Arc::clone(&self.bytes).acquire_many_owned(cost).await.map_err(|_| Closed)?;
        let one = Arc::clone(&self.events).acquire_owned().await.map_err(|_| Closed)?;
        self.enqueue(event, (one, bytes)).map_err(|_| Closed)
    }

    /// Accepts an event unless a limit is reached.
    ///
    /// # Errors
    /// A limit is reached, or the batcher is closed. Returns the event.
    pub fn try_send(&self, event: OutcomeEvent) -> Result<Receipt, TrySendError> {
        if self.queue.is_closed() {
            return Err(TrySendError::Closed(event));
        }
        let cost = self.cost(&event);
        let bytes = Arc::clone(&self.bytes).try_acquire_many_owned(cost);
        let one = Arc::clone(&self.events).try_acquire_owned();
        match (one, bytes) {
            (Ok(one), Ok(bytes)) => self.enqueue(event, (one, bytes)).map_err(TrySendError::Closed),
            _ => Err(TrySendError::Full(event)),
        }
    }

    /// Reports the waiting events, and returns when all events accepted before have results.
    #[boxed]
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        if self.queue.send(Message::Flush(done)).is_ok() {
            // An error: the worker ended, and no event is pending.
            let _ended = flushed.await;
        }
    }

    /// Accepts no more events, and returns when all have results.
    #[boxed]
    pub async fn close(self) {
        let Self { queue, worker, .. } = self;
        drop(queue);
        // The worker ends with its queue. If it panics, its receipts resolve to UNKNOWN.
        let _ended = worker.await;
    }

    /// Accepted events without a result.
    pub fn pending_events(&self) -> usize {
        self.events_max - self.events.available_permits()
    }

    /// The event's bytes. A token above the limit takes the whole limit.
    fn cost(&self, event: &OutcomeEvent) -> u32 {
        u32::try_from(event.token.len() + OVERHEAD_BYTES).unwrap_or(u32::MAX).min(self.bytes_max)
    }

    fn enqueue(
        &self,
        mut event: OutcomeEvent,
        permits: (OwnedSemaphorePermit, OwnedSemaphorePermit),
    ) -> Result<Receipt, OutcomeEvent> {
        let (receipt, result) = oneshot::channel();
        // A token that is too long stays invalid, but can no longer make a node refuse the whole batch for its size.
        event.token.truncate(TOKEN_BYTES_MAX + 1);
        let pending = Pending::new(event, self.leftovers.upgrade());
        match self.queue.send(Message::Item(Item { pending, receipt, _permits: permits })) {
            Ok(()) => Ok(Receipt(result)),
            Err(mpsc::error::SendError(Message::Item(item))) => Err(item.pending.take()),
            Err(mpsc::error::SendError(Message::Flush(_))) => unreachable!("an item was sent"),
        }
    }
}

/// The reporting task.
struct Worker {
    client: Client,
    leftovers: Arc<Leftovers>,
    config: BatcherConfig,
    /// The room for pending events.
    events: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    /// Ends the wait of the batches in flight.
    hurry: CancellationToken,
    /// The next batch.
    waiting: Vec<Item>,
    /// When it is sent even if it is not full.
    due: Instant,
    next_batch: u64,
    /// Batches in flight, by their tasks.
    in_flight: Vec<(task::Id, u64)>,
    /// Flushes, each with the number below which all batches must be done.
    flushes: Vec<(u64, oneshot::Sender<()>)>,
    calls: JoinSet<()>,
    has_logged_invalid: Arc<AtomicBool>,
}

impl Worker {
    async fn run(mut self, mut accepted: mpsc::UnboundedReceiver<Message>) {
        let mut open = true;
        loop {
            self.dispatch(open);
            if self.is_held_up(open) {
                std::mem::take(&mut self.hurry).cancel();
            }
            self.answer_flushes();
            if !open && self.waiting.is_empty() && self.calls.is_empty() {
                return;
            }
            let accepts = self.waiting.len() < self.config.batch_events;
            let can_send = self.calls.len() < self.config.batches_in_flight;
            tokio::select! {
                message = accepted.recv(), if open && accepts => match message {
                    Some(message) => self.collect(message, &mut accepted),
                    None => open = false,
                },
                Some(done) = self.calls.join_next_with_id(), if !self.calls.is_empty() => {
                    // A call that panicked has dropped its receipts, which resolves them.
                    let ended = done.map_or_else(|error| error.id(), |(id, ())| id);
                    self.in_flight.retain(|(id, _)| *id != ended);
                }
                () = sleep_until(self.due), if can_send && accepts && !self.waiting.is_empty() => {}
            }
        }
    }

    /// Handles a message and those queued behind it, up to a full batch.
    fn collect(&mut self, message: Message, accepted: &mut mpsc::UnboundedReceiver<Message>) {
        let mut next = Some(message);
        while let Some(message) = next {
            match message {
                Message::Item(item) => {
                    if self.waiting.is_empty() {
                        self.due = Instant::now() + self.config.max_age;
                    }
                    self.waiting.push(item);
                }
                Message::Flush(done) => {
                    self.flushes.push((self.next_batch + u64::from(!self.waiting.is_empty()), done));
                }
            }
            next = if self.waiting.len() < self.config.batch_events { accepted.try_recv().ok() } else { None };
        }
    }

    /// Whether the caller waits for results, or may soon have to.
    fn is_held_up(&self, open: bool) -> bool {
        !open
            || !self.flushes.is_empty()
            || self.waiting.len() >= self.config.batch_events
            || self.events.available_permits() <= self.config.pending_events / 2
            || self.bytes.available_permits() <= self.config.pending_bytes / 2
    }

    /// Sends the waiting batch if it is full, due or flushed, within the limit of concurrent batches.
    fn dispatch(&mut self, open: bool) {
        let ready = !open
            || self.waiting.len() >= self.config.batch_events
            || self.due <= Instant::now()
            || self.flushes.iter().any(|(below, _)| *below > self.next_batch);
        if self.waiting.is_empty() || !ready || self.calls.len() >= self.config.batches_in_flight {
            return;
        }
        let hurry = (!self.is_held_up(open)).then(|| self.hurry.clone());
        let items = std::mem::take(&mut self.waiting);
        let call = self.calls.spawn(report(self.client.clone(), items, hurry, Arc::clone(&self.has_logged_invalid)));
        self.in_flight.push((call.id(), self.next_batch));
        self.next_batch += 1;
    }

    fn answer_flushes(&mut self) {
        let oldest = self.in_flight.iter().map(|(_, batch)| *batch).min().unwrap_or(self.next_batch);
        for (_, done) in self.flushes.extract_if(.., |(below, _)| *below <= oldest) {
            // An error: the caller of `flush` has gone.
            let _gone = done.send(());
        }
    }
}

/// Reports one batch. With `hurry` it is patient.
async fn report(
    client: Client,
    items: Vec<Item>,
    hurry: Option<CancellationToken>,
    has_logged_invalid: Arc<AtomicBool>,
) {
    let events = items.iter().map(|item| item.pending.event.clone()).collect();
    let reported = match &hurry {
        Some(hurry) => client.report_patiently(events, hurry).await,
        None => client.report(events).await,
    };
    log_losses(&reported, items.len(), &has_logged_invalid);
    let answers: Vec<Result<Reported, CallError>> = match reported {
        Ok(results) => results.into_iter().map(Ok).collect(),
        Err(error) => items.iter().map(|_| Err(error.clone())).collect(),
    };
    for (item, answer) in items.into_iter().zip(answers) {
        item.pending.take();
        // An error: the caller dropped the receipt.
        let _dropped = item.receipt.send(answer);
    }
}

/// Callers may drop their receipts, so the log must show that events were not counted.
fn log_losses(reported: &Result<Vec<Reported>, CallError>, events: usize, has_logged_invalid: &AtomicBool) {
    let results = match reported {
        Ok(results) => results,
        Err(error) => return tracing::warn!(events, %error, "outcomes could not be reported"),
    };
    let open = results.iter().filter(|result| result.open()).count();
    if open > 0 {
        tracing::warn!(events = open, "outcomes got no final status in time");
    }
    let is_invalid =
        |result: &&Reported| matches!(result.status, OutcomeStatus::InvalidToken | OutcomeStatus::InvalidEvent);
    if let Some(invalid) = results.iter().find(is_invalid)
        && !has_logged_invalid.swap(true, Ordering::Relaxed)
    {
        tracing::warn!(detail = invalid.detail, "an outcome was invalid, and only the first is logged");
    }
}
