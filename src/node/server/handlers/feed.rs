//! `FeedService`: the readers of the feed. `rows` streams the feed, `decisions` streams the decision log,
//! `listeners` looks up hashes, and `routes` passes each call to its method.

mod decisions;
mod listeners;
mod routes;
mod rows;

use std::{future::Future, sync::Arc};

use andante_api::v1;
use andante_base::rpc::Method;
use andante_management::{error::ApiError, requests::feed};
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{access::caller, auth::Credential, call::Api, codec::Encoded};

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
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::CreateFeedReader, &metadata, "", |deadline| async move {
            let response = feed::create(api.management(), &request, deadline).await?;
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
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
        api.answer(Method::DeleteFeedReader, &metadata, "", |deadline| async move {
            let name = &request.name;
            feed::delete_reader(api.management(), name, deadline).await?;
            tracing::info!(reader = name, by = caller(&extensions), "feed reader deleted");
            Ok(v1::DeleteFeedReaderResponse {})
        })
        .await
    }

    async fn get_feed_status(
        &self,
        request: Request<v1::GetFeedStatusRequest>,
    ) -> Result<Response<v1::GetFeedStatusResponse>, Status> {
        self.0
            .answer(Method::GetFeedStatus, request.metadata(), "", |deadline| {
                feed::status(self.0.management(), deadline)
            })
            .await
    }

    async fn set_feed_limit(
        &self,
        request: Request<v1::SetFeedLimitRequest>,
    ) -> Result<Response<v1::SetFeedLimitResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, v1::SetFeedLimitRequest { limit_bytes }) = request.into_parts();
        api.answer(Method::SetFeedLimit, &metadata, "", |deadline| async move {
            feed::set_limit(api.management(), limit_bytes, deadline).await?;
            tracing::info!(limit_bytes, by = caller(&extensions), "the feed's limit was set");
            Ok(v1::SetFeedLimitResponse {})
        })
        .await
    }

    async fn read_feed(&self, request: Request<v1::ReadFeedRequest>) -> Result<Response<Messages<Encoded>>, Status> {
        let api = &self.0;
        let (metadata, extensions, request) = request.into_parts();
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
        let api = &*self.0;
        let (metadata, _, v1::AcknowledgeFeedRequest { reader, cursors }) = request.into_parts();
        api.answer(Method::AcknowledgeFeed, &metadata, "", |deadline| {
            feed::acknowledge(api.management(), reader, cursors, deadline)
        })
        .await
    }

    async fn reserve_feed_batch(
        &self,
        request: Request<v1::ReserveFeedBatchRequest>,
    ) -> Result<Response<v1::ReserveFeedBatchResponse>, Status> {
        let api = &*self.0;
        let (metadata, _, request) = request.into_parts();
        api.answer(Method::ReserveFeedBatch, &metadata, "", |deadline| {
            feed::reserve(api.management(), request, deadline)
        })
        .await
    }

    async fn look_up_listeners(
        &self,
        request: Request<v1::LookUpListenersRequest>,
    ) -> Result<Response<v1::LookUpListenersResponse>, Status> {
        let api = &*self.0;
        let (metadata, extensions, request) = request.into_parts();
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
        let api = &self.0;
        let (metadata, extensions, request) = request.into_parts();
        let credential = Credential::of(&api.node, &metadata, &extensions);
        api.answer(Method::WatchDecisions, &metadata, "", |deadline| async move {
            Ok(credential.guard(decisions::start(api, request, deadline).await?))
        })
        .await
    }
}

/// Runs the work of a stream in a task of its own, so that a caller who stops reading holds up no call between nodes.
/// The task ends with the caller or the server.
fn spawn_stream<T: Send + 'static, W: Future<Output = Result<(), ApiError>> + Send + 'static>(
    api: &Api,
    work: impl FnOnce(Sender<T>) -> W,
) -> ReceiverStream<Result<T, Status>> {
    let (sender, receiver) = mpsc::channel(MESSAGES_AHEAD);
    let mut draining = api.draining.clone();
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
