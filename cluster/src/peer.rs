//! The transport between nodes.
//!
//! ```text
//! Peers::new(env, cluster_id, node_id, security, tasks)
//!   .transport()                           carries the Raft calls of all groups; usable before start
//!   .serve(incoming, handler, services)    serves peers
//!   .introduce(nodes)                      lets them judge whether this node's data is a copy
//!   .link(handler)                         opens links to them
//!   .start(incoming, handler, services)    serves and links at once
//!   .set_addresses(..) .learn_address(..)  their addresses
//!   .channel(node)                         for unary calls and the services of the layer above
//!   .notify_leads()                        sends every peer the list of groups that this node leads
//!   .shutdown()                            drains
//! join(..)                                 joins a cluster
//! ```
//! Each connection starts with a greeting (`hello`) that identifies the caller, and tells a node from copies of it
//! (`starts`, `admission`). Two nodes share one bidirectional stream (`link`, opened in `dial` by the node with the
//! lower id) for the Raft frames of all groups and the questions of the layer above. Outgoing frames wait in the
//! `outbox`, by urgency; a `session` hands incoming ones to their groups. Snapshots and unary calls have connections of
//! their own, so that they never delay a vote. Any connection can go through a third node (`relay`), and `paths`
//! records when that is needed.
//!
//! Dropping [`Peers`] closes all connections at once.

mod addresses;
mod admission;
mod connect;
mod convert;
mod dial;
mod handler;
mod hello;
mod join;
mod link;
mod outbox;
mod paths;
mod relay;
mod server;
mod service;
mod session;
mod snapshot;
mod starts;
mod stats;
mod timeout;
mod transport;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::{Mutex, RwLock};
use tokio::{
    sync::{Notify, Semaphore},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{service::Routes, transport::Channel};

pub use handler::PeerHandler;
pub use hello::Caller;
pub use join::{Join, JoinError, is_member_at, join};
pub use snapshot::{DEFAULT_SNAPSHOT_RATE_BYTES, DEFAULT_SNAPSHOT_STALL, Transfer};
pub(crate) use starts::{is_old_copy, marked, marks_anew};
pub use stats::PeerStats;
pub use timeout::{InvalidTimeout, grpc_timeout};

use self::{
    addresses::AddressBook,
    connect::Connector,
    link::{CallError, Link},
    paths::Paths,
    snapshot::Rate,
    starts::Starts,
    transport::LinkTransport,
};
pub use crate::proto::{
    AnnounceRequest, AnnounceResponse, JoinRequest, JoinResponse, LeadsNotice, LedGroup, ProposeRequest,
    ProposeResponse, ReadIndexRequest, ReadIndexResponse, ReportRequest, ReportResponse,
    peer_service_client::PeerServiceClient,
};
use crate::{
    GroupId, NodeId,
    env::{Env, Incoming},
    fatal::Superseded,
    proto::{Frame, Hello, LinkReport, NodeStart, frame::Body},
    raft::network::Transport,
    security::PeerSecurity,
    tasks::Tasks,
};

/// Snapshots received at once, for throttled groups and for others each.
const MAX_INSTALLS: usize = 2;

/// Why a question has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The question was not delivered: there is no link, its queue is full, or the node has no answerer.
    #[error("the node was not asked")]
    NotAsked,
    /// The link broke or the deadline passed: the question may have been answered.
    #[error("the node did not answer")]
    Unknown,
}

/// How often every peer is sent the list of groups that this node leads, changed or not: a notice may be lost. A node
/// that writes sends one with each of its marks, a little more than a second apart, and then needs no further one.
const LEADS_EVERY: Duration = Duration::from_millis(1_100);
/// The size of the largest Ethernet packet. See [`LeadsNotice::padding`].
const PADDING_BYTES: usize = 1_500;
/// The links that get a padded notice in one round. They take turns, so that padding does not grow with the cluster.
const PADDED_LINKS: usize = 2;
/// How long a shutdown waits for frames to go out, and then for calls of peers to end.
const DRAIN_FRAMES: Duration = Duration::from_millis(500);
const DRAIN_CALLS: Duration = Duration::from_secs(3);

