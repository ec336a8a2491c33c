//! Outcomes in batches: few calls for many events, with bounded memory.
//!
//! A batch is a patient report, unless its wait could hold up the caller. That is the case if it is full, if a flush waits
//! for it, or if half of the room for pending events is in use.

use andante_macros::boxed;
use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    task::{self, JoinHandle, JoinSet},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::Code;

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
/// The deadline of one report. Events that it leaves open go to the end of the queue, so that a shard without a leader
/// does not hold up the events of the other shards.
const REPORT_WITHIN: Duration = Duration::from_secs(10);
/// The pause after such a report. A refusal comes at once, and must not be repeated at full speed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const LOG_RETRIES_EVERY: Duration = Duration::from_secs(60);
/// Kubernetes kills a process 30 seconds after it has asked it to stop.
const CLOSE_WITHIN: Duration = Duration::from_secs(25);

/// The configuration of an [`OutcomeBatcher`]. Values out of range are clamped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatcherConfig {
    /// Events per batch; at most 1,000.
    pub batch_events: usize,
    /// Longest time an event waits for its batch to fill.
    pub max_age: Duration,
    /// Concurrent batches.
    pub batches_in_flight: usize,
    /// Most pending events, waiting or in flight. At this limit [`OutcomeBatcher::send`] fails.
    pub pending_events: usize,
    /// Most bytes of pending events.
    pub pending_bytes: usize,
}

impl Default for BatcherConfig {
    fn default() -> Self {
        Self {
            batch_events: 500,
            max_age: Duration::from_millis(10),
            batches_in_flight: 4,
            pending_events: 10_000,
            pending_bytes: 8 << 20,
        }
    }
}

/// Why the batcher did not accept an event. Returns the event.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum SendError {
    /// The limit of pending events or bytes is reached. Store the event, and send it again later.
    #[error("too many outcomes are pending")]
    Full(OutcomeEvent),
    /// The batcher's runtime has shut down.
    #[error("the batcher is closed")]
    Closed(OutcomeEvent),
}

/// The result of one event. It is UNKNOWN if the batcher was closed before the event had a final status, and an error if
/// a node refused the whole batch as invalid. The event is reported even if the receipt is dropped.
#[derive(Debug)]
pub struct Receipt(oneshot::Receiver<Result<Reported, CallError>>);

impl Future for Receipt {
    type Output = Result<Reported, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| {
            // The batcher was closed, or the runtime shut down, before the event had a result.
            result.unwrap_or_else(|_| {
                let detail = "the batcher stopped before it had an answer".to_owned();
                Ok(Reported { detail, ..Reported::unanswered(true) })
            })
        })
    }
}

