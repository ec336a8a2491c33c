//! The feed and the decision log.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use andante_env::Backoff;
use andante_macros::boxed;
use tokio::time::{Instant, sleep_until};
use tonic::{Code, Request, Status, Streaming};

use super::{
    Client,
    channel::Service,
    error::CallError,
    retry::{Failure, Kind},
};
use andante_api::{
    LOOK_UP_LISTENERS_MAX,
    v1::{self, feed_service_client::FeedServiceClient},
};

/// The waits before a broken stream is opened again.
const REOPEN: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// The largest message of a stream. One decision can have a bid for each candidate and campaign.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

fn feed(service: Service) -> FeedServiceClient<Service> {
    FeedServiceClient::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl Client {
    /// Creates a reader of the feed. An existing reader keeps its position and its options.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn create_feed_reader(
        &self,
        request: &v1::CreateFeedReaderRequest,
    ) -> Result<v1::CreateFeedReaderResponse, CallError> {
        let send = |service, request| async move { feed(service).create_feed_reader(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, request, send).await
    }

    /// Returns the hashes under which these listeners appear in the feed and the decision log, in order. The caller needs
    /// the role `privacy`.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn look_up_listeners(&self, listener_ids: &[String]) -> Result<Vec<v1::ListenerHashes>, CallError> {
        let mut listeners = Vec::with_capacity(listener_ids.len());
        for batch in listener_ids.chunks(LOOK_UP_LISTENERS_MAX) {
            let request = v1::LookUpListenersRequest { listener_ids: batch.to_vec() };
            let send = |service, request| async move { feed(service).look_up_listeners(request).await };
            let reply = self.call(Kind::Read, self.deadlines.campaigns, &request, send).await;
            listeners.extend(reply?.listeners);
        }
        Ok(listeners)
    }

    /// Deletes a reader, and drops the rows that only it has not acknowledged.
    ///
    /// # Errors
    /// See [`CallError`]. NOT_FOUND can also mean that an earlier attempt of this call has deleted the reader.
    #[boxed]
    pub async fn delete_feed_reader(&self, name: &str) -> Result<(), CallError> {
        let request = v1::DeleteFeedReaderRequest { name: name.to_owned() };
        let send = |service, request| async move { feed(service).delete_feed_reader(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, &request, send).await.map(|v1::DeleteFeedReaderResponse {}| ())
    }

    /// Returns the readers with their lag, and the size of the backlog.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn feed_status(&self) -> Result<v1::GetFeedStatusResponse, CallError> {
        let send = |service, request| async move { feed(service).get_feed_status(request).await };
        self.call(Kind::Read, self.deadlines.campaigns, &v1::GetFeedStatusRequest {}, send).await
    }

    /// Sets the limit of each shard's backlog.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn set_feed_limit(&self, limit_bytes: u64) -> Result<(), CallError> {
        let request = v1::SetFeedLimitRequest { limit_bytes };
        let send = |service, request| async move { feed(service).set_feed_limit(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, &request, send).await.map(|v1::SetFeedLimitResponse {}| ())
    }

    /// Reads the feed. The first call of [`FeedStream::next`] opens the stream.
    pub fn read_feed(&self, request: v1::ReadFeedRequest) -> FeedStream {
        FeedStream {
            client: self.clone(),
            cursors: request.cursors.iter().map(|cursor| (cursor.shard, cursor.clone())).collect(),
            request,
            caught_up: BTreeSet::new(),
            has_ended: false,
            connection: Connection::default(),
        }
    }

    #[boxed]
    async fn open_feed(&self, request: &v1::ReadFeedRequest) -> Result<Streaming<v1::ReadFeedResponse>, CallError> {
        // A deadline in the request would end the stream.
        let send = |service, request: Request<v1::ReadFeedRequest>| async move {
            feed(service).read_feed(request.into_inner()).await
        };
        self.call(Kind::Read, self.deadlines.campaigns, request, send).await
    }

    /// Records that a reader has stored all rows before these cursors. They cannot be read again.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn acknowledge_feed(&self, reader: &str, cursors: Vec<v1::FeedCursor>) -> Result<(), CallError> {
        let request = v1::AcknowledgeFeedRequest { reader: reader.to_owned(), cursors };
        let send = |service, request| async move { feed(service).acknowledge_feed(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, &request, send).await.map(|v1::AcknowledgeFeedResponse {}| ())
    }

    /// Fixes the bounds and the name of a reader's next batch of one shard. The response may name another batch.
    ///
    /// # Errors
    /// See [`CallError`].
    #[boxed]
    pub async fn reserve_feed_batch(
        &self,
        request: &v1::ReserveFeedBatchRequest,
    ) -> Result<v1::ReserveFeedBatchResponse, CallError> {
        let send = |service, request| async move { feed(service).reserve_feed_batch(request).await };
        self.call(Kind::Write, self.deadlines.campaigns, request, send).await
    }

    /// Watches the decisions for a sample of listeners. The first call of [`DecisionStream::next`] opens the stream.
    pub fn watch_decisions(&self, request: v1::WatchDecisionsRequest) -> DecisionStream {
        DecisionStream { client: self.clone(), request, connection: Connection::default() }
    }

    #[boxed]
    async fn open_decisions(
        &self,
        request: &v1::WatchDecisionsRequest,
    ) -> Result<Streaming<v1::WatchDecisionsResponse>, CallError> {
        // A deadline in the request would end the stream.
        let send = |service, request: Request<v1::WatchDecisionsRequest>| async move {
            feed(service).watch_decisions(request.into_inner()).await
        };
        self.call(Kind::Read, self.deadlines.campaigns, request, send).await
    }
}

