//! Supervises one shard: its campaigns' actors ([`children`](super::children)) and their requests to the log
//! ([`tick_proposer`](super::tick_proposer)), through all changes of leadership.
//!
//! | leadership | what happens |
//! |---|---|
//! | this node becomes leader | a session begins; active campaigns' cells get allowances, then actors ([`takeover`]) |
//! | this node becomes leader again, in a new term | the same; running actors stay and keep their allowances |
//! | this node gets its quorum back, in the same term | it proposes again |
//! | no leader is known | cells issue their remaining tokens for some seconds, and nothing is proposed |
//! | another node leads | actors end, and the cells keep their allowances as followers |

use std::mem;

use andante_campaign::{book::CampaignState, proto::Grant};
use andante_cluster::host::{Host, Leadership};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::{sync::watch, task::JoinHandle, time::Duration};

use super::{
    children::{Children, Ended},
    messages::{ActorRequest, EntryOutcome, EntryResult, ShardMessage},
    shard_args::ShardArgs,
    takeover,
    tick_proposer::TickProposer,
};
use crate::{cell::HolderState, shard::Role};

/// How long a stopping node waits for a leader to apply its shrinks. It covers an election, which takes a second or two.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct ShardSupervisor;

/// State of a shard's supervisor.
pub(crate) struct ShardState {
    args: ShardArgs,
    children: Children,
    proposer: TickProposer,
    /// The latest term in which this node was leader.
    term: u64,
    /// Whether the node is stopping, so that no more actors are started.
    draining: bool,
    /// The caller that waits for the end of the draining.
    drained: Option<RpcReplyPort<()>>,
    /// The task that sends the changes of leadership.
    follower: JoinHandle<()>,
}

impl Drop for ShardState {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

/// Sends the supervisor the current leadership, and every change.
fn follow(
    host: &Host,
    mut leadership: watch::Receiver<Leadership>,
    supervisor: ActorRef<ShardMessage>,
) -> JoinHandle<()> {
    host.tasks().finite("shard_leadership", async move {
        loop {
            let current = *leadership.borrow_and_update();
            let sent = supervisor.send_message(ShardMessage::Leadership(current));
            if sent.is_err() || leadership.changed().await.is_err() {
                return;
            }
        }
    })
}

impl Actor for ShardSupervisor {
    type Msg = ShardMessage;
    type State = ShardState;
    type Arguments = ShardArgs;

    /// Creates the supervisor's state as a follower, and subscribes to the shard's changes of leadership.
    async fn pre_start(&self, myself: ActorRef<Self::Msg>, args: ShardArgs) -> Result<ShardState, ActorProcessingErr> {
        args.shard.set_next_due(0);
        let mut proposer = TickProposer::new(&args);
        // Give back the unissued tokens that an earlier supervisor left in the cells.
        for cell in args.shard.cells() {
            proposer.add_shrinks(cell.tokens().take_shrinks());
        }
        // An earlier supervisor may have set another role. This one must first learn that it leads.
        args.shard.set_role(Role::Following, args.clock.monotonic_ms());
        Ok(ShardState {
            children: Children::new(args.clone()),
            proposer,
            term: 0,
            draining: false,
            drained: None,
            follower: follow(&args.host, args.leadership.clone(), myself),
            args,
        })
    }

    /// Passes a message to its handler, and then publishes when the next tick is due, which the message may have changed.
    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: ShardMessage,
        state: &mut ShardState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ShardMessage::Tick => state.tick(&myself).await,
            ShardMessage::Request { key, request } => state.actor_request(&myself, key, *request),
            ShardMessage::EntryDone(result) => state.entry_done(&myself, result),
            ShardMessage::Closed { session } => state.proposer.closed(session),
            ShardMessage::Retry => state.maybe_propose(&myself),
            ShardMessage::GiveUp => state.give_up(),
            ShardMessage::Leadership(leadership) => state.leadership_changed(&myself, &leadership),
            ShardMessage::Crash(key, reply) => drop(reply.send(state.children.crash(key))),
            ShardMessage::Drain(reply) => state.drain(&myself, reply),
        }
        state.publish_due();
        Ok(())
    }

    /// Handles the end of an actor's task. Unless the actor was only parked, its unissued tokens are given back.
    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut ShardState,
    ) -> Result<(), ActorProcessingErr> {
        let ended = match event {
            SupervisionEvent::ActorFailed(actor, error) => {
                state.children.stopped(&actor, None, Some(error.to_string()))
            }
            SupervisionEvent::ActorTerminated(actor, last, reason) => {
                state.children.stopped(&actor, last.and_then(|mut last| last.take().ok()), reason)
            }
            _ => None,
        };
        if let Some(ended) = ended {
            state.ended(ended);
            state.maybe_propose(&myself);
        }
        state.publish_due();
        Ok(())
    }
}

