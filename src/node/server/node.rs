//! A running node. It puts together the cluster host, the actors, the router, the exchange and the access to campaigns.
//!
//! `config` describes a node, `start` and `stop` begin and end it, and `peer_service` answers other nodes. The other
//! modules each add one subject to [`Node`].

mod activity;
mod authority;
mod backup_schedules;
mod busiest;
mod caps;
mod certificates;
mod cluster_settings;
mod condition;
mod config;
mod feed_readers;
mod findings;
mod keys;
mod market_weeks;
mod operations;
mod peer_service;
mod restore;
mod sampled;
mod sampler;
mod start;
mod status;
mod stop;
mod stored;
mod tables;
mod upgrade;
mod verified_time;
mod watch;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use andante_actor::{
    node::NodeMessage,
    shard::{Role, Shard},
};
use andante_base::{
    access::{Access, CertificateSource, ServerTls},
    clock::NodeClock,
    metrics::Metrics,
    settings::{ClusterSettings, Settings, SettingsInForce, VersionedSettings},
    work::Workload,
};
use andante_campaign::{proto, token::campaign_key};
use andante_cluster::{
    ShardId,
    env::{Env, Rng},
    host::{FatalReason, Host, Leadership},
};
use andante_macros::boxed;
use andante_management::{Campaigns, Management};
use andante_router::{Router, exchange::Exchange, topology::Topology};
use prost::Message;
use ractor::ActorRef;
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Duration, Instant},
};

use self::{activity::Recorder, condition::OwnCondition, keys::KeyLives, market_weeks::WeekRecorder};
pub use backup_schedules::BackupReport;
pub use cluster_settings::SettingsChangeError;
pub use config::{NodeConfig, PeerConfig};
pub use keys::{KeyRotation, RotateError};
pub use restore::{BackedUp, RestoreError};
pub use stored::{StateDigest, StoredShard, stored_digests};

/// The timeout for setting back the time of one shard.
const SET_TIME_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// The Git commit from which the program was built. It is empty if it is not known.
    pub commit: &'static str,
}

/// Why a clock was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfirmClockError {
    /// The operator's time differs from the node's; nothing changed.
    #[error("{0}")]
    Refused(String),
    /// The clock is confirmed, but it is unknown whether a shard's time was set back. Repeat it.
    #[error("the clock is confirmed, but the time of some shards may not have been corrected: {0}")]
    Unknown(String),
}

/// A running node.
pub struct Node {
    info: NodeInfo,
    host: Arc<Host>,
    topology: Arc<Topology>,
    router: Arc<Router>,
    exchange: Arc<Exchange>,
    management: Arc<Management>,
    clock: Arc<NodeClock>,
    metrics: Arc<Metrics>,
    workload: Arc<Workload>,
    slate_runtime: Handle,
    settings: Arc<Settings>,
    cluster_settings: SettingsInForce,
    supervisor: ActorRef<NodeMessage>,
    ticker: JoinHandle<()>,
    /// The background tasks that end before the host does.
    tasks: Vec<JoinHandle<()>>,
    week_recorder: Arc<WeekRecorder>,
    condition: OwnCondition,
    time_file: Arc<verified_time::TimeFile>,
    recorder: Arc<Recorder>,
    shared_status: status::SharedStatus,
    access: Arc<Access>,
    rng: Arc<dyn Rng>,
    /// The node is stopping, and hands over its shards or has done so.
    leaving: AtomicBool,
}

impl Node {
    pub(crate) fn slate_runtime(&self) -> &Handle {
        &self.slate_runtime
    }

    /// Whether it knows the access tokens, and its catalog has been in sync with every shard, so that its replies to
    /// Score can be complete.
    pub(crate) fn has_been_in_sync(&self) -> bool {
        self.has_caught_up() && self.topology.ready().is_ok()
    }

    /// Whether the node has begun to stop.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    /// Whether this node has no link to a majority that may be working without it, or keeps losing that link. Clients
    /// should use another node then.
    pub fn is_cut_off(&self) -> bool {
        self.host.is_out_of_service()
    }

