//! One session of a link: receives the peer's frames and sends the answers.
//!
//! Calls are passed to consensus in the order of their arrival and answered as they finish. A slow group never blocks
//! the session: its running calls are kept aside, up to a limit per group.

use std::{collections::HashMap, future::Future, pin::Pin, sync::Arc};

use bytes::Bytes;
use futures::{Stream, StreamExt, poll, stream::FuturesUnordered};
use openraft::{
    async_runtime::watch::WatchReceiver as _,
    raft::{TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse},
};
use tokio::{
    task::{consume_budget, unconstrained},
    time::Instant,
};
use tonic::Status;

use super::{
    PeerHandler, convert,
    link::{Link, SessionId},
    stats::{PeerStats, add},
};
use crate::{
    GroupId,
    proto::{Frame, frame::Body},
    raft::types::{Raft, TypeConfig},
};

/// Running calls of one group of one peer: more than its appends, its heartbeats and an election need. Beyond it the
/// group is stuck.
const CALLS_PER_GROUP: usize = 64;
/// Running questions of one peer; further ones are refused before they are handled.
const QUESTIONS: usize = 4_096;

type Answering = Pin<Box<dyn Future<Output = Frame> + Send>>;

/// The running calls of one peer.
#[derive(Default)]
struct Calls {
    running: FuturesUnordered<Answering>,
    per_group: HashMap<u32, usize>,
    questions: usize,
}

impl Calls {
    fn admit(&mut self, group: u32) -> bool {
        let running = self.per_group.entry(group).or_default();
        *running += 1;
        *running <= CALLS_PER_GROUP
    }

    /// A call has finished with this answer.
    fn finished(&mut self, frame: &Frame) {
        match frame.body {
            Some(Body::Reply(_)) => self.questions -= 1,
            _ => self.left(frame.group),
        }
    }

    fn left(&mut self, group: u32) {
        if let Some(running) = self.per_group.get_mut(&group) {
            *running -= 1;
            if *running == 0 {
                self.per_group.remove(&group);
            }
        }
    }
}

/// One session of a link.
pub(super) struct Session {
    pub(super) link: Arc<Link>,
    pub(super) id: SessionId,
    pub(super) handler: Arc<dyn PeerHandler>,
    pub(super) stats: Arc<PeerStats>,
}

impl Session {
    /// Handles the peer's frames until the session ends; returns the error that ended it.
    pub(super) async fn run(
        self,
        mut frames: impl Stream<Item = Result<Vec<Frame>, Status>> + Unpin,
    ) -> Option<Status> {
        self.link.notify_changed(&*self.handler);
        let leads = self.handler.leads();
        self.link.send(Some(self.id), Frame { group: 0, call: 0, body: Some(Body::Leads(leads)) });
        let mut calls = Calls::default();
        let why = {
            let mut ended = std::pin::pin!(self.link.ended(self.id));
            loop {
                tokio::select! {
                    biased;
                    () = &mut ended => break None,
                    Some(answer) = calls.running.next() => {
                        calls.finished(&answer);
                        self.link.send(Some(self.id), answer);
                    }
                    batch = frames.next() => match batch {
                        Some(Ok(batch)) => {
                            add(&self.stats.frames_in, batch.len() as u64);
                            for frame in batch {
                                self.receive(frame, &mut calls).await;
                            }
                            consume_budget().await;
                        }
                        Some(Err(status)) => break Some(status),
                        None => break None,
                    },
                }
            }
        };
        add(&self.stats.links_broken, 1);
        self.link.end(self.id);
        self.link.notify_changed(&*self.handler);
        why
    }

    /// Handles one frame. Never waits: async only so that a call can be polled.
    async fn receive(&self, frame: Frame, calls: &mut Calls) {
        let Frame { group, call, body } = frame;
        match body {
            Some(
                answer @ (Body::AppendAnswer(_)
                | Body::VoteAnswer(_)
                | Body::PreVoteAnswer(_)
                | Body::TransferLeaderAnswer(_)
                | Body::Reply(_)
                | Body::Failed(_)),
            ) => self.link.answered(self.id, call, answer),
            Some(Body::Leads(leads)) => self.handler.peer_leads(self.link.peer, leads),
            Some(Body::Question(question)) => self.receive_question(call, question, calls),
            Some(body) => self.receive_call(group, call, body, calls).await,
            // A frame of a later version.
            None => self.refuse(group, call, "unknown frame"),
        }
    }

