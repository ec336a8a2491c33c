//! Listens, serves, drains.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use andante_api::{
    BACKUP_MESSAGE_BYTES_MAX, MESSAGE_BYTES_MAX,
    v1::{
        self, access_service_server::AccessServiceServer, backup_service_server::BackupServiceServer,
        campaign_service_server::CampaignServiceServer, cluster_service_server::ClusterServiceServer,
        forecast_service_server::ForecastServiceServer, opt_in_service_server::OptInServiceServer,
        outcome_service_server::OutcomeServiceServer, owner_service_server::OwnerServiceServer,
        server_service_server::ServerServiceServer, track_service_server::TrackServiceServer,
    },
};
use andante_base::{access::ServerTls, pages::Pages};
use andante_cluster::env::{Env, Incoming};
use andante_macros::boxed;
use anyhow::Context as _;
use futures::{FutureExt as _, future::BoxFuture, stream};
use tokio::{sync::watch, time::timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{codec::CompressionEncoding::Gzip, service::Routes};
use tower::ServiceBuilder;

use super::{
    access::AccessHandler,
    auth::AuthLayer,
    backup::BackupHandler,
    call::Api,
    campaign::CampaignHandler,
    cluster::ClusterHandler,
    connections::{Ages, serve_each},
    details::DetailsLayer,
    dispatch::Dispatcher,
    feed::FeedHandler,
    forecast::ForecastHandler,
    health::HealthHandler,
    home::HomeLayer,
    http,
    incoming::connections,
    jobs::JobsLayer,
    monitor::WARM_UP_MAX,
    observer::CallObserver,
    opt_in::OptInHandler,
    outcome::OutcomeHandler,
    owner::OwnerHandler,
    pages,
    score::ScoreLayer,
    server::ServerHandler,
    track::TrackHandler,
};
use crate::node::Node;

/// How to serve.
pub struct ServeConfig {
    /// Lasting gRPC connections at once. Further clients take turns on a few spare ones.
    pub max_connections: u32,
    /// Time that running requests have to finish.
    pub drain: Duration,
    /// TLS of the gRPC port; `None`: none.
    pub tls: Option<ServerTls>,
    /// Whether each call needs an access token.
    pub auth: bool,
    /// Clients are asked to open a new connection after about this time, and lose no call by it; zero: never.
    pub connection_age: Duration,
    /// The web pages on the gRPC port, if it has any.
    pub pages: Option<Pages>,
    /// Who else sees the calls of rankers.
    pub observer: Option<Arc<dyn CallObserver>>,
}

impl ServeConfig {
    /// Without TLS and authentication: for loopback addresses and trusted networks.
    pub fn plain(max_connections: u32, drain: Duration) -> Self {
        Self {
            max_connections,
            drain,
            tls: None,
            auth: false,
            connection_age: Duration::ZERO,
            pages: None,
            observer: None,
        }
    }
}

/// Listening sockets; their addresses are known before the node starts.
pub struct Listeners {
    grpc: Box<dyn Incoming>,
    http: Box<dyn Incoming>,
}

impl Listeners {
    /// Listens on both addresses; port 0 takes a free one.
    ///
    /// # Errors
    /// An address is in use or not one of this machine.
    #[boxed]
    pub async fn bind(env: &Env, grpc: SocketAddr, http: SocketAddr) -> io::Result<Self> {
        let listen = async |what: &str, addr: SocketAddr| {
            let named = |e: io::Error| io::Error::new(e.kind(), format!("{what} can't listen on {addr}: {e}"));
            env.network.listen(addr).await.map_err(named)
        };
        Ok(Self { grpc: listen("gRPC", grpc).await?, http: listen("HTTP", http).await? })
    }

    /// Where gRPC listens.
    pub fn grpc_addr(&self) -> SocketAddr {
        self.grpc.local_addr()
    }

    /// Where HTTP listens.
    pub fn http_addr(&self) -> SocketAddr {
        self.http.local_addr()
    }
}

/// A service with what all have in common: the limit of a message, and gzip.
macro_rules! service {
    ($server:expr, $message_bytes_max:expr) => {
        $server.max_decoding_message_size($message_bytes_max).accept_compressed(Gzip).send_compressed(Gzip)
    };
}

/// Serves `andante.v1`, health, reflection and HTTP until `shutdown` resolves. Health turns to SERVING once the node's
/// catalog has been in sync with every shard.
///
/// Then the server drains: health turns to NOT_SERVING, the node hands over the shards that it leads, the server
/// accepts no more connections, and running requests finish within the time limit. The caller shuts the node down
/// afterwards.
///
/// # Errors
/// The server failed; it refuses requests from then on.
#[boxed]
pub async fn serve<'a>(
    node: Arc<Node>,
    env: &'a Env,
    listeners: Listeners,
    config: ServeConfig,
    shutdown: BoxFuture<'a, ()>,
) -> anyhow::Result<()> {
    let (drain, draining) = watch::channel(false);
    let mut api = Api::new(Arc::clone(&node), Arc::clone(&env.clock), draining.clone());
    api.observer = config.observer;
    let api = Arc::new(api);
    let (health, serves) = watch::channel(node.has_been_in_sync());
    let health_server = HealthHandler { node: Arc::clone(&node), serves, draining: draining.clone() };
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(v1::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    };
    let failed = "the reflection service can't be built";
    let reflection_v1 = reflection().build_v1().context(failed)?;
    // Many tools know only this version.
    let reflection_v1alpha = reflection().build_v1alpha().context(failed)?;

    let (pages, from_pages) = pages::start(config.pages, node.workload());
    let has_pages = pages.has_pages();
    let layers = ServiceBuilder::new()
        .layer(pages)
        .layer(HomeLayer::of(&node))
        .layer(DetailsLayer)
        .layer(AuthLayer::new(Arc::clone(&node), config.auth))
        .layer(ScoreLayer(Arc::clone(&api)))
        .layer(JobsLayer::new(Arc::clone(node.workload())));
    let routes = Routes::default()
        .add_service(service!(OutcomeServiceServer::new(OutcomeHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(service!(CampaignServiceServer::new(CampaignHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(service!(OptInServiceServer::new(OptInHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(service!(ForecastServiceServer::new(ForecastHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(service!(OwnerServiceServer::new(OwnerHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(service!(TrackServiceServer::new(TrackHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(FeedHandler(Arc::clone(&api)))
        .add_service(service!(ClusterServiceServer::new(ClusterHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(service!(AccessServiceServer::new(AccessHandler(Arc::clone(&api))), MESSAGE_BYTES_MAX))
        .add_service(service!(BackupServiceServer::new(BackupHandler(Arc::clone(&api))), BACKUP_MESSAGE_BYTES_MAX))
        .add_service(service!(ServerServiceServer::new(ServerHandler(api)), MESSAGE_BYTES_MAX))
        .add_service(health_server)
        .add_service(service!(reflection_v1, MESSAGE_BYTES_MAX))
        .add_service(service!(reflection_v1alpha, MESSAGE_BYTES_MAX));
    let dispatcher = Dispatcher::new(Arc::clone(&node), layers.service(routes.prepare()), has_pages);
    let serve_one = move |connection, leave| Arc::clone(&dispatcher).serve(connection, leave).boxed();
    let tls = config.tls.as_ref();
    let accepted = connections(listeners.grpc, config.max_connections as usize, tls, node.metrics(), draining.clone());
    let ages = Ages { usual: config.connection_age, rng: Arc::clone(&env.rng) };
    let grpc = serve_each(stream::select(accepted, from_pages), ages, draining.clone(), serve_one);
    // The runtime for slates accepts the connections, so that it can read and answer a slate without a change of runtime.
    let grpc = AbortOnDropHandle::new(node.slate_runtime().spawn(grpc));
    let http = http::serve(listeners.http, Arc::clone(&node), draining);

    let mut grpc = std::pin::pin!(grpc);
    let mut http = std::pin::pin!(http);
    let until_shutdown = async {
        let mut shutdown = shutdown;
        tokio::select! {
            () = warm_up(&node, &health) => shutdown.await,
            () = &mut shutdown => {}
        }
    };
    tokio::select! {
        _ = &mut grpc => anyhow::bail!("gRPC stopped unexpectedly"),
        () = &mut http => anyhow::bail!("HTTP stopped unexpectedly"),
        () = until_shutdown => {}
    }

    health.send_replace(false);
    // Other nodes take over leadership first; connections are served meanwhile.
    tokio::select! {
        _ = &mut grpc => anyhow::bail!("gRPC stopped unexpectedly"),
        () = &mut http => anyhow::bail!("HTTP stopped unexpectedly"),
        () = node.hand_over() => {}
    }
    // It is no error if the servers have ended.
    let _ = drain.send(true);
    if timeout(config.drain, futures::future::join(&mut grpc, &mut http)).await.is_err() {
        tracing::warn!(limit = ?config.drain, "requests were still running when the shutdown timeout expired");
    }
    Ok(())
}

/// Turns health to SERVING once the catalog has been in sync with every shard: until then replies to Score would lack
/// shards that other nodes can answer for. The wait is bounded, since a shard may have no leader for long.
async fn warm_up(node: &Node, health: &watch::Sender<bool>) {
    if timeout(WARM_UP_MAX, node.until_in_sync()).await.is_err() {
        tracing::warn!(limit = ?WARM_UP_MAX, "the catalog is not in sync with every shard yet; serving anyway");
    }
    health.send_replace(true);
}