/// What all parts of a node's transport share.
struct Inner {
    node_id: NodeId,
    connector: Arc<Connector>,
    links: RwLock<BTreeMap<NodeId, Arc<Link>>>,
    channels: Mutex<BTreeMap<NodeId, Channel>>,
    /// Set at the start.
    handler: Mutex<Option<Arc<dyn PeerHandler>>>,
    leads_changed: Notify,
    /// Rate at which snapshots are sent.
    rate: Mutex<Rate>,
    /// Groups whose snapshots are throttled, and their rate.
    throttle: Mutex<(BTreeSet<GroupId>, Rate)>,
    /// Snapshots that this node is sending.
    transfers: Mutex<BTreeMap<(GroupId, NodeId), Transfer>>,
    /// Permits to receive snapshots: each is written at the speed of the network, and the log shares the disk.
    /// Throttled ones have permits of their own, so that they do not delay the others.
    installs: Semaphore,
    slow_installs: Semaphore,
    /// How long a snapshot transfer, in either direction, may make no progress.
    stall: Mutex<Duration>,
    /// Permits to relay connections.
    relayed: Arc<Semaphore>,
    /// True while this process may be a copy of a running node. It then neither sends nor answers Raft calls.
    is_tentative: AtomicBool,
    stats: Arc<PeerStats>,
    /// The server and the dialers.
    tasks: Tasks,
    /// The tasks that a shutdown waits for.
    running: TaskTracker,
    /// Cancelled at a shutdown: nothing new is accepted.
    stop: CancellationToken,
    /// Highest node id that the directory has assigned, as far as this node knows.
    newest: AtomicU64,
    /// Nodes of another cluster have taken this one for theirs, and that was logged.
    strangers_logged: AtomicBool,
}

impl Inner {
    /// Whether there is a link to a node.
    fn is_known(&self, node: NodeId) -> bool {
        self.links.read().contains_key(&node)
    }

    /// Whether a node may call this one. A node with a higher id than all known ones has joined since: this copy of the
    /// directory is stale, and the new node may be the one that replicates the newer directory to it.
    fn may_call(&self, node: NodeId) -> bool {
        node > self.newest.load(Ordering::Relaxed) || self.is_known(node)
    }

    /// Ends the session with a former start of a node.
    fn reset_link(&self, node: NodeId) {
        let link = self.links.read().get(&node).cloned();
        if let Some(link) = link {
            link.reset();
        }
    }

    /// Warns, once, if a node of another cluster takes this one for a node of its own: perhaps this node has formed a
    /// cluster because its data was missing.
    fn warn_of_strangers(&self, hello: &Hello) {
        let is_stranger = hello.node_id != 0 && hello.cluster_id != self.connector.cluster_id[..];
        let looks_for_this = [0, self.node_id].contains(&hello.to_node_id);
        if is_stranger && looks_for_this && !self.strangers_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                caller = hello.node_id,
                "a node of another cluster expects its node {} at this address. If this data directory was empty by \
                 mistake (for example, its volume was not mounted), stop this node and start it with its data",
                self.node_id
            );
        }
    }

    /// Opens and closes links to match the address book.
    fn update_links(self: &Arc<Self>) {
        let nodes: BTreeSet<NodeId> = self.connector.addresses.lock().all().into_keys().collect();
        let mut added = Vec::new();
        let mut removed = Vec::new();
        {
            let mut links = self.links.write();
            links.retain(|node, link| {
                let stays = nodes.contains(node);
                if !stays {
                    removed.push(link.clone());
                }
                stays
            });
            for node in nodes.into_iter().filter(|node| *node != self.node_id) {
                links.entry(node).or_insert_with(|| {
                    let link = Link::new(node, self.stats.clone());
                    added.push(link.clone());
                    link
                });
            }
            self.connector.paths.set_peers(links.keys().copied());
        }
        for link in removed {
            self.channels.lock().remove(&link.peer);
            link.close();
            link.redial.notify_one();
        }
        for link in added {
            self.dial(link);
        }
    }

    /// Starts keeping a session with a peer, if this node is the one that opens it.
    fn dial(self: &Arc<Self>, link: Arc<Link>) {
        let handler = self.handler.lock().clone();
        let Some(handler) = handler.filter(|_| self.node_id < link.peer && !self.stop.is_cancelled()) else { return };
        if link.dialed.swap(true, Ordering::AcqRel) {
            return;
        }
        let inner = self.clone();
        let closed = self.connector.closed.clone();
        let dial = async move {
            // Dropped with its connections when the node stops.
            let _ended = closed.run_until_cancelled(dial::dial(inner, link, handler)).await;
        };
        self.tasks.finite("dial_peer", self.running.track_future(dial));
    }

    /// Sends every peer the list of groups that this node leads, after changes and regularly.
    async fn send_leads(self: Arc<Self>, handler: Arc<dyn PeerHandler>) {
        let mut turn = 0;
        loop {
            tokio::select! {
                () = self.leads_changed.notified() => {}
                () = sleep(LEADS_EVERY) => {}
                () = self.stop.cancelled() => return,
                () = self.connector.closed.cancelled() => return,
            }
            let notice = handler.leads();
            let links = self.links.read();
            turn = (turn + PADDED_LINKS) % links.len().max(1);
            for (position, link) in links.values().enumerate() {
                let mut notice = notice.clone();
                if (position + turn) % links.len() < PADDED_LINKS {
                    notice.padding = Bytes::from_static(&[0; PADDING_BYTES]);
                }
                link.send(None, Frame { group: 0, call: 0, body: Some(Body::Leads(notice)) });
            }
        }
    }
}

