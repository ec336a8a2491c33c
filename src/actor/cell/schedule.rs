//! The timing of a cell's steps. The rules are in [`andante_campaign::controller::schedule`], and this file keeps their
//! state where the score path can read it without a lock.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use andante_campaign::{
    controller::schedule::{
        BUSY_INTERVAL_MAX_MS, Backlog, CALL_EVERY_MS, Cadence, Moment, Outlook, Quiet, step_threshold,
    },
    goal::GoalKind,
    pacing::StepInput,
    proto::Grant,
};

use super::{Block, Cell, WakeReason};

#[derive(Default)]
pub(super) struct State {
    /// The cell is in its shard's list for the next tick.
    woken: AtomicBool,
    /// The monotonic time of the cell's timer. It is 0 if no timer is set, and the next traffic then wakes the cell.
    timer_ms: AtomicU64,
    /// The fields of the cell's [`Cadence`].
    last_step_ms: AtomicU64,
    interval_ms: AtomicU64,
    learned: AtomicU64,
    /// The fields of a follower's [`Quiet`]. Each step ends it, and the leader's answer may begin the next one.
    quiet_ms: AtomicU64,
    quiet_opportunities: AtomicU64,
    /// A step was requested since the previous one. An answer that was already on its way must not put it off.
    is_requested: AtomicBool,
}

/// Decides at which tick a cell steps.
///
/// Traffic *wakes* the cell, which adds it to its shard's list. The next tick calls [`Schedule::poll`]. If no step is
/// due yet, the cell sets a timer and ignores further traffic until then, unless something urgent happens.
#[derive(Clone, Copy)]
pub struct Schedule<'a>(pub(super) &'a Cell);

