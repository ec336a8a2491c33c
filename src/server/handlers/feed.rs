//! `FeedService`: the readers of the feed. `rows` streams the feed, `decisions` streams the decision log,
//! `listeners` looks up hashes, and `routes` passes each call to its method.
//!
//! Each shard keeps its own copy of a reader. Shard 0 decides a new reader's id and is the first to delete a reader, so
//! repeating a call that failed halfway completes it.

mod decisions;
mod listeners;
mod routes;
mod rows;

use std::{collections::BTreeMap, future::Future, sync::Arc};

use andante_api::v1;
use andante_base::{feature, rpc::Method};
use andante_campaign::{
    limits::{FEED_BATCH_NAME_BYTES_MAX, FEED_LIMIT_MAX_BYTES, FEED_LIMIT_MIN_BYTES, FEED_READERS_MAX, NAME_BYTES_MAX},
    proto::{self, FeedBatch, FeedCommand, Refusal, feed_command::Action},
    spec::is_name,
};
use andante_management::WriteError;
use andante_router::peer::v1::ReadFeed;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{access::caller, auth::Credential, call::Api, codec::Encoded, error::ApiError};

/// The shards that one call reads or changes at the same time.
const SHARDS_AT_ONCE: usize = 16;
/// The messages of a stream that wait for a slow caller.
const MESSAGES_AHEAD: usize = 2;

/// Where the task of a stream puts its messages.
type Sender<T> = mpsc::Sender<Result<T, Status>>;
/// The messages of a stream, as its caller gets them.
type Messages<T> = BoxStream<'static, Result<T, Status>>;

#[derive(Clone)]
pub(super) struct FeedHandler(pub(super) Arc<Api>);

impl FeedHandler {
    async fn create_feed_reader(
        &self,
        request: Request<v1::CreateFeedReaderRequest>,
    ) -> Result<Response<v1::CreateFeedReaderResponse>, Status> {
        let (api, (metadata, extensions, request)) = (&*self.0, request.into_parts());
        api.answer(Method::CreateFeedReader, &metadata, "", |deadline| async move {
            let response = create(api, &request, deadline).await?;
            if response.created {
                tracing::info!(reader = request.name, by = caller(&extensions), "feed reader created");
            }
            Ok(response)
        })
        .await
    }

    async fn delete_feed_reader(
        &self,
        request: Request<v1::DeleteFeedReaderRequest>,
    ) -> Result<Response<v1::DeleteFeedReaderResponse>, Status> {
        let (api, (metadata, extensions, request)) = (&*self.0, request.into_parts());
        api.answer(Method::DeleteFeedReader, &metadata, "", |deadline| async move {
            let name = &request.name;
            check_name(api, "name", name)?;
            find(api, name, deadline).await?;
            delete(api, 0, name, deadline).await?;
            each(1..api.node.info().shards, |shard| delete(api, shard, name, deadline)).await?;
            tracing::info!(reader = name, by = caller(&extensions), "feed reader deleted");
            Ok(v1::DeleteFeedReaderResponse {})
        })
        .await
    }

    async fn get_feed_status(
        &self,
        request: Request<v1::GetFeedStatusRequest>,
    ) -> Result<Response<v1::GetFeedStatusResponse>, Status> {
        self.0.answer(Method::GetFeedStatus, request.metadata(), "", |deadline| status(&self.0, deadline)).await
    }

    async fn set_feed_limit(
        &self,
        request: Request<v1::SetFeedLimitRequest>,
    ) -> Result<Response<v1::SetFeedLimitResponse>, Status> {
        let (api, (metadata, extensions, v1::SetFeedLimitRequest { limit_bytes })) = (&*self.0, request.into_parts());
        api.answer(Method::SetFeedLimit, &metadata, "", |deadline| async move {
            if !(FEED_LIMIT_MIN_BYTES..=FEED_LIMIT_MAX_BYTES).contains(&limit_bytes) {
                let rule = format!("must be from {FEED_LIMIT_MIN_BYTES} (16 KiB) to {FEED_LIMIT_MAX_BYTES} (4 GiB)");
                return Err(ApiError::invalid("limit_bytes", rule));
            }
            require_feed(api)?;
            each(0..api.node.info().shards, |shard| {
                apply(api, shard, ("", 0), Action::LimitBytes(limit_bytes), deadline)
            })
            .await?;
            tracing::info!(limit_bytes, by = caller(&extensions), "the feed's limit was set");
            Ok(v1::SetFeedLimitResponse {})
        })
        .await
    }

    async fn read_feed(&self, request: Request<v1::ReadFeedRequest>) -> Result<Response<Messages<Encoded>>, Status> {
        let (api, (metadata, extensions, request)) = (&self.0, request.into_parts());
        let credential = Credential::of(&api.node, &metadata, &extensions);
        api.answer(Method::ReadFeed, &metadata, "", |deadline| async move {
            Ok(credential.guard(rows::start(api, request, deadline).await?))
        })
        .await
    }