/// One node's links to all its peers.
pub struct Peers {
    inner: Arc<Inner>,
}

impl Peers {
    /// How its connections are protected.
    pub fn security(&self) -> &PeerSecurity {
        &self.inner.connector.security
    }

    /// No peer can be reached before [`start`](Self::start).
    pub fn new(env: &Env, cluster_id: [u8; 16], node_id: NodeId, security: PeerSecurity, tasks: Tasks) -> Arc<Self> {
        let stats = Arc::<PeerStats>::default();
        let connector = Arc::new(Connector {
            env: env.clone(),
            cluster_id,
            node_id,
            security,
            addresses: Mutex::new(AddressBook::default()),
            starts: Starts::new(env.rng.u64()),
            paths: Paths::default(),
            stats: stats.clone(),
            closed: CancellationToken::new(),
        });
        let inner = Inner {
            node_id,
            connector,
            links: RwLock::default(),
            channels: Mutex::default(),
            handler: Mutex::default(),
            leads_changed: Notify::new(),
            rate: Mutex::new(Rate::new(DEFAULT_SNAPSHOT_RATE_BYTES)),
            throttle: Mutex::new((BTreeSet::new(), Rate::new(DEFAULT_SNAPSHOT_RATE_BYTES))),
            transfers: Mutex::default(),
            installs: Semaphore::new(MAX_INSTALLS),
            slow_installs: Semaphore::new(MAX_INSTALLS),
            stall: Mutex::new(DEFAULT_SNAPSHOT_STALL),
            relayed: Arc::new(Semaphore::new(relay::RELAYED_MAX)),
            is_tentative: AtomicBool::new(false),
            stats,
            tasks,
            running: TaskTracker::new(),
            stop: CancellationToken::new(),
            newest: AtomicU64::new(0),
            strangers_logged: AtomicBool::new(false),
        };
        Arc::new(Self { inner: Arc::new(inner) })
    }