impl<'a> Schedule<'a> {
    fn state(self) -> &'a State {
        &self.0.activity().schedule
    }

    /// Has the next tick poll the cell, unless its timer is set.
    pub(crate) fn wake(self) {
        if !self.has_timer() {
            self.wake_now();
        }
    }

    /// Has the next tick poll the cell.
    pub fn wake_now(self) {
        let woken = &self.state().woken;
        if !woken.load(Ordering::Relaxed) && !woken.swap(true, Ordering::AcqRel) {
            self.0.shard.wake(self.0.key);
        }
    }

    pub(super) fn has_timer(self) -> bool {
        self.state().timer_ms.load(Ordering::Relaxed) != 0
    }

    /// Schedules a step within a second of the previous one, even if the cell has little traffic.
    pub fn request_step(self) {
        self.state().interval_ms.fetch_min(BUSY_INTERVAL_MAX_MS, Ordering::Relaxed);
        self.state().is_requested.store(true, Ordering::Relaxed);
        self.wake_now();
    }

    /// Puts off a follower's next report.
    pub(super) fn begin_quiet(self, quiet: Quiet) {
        self.state().quiet_ms.store(quiet.interval_ms, Ordering::Relaxed);
        self.state().quiet_opportunities.store(quiet.opportunities, Ordering::Relaxed);
    }

    /// Has a quiet cell report its traffic within a second of its previous report, because it needs a newer answer.
    pub(super) fn end_quiet(self) {
        let quiet = &self.state().quiet_opportunities;
        if quiet.load(Ordering::Relaxed) != 0 {
            quiet.store(0, Ordering::Relaxed);
            self.state().interval_ms.fetch_min(BUSY_INTERVAL_MAX_MS, Ordering::Relaxed);
            if self.has_timer() {
                self.wake_now();
            }
        }
    }

    /// Like [`Schedule::end_quiet`], for weights that date from earlier settings. The report then waits for no regular call.
    pub(super) fn outdate_answer(self) {
        self.state().quiet_ms.store(0, Ordering::Relaxed);
        self.end_quiet();
    }

    fn quiet(self) -> Quiet {
        let State { quiet_ms, quiet_opportunities, is_requested, .. } = self.state();
        if is_requested.load(Ordering::Relaxed) {
            return Quiet::default();
        }
        Quiet {
            interval_ms: quiet_ms.load(Ordering::Relaxed),
            opportunities: quiet_opportunities.load(Ordering::Relaxed),
        }
    }

    /// Whether a whole tick has passed since the previous step.
    pub(super) fn has_waited_a_tick(self, monotonic_ms: u64) -> bool {
        monotonic_ms >= self.last_step_ms() + self.0.shard.tick_ms
    }

    /// The monotonic time of the previous step.
    pub(super) fn last_step_ms(self) -> u64 {
        self.cadence().last_step_ms
    }

    /// Returns whether the cell should step at this tick. If it should not, sets the timer.
    pub fn poll(self, reason: WakeReason, at: Moment) -> bool {
        self.poll_by(reason, at, |outlook, backlog| outlook.due_ms(at, backlog))
    }

    /// The same on a follower that makes its next regular call to the leader at this monotonic time.
    pub fn poll_report(self, reason: WakeReason, at: Moment, call_ms: u64) -> bool {
        self.poll_by(reason, at, |outlook, backlog| outlook.report_ms(at, backlog, call_ms))
    }

    fn poll_by(self, reason: WakeReason, at: Moment, due_ms: impl FnOnce(Outlook, Backlog) -> u64) -> bool {
        let timer_ms = self.state().timer_ms.load(Ordering::Relaxed);
        match reason {
            WakeReason::Requested => self.state().woken.store(false, Ordering::Release),
            // This timer was replaced or cancelled.
            WakeReason::Timer(at_ms) if at_ms != timer_ms => return false,
            WakeReason::Timer(_) => {}
        }
        let due_ms = due_ms(self.outlook(self.0.tokens().block().as_deref()), self.backlog(at.monotonic_ms));
        if due_ms <= at.monotonic_ms {
            self.sleep();
            return true;
        }
        if timer_ms <= at.monotonic_ms || due_ms < timer_ms {
            self.state().timer_ms.store(due_ms, Ordering::Relaxed);
            self.0.shard.set_timer(due_ms, self.0.key);
        }
        false
    }

    /// Cancels the timer, so that the next traffic wakes the cell.
    pub fn sleep(self) {
        self.state().woken.store(false, Ordering::Release);
        self.state().timer_ms.store(0, Ordering::Release);
    }

    /// When the actor must step to return the unissued tokens of this grant, in UTC milliseconds.
    pub fn after_expiry_ms(self, grant: &Grant) -> u64 {
        grant.issue_until_ms.min(self.0.view().settings.end_ms) + 1
    }

    /// Makes a new holder step at every tick at first. An opt-in has no threshold to learn, so it steps seldom at once.
    pub(super) fn restart(self) {
        self.end_quiet();
        let is_learned = self.0.view().settings.goal == GoalKind::OptIn && self.0.shard.hosts_actors();
        self.state().learned.store(if is_learned { u32::MAX.into() } else { 0 }, Ordering::Relaxed);
        self.state().interval_ms.store(0, Ordering::Relaxed);
    }

    /// Starts a step. Returns the traffic since the previous step and resets its counters. `reported` is the
    /// [weight](Schedule::weigh) of what other nodes have reported for this step.
    pub(crate) fn begin_step(self, monotonic_ms: u64, reported: u64) -> StepInput {
        self.begin_quiet(Quiet::default());
        self.state().is_requested.store(false, Ordering::Relaxed);
        let traffic = self.0.traffic().drain();
        let opportunities = self.weigh(&traffic) + reported;
        let flight_ms = self.0.view().settings.flight_ms();
        let cadence = self.cadence().after_step(self.0.shard.site(), monotonic_ms, opportunities, flight_ms);
        self.state().last_step_ms.store(cadence.last_step_ms, Ordering::Relaxed);
        self.state().interval_ms.store(cadence.interval_ms, Ordering::Relaxed);
        self.state().learned.store(cadence.learned, Ordering::Relaxed);
        traffic
    }

    /// Whether the cell needs a new allowance. Call it before [`Schedule::begin_step`], which resets the count of
    /// takes.
    pub(crate) fn runs_out(self, at: Moment) -> bool {
        self.outlook(self.0.tokens().block().as_deref()).runs_out(at)
    }

    /// How many opportunities justify a step.
    pub(super) fn step_threshold(self) -> u64 {
        match self.state().quiet_opportunities.load(Ordering::Relaxed) {
            0 => step_threshold(self.state().learned.load(Ordering::Relaxed)),
            quiet => quiet,
        }
    }

    /// Whether the opportunities since the previous step have reached the step threshold.
    pub(super) fn is_busy(self) -> bool {
        self.opportunities() >= self.step_threshold()
    }

    /// How long the cell's step may wait while the steps of other cells are due too.
    pub(crate) fn delay_max_ms(self, monotonic_ms: u64) -> u64 {
        self.cadence().delay_max_ms(monotonic_ms, self.backlog(monotonic_ms))
    }

    /// Whether there were opportunities since the previous step.
    pub fn has_new_traffic(self) -> bool {
        self.0.was_used() && self.0.traffic().opportunities() + self.0.inbox().reported_opportunities()[0] > 0
    }

    /// The opportunities in this traffic that count towards a step.
    pub(crate) fn weigh(self, traffic: &StepInput) -> u64 {
        self.counted(traffic.opportunities, traffic.out_of_reach)
    }

    /// An opt-in has no budget to pace, so it learns nothing from the opportunities that are out of reach.
    fn counted(self, opportunities: u64, out_of_reach: u64) -> u64 {
        if out_of_reach > 0 && self.0.view().settings.goal == GoalKind::OptIn {
            return opportunities.saturating_sub(out_of_reach);
        }
        opportunities
    }

    /// The opportunities that count towards the next step, including those that other nodes have reported.
    fn opportunities(self) -> u64 {
        let [reported, out_of_reach] = self.0.inbox().reported_opportunities();
        self.counted(self.0.traffic().opportunities() + reported, self.0.traffic().out_of_reach() + out_of_reach)
    }

    fn cadence(self) -> Cadence {
        let State { last_step_ms, interval_ms, learned, .. } = self.state();
        Cadence {
            last_step_ms: last_step_ms.load(Ordering::Relaxed),
            interval_ms: interval_ms.load(Ordering::Relaxed),
            learned: learned.load(Ordering::Relaxed),
        }
    }

    pub(super) fn outlook(self, block: Option<&Block>) -> Outlook {
        let site = self.0.shard.site();
        let takes = self.0.traffic().takes();
        Outlook { site, cadence: self.cadence(), takes, supply: block.map(Block::supply) }
    }

    fn backlog(self, monotonic_ms: u64) -> Backlog {
        let cell = self.0;
        let follower = self.0.follower();
        Backlog {
            opportunities: self.opportunities(),
            is_urgent: cell.tokens().has_shrinks()
                || cell.inbox().has_request_for_allowance()
                || cell.shard.hosts_actors() && cell.has_waiting_claim(),
            may_request: !cell.shard.hosts_actors()
                && follower.leader_has_tokens()
                && !follower.relies_on_leader()
                && follower.may_hold(monotonic_ms),
            quiet: self.quiet(),
            is_steady: self.state().quiet_ms.load(Ordering::Relaxed) >= CALL_EVERY_MS,
            misses_tokens: follower.misses_tokens(),
            is_recalled: cell.tokens().has_recalled_shrinks(),
        }
    }
}