    /// Resolves when [`Node::has_been_in_sync`] holds.
    pub(crate) async fn until_in_sync(&self) {
        self.topology.until_ready().await;
        while !self.has_caught_up() {
            tokio::time::sleep(start::CATCH_UP_PAUSE).await;
        }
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

    /// Whether this node's copy of the directory has everything that was acknowledged before the node started.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.cluster_settings.confirmed()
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
        let changed =
            cluster_settings::change(&self.host, self.cluster_settings.get(), change, expected_revision, deadline)
                .await?;
        let directory = self.host.directory().borrow().clone();
        // The task that follows the directory may not have seen the change yet.
        cluster_settings::apply(&self.host, &self.topology, &self.metrics, &self.cluster_settings, &directory);
        Ok(changed)
    }

    /// The host of its replicas.
    pub fn host(&self) -> &Arc<Host> {
        &self.host
    }

    /// The work that the node has admitted.
    pub fn workload(&self) -> &Arc<Workload> {
        &self.workload
    }

    /// Reads and writes of campaigns.
    pub fn campaigns(&self) -> &Arc<Campaigns> {
        &self.management.campaigns
    }

    /// Everything that manages campaigns: bookings, opt-ins, forecasts, reports and the feed.
    pub fn management(&self) -> &Management {
        &self.management
    }

    /// The router, which answers score requests and outcome reports.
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
        ServerTls::start(source, &self.access, env).await
    }

    /// Begins a rotation of the keys of placement tokens, or returns the one in progress.
    ///
    /// # Errors
    /// See [`RotateError`].
    #[boxed]
    pub async fn rotate_token_keys(&self, deadline: Instant) -> Result<KeyRotation, RotateError> {
        let lives = KeyLives::of(&self.settings, &self.cluster_settings, &self.clock);
        keys::rotate(&self.host, &*self.rng, self.now_ms(), lives, deadline).await
    }

    /// Drops all keys of placement tokens. Returns the id of the new key and those of the dropped ones.
    pub(crate) async fn drop_token_keys(&self, deadline: Instant) -> Result<(u32, Vec<u32>), RotateError> {
        let replaced = keys::drop_all(&self.host, &*self.rng, self.now_ms(), deadline).await?;
        keys::use_now(&self.host, &self.router);
        Ok(replaced)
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
        if self.is_leaving() {
            return Err("the node is stopping".into());
        }
        if self.host.directory().borrow().member(self.info.node_id).is_none() {
            return Err("the node is joining its cluster".into());
        }
        let has_leader = |shard: &Shard| {
            shard.hosts_actors()
                || matches!(*self.host.leadership(shard.id).borrow(), Leadership::Follower { leader: Some(_) })
        };
        match self.topology.shards.iter().find(|shard| !has_leader(shard)) {
            Some(shard) => Err(format!("shard {} has no known leader", shard.id)),
            None if !self.has_caught_up() => Err("the node has not read the cluster's directory yet".into()),
            None => self.topology.ready(),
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
        self.topology.shards.iter()
    }

    /// Whether the clock is trusted. If not, no allowance closes and nothing is purged until it is right again or
    /// confirmed.
    pub fn clock_trusted(&self) -> bool {
        self.clock.trusted() && !self.topology.shards.iter().any(|shard| shard.time_ahead())
    }

    /// A unique id for a write that this node makes on behalf of a caller.
    pub fn new_request_id(&self) -> String {
        self.management.new_request_id()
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

    /// The node's clock.
    pub fn clock(&self) -> &NodeClock {
        &self.clock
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
                "the node's clock says {here} and yours says {there}. They may differ by at most {margin_ms} ms, so correct the wrong one"
            );
            ConfirmClockError::Refused(detail)
        })?;
        self.time_file.store().await;
        for shard in self.topology.shards.iter() {
            // Campaigns may be due for purging now.
            shard.mark_due_dirty();
            // Other shards are set back by their leaders, once those nodes' clocks are confirmed.
            if shard.role() != Role::Leading || shard.book().shard_time_ms() <= now_ms + margin_ms {
                continue;
            }
            let set = proto::command::Kind::SetShardTime(proto::SetShardTime { now_ms });
            let command = proto::Command { kind: Some(set) }.encode_to_vec();
            let applied = self.host.propose(shard.id, command.into(), Instant::now() + SET_TIME_TIMEOUT).await;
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
        for shard in self.topology.shards.iter().filter(|shard| self.host.has_replica(shard.id)) {
            digests.push(self.host.digest(shard.id).await?);
        }
        Ok(digests)
    }
}

/// Converts a time so that it prints as a date.
fn in_words(ms: u64) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: (ms / 1_000) as i64, nanos: (ms % 1_000) as i32 * 1_000_000 }
}
