//! The readers of the feed.
//!
//! Each shard keeps its own copy of a reader. Shard 0 decides a new reader's id and is the first to delete a reader, so
//! repeating a call that failed halfway completes it.

use std::{collections::BTreeMap, future::Future};

use andante_api::v1;
use andante_campaign::{
    limits::{FEED_BATCH_NAME_BYTES_MAX, FEED_LIMIT_MAX_BYTES, FEED_LIMIT_MIN_BYTES, FEED_READERS_MAX, NAME_BYTES_MAX},
    proto::{self, FeedBatch, FeedCommand, Refusal, feed_command::Action},
    spec::is_name,
};
use andante_macros::boxed;
use andante_router::peer::v1::ReadFeed;
use futures::{TryFutureExt as _, TryStreamExt as _};
use tokio::time::Instant;

use crate::{Management, SHARDS_AT_ONCE, WriteError, error::ApiError, shard_client::ShardClient};

/// Deletes a reader in all shards.
#[boxed]
pub async fn delete_reader(management: &Management, name: &str, deadline: Instant) -> Result<(), ApiError> {
    check_name("name", name)?;
    find(management, name, deadline).await?;
    delete(management, 0, name, deadline).await?;
    each(1..management.shards.shard_count(), |shard| delete(management, shard, name, deadline)).await?;
    Ok(())
}

/// Limits the backlog of every shard.
#[boxed]
pub async fn set_limit(management: &Management, limit_bytes: u64, deadline: Instant) -> Result<(), ApiError> {
    if !(FEED_LIMIT_MIN_BYTES..=FEED_LIMIT_MAX_BYTES).contains(&limit_bytes) {
        let rule = format!("must be from {FEED_LIMIT_MIN_BYTES} (16 KiB) to {FEED_LIMIT_MAX_BYTES} (4 GiB)");
        return Err(ApiError::invalid("limit_bytes", rule));
    }
    each(0..management.shards.shard_count(), |shard| {
        apply(management, shard, ("", 0), Action::LimitBytes(limit_bytes), deadline)
    })
    .await?;
    Ok(())
}

/// Moves a reader to these cursors.
#[boxed]
pub async fn acknowledge(
    management: &Management,
    reader: String,
    cursors: Vec<v1::FeedCursor>,
    deadline: Instant,
) -> Result<v1::AcknowledgeFeedResponse, ApiError> {
    check_name("reader", &reader)?;
    if cursors.is_empty() {
        return Err(ApiError::invalid("cursors", "must have at least one cursor"));
    }
    let acknowledge =
        |(shard, (id, position))| apply(management, shard, (&reader, id), Action::Acknowledge(position), deadline);
    each(by_shard(management, "cursors", &cursors)?, acknowledge).await?;
    Ok(v1::AcknowledgeFeedResponse {})
}

/// Creates a reader of the feed.
#[boxed]
pub async fn create(
    management: &Management,
    request: &v1::CreateFeedReaderRequest,
    deadline: Instant,
) -> Result<v1::CreateFeedReaderResponse, ApiError> {
    let name = &request.name;
    check_name("name", name)?;
    management.listener_key(deadline).await?;
    let new_id = management.random_id();
    let proto::FeedReader { id, all_outcomes, exported, omits_listeners, .. } =
        apply(management, 0, (name, new_id), Action::Create(request.all_outcomes), deadline).await?;
    if request.exported && !exported {
        apply(management, 0, (name, id), Action::MarkExported(true), deadline).await?;
    }
    let create = |shard| apply(management, shard, (name, id), Action::Create(all_outcomes), deadline);
    each(1..management.shards.shard_count(), |shard| async move {
        // A reader with another id is left over from a deletion that failed halfway.
        if create(shard).await?.id != id {
            delete(management, shard, name, deadline).await?;
            create(shard).await?;
        }
        Ok(())
    })
    .await?;
    if request.omits_listeners || omits_listeners {
        // Shard 0 comes first, so that any later call completes a change that has failed halfway.
        let omit = |shard| apply(management, shard, (name, id), Action::OmitListeners(true), deadline);
        omit(0).await?;
        each(1..management.shards.shard_count(), omit).await?;
    }
    Ok(v1::CreateFeedReaderResponse { reader: Some(find(management, name, deadline).await?), created: id == new_id })
}