    async fn acknowledge_feed(
        &self,
        request: Request<v1::AcknowledgeFeedRequest>,
    ) -> Result<Response<v1::AcknowledgeFeedResponse>, Status> {
        let (api, (metadata, _, v1::AcknowledgeFeedRequest { reader, cursors })) = (&*self.0, request.into_parts());
        api.answer(Method::AcknowledgeFeed, &metadata, "", |deadline| async move {
            check_name(api, "reader", &reader)?;
            if cursors.is_empty() {
                return Err(ApiError::invalid("cursors", "must have at least one cursor"));
            }
            let acknowledge =
                |(shard, (id, position))| apply(api, shard, (&reader, id), Action::Acknowledge(position), deadline);
            each(by_shard(api, "cursors", &cursors)?, acknowledge).await?;
            Ok(v1::AcknowledgeFeedResponse {})
        })
        .await
    }

    async fn reserve_feed_batch(
        &self,
        request: Request<v1::ReserveFeedBatchRequest>,
    ) -> Result<Response<v1::ReserveFeedBatchResponse>, Status> {
        let (api, (metadata, _, request)) = (&*self.0, request.into_parts());
        api.answer(Method::ReserveFeedBatch, &metadata, "", |deadline| reserve(api, request, deadline)).await
    }

    async fn look_up_listeners(
        &self,
        request: Request<v1::LookUpListenersRequest>,
    ) -> Result<Response<v1::LookUpListenersResponse>, Status> {
        let (api, (metadata, extensions, request)) = (&*self.0, request.into_parts());
        api.answer(Method::LookUpListeners, &metadata, "", |deadline| async move {
            let response = listeners::look_up(api, request.listener_ids, deadline).await?;
            // The log must not say who was looked up.
            tracing::info!(listeners = response.listeners.len(), by = caller(&extensions), "listeners looked up");
            Ok(response)
        })
        .await
    }

    async fn watch_decisions(
        &self,
        request: Request<v1::WatchDecisionsRequest>,
    ) -> Result<Response<Messages<v1::WatchDecisionsResponse>>, Status> {
        let (api, (metadata, extensions, request)) = (&self.0, request.into_parts());
        let credential = Credential::of(&api.node, &metadata, &extensions);
        api.answer(Method::WatchDecisions, &metadata, "", |deadline| async move {
            Ok(credential.guard(decisions::start(api, request, deadline).await?))
        })
        .await
    }
}

async fn create(
    api: &Api,
    request: &v1::CreateFeedReaderRequest,
    deadline: Instant,
) -> Result<v1::CreateFeedReaderResponse, ApiError> {
    let name = &request.name;
    check_name(api, "name", name)?;
    if request.omits_listeners {
        api.require_level(feature::PRIVACY, "readers that omit listeners")?;
    }
    api.node.listener_key(deadline).await?;
    let new_id = api.node.random_id();
    let proto::FeedReader { id, all_outcomes, exported, omits_listeners, .. } =
        apply(api, 0, (name, new_id), Action::Create(request.all_outcomes), deadline).await?;
    if request.exported && !exported {
        apply(api, 0, (name, id), Action::MarkExported(true), deadline).await?;
    }
    let create = |shard| apply(api, shard, (name, id), Action::Create(all_outcomes), deadline);
    each(1..api.node.info().shards, |shard| async move {
        // A reader with another id is left over from a deletion that failed halfway.
        if create(shard).await?.id != id {
            delete(api, shard, name, deadline).await?;
            create(shard).await?;
        }
        Ok(())
    })
    .await?;
    if request.omits_listeners || omits_listeners {
        // Shard 0 comes first, so that any later call completes a change that has failed halfway.
        let omit = |shard| apply(api, shard, (name, id), Action::OmitListeners(true), deadline);
        omit(0).await?;
        each(1..api.node.info().shards, omit).await?;
    }
    Ok(v1::CreateFeedReaderResponse { reader: Some(find(api, name, deadline).await?), created: id == new_id })
}

