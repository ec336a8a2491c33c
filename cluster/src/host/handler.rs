//! Answers the calls of peers.

use std::{
    io,
    panic::AssertUnwindSafe,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use prost::Message as _;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::{
    call::read_index_here, error::ProposeError, failover, group::Leadership, hand_over, removal, report, shared::Shared,
};
use crate::{
    GroupId, NodeId,
    directory::{Directory, NEEDS_LEVEL},
    peer::PeerHandler,
    proto::{
        AddNode, AnnounceRequest, AnnounceResponse, JoinRequest, JoinResponse, LeadsNotice, LedGroup, NotLeader,
        PeerAddress, ProposeApplied, ProposeOverloaded, ProposeRequest, ProposeResponse, ReadIndexRequest,
        ReadIndexResponse, ReadOverflowRequest, ReadOverflowResponse, ReportResponse, directory_command::Command,
        directory_reply, propose_response, read_index_response,
    },
    raft::types::{Raft, Vote},
    security::{Authority, JoinRefused, JoinSecrets},
    storage::SnapshotInstall,
};

/// Time to admit a new node; it retries.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The host, as its peers use it. Does not keep the host alive; without it, calls are answered with "stopping".
pub(super) struct Handler(pub(super) Weak<Shared>);

impl Handler {
    fn shared(&self) -> Option<Arc<Shared>> {
        self.0.upgrade().filter(|shared| !shared.gate.fatal.is_set())
    }
}

fn stopping() -> Status {
    Status::unavailable("the node is stopping")
}

#[async_trait]
impl PeerHandler for Handler {
    fn raft(&self, group: GroupId) -> Option<Raft> {
        let shared = self.shared().filter(|shared| !shared.peers.is_tentative())?;
        shared.groups.get(group).map(|group| group.raft.clone())
    }

    fn votes(&self, group: GroupId) -> bool {
        self.shared().and_then(|shared| shared.groups.get(group)).is_some_and(|group| group.may_vote())
    }

    fn is_electing(&self, group: GroupId) -> bool {
        self.shared().and_then(|shared| shared.groups.get(group)).is_some_and(|group| group.log.is_electing())
    }

    fn await_successor(&self, id: GroupId, leader: &Vote, successor: NodeId) -> Duration {
        let Some(shared) = self.shared() else { return Duration::ZERO };
        let Some(group) = shared.groups.get(id) else { return Duration::ZERO };
        hand_over::await_successor(&shared, &group, leader, successor)
    }

    fn stands(&self, id: GroupId) -> bool {
        let Some(shared) = self.shared() else { return false };
        let Some(group) = shared.groups.get(id) else { return false };
        // openraft lets a leader stand again after a failed transfer. If its node is stopping, winning would only make a
        // second election necessary.
        let is_handing_over = shared.leaders.is_leaving(shared.node_id) && hand_over::leads(&group);
        if group.log.is_electing() || is_handing_over || self.differs(id) {
            return false;
        }
        // An unfit node stands only if no other replica has won for a while.
        shared.unfit(shared.node_id).is_none() || group.has_deferred()
    }

    fn differs(&self, group: GroupId) -> bool {
        self.shared().is_some_and(|shared| shared.vitals.differs(shared.node_id, group))
    }

    fn sync_time(&self, node: NodeId) -> Duration {
        self.0.upgrade().map_or(Duration::ZERO, |shared| shared.vitals.sync_time(node))
    }

    fn begin_install(&self, group: GroupId) -> io::Result<Box<dyn SnapshotInstall>> {
        let shared = self.shared().ok_or_else(|| io::Error::other("the node is stopping"))?;
        shared.stores.snapshots.begin_install(group)
    }

    async fn join(&self, request: JoinRequest) -> Result<JoinResponse, Status> {
        let shared = self.shared().ok_or_else(stopping)?;
        let deadline = Instant::now() + JOIN_TIMEOUT;
        let joined = timeout_at(deadline, shared.admit_node(request, deadline)).await;
        joined.unwrap_or_else(|_| Err(Status::unavailable("the directory did not answer in time")))
    }

    async fn announce(&self, request: AnnounceRequest) -> Result<AnnounceResponse, Status> {
        let shared = self.shared().ok_or_else(stopping)?;
        if request.cluster_id != shared.cluster_id[..] {
            return Err(Status::permission_denied("this node belongs to another cluster"));
        }
        let from = request.from.ok_or_else(|| Status::invalid_argument("from: missing"))?;
        if from.address.is_empty() || from.address.len() > MAX_ADDRESS_BYTES {
            return Err(Status::invalid_argument(format!("from.address must have 1 to {MAX_ADDRESS_BYTES} bytes")));
        }
        let directory = shared.directory.borrow().clone();
        // A node above the newest one that this copy of the directory knows has joined since.
        if directory.has_forgotten(from.node_id) {
            let recovery = removal::recovery_of(&directory, from.node_id).map(|recovery| recovery.encode_to_vec());
            let details = recovery.unwrap_or_default().into();
            return Err(Status::with_details(Code::NotFound, "this node was removed from the cluster", details));
        }
        shared.peers.learn_address(from.node_id, from.address);
        Ok(AnnounceResponse { peers: shared.peer_addresses() })
    }

    async fn propose(&self, request: ProposeRequest, deadline: Instant) -> ProposeResponse {
        let result = match self.shared() {
            Some(shared) => shared.propose_for_peer(GroupId(request.group), request.command, deadline).await,
            None => propose_response::Result::Unavailable("the node is stopping".into()),
        };
        ProposeResponse { result: Some(result) }
    }

    async fn read_index(&self, request: ReadIndexRequest, deadline: Instant) -> ReadIndexResponse {
        let result = match self.shared() {
            Some(shared) => shared.read_index_for_peer(GroupId(request.group), deadline).await,
            None => read_index_response::Result::Unavailable("the node is stopping".into()),
        };
        ReadIndexResponse { result: Some(result) }
    }

    async fn report(&self, probes: bool, deadline: Instant) -> ReportResponse {
        match self.shared() {
            Some(shared) => report::report(&shared, probes, deadline).await,
            None => ReportResponse::default(),
        }
    }

    async fn read_overflow(&self, request: ReadOverflowRequest) -> Result<ReadOverflowResponse, Status> {
        self.shared().ok_or_else(stopping)?.answer_overflow(request).await
    }

    fn answer(&self, from: NodeId, question: Bytes) -> Option<BoxFuture<'static, Bytes>> {
        let answer = self.shared()?.answerer.get()?.answer(from, question);
        // Runs on the link's task: a panic must not end the link.
        Some(Box::pin(AssertUnwindSafe(answer).catch_unwind().map(move |answer| {
            answer.unwrap_or_else(|_| {
                tracing::error!(from, "the handler of a peer's request panicked");
                Bytes::new()
            })
        })))
    }

    fn leads(&self) -> LeadsNotice {
        let Some(shared) = self.shared() else { return LeadsNotice { leaving: true, ..Default::default() } };
        let led = shared.leaders.led().into_iter().map(|(group, term)| LedGroup { group: group.0, term });
        let leaving = shared.leaders.is_leaving(shared.node_id);
        LeadsNotice {
            groups: led.collect(),
            leaving,
            disk_low: shared.disk.is_low(),
            start: Some(shared.peers.own_start()),
            refused_copies: shared.peers.refused_here(),
            linked: shared.peers.directly_linked().into_iter().collect(),
            ..shared.vitals.notice(shared.node_id)
        }
    }

    fn peer_leads(&self, from: NodeId, notice: LeadsNotice) {
        if let Some(shared) = self.shared() {
            let groups: Vec<_> = notice.groups.iter().map(|led| (GroupId(led.group), led.term)).collect();
            shared.leaders.set_reported(from, &groups);
            shared.leaders.set_leaving(from, notice.leaving);
            shared.leaders.set_full(from, notice.disk_low);
            shared.vitals.receive_notice(from, &notice);
            shared.peers.peer_reaches(from, notice.linked.into_iter().collect());
            shared.peers.receive_notice(from, notice.start, notice.refused_copies);
        }
    }

    fn link_changed(&self, node: NodeId, up: bool) {
        let Some(shared) = self.shared() else { return };
        shared.leaders.set_reachable(node, up);
        shared.peers.link_changed(node, up);
        shared.standing.check_again();
        if !up {
            shared.vitals.forget(node);
            failover::leader_lost(&shared, node);
        }
    }
}

