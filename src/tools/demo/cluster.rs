//! The cluster under test: nodes in this process that start, crash and restart.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use andante_base::{pages::Pages, settings::Settings};
use andante_cluster::{
    ShardId,
    env::Env,
    host::{Join, Leadership},
};
use anyhow::{Context, ensure};
use futures::future::try_join_all;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use andante_api::v1::{NodeStatus, OperationSpec, ShardStatus, StartOperationRequest};
use andante_server::{
    handlers::{self, CallObserver, Listeners, ServeConfig},
    node::{Node, NodeConfig, PeerConfig},
};

/// Maximum number of client connections to a node, including those of browsers.
const MAX_CONNECTIONS: u32 = 128;
/// How long a stopping node waits for requests in flight.
const DRAIN: Duration = Duration::from_secs(5);
/// How long the cluster may take to become healthy. It needs a few seconds, but far longer on an overloaded machine.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout of one check of the cluster's health.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two checks of the cluster's health. A check asks every shard, so frequent checks slow the cluster down.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two checks of a starting node's readiness.
const READY_INTERVAL: Duration = Duration::from_millis(10);

/// Builds the web pages of a node with this environment. The flag says whether visitors must log in.
pub type MakePages = fn(&Env, bool) -> anyhow::Result<Pages>;

/// What differs from a plain node.
#[derive(Default)]
pub(super) struct Extras {
    pub(super) settings: Settings,
    pub(super) shards: Option<u32>,
    pub(super) pages: Option<MakePages>,
    /// One for each node, or none.
    pub(super) observers: Vec<Arc<dyn CallObserver>>,
}

/// Nodes with their gRPC APIs.
pub(super) struct LocalCluster {
    members: Vec<Member>,
    extras: Extras,
}

struct Member {
    env: Env,
    data_dir: PathBuf,
    grpc: SocketAddr,
    /// A second port for clients, which needs an access token. Only a node with pages has it.
    guarded: SocketAddr,
    peer: SocketAddr,
    running: Option<Running>,
}

struct Running {
    node: Arc<Node>,
    stop: CancellationToken,
    serving: JoinHandle<anyhow::Result<()>>,
}

impl LocalCluster {
    /// Starts `nodes` nodes with their data in `dir`, on free ports of this machine, and waits until the cluster is
    /// healthy. The nodes use no TLS among themselves, as they are one process.
    pub(super) async fn start(
        env: &(dyn Fn() -> Env + Sync),
        dir: &Path,
        nodes: usize,
        extras: Extras,
    ) -> anyhow::Result<Self> {
        let free = (Ipv4Addr::LOCALHOST, 0).into();
        let member = |i: usize| {
            let data_dir = dir.join(format!("node-{}", i + 1));
            Member { env: env(), data_dir, grpc: free, guarded: free, peer: free, running: None }
        };
        let mut cluster = Self { members: (0..nodes).map(member).collect(), extras };
        for i in 0..nodes {
            cluster.run(i).await.with_context(|| format!("node {} did not start", i + 1))?;
        }
        cluster.until_healthy().await?;
        Ok(cluster)
    }

