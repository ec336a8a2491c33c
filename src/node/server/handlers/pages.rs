//! Serves web pages on the client port, beside gRPC. The pages reach the API through connections inside the process, so
//! they pass the same checks as any client.

use std::{
    future::Future,
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll},
};

use andante_base::{
    access::Person,
    pages::{Inside, Pages},
    work::Workload,
};
use andante_cluster::env::{Incoming, Io, Network};
use futures::{
    FutureExt as _, Stream,
    future::{BoxFuture, Either},
};
use http::{
    HeaderValue, Request, Response, StatusCode, Version,
    header::{CONNECTION, CONTENT_TYPE},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tower::{Layer, Service, ServiceExt as _};

use super::incoming::{Arrival, Connection};

/// The buffer of a connection inside the process, in each direction.
const BUFFER_BYTES: usize = 256 << 10;
/// Connections inside the process that wait to be served.
const WAITING_MAX: usize = 64;

/// Returns the layer that serves the pages, and the connections that they open to the API.
pub(super) fn start(
    pages: Option<Pages>,
    workload: &Arc<Workload>,
) -> (PagesLayer, impl Stream<Item = Connection> + use<>) {
    let (opened, connections) = mpsc::channel(WAITING_MAX);
    let inside: Inside = Box::new(move |person| Arc::new(VisitorNetwork { opened: opened.clone(), person }));
    let router = pages.map(|pages| pages(inside, Arc::clone(workload)));
    (PagesLayer(router), ReceiverStream::new(connections))
}

/// A network in which every address leads to this node's API, without TLS.
struct VisitorNetwork {
    opened: mpsc::Sender<Connection>,
    person: Option<Arc<Person>>,
}

#[tonic::async_trait]
impl Network for VisitorNetwork {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Io>> {
        let (client, server) = tokio::io::duplex(BUFFER_BYTES);
        let connection = Connection::of_page(Box::new(server), self.person.clone());
        self.opened.send(connection).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(client))
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Incoming>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Passes gRPC calls on, and gives all other requests to the pages.
#[derive(Clone)]
pub(super) struct PagesLayer(Option<axum::Router>);

impl PagesLayer {
    pub(super) fn has_pages(&self) -> bool {
        self.0.is_some()
    }
}

impl<S> Layer<S> for PagesLayer {
    type Service = WithPages<S>;

    fn layer(&self, grpc: S) -> WithPages<S> {
        WithPages { grpc, pages: self.0.clone() }
    }
}

/// See [`PagesLayer`].
#[derive(Clone)]
pub(super) struct WithPages<S> {
    grpc: S,
    pages: Option<axum::Router>,
}

impl<S> Service<Request<Body>> for WithPages<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Error: 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.grpc.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match &self.pages {
            Some(pages) if !is_call(&request) => Either::Right(page(pages.clone(), request).map(Ok).boxed()),
            _ => Either::Left(self.grpc.call(request)),
        }
    }
}

/// A browser uses HTTP/2 only with TLS. A foreign site can therefore not call a node that has neither TLS nor tokens,
/// even if that site's name resolves to the node.
fn is_call(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let is_grpc = |kind: &HeaderValue| kind.as_bytes().starts_with(b"application/grpc");
    request.version() == Version::HTTP_2
        && (path.starts_with("/andante.") || request.headers().get(CONTENT_TYPE).is_some_and(is_grpc))
}

fn page(pages: axum::Router, request: Request<Body>) -> impl Future<Output = Response<Body>> + Send {
    let lacks_tls = request.extensions().get::<Arrival>().is_some_and(|arrival| arrival.lacks_tls);
    let is_http_1 = request.version() != Version::HTTP_2;
    async move {
        let mut response = if lacks_tls {
            let text = "This port uses TLS. Open the same address with https:// instead of http://.\n";
            axum::response::IntoResponse::into_response((StatusCode::BAD_REQUEST, text))
        } else {
            pages.oneshot(request).await.unwrap_or_else(|never| match never {})
        };
        if is_http_1 {
            // HTTP/1 has no pings, so an idle connection could keep its permit for ever.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response.map(Body::new)
    }
}