    async fn receive_call(&self, group: u32, call: u64, body: Body, calls: &mut Calls) {
        let Some(raft) = self.handler.raft(GroupId(group)) else {
            return self.refuse(group, call, "this node has no replica of the group");
        };
        if let Some(why) = refusal(&*self.handler, GroupId(group), &body) {
            return self.refuse(group, call, why);
        }
        if !calls.admit(group) {
            calls.left(group);
            add(&self.stats.calls_refused, 1);
            return self.refuse(group, call, "the node is already handling too many calls for this Raft group");
        }
        let handler = self.handler.clone();
        let answer = async move {
            let body = execute(&raft, &*handler, GroupId(group), body).await.unwrap_or_else(Body::Failed);
            Frame { group, call, body: Some(body) }
        };
        // Polled here and without a budget, so that the group's core queues the calls in order.
        let mut answer: Answering = Box::pin(unconstrained(answer));
        match poll!(&mut answer) {
            std::task::Poll::Ready(frame) => {
                calls.left(group);
                self.link.send(Some(self.id), frame);
            }
            std::task::Poll::Pending => calls.running.push(answer),
        }
    }

    fn receive_question(&self, call: u64, question: Bytes, calls: &mut Calls) {
        if calls.questions >= QUESTIONS {
            add(&self.stats.calls_refused, 1);
            return self.refuse(0, call, "the node is already handling too many requests from peers");
        }
        let Some(answer) = self.handler.answer(self.link.peer, question) else {
            return self.refuse(0, call, "this node is still starting and does not answer requests from peers yet");
        };
        calls.questions += 1;
        calls.running.push(Box::pin(async move { Frame { group: 0, call, body: Some(Body::Reply(answer.await)) } }));
    }

    fn refuse(&self, group: u32, call: u64, why: &str) {
        self.link.send(Some(self.id), Frame { group, call, body: Some(Body::Failed(why.to_owned())) });
    }
}

/// Why the replica here takes no part in this call.
fn refusal(handler: &dyn PeerHandler, group: GroupId, call: &Body) -> Option<&'static str> {
    match call {
        Body::Vote(_) | Body::PreVote(_) if !handler.votes(group) => Some("this replica may not vote yet"),
        Body::PreVote(_) if handler.is_electing(group) => Some("another election is going on"),
        Body::TransferLeader(_) if handler.differs(group) => Some("this replica is damaged"),
        _ => None,
    }
}

/// Takes part in the transfer of a leadership. openraft's successor waits only one election timeout for its log to be
/// flushed, so one with a slow disk tries again. The other voters wait just as long.
async fn transfer(
    raft: &Raft,
    handler: &dyn PeerHandler,
    group: GroupId,
    request: TransferLeaderRequest<TypeConfig>,
) -> Result<TransferLeaderResponse<TypeConfig>, String> {
    let until = Instant::now() + handler.await_successor(group, request.from_leader(), *request.to_node_id());
    loop {
        let response = raft.handle_transfer_leader(request.clone()).await.map_err(text)?;
        if !matches!(response, Err(TransferLeaderError::LogNotFlushed { .. })) || Instant::now() >= until {
            return Ok(response);
        }
    }
}

/// Executes a call; an error is sent back to the caller.
async fn execute(raft: &Raft, handler: &dyn PeerHandler, group: GroupId, call: Body) -> Result<Body, String> {
    let own_vote = || raft.server_metrics().borrow_watched().vote;
    Ok(match call {
        Body::Append(call) => {
            let request = convert::append_request(call).map_err(text)?;
            Body::AppendAnswer(convert::append_answer(&raft.append_entries(request).await.map_err(text)?))
        }
        Body::Vote(call) => {
            let request = convert::vote_request(&call, own_vote()).map_err(text)?;
            Body::VoteAnswer(convert::vote_answer(&raft.vote(request).await.map_err(text)?))
        }
        Body::PreVote(call) => {
            let request = convert::vote_request(&call, own_vote()).map_err(text)?;
            Body::PreVoteAnswer(convert::vote_answer(&raft.pre_vote(request).await.map_err(text)?))
        }
        Body::TransferLeader(call) => {
            let request = convert::transfer_request(&call).map_err(text)?;
            let response = transfer(raft, handler, group, request).await?;
            Body::TransferLeaderAnswer(convert::transfer_answer(&response))
        }
        _ => return Err("not a call".to_owned()),
    })
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