/// One pending event with its permits.
struct Item {
    /// Events are numbered in the order in which the worker receives them.
    number: u64,
    accepted: Instant,
    /// The attempts of earlier reports, and whether one of them may have counted the event.
    tries: u32,
    maybe_applied: bool,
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
/// is reported until its result is final or the batcher is closed.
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
    give_up: CancellationToken,
    /// It returns the events that it has given up.
    worker: JoinHandle<Vec<OutcomeEvent>>,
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
        let client = client.with_deadlines(Deadlines { report: REPORT_WITHIN, ..client.deadlines });
        // The two semaphores bound it.
        let (queue, accepted) = mpsc::unbounded_channel();
        let events = Arc::new(Semaphore::new(config.pending_events));
        let bytes = Arc::new(Semaphore::new(config.pending_bytes));
        let give_up = CancellationToken::new();
        let worker = Worker {
            leftovers: Leftovers::new(client.clone()),
            client,
            events: Arc::clone(&events),
            bytes: Arc::clone(&bytes),
            hurry: CancellationToken::new(),
            config,
            give_up: give_up.clone(),
            waiting: VecDeque::new(),
            next_number: 0,
            in_flight: Vec::new(),
            flushes: Vec::new(),
            calls: JoinSet::new(),
            log: Arc::default(),
        };
        Self {
            queue,
            events,
            bytes,
            events_max: config.pending_events,
            bytes_max: config.pending_bytes as u32,
            leftovers: Arc::downgrade(&worker.leftovers),
            give_up,
            worker: tokio::spawn(worker.run(accepted)),
        }
    }

    /// Accepts an event without waiting.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send(&self, event: OutcomeEvent) -> Result<Receipt, SendError> {
        let bytes = Arc::clone(&self.bytes).try_acquire_many_owned(self.cost(&event));
        let one = Arc::clone(&self.events).try_acquire_owned();
        match (one, bytes) {
            (Ok(one), Ok(bytes)) => self.enqueue(event, (one, bytes)),
            _ => Err(SendError::Full(event)),
        }
    }

    /// Accepts an event as soon as there is room. That suits a caller that reads from a durable queue.
    ///
    /// # Errors
    /// [`SendError::Closed`].
    #[boxed]
    pub async fn send_waiting(&self, event: OutcomeEvent) -> Result<Receipt, SendError> {
        let bytes = Arc::clone(&self.bytes).acquire_many_owned(self.cost(&event)).await;
        let one = Arc::clone(&self.events).acquire_owned().await;
        match (one, bytes) {
            (Ok(one), Ok(bytes)) => self.enqueue(event, (one, bytes)),
            _ => Err(SendError::Closed(event)),
        }
    }

    /// Reports the waiting events at once, and waits for the results of all earlier events, even through an outage.
    #[boxed]
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        if self.queue.send(Message::Flush(done)).is_ok() {
            // An error: the worker ended, and no event is pending.
            let _ended = flushed.await;
        }
    }

    /// Accepts no more events, and waits up to 25 seconds for the pending ones. Returns those that still have no final
    /// status, and logs their number. Store them and send them again later.
    #[boxed]
    pub async fn close(self) -> Vec<OutcomeEvent> {
        let Self { queue, give_up, mut worker, .. } = self;
        drop(queue);
        let ended = match timeout(CLOSE_WITHIN, &mut worker).await {
            Ok(ended) => ended,
            Err(_) => {
                give_up.cancel();
                worker.await
            }
        };
        // If the worker has panicked, its receipts resolve to UNKNOWN.
        let undelivered = ended.unwrap_or_default();
        if !undelivered.is_empty() {
            tracing::warn!(events = undelivered.len(), "outcomes were not confirmed before the batcher was closed");
        }
        undelivered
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
    ) -> Result<Receipt, SendError> {
        let (receipt, result) = oneshot::channel();
        // A token that is too long stays invalid, but can no longer make a node refuse the whole batch for its size.
        event.token.truncate(TOKEN_BYTES_MAX + 1);
        let pending = Pending::new(event, self.leftovers.upgrade());
        let accepted = Instant::now();
        let item = Item { number: 0, accepted, tries: 0, maybe_applied: false, pending, receipt, _permits: permits };
        match self.queue.send(Message::Item(item)) {
            Ok(()) => Ok(Receipt(result)),
            Err(mpsc::error::SendError(Message::Item(item))) => Err(SendError::Closed(item.pending.take())),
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
    /// Ends the batches in flight, and the worker.
    give_up: CancellationToken,
    waiting: VecDeque<Item>,
    next_number: u64,
    /// The task of each batch in flight, with the lowest number among its events.
    in_flight: Vec<(task::Id, u64)>,
    /// Flushes, each with the number below which all events must have results.
    flushes: Vec<(u64, oneshot::Sender<()>)>,
    /// Each call returns the events that still lack a final status.
    calls: JoinSet<Vec<Item>>,
    log: Arc<Mutex<Log>>,
}

impl Worker {
    async fn run(mut self, mut accepted: mpsc::UnboundedReceiver<Message>) -> Vec<OutcomeEvent> {
        let mut open = true;
        loop {
            self.dispatch(open);
            if self.is_held_up(open) {
                std::mem::take(&mut self.hurry).cancel();
            }
            self.answer_flushes();
            if !open && self.calls.is_empty() {
                self.waiting.make_contiguous().sort_by_key(|item| item.number);
                return self.waiting.into_iter().map(|item| item.pending.take()).collect();
            }
            let due = if self.can_send() { self.due() } else { None };
            tokio::select! {
                message = accepted.recv(), if open => match message {
                    Some(message) => self.collect(message, &mut accepted),
                    None => open = false,
                },
                Some(done) = self.calls.join_next_with_id(), if !self.calls.is_empty() => {
                    // A call that panicked has dropped its receipts, which resolves them.
                    let (ended, still_open) = done.unwrap_or_else(|error| (error.id(), Vec::new()));
                    self.in_flight.retain(|(id, _)| *id != ended);
                    self.waiting.extend(still_open);
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Handles a message and those queued behind it.
    fn collect(&mut self, message: Message, accepted: &mut mpsc::UnboundedReceiver<Message>) {
        let mut next = Some(message);
        while let Some(message) = next {
            match message {
                Message::Item(item) => {
                    self.waiting.push_back(Item { number: self.next_number, ..item });
                    self.next_number += 1;
                }
                Message::Flush(done) => self.flushes.push((self.next_number, done)),
            }
            next = if self.waiting.len() < self.config.batch_events { accepted.try_recv().ok() } else { None };
        }
    }

    /// When the next batch is sent even if it is not full.
    fn due(&self) -> Option<Instant> {
        Some(self.waiting.front()?.accepted + self.config.max_age)
    }

    fn can_send(&self) -> bool {
        self.calls.len() < self.config.batches_in_flight && !self.give_up.is_cancelled()
    }

    /// Whether the waiting events should be sent without waiting for more.
    fn is_urgent(&self, open: bool) -> bool {
        !open || !self.flushes.is_empty() || self.waiting.len() >= self.config.batch_events
    }

    /// Whether the caller waits for results, or may soon run out of room.
    fn is_held_up(&self, open: bool) -> bool {
        self.is_urgent(open)
            || self.events.available_permits() <= self.config.pending_events / 2
            || self.bytes.available_permits() <= self.config.pending_bytes / 2
    }

    /// Sends the batches that are full, due or flushed, within the limit of concurrent batches.
    fn dispatch(&mut self, open: bool) {
        while self.can_send() && self.due().is_some_and(|due| due <= Instant::now() || self.is_urgent(open)) {
            let hurry = (!self.is_held_up(open)).then(|| self.hurry.clone());
            let count = self.waiting.len().min(self.config.batch_events);
            let items: Vec<Item> = self.waiting.drain(..count).collect();
            let oldest = items.iter().map(|item| item.number).min().expect("an event is due");
            let call = report(self.client.clone(), items, hurry, self.give_up.clone(), Arc::clone(&self.log));
            self.in_flight.push((self.calls.spawn(call).id(), oldest));
        }
    }

    fn answer_flushes(&mut self) {
        // A caller that has stopped waiting must not keep the batches urgent.
        self.flushes.retain(|(_, done)| !done.is_closed());
        if self.flushes.is_empty() {
            return;
        }
        let in_flight = self.in_flight.iter().map(|(_, oldest)| *oldest);
        let oldest = in_flight.chain(self.waiting.iter().map(|item| item.number)).min().unwrap_or(self.next_number);
        for (_, done) in self.flushes.extract_if(.., |(below, _)| *below <= oldest) {
            // An error: the caller of `flush` has gone.
            let _gone = done.send(());
        }
    }
}

/// Reports one batch, and returns the events that still lack a final status. With `hurry` the report is patient.
async fn report(
    client: Client,
    items: Vec<Item>,
    hurry: Option<CancellationToken>,
    give_up: CancellationToken,
    log: Arc<Mutex<Log>>,
) -> Vec<Item> {
    let events = items.iter().map(|item| item.pending.event.clone()).collect();
    let call = async {
        match &hurry {
            Some(hurry) => client.report_patiently(events, hurry).await,
            None => client.report(events).await,
        }
    };
    let Some(reported) = give_up.run_until_cancelled(call).await else { return items };
    let results = match reported {
        Ok(results) => results,
        Err(error) if error.status().is_some_and(|status| status.code() == Code::InvalidArgument) => {
            tracing::warn!(events = items.len(), %error, "outcomes could not be reported");
            items.into_iter().for_each(|item| item.resolve(Err(error.clone())));
            return Vec::new();
        }
        // Other refusals can end, for example when an expired access token is renewed.
        Err(error) => vec![Reported { detail: error.to_string(), tries: 1, ..Reported::unanswered(true) }; items.len()],
    };
    log.lock().note(&results);
    let mut still_open = Vec::new();
    for (mut item, result) in items.into_iter().zip(results) {
        item.tries = item.tries.saturating_add(result.tries);
        item.maybe_applied |= result.maybe_applied;
        if result.open() {
            still_open.push(item);
        } else {
            let result = Reported { tries: item.tries, maybe_applied: item.maybe_applied, ..result };
            item.resolve(Ok(result));
        }
    }
    if !still_open.is_empty() {
        give_up.run_until_cancelled(sleep(RETRY_PAUSE)).await;
    }
    still_open
}

impl Item {
    fn resolve(self, answer: Result<Reported, CallError>) {
        self.pending.take();
        // An error: the caller dropped the receipt.
        let _dropped = self.receipt.send(answer);
    }
}

/// Callers may drop their receipts, so the log must show that events are not being counted.
#[derive(Default)]
struct Log {
    has_logged_invalid: bool,
    retry_logged: Option<Instant>,
}

impl Log {
    fn note(&mut self, results: &[Reported]) {
        if let Some(open) = results.iter().find(|result| result.open())
            && self.retry_logged.is_none_or(|logged| logged.elapsed() >= LOG_RETRIES_EVERY)
        {
            self.retry_logged = Some(Instant::now());
            tracing::warn!(cause = open.detail, "outcomes are pending and will be retried");
        }
        let is_invalid =
            |result: &&Reported| matches!(result.status, OutcomeStatus::InvalidToken | OutcomeStatus::InvalidEvent);
        if let Some(invalid) = results.iter().find(is_invalid)
            && !self.has_logged_invalid
        {
            self.has_logged_invalid = true;
            tracing::warn!(detail = invalid.detail, "an outcome was invalid, and only the first is logged");
        }
    }
}
