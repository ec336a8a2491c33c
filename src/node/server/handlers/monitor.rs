//! What monitoring and orchestrators ask over HTTP, besides the probes in `http`: `/metrics`, `/startedz` and
//! `/servingz`.

use std::{sync::Arc, time::Duration};

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
    routing::get,
};
use tokio::time::Instant;

use crate::node::Node;

/// After this time a node serves even if its catalog is not in sync with every shard.
pub(super) const WARM_UP_MAX: Duration = Duration::from_secs(10);
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(Clone)]
struct Served {
    node: Arc<Node>,
    since: Instant,
}

/// The routes, for a node that is served from now on.
pub(super) fn routes(node: Arc<Node>) -> Router {
    let served = Served { node, since: Instant::now() };
    Router::new()
        .route("/metrics", get(metrics))
        .route("/startedz", get(startedz))
        .route("/servingz", get(servingz))
        .with_state(served)
}

async fn metrics(State(served): State<Served>) -> impl IntoResponse {
    ([(CONTENT_TYPE, OPEN_METRICS)], served.node.metrics().encode())
}

/// Whether clients may come: before, replies would lack what other nodes can answer for. It is for startup probes: once
/// true it stays so, and a majority that is lost later takes no node out of service.
async fn startedz(State(served): State<Served>) -> (StatusCode, &'static str) {
    if served.node.has_been_in_sync() || served.since.elapsed() >= WARM_UP_MAX {
        (StatusCode::OK, "ok\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "the catalog is not in sync with every shard yet\n")
    }
}

/// Whether a load balancer should send calls to this node. Unlike `/readyz`, it still succeeds when the majority is
/// down.
async fn servingz(State(served): State<Served>) -> (StatusCode, &'static str) {
    if served.node.is_leaving() {
        (StatusCode::SERVICE_UNAVAILABLE, "the node is stopping\n")
    } else if served.node.is_cut_off() {
        (StatusCode::SERVICE_UNAVAILABLE, "the node is cut off from most other nodes\n")
    } else {
        startedz(State(served)).await
    }
}
