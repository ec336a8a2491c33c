//! A running node: the cluster host, the actors of its shards and the router.

mod backup;
mod backups;
mod cluster_settings;
mod condition;
mod keys;
mod market_weeks;
mod operations;
mod records;
mod sampler;
mod status;
mod stored;

use async_recursion::async_recursion as boxed;
use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use andante_cluster::{
    ShardId,
    env::{Env, Rng},
    host::{FatalReason, Host, HostConfig, Join, Leadership, StartError},
};
use anyhow::Context;
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use ractor::{Actor, ActorRef};
use tokio::{
    runtime::Handle,
    task::{JoinHandle, JoinSet},
    time::{Duration, Instant, sleep, timeout_at},
};

pub use backup::{BackedUp, RestoreError};
pub use backups::BackupReport;
pub use cluster_settings::{SettingsChangeError, cluster_settings_of};
pub use keys::{KeyRotation, RotateError};
pub use stored::{StateDigest, StoredShard, stored_digests};

use self::{
    cluster_settings::Configured, condition::OwnCondition, keys::KeyLives, market_weeks::WeekRecorder, sampler::Sampled,
};
use crate::{
    access::{Access, CertificateSource, ServerTls},
    actor::{
        BookObserver, NodeClock, Role, Shard, ShardTable,
        node::{NodeMessage, NodeSupervisor, send_ticks},
        supervisor::ShardArgs,
    },
    feature::{CLUSTER_SETTINGS, FEATURE_LEVEL},
    metrics::Metrics,
    router::{self, Catalog, Router, RouterParts, RouterSlot},
    settings::{ClusterSettings, Settings, SettingsInForce, VersionedSettings},
    weeks::MarketWeeks,
};
use andante_campaign::{proto, token::campaign_key};

/// Time for a start. A single node leads all its shards within moments, unless its disk is slow.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for actors to return their unused tokens when the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// A stop waits this long for others while most nodes are out of reach, in case that passes: nothing can be handed over
/// or given back without them.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval of looks at whether they are.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Configuration of a node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Folder for everything the node stores.
    pub data_dir: PathBuf,
    /// Number of shards, fixed at the first start; `None`: 16, or what is stored.
    pub shards: Option<u32>,
    /// Settings. Those on which all nodes must agree are written if the cluster has none; otherwise the cluster's
    /// apply.
    pub settings: Settings,
    /// Keys of the configuration that were set, such as `settings.skew_margin_ms`, even if to the default. The node
    /// warns if the cluster's settings overrule one of them.
    pub set_keys: BTreeSet<String>,
    /// The other nodes.
    pub peers: PeerConfig,
    /// Feature level of the node, at most [`FEATURE_LEVEL`]. With a lower one it behaves like an older program towards
    /// its cluster and its data directory.
    pub feature_level: u32,
    /// If `data_dir` has an old copy of the node's data, and the latest is lost: join as a new node in its place.
    pub take_over: bool,
    /// Port on which clients reach it, for the commands that the cluster's status proposes; 0: not known.
    pub client_port: u16,
    /// Observes the commands that are applied.
    pub observer: Option<Arc<dyn BookObserver>>,
    /// The runtime of the campaigns' actors; `None`: the caller's. With one of their own, requests don't wait for them.
    pub actors: Option<Handle>,
}

impl NodeConfig {
    /// The defaults, with everything in `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            shards: None,
            settings: Settings::default(),
            set_keys: BTreeSet::new(),
            peers: PeerConfig::default(),
            feature_level: FEATURE_LEVEL,
            take_over: false,
            client_port: 0,
            observer: None,
            actors: None,
        }
    }

    fn host_config(&self) -> HostConfig {
        let mut host = HostConfig::new(&self.data_dir);
        host.shards = self.shards;
        host.peer_addr = self.peers.addr;
        host.advertise.clone_from(&self.peers.advertise);
        host.zone.clone_from(&self.peers.zone);
        host.join.clone_from(&self.peers.join);
        host.take_over = self.take_over;
        host.plaintext_peers = self.peers.plaintext;
        host.feature_level = self.feature_level;
        host.snapshot_every = self.settings.snapshot_every_entries;
        host.min_free_bytes = self.settings.min_free_bytes;
        host
    }
}