/// Deletes a reader in one shard, if it exists there.
async fn delete(api: &Api, shard: u32, name: &str, deadline: Instant) -> Result<(), ApiError> {
    match apply(api, shard, (name, 0), Action::Delete(true), deadline).await {
        Ok(_) | Err(ApiError::NoSuchSubject(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn reserve(
    api: &Api,
    request: v1::ReserveFeedBatchRequest,
    deadline: Instant,
) -> Result<v1::ReserveFeedBatchResponse, ApiError> {
    let v1::ReserveFeedBatchRequest { reader, from, until_position: until, name } = request;
    check_name(api, "reader", &reader)?;
    let cursor = by_shard(api, "from", from.as_slice())?.pop_first();
    let (shard, (id, from)) = cursor.ok_or_else(|| ApiError::invalid("from", "is required"))?;
    if until <= from {
        return Err(ApiError::invalid("until_position", "must be after the first position"));
    }
    if name.len() > FEED_BATCH_NAME_BYTES_MAX {
        return Err(ApiError::invalid("name", format!("must be at most {FEED_BATCH_NAME_BYTES_MAX} bytes long")));
    }
    let reader = apply(api, shard, (&reader, id), Action::Reserve(FeedBatch { from, until, name }), deadline).await?;
    let FeedBatch { until, name, .. } =
        reader.batch.unwrap_or(FeedBatch { until: reader.position, ..FeedBatch::default() });
    Ok(v1::ReserveFeedBatchResponse { from_position: reader.position, until_position: until, name })
}

async fn status(api: &Api, deadline: Instant) -> Result<v1::GetFeedStatusResponse, ApiError> {
    require_feed(api)?;
    let read = |shard| async move {
        Ok(api.node.campaigns().feed(&ReadFeed { shard, ..Default::default() }, deadline).await?.status)
    };
    let mut all =
        v1::GetFeedStatusResponse { currency: api.node.cluster_settings().currency.into(), ..Default::default() };
    let mut readers: BTreeMap<String, v1::FeedReader> = BTreeMap::new();
    // Shard 0 comes first, so each reader's id and options are taken from that shard.
    for shard in each(0..api.node.info().shards, read).await? {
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

async fn find(api: &Api, name: &str, deadline: Instant) -> Result<v1::FeedReader, ApiError> {
    status(api, deadline).await?.readers.into_iter().find(|reader| reader.name == name).ok_or_else(|| no_reader(name))
}

/// Applies a command for the reader with this name and id to one shard, and returns the reader.
async fn apply(
    api: &Api,
    shard: u32,
    (name, id): (&str, u64),
    action: Action,
    deadline: Instant,
) -> Result<proto::FeedReader, ApiError> {
    let command = FeedCommand { reader: name.into(), reader_id: id, action: Some(action), ..FeedCommand::default() };
    match api.node.campaigns().change_feed(shard, command, deadline).await {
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
    let work: Vec<W> = shards.into_iter().map(work).collect();
    stream::iter(work).buffered(SHARDS_AT_ONCE).try_collect().await
}

/// Checks cursors, and returns the reader's id and the position for each shard.
fn by_shard(api: &Api, field: &str, cursors: &[v1::FeedCursor]) -> Result<BTreeMap<u32, (u64, u64)>, ApiError> {
    let mut checked = BTreeMap::new();
    for v1::FeedCursor { shard, position, reader_id } in cursors {
        check_shard(api, field, *shard)?;
        let id = u64::from_str_radix(reader_id, 16).map_err(|_| {
            ApiError::invalid(field, "`reader_id` must be the id of the reader, as ReadFeed returned it")
        })?;
        if checked.insert(*shard, (id, *position)).is_some() {
            return Err(ApiError::invalid(field, format!("has several cursors for shard {shard}")));
        }
    }
    Ok(checked)
}

fn check_shard(api: &Api, field: &str, shard: u32) -> Result<(), ApiError> {
    let last = api.node.info().shards - 1;
    if shard <= last {
        Ok(())
    } else {
        Err(ApiError::invalid(field, format!("names shard {shard}, but the shards are 0 to {last}")))
    }
}

fn check_name(api: &Api, field: &str, name: &str) -> Result<(), ApiError> {
    if !is_name(name) {
        let rule = format!(
            "must have 1 to {NAME_BYTES_MAX} lowercase letters, digits, dots, underscores or hyphens, and must start and \
             end with a letter or digit"
        );
        return Err(ApiError::invalid(field, rule));
    }
    require_feed(api)
}

fn require_feed(api: &Api) -> Result<(), ApiError> {
    api.require_level(feature::FEED, "the feed and the decision log")
}

fn no_reader(name: &str) -> ApiError {
    ApiError::NoSuchSubject(format!("feed reader {name:?}"))
}

fn wrong_cursor(shard: u32, why: &str) -> ApiError {
    ApiError::invalid("cursors", format!("the cursor for shard {shard} does not fit: {why}"))
}

/// Runs the work of a stream in a task of its own, so that a caller who stops reading holds up no call between nodes.
/// The task ends with the caller or the server.
fn spawn_stream<T: Send + 'static, W: Future<Output = Result<(), ApiError>> + Send + 'static>(
    api: &Api,
    work: impl FnOnce(Sender<T>) -> W,
) -> ReceiverStream<Result<T, Status>> {
    let ((sender, receiver), mut draining) = (mpsc::channel(MESSAGES_AHEAD), api.draining.clone());
    let work = Box::pin(work(sender.clone()));
    tokio::spawn(async move {
        let result = tokio::select! {
            result = work => result,
            () = sender.closed() => Ok(()),
            _ = draining.wait_for(|draining| *draining) => Err(ApiError::Draining),
        };
        if let Err(error) = result {
            drop(sender.send(Err(error.into())).await);
        }
    });
    ReceiverStream::new(receiver)
}
