//! Watches the nodes' health service (`grpc.health.v1`), one task per address.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::{Response, Status};
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use super::{pool::Endpoint, retry::Failure};

/// For the first answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A watch is opened again after this time: as long as it lasts, it keeps a connection that the node has retired.
const WATCH_MAX: Duration = Duration::from_secs(300);

/// Why a watch ended.
enum Ended {
    /// The node drains or failed: watch again after a wait.
    NotServing,
    /// It has lasted long enough: watch again.
    Old,
    /// The node has no health service, or refuses this client: only its calls show its health.
    NotSupported,
}

/// Watches one node for as long as its client uses it. `on_checked` is called after its first health check has ended.
pub(super) async fn follow(endpoint: Arc<Endpoint>, on_checked: impl Fn()) {
    let checked = || {
        if endpoint.is_awaited.swap(false, Ordering::Relaxed) {
            on_checked();
        }
    };
    let serves = || {
        endpoint.mark_serving();
        checked();
    };
    loop {
        match watch(&endpoint, &serves).await {
            Ended::NotServing => {
                checked();
                sleep(endpoint.probe_wait()).await;
            }
            Ended::Old => {}
            Ended::NotSupported => return serves(),
        }
    }
}

/// Watches until the node stops serving. An open stream would delay the node's shutdown.
async fn watch(endpoint: &Endpoint, serves: impl Fn()) -> Ended {
    let mut client = HealthClient::new(endpoint.service.clone());
    let request = HealthCheckRequest { service: String::new() };
    let answer = timeout(ANSWER_TIMEOUT, client.watch(request)).await;
    if let Ok(answer) = &answer
        && endpoint.check_cluster(answer.as_ref().map_or_else(Status::metadata, Response::metadata)).is_err()
    {
        endpoint.mark_failed();
        return Ended::NotServing;
    }
    let mut stream = match answer {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) if Failure::of(&status) == Failure::Final => return Ended::NotSupported,
        Ok(Err(_)) | Err(_) => {
            endpoint.mark_unconfirmed();
            return Ended::NotServing;
        }
    };
    let old = Instant::now() + WATCH_MAX;
    loop {
        let Ok(message) = timeout_at(old, stream.message()).await else { return Ended::Old };
        match message {
            Ok(Some(health)) if health.status() == ServingStatus::Serving => serves(),
            Ok(Some(_)) => {
                endpoint.mark_draining();
                return Ended::NotServing;
            }
            Ok(None) => return Ended::NotServing,
            Err(_) => {
                endpoint.mark_unconfirmed();
                return Ended::NotServing;
            }
        }
    }
}