/// How a node finds the other nodes of its cluster, and is found by them.
#[derive(Debug, Clone)]
pub struct PeerConfig {
    /// Address where it listens for them; port 0 takes a free one.
    pub addr: SocketAddr,
    /// `host:port` where they reach it; `None`: the address where it listens.
    pub advertise: Option<String>,
    /// Failure domain; empty: none.
    pub zone: String,
    /// With a new data directory: the cluster to join. `None`: form one.
    pub join: Option<Join>,
    /// Connects to other nodes without TLS.
    pub plaintext: bool,
}

impl Default for PeerConfig {
    /// On a free port of this machine, in a cluster of its own.
    fn default() -> Self {
        Self {
            addr: (Ipv4Addr::LOCALHOST, 0).into(),
            advertise: None,
            zone: String::new(),
            join: None,
            plaintext: false,
        }
    }
}

/// Identity of a node.
#[derive(Debug, Clone)]
pub struct NodeInfo {
    /// The cluster's id.
    pub cluster_id: [u8; 16],
    /// Id of this node.
    pub node_id: u64,
    /// Number of starts of this node.
    pub boot_id: u64,
    /// Number of shards.
    pub shards: u32,
}

/// Why a clock was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfirmClockError {
    /// The operator's time differs from the node's; nothing changed.
    #[error("{0}")]
    Refused(String),
    /// The clock is confirmed, but it is unknown whether a shard's time was set back. Repeat it.
    #[error("the clock is confirmed, but not every shard's time may be set back: {0}")]
    Unknown(String),
}

/// A running node.
pub struct Node {
    info: NodeInfo,
    host: Arc<Host>,
    router: Arc<Router>,
    clock: Arc<NodeClock>,
    metrics: Arc<Metrics>,
    settings: Arc<Settings>,
    cluster_settings: SettingsInForce,
    supervisor: ActorRef<NodeMessage>,
    ticker: JoinHandle<()>,
    /// Follow the directory (token keys, cluster settings, markets' weeks), record requests by market, sample metrics.
    tasks: Vec<JoinHandle<()>>,
    week_recorder: Arc<WeekRecorder>,
    condition: OwnCondition,
    access: Arc<Access>,
    rng: Arc<dyn Rng>,
    /// The node stops: it hands over its shards, or has done so.
    leaving: AtomicBool,
    /// Keep the router's tables up to date.
    routes: Mutex<JoinSet<()>>,
}

