//! One node with all its shards.
//!
//! ```text
//! Host::start(env, config, factory, ..)  locks the data directory, counts the start, restores every group
//!   .leadership(shard)                   whether this node leads a shard, and may act for it
//!   .propose(shard, command, deadline)   replicates, applies, replies; an error says whether it may have been applied
//!   .directory() / .put_setting(...)     the replicated directory of nodes, shards and settings
//!   .fatal()                             the disk failed, a machine broke, or the node was removed: end the process
//!   .shutdown()                          drains, flushes, closes
//! ```
//! Dropping a host without [`Host::shutdown`] is like a crash: nothing acknowledged is lost.
//!
//! `start` has the steps of a start, `group` one running Raft group, `call` and `handler` the calls between nodes. Each
//! other file is a background task or a part of [`Host`].

mod address;
mod answerer;
mod ask;
mod auto_balance;
mod backup;
mod balance;
mod begin;
mod call;
mod config;
mod confirmed;
mod coordinator;
mod data_dir;
mod disk;
mod error;
mod failover;
mod gate;
mod group;
mod hand_over;
mod handler;
mod load;
mod meter;
mod observe;
pub mod offline;
mod open;
mod operations;
mod overflow;
mod reconcile;
mod removal;
mod replay;
mod replicas;
mod report;
mod serve_only;
mod shared;
mod size;
mod standing;
mod start;
mod table;
mod upgrade;
mod vitals;
mod vitals_table;

use andante_macros::boxed;
use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout},
};
use tonic::{service::Routes, transport::Channel};

pub use crate::{
    fatal::{Fatal, FatalReason, Superseded},
    peer::Join,
    proto::{BeginOperation, ChangeOperation},
    security::{MutualTls, PeerSecurity},
};
pub use answerer::Answerer;
pub use backup::{LogPart, LogPosition};
pub use begin::{Begin, Plan};
pub use config::{Balancing, DEFAULT_SHARDS, HostConfig, Identity, MachineFactory, ShardStatus};
pub use confirmed::Confirmed;
pub use error::{ProposeError, SettingError, StartError};
pub use gate::MAX_IN_FLIGHT_BYTES;
pub use group::{Applied, Leadership, MAX_COMMAND_BYTES, MAX_IN_FLIGHT};
pub use operations::OperationError;
pub use overflow::OverflowPart;
pub use replay::{ReplayedShard, recover_stopped, replay_logs};
pub use standing::Standing;
pub use upgrade::withheld_level;
pub use vitals::Shortage;

use self::{data_dir::DataDir, group::Group, shared::Shared};
use crate::{
    BUCKETS, GroupId, NodeId, ShardId, bucket_of,
    directory::Directory,
    env::Env,
    peer::PeerStats,
    proto::{PutSetting, directory_command, directory_reply},
    raft::types::LogId,
    report::NodeReport,
    storage::{LogStats, LogStore, StateStore},
    tasks::Tasks,
};

/// How long a shutdown waits for what is in flight; proposals have deadlines, the disk has none.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a shutdown writes changed records: after a large import that would take a minute.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// One node with all its shards. See the [module](self).
pub struct Host {
    identity: Identity,
    /// The shard of each bucket.
    buckets: Arc<[u16]>,
    shared: crate::env::Opaque<Arc<Shared>>,
    log: Arc<dyn LogStore>,
    state: Arc<dyn StateStore>,
    peer_addr: SocketAddr,
    /// The background tasks that end with the host.
    running: Vec<JoinHandle<()>>,
    closed: tokio::sync::Mutex<bool>,
    // Unlocked by a shutdown, else dropped last.
    data: parking_lot::Mutex<Option<Arc<DataDir>>>,
}

impl Drop for Host {
    fn drop(&mut self) {
        // Peers must not take this node for one that runs.
        self.shared.peers.close();
        // Pending snapshot builds would keep the stores open.
        self.shared.stores.flusher.stop();
        // Other tasks may hold `shared` a moment longer.
        self.shared.groups.clear();
        self.shared.starting_logs.lock().clear();
        self.running.iter().for_each(JoinHandle::abort);
    }
}

impl Host {
    /// Starts a node: listens for peers, locks its data directory, counts the start, restores every group, lets the
    /// other nodes judge whether the data is a copy, starts consensus. A new data directory forms a cluster of one
    /// node, or joins one. Returns when the directory can be read; [`Host::leadership`] shows when a shard can be
    /// written (for a single node: a few fsyncs later). `services` are served to the peers on the same address and with
    /// the same authentication as the host's own.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing runs then.
    #[boxed]
    pub async fn start(
        env: Env,
        config: HostConfig,
        factory: MachineFactory,
        services: Routes,
    ) -> Result<Self, StartError> {
        Self::launch_or_take_over(env, config, factory, services).await
    }

