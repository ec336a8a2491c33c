//! A cell's work on a node that does not lead its shard: it reports to the leader and applies the answer.
//!
//! A cell that can get no allowance *relies on the leader* for each token. It stops asking for an allowance, and its calls
//! for tokens carry its reports.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Block, Cell, CellSettings, HolderState, LeaderAnswer, ScoreQuery};
use andante_campaign::{
    controller::{
        schedule::{Moment, Quiet},
        sharing::TrafficUpdate,
    },
    pacing::StepInput,
    proto::{Holder, Shrink},
};

#[derive(Default)]
pub(super) struct State {
    /// The leader had no tokens when it last answered.
    leader_lacks_tokens: AtomicBool,
    /// The latest answer showed that the cell gets no allowance, and that the leader reads reports in calls for tokens.
    relies_on_leader: AtomicBool,
    /// A bid or a winner has found no token, and the leader has neither granted nor refused an allowance since.
    misses_tokens: AtomicBool,
}

/// A cell's side of the exchange with its leader.
#[derive(Clone, Copy)]
pub struct Follower<'a>(pub(super) &'a Cell);

impl<'a> Follower<'a> {
    fn state(self) -> &'a State {
        &self.0.activity().follower
    }

    /// Makes a step of the cell, and returns its report for the leader and the shrinks that the leader should propose.
    /// `node` identifies this node. A dormant cell first starts a holder with the next epoch.
    pub fn report(self, node: Holder, at: Moment, next_epoch: impl FnOnce() -> u64) -> (TrafficUpdate, Vec<Shrink>) {
        self.0.schedule().sleep();
        let cell_epoch = self.0.tokens().begin_if_dormant(next_epoch);
        (self.step(Holder { cell_epoch, ..node }, at), self.0.tokens().take_shrinks())
    }

    /// Makes a step, and returns a report to send along with a call for one of the leader's tokens. Returns `None` unless
    /// the cell relies on the leader and has not reported for a tick. Shrinks stay queued for a regular report, because the
    /// caller of a score or a claim may cancel the call.
    pub fn carried_report(self, node: Holder, at: Moment) -> Option<TrafficUpdate> {
        if !self.relies_on_leader() || !self.0.schedule().has_waited_a_tick(at.monotonic_ms) {
            return None;
        }
        let cell_epoch = self.0.tokens().running_epoch()?;
        // This node has become the leader, so its own actor serves the cell.
        if self.0.shard.hosts_actors() {
            return None;
        }
        self.0.schedule().sleep();
        let report = self.step(Holder { cell_epoch, ..node }, at);
        if self.0.tokens().has_shrinks() {
            self.0.schedule().wake_now();
        }
        Some(report)
    }

    /// Ends the cell's holder because the node stops. Returns the last report for the leader, and the shrinks that give back
    /// all unissued tokens. The epoch 0 in the report says that the node wants no further allowance.
    pub fn final_report(self, node: Holder, at: Moment) -> (TrafficUpdate, Vec<Shrink>) {
        self.0.schedule().sleep();
        self.0.tokens().end_current(HolderState::Dormant);
        (self.step(Holder { cell_epoch: 0, ..node }, at), self.0.tokens().take_shrinks())
    }

    /// Seals an allowance that the cell may no longer use, and reports the traffic since the last step.
    fn step(self, holder: Holder, at: Moment) -> TrafficUpdate {
        let tokens = self.0.tokens();
        let schedule = self.0.schedule();
        let may_hold = self.may_hold(at.monotonic_ms);
        if tokens.block().is_some_and(|block| at.now_ms > block.issue_until_ms || !may_hold) {
            tokens.seal();
        }
        let runs_out = may_hold && schedule.runs_out(at);
        let seen = StepInput { now_ms: at.now_ms, ..schedule.begin_step(at.monotonic_ms, 0) };
        TrafficUpdate {
            holder,
            current: tokens.block().map(|block| block.current()),
            newest: tokens.newest_installed(),
            // Without traffic, the cell does not ask the leader to reserve money again.
            runs_out: runs_out && seen.has_demand(),
            seen,
        }
    }

    /// Applies the leader's answer to this report. It publishes the new weights and installs the granted allowances.
    pub fn apply(self, report: &TrafficUpdate, answer: LeaderAnswer) {
        if report.runs_out && answer.granted.is_empty() && !answer.is_refused {
            // The request is still undecided. Report again soon to fetch the allowance, even if no more traffic comes.
            self.0.schedule().request_step();
        } else {
            self.state().misses_tokens.store(false, Ordering::Relaxed);
        }
        self.state().leader_lacks_tokens.store(!answer.has_tokens, Ordering::Relaxed);
        // The cell gets no allowance if it was refused or may not hold one. In the second case, it relies on the leader only
        // if the answer has a `quiet_ms`, which lets the cell put off its regular reports.
        let relies_on_leader =
            answer.is_refused || (answer.quiet_ms > 0 && !self.may_hold(self.0.schedule().last_step_ms()));
        self.state().relies_on_leader.store(relies_on_leader, Ordering::Relaxed);
        if !self.0.shard.knows_listeners() {
            // Only a node without a replica in sync needs this. The book of any other node is as recent as the answer.
            self.0.funds.set_nothing_free(answer.nothing_free);
        }
        self.0.set_capped_until(answer.capped_until_ms);
        self.0.publish_weights(answer.weights);
        if let Some(qualities) = answer.qualities {
            self.0.publish_qualities(qualities, report.seen.now_ms);
        }
        let tokens = self.0.tokens();
        match answer.actor {
            // If the cell has no holder, its next report starts one.
            HolderState::Running | HolderState::Dormant => tokens.set_state(HolderState::Dormant),
            failed => self.actor_failed(failed),
        }
        // Install the allowances even if the holder has ended. `install` then gives back all their tokens.
        for granted in answer.granted {
            tokens.install(Block::granted(report.holder, granted));
        }
        // Put off the next report as far as the leader allows. A cell without a source of tokens asks at its next
        // opportunity.
        if self.0.state() == HolderState::Running {
            let is_supplied = relies_on_leader || tokens.block().is_some_and(|block| block.has_left());
            self.0.schedule().begin_quiet(Quiet::after_answer(answer.quiet_ms, is_supplied));
        }
        if tokens.has_shrinks() {
            self.0.schedule().wake_now();
        }
    }

    /// Applies the leader's answer to a [`Follower::carried_report`]. `answer` is `None` if the call failed. The cell then
    /// stops relying on the leader, and so goes back to regular reports.
    pub fn apply_carried(self, report: &TrafficUpdate, answer: Option<LeaderAnswer>) {
        let Some(mut answer) = answer else {
            self.state().relies_on_leader.store(false, Ordering::Relaxed);
            return;
        };
        // Leave granted allowances for a regular report to fetch. The exchange, which sends those reports, must know of each
        // allowance, because it gives back the unissued tokens when the allowance expires.
        let granted = std::mem::take(&mut answer.granted);
        if !granted.is_empty() {
            self.0.schedule().request_step();
        }
        self.apply(report, answer);
    }

    /// Stops issuing tokens, because the campaign's actor on the leader has failed or is quarantined.
    pub fn actor_failed(self, state: HolderState) {
        if !self.0.shard.hosts_actors() {
            self.0.tokens().end_current(state);
            self.0.tokens().set_state(state);
        }
    }

    /// Whether this node may hold an allowance of the campaign. Under a frequency cap, the node must be able to count each
    /// listener's plays, either from its own replica of the shard or from the histories that the ranker's requests carry.
    pub(super) fn may_hold(self, monotonic_ms: u64) -> bool {
        let shard = &self.0.shard;
        !self.0.view().settings.frequency.is_set() || shard.knows_listeners() || shard.gets_histories(monotonic_ms)
    }

    /// Whether this node can apply the campaign's frequency cap to a request. Otherwise only the leader issues its token.
    pub(super) fn can_count(self, query: &ScoreQuery, settings: &CellSettings) -> bool {
        !settings.frequency.is_set() || query.history.is_some() || self.0.shard.knows_listeners()
    }

    /// Whether the leader had tokens when it last answered. Before its first answer, the cell assumes that it has.
    pub(super) fn leader_has_tokens(self) -> bool {
        !self.state().leader_lacks_tokens.load(Ordering::Relaxed)
    }

    /// Whether it is worth asking the leader for a token. That is so if the leader had tokens at its latest answer.
    ///
    /// If the leader had none, two kinds of requests still ask while the campaign could get another allowance:
    /// - Those of a cell that relies on the leader. Its latest answer often dates from just after the leader's only token
    ///   was taken.
    /// - Those without a history, on a node that applies the frequency cap from histories. They cannot use its own
    ///   allowance.
    pub(super) fn expects_token(self, query: &ScoreQuery, settings: &CellSettings) -> bool {
        if self.leader_has_tokens() {
            return true;
        }
        let lacks_history = || !self.can_count(query, settings) && self.0.shard.gets_histories(query.monotonic_ms);
        let needs_leader = self.relies_on_leader() || lacks_history();
        needs_leader && self.0.can_get_allowance(query.moment())
    }

    /// Records that a bid or a winner has found no token, and wakes the cell. The next tick then sends the cell's request
    /// for an allowance, which would otherwise wait for the regular call to the leader.
    pub(super) fn note_missing_token(self) {
        if !self.misses_tokens() && !self.relies_on_leader() && !self.0.shard.hosts_actors() {
            self.state().misses_tokens.store(true, Ordering::Relaxed);
            self.0.schedule().wake_now();
        }
    }

    pub(super) fn misses_tokens(self) -> bool {
        self.state().misses_tokens.load(Ordering::Relaxed)
    }

    pub(super) fn relies_on_leader(self) -> bool {
        self.state().relies_on_leader.load(Ordering::Relaxed)
    }
}
