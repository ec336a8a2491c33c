//! A few nodes of the toy machine in one process.

use std::{path::Path, sync::Arc, time::Duration};

use andante_cluster::{
    Host, HostConfig, ProposeError, ShardId,
    env::Env,
    host::{Join, Leadership, StartError},
    security::{Authority, JoinSecrets, JoinToken},
    storage::{
        Stores,
        memory::{MemoryLogDisk, MemoryStores},
    },
};
use tempfile::TempDir;
use tonic::service::Routes;

use crate::{
    toy::{add, all_lead, env, factory, knows_preferred_leaders, shards, soon, until, value},
    wires::Wires,
};

const SHARDS: u32 = 4;

/// One node: its disks, and the host while it runs.
struct Node {
    dir: TempDir,
    stores: MemoryStores,
    host: Option<Host>,
}

/// A test cluster, usually of three nodes. A node listens on a new port each time it starts.
pub(crate) struct Trio {
    /// Their network.
    pub(crate) wires: Arc<Wires>,
    nodes: Vec<Node>,
    secure: bool,
}

pub(crate) async fn launch(stores: impl Stores, config: HostConfig) -> Result<Host, StartError> {
    Host::start(env(stores), config, factory(), Routes::default()).await
}

/// A token to join a node's cluster.
pub(crate) async fn token(host: &Host) -> JoinToken {
    let directory = host.directory().borrow().clone();
    let authority = Authority::of(&directory).expect("readable").expect("a cluster with TLS");
    let (mut secrets, revision) = JoinSecrets::of(&directory).expect("readable");
    let env = env(MemoryStores::default());
    let token = secrets.issue(&authority, &*env.rng, env.clock.now_ms(), Duration::from_secs(600)).expect("issued");
    let value = Some(secrets.encode().into());
    host.put_setting(JoinSecrets::SETTING, value, Some(revision), soon()).await.expect("written");
    token
}

/// A counter, as this node's replica has it after a linearizable read.
pub(crate) async fn counter(host: &Host, shard: ShardId, name: u64) -> u64 {
    // Adding nothing reads it. That is safe to repeat if a connection breaks, as one can just after a partition.
    let deadline = soon();
    loop {
        match host.submit(shard, add(name, 0), deadline).await {
            Err(ProposeError::Unknown(_)) if tokio::time::Instant::now() < deadline => {}
            answer => return value(&answer.expect("applied").reply),
        }
    }
}

impl Trio {
    /// A cluster of one node, which leads everything.
    pub(crate) async fn start_one(secure: bool) -> Self {
        let mut trio = Self { wires: Arc::default(), nodes: Vec::new(), secure };
        trio.add(None).await;
        all_lead(trio.host(0)).await;
        trio
    }

    /// Starts three nodes, and waits until every shard has all its replicas and is led by its preferred leader.
    pub(crate) async fn start(secure: bool) -> Self {
        let mut trio = Self::start_one(secure).await;
        trio.join().await;
        trio.join().await;
        trio.settled().await;
        let is_ready = |host: &Host| host.directory_voters().len() == 3 && knows_preferred_leaders(host);
        until("the preferred nodes lead", || (0..3).all(|node| is_ready(trio.host(node)))).await;
        trio
    }

    fn config(&self, dir: &Path) -> HostConfig {
        HostConfig { shards: Some(SHARDS), plaintext_peers: !self.secure, ..HostConfig::new(dir) }
    }

    async fn add(&mut self, join: Option<Join>) {
        let dir = tempfile::tempdir().expect("dir");
        let stores = MemoryStores::default();
        let config = HostConfig { join, ..self.config(dir.path()) };
        let host = self.launch(self.nodes.len(), stores.clone(), config).await;
        self.nodes.push(Node { dir, stores, host: Some(host) });
    }

    /// One more node joins.
    pub(crate) async fn join(&mut self) {
        let token = if self.secure { token(self.host(0)).await.encode() } else { String::new() };
        let addresses = vec![self.host(0).peer_addr().to_string()];
        self.add(Some(Join { addresses, token })).await;
    }

    pub(crate) fn host(&self, node: usize) -> &Host {
        self.nodes[node].host.as_ref().expect("it runs")
    }

