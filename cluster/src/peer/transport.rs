//! The Raft calls, sent over the links.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use openraft::{
    RPCTypes,
    errors::{RPCError, StreamingError, Timeout, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};

use super::{
    Inner, PeerHandler, convert,
    link::{CallError, Link},
};
use crate::{
    NodeId,
    placement::fitness::write_allowance,
    proto::frame::Body,
    raft::{
        config::{LEASE, VOTE_WAIT},
        network::{Peer, Rpc, Transport, Turn},
        types::{Snapshot, TypeConfig, Vote},
    },
};

/// Appends of one group to one peer in flight at once. An append contains all entries since the previous one, so a few
/// hide the latency of network and disk; more would only queue at the peer.
const PIPELINE: usize = 16;

/// Timeout of an append to a peer with a quick disk. The answer waits for that disk, and a retry sends everything again,
/// so a slow disk gets more time. A peer that is down is detected by its link.
const APPEND_TIMEOUT: Duration = Duration::from_millis(800);

pub(super) struct LinkTransport(pub(super) Arc<Inner>);

impl LinkTransport {
    /// Asks the host. Before the start and after the end there is none.
    fn host_says<T>(&self, ask: impl FnOnce(&dyn PeerHandler) -> T) -> Option<T> {
        let handler = self.0.handler.lock().clone();
        handler.as_deref().map(ask)
    }

    fn link(&self, peer: &Peer) -> Result<Arc<Link>, Unreachable<TypeConfig>> {
        if self.0.is_tentative.load(Ordering::Acquire) {
            return Err(Unreachable::from_string("this node's new address is not confirmed yet"));
        }
        let link = self.0.links.read().get(&peer.node).cloned();
        link.ok_or_else(|| Unreachable::from_string(format!("node {} is not known here ({})", peer.node, peer.group)))
    }

    async fn call(
        &self,
        peer: &Peer,
        action: RPCTypes,
        body: Body,
        urgent: bool,
        limit: Duration,
    ) -> Result<Body, RPCError<TypeConfig>> {
        let answer = self.link(peer)?.call(peer.group, body, urgent, limit).await;
        answer.map_err(|e| rpc_error(self.0.node_id, peer, action, &e))
    }

    async fn append_with(
        &self,
        peer: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        urgent: bool,
        limit: Duration,
    ) -> Rpc<AppendResult<TypeConfig>> {
        let body = Body::Append(convert::append_call(&request));
        match self.call(peer, RPCTypes::AppendEntries, body, urgent, limit).await? {
            Body::AppendAnswer(answer) => convert::append_response(&request, answer).map_err(|_| invalid_answer(peer)),
            _ => Err(invalid_answer(peer)),
        }
    }
}

fn rpc_error(me: NodeId, peer: &Peer, action: RPCTypes, error: &CallError) -> RPCError<TypeConfig> {
    let what = || format!("node {} ({}): {error}", peer.node, peer.group);
    match error {
        CallError::Timeout(timeout) => Timeout { action, id: me, target: peer.node, timeout: *timeout }.into(),
        // Also when the queue is full: an immediate retry would fail as well.
        _ => Unreachable::from_string(what()).into(),
    }
}

fn invalid_answer(peer: &Peer) -> RPCError<TypeConfig> {
    Unreachable::from_string(format!("node {} ({}): {}", peer.node, peer.group, CallError::Invalid)).into()
}

#[async_trait]
impl Transport for LinkTransport {
    fn pipeline(&self) -> usize {
        PIPELINE
    }

    async fn heartbeat(
        &self,
        peer: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        // A later answer would be useless.
        self.append_with(peer, request, true, LEASE).await
    }

    async fn append(
        &self,
        peer: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        let sync_time = self.host_says(|host| host.sync_time(peer.node)).unwrap_or_default();
        self.append_with(peer, request, false, APPEND_TIMEOUT + write_allowance(sync_time)).await
    }

    async fn vote(&self, peer: &Peer, request: VoteRequest<TypeConfig>, _: RPCOption) -> Rpc<VoteResponse<TypeConfig>> {
        let body = Body::Vote(convert::vote_call(&request));
        match self.call(peer, RPCTypes::Vote, body, true, VOTE_WAIT).await? {
            Body::VoteAnswer(answer) => convert::vote_response(&answer).map_err(|_| invalid_answer(peer)),
            _ => Err(invalid_answer(peer)),
        }
    }

    async fn pre_vote(
        &self,
        peer: &Peer,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        // Every election that no leader has asked for begins with pre-votes, so this is the place to hold one back.
        if self.host_says(|host| host.stands(peer.group)) == Some(false) {
            return Err(Unreachable::from_string(format!("this replica does not stand for {} now", peer.group)).into());
        }
        let body = Body::PreVote(convert::vote_call(&request));
        match self.call(peer, RPCTypes::Vote, body, true, option.soft_ttl()).await? {
            Body::PreVoteAnswer(answer) => convert::vote_response(&answer).map_err(|_| invalid_answer(peer)),
            _ => Err(invalid_answer(peer)),
        }
    }

    async fn snapshot_turn(&self, peer: &Peer) -> Turn {
        let link = self.0.links.read().get(&peer.node).cloned();
        match link {
            // One snapshot at a time to each peer. Throttled ones take long: they share their rate, and nobody waits
            // for them.
            Some(link) if !self.0.is_throttled(peer.group) => Box::new(link.snapshots.clone().lock_owned().await),
            _ => Box::new(()),
        }
    }

    async fn snapshot(
        &self,
        peer: &Peer,
        vote: Vote,
        snapshot: Snapshot,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        if self.host_says(|host| host.differs(peer.group)) == Some(true) {
            return Err(Unreachable::from_string(format!("this replica of {} is damaged", peer.group)).into());
        }
        self.0.send_snapshot(peer, vote, snapshot, option.soft_ttl()).await
    }

    async fn transfer_leader(
        &self,
        peer: &Peer,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let body = Body::TransferLeader(convert::transfer_call(&request));
        match self.call(peer, RPCTypes::TransferLeader, body, true, option.soft_ttl()).await? {
            Body::TransferLeaderAnswer(answer) => Ok(convert::transfer_response(&request, &answer)),
            _ => Err(invalid_answer(peer)),
        }
    }
}