    /// The node's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The latest boot number that this node knows of each member, itself included.
    pub fn boot_ids(&self) -> BTreeMap<NodeId, u64> {
        let others = self.shared.peers.latest_starts().into_iter().map(|(node, start)| (node, start.boot_id));
        others.chain([(self.identity.node_id, self.identity.boot_id)]).collect()
    }

    /// The address on which it listens for its peers.
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer_addr
    }

    /// The shard of a hashed key. Wait-free.
    pub fn shard_of(&self, key_hash: u64) -> ShardId {
        assert_eq!(self.buckets.len(), usize::from(BUCKETS));
        ShardId(u32::from(self.buckets[usize::from(bucket_of(key_hash))]))
    }

    /// Replicates a command of a shard and returns the machine's reply once it is applied here. Concurrent proposals
    /// share fsyncs; one alone takes about one.
    ///
    /// Dropping the future does not cancel the command.
    ///
    /// # Errors
    /// See [`ProposeError`]: all but `Unknown` say that the command was not and will not be applied.
    #[boxed]
    pub async fn propose(&self, shard: ShardId, command: Bytes, deadline: Instant) -> Result<Applied, ProposeError> {
        if shard.0 >= self.identity.shards {
            return Err(ProposeError::Unavailable("there is no such shard"));
        }
        self.shared.check_level()?;
        match self.group(shard) {
            Some(group) => group.propose(command, deadline).await,
            None => Err(ProposeError::NotLeader { leader: None }),
        }
    }

    /// Replicates a command through the shard's leader, here or on another node. Retries until the deadline while the
    /// command is not applied (no leader yet, another leader, overload); an unknown outcome is returned.
    ///
    /// # Errors
    /// As [`Host::propose`].
    #[boxed]
    pub async fn submit(&self, shard: ShardId, command: Bytes, deadline: Instant) -> Result<Applied, ProposeError> {
        self.shared.check_level()?;
        self.shared.submit(shard.group(), command, deadline).await
    }

    /// Returns once [`Host::directory`] shows everything that any node acknowledged before the call.
    ///
    /// # Errors
    /// As [`Host::read_index`].
    #[boxed]
    pub async fn read_directory(&self, deadline: Instant) -> Result<(), ProposeError> {
        self.shared.read_index(GroupId::DIRECTORY, deadline).await
    }

    /// Whether this node has a replica of a shard.
    pub fn has_replica(&self, shard: ShardId) -> bool {
        self.group(shard).is_some()
    }

    /// A channel to the services that another node was started with. Connects at the first call and after a lost
    /// connection; calls fail at once while the node is unreachable. `None`: there is no such node.
    pub fn peer(&self, node: NodeId) -> Option<Channel> {
        self.shared.peers.channel(node)
    }

    /// The state of this node's groups, with a fresh probe of those it leads (a replicated write, shared by all calls
    /// within a second).
    #[boxed]
    pub async fn report(&self, deadline: Instant) -> NodeReport {
        report::report(&self.shared, true, deadline).await
    }

    /// The reports of all nodes that can hold shards, or why a node sent none.
    #[boxed]
    pub async fn reports(&self, deadline: Instant) -> BTreeMap<NodeId, Result<NodeReport, String>> {
        report::reports(&self.shared, true, deadline).await
    }

    /// The same without probes: nothing is written, so that it can be called often.
    #[boxed]
    pub async fn reports_without_probes(&self, deadline: Instant) -> BTreeMap<NodeId, Result<NodeReport, String>> {
        report::reports(&self.shared, false, deadline).await
    }

    /// Transfers every leadership of this node to another voter that is up to date, within a few seconds. For use
    /// before a shutdown, so that clients do not wait for elections. Proposals meanwhile are refused or reach the new
    /// leader. The node gets no leaderships until it starts again. Returns how many could not be transferred.
    #[boxed]
    pub async fn hand_over(&self) -> usize {
        hand_over::hand_over(&self.shared).await
    }

    /// The leadership of a shard as this node knows it, with or without a replica here.
    ///
    /// # Panics
    /// If there is no such shard.
    pub fn leadership(&self, shard: ShardId) -> watch::Receiver<Leadership> {
        let watch = self.shared.leaders.watch(shard.group());
        watch.unwrap_or_else(|| panic!("there is no shard {shard}"))
    }

    /// The state of a shard's replica on this node; without one, only the leadership is set.
    ///
    /// # Panics
    /// If there is no such shard.
    pub fn status(&self, shard: ShardId) -> ShardStatus {
        let leadership = *self.leadership(shard).borrow();
        let Some(group) = self.group(shard) else { return ShardStatus { leadership, ..ShardStatus::default() } };
        let index = |id: Option<LogId>| id.map(|id| id.index);
        let metrics = group.raft.metrics();
        let metrics = metrics.borrow_watched();
        ShardStatus {
            term: metrics.vote.leader_id.term,
            last_log: index(group.log.last()),
            flushed: group.log.gate().index(),
            applied: index(group.replica.applied().last),
            durable: group.replica.durable(),
            snapshot: index(metrics.snapshot),
            purged: index(group.log.purged()),
            voters: metrics.membership_config.voter_ids().collect(),
            learners: metrics.membership_config.membership().non_write_voter_ids().collect(),
            leadership,
        }
    }

    /// The index applied last (`None`: nothing yet) and the machine's digest, taken together between two applies.
    ///
    /// # Errors
    /// [`ProposeError::Unavailable`] without a replica here, [`ProposeError::Stopping`] if the machine is broken.
    #[boxed]
    pub async fn digest(&self, shard: ShardId) -> Result<(Option<u64>, u64), ProposeError> {
        let group = self.group(shard).ok_or(NO_REPLICA)?;
        let digest = self.shared.stores.blocking.call(move || group.replica.digest()).await;
        digest.and_then(Result::ok).ok_or(ProposeError::Stopping)
    }

    /// The replicated directory, as far as this node has applied it.
    pub fn directory(&self) -> watch::Receiver<Arc<Directory>> {
        self.shared.directory.clone()
    }

    /// The leadership of the directory as this node knows it. Its leader does what one node has to do for the cluster.
    pub fn directory_leadership(&self) -> watch::Receiver<Leadership> {
        let watch = self.shared.leaders.watch(GroupId::DIRECTORY);
        watch.unwrap_or_else(|| watch::channel(Leadership::Follower { leader: None }).1)
    }

    /// Writes (`None`: deletes) a setting in the directory and returns its new revision. With an expected revision
    /// only if it has that one now (0: only if there is none).
    ///
    /// # Errors
    /// See [`SettingError`].
    #[boxed]
    pub async fn put_setting(
        &self,
        name: &str,
        value: Option<Bytes>,
        expected_revision: Option<u64>,
        deadline: Instant,
    ) -> Result<u64, SettingError> {
        let put = PutSetting { name: name.to_owned(), value, expected_revision };
        match self.shared.tell_directory(directory_command::Command::PutSetting(put), deadline).await? {
            directory_reply::Reply::Done(done) => Ok(done.revision),
            directory_reply::Reply::Mismatch(mismatch) => Err(SettingError::Mismatch { revision: mismatch.revision }),
            directory_reply::Reply::Refused(why) => Err(SettingError::Refused(why)),
        }
    }

    /// Sets how long a node may be unreachable before its replicas are rebuilt elsewhere. Takes effect where the
    /// directory's leader is. `None`, the initial value: for ever.
    pub fn set_heal_after(&self, after: Option<Duration>) {
        self.shared.set_heal_after(after);
    }

    /// How long a node has been unreachable from here; `None`: it is reachable.
    pub fn away(&self, node: NodeId) -> Option<Duration> {
        self.shared.away(node)
    }

    /// Whether this node is linked to a majority of its cluster.
    pub fn standing(&self) -> Standing {
        self.shared.standing.get()
    }

    /// Whether this node holds no shards and does not vote.
    pub fn is_serve_only(&self) -> bool {
        self.shared.serve_only
    }

    /// The number of peers to which this node has a link. Serve-only peers do not count.
    pub fn linked_peers(&self) -> usize {
        self.shared.peers.link_reports().iter().filter(|link| link.up).count()
    }

    /// How many of these peers it reaches only through a third node.
    pub fn relayed_peers(&self) -> usize {
        self.shared.peers.link_reports().iter().filter(|link| link.via != 0).count()
    }

    /// Whether this node takes no part in consensus yet, because it has a new address and may be a copy.
    pub fn is_tentative(&self) -> bool {
        self.shared.peers.is_tentative()
    }

    /// Becomes `Some` when this node has to stop (a disk error, a broken machine). Proposals fail from then on; the
    /// caller ends the process. Nothing acknowledged is lost.
    pub fn fatal(&self) -> watch::Receiver<Option<FatalReason>> {
        self.shared.gate.fatal.watch()
    }

    /// The supervisor that starts all background tasks of this node.
    pub fn tasks(&self) -> &Tasks {
        &self.shared.gate.tasks
    }

    /// Resolves when this node has to stop.
    #[boxed]
    pub async fn until_fatal(&self) -> FatalReason {
        self.shared.gate.fatal.until_set().await
    }

    /// Runs `work` until the node has to stop: after that it might wait for ever.
    ///
    /// # Errors
    /// Why the node has to stop.
    pub async fn unless_fatal<T>(&self, work: impl Future<Output = T>) -> Result<T, FatalReason> {
        self.shared.gate.fatal.unless_set(work).await
    }

    /// Processes that were started with a copy of a node's data and refused in the last ten minutes, by this node or by
    /// one that is linked to it; each in words.
    pub fn refused_copies(&self) -> Vec<String> {
        self.shared.peers.refused_copies()
    }

    /// Whether the disk is nearly full: refuse work that needs space, accept work that frees it.
    pub fn disk_low(&self) -> bool {
        self.shared.disk.is_low()
    }

    /// Statistics of the log since the start.
    pub fn log_stats(&self) -> LogStats {
        self.log.stats()
    }

    /// The node's certificate for other nodes, unless they connect without TLS.
    pub fn mutual_tls(&self) -> Option<Arc<MutualTls>> {
        match self.shared.peers.security() {
            PeerSecurity::Mutual(mutual) => Some(mutual.clone()),
            PeerSecurity::Plaintext => None,
        }
    }

    /// Counters of the transport to the other nodes.
    pub fn peer_stats(&self) -> Arc<PeerStats> {
        self.shared.peers.stats()
    }

    /// Bytes on disk of log and records.
    pub fn size_bytes(&self) -> u64 {
        self.log.size_bytes() + self.state.size_bytes()
    }

    /// Starts building a shard's snapshot, unless one is being built, and purges its log up to it.
    ///
    /// # Errors
    /// [`ProposeError::Unavailable`] without a replica here, [`ProposeError::Stopping`].
    #[boxed]
    pub async fn trigger_snapshot(&self, shard: ShardId) -> Result<(), ProposeError> {
        let group = self.group(shard).ok_or(NO_REPLICA)?;
        group.raft.trigger().snapshot().await.map_err(|_| ProposeError::Stopping)
    }

    /// Refuses new proposals, waits for those in flight (10 s at most), makes all records durable and closes the
    /// stores. The next start has nothing to apply again. A serve-only node leaves its cluster first. A second call
    /// does nothing.
    ///
    /// # Errors
    /// The disk's, or why the node had failed before. Nothing acknowledged is lost.
    #[boxed]
    pub async fn shutdown(&self) -> io::Result<()> {
        let mut closed = self.closed.lock().await;
        if std::mem::replace(&mut *closed, true) {
            return Ok(());
        }
        self.shared.leave().await;
        self.shared.gate.stop();
        let groups = self.shared.groups.all();
        if !self.shared.gate.fatal.is_set() {
            let drained = join_all(groups.iter().map(|group| group.drained()));
            if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
                tracing::warn!("proposals still in flight are abandoned; their outcome is unknown");
            }
        }
        self.shared.peers.shutdown().await;
        join_all(groups.iter().map(|group| group.stop())).await;
        let mut fatal = self.shared.gate.fatal.watch();
        tokio::select! {
            flushed = self.shared.stores.flusher.flush() => if let Err(e) = flushed {
                // Keeps the reason of an earlier failure, which usually caused this one.
                self.shared.gate.fatal.fail(format_args!("state store: {e}"));
            },
            () = tokio::time::sleep(FLUSH_TIMEOUT) => tracing::info!("some records were not written; the next start will recover them from the log"),
            // The flush would wait for ever for a log that has failed.
            _ = fatal.wait_for(Option::is_some) => {}
        }
        match self.shared.gate.fatal.reason() {
            Some(why) => Err(io::Error::other(why)),
            None => self.close().await.map_err(|e| io::Error::other(FatalReason::Broken(format!("closing: {e}")))),
        }
    }

    /// Ends at once, like a crash: no leadership is transferred, no proposal awaited, no record made durable. Only the
    /// stores are closed, so that this process can open them again.
    ///
    /// # Errors
    /// The disk's. Nothing acknowledged is lost.
    #[boxed]
    pub async fn halt(&self) -> io::Result<()> {
        let mut closed = self.closed.lock().await;
        if std::mem::replace(&mut *closed, true) {
            return Ok(());
        }
        self.shared.gate.stop();
        join_all(self.shared.groups.all().iter().map(|group| group.stop())).await;
        self.shared.peers.shutdown().await;
        self.close().await
    }

    /// Closes the stores. All tasks that write to them have ended.
    async fn close(&self) -> io::Result<()> {
        self.shared.stores.flusher.stop();
        self.shared.stores.permits.close().await;
        self.running.iter().for_each(JoinHandle::abort);
        let state = self.state.clone();
        let log = self.log.clone();
        let stores_closed = self.shared.stores.blocking.call(move || state.close().and(log.close()));
        stores_closed.await.unwrap_or_else(|| Err(io::Error::other("closing the stores panicked")))?;
        // This host can't write any more, even if it is still referenced: another one may open the directory.
        drop(self.data.lock().take());
        Ok(())
    }

    fn group(&self, shard: ShardId) -> Option<Arc<Group>> {
        self.shared.groups.get(shard.group())
    }
}

const NO_REPLICA: ProposeError = ProposeError::Unavailable("there is no replica of the shard on this node");
