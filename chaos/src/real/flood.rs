//! Overloads the nodes with slates, through plain stubs and through Andante's client.

use std::time::Duration;

use andante_api::v1::{BuildSlateRequest, slate_service_client::SlateServiceClient};
use andante_client::{Client, ClientConfig};
use andante_cluster::env::lower_thread_priority;
use anyhow::Context as _;
use tokio::{
    runtime::{Builder, Runtime},
    time::sleep,
};
use tonic::{
    Request,
    metadata::{Ascii, MetadataValue},
    transport::{Certificate, ClientTlsConfig, Endpoint},
};

/// The calls that the stubs keep in flight to each node. They are more than the queue of a node with four cores holds.
const STUB_CALLS: usize = 5_000;
/// The calls of all clients together.
const CLIENT_CALLS: usize = 500;
/// A call that has failed is followed by the next one after this time, so that the flood leaves the driver some CPU time.
const PAUSE: Duration = Duration::from_millis(200);

/// Callers that run until this is dropped. They have threads of their own, because the judged calls would otherwise queue
/// behind them inside the driver.
pub(super) struct Flood(Option<Runtime>);

impl Drop for Flood {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Starts this many callers of each kind.
pub(super) fn start(config: &ClientConfig, callers: usize) -> anyhow::Result<Flood> {
    let runtime = Builder::new_multi_thread().enable_all().on_thread_start(lower_thread_priority).build()?;
    let handle = runtime.handle().clone();
    let flood = Flood(Some(runtime));
    let _entered = handle.enter();
    let authority = Certificate::from_pem(config.ca_pem.as_ref().context("the cluster has no authority")?);
    let tls = ClientTlsConfig::new().ca_certificate(authority).domain_name("andante");
    let token = config.token.as_ref().context("the cluster has no access token")?;
    let authorization: MetadataValue<Ascii> = format!("Bearer {token}").parse()?;
    for _ in 0..callers {
        for address in &config.addresses {
            let channel = Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls.clone())?.connect_lazy();
            for number in 0..STUB_CALLS / callers {
                let mut stub = SlateServiceClient::new(channel.clone());
                let authorization = authorization.clone();
                handle.spawn(async move {
                    loop {
                        let mut request = Request::new(slate(number));
                        request.metadata_mut().insert("authorization", authorization.clone());
                        if stub.build_slate(request).await.is_err() {
                            sleep(PAUSE).await;
                        }
                    }
                });
            }
        }
        let client = Client::production(config.clone())?;
        for number in 0..CLIENT_CALLS / callers {
            let client = client.clone();
            handle.spawn(async move {
                loop {
                    if client.request_slate(&slate(number)).await.is_err() {
                        sleep(PAUSE).await;
                    }
                }
            });
        }
    }
    Ok(flood)
}

/// No campaign has its tracks, so the flood reserves no money.
fn slate(listener: usize) -> BuildSlateRequest {
    BuildSlateRequest {
        listener_id: format!("flood-{listener}"),
        surface: "flood".into(),
        market: "DE".into(),
        slate_length: 10,
        track_ids: (0..20).map(|track| format!("unknown-{track}")).collect(),
        relevances: vec![1.0; 20],
        ..BuildSlateRequest::default()
    }
}
