//! A node behind its real API. By default it runs on virtual time, with its stores in memory.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use andante_api::v1::{
    self, campaign_service_client::CampaignServiceClient, outcome_service_client::OutcomeServiceClient,
    server_service_client::ServerServiceClient, slate_service_client::SlateServiceClient,
};
use andante_base::{access::CertificateSource, settings::Settings};
use andante_cluster::{
    env::{Clock, Env, Network, SystemClock},
    storage::{DiskStores, LogEngineConfig, Stores, memory::MemoryStores},
};
use andante_server::{
    handlers::{Listeners, ServeConfig, serve},
    node::{Node, NodeConfig},
};
use andante_virtual_time::{Inline, Pipes, SeededRng, VirtualClock, now_ms};
use hyper_util::rt::TokioIo;
use tokio::{sync::oneshot, task::JoinHandle};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint, Uri},
};
use tonic_types::StatusExt as _;

use crate::slates;

/// Longest wait for a condition; each takes milliseconds.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Configuration of a served node.
pub struct Setup {
    pub settings: Settings,
    pub clock: Arc<dyn Clock>,
    pub auth: bool,
    pub certificate: Option<CertificateSource>,
    /// A data directory that outlasts the node. It needs [`Setup::on_real_time`].
    pub data_dir: Option<PathBuf>,
    /// Whether the node uses the sockets, threads and randomness of the machine.
    pub is_real: bool,
}

impl Default for Setup {
    fn default() -> Self {
        let clock = Arc::new(VirtualClock::default());
        Self { settings: Settings::default(), clock, auth: false, certificate: None, data_dir: None, is_real: false }
    }
}

impl Setup {
    /// A node for tests of sockets, real disks or other processes. It has the longest score deadline. With the usual one,
    /// a node on a busy machine counts as overloaded, and refuses scores and bulk work.
    pub fn on_real_time() -> Self {
        let settings = Settings { score_deadline_ms: 60_000, ..Settings::default() };
        let clock = Arc::new(SystemClock::default());
        Self { settings, clock, auth: false, certificate: None, data_dir: None, is_real: true }
    }

    /// What the node runs on.
    pub fn env(&self) -> Env {
        let clock = self.clock.clone();
        let stores: Arc<dyn Stores> = match self.data_dir {
            Some(_) => Arc::new(DiskStores::new(clock.clone(), LogEngineConfig::default())),
            None => Arc::new(MemoryStores::default()),
        };
        if self.is_real {
            Env { clock, stores, ..Env::production() }
        } else {
            Env { clock, stores, network: Arc::new(Pipes), rng: Arc::new(SeededRng), blocking: Arc::new(Inline) }
        }
    }
}

/// An endpoint without TLS.
pub fn endpoint(addr: SocketAddr) -> Endpoint {
    Endpoint::from_shared(format!("http://{addr}")).expect("an address")
}

/// A channel that connects through this network at its first call.
pub fn channel_to(endpoint: Endpoint, network: Arc<dyn Network>) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
        let network = network.clone();
        async move { network.connect(uri.authority().expect("an address").as_str()).await.map(TokioIo::new) }
    }))
}

/// A served node; it ends with [`Served::stop`].
pub struct Served {
    pub node: Arc<Node>,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub channel: Channel,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<anyhow::Result<()>>,
    pub dir: tempfile::TempDir,
}

impl Served {
    pub async fn start() -> Self {
        Self::start_as(Setup::default()).await
    }

    pub async fn start_with(settings: Settings) -> Self {
        Self::start_as(Setup { settings, ..Setup::default() }).await
    }

    pub async fn start_as(setup: Setup) -> Self {
        let env = setup.env();
        let Setup { settings, auth, certificate, data_dir, .. } = setup;
        let dir = tempfile::tempdir().expect("a temporary folder");
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listeners = Listeners::bind(&env, any, any).await.expect("listens");
        let grpc = listeners.grpc_addr();
        let http = listeners.http_addr();
        let config =
            NodeConfig { shards: Some(2), settings, ..NodeConfig::new(data_dir.as_deref().unwrap_or(dir.path())) };
        let node = Arc::new(Node::start(env.clone(), config).await.expect("starts"));
        let tls = match certificate {
            Some(source) => Some(node.server_tls(source, &env).await.expect("a certificate")),
            None => None,
        };
        let channel = channel_to(endpoint(grpc), env.network.clone());
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn({
            let node = node.clone();
            async move {
                let config = ServeConfig { tls, auth, ..ServeConfig::plain(16, TIMEOUT) };
                let stopped = async { drop(stopped.await) };
                serve(node, &env, listeners, config, Box::pin(stopped)).await
            }
        });
        Self { node, grpc, http, channel, stop, serving, dir }
    }

    /// Drains as SIGTERM does, and waits for the end.
    pub async fn stop(self) {
        drop(self.channel);
        drop(self.stop);
        let served = tokio::time::timeout(TIMEOUT, self.serving).await.expect("drains in time");
        served.expect("does not panic").expect("ends well");
        self.node.shutdown().await.expect("closes well");
        self.dir.close().expect("nothing holds the folder");
    }

    pub fn slates(&self) -> SlateServiceClient<Channel> {
        SlateServiceClient::new(self.channel.clone())
    }

    pub fn outcome(&self) -> OutcomeServiceClient<Channel> {
        OutcomeServiceClient::new(self.channel.clone())
    }

    pub fn campaign(&self) -> CampaignServiceClient<Channel> {
        CampaignServiceClient::new(self.channel.clone())
    }

    pub fn server(&self) -> ServerServiceClient<Channel> {
        ServerServiceClient::new(self.channel.clone())
    }

    pub async fn create(&self, spec: v1::CampaignSpec) -> v1::Campaign {
        let request = v1::CreateCampaignRequest { request_id: format!("create-{}", spec.name), spec: Some(spec) };
        let answer = self.campaign().create_campaign(request).await.expect("creates").into_inner();
        answer.campaign.expect("a campaign")
    }

    /// Requests slates for a new listener until there is a placement.
    pub async fn place(&self, track: &str) -> v1::Placement {
        slates::place(&self.node, &slates::request(&[track])).await
    }
}

/// A valid campaign that promotes the track `track-<name>`.
pub fn spec(name: &str) -> v1::CampaignSpec {
    v1::CampaignSpec {
        name: name.into(),
        owner: "label".into(),
        track_ids: vec![format!("track-{name}")],
        end_ms: now_ms() + 3_600_000,
        budget_micros: 100_000_000,
        price_micros: 1_000,
        hold_ms: 300_000,
        ..Default::default()
    }
}

/// A returning listener's request, in which this track just misses the slate.
pub fn score_request(track: &str) -> v1::BuildSlateRequest {
    slates::request_of("listener", track)
}

/// The same listener's request, to which a test adds its own candidates and slate length.
pub fn without_candidates() -> v1::BuildSlateRequest {
    v1::BuildSlateRequest { listener_id: "listener".into(), ..slates::request(&[]) }
}

/// The code and the reason of a refusal.
pub fn why<T>(result: Result<T, Status>) -> (Code, String) {
    let status = result.err().expect("it is refused");
    let info = status.get_details_error_info().expect("ErrorInfo is always there");
    assert_eq!(info.domain, "andante");
    (status.code(), info.reason)
}

/// The bad fields of a refusal.
pub fn fields<T>(result: Result<T, Status>) -> Vec<String> {
    let status = result.err().expect("it is refused");
    let bad = status.get_details_bad_request().expect("BadRequest is there");
    bad.field_violations.into_iter().map(|v| v.field).collect()
}