/// A reader's rows from the feed. After an error the stream continues on any node, without repeating or skipping a row.
///
/// ```no_run
/// use andante_client::{Client, v1};
///
/// # async fn example(client: Client) -> Result<(), andante_client::CallError> {
/// client.create_feed_reader(&v1::CreateFeedReaderRequest { name: "audit".into(), ..Default::default() }).await?;
/// let mut feed = client.read_feed(v1::ReadFeedRequest { reader: "audit".into(), ..Default::default() });
/// while let Some(message) = feed.next().await? {
///     message.rows.iter().for_each(|row| println!("{} {}", row.campaign, row.amount_micros));
/// }
/// client.acknowledge_feed("audit", feed.cursors()).await
/// # }
/// ```
#[derive(Debug)]
pub struct FeedStream {
    client: Client,
    request: v1::ReadFeedRequest,
    cursors: BTreeMap<u32, v1::FeedCursor>,
    /// The shards that have been read to their end.
    caught_up: BTreeSet<u32>,
    has_ended: bool,
    connection: Connection<v1::ReadFeedResponse>,
}

impl FeedStream {
    /// Returns the next rows of one shard. Without `follow`, it returns `None` after the last rows. No row is lost if
    /// the future is dropped.
    ///
    /// # Errors
    /// The cluster has refused the request, or the stream has kept failing for [`crate::Deadlines::campaigns`]. If the
    /// error is [transient](CallError::transient), call this method again to keep trying.
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<v1::ReadFeedResponse>, CallError> {
        while !self.has_ended {
            let open = || {
                let request =
                    v1::ReadFeedRequest { cursors: self.cursors.values().cloned().collect(), ..self.request.clone() };
                let client = &self.client;
                async move { client.open_feed(&request).await }
            };
            match self.connection.next(&self.client, open).await? {
                Some(message) => {
                    self.note(&message);
                    return Ok(Some(message));
                }
                None if self.request.follow => self.connection.closed(&self.client)?,
                None => self.has_ended = true,
            }
        }
        Ok(None)
    }