impl Node {
    /// Recovers or creates the node's state, joins a cluster if it is configured to, and starts the shards. A single
    /// node leads all of them when this returns; in a larger cluster [`Node::ready`] says what is missing.
    ///
    /// # Errors
    /// The configuration is invalid, the disk or the cluster can't be used, or the start takes too long.
    #[boxed]
    pub async fn start(env: Env, config: NodeConfig) -> anyhow::Result<Node> {
        config.settings.validate()?;
        let host_config = config.host_config();
        let settings = Arc::new(config.settings);
        let metrics = Arc::new(Metrics::new());
        let catalog = Arc::new(Catalog::default());
        let weeks = Arc::new(MarketWeeks::default());
        let table = Arc::new(ShardTable::new(settings.tick_ms, weeks.clone(), catalog.clone(), config.observer));
        let slot = RouterSlot::default();

        let factory = {
            let table = table.clone();
            #[cfg(andante_mutants)]
            let clock = env.clock.clone();
            Arc::new(move |id| {
                #[cfg(andante_mutants)]
                table.get(id).own_clock.get_or_init(|| clock.clone());
                Box::new(table.machine(id)) as Box<dyn andante_cluster::Machine>
            })
        };
        let condition = OwnCondition::new(env.clock.clone());
        let services = router::routes(slot.clone()).add_service(condition.service());
        let host = Arc::new(Host::start(env.clone(), host_config, factory, services).await?);
        // Before actors ask for them.
        let week_follower = market_weeks::follow(&host, weeks);
        let shards: Vec<_> = (0..host.identity().shards).map(|id| table.get(ShardId(id))).collect();
        let deadline = Instant::now() + START_TIMEOUT;
        let obeys = config.feature_level >= CLUSTER_SETTINGS;
        let from_directory = async {
            let cluster_settings = if obeys {
                let there = cluster_settings::load_or_create(&host, settings.cluster(), deadline).await?;
                SettingsInForce::new(there)
            } else {
                SettingsInForce::fixed(settings.cluster())
            };
            let keys = keys::load_or_create(&host, &*env.rng, env.clock.now_ms(), deadline).await?;
            let access = Arc::new(Access::start(host.clone(), env.rng.clone()));
            access.ensure_operator(&config.data_dir, &*env.rng, &env.blocking, env.clock.now_ms(), deadline).await?;
            anyhow::Ok((cluster_settings, keys, access))
        };
        let (cluster_settings, keys, access) = host.unless_fatal(from_directory).await.map_err(StartError::Fatal)??;
        metrics.set_cluster_settings(&cluster_settings.get());
        host.set_heal_after(cluster_settings.get().heal_after());

        let clock = Arc::new(NodeClock::new(env.clock.clone(), cluster_settings.clone()));
        let args = shards.iter().map(|shard| ShardArgs {
            shard: shard.clone(),
            host: host.clone(),
            leadership: host.leadership(shard.id),
            clock: clock.clone(),
            settings: settings.clone(),
            cluster_settings: cluster_settings.clone(),
            metrics: metrics.clone(),
        });
        let spawned = Actor::spawn(None, NodeSupervisor, args.collect());
        // What an actor spawns runs where it runs.
        let actors = config.actors.clone().unwrap_or_else(Handle::current);
        let (supervisor, _) = actors.spawn(spawned).await??;
        let ticker = actors.spawn(send_ticks(supervisor.clone(), settings.tick_ms, metrics.clone()));

        let router = Router::new(RouterParts {
            host: host.clone(),
            shards,
            catalog,
            keys,
            clock: clock.clone(),
            source: env.clock.clone(),
            settings: settings.clone(),
            metrics: metrics.clone(),
        });
        // From now on the node answers other nodes' routers.
        let _first = slot.set(Arc::downgrade(&router));
        let routes = Mutex::new(router::follow(&router));
        let lives = {
            let (settings, in_force) = (settings.clone(), cluster_settings.clone());
            move || KeyLives::of(&settings, &in_force)
        };
        let week_recorder = WeekRecorder::new(host.clone(), router.clone(), clock.clone());
        let mut tasks = vec![
            week_follower,
            week_recorder.clone().start(),
            keys::start(host.clone(), router.clone(), clock.clone(), env.rng.clone(), lives),
            sampler::start(Sampled {
                host: host.clone(),
                router: router.clone(),
                clock: clock.clone(),
                metrics: metrics.clone(),
                condition: condition.clone(),
                client_port: config.client_port.into(),
            }),
        ];
        if obeys {
            let (router, metrics, in_force) = (router.clone(), metrics.clone(), cluster_settings.clone());
            let configured = Configured { settings: settings.cluster(), set_keys: config.set_keys };
            tasks.push(cluster_settings::start(host.clone(), router, metrics, in_force, configured));
        }
        let identity = host.identity();
        let info = NodeInfo {
            cluster_id: identity.cluster_id,
            node_id: identity.node_id,
            boot_id: identity.boot_id,
            shards: identity.shards,
        };
        let rng = env.rng;
        let node = Node {
            info,
            host,
            router,
            clock,
            metrics,
            settings,
            cluster_settings,
            supervisor,
            ticker,
            tasks,
            week_recorder,
            condition,
            access,
            rng,
            leaving: AtomicBool::new(false),
            routes,
        };
        if node.host.directory().borrow().nodes.len() <= 1 {
            node.host.unless_fatal(node.wait_until_leading(deadline)).await.map_err(StartError::Fatal)??;
        }
        Ok(node)
    }

    async fn wait_until_leading(&self, deadline: Instant) -> anyhow::Result<()> {
        for shard in self.router.shards() {
            let mut roles = shard.roles();
            let leads = timeout_at(deadline, roles.wait_for(|role| *role == Role::Leading)).await;
            leads.with_context(|| format!("shard {} found no leader", shard.id))??;
        }
        timeout_at(deadline, self.router.until_ready()).await.context("the catalog did not get in sync")?;
        Ok(())
    }

