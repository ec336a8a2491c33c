//! Three nodes on virtual time: stores in memory that survive crashes, wires that can be cut, no TLS.

use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};

use andante_actor::shard::Role;
use andante_api::v1;
use andante_base::{feature::FEATURE_LEVEL, settings::Settings};
use andante_cluster::{
    ShardId,
    env::{Clock, Env},
    host::Join,
    storage::{Stores as _, memory::MemoryStores},
};
use andante_server::{
    handlers::{Listeners, ServeConfig, serve},
    node::{Node, NodeConfig, PeerConfig},
};
use andante_virtual_time::{Inline, Pipes, SeededRng, VirtualClock};

use crate::slates;
use tokio::{task::AbortHandle, time::Instant};
use tonic::transport::Channel;

use super::{
    served::{channel_to, endpoint},
    wires::{Position, Wires},
};

/// Nodes.
pub const NODES: usize = 3;
/// Longest wait for anything.
pub const WAIT_MAX: Duration = Duration::from_secs(60);
/// The pause between two checks of a condition is a quarter of the time waited so far, within these bounds. Some checks,
/// such as reading all metrics, cost far more than the idle nodes.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A short tick makes grants and reports arrive sooner.
const TICK_MS: u64 = 20;

/// The nodes.
pub struct Trio {
    /// The wires between them.
    pub wires: Arc<Wires>,
    members: Vec<Member>,
    /// Of the nodes, by position; further nodes have the last ones.
    settings: Vec<Settings>,
    clock: Arc<dyn Clock>,
    shards: u32,
    /// Feature level of the nodes' programs.
    level: u32,
}

/// A node's API, served until this is dropped.
pub struct ServedApi {
    /// A channel to it.
    pub channel: Channel,
    /// Where it listens.
    pub addr: SocketAddr,
    serving: AbortHandle,
}

impl Drop for ServedApi {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

struct Member {
    stores: Arc<MemoryStores>,
    dir: tempfile::TempDir,
    node: Option<Arc<Node>>,
    serve_only: bool,
}

impl Member {
    fn new(serve_only: bool) -> Self {
        Self { stores: Arc::default(), dir: tempfile::tempdir().expect("a temporary folder"), node: None, serve_only }
    }
}

impl Trio {
    /// Forms a cluster of three nodes and waits until each shard has three replicas.
    pub async fn start(shards: u32) -> Self {
        Self::with(shards, Settings { tick_ms: TICK_MS, ..Settings::default() }).await
    }

    /// As [`Trio::start`], with settings.
    pub async fn with(shards: u32, settings: Settings) -> Self {
        Self::each(shards, vec![settings]).await
    }

    /// As [`Trio::start`], with settings of each node, by position; further nodes have the last ones.
    pub async fn each(shards: u32, settings: Vec<Settings>) -> Self {
        Self::build(shards, settings, Arc::new(VirtualClock::default()), FEATURE_LEVEL).await
    }

    /// As [`Trio::with`], of programs of an older feature level.
    pub async fn of_level(level: u32, shards: u32, settings: Settings) -> Self {
        Self::build(shards, vec![settings], Arc::new(VirtualClock::default()), level).await
    }

    /// As [`Trio::start`], with settings and the one clock of all nodes.
    pub async fn with_clock(shards: u32, settings: Settings, clock: Arc<dyn Clock>) -> Self {
        Self::build(shards, vec![settings], clock, FEATURE_LEVEL).await
    }

    async fn build(shards: u32, settings: Vec<Settings>, clock: Arc<dyn Clock>, level: u32) -> Self {
        let members = (0..NODES).map(|_| Member::new(false)).collect();
        let mut trio = Self { wires: Arc::default(), members, settings, clock, shards, level };
        for i in 0..NODES {
            trio.run(i).await;
        }
        trio.until("all shards have three replicas and a leader, and every node is ready", |trio| {
            (0..NODES).all(|i| {
                let node = trio.node(i);
                let directory = node.host().directory().borrow().clone();
                let spread = directory.replicas.values().all(|r| r.settled() && r.nodes.len() == NODES);
                spread && node.ready().is_ok()
            })
        })
        .await;
        trio
    }

    /// A node that runs.
    pub fn node(&self, i: Position) -> &Arc<Node> {
        self.members[i].node.as_ref().expect("it runs")
    }

    /// A node's disks.
    pub fn stores(&self, i: Position) -> &MemoryStores {
        &self.members[i].stores
    }

    /// The positions of the nodes that run.
    pub fn running(&self) -> Vec<Position> {
        (0..self.members.len()).filter(|i| self.members[*i].node.is_some()).collect()
    }

    /// Lets every node that starts from now on run the program of the newest feature level.
    pub fn install_newest_program(&mut self) {
        self.level = FEATURE_LEVEL;
    }

    /// Starts one more node, which joins.
    pub async fn add(&mut self) -> Position {
        self.join(Member::new(false)).await
    }

    /// Starts a serve-only node.
    pub async fn add_serve_only(&mut self) -> Position {
        self.join(Member::new(true)).await
    }

    async fn join(&mut self, member: Member) -> Position {
        self.members.push(member);
        self.run(self.members.len() - 1).await;
        self.members.len() - 1
    }

    /// Starts a node that does not run.
    pub async fn run(&mut self, i: Position) {
        let seed = self.members.iter().position(|member| member.node.is_some());
        let join =
            seed.map(|seed| Join { addresses: vec![self.node(seed).peer_addr().to_string()], token: String::new() });
        let env = self.env(i);
        let config = NodeConfig {
            shards: Some(self.shards),
            feature_level: self.level,
            serve_only: self.members[i].serve_only,
            settings: self.settings[i.min(self.settings.len() - 1)].clone(),
            peers: PeerConfig { join, plaintext: true, ..PeerConfig::default() },
            ..NodeConfig::new(self.members[i].dir.path())
        };
        let node = Node::start(env, config).await.expect("starts");
        self.members[i].node = Some(Arc::new(node));
    }