impl ShardState {
    /// Does the shard's periodic work. It steps and starts the actors that are due, and proposes a closing and the pending
    /// requests.
    async fn tick(&mut self, myself: &ActorRef<ShardMessage>) {
        let now_ms = self.args.clock.now_ms();
        self.args.metrics.ticks.inc();
        // Tell the cells that the supervisor still works, and count it if they had suspended themselves while waiting.
        if self.args.shard.local.supervisor_ticked(self.args.clock.monotonic_ms()) {
            self.args.metrics.cells_suspended.inc();
        }
        // Restart all holders if an operator has set the shard's time, because that has sealed their allowances.
        if self.args.shard.take_time_set() {
            let shrinks = self.children.restart_all();
            self.proposer.add_shrinks(shrinks);
        }
        let may_start_actors = !self.draining && self.args.shard.role().hosts_actors();
        self.children.tick(myself, now_ms, may_start_actors).await;
        self.args.shard.update_stale_weights();
        self.proposer.maybe_close(myself, now_ms);
        self.maybe_propose(myself);
    }

    /// Takes the request that an actor sends after each step. One entry is proposed once all ticked actors have answered.
    fn actor_request(&mut self, myself: &ActorRef<ShardMessage>, key: u64, mut request: ActorRequest) {
        self.proposer.add_shrinks(mem::take(&mut request.shrinks));
        // The grants of an actor that has ended are dropped, because no other holder may use them.
        if self.children.is_running(key, request.epoch) {
            self.serve_running_actor(key, request);
        }
        self.children.request_received(key);
        if !self.children.has_pending_requests() {
            self.maybe_propose(myself);
        }
    }

    /// Queues the checkpoint and the grants of an actor's request. It also stops the actor after its last request, retires
    /// it if it is idle, and otherwise sets the time of its next step.
    fn serve_running_actor(&mut self, key: u64, request: ActorRequest) {
        if let Some(checkpoint) = request.checkpoint {
            self.proposer.add_checkpoint(key, checkpoint);
        }
        if request.last {
            if let Some(ended) = self.children.stop(key) {
                self.ended(ended);
            }
            return;
        }
        // An actor that was told to end gets no further allowance.
        if !self.children.stays(key, request.epoch) {
            return;
        }
        if request.idle {
            self.children.retire(key);
            return;
        }
        // Park the actor, which stops its task until its next message. An actor with grants soon gets one, so it stays.
        if request.grants.is_empty() {
            self.children.park(key);
        }
        self.proposer.add_grants(key, request.grants);
        if let Some(wake_ms) = request.wake_ms {
            self.children.wake_at(key, wake_ms);
        }
    }

    /// Drops the pending grants of an actor that has ended, and queues the shrinks that give back its unissued tokens.
    fn ended(&mut self, Ended { key, shrinks }: Ended) {
        self.proposer.drop_grant(key);
        self.proposer.add_shrinks(shrinks);
    }

    /// Handles the result of a tick's log entry. The actors and the interim holders of a [`takeover`] install their new
    /// allowances. For the allowances that no holder will use, it queues shrinks that give back the money.
    fn entry_done(&mut self, myself: &ActorRef<ShardMessage>, result: EntryResult) {
        let EntryResult { session, outcome, grants, interim_grants, shrinks } = result;
        let mut keys: Vec<u64> = grants.iter().map(|grant| grant.campaign).collect();
        keys.dedup();
        self.children.entry_done(&keys);
        if outcome == EntryOutcome::Applied {
            self.children.wake_at_ends(&grants);
        }
        let is_of_this_session = self.proposer.entry_done(myself, session, outcome, shrinks);
        let unused = if is_of_this_session && outcome == EntryOutcome::Applied && !self.draining {
            self.children.interim_holders.granted(&self.args.shard, interim_grants)
        } else {
            self.children.interim_holders.not_granted(&interim_grants);
            interim_grants
        };
        // Give back the unused grants. They may have reserved money, unless their entry was certainly not applied.
        if matches!(outcome, EntryOutcome::Applied | EntryOutcome::Unknown) {
            self.proposer.add_shrinks(takeover::give_back(unused));
            let node = self.children.node();
            let never_installed = |grant: &Grant| takeover::never_installed(&self.args.shard, node, grant);
            let unused = grants.into_iter().filter(never_installed).collect();
            self.proposer.add_shrinks(takeover::give_back(unused));
        }
        self.maybe_propose(myself);
    }