    /// A node's log.
    pub(crate) fn log(&self, node: usize) -> &MemoryLogDisk {
        &self.nodes[node].stores.log
    }

    /// Crashes a node.
    pub(crate) fn crash(&mut self, node: usize) {
        self.nodes[node].host = None;
    }

    pub(crate) async fn start_again(&mut self, node: usize) {
        self.start_again_at(node, Vec::new()).await;
    }

    /// Starts a node again, with possible addresses of its cluster.
    pub(crate) async fn start_again_at(&mut self, node: usize, addresses: Vec<String>) {
        let join = Some(Join { addresses, token: String::new() });
        let config = HostConfig { join, ..self.config(self.nodes[node].dir.path()) };
        let host = self.launch(node, self.nodes[node].stores.clone(), config).await;
        self.nodes[node].host = Some(host);
    }

    async fn launch(&self, node: usize, stores: MemoryStores, config: HostConfig) -> Host {
        let env = Env { network: self.wires.network(node), ..env(stores) };
        Host::start(env, config, factory(), Routes::default()).await.expect("starts")
    }

    /// Starts all nodes again at new addresses; the others only know that of the first one.
    pub(crate) async fn start_all_again(&mut self) {
        let mut addresses = Vec::new();
        for node in 0..self.nodes.len() {
            self.start_again_at(node, std::mem::take(&mut addresses)).await;
            addresses.push(self.host(node).peer_addr().to_string());
        }
    }

    /// Stops all nodes in an orderly way.
    pub(crate) async fn stop_all(&mut self) {
        for node in 0..self.nodes.len() {
            self.host(node).shutdown().await.expect("stops");
            self.crash(node);
        }
    }

    /// Waits until the directory on each of these nodes lists the current addresses of all of them.
    pub(crate) async fn addresses_known(&self, nodes: &[usize]) {
        let knows = |node: usize, other: &Host| {
            let directory = self.host(node).directory().borrow().clone();
            directory.nodes[&other.identity().node_id].address == other.peer_addr().to_string()
        };
        let all_know = || nodes.iter().all(|node| nodes.iter().all(|other| knows(*node, self.host(*other))));
        until(&format!("the nodes at {nodes:?} know each other's addresses"), all_know).await;
    }

    /// Waits until every shard has as many confirmed replicas as there are nodes, and every node knows that nothing else is
    /// to move.
    pub(crate) async fn settled(&self) {
        for node in &self.nodes {
            let mut directory = node.host.as_ref().expect("it runs").directory();
            let settled = directory.wait_for(|directory| {
                let cluster = directory.cluster.as_ref();
                directory.nodes.len() == self.nodes.len()
                    && directory.nodes.keys().next_back() <= cluster.map(|cluster| &cluster.balanced_node_id)
                    && directory.open_operations().next().is_none()
                    && directory.replicas.values().all(|shard| shard.settled() && shard.nodes.len() == self.nodes.len())
            });
            tokio::time::timeout(Duration::from_secs(60), settled).await.expect("settles").expect("runs");
        }
    }

    /// The node that leads a shard, according to itself.
    pub(crate) async fn leader_of(&self, shard: ShardId) -> usize {
        let mut leader = None;
        until("the shard has a leader", || {
            let leads =
                |node: &usize| matches!(*self.host(*node).leadership(shard).borrow(), Leadership::Leader { .. });
            leader = (0..self.nodes.len()).find(leads);
            leader.is_some()
        })
        .await;
        leader.expect("found")
    }

    /// Waits until all replicas of all shards are in the same state.
    pub(crate) async fn equal_digests(&self) {
        for shard in shards(self.host(0)) {
            let deadline = soon();
            loop {
                let mut seen = Vec::new();
                for node in &self.nodes {
                    node.host.as_ref().expect("it runs").read_index(shard, soon()).await.expect("read");
                    seen.push(node.host.as_ref().expect("it runs").digest(shard).await.expect("runs"));
                }
                if seen.windows(2).all(|pair| pair[0].1 == pair[1].1) {
                    break;
                }
                assert!(tokio::time::Instant::now() < deadline, "{shard}: {seen:?}");
            }
        }
    }
}