/// Deletes a reader in one shard, if it exists there.
async fn delete(management: &Management, shard: u32, name: &str, deadline: Instant) -> Result<(), ApiError> {
    match apply(management, shard, (name, 0), Action::Delete(true), deadline).await {
        Ok(_) | Err(ApiError::NoSuchSubject(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Fixes the end of a reader's next batch.
#[boxed]
pub async fn reserve(
    management: &Management,
    request: v1::ReserveFeedBatchRequest,
    deadline: Instant,
) -> Result<v1::ReserveFeedBatchResponse, ApiError> {
    let v1::ReserveFeedBatchRequest { reader, from, until_position: until, name } = request;
    check_name("reader", &reader)?;
    let cursor = by_shard(management, "from", from.as_slice())?.pop_first();
    let (shard, (id, from)) = cursor.ok_or_else(|| ApiError::invalid("from", "is required"))?;
    if until <= from {
        return Err(ApiError::invalid("until_position", "must be after the first position"));
    }
    if name.len() > FEED_BATCH_NAME_BYTES_MAX {
        return Err(ApiError::invalid("name", format!("must be at most {FEED_BATCH_NAME_BYTES_MAX} bytes long")));
    }
    let reader =
        apply(management, shard, (&reader, id), Action::Reserve(FeedBatch { from, until, name }), deadline).await?;
    let FeedBatch { until, name, .. } =
        reader.batch.unwrap_or(FeedBatch { until: reader.position, ..FeedBatch::default() });
    Ok(v1::ReserveFeedBatchResponse { from_position: reader.position, until_position: until, name })
}

/// Tells how far each reader has come.
#[boxed]
pub async fn status(management: &Management, deadline: Instant) -> Result<v1::GetFeedStatusResponse, ApiError> {
    let read = |shard| async move {
        Ok(management.feed.feed(&ReadFeed { shard, ..Default::default() }, deadline).await?.status)
    };
    let mut all =
        v1::GetFeedStatusResponse { currency: management.cluster_settings().currency.into(), ..Default::default() };
    let mut readers: BTreeMap<String, v1::FeedReader> = BTreeMap::new();
    // Shard 0 comes first, so each reader's id and options are taken from that shard.
    for shard in each(0..management.shards.shard_count(), read).await? {
        all.backlog_bytes = all.backlog_bytes.max(shard.backlog_bytes);
        all.limit_bytes = all.limit_bytes.max(shard.limit_bytes);
        for part in shard.readers {
            let Some(reader) = readers.get_mut(&part.name) else {
                readers.insert(part.name.clone(), part);
                continue;
            };
            reader.lag_rows += part.lag_rows;
            reader.lag_ms = reader.lag_ms.max(part.lag_ms);
            reader.dropped_rows += part.dropped_rows;
            reader.cursors.extend(part.cursors);
        }
    }
    Ok(v1::GetFeedStatusResponse { readers: readers.into_values().collect(), ..all })
}

async fn find(management: &Management, name: &str, deadline: Instant) -> Result<v1::FeedReader, ApiError> {
    status(management, deadline)
        .await?
        .readers
        .into_iter()
        .find(|reader| reader.name == name)
        .ok_or_else(|| no_reader(name))
}

/// Applies a command for the reader with this name and id to one shard, and returns the reader.
async fn apply(
    management: &Management,
    shard: u32,
    (name, id): (&str, u64),
    action: Action,
    deadline: Instant,
) -> Result<proto::FeedReader, ApiError> {
    let command = FeedCommand { reader: name.into(), reader_id: id, action: Some(action), ..FeedCommand::default() };
    match management.feed.change_feed(shard, command, deadline).await {
        Ok(reply) => Ok(reply.reader.unwrap_or_default()),
        Err(WriteError::Refused { refusal: Refusal::NotFound, .. }) => Err(no_reader(name)),
        Err(WriteError::Refused { refusal: Refusal::ShardFull, .. }) => Err(ApiError::TooMany(format!(
            "the feed already has {FEED_READERS_MAX} readers. Delete one that is not needed"
        ))),
        Err(WriteError::Refused { refusal: Refusal::StaleRevision | Refusal::Invalid, detail, .. }) => {
            Err(wrong_cursor(shard, &detail))
        }
        Err(error) => Err(error.into()),
    }
}

/// Does some work for each of several shards, and returns the results in their order.
async fn each<S: Send, T, W: Future<Output = Result<T, ApiError>> + Send>(
    shards: impl IntoIterator<Item = S>,
    work: impl Fn(S) -> W,
) -> Result<Vec<T>, ApiError> {
    let numbered = |(at, shard): (usize, S)| work(shard).map_ok(move |result| (at, result));
    let results = ShardClient::fan_out(shards.into_iter().enumerate(), SHARDS_AT_ONCE, numbered);
    Ok(results.try_collect::<BTreeMap<usize, T>>().await?.into_values().collect())
}

/// Checks cursors, and returns the reader's id and the position for each shard.
pub fn by_shard(
    management: &Management,
    field: &str,
    cursors: &[v1::FeedCursor],
) -> Result<BTreeMap<u32, (u64, u64)>, ApiError> {
    let mut checked = BTreeMap::new();
    for v1::FeedCursor { shard, position, reader_id } in cursors {
        check_shard(management, field, *shard)?;
        let id = u64::from_str_radix(reader_id, 16).map_err(|_| {
            ApiError::invalid(field, "`reader_id` must be the id of the reader, as ReadFeed returned it")
        })?;
        if checked.insert(*shard, (id, *position)).is_some() {
            return Err(ApiError::invalid(field, format!("has several cursors for shard {shard}")));
        }
    }
    Ok(checked)
}

/// Refuses a shard that the cluster does not have.
pub fn check_shard(management: &Management, field: &str, shard: u32) -> Result<(), ApiError> {
    let last = management.shards.shard_count() - 1;
    if shard <= last {
        Ok(())
    } else {
        Err(ApiError::invalid(field, format!("names shard {shard}, but the shards are 0 to {last}")))
    }
}

/// Refuses an invalid name of a reader.
pub fn check_name(field: &str, name: &str) -> Result<(), ApiError> {
    if !is_name(name) {
        let rule = format!(
            "must have 1 to {NAME_BYTES_MAX} lowercase letters, digits, dots, underscores or hyphens, and must start and \
             end with a letter or digit"
        );
        return Err(ApiError::invalid(field, rule));
    }
    Ok(())
}

/// The error for a reader that does not exist.
pub fn no_reader(name: &str) -> ApiError {
    ApiError::NoSuchSubject(format!("feed reader {name:?}"))
}

/// The error for a cursor that does not fit its shard.
pub fn wrong_cursor(shard: u32, why: &str) -> ApiError {
    ApiError::invalid("cursors", format!("the cursor for shard {shard} does not fit: {why}"))
}