    /// Switches to the role that follows from a change of leadership. The table at the top of this file lists the cases.
    fn leadership_changed(&mut self, myself: &ActorRef<ShardMessage>, leadership: &Leadership) {
        let before = self.args.shard.role();
        let role = before.after(leadership);
        let now_ms = self.args.clock.monotonic_ms();
        match (role, leadership) {
            (Role::Leading, Leadership::Leader { term }) if *term != self.term || before == Role::Following => {
                self.term = *term;
                self.lead(myself);
            }
            // The term is the same, so no other node was leader meanwhile.
            (Role::Leading, _) if before == Role::Isolated => {
                tracing::info!(shard = %self.args.shard.id, term = self.term, "the quorum is back");
                self.args.shard.set_role(role, now_ms);
                self.proposer.resume();
            }
            (Role::Isolated, _) if before != Role::Isolated => {
                tracing::info!(
                    shard = %self.args.shard.id,
                    term = self.term,
                    "lost the quorum; this node issues its remaining tokens for a few seconds and proposes nothing"
                );
                self.args.shard.set_role(role, now_ms);
                self.proposer.isolate();
            }
            (Role::Following, _) if before != Role::Following => {
                tracing::info!(shard = %self.args.shard.id, term = self.term, ?leadership, "stepped down as leader; stopping the actors of the shard");
                self.args.shard.set_role(role, now_ms);
                self.proposer.follow();
                let shrinks = self.children.depose(!self.draining);
                self.proposer.add_shrinks(shrinks);
            }
            _ => {}
        }
        self.maybe_propose(myself);
    }

    /// Begins to lead in a new term, and requests allowances for the active campaigns that have no holder here.
    fn lead(&mut self, myself: &ActorRef<ShardMessage>) {
        let shard = self.args.shard.clone();
        let waiting = self.proposer.lead();
        // The actors must not wait for an entry of the previous session, whose result may take long.
        self.children.entry_done(&waiting);
        // If an operator set the shard's time in an earlier term, that has already sealed all cells. Clearing the flag keeps
        // the next tick from restarting the new holders.
        shard.take_time_set();
        shard.mark_due_dirty();
        let mut requested = 0;
        if !self.draining {
            let children = &mut self.children;
            let now_ms = self.args.clock.now_ms();
            let skip =
                |campaign: &CampaignState| children.has_holder(campaign.key) || children.has_failed(campaign, now_ms);
            let grants =
                takeover::grants(&shard, children.node(), now_ms, self.args.settings.allowance_life_max_ms, skip);
            requested = grants.len();
            children.interim_holders.request(&grants);
            self.proposer.add_interim_grants(grants);
            // Propose this entry first, because the cells have no tokens until it is applied.
            self.proposer.maybe_propose(myself);
        }
        tracing::info!(shard = %shard.id, term = self.term, requested, "became leader");
        shard.set_role(Role::Leading, self.args.clock.monotonic_ms());
    }

    /// Proposes the pending requests if possible, and answers the caller of a drain if nothing is left to do.
    fn maybe_propose(&mut self, myself: &ActorRef<ShardMessage>) {
        self.proposer.maybe_propose(myself);
        self.maybe_drained();
    }

    /// Prepares the shard for the node's stop. It ends all actors and holders, and gives back their unissued tokens. `reply`
    /// is answered once the actors have ended and the shrinks are applied, or were given up after [`DRAIN_TIMEOUT`].
    fn drain(&mut self, myself: &ActorRef<ShardMessage>, reply: RpcReplyPort<()>) {
        self.draining = true;
        self.drained = Some(reply);
        myself.send_after(DRAIN_TIMEOUT, || ShardMessage::GiveUp);
        let shrinks = self.children.interim_holders.give_up();
        self.proposer.add_shrinks(shrinks);
        // End the holder of every cell, so that the allowances which cells hold as followers are given back too.
        for cell in self.args.shard.cells() {
            cell.tokens().end_current(HolderState::Dormant);
            self.proposer.add_shrinks(cell.tokens().take_shrinks());
        }
        self.children.retire_all();
        self.maybe_propose(myself);
    }

    /// Stops waiting for a leader to apply the shrinks, because the drain has timed out.
    fn give_up(&mut self) {
        self.proposer.give_up();
        self.maybe_drained();
    }

    /// Answers the caller of [`Self::drain`] once all actors have ended and nothing is left to propose.
    fn maybe_drained(&mut self) {
        if self.children.is_empty()
            && self.proposer.is_settled()
            && let Some(reply) = self.drained.take()
        {
            drop(reply.send(()));
        }
    }

    /// Publishes when this shard's next tick is due even without traffic.
    fn publish_due(&self) {
        let mut due_ms = self.children.due_ms().min(self.proposer.due_ms());
        if self.args.shard.has_stale_weights() {
            due_ms = 0;
        }
        self.args.shard.set_next_due(due_ms);
    }
}

#[cfg(test)]
mod tests;
