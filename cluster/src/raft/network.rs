//! The transport seam: how the groups of a node call their members on other nodes.

use std::{future::Future, pin::pin, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::{FutureExt, Stream, StreamExt, future::ready};
use openraft::{
    AnyError, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff as Waits, RPCOption},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};

use super::{
    SnapshotData,
    types::{Member, Snapshot, TypeConfig, Vote},
};
use crate::{GroupId, NodeId, env::Backoff};

/// Waits before a snapshot is sent again to a peer that is unreachable, busy or without room for it.
const RETRY_SNAPSHOT: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));

/// The result of a call to a peer.
pub type Rpc<T> = Result<T, RPCError<TypeConfig>>;

/// A group's turn to send a peer a snapshot; ends when it is dropped.
pub type Turn = Box<dyn Send + Sync>;

/// The target of a call.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The group.
    pub group: GroupId,
    /// The node.
    pub node: NodeId,
    /// Its address.
    pub member: Member,
}

/// Sends the calls of all groups of a node to other nodes. An implementation keeps the order of the calls of one group
/// to one peer, and ends every call within a limit. It may wait longer than the option says.
#[async_trait]
pub trait Transport: Send + Sync + 'static {
    /// How many appends of one group to one peer may be in flight at once. More than one requires that appends arrive
    /// in the order in which they were first polled, even if earlier ones have no answer yet.
    fn pipeline(&self) -> usize {
        1
    }

    /// Sends a heartbeat: an append without entries, which may overtake others.
    async fn heartbeat(
        &self,
        peer: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        self.append(peer, request, option).await
    }

    /// Replicates entries and the leader's commit index.
    async fn append(
        &self,
        peer: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>>;

    /// Requests a vote.
    async fn vote(
        &self,
        peer: &Peer,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>>;

    /// Requests a pre-vote. It must reach the peer: a node that grants itself pre-votes raises its term for ever while
    /// it is isolated.
    async fn pre_vote(
        &self,
        peer: &Peer,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>>;

    /// Waits for the group's turn to send the peer a snapshot.
    async fn snapshot_turn(&self, peer: &Peer) -> Turn {
        let _ = peer;
        Box::new(())
    }

    /// Sends a snapshot and waits until the peer has installed it.
    async fn snapshot(
        &self,
        peer: &Peer,
        vote: Vote,
        snapshot: Snapshot,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>>;

    /// Asks a peer to take over the leadership.
    async fn transfer_leader(
        &self,
        peer: &Peer,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>>;
}

/// The transport of a node without peers: every call fails as unreachable.
#[derive(Debug, Default)]
pub struct NoPeers;

fn unreachable(peer: &Peer) -> Unreachable<TypeConfig> {
    Unreachable::new(&AnyError::error(format!("no transport to node {} ({})", peer.node, peer.group)))
}

#[async_trait]
impl Transport for NoPeers {
    async fn append(
        &self,
        peer: &Peer,
        _: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        Err(unreachable(peer).into())
    }

    async fn vote(&self, peer: &Peer, _: VoteRequest<TypeConfig>, _: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        Err(unreachable(peer).into())
    }

    async fn pre_vote(&self, peer: &Peer, _: VoteRequest<TypeConfig>, _: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        Err(unreachable(peer).into())
    }

    async fn snapshot(
        &self,
        peer: &Peer,
        _: Vote,
        _: Snapshot,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(unreachable(peer).into())
    }

    async fn transfer_leader(
        &self,
        peer: &Peer,
        _: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        Err(unreachable(peer).into())
    }
}

/// The transport as one group uses it.
#[derive(Clone)]
pub struct GroupNetwork {
    group: GroupId,
    transport: Arc<dyn Transport>,
}

impl GroupNetwork {
    /// The network of a group.
    pub fn new(group: GroupId, transport: Arc<dyn Transport>) -> Self {
        Self { group, transport }
    }
}

impl RaftNetworkFactory<TypeConfig> for GroupNetwork {
    type Network = PeerNetwork;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> PeerNetwork {
        let peer = Arc::new(Peer { group: self.group, node: target, member: member.clone() });
        PeerNetwork { peer, transport: self.transport.clone(), purpose: Purpose::Log, turn: None }
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> PeerNetwork {
        PeerNetwork { purpose: Purpose::Heartbeats, ..self.new_client(target, member).await }
    }

    async fn new_snapshot_client(&mut self, target: NodeId, member: &Member) -> PeerNetwork {
        PeerNetwork { purpose: Purpose::Snapshot, ..self.new_client(target, member).await }
    }
}

/// What openraft uses a [`PeerNetwork`] for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Log,
    Heartbeats,
    /// One transfer with all its retries.
    Snapshot,
}

/// The transport as one group uses it for one peer.
pub struct PeerNetwork {
    peer: Arc<Peer>,
    transport: Arc<dyn Transport>,
    purpose: Purpose,
    /// The turn to send a snapshot, while openraft reads the newest one.
    turn: Option<Turn>,
}

type Answers<'s> = BoxStream<'s, Rpc<AppendResult<TypeConfig>>>;

/// Sends one append of a stream. Returns up to where the peer matches, and whether it accepted the whole request.
async fn append(
    peer: Arc<Peer>,
    transport: Arc<dyn Transport>,
    heartbeat: bool,
    request: AppendEntriesRequest<TypeConfig>,
    option: RPCOption,
) -> (Rpc<AppendResult<TypeConfig>>, bool) {
    let last = request.last_log_id();
    let answer = match heartbeat {
        true => transport.heartbeat(&peer, request, option).await,
        false => transport.append(&peer, request, option).await,
    };
    let is_accepted = matches!(&answer, Ok(Ok(matched)) if *matched == last);
    (answer, is_accepted)
}

impl RaftNetworkV2<TypeConfig> for PeerNetwork {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        self.transport.append(&self.peer, rpc, option).await
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> BoxFuture<'s, Rpc<Answers<'s>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let heartbeat = self.purpose == Purpose::Heartbeats;
        let peer = self.peer.clone();
        let transport = self.transport.clone();
        let calls =
            input.map(move |request| append(peer.clone(), transport.clone(), heartbeat, request, option.clone()));
        let mut continues = true;
        let answers = calls
            .buffered(self.transport.pipeline().max(1))
            // The stream ends with the first append that was not accepted completely.
            .take_while(move |(_, all)| ready(std::mem::replace(&mut continues, *all)))
            .map(|(answer, _)| answer);
        let answers: Answers<'s> = Box::pin(answers);
        Box::pin(ready(Ok(answers)))
    }

    async fn vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        self.transport.vote(&self.peer, rpc, option).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        self.transport.pre_vote(&self.peer, rpc, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut cancel = pin!(cancel);
        let _turn = match self.turn.take() {
            Some(turn) => turn,
            None => {
                let mut turn = self.transport.snapshot_turn(&self.peer);
                match (&mut turn).now_or_never() {
                    Some(turn) => turn,
                    None => {
                        // It would be old by then, and the log after it would be kept for nothing.
                        drop(snapshot);
                        let turn = tokio::select! {
                            closed = &mut cancel => return Err(closed.into()),
                            turn = turn => turn,
                        };
                        self.turn = Some(turn);
                        // openraft tries again at once.
                        return Err(NetworkError::from_string(
                            "the newest snapshot must be read before the replica can start",
                        )
                        .into());
                    }
                }
            }
        };
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.transport.snapshot(&self.peer, vote, snapshot, option) => sent,
        }
    }

    fn backoff(&self) -> Option<Waits> {
        let growing = (0..).map(|earlier| RETRY_SNAPSHOT.after(earlier));
        (self.purpose == Purpose::Snapshot).then(|| Waits::new(growing))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        self.transport.transfer_leader(&self.peer, request, option).await
    }
}