    /// Whether its catalog has been in sync with every shard, so that its replies to Score can be complete.
    pub(crate) fn has_been_in_sync(&self) -> bool {
        self.router.ready().is_ok()
    }

    /// Resolves when its catalog has been in sync with every shard.
    pub(crate) async fn until_in_sync(&self) {
        self.router.until_ready().await;
    }

    /// Its identity.
    pub fn info(&self) -> &NodeInfo {
        &self.info
    }

    /// The cluster's incarnation, which grows with each restore from a backup.
    pub fn incarnation(&self) -> u32 {
        self.router.incarnation()
    }

    /// Address where it listens for other nodes.
    pub fn peer_addr(&self) -> SocketAddr {
        self.host.peer_addr()
    }

    /// Settings of this node. For those on which all nodes agree, [`Node::cluster_settings`] apply.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The cluster's settings as they are in force on this node.
    pub fn cluster_settings(&self) -> ClusterSettings {
        self.cluster_settings.get()
    }

    /// The same with their version.
    pub fn versioned_cluster_settings(&self) -> VersionedSettings {
        self.cluster_settings.versioned()
    }

    /// Changes the cluster's settings, based on `expected_revision` (`None`: on any). They are in force on this node
    /// when this returns, on others as soon as the directory's change reaches them.
    ///
    /// # Errors
    /// See [`SettingsChangeError`].
    pub async fn change_cluster_settings(
        &self,
        change: impl Fn(&mut ClusterSettings),
        expected_revision: Option<u64>,
        deadline: Instant,
    ) -> Result<VersionedSettings, SettingsChangeError> {
        let changed = cluster_settings::change(&self.host, change, expected_revision, deadline).await?;
        let directory = self.host.directory().borrow().clone();
        // The task that follows the directory may be later.
        cluster_settings::apply(&self.host, &self.router, &self.metrics, &self.cluster_settings, &directory);
        Ok(changed)
    }

    /// The host of its replicas.
    pub fn host(&self) -> &Arc<Host> {
        &self.host
    }

    /// The router, which answers requests.
    pub fn router(&self) -> &Arc<Router> {
        &self.router
    }

    /// The node's metrics.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Clients' access tokens.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// TLS for clients, with a certificate that is renewed in time. `env` is the one the node was started with.
    ///
    /// # Errors
    /// There is no usable certificate.
    #[boxed]
    pub async fn server_tls(&self, source: CertificateSource, env: &Env) -> anyhow::Result<ServerTls> {
        ServerTls::start(source, &self.host, env).await
    }

    /// Begins a rotation of the keys of delivery tokens, or returns the one in progress.
    ///
    /// # Errors
    /// See [`RotateError`].
    #[boxed]
    pub async fn rotate_token_keys(&self, deadline: Instant) -> Result<KeyRotation, RotateError> {
        let lives = KeyLives::of(&self.settings, &self.cluster_settings);
        keys::rotate(&self.host, &*self.rng, self.now_ms(), lives, deadline).await
    }

    /// Whether it can answer all requests: it is in the cluster, and every shard has a leader. An untrusted clock does
    /// not matter: scores and outcomes don't need it, and it may affect all nodes at once.
    ///
    /// # Errors
    /// The reason why it is not ready.
    pub fn ready(&self) -> Result<(), String> {
        if let Some(reason) = self.host.fatal().borrow().clone() {
            return Err(reason.to_string());
        }
        if self.leaving.load(Ordering::Relaxed) {
            return Err("the node is stopping".into());
        }
        if !self.host.directory().borrow().nodes.contains_key(&self.info.node_id) {
            return Err("the node is joining its cluster".into());
        }
        let has_leader = |shard: &Shard| {
            shard.scores()
                || matches!(*self.host.leadership(shard.id).borrow(), Leadership::Follower { leader: Some(_) })
        };
        match self.router.shards().find(|shard| !has_leader(shard)) {
            Some(shard) => Err(format!("shard {} has no known leader", shard.id)),
            None => self.router.ready(),
        }
    }

