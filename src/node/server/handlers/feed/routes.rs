//! Passes each call of `FeedService` to its method. The generated server cannot send rows that are already encoded.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use andante_api::v1::feed_service_server::SERVICE_NAME;
use andante_base::rpc::Method;
use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::{Status, body::Body, server::NamedService};
use tower::{Service, service_fn};

use super::FeedHandler;
use crate::handlers::codec::{decode, grpc};

impl NamedService for FeedHandler {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<Request<Body>> for FeedHandler {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let handler = self.clone();
        macro_rules! answer {
            ($kind:ident, $method:ident) => {
                Box::pin(async move { Ok(grpc(decode).$kind(service_fn(|call| handler.$method(call)), request).await) })
            };
        }
        match Method::ALL.iter().find(|method| method.path() == request.uri().path()) {
            Some(Method::CreateFeedReader) => answer!(unary, create_feed_reader),
            Some(Method::DeleteFeedReader) => answer!(unary, delete_feed_reader),
            Some(Method::GetFeedStatus) => answer!(unary, get_feed_status),
            Some(Method::SetFeedLimit) => answer!(unary, set_feed_limit),
            Some(Method::AcknowledgeFeed) => answer!(unary, acknowledge_feed),
            Some(Method::ReserveFeedBatch) => answer!(unary, reserve_feed_batch),
            Some(Method::LookUpListeners) => answer!(unary, look_up_listeners),
            Some(Method::ReadFeed) => answer!(server_streaming, read_feed),
            Some(Method::WatchDecisions) => answer!(server_streaming, watch_decisions),
            _ => Box::pin(async { Ok(Status::unimplemented("FeedService has no such method").into_http()) }),
        }
    }
}