    /// Carries the Raft calls of all groups. Before the start all calls fail as unreachable.
    pub fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(LinkTransport(self.inner.clone()))
    }

    /// Limits the snapshots of these groups to a rate, for all peers together. Those of other groups keep the default
    /// rate.
    pub fn set_throttle(&self, groups: BTreeSet<GroupId>, bytes_per_second: u64) {
        let mut throttle = self.inner.throttle.lock();
        throttle.0 = groups;
        // An unchanged rate keeps its history.
        if throttle.1.bytes_per_second != bytes_per_second {
            throttle.1 = Rate::new(bytes_per_second);
        }
    }

    /// Waits as long as this much of a group's snapshot would take, so that other copies keep to the same rate.
    pub(crate) async fn pace(&self, group: GroupId, bytes: u64) {
        self.inner.pace(group, bytes).await;
    }

    /// Progress of a snapshot that this node is sending to another one.
    pub fn transfer(&self, group: GroupId, to: NodeId) -> Option<Transfer> {
        self.inner.transfers.lock().get(&(group, to)).copied()
    }

    /// Sets how long a snapshot transfer may make no progress before it fails; running transfers keep their limit.
    pub fn set_snapshot_stall(&self, stall: Duration) {
        *self.inner.stall.lock() = stall;
    }

    /// Serves peers and opens links to them. Call it once. The handler is kept until the shutdown or until this is
    /// dropped; a handler that owns this would keep both alive.
    pub fn start(self: &Arc<Self>, incoming: Box<dyn Incoming>, handler: Arc<dyn PeerHandler>, services: Routes) {
        self.serve(incoming, handler.clone(), services);
        self.link(handler);
    }

    /// Serves peers.
    pub(crate) fn serve(&self, incoming: Box<dyn Incoming>, handler: Arc<dyn PeerHandler>, services: Routes) {
        let inner = &self.inner;
        let serve = server::serve(inner.clone(), incoming, handler, services, inner.stop.clone());
        inner.tasks.vital("serve_peers", inner.running.track_future(serve));
    }

    /// Opens links to the peers.
    pub(crate) fn link(&self, handler: Arc<dyn PeerHandler>) {
        let inner = &self.inner;
        *inner.handler.lock() = Some(handler.clone());
        inner.tasks.vital("send_leaders", inner.running.track_future(inner.clone().send_leads(handler)));
        let detours = inner.stop.clone().run_until_cancelled_owned(inner.clone().end_detours());
        inner.tasks.vital("end_detours", inner.running.track_future(async { detours.await.unwrap_or_default() }));
        let links: Vec<_> = inner.links.read().values().cloned().collect();
        for link in links {
            inner.dial(link);
        }
    }

    /// This node's start, as others remember it.
    pub(crate) fn own_start(&self) -> NodeStart {
        self.inner.connector.starts.own()
    }

    /// Changes what greetings tell of this node's start. Its nonce stays.
    pub(crate) fn change_own_start(&self, change: impl FnOnce(&mut NodeStart)) {
        self.inner.connector.starts.change_own(change);
    }

    /// Sets whether this process tells its peers that its address is unconfirmed. See [`NodeStart::tentative`]. Setting
    /// it also blocks Raft calls until [`Self::join_consensus`] is called.
    pub(crate) fn set_tentative(&self, is_tentative: bool) {
        self.change_own_start(|start| start.tentative = is_tentative);
        if is_tentative {
            self.inner.is_tentative.store(true, Ordering::Release);
        }
    }

    /// Lets a start that was tentative take part in consensus.
    pub(crate) fn join_consensus(&self) {
        self.inner.is_tentative.store(false, Ordering::Release);
    }

    /// Whether this start takes no part in consensus yet.
    pub(crate) fn is_tentative(&self) -> bool {
        self.inner.is_tentative.load(Ordering::Acquire)
    }

    /// Whether it is certain that no other process runs as this node at an address.
    pub(crate) async fn is_vacated(&self, address: &str) -> bool {
        self.inner.connector.is_vacated(address).await
    }

    /// The start of each other node that counts, as far as this node knows.
    pub(crate) fn latest_starts(&self) -> BTreeMap<NodeId, NodeStart> {
        self.inner.connector.starts.latest()
    }

    /// Sets what this node's former start knew of the others.
    pub(crate) fn remember_starts(&self, starts: BTreeMap<NodeId, NodeStart>) {
        self.inner.connector.starts.remember(starts);
    }

    /// Presents this start to other nodes, which must be served already: they may ask back. Returns those that admit it
    /// and will remember it. Takes a few seconds at most.
    ///
    /// # Errors
    /// Another start of this node counts.
    pub(crate) async fn introduce(&self, nodes: Vec<NodeId>) -> Result<Vec<NodeId>, Superseded> {
        self.inner.connector.introduce(nodes).await
    }

    /// Whether another node is there now that remembers this one's marks.
    pub(crate) fn is_remembered(&self) -> bool {
        let latest = self.latest_starts();
        self.inner.links.read().values().any(|link| link.is_up() && latest.contains_key(&link.peer))
    }

    /// Resolves when another process claims to be this node. The next mark decides which of the two counts.
    pub(crate) async fn contested(&self) {
        self.inner.connector.starts.contested.notified().await;
    }

    /// Resolves when a peer knows that this node's data is an old copy.
    pub(crate) async fn superseded(&self) -> Superseded {
        self.inner.connector.starts.superseded().await
    }

    /// Takes in what a linked peer sends regularly: its start, which includes its address, and the copies that it has
    /// refused. A peer that opened the link itself may be known here under an old address.
    pub(crate) fn receive_notice(&self, from: NodeId, start: Option<NodeStart>, refused_copies: Vec<String>) {
        let Connector { starts, addresses, .. } = &*self.inner.connector;
        let tells_start = start.is_some();
        starts.receive_notice(from, start, refused_copies);
        // The notice itself may come from an earlier start of the peer, so the admitted start decides.
        if tells_start && let Some(address) = starts.address(from) {
            addresses.lock().correct(from, address);
        }
    }

    /// The copies that this node has refused of late.
    pub(crate) fn refused_here(&self) -> Vec<String> {
        self.inner.connector.starts.refused_here()
    }

    /// The copies that this node, or one that is linked to it, has refused of late.
    pub(crate) fn refused_copies(&self) -> Vec<String> {
        let linked = self.inner.links.read().values().filter(|link| link.is_up()).map(|link| link.peer).collect();
        self.inner.connector.starts.refused(&linked)
    }

    /// Sets the nodes' addresses (`host:port`) in the directory. Links exist to these nodes, except this one, and to
    /// those that have announced themselves since. `newest`: the highest node id that the directory has assigned; a
    /// node up to it that is not listed was removed.
    pub fn set_addresses(&self, from_directory: BTreeMap<NodeId, String>, newest: NodeId) {
        self.inner.newest.fetch_max(newest, Ordering::Relaxed);
        self.inner.connector.starts.retain(|node| node > newest || from_directory.contains_key(&node));
        self.inner.connector.addresses.lock().set_directory(from_directory, newest);
        self.inner.update_links();
    }

    /// Sets the address that a node announced; it takes precedence until the directory's entry for the node changes.
    pub fn learn_address(&self, node: NodeId, address: String) {
        self.inner.connector.addresses.lock().announce(node, address);
        self.inner.update_links();
        if let Some(link) = self.inner.links.read().get(&node) {
            link.redial.notify_one();
        }
    }

    /// Adopts an address for a known node if the node answers there. Returns whether it did.
    pub(crate) async fn try_address(&self, node: NodeId, address: String) -> bool {
        if self.inner.connector.connect_at(node, &address, &mut paths::Reaction::Silent).await.is_err() {
            return false;
        }
        self.inner.connector.addresses.lock().correct(node, address);
        if let Some(link) = self.inner.links.read().get(&node) {
            link.redial.notify_one();
        }
        true
    }

    /// The known addresses of all nodes.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.inner.connector.addresses.lock().all()
    }

    /// Every address under which this node knows another one: announced, in the directory, and of its latest start.
    pub(crate) fn possible_addresses(&self, node: NodeId) -> Vec<String> {
        let of_start = self.inner.connector.starts.address(node);
        self.inner.connector.addresses.lock().both(node).cloned().chain(of_start).collect()
    }

    /// The nodes to which there is no link.
    pub fn unlinked(&self) -> Vec<NodeId> {
        self.inner.links.read().values().filter(|link| !link.is_up()).map(|link| link.peer).collect()
    }

    /// Records which of the known peers are serve-only.
    pub(crate) fn set_serve_only(&self, is_serve_only: impl Fn(NodeId) -> bool) {
        self.inner.connector.paths.set_serve_only(is_serve_only);
    }

    /// How this node reaches each peer that is not serve-only.
    pub(crate) fn link_reports(&self) -> Vec<LinkReport> {
        let serve_only = self.inner.connector.paths.serve_only();
        let report = |link: &Arc<Link>| {
            let via = self.inner.connector.paths.via(link.peer).filter(|_| link.is_up());
            LinkReport { node_id: link.peer, up: link.is_up(), via: via.unwrap_or(0) }
        };
        self.inner.links.read().values().filter(|link| !serve_only.contains(&link.peer)).map(report).collect()
    }

    /// The linked peers to which this node connects directly. Other nodes can reach them through this one.
    pub(crate) fn directly_linked(&self) -> BTreeSet<NodeId> {
        self.inner.connector.paths.direct()
    }

    /// The peers without a link that may still be running.
    pub(crate) fn out_of_reach(&self) -> BTreeSet<NodeId> {
        self.inner.connector.paths.out_of_reach()
    }

    /// Records that the link to a peer was opened or has broken, and tells the other peers.
    pub(crate) fn link_changed(&self, node: NodeId, is_up: bool) {
        self.inner.connector.paths.set_linked(node, is_up);
        if !is_up {
            // The connection for unary calls takes the same path, so new calls must not wait for it to break too.
            self.inner.channels.lock().remove(&node);
        }
        self.notify_leads();
    }

    /// Records which nodes a linked peer reaches directly.
    pub(crate) fn peer_reaches(&self, from: NodeId, nodes: BTreeSet<NodeId>) {
        self.inner.connector.paths.set_reaches(from, nodes);
    }

    /// Whether there is a link to a node now.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.inner.links.read().get(&node).is_some_and(|link| link.is_up())
    }

    /// A channel for a node's unary calls and the services of the layer above; it connects on first use. `None`: this
    /// node itself, or an unknown one.
    pub fn channel(&self, node: NodeId) -> Option<Channel> {
        if !self.inner.is_known(node) {
            return None;
        }
        let mut channels = self.inner.channels.lock();
        Some(channels.entry(node).or_insert_with(|| self.inner.connector.channel(node)).clone())
    }

    /// A channel to whichever other node of the cluster answers at an address. It does not reconnect. The node's start
    /// is not checked for being a copy, so the channel serves only for announcements.
    pub(crate) async fn channel_at(&self, address: &str) -> io::Result<Channel> {
        self.inner.connector.connect_any(address, |node| self.inner.may_call(node)).await
    }

    /// Asks the layer above on another node. Many questions share a message of the link, which is cheaper than unary
    /// calls if they are small and frequent.
    ///
    /// # Errors
    /// See [`AskError`].
    pub async fn ask(&self, node: NodeId, question: Bytes, limit: Duration) -> Result<Bytes, AskError> {
        let link = self.inner.links.read().get(&node).cloned().ok_or(AskError::NotAsked)?;
        match link.call(GroupId::DIRECTORY, Body::Question(question), false, limit).await {
            Ok(Body::Reply(reply)) => Ok(reply),
            // The peer refuses a question before it handles it.
            Err(CallError::NoLink | CallError::Full | CallError::Failed(_)) => Err(AskError::NotAsked),
            Err(CallError::Broken | CallError::Timeout(_) | CallError::Invalid) | Ok(_) => Err(AskError::Unknown),
        }
    }

    /// Sends every peer the list of groups that this node leads, because it has changed.
    pub fn notify_leads(&self) {
        self.inner.leads_changed.notify_one();
    }

    /// Counters of the transport.
    pub fn stats(&self) -> Arc<PeerStats> {
        self.inner.stats.clone()
    }

    /// Accepts nothing new, waits a few seconds for running calls, closes all links.
    pub async fn shutdown(&self) {
        let inner = &self.inner;
        inner.tasks.expect_ends();
        inner.stop.cancel();
        let links: Vec<_> = inner.links.read().values().cloned().collect();
        // Frames that are not sent by then are dropped; the peers continue without this node.
        let _ = timeout(DRAIN_FRAMES, join_all(links.iter().map(|link| link.drained()))).await;
        for link in links {
            link.close();
            link.redial.notify_one();
        }
        inner.running.close();
        let _ = timeout(DRAIN_CALLS, inner.running.wait()).await;
        inner.connector.closed.cancel();
        inner.channels.lock().clear();
        *inner.handler.lock() = None;
    }

    /// Closes all connections at once.
    pub(crate) fn close(&self) {
        self.inner.tasks.expect_ends();
        self.inner.stop.cancel();
        self.inner.connector.closed.cancel();
        *self.inner.handler.lock() = None;
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.close();
    }
}
