//! Readers of the feed. Each reads through any node and acknowledges what it has read. At the end of a run, all of them
//! read the rest.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use andante_api::v1::{self, feed_service_client::FeedServiceClient};
use andante_base::rpc::Method;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::{
    events::ClientEvent,
    world::{
        client::{Client, Purpose, Stage},
        rpc::Route,
    },
};

/// How a reader behaves.
pub struct Habits {
    /// The reader's name.
    pub name: &'static str,
    all_outcomes: bool,
    /// Whether its stream stays open while the clients have new work.
    follows: bool,
    /// When it is created, after the start of the run.
    created_ms: RangeInclusive<u64>,
    /// The pause after a read that has ended without an error.
    pause_ms: RangeInclusive<u64>,
}

/// The first reader follows all the time, the second one needs opening rows, and the third one fills the backlog.
pub const READERS: [Habits; 3] = [
    Habits { name: "follower", all_outcomes: false, follows: true, created_ms: 0..=0, pause_ms: 5_000..=10_000 },
    Habits { name: "late", all_outcomes: false, follows: false, created_ms: 15_000..=50_000, pause_ms: 3_000..=9_000 },
    Habits { name: "stalled", all_outcomes: true, follows: false, created_ms: 0..=30_000, pause_ms: 20_000..=50_000 },
];

const DEADLINE: Duration = Duration::from_secs(3);
/// A reader opens its stream again after this time without a message.
const SILENCE: Duration = Duration::from_secs(5);
const RETRY_MS: u64 = 1_000;
const POLL_EVERY_MS: u64 = 500;
const ACKNOWLEDGE_EVERY_MS: u64 = 3_000;
/// Time until the clients' last calls have been applied everywhere.
const APPLIED: Duration = Duration::from_secs(3);
/// After one error in this many, the reader has lost its cursors and continues at its acknowledged positions.
const RESTARTS_ONE_IN: u64 = 3;

/// Runs this client's share of the readers.
pub(super) async fn read(client: Arc<Client>) {
    let load = &client.plan.load;
    if load.feed_limit_bytes > 0 {
        let own = READERS.iter().skip(client.position).step_by(load.clients as usize);
        let reader =
            |habits| Reader { client: &client, habits, cursors: BTreeMap::new(), acknowledged: BTreeMap::new() }.run();
        futures::future::join_all(own.map(reader)).await;
    }
}

struct Reader<'a> {
    client: &'a Client,
    habits: &'a Habits,
    /// The place after the rows that it has read, by shard.
    cursors: BTreeMap<u32, v1::FeedCursor>,
    /// The positions whose acknowledgement the cluster has confirmed, by shard.
    acknowledged: BTreeMap<u32, u64>,
}

impl Reader<'_> {
    async fn run(mut self) {
        let client = self.client;
        self.rest(&self.habits.created_ms).await;
        while let Err(status) = self.create().await {
            self.failed(&status).await;
        }
        loop {
            let is_last = client.stage.now() == Stage::Finished;
            if is_last {
                sleep(APPLIED).await;
            }
            match self.read().await {
                Ok(()) if is_last => break,
                Ok(()) => self.rest(&self.habits.pause_ms).await,
                // A forced recovery can lose a reader. In any other run the oracle misses its rows.
                Err(status) if status.code() == Code::NotFound => break,
                Err(status) => self.failed(&status).await,
            }
        }
        client.count("feed");
    }

    /// Waits for a time from this range, or until the clients have finished.
    async fn rest(&self, range_ms: &RangeInclusive<u64>) {
        let until_ms = self.client.true_ms() + self.client.dice.within(range_ms.clone());
        while self.client.true_ms() < until_ms && self.client.stage.now() < Stage::Finished {
            self.client.pause(POLL_EVERY_MS).await;
        }
    }

    async fn failed(&mut self, status: &Status) {
        self.client.failures.lock().insert(self.habits.name.to_owned(), status.to_string());
        if self.client.dice.one_in(RESTARTS_ONE_IN) {
            self.cursors.clear();
        }
        self.client.pause(RETRY_MS).await;
    }

    fn route(&self) -> Route {
        Route { channel: self.client.channel(self.client.any_node(), Purpose::Feed), token: None }
    }

    /// Sets the limit first, so that it applies to all rows.
    async fn create(&self) -> Result<(), Status> {
        let client = self.client;
        let request = v1::SetFeedLimitRequest { limit_bytes: client.plan.load.feed_limit_bytes };
        client.call_by(self.route(), DEADLINE, &request).await?;
        let Habits { name, all_outcomes, .. } = *self.habits;
        let request = v1::CreateFeedReaderRequest { name: name.to_owned(), all_outcomes, ..Default::default() };
        client.call_by(self.route(), DEADLINE, &request).await.map(drop)
    }

    /// Reads one stream and acknowledges its rows.
    async fn read(&mut self) -> Result<(), Status> {
        let client = self.client;
        let reader = self.habits.name;
        let follow = self.habits.follows && client.stage.now() < Stage::Quiet;
        let cursors = self.cursors.values().cloned().collect();
        let request = v1::ReadFeedRequest { reader: reader.to_owned(), cursors, follow, shards: Vec::new() };
        // A deadline in the request would end the stream.
        let silent = |_| Status::deadline_exceeded("no message came");
        let mut service = FeedServiceClient::new(self.route().channel);
        let mut stream = timeout(DEADLINE, service.read_feed(request)).await.map_err(silent)??.into_inner();
        client.monitor.answered(Method::ReadFeed);
        let mut due_ms = client.true_ms() + ACKNOWLEDGE_EVERY_MS;
        while let Some(message) = timeout(SILENCE, stream.message()).await.map_err(silent)?? {
            client.failures.lock().remove(reader);
            let cursor = message.cursor.clone().unwrap_or_default();
            let acknowledged = self.acknowledged.get(&cursor.shard).copied();
            let asked = self.cursors.insert(cursor.shard, cursor).map(|cursor| cursor.position).or(acknowledged);
            client.monitor.client_event(&ClientEvent::FeedRead { reader, asked, message: &message });
            if follow && client.stage.now() >= Stage::Quiet {
                break;
            }
            if client.true_ms() >= due_ms {
                // The next acknowledgement includes these rows.
                let _ = self.acknowledge().await;
                due_ms = client.true_ms() + ACKNOWLEDGE_EVERY_MS;
            }
        }
        self.acknowledge().await
    }

    async fn acknowledge(&mut self) -> Result<(), Status> {
        let is_new = |cursor: &&v1::FeedCursor| self.acknowledged.get(&cursor.shard) != Some(&cursor.position);
        let cursors: Vec<_> = self.cursors.values().filter(is_new).cloned().collect();
        if cursors.is_empty() {
            return Ok(());
        }
        let request = v1::AcknowledgeFeedRequest { reader: self.habits.name.to_owned(), cursors: cursors.clone() };
        self.client.call_by(self.route(), DEADLINE, &request).await?;
        self.acknowledged.extend(cursors.iter().map(|cursor| (cursor.shard, cursor.position)));
        Ok(())
    }
}