    /// Role of this node for a shard; `None`: there is no such shard.
    pub fn role(&self, shard: ShardId) -> Option<Role> {
        self.shard(shard).map(|here| here.role())
    }

    /// State of a shard on this node; `None`: there is no such shard.
    pub fn shard(&self, shard: ShardId) -> Option<&Arc<Shard>> {
        self.shards().find(|here| here.id == shard)
    }

    /// All shards, also those without a replica on this node.
    pub fn shards(&self) -> impl Iterator<Item = &Arc<Shard>> {
        self.router.shards()
    }

    /// Whether the clock is trusted. If not, no allowance closes and nothing is purged until it is right again or
    /// confirmed.
    pub fn clock_trusted(&self) -> bool {
        self.clock.trusted() && !self.router.shards().any(|shard| shard.time_ahead())
    }

    /// A unique id for a write that this node makes on behalf of a caller.
    pub fn new_request_id(&self) -> String {
        let mut bytes = [0; 16];
        self.rng.fill(&mut bytes);
        format!("{:032x}", u128::from_be_bytes(bytes))
    }

    /// Node time, UTC milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// The machine's wall clock, UTC milliseconds, trusted or not.
    pub fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// Time for what callers request, UTC milliseconds: starts of campaigns, expiry of access tokens.
    pub fn agreed_ms(&self) -> u64 {
        self.clock.agreed_ms()
    }

    /// Confirms the wall clock for an operator, unless it differs from `expected_now_ms` by more than the margin. Sets
    /// back the time of shards that is ahead of it. Safe to repeat.
    ///
    /// # Errors
    /// See [`ConfirmClockError`].
    #[boxed]
    pub async fn confirm_clock(&self, expected_now_ms: u64) -> Result<u64, ConfirmClockError> {
        let margin_ms = self.cluster_settings().skew_margin_ms;
        let now_ms = self.clock.confirm(expected_now_ms).map_err(|wall_ms| {
            let [here, there] = [wall_ms, expected_now_ms].map(in_words);
            let detail = format!(
                "the node's clock says {here}, yours {there}: they may differ by {margin_ms} ms; correct the wrong one"
            );
            ConfirmClockError::Refused(detail)
        })?;
        for shard in self.router.shards() {
            // Other shards are set back by their leaders, once those nodes' clocks are confirmed.
            if shard.role() != Role::Leading || shard.book().shard_time_ms() <= now_ms + margin_ms {
                continue;
            }
            let set = proto::command::Kind::SetShardTime(proto::SetShardTime { now_ms });
            let command = proto::Command { kind: Some(set) }.encode_to_vec();
            let applied = self.host.propose(shard.id, command.into(), Instant::now() + DRAIN_TIMEOUT).await;
            applied.map_err(|error| ConfirmClockError::Unknown(format!("shard {}: {error}", shard.id)))?;
        }
        tracing::info!(now_ms, "the wall clock was confirmed by an operator");
        Ok(now_ms)
    }

    /// Resolves with the reason when the node must stop: the caller exits the process.
    #[boxed]
    pub async fn fatal(&self) -> FatalReason {
        self.host.until_fatal().await
    }

    /// Transfers leadership of this node's shards to other nodes, which takes some seconds at most. The node still
    /// serves requests meanwhile; the new leaders hand out tokens of their own while this node's actors end and return
    /// theirs. A single node keeps its shards. [`Node::ready`] is an error from now on.
    #[boxed]
    pub async fn hand_over(&self) {
        self.leaving.store(true, Ordering::Relaxed);
        match self.unless_cut_off(self.host.hand_over()).await {
            Some(kept) => tracing::info!(kept, "leadership handed over"),
            None => tracing::warn!("most nodes are out of reach: nobody takes over"),
        }
    }