/// Longest address of a node that the directory accepts.
const MAX_ADDRESS_BYTES: usize = 255;

impl Shared {
    /// Adds a node to the cluster if its join token is valid.
    async fn admit_node(&self, request: JoinRequest, deadline: Instant) -> Result<JoinResponse, Status> {
        let directory = self.directory.borrow().clone();
        let cluster = directory.cluster.clone().ok_or_else(|| Status::unavailable("the cluster is not formed yet"))?;
        if self.is_secure {
            self.check_secret(&directory, &request.secret, deadline).await?;
        }
        let serve_only = request.serve_only_level != 0;
        // The details tell a serve-only node that the refusal comes from a program which knows such nodes.
        let refused = |why: String| Status::with_details(Code::FailedPrecondition, why, vec![1].into());
        if serve_only && !directory.admits_serve_only() {
            self.read_index(GroupId::DIRECTORY, deadline).await.map_err(|e| Status::unavailable(e.to_string()))?;
            if !self.directory.borrow().admits_serve_only() {
                return Err(refused(NEEDS_LEVEL.to_owned()));
            }
        }
        let add = AddNode {
            address: request.address,
            feature_level: request.feature_level.max(request.serve_only_level),
            join_nonce: request.nonce,
            zone: request.zone,
        };
        let add = if serve_only { Command::AddServeOnlyNode(add) } else { Command::AddNode(add) };
        let node_id = match self.tell_directory(add, deadline).await {
            Ok(directory_reply::Reply::Done(done)) => done.node_id,
            Ok(directory_reply::Reply::Refused(why)) => return Err(refused(why)),
            Ok(directory_reply::Reply::Mismatch(_)) => {
                return Err(Status::internal("the directory gave an unexpected answer"));
            }
            // Also for an unknown outcome: the node retries with the same nonce, which is safe.
            Err(e) => return Err(Status::unavailable(e.to_string())),
        };
        let (mut certificate, mut authority, mut authorities, mut authorities_revision) = Default::default();
        if self.is_secure {
            // A replacement of the authority waits for the new node only from now on, so older authorities will not do.
            self.read_index(GroupId::DIRECTORY, deadline).await.map_err(|e| Status::unavailable(e.to_string()))?;
            let setting = self.directory.borrow().settings.get(Authority::SETTING).cloned();
            let setting = setting.ok_or_else(|| Status::unavailable("the cluster has no authority yet"))?;
            let issuer = Authority::decode(&setting.value).map_err(|e| Status::internal(e.to_string()))?;
            let signed = issuer.sign(&request.signing_request, node_id, self.env.clock.now_ms());
            certificate = signed.map_err(|e| Status::invalid_argument(format!("signing_request: {e}")))?;
            authority = issuer.certificate_der().to_vec();
            (authorities, authorities_revision) = (setting.value, setting.revision);
        }
        Ok(JoinResponse {
            node_id,
            cluster_id: cluster.id.to_vec().into(),
            incarnation: cluster.incarnation,
            shard_count: cluster.shards,
            peers: self.peer_addresses(),
            certificate: certificate.into(),
            authority: authority.into(),
            authorities,
            authorities_revision,
        })
    }

