//! Serves the metrics of `andante ingest` over HTTP.

use std::{future::ready, net::SocketAddr};

use andante_ingest::Monitor;
use andante_ui_shared::{failure::Failure, output::Output};
use axum::{
    Router,
    http::header::{CONNECTION, CONTENT_TYPE},
    routing::get,
};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves until the handle is dropped.
pub(super) async fn serve(
    address: SocketAddr,
    monitor: Monitor,
    output: Output,
) -> Result<AbortOnDropHandle<()>, Failure> {
    let unusable = |error| Failure::other(format!("--metrics: cannot listen on {address}: {error}"));
    let listener = TcpListener::bind(address).await.map_err(unusable)?;
    output.note(format!("Serving metrics at http://{}/metrics", listener.local_addr().map_err(unusable)?));
    let headers = [(CONTENT_TYPE, OPEN_METRICS), (CONNECTION, "close")];
    let metrics = move || ready((headers.clone(), monitor.metrics()));
    let routes = Router::new().route("/metrics", get(metrics));
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        // The library handles the errors of connections itself, and never returns.
        let _ended = axum::serve(listener, routes).await;
    })))
}