    /// The place after the rows that [`FeedStream::next`] has returned, sorted by shard.
    pub fn cursors(&self) -> Vec<v1::FeedCursor> {
        self.cursors.values().cloned().collect()
    }

    fn note(&mut self, message: &v1::ReadFeedResponse) {
        let Some(cursor) = &message.cursor else { return };
        // Healthy shards answer on every new stream. That must not keep a read waiting for a dead shard for ever.
        if self.request.follow || !self.caught_up.contains(&cursor.shard) {
            self.connection.outage = None;
        }
        if message.caught_up {
            self.caught_up.insert(cursor.shard);
        }
        self.cursors.insert(cursor.shard, cursor.clone());
    }
}

/// The decisions and their placements for a sample of listeners. After an error the stream continues on any node. The records
/// that were on their way are then lost.
#[derive(Debug)]
pub struct DecisionStream {
    client: Client,
    request: v1::WatchDecisionsRequest,
    connection: Connection<v1::WatchDecisionsResponse>,
}

impl DecisionStream {
    /// Returns the next records of one node. An empty message comes whenever the stream has been opened.
    ///
    /// # Errors
    /// As for [`FeedStream::next`].
    #[boxed]
    pub async fn next(&mut self) -> Result<v1::WatchDecisionsResponse, CallError> {
        loop {
            let open = || self.client.open_decisions(&self.request);
            if let Some(message) = self.connection.next(&self.client, open).await? {
                self.connection.outage = None;
                return Ok(message);
            }
            self.connection.closed(&self.client)?;
        }
    }
}

/// A stream that is opened again after it breaks.
#[derive(Debug, Default)]
struct Connection<M> {
    stream: Option<Streaming<M>>,
    /// The owner clears it when the stream makes progress.
    outage: Option<Outage>,
}

#[derive(Debug, Clone, Copy)]
struct Outage {
    since: Instant,
    failures: u32,
    retry_at: Instant,
}

impl<M> Connection<M> {
    /// Returns the next message, or `None` if the node has ended the stream.
    async fn next<Opened>(&mut self, client: &Client, open: impl Fn() -> Opened) -> Result<Option<M>, CallError>
    where
        Opened: Future<Output = Result<Streaming<M>, CallError>>,
    {
        loop {
            let Some(stream) = &mut self.stream else {
                if let Some(outage) = self.outage {
                    sleep_until(outage.retry_at).await;
                }
                let opened = open().await.inspect_err(|_| {
                    self.fail(client);
                });
                self.stream = Some(opened?);
                continue;
            };
            match stream.message().await {
                Ok(message) => return Ok(message),
                Err(status) => self.broke(client, status)?,
            }
        }
    }

    /// Handles the end of a stream that should have gone on. A node ends its streams when it stops.
    fn closed(&mut self, client: &Client) -> Result<(), CallError> {
        self.broke(client, Status::unavailable("the node has closed the stream"))
    }

    fn broke(&mut self, client: &Client, status: Status) -> Result<(), CallError> {
        let deadline = client.deadlines.campaigns;
        let outage = self.fail(client);
        match Failure::of(&status) {
            // The access token may have been replaced. If not, the next attempt to open the stream is refused.
            Failure::Final if status.code() == Code::Unauthenticated && outage < deadline => Ok(()),
            Failure::Final => Err(CallError::Refused(status)),
            _ if outage >= deadline => Err(CallError::NotDone { deadline, status }),
            _ => Ok(()),
        }
    }

    /// Plans the next attempt, and returns how long the outage has lasted.
    fn fail(&mut self, client: &Client) -> Duration {
        let now = Instant::now();
        self.stream = None;
        let outage = self.outage.get_or_insert(Outage { since: now, failures: 0, retry_at: now });
        outage.retry_at = now + REOPEN.jittered_after(outage.failures, client.shared.nodes.pool.rng.u64());
        outage.failures = outage.failures.saturating_add(1);
        now - outage.since
    }
}