    /// Checks the secret of a join token. An unknown one may be newer than this copy of the directory, so the directory
    /// is read again.
    async fn check_secret(&self, directory: &Directory, secret: &[u8], deadline: Instant) -> Result<(), Status> {
        let check = |directory: &Directory| -> Result<Result<(), JoinRefused>, Status> {
            let (secrets, _) = JoinSecrets::of(directory).map_err(|e| Status::internal(e.to_string()))?;
            Ok(secrets.check(secret, self.env.clock.now_ms()))
        };
        let refused = |why: JoinRefused| Status::permission_denied(why.to_string());
        if check(directory)?.is_ok() {
            return Ok(());
        }
        let current = self.read_index(GroupId::DIRECTORY, deadline).await;
        current.map_err(|e| Status::unavailable(e.to_string()))?;
        let directory = self.directory.borrow().clone();
        check(&directory)?.map_err(refused)
    }

    /// The addresses of all nodes, this one included.
    pub(super) fn peer_addresses(&self) -> Vec<PeerAddress> {
        let mut addresses = self.peers.addresses();
        addresses.insert(self.node_id, self.member.address.clone());
        addresses.into_iter().map(|(node_id, address)| PeerAddress { node_id, address }).collect()
    }

    /// The answer that this node does not lead a group.
    fn not_leader(&self, group: GroupId, leader: Option<NodeId>) -> NotLeader {
        let known = || match *self.leaders.watch(group)?.borrow() {
            Leadership::Follower { leader } => leader,
            Leadership::Leader { .. } => None,
        };
        NotLeader { leader: leader.or_else(known).unwrap_or(0) }
    }

    async fn propose_for_peer(&self, id: GroupId, command: Bytes, deadline: Instant) -> propose_response::Result {
        use propose_response::Result as Answer;
        let Some(group) = self.groups.get(id) else { return Answer::NotLeader(self.not_leader(id, None)) };
        match group.propose(command, deadline).await {
            Ok(applied) => Answer::Applied(ProposeApplied { index: applied.index, reply: applied.reply }),
            Err(ProposeError::NotLeader { leader }) => Answer::NotLeader(self.not_leader(id, leader)),
            Err(ProposeError::Overloaded) => Answer::Overloaded(ProposeOverloaded {}),
            Err(ProposeError::Unknown(why)) => Answer::Unknown(why.into()),
            Err(e @ (ProposeError::Unavailable(_) | ProposeError::TooLarge { .. } | ProposeError::Stopping)) => {
                Answer::Unavailable(e.to_string())
            }
        }
    }

    async fn read_index_for_peer(&self, id: GroupId, deadline: Instant) -> read_index_response::Result {
        use read_index_response::Result as Answer;
        let Some(group) = self.groups.get(id) else { return Answer::NotLeader(self.not_leader(id, None)) };
        match read_index_here(&group, deadline).await {
            Ok(index) => Answer::Index(index.unwrap_or(0)),
            Err(ProposeError::NotLeader { leader }) => Answer::NotLeader(self.not_leader(id, leader)),
            Err(e) => Answer::Unavailable(e.to_string()),
        }
    }
}