    /// The nodes' addresses for clients.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.grpc.to_string()).collect()
    }

    /// The first node's address at which visitors must log in.
    pub(super) fn guarded_address(&self) -> SocketAddr {
        self.members[0].guarded
    }

    /// The nodes' addresses for other nodes.
    pub(super) fn peer_addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.peer.to_string()).collect()
    }

    /// Starts a node, and waits until it is ready.
    pub(super) async fn run(&mut self, i: usize) -> anyhow::Result<()> {
        ensure!(self.members[i].running.is_none(), "node {} is already running", i + 1);
        let seed = self.members.iter().find(|member| member.running.is_some()).map(|member| member.peer);
        let join = seed.map(|seed| Join { addresses: vec![seed.to_string()], token: String::new() });
        let member = &mut self.members[i];
        let zone = format!("rack-{}", i + 1);
        let settings = self.extras.settings.clone();
        let peers = PeerConfig { addr: member.peer, zone, join, plaintext: true, ..PeerConfig::default() };
        let config =
            NodeConfig { peers, settings, shards: self.extras.shards, ..NodeConfig::new(member.data_dir.clone()) };
        let node = Arc::new(Node::start(member.env.clone(), config).await?);
        member.peer = node.peer_addr();
        // A node that has not caught up answers scores without the shards that its catalog lacks. In production a
        // readiness probe keeps clients away until then. Here the node does not listen, so clients try another one.
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        while let Err(reason) = node.ready() {
            ensure!(Instant::now() < deadline, "it did not become ready: {reason}");
            sleep(READY_INTERVAL).await;
        }
        let stop = CancellationToken::new();
        let mut ports = vec![(&mut member.grpc, false)];
        if self.extras.pages.is_some() {
            ports.push((&mut member.guarded, true));
        }
        let mut servers = Vec::new();
        for (address, auth) in ports {
            let http = (Ipv4Addr::LOCALHOST, 0).into();
            let listeners =
                Listeners::bind(&member.env, *address, http).await.context("cannot listen on a loopback port")?;
            *address = listeners.grpc_addr();
            let pages = self.extras.pages.map(|make| make(&member.env, auth)).transpose()?;
            let observer = self.extras.observers.get(i).cloned();
            let config = ServeConfig { pages, observer, auth, ..ServeConfig::plain(MAX_CONNECTIONS, DRAIN) };
            let node = node.clone();
            let env = member.env.clone();
            let stopped = Box::pin(stop.clone().cancelled_owned());
            servers.push(async move { handlers::serve(node, &env, listeners, config, stopped).await });
        }
        let serving = tokio::spawn(async { try_join_all(servers).await.map(drop) });
        member.running = Some(Running { node, stop, serving });
        Ok(())
    }

    /// Waits until every shard has all its replicas.
    async fn until_healthy(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        loop {
            let Some(running) = self.members.iter().find_map(|member| member.running.as_ref()) else { return Ok(()) };
            let status = running.node.cluster_status(Instant::now() + STATUS_TIMEOUT).await;
            // The status verdict also warns of slow and nearly full disks, which do not matter here.
            let is_whole = |group: &ShardStatus| !group.under_replicated && group.probe_error.is_empty();
            let is_ready = |node: &NodeStatus| node.error.is_empty() && node.catalog_shards_behind == 0;
            let is_complete = status.nodes.len() == self.members.len() && status.nodes.iter().all(is_ready);
            if is_complete && status.directory.iter().chain(&status.shards).all(is_whole) {
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "the cluster did not become healthy: {}", status.verdict);
            sleep(STATUS_INTERVAL).await;
        }
    }

    /// Ends all nodes at once. A graceful stop would wait for a quorum, which the last nodes don't have.
    pub(super) async fn end(&mut self) -> anyhow::Result<()> {
        for i in 0..self.members.len() {
            self.crash(i).await?;
        }
        Ok(())
    }

    /// Restarts the only node gracefully: it finishes requests in flight and returns its unissued tokens. Returns the
    /// downtime.
    pub(super) async fn restart(&mut self) -> anyhow::Result<Duration> {
        let stopped = Instant::now();
        if let Some(Running { node, stop, serving }) = self.members[0].running.take() {
            stop.cancel();
            serving.await.context("the gRPC server panicked")??;
            node.shutdown().await?;
        }
        self.run(0).await?;
        Ok(stopped.elapsed())
    }

    /// The number of nodes that do not run.
    pub(super) fn stopped(&self) -> usize {
        self.members.iter().filter(|member| member.running.is_none()).count()
    }

    /// Runs an operation to its end. The cluster refuses it at first if it is still busy with one of its own.
    pub(super) async fn operate(&self, spec: OperationSpec) -> anyhow::Result<()> {
        let Running { node, .. } =
            self.members.iter().find_map(|member| member.running.as_ref()).context("no node runs")?;
        let request = StartOperationRequest { request_id: node.new_request_id(), spec: Some(spec), plan: None };
        let deadline = Instant::now() + HEALTHY_TIMEOUT;
        while let Err(error) = node.start_operation(request.clone(), "the demo".into(), deadline).await {
            ensure!(Instant::now() < deadline, "an operation was refused: {error}");
            sleep(STATUS_INTERVAL).await;
        }
        while !node.operations(true, deadline).await.is_ok_and(|open| open.is_empty()) {
            ensure!(Instant::now() < deadline, "an operation did not end");
            sleep(STATUS_INTERVAL).await;
        }
        Ok(())
    }

    /// The node that leads most shards, and their number.
    pub(super) fn leader_of_most(&self) -> (usize, usize) {
        let led = |member: &Member| {
            let Some(Running { node, .. }) = &member.running else { return 0 };
            let leads = |shard: &u32| {
                let leadership = node.host().leadership(ShardId(*shard));
                matches!(*leadership.borrow(), Leadership::Leader { .. })
            };
            (0..node.info().shards).filter(leads).count()
        };
        let most = self.members.iter().map(led).enumerate().max_by_key(|(_, led)| *led);
        most.unwrap_or_default()
    }

    /// Crashes a node: it sends nothing more and gives no tokens back.
    pub(super) async fn crash(&mut self, i: usize) -> anyhow::Result<()> {
        let Some(Running { node, serving, .. }) = self.members[i].running.take() else { return Ok(()) };
        serving.abort();
        node.halt().await
    }

    /// Starts a crashed node and waits until the cluster is healthy.
    pub(super) async fn start_again(&mut self, i: usize) -> anyhow::Result<()> {
        self.run(i).await.with_context(|| format!("node {} did not start again", i + 1))?;
        self.until_healthy().await
    }

    /// Crashes a campaign's actor. Returns `false` if no actor was running.
    pub(super) async fn crash_actor(&self, campaign: &str) -> bool {
        for Running { node, .. } in self.members.iter().filter_map(|member| member.running.as_ref()) {
            if node.crash_actor(campaign).await.is_some() {
                return true;
            }
        }
        false
    }
}