    /// Runs `work`, which needs other nodes. `None`: it was given up, since most of them are out of reach.
    async fn unless_cut_off<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let cut_off = async {
            let mut last = Instant::now() + CUT_OFF_TIMEOUT;
            while Instant::now() < last {
                sleep(LOOK_EVERY).await;
                if !self.is_cut_off() {
                    last = Instant::now() + CUT_OFF_TIMEOUT;
                }
            }
        };
        tokio::select! {
            done = work => Some(done),
            () = cut_off => None,
        }
    }

    fn is_cut_off(&self) -> bool {
        let nodes: Vec<u64> = self.host.directory().borrow().nodes.keys().copied().collect();
        let away = nodes.iter().filter(|node| self.host.away(**node).is_some()).count();
        2 * away > nodes.len()
    }

    /// Ends all actors and returns the tokens that they did not hand out. From then on only outcomes change the state.
    #[boxed]
    pub async fn drain(&self) {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        self.ticker.abort();
        // In parallel: shards with leaders on other nodes wait for these.
        let drained = (0..self.info.shards as usize).map(|shard| async move {
            let drained = self.supervisor.call(|reply| NodeMessage::Drain { shard, reply }, None);
            if timeout_at(deadline, drained).await.is_err() {
                tracing::warn!(
                    shard,
                    "a shard did not drain in time; its unused money returns when its allowances close"
                );
            }
        });
        let drained = async { tokio::join!(join_all(drained), self.router.give_back()) };
        if self.unless_cut_off(drained).await.is_none() {
            tracing::warn!("most nodes are out of reach: unused money returns when its allowances close");
        }
    }

    /// Hands over, drains, writes everything to disk and closes. The server must have drained before.
    ///
    /// # Errors
    /// The disk's. Nothing acknowledged is lost.
    #[boxed]
    pub async fn shutdown(&self) -> anyhow::Result<()> {
        self.hand_over().await;
        self.drain().await;
        self.week_recorder.stop().await;
        self.end_tasks();
        self.supervisor.stop(None);
        self.host.shutdown().await.context("the node did not stop cleanly")?;
        // Only on request, since it reads all campaigns.
        if tracing::enabled!(tracing::Level::DEBUG) {
            for (shard, (applied, digest)) in self.digests().await?.into_iter().enumerate() {
                let StateDigest { applied, digest } = StateDigest::new(applied, digest);
                tracing::debug!(shard, ?applied, %digest, "closed");
            }
        }
        Ok(())
    }

    /// Ends at once. To other nodes this looks like a crash: the node hands over no shard and returns no token. This
    /// process can open the data again (for `andante demo` and tests).
    ///
    /// # Errors
    /// The disk's. Nothing acknowledged is lost.
    #[boxed]
    pub async fn halt(&self) -> anyhow::Result<()> {
        self.end_tasks();
        self.supervisor.kill();
        self.host.halt().await.context("the node did not stop cleanly")
    }

    /// Ends the background tasks. Actors and host go on.
    fn end_tasks(&self) {
        self.ticker.abort();
        self.tasks.iter().for_each(JoinHandle::abort);
        self.routes.lock().abort_all();
        self.router.stop();
    }

    /// Makes the actor of a campaign panic (for `andante demo` and tests); its supervisor restarts it. Returns the
    /// holder under which it handed out tokens, and which soon hands out none; `None`: there was no actor.
    #[boxed]
    pub async fn crash_actor(&self, campaign: &str) -> Option<proto::Holder> {
        let key = campaign_key(campaign);
        let shard = self.host.shard_of(key).0 as usize;
        ractor::call!(self.supervisor, |reply| NodeMessage::Crash { shard, key, reply }).unwrap_or(None)
    }

    /// For each shard with a replica on this node: index of the last applied log entry, and a hash over the state. Both
    /// are equal before a stop and after the restart.
    ///
    /// # Errors
    /// A replica does not answer.
    #[boxed]
    pub async fn digests(&self) -> anyhow::Result<Vec<(Option<u64>, u64)>> {
        let mut digests = Vec::new();
        for shard in self.router.shards().filter(|shard| self.host.has_replica(shard.id)) {
            digests.push(self.host.digest(shard.id).await?);
        }
        Ok(digests)
    }
}

/// A time as people write it.
fn in_words(ms: u64) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: (ms / 1_000) as i64, nanos: (ms % 1_000) as i32 * 1_000_000 }
}

/// Without [`Node::shutdown`] a node ends as in a crash. Nothing acknowledged is lost.
impl Drop for Node {
    fn drop(&mut self) {
        self.end_tasks();
        self.supervisor.kill();
    }
}
