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
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};

use super::{
    Inner, convert,
    link::{CallError, Link},
};
use crate::{
    NodeId,
    proto::frame::Body,
    raft::{
        network::{Peer, Rpc, Transport, Turn},
        types::{Snapshot, TypeConfig, Vote},
    },
};

/// Appends of one group to one peer in flight at once. An append contains all entries since the previous one, so a few
/// hide the latency of network and disk; more would only queue at the peer.
const PIPELINE: usize = 16;

/// Timeout of an append as a multiple of a heartbeat's. The answer waits for the peer's disk, and a retry sends
/// everything again to a disk that is already slow. A peer that is down is detected by its link.
const APPEND_TIMEOUT_FACTOR: u32 = 4;

pub(super) struct LinkTransport(pub(super) Arc<Inner>);

impl LinkTransport {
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
    ) -> Rpc<AppendEntriesResponse<TypeConfig>> {
        let body = Body::Append(convert::append_call(&request));
        match self.call(peer, RPCTypes::AppendEntries, body, urgent, limit).await? {
            Body::AppendAnswer(answer) => convert::append_response(answer).map_err(|_| invalid_answer(peer)),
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
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<TypeConfig>> {
        // A later answer would be useless.
        self.append_with(peer, request, true, option.hard_ttl()).await
    }

    async fn append(
        &self,
        peer: &Peer,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendEntriesResponse<TypeConfig>> {
        self.append_with(peer, request, false, option.hard_ttl() * APPEND_TIMEOUT_FACTOR).await
    }

    async fn vote(
        &self,
        peer: &Peer,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let body = Body::Vote(convert::vote_call(&request));
        // The peer first writes its vote, which takes three syncs: a slow disk needs all of the time.
        match self.call(peer, RPCTypes::Vote, body, true, option.hard_ttl()).await? {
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
