//! HTTP for monitoring: `/livez`, `/readyz`, and the routes of `monitor`.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use andante_cluster::env::Incoming;
use axum::{
    Router,
    extract::State,
    http::{HeaderValue, StatusCode, header::CONNECTION},
    middleware::map_response,
    response::Response,
    routing::get,
};
use prometheus_client::metrics::gauge::Gauge;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    incoming::{Connection, ConnectionLimit, until_draining},
    monitor,
};
use crate::node::Node;

/// Connections at once: scrapers and probes are few.
const CONNECTIONS_MAX: usize = 64;
/// Time for a connection with its one request. Scrapers give up earlier.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The same once the node stops: answers take milliseconds.
const LAST_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Shared {
    node: Arc<Node>,
    draining: watch::Receiver<bool>,
}

/// Serves until `draining` turns true.
pub(super) async fn serve(incoming: Box<dyn Incoming>, node: Arc<Node>, draining: watch::Receiver<bool>) {
    let stop = until_draining(draining.clone());
    let connections = ConnectionLimit::new(CONNECTIONS_MAX, Gauge::default());
    let listener = Listener { incoming, connections, draining: draining.clone() };
    let monitored = monitor::routes(Arc::clone(&node));
    let app: Router = Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .with_state(Shared { node, draining })
        .merge(monitored)
        .layer(map_response(close));
    if let Err(error) = axum::serve(listener, app).with_graceful_shutdown(stop).await {
        tracing::error!(%error, "HTTP stopped");
    }
}

/// Ends the connection after this answer: idle ones would take the permits of others.
async fn close(mut answer: Response) -> Response {
    answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    answer
}

/// The process answers.
async fn livez() -> &'static str {
    "ok\n"
}

/// Whether the node answers requests, with the reason if not.
async fn readyz(State(shared): State<Shared>) -> (StatusCode, String) {
    if *shared.draining.borrow() {
        return (StatusCode::SERVICE_UNAVAILABLE, "draining\n".to_owned());
    }
    match shared.node.ready() {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

struct Listener {
    incoming: Box<dyn Incoming>,
    connections: ConnectionLimit,
    draining: watch::Receiver<bool>,
}

impl axum::serve::Listener for Listener {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let local = self.incoming.local_addr();
        let Some(connection) = self.connections.accept(&mut *self.incoming).await else {
            return std::future::pending().await;
        };
        let limit = connection.time_limit(CONNECTION_TIMEOUT);
        let drains = until_draining(self.draining.clone());
        let time_over = async move {
            if timeout(limit, drains).await.is_ok() {
                sleep(LAST_TIMEOUT).await;
            }
        };
        (connection.awaiting(usize::MAX, time_over), local)
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        Ok(self.incoming.local_addr())
    }
}
