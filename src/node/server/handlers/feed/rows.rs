//! `ReadFeed`: polls each shard, and sends what is new.

use std::{collections::BTreeSet, sync::Arc};

use andante_api::v1;
use andante_management::{
    FeedShard, SHARDS_AT_ONCE,
    error::ApiError,
    reader_id,
    requests::feed::{by_shard, check_name, check_shard, no_reader, wrong_cursor},
};
use andante_router::peer::v1::ReadFeed;
use futures::{Stream, future::try_join_all};
use prost::Message as _;
use tokio::{
    sync::Semaphore,
    time::{Duration, Instant, sleep},
};
use tonic::Status;

use super::{Sender, spawn_stream};
use crate::handlers::{call::Api, codec::Encoded};

/// The pause after a shard has had no further rows.
const POLL: Duration = Duration::from_millis(250);
/// The timeout of one read. An election takes a second or two.
const READ_TIMEOUT: Duration = Duration::from_secs(4);
/// The stream ends after this many failed reads of one shard in a row.
const TRIES: u32 = 4;

pub(super) async fn start(
    api: &Arc<Api>,
    request: v1::ReadFeedRequest,
    deadline: Instant,
) -> Result<impl Stream<Item = Result<Encoded, Status>> + Send + use<>, ApiError> {
    let v1::ReadFeedRequest { reader, cursors, follow, shards } = request;
    check_name("reader", &reader)?;
    let cursors = by_shard(api.management(), "cursors", &cursors)?;
    shards.iter().try_for_each(|shard| check_shard(api.management(), "shards", *shard))?;
    let shards: BTreeSet<u32> =
        if shards.is_empty() { (0..api.node.info().shards).collect() } else { shards.into_iter().collect() };
    let listener_key = api.management().listener_key(deadline).await?.to_vec();
    let owned = Arc::clone(api);
    Ok(spawn_stream(api, |sender| async move {
        let reading = Reading { api: owned, sender, follow, reads: Semaphore::new(SHARDS_AT_ONCE) };
        let shards = shards.into_iter().map(|shard| {
            let (id, position) =
                cursors.get(&shard).map_or((None, 0), |(id, position)| (Some(reader_id(*id)), *position));
            reading.shard(ReadFeed { shard, reader: reader.clone(), position, listener_key: listener_key.clone() }, id)
        });
        try_join_all(shards.collect::<Vec<_>>()).await.map(drop)
    }))
}

struct Reading {
    api: Arc<Api>,
    sender: Sender<Encoded>,
    follow: bool,
    reads: Semaphore,
}

impl Reading {
    /// Sends the rows of one shard. `id` is the reader's id, if the caller's cursor has named it.
    async fn shard(&self, mut query: ReadFeed, mut id: Option<String>) -> Result<(), ApiError> {
        let mut end = None;
        loop {
            let FeedShard { place, mut rows, next_position, .. } = self.read(&query).await?;
            let place = place.ok_or_else(|| no_reader(&query.reader))?;
            let cursor = place.cursor.clone().ok_or(ApiError::Internal)?;
            if *id.get_or_insert_with(|| cursor.reader_id.clone()) != cursor.reader_id {
                return Err(wrong_cursor(query.shard, "the cursor belongs to another reader or cluster"));
            }
            if query.position > next_position {
                return Err(wrong_cursor(query.shard, &format!("the shard's feed ends at position {next_position}")));
            }
            let is_news = end.is_none() || cursor.position != query.position;
            let caught_up = place.caught_up;
            // Two encoded messages in a row are one message with the fields of both.
            place.encode(&mut rows).expect("a vector grows");
            if is_news && self.sender.send(Ok(Encoded(rows))).await.is_err() {
                return Ok(());
            }
            query.position = cursor.position;
            if cursor.position >= *end.get_or_insert(next_position) && !self.follow {
                return Ok(());
            }
            if caught_up {
                sleep(POLL).await;
            }
        }
    }

    async fn read(&self, query: &ReadFeed) -> Result<FeedShard, ApiError> {
        let mut tries = 1;
        loop {
            let permit = self.reads.acquire().await;
            match self.api.node.management().feed.feed(query, Instant::now() + READ_TIMEOUT).await {
                Err(_) if tries < TRIES => tries += 1,
                result => return Ok(result?),
            }
            drop(permit);
            sleep(POLL).await;
        }
    }
}
