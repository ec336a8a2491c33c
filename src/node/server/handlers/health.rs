//! The standard health service, `grpc.health.v1`.
//!
//! Every service of the node is SERVING from the end of its warm-up until it begins to stop. The name [`SERVING`] is
//! also NOT_SERVING while the node is cut off. Andante's own clients get that stricter answer for the empty name. They
//! cannot ask for it by its name, because an older node would report it as unknown and they would then avoid that node.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use andante_api::{CLIENT_AGENT, MESSAGE_BYTES_MAX};
use andante_base::rpc::Method;
use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, ready},
    stream::{self, BoxStream},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tonic::{
    Request, Response, Status,
    body::Body,
    codec::CompressionEncoding::Gzip,
    server::{Grpc, NamedService},
};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse,
    health_check_response::ServingStatus,
    health_server::{Health, HealthServer, SERVICE_NAME},
};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use super::incoming::{Arrival, SPARE_TURN};
use crate::node::Node;

/// The name under which load balancers ask whether they should send calls to this node.
const SERVING: &str = "andante.serving";
/// The library does not know this newer method of the protocol.
pub(super) const LIST: &str = "/grpc.health.v1.Health/List";
/// How often a watch checks whether the node is cut off.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A watch ends this long after it has said NOT_SERVING. Behind a load balancer, the client's next watch then reaches a
/// node that serves. Clients watch again at once, so the delay limits their rate.
const NOT_SERVING_FOR: Duration = Duration::from_secs(1);

/// The answer of [`LIST`].
#[derive(Clone, PartialEq, prost::Message)]
struct HealthListResponse {
    #[prost(map = "string, message", tag = "1")]
    statuses: HashMap<String, HealthCheckResponse>,
}

/// Answers health checks.
#[derive(Clone)]
pub(super) struct HealthHandler {
    pub(super) node: Arc<Node>,
    /// True between the warm-up and the beginning of the stop.
    pub(super) serves: watch::Receiver<bool>,
    /// True once the server accepts no more calls. Watches end then, because they would delay the stop.
    pub(super) draining: watch::Receiver<bool>,
}

impl HealthHandler {
    fn status(&self, service: &str) -> ServingStatus {
        let is_known = service.is_empty() || service == SERVING || Method::SERVICES.contains(&service);
        match *self.serves.borrow() && !(service == SERVING && self.node.is_cut_off()) {
            _ if !is_known => ServingStatus::ServiceUnknown,
            true => ServingStatus::Serving,
            false => ServingStatus::NotServing,
        }
    }

    fn list(&self) -> HealthListResponse {
        let names = ["", SERVING].into_iter().chain(Method::SERVICES.iter().copied());
        HealthListResponse { statuses: names.map(|name| (name.to_owned(), answer(self.status(name)))).collect() }
    }

    /// Waits until a service's status differs from `sent`. Returns `None` if the watch should end.
    async fn next(&mut self, service: &str, sent: Option<ServingStatus>) -> Option<ServingStatus> {
        let ends_at = Instant::now() + NOT_SERVING_FOR;
        loop {
            let status = self.status(service);
            if Some(status) != sent {
                return Some(status);
            }
            tokio::select! {
                biased;
                Ok(()) = self.serves.changed() => {}
                _ = self.draining.wait_for(|draining| *draining) => return None,
                () = sleep_until(ends_at), if status == ServingStatus::NotServing => return None,
                () = sleep(CHECK_EVERY), if service == SERVING => {}
            }
        }
    }
}

fn answer(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

/// Returns the name of the service to report on. For Andante's own clients, the empty name means [`SERVING`].
fn service_of(request: Request<HealthCheckRequest>) -> String {
    let agent = request.metadata().get("user-agent").and_then(|agent| agent.to_str().ok());
    let is_own_client = agent.is_some_and(|agent| agent.starts_with(CLIENT_AGENT));
    Some(request.into_inner().service)
        .filter(|service| !(service.is_empty() && is_own_client))
        .unwrap_or_else(|| SERVING.to_owned())
}

#[tonic::async_trait]
impl Health for HealthHandler {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&service_of(request)) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("the node has no service of this name")),
            status => Ok(Response::new(answer(status))),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        // A watch must not hold on to a spare connection.
        let is_spare = request.extensions().get::<Arrival>().is_some_and(|arrival| arrival.is_spare);
        let changes =
            stream::unfold((self.clone(), service_of(request), None), |(mut this, service, sent)| async move {
                let status = this.next(&service, sent).await?;
                Some((Ok(answer(status)), (this, service, Some(status))))
            });
        Ok(Response::new(if is_spare { changes.take_until(sleep(SPARE_TURN)).boxed() } else { changes.boxed() }))
    }
}

impl NamedService for HealthHandler {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for HealthHandler {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() != LIST {
            // The replies stay uncompressed, because the health checks that are built into gRPC clients cannot
            // decompress them.
            let server = HealthServer::new(self.clone());
            return server.max_decoding_message_size(MESSAGE_BYTES_MAX).accept_compressed(Gzip).call(request);
        }
        let statuses = self.list();
        let list = service_fn(move |_: Request<()>| ready(Ok::<_, Status>(Response::new(statuses.clone()))));
        async move { Ok(Grpc::new(ProstCodec::<HealthListResponse, ()>::default()).unary(list, request).await) }.boxed()
    }
}