    fn env(&self, i: Position) -> Env {
        Env {
            clock: self.clock.clone(),
            network: self.wires.network(i),
            rng: Arc::new(SeededRng),
            blocking: Arc::new(Inline),
            stores: self.members[i].stores.clone(),
        }
    }

    /// Serves a node's API on a free port.
    pub async fn serve(&self, i: Position) -> ServedApi {
        self.serve_as(i, ServeConfig::plain(16, WAIT_MAX)).await
    }

    /// The same for an API that needs access tokens.
    pub async fn serve_with_auth(&self, i: Position) -> ServedApi {
        self.serve_as(i, ServeConfig { auth: true, ..ServeConfig::plain(16, WAIT_MAX) }).await
    }

    async fn serve_as(&self, i: Position, config: ServeConfig) -> ServedApi {
        let env = self.env(i);
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let listeners = Listeners::bind(&env, any, any).await.expect("listens");
        let addr = listeners.grpc_addr();
        let channel = channel_to(endpoint(addr), Arc::new(Pipes));
        let node = self.node(i).clone();
        let serving =
            tokio::spawn(async move { serve(node, &env, listeners, config, Box::pin(std::future::pending())).await });
        ServedApi { channel, addr, serving: serving.abort_handle() }
    }

    /// Loses a node's process and everything that it had not synced.
    pub async fn crash(&mut self, i: Position) {
        let member = &mut self.members[i];
        // Opening the stores anew disables the old ones: unsynced data is lost before anything ends in order.
        for cut_off in [
            member.stores.open_log(Path::new(""), &Inline).map(drop),
            member.stores.open_state(Path::new(""), &Inline).map(drop),
            member.stores.open_snapshots(Path::new(""), &Inline).map(drop),
            member.stores.open_overflow(Path::new("")).map(drop),
        ] {
            cut_off.expect("opens");
        }
        // The node can't close the stores that it has lost.
        let _ = member.node.take().expect("it runs").halt().await;
        // The test process keeps the node's lock, unlike a crash: the remaining files move to another folder.
        let dir = tempfile::tempdir().expect("a temporary folder");
        copy_files(member.dir.path(), dir.path());
        member.dir = dir;
    }

    /// Stops a node as an operator would.
    pub async fn stop(&mut self, i: Position) {
        let node = self.members[i].node.take().expect("it runs");
        node.shutdown().await.expect("shuts down");
    }

    /// Waits for a condition.
    pub async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        let waited = async {
            while !condition(self) {
                tokio::time::sleep((begun.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            }
        };
        tokio::time::timeout(WAIT_MAX, waited).await.unwrap_or_else(|_| panic!("waited {WAIT_MAX:?} until {what}"));
    }

    /// The leader of a campaign's shard, according to the leader itself.
    pub fn leader(&self, campaign: &str) -> Option<Position> {
        let key = andante_campaign::token::campaign_key(campaign);
        self.running().into_iter().find(|i| {
            let host = self.node(*i).host();
            let leadership = host.leadership(host.shard_of(key));
            matches!(*leadership.borrow(), andante_cluster::host::Leadership::Leader { .. })
        })
    }

    /// The leader of a shard, if it is the preferred one: it leads for as long as it runs. `None`: the current leader
    /// transfers its leadership after a while.
    pub fn lasting_leader(&self, shard: ShardId) -> Option<Position> {
        let directory = self.node(self.running()[0]).host().directory().borrow().clone();
        let preferred = directory.replicas.get(&shard)?.target.first().copied();
        self.running().into_iter().find(|i| {
            let node = self.node(*i);
            node.role(shard) == Some(Role::Leading) && preferred == Some(node.info().node_id)
        })
    }

    /// A deadline that only a bug misses.
    pub fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    /// Requests slates for a new listener from a node until there is a placement.
    pub async fn place(&self, i: Position, campaign: &str) -> v1::Placement {
        slates::place(self.node(i), &slate_request(campaign)).await
    }
}

/// Copies what a node keeps beside its stores.
fn copy_files(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).expect("lists") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().expect("a name");
        if path.is_file() {
            std::fs::copy(&path, to.join(name)).expect("copies");
        }
    }
}

/// A new listener's request for a slate, which the track of a campaign just misses.
pub fn slate_request(campaign: &str) -> v1::BuildSlateRequest {
    v1::BuildSlateRequest { market: "DE".into(), ..slates::request(&[&format!("track-{campaign}")]) }
}

/// A returning listener's request, in which the track of a campaign just misses the slate.
pub fn request(campaign: &str) -> v1::BuildSlateRequest {
    v1::BuildSlateRequest { listener_id: "somebody".into(), ..slate_request(campaign) }
}

/// The report of a stream that counts.
pub fn streamed(token: &[u8]) -> v1::ReportRequest {
    reported(token, v1::OutcomeKind::Stream)
}

/// The report of a placement that was not used.
pub fn not_used(token: &[u8]) -> v1::ReportRequest {
    reported(token, v1::OutcomeKind::NotUsed)
}

fn reported(token: &[u8], kind: v1::OutcomeKind) -> v1::ReportRequest {
    let stream_ms = if kind == v1::OutcomeKind::Stream { 60_000 } else { 0 };
    v1::ReportRequest {
        events: vec![v1::OutcomeEvent {
            token: token.to_vec(),
            kind: kind.into(),
            stream_ms,
            last: false,
            new_listener: false,
        }],
        ..Default::default()
    }
}
