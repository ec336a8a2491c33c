//! Any number of nodes of one cluster in one process, on in-memory stores and virtual time.

use std::{collections::BTreeMap, sync::Arc};

use andante_cluster::{
    GroupId, Host, HostConfig, NodeId,
    directory::Directory,
    host::{Join, Leadership, StartError},
    storage::memory::MemoryStores,
};
use andante_virtual_time::{SeededRng, wait_a_moment};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Duration, Instant},
};
use tonic::service::Routes;

use crate::toy::{add, env, factory, knows_preferred_leaders, shards, soon, value};

/// Longest wait for anything.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_EVERY: Duration = Duration::from_millis(5);

pub(crate) struct Member {
    dir: tempfile::TempDir,
    stores: MemoryStores,
    pub(crate) host: Option<Arc<Host>>,
}

/// Changes the configuration of a node before it starts.
pub(crate) type Configure = fn(&mut HostConfig);

/// The nodes.
pub(crate) struct Nodes {
    pub(crate) members: Vec<Member>,
    shards: u32,
    /// Applies to the nodes that start from now on.
    pub(crate) configure: Configure,
    /// How long a disk sync takes. It applies to the nodes that are added from now on.
    pub(crate) sync_time: Duration,
}

impl Nodes {
    pub(crate) async fn start(shards: u32, count: usize) -> Self {
        Self::start_with(shards, count, |_| {}).await
    }

    pub(crate) async fn start_with(shards: u32, count: usize, configure: Configure) -> Self {
        let mut nodes = Self { members: Vec::new(), shards, configure, sync_time: Duration::ZERO };
        for _ in 0..count {
            nodes.add().await;
        }
        nodes
    }

    pub(crate) async fn add(&mut self) {
        self.try_add().await.expect("starts");
    }

    pub(crate) async fn try_add(&mut self) -> Result<(), StartError> {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let stores = MemoryStores::default();
        stores.set_sync_time(self.sync_time, self.sync_time, Arc::new(SeededRng));
        self.members.push(Member { dir, stores, host: None });
        self.try_run(self.members.len() - 1).await
    }

    pub(crate) async fn run(&mut self, at: usize) {
        self.try_run(at).await.expect("starts");
    }

    pub(crate) async fn try_run(&mut self, at: usize) -> Result<(), StartError> {
        let seed = self.hosts().next().map(|seed| seed.peer_addr().to_string());
        let member = &self.members[at];
        let mut config = HostConfig {
            shards: Some(self.shards),
            plaintext_peers: true,
            join: seed.map(|address| Join { addresses: vec![address], token: String::new() }),
            ..HostConfig::new(member.dir.path())
        };
        (self.configure)(&mut config);
        // Such a node deletes the folders of its stores, which stores in memory do not notice.
        let stores = if config.serve_only { MemoryStores::default() } else { member.stores.clone() };
        let host = Host::start(env(stores), config, factory(), Routes::default()).await?;
        self.members[at].host = Some(Arc::new(host));
        Ok(())
    }

    pub(crate) async fn stop(&mut self, at: usize) {
        let host = self.members[at].host.take().expect("it runs");
        host.hand_over().await;
        host.shutdown().await.expect("stops");
    }

    pub(crate) fn hosts(&self) -> impl Iterator<Item = &Arc<Host>> {
        self.members.iter().filter_map(|member| member.host.as_ref())
    }

    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.hosts().next().expect("one runs").directory().borrow().clone()
    }

    pub(crate) async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) -> Duration {
        let begun = Instant::now();
        while !condition(self) {
            assert!(
                begun.elapsed() < TIMEOUT,
                "not within {TIMEOUT:?}: {what}; leaders {:?}; {:?}",
                self.led(),
                self.directory().replicas
            );
            tokio::time::sleep(POLL_EVERY).await;
        }
        begun.elapsed()
    }

    /// Every shard is on this many nodes, and all nodes know that nothing else is to move.
    pub(crate) async fn spread(&self, replicas: usize) -> Duration {
        self.until("the shards are spread", |nodes| {
            nodes.hosts().all(|host| {
                let directory = host.directory().borrow().clone();
                let cluster = directory.cluster.as_ref();
                directory.nodes.keys().next_back() <= cluster.map(|cluster| &cluster.balanced_node_id)
                    && directory.open_operations().next().is_none()
                    && directory.members().count() == nodes.members.len()
                    && directory.replicas.values().all(|here| here.settled() && here.nodes.len() == replicas)
            })
        })
        .await
    }

    /// Each shard is led by its preferred leader, and every node knows it.
    pub(crate) async fn led_as_preferred(&self) -> Duration {
        self.until("the preferred nodes lead", |nodes| nodes.hosts().all(|host| knows_preferred_leaders(host))).await
    }

    pub(crate) fn led(&self) -> BTreeMap<NodeId, usize> {
        let count = |host: &Arc<Host>| {
            let leads = |shard| matches!(*host.leadership(shard).borrow(), Leadership::Leader { .. });
            (host.identity().node_id, shards(host).filter(|shard| leads(*shard)).count())
        };
        self.hosts().map(count).collect()
    }

    /// Adds one to a counter of each shard, through every node.
    pub(crate) async fn add_ones(&self) -> Vec<u64> {
        let mut values = Vec::new();
        for host in self.hosts() {
            values.clear();
            for shard in shards(host) {
                let applied = host.submit(shard, add(7, 1), soon()).await.expect("applied");
                values.push(value(&applied.reply));
            }
        }
        values
    }

    /// Adds ones to a counter of each shard, through the first node, until `stop`. Returns how many it added. Each must
    /// succeed.
    pub(crate) fn write_on(&self, stop: watch::Receiver<bool>) -> JoinHandle<u64> {
        let host = self.hosts().next().expect("one runs").clone();
        tokio::spawn(async move {
            let mut rounds = 0;
            while !*stop.borrow() {
                rounds += 1;
                for shard in shards(&host) {
                    let applied = host.submit(shard, add(9, 1), soon()).await.expect("moves do not interrupt writes");
                    assert_eq!(value(&applied.reply), rounds, "once each");
                    // On a single node, a write takes no virtual time.
                    wait_a_moment().await;
                }
            }
            rounds
        })
    }

    /// The directory's voters and learners according to its leader.
    pub(crate) async fn directory_members(&self) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        for host in self.hosts() {
            let report = host.report(soon()).await;
            let group = report.groups.into_iter().find(|group| group.group == GroupId::DIRECTORY.0);
            if let Some(leader) = group.and_then(|group| group.leader) {
                return Some((leader.voters, leader.learners));
            }
        }
        None
    }

    pub(crate) async fn directory_becomes(&self, voters: &[NodeId], learners: &[NodeId]) {
        let begun = Instant::now();
        loop {
            let now = self.directory_members().await;
            if now.as_ref().is_some_and(|(a, b)| a == voters && b == learners) {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "the directory's members are {now:?}");
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    pub(crate) async fn shut_down(self) {
        for member in self.members {
            if let Some(host) = member.host {
                host.shutdown().await.expect("stops");
            }
        }
    }
}
