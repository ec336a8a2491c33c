//! The calls of peers that the host answers.

use std::{io, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;
use tonic::Status;

use crate::{
    GroupId, NodeId,
    proto::{
        AnnounceRequest, AnnounceResponse, JoinRequest, JoinResponse, LeadsNotice, ProposeRequest, ProposeResponse,
        ReadIndexRequest, ReadIndexResponse, ReadOverflowRequest, ReadOverflowResponse, ReportResponse,
    },
    raft::types::{Raft, Vote},
    storage::SnapshotInstall,
};

/// The calls of peers; the host implements them. Synchronous methods must not block, except
/// [`begin_install`](Self::begin_install).
#[async_trait]
pub trait PeerHandler: Send + Sync + 'static {
    /// The replica of a group on this node, which receives its frames and snapshots.
    fn raft(&self, group: GroupId) -> Option<Raft>;

    /// Whether the replica here may vote.
    fn votes(&self, group: GroupId) -> bool {
        let _ = group;
        true
    }

    /// Whether the replica here has voted in an election that may still be going on.
    fn is_electing(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }

    /// Delays other elections while `leader` transfers the group to `successor`. Returns the length of the delay.
    fn await_successor(&self, group: GroupId, leader: &Vote, successor: NodeId) -> Duration {
        let _ = (group, leader, successor);
        Duration::ZERO
    }

    /// Whether the replica here may ask for pre-votes now.
    fn stands(&self, group: GroupId) -> bool {
        let _ = group;
        true
    }

    /// Whether the replica here is known to differ from the majority. It must then neither lead nor send snapshots.
    fn differs(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }

    /// How long a sync takes on a peer, as far as that is known.
    fn sync_time(&self, node: NodeId) -> Duration {
        let _ = node;
        Duration::ZERO
    }

    /// Starts receiving a snapshot. Blocking.
    fn begin_install(&self, group: GroupId) -> io::Result<Box<dyn SnapshotInstall>>;

    /// Admits a new node. The only call open to callers without an identity.
    async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Status>;

    /// A node announces its address. `from` in the request is verified to be the sender.
    async fn announce(&self, request: AnnounceRequest) -> Result<AnnounceResponse, Status>;

    /// Replicates a command of a group that this node leads.
    async fn propose(&self, request: ProposeRequest, deadline: Instant) -> ProposeResponse;

    /// The read index of a group that this node leads.
    async fn read_index(&self, request: ReadIndexRequest, deadline: Instant) -> ReadIndexResponse;

    /// The state of this node's groups.
    async fn report(&self, probes: bool, deadline: Instant) -> ReportResponse;

    /// The rows that a machine on this node has dropped, or which of them the node has.
    async fn read_overflow(&self, request: ReadOverflowRequest) -> Result<ReadOverflowResponse, Status> {
        let _ = request;
        Err(Status::unimplemented("this node keeps no dropped rows"))
    }

    /// The answer of the layer above to a question of its counterpart on another node; `None`: it is not running.
    fn answer(&self, from: NodeId, question: Bytes) -> Option<BoxFuture<'static, Bytes>> {
        let _ = (from, question);
        None
    }

    /// The groups that this node leads. Sent to every peer after
    /// [`Peers::notify_leads`](super::Peers::notify_leads), and once a second.
    fn leads(&self) -> LeadsNotice;

    /// A peer leads exactly these groups.
    fn peer_leads(&self, from: NodeId, notice: LeadsNotice);

    /// The link to a peer was opened or broke.
    fn link_changed(&self, node: NodeId, up: bool);
}
