//! The actors of a shard's campaigns: starts, ticks, parks, restarts and quarantines them.
//!
//! A *parked* actor has no task, and the supervisor keeps its state until its next message. A *retiring* actor has been told
//! to end. An *interim holder* issues a cell's tokens after a change of leader, until the campaign's actor has started.

use std::{
    collections::{BTreeSet, HashMap},
    iter::from_fn,
};

use ractor::{Actor, ActorCell, ActorId, ActorRef};

use super::{
    campaign::{ActorState, CampaignActor, CampaignArgs, CampaignMessage, Start},
    child::Child,
    messages::ShardMessage,
    quota::Quota,
    shard_args::ShardArgs,
    supervision::{AfterFailure, Failures},
    takeover::{InterimHolder, InterimHolders},
    timer_queue::TimerQueue,
};
use crate::cell::HolderState;
use andante_campaign::{
    book::CampaignState,
    controller::schedule::{BUSY_INTERVAL_MAX_MS, Moment},
    key_hash::KeyState,
    proto::{self, Holder},
};

/// The most actors that are started in one tick. The limit is needed because the supervisor waits for each start.
const STARTS_PER_TICK: usize = 200;
/// An actor is busy, and keeps its task, while its ticks are closer together than this.
const PARK_AFTER_MS: u64 = 2 * BUSY_INTERVAL_MAX_MS;

/// An actor ended.
pub(super) struct Ended {
    /// Its campaign.
    pub(super) key: u64,
    /// The shrinks that give back its unissued tokens.
    pub(super) shrinks: Vec<proto::Shrink>,
}

/// The actors of one shard.
pub(super) struct Children {
    args: ShardArgs,
    children: HashMap<u64, Child, KeyState>,
    /// The campaigns of the actors' tasks.
    keys: HashMap<ActorId, u64>,
    /// When busy actors may be parked, monotonic time.
    parkings: TimerQueue,
    quota: Quota,
    /// The actors that wait for a tick. They are ordered by the monotonic time since which they wait plus their
    /// delay, so the busiest go first and none waits for ever.
    steps: TimerQueue,
    /// Campaigns that wait for an actor to be started. Campaigns with traffic at this tick go before them.
    backlog: BTreeSet<u64>,
    failures: HashMap<u64, Failures>,
    /// Failed actors are not restarted before this moment, even if there is traffic.
    restart_at: HashMap<u64, u64>,
    /// The incarnation and the revision of a quarantined campaign. Any change to the campaign, such as an operator resuming it,
    /// lifts the quarantine.
    quarantined: HashMap<u64, (u32, u64)>,
    /// When actors are ticked without traffic.
    wakes: TimerQueue,
    /// Ticked actors whose request has not arrived yet.
    pending_requests: BTreeSet<u64>,
    /// Cells that issue tokens before their actors have started.
    pub(super) interim_holders: InterimHolders,
}

impl Drop for Children {
    /// The actors end with their supervisor, which then receives no events.
    fn drop(&mut self) {
        self.args.metrics.actors_alive.dec_by(self.children.len() as i64);
        self.args.metrics.actor_tasks.dec_by(self.keys.len() as i64);
        self.args.metrics.actors_quarantined.dec_by(self.quarantined.len() as i64);
        self.quarantined.keys().for_each(|key| self.args.shard.local.set_quarantined(*key, false));
    }
}

impl Children {
    pub(super) fn new(args: ShardArgs) -> Self {
        Self {
            quota: Quota::new(args.shard.local.tick_ms),
            steps: TimerQueue::default(),
            args,
            children: HashMap::default(),
            keys: HashMap::new(),
            parkings: TimerQueue::default(),
            backlog: BTreeSet::new(),
            failures: HashMap::new(),
            restart_at: HashMap::new(),
            quarantined: HashMap::new(),
            wakes: TimerQueue::default(),
            pending_requests: BTreeSet::new(),
            interim_holders: InterimHolders::default(),
        }
    }

    /// This node as a holder, without a cell's epoch.
    pub(super) fn node(&self) -> Holder {
        let identity = self.args.host.identity();
        Holder { node_id: identity.node_id, boot_id: identity.boot_id, cell_epoch: 0 }
    }

    /// Whether the campaign's cell has a holder that is not about to end.
    pub(super) fn has_holder(&self, key: u64) -> bool {
        self.interim_holders.has(key) || self.children.get(&key).is_some_and(|child| !child.retiring)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.children.is_empty()
    }

    /// Whether a ticked actor's request for the next entry has not arrived yet.
    pub(super) fn has_pending_requests(&self) -> bool {
        !self.pending_requests.is_empty()
    }

    /// The UTC time at which the next tick is due even without traffic. It is 0, which means at once, while an actor waits
    /// to be started, stepped or parked.
    pub(super) fn due_ms(&self) -> u64 {
        if self.has_waiting() || !self.parkings.is_empty() {
            return 0;
        }
        self.wakes.first_ms().min(self.args.shard.upcoming.due_ms())
    }

    /// Whether a campaign waits for its actor to be started or stepped.
    fn has_waiting(&self) -> bool {
        !self.interim_holders.is_empty() || !self.backlog.is_empty() || !self.steps.is_empty()
    }

    /// Steps the actors of the campaigns that are due by traffic or by a timer, and parks those that are no longer busy.
    /// With `may_start_actors`, it also starts the missing actors. The [`Quota`] limits this work, and the rest waits for
    /// later ticks.
    pub(super) async fn tick(&mut self, myself: &ActorRef<ShardMessage>, now_ms: u64, may_start_actors: bool) {
        let monotonic_ms = self.args.clock.monotonic_ms();
        let quota = self.quota.begin();
        let mut due = self.due_by_traffic(now_ms, monotonic_ms);
        due.extend(from_fn(|| self.wakes.pop(now_ms)));
        // A campaign with an actor queues for a step. Only those that need a new actor stay in `due`.
        due.retain(|key| {
            let Some(child) = self.children.get(key) else { return true };
            self.steps.set_earlier(*key, monotonic_ms + child.cell.schedule().delay_max_ms(monotonic_ms));
            false
        });
        self.pending_requests.clear();
        for _ in 0..quota {
            let Some(key) = self.steps.pop(u64::MAX) else { break };
            self.step(key, monotonic_ms);
        }
        if may_start_actors {
            self.backlog.extend(self.args.shard.upcoming.take(now_ms));
            self.start_some(myself, due, now_ms, quota.min(STARTS_PER_TICK)).await;
        }
        // Let the quota measure how long the ticked actors take to answer.
        if self.has_pending_requests() {
            self.quota.given(monotonic_ms, self.has_waiting());
        }
        while let Some(key) = self.parkings.pop(monotonic_ms) {
            self.park_if_idle(key, monotonic_ms);
        }
    }

    /// Sends an actor its tick, unless the actor is retiring or hangs. Two ticks within [`PARK_AFTER_MS`] make the actor
    /// busy, so that it is not parked between its steps.
    fn step(&mut self, key: u64, monotonic_ms: u64) {
        let Some(child) = self.children.get_mut(&key) else { return };
        if child.retiring || !child.cell.inbox().admit_message(monotonic_ms) {
            return;
        }
        if !child.is_busy && monotonic_ms < child.ticked_ms + PARK_AFTER_MS {
            child.is_busy = true;
            self.parkings.set(key, monotonic_ms + PARK_AFTER_MS);
        }
        child.ticked_ms = monotonic_ms;
        self.send(key, CampaignMessage::Tick);
        self.pending_requests.insert(key);
    }

    /// Starts up to `left` actors. The campaigns that are `due` come first, then the backlog, and then those with interim
    /// holders. A due campaign beyond that limit joins the backlog, and one whose actor has failed waits for its restart
    /// time.
    async fn start_some(&mut self, myself: &ActorRef<ShardMessage>, due: BTreeSet<u64>, now_ms: u64, mut left: usize) {
        // A slate waits for the tokens of its winners, so their campaigns go before those that have only had a candidate.
        let has_waiting_claim = |key: &u64| self.args.shard.cell(*key).is_some_and(|cell| cell.has_waiting_claim());
        let (awaited, others): (Vec<u64>, Vec<u64>) = due.into_iter().partition(has_waiting_claim);
        let mut due = awaited.into_iter().chain(others);
        loop {
            let next = match due.next() {
                None if left > 0 => self.backlog.pop_first(),
                next => next,
            };
            let Some(key) = next else { break };
            // A campaign whose takeover grant is in flight gets its actor after its interim holder.
            if self.children.contains_key(&key) || self.interim_holders.is_requested(key) {
                continue;
            }
            if let Some(&restart_ms) = self.restart_at.get(&key)
                && now_ms < restart_ms
            {
                self.wakes.set(key, restart_ms);
            } else if left == 0 {
                self.backlog.insert(key);
            } else if self.start(myself, key).await {
                left -= 1;
            }
        }
        let mut postponed = Vec::new();
        while left > 0
            && let Some(key) = self.interim_holders.next()
        {
            if self.children.contains_key(&key) {
                // The actor of an earlier term is still ending.
                postponed.push(key);
            } else if self.start(myself, key).await {
                left -= 1;
            }
        }
        self.interim_holders.postpone(postponed);
    }

    /// Sends a message to a campaign's actor. If the actor was parked, this starts a new task for it.
    fn send(&mut self, key: u64, message: CampaignMessage) {
        let Some(child) = self.children.get_mut(&key) else { return };
        if let Some(task) = child.send(message) {
            self.task_started(key, task);
        }
    }

    /// Records which campaign a new task belongs to, so that [`Self::stopped`] can find the campaign again.
    fn task_started(&mut self, key: u64, task: ActorId) {
        self.keys.insert(task, key);
        self.args.metrics.actor_tasks.inc();
    }

    /// Parks a campaign's actor, unless it is busy or retiring. The actor must have no request in flight.
    pub(super) fn park(&mut self, key: u64) {
        if let Some(child) = self.children.get_mut(&key) {
            child.park();
        }
    }

    /// Parks a busy actor if it has had no tick for [`PARK_AFTER_MS`]. Otherwise it schedules this check again.
    fn park_if_idle(&mut self, key: u64, monotonic_ms: u64) {
        let Some(child) = self.children.get_mut(&key) else { return };
        let idle_ms = child.ticked_ms + PARK_AFTER_MS;
        if idle_ms <= monotonic_ms {
            child.is_busy = false;
            child.park();
        } else {
            self.parkings.set(key, idle_ms);
        }
    }

    /// Returns the campaigns whose cells have asked for a tick, and that need a step or a new actor now.
    fn due_by_traffic(&self, now_ms: u64, monotonic_ms: u64) -> BTreeSet<u64> {
        let mut due = BTreeSet::new();
        for (key, reason) in self.args.shard.local.take_woken(monotonic_ms) {
            let Some(cell) = self.args.shard.cell(key) else { continue };
            let has_actor = self.children.get(&key).is_some_and(|child| !child.retiring);
            if !has_actor {
                // The campaign needs a new actor. Reset the cell's wake-up, so that its next traffic wakes it again.
                cell.schedule().sleep();
                due.insert(key);
            } else if cell.schedule().poll(reason, Moment { now_ms, monotonic_ms }) {
                due.insert(key);
            }
        }
        due
    }

    /// Starts a campaign's actor unless the campaign is quarantined or removed. Returns whether it was started. A new actor
    /// makes its first step at once, so the supervisor awaits its request.
    async fn start(&mut self, myself: &ActorRef<ShardMessage>, key: u64) -> bool {
        let shard = self.args.shard.clone();
        let interim = self.interim_holders.take(key);
        self.backlog.remove(&key);
        let Some(cell) = shard.cell(key) else {
            self.forget(key);
            return false;
        };
        // A quarantine lasts until the campaign is changed.
        if let Some(quarantined_version) = self.quarantined.get(&key) {
            if *quarantined_version == self.version(key) {
                return false;
            }
            self.forget(key);
            tracing::info!(shard = %shard.id, campaign = %cell.view().settings.name, "quarantine lifted: the campaign was changed");
        }
        // Inherit the interim holder only if it holds this cell. It may belong to an earlier campaign of the same name.
        let interim = interim.filter(|interim| interim.is_of(&cell));
        let epoch = interim.as_ref().map_or_else(|| shard.next_epoch(), InterimHolder::epoch);
        let args = CampaignArgs {
            shard: shard.clone(),
            cell: cell.clone(),
            holder: Holder { cell_epoch: epoch, ..self.node() },
            inherited_allowance: interim.as_ref().map(InterimHolder::allowance),
            clock: self.args.clock.clone(),
            settings: self.args.settings.clone(),
            metrics: self.args.metrics.clone(),
            supervisor: myself.clone(),
        };
        match Actor::spawn_linked(None, CampaignActor, Start::New(args), myself.get_cell()).await {
            Ok((actor, _)) => {
                if let Some(interim) = interim {
                    interim.hand_over();
                }
                let monotonic_ms = self.args.clock.monotonic_ms();
                self.task_started(key, actor.get_id());
                self.children.insert(key, Child::new(actor, cell, epoch, monotonic_ms));
                self.pending_requests.insert(key);
                self.args.metrics.actors_alive.inc();
                true
            }
            Err(error) => {
                drop(interim);
                tracing::warn!(shard = %shard.id, campaign = %cell.view().settings.name, %error, "campaign actor did not start");
                self.failed(key);
                false
            }
        }
    }

    /// Whether the actor of this epoch is running and not about to end.
    pub(super) fn stays(&self, key: u64, epoch: u64) -> bool {
        self.children.get(&key).is_some_and(|child| child.epoch == epoch && !child.retiring)
    }

    /// Whether the actor of this epoch is running.
    pub(super) fn is_running(&self, key: u64, epoch: u64) -> bool {
        self.children.get(&key).is_some_and(|child| child.epoch == epoch)
    }

    /// Whether the campaign's actor has failed and must not be restarted yet. Its cell then gets no interim holder
    /// either.
    pub(super) fn has_failed(&self, campaign: &CampaignState, now_ms: u64) -> bool {
        let backs_off = self.restart_at.get(&campaign.key).is_some_and(|at| now_ms < *at);
        let quarantined = self.quarantined.get(&campaign.key);
        backs_off || quarantined.is_some_and(|at| *at == (campaign.incarnation, campaign.revision))
    }

    /// Records that an actor has answered its tick. The last answer tells the quota how long the steps took.
    pub(super) fn request_received(&mut self, key: u64) {
        if self.pending_requests.remove(&key) && !self.has_pending_requests() {
            self.quota.done(self.args.clock.monotonic_ms());
        }
    }

    /// Stops an actor after its last request. A parked actor has no task, so it ends at once and its end is returned. The
    /// end of any other actor is reported later, through [`Self::stopped`].
    pub(super) fn stop(&mut self, key: u64) -> Option<Ended> {
        let had_task = self.children.get(&key)?.stop();
        if had_task { None } else { self.ended(key, None) }
    }

    /// Asks an actor to end.
    pub(super) fn retire(&mut self, key: u64) {
        if let Some(child) = self.children.get_mut(&key) {
            child.retire();
        }
    }

    /// Asks all actors to end.
    pub(super) fn retire_all(&mut self) {
        self.children.values_mut().filter(|child| !child.retiring).for_each(Child::retire);
    }

    /// Ends all actors and forgets all failures, because another node leads. With `keeps_allowances`, a cell keeps its allowance
    /// as a follower, unless its actor was already retiring. Returns the shrinks of the allowances that end.
    pub(super) fn depose(&mut self, keeps_allowances: bool) -> Vec<proto::Shrink> {
        let shard = self.args.shard.clone();
        if keeps_allowances {
            self.interim_holders.outlive(|| shard.next_epoch());
        }
        let mut given_up = self.interim_holders.give_up();
        for (key, child) in &mut self.children {
            if let Some(cell) = shard.cell(*key) {
                if keeps_allowances && !child.retiring {
                    cell.tokens().outlive_actor(shard.next_epoch());
                }
                // This does nothing to a cell that has just got a new epoch.
                cell.tokens().end(child.epoch, HolderState::Dormant);
                given_up.extend(cell.tokens().take_shrinks());
            }
            if !child.retiring {
                child.retire();
            }
        }
        let failed: Vec<u64> = self.failures.keys().copied().collect();
        for key in failed {
            self.forget(key);
            if let Some(cell) = self.args.shard.cell(key) {
                cell.tokens().set_state(HolderState::Dormant);
            }
        }
        self.pending_requests.clear();
        self.backlog.clear();
        self.parkings = TimerQueue::default();
        self.steps = TimerQueue::default();
        self.wakes = TimerQueue::default();
        given_up
    }

    /// Tells actors that the entry with their grants was applied or has failed. Each one that is neither busy nor retiring is
    /// parked once it has handled that message.
    pub(super) fn entry_done(&mut self, keys: &[u64]) {
        for key in keys {
            self.send(*key, CampaignMessage::EntryDone);
            self.park(*key);
        }
    }

    /// Sets a timer for the expiry of each of these grants. The actor then gives back the unissued tokens even if no more
    /// traffic comes.
    pub(super) fn wake_at_ends(&mut self, grants: &[proto::Grant]) {
        let node = self.node();
        for grant in grants {
            let Some(child) = self.children.get(&grant.campaign).filter(|child| !child.retiring) else { continue };
            if grant.holder == Some(Holder { cell_epoch: child.epoch, ..node }) {
                let at_ms = child.cell.schedule().after_expiry_ms(grant);
                self.wake_at(grant.campaign, at_ms);
            }
        }
    }

    /// Makes a campaign's actor panic, for `andante demo` and for tests. Returns its holder, or `None` if there is no actor.
    pub(super) fn crash(&mut self, key: u64) -> Option<Holder> {
        self.send(key, CampaignMessage::Panic);
        Some(Holder { cell_epoch: self.children.get(&key)?.epoch, ..self.node() })
    }

    /// Ends all actors and interim holders, so that new ones start, and drops their wake-up times and failures. It is called
    /// when an operator has set the shard's time. Returns the shrinks of the interim holders.
    pub(super) fn restart_all(&mut self) -> Vec<proto::Shrink> {
        self.wakes = TimerQueue::default();
        self.restart_at.clear();
        self.failures.clear();
        self.retire_all();
        self.interim_holders.give_up()
    }

    /// Handles a task that has stopped with this `state`. If its actor was being parked, the state is kept and the result is
    /// `None`, as it is for an unknown task. Otherwise the actor has ended.
    pub(super) fn stopped(
        &mut self,
        task: &ActorCell,
        state: Option<Box<ActorState>>,
        reason: Option<String>,
    ) -> Option<Ended> {
        let key = self.keys.remove(&task.get_id())?;
        self.args.metrics.actor_tasks.dec();
        let child = self.children.get_mut(&key)?;
        let Some(waiting) = state.and_then(|state| child.parked(state)) else { return self.ended(key, reason) };
        // Deliver the messages that have arrived while the task was stopping, and park the actor again behind them.
        for message in waiting {
            self.send(key, message);
        }
        self.park(key);
        None
    }

    /// Removes an actor that has ended, seals its allowance, and returns the shrinks for its unissued tokens. If the actor
    /// had not been told to end, this counts as a failure with this `reason`.
    fn ended(&mut self, key: u64, reason: Option<String>) -> Option<Ended> {
        let child = self.children.remove(&key)?;
        self.request_received(key);
        self.wakes.remove(key);
        self.steps.remove(key);
        self.args.metrics.actors_alive.dec();
        let Some(cell) = self.args.shard.cell(key) else { return Some(Ended { key, shrinks: Vec::new() }) };
        // End the holder here too, because the actor's own guard may not have run yet.
        cell.tokens().end(child.epoch, if child.retiring { HolderState::Dormant } else { HolderState::Failed });
        let mut shrinks = cell.tokens().take_shrinks();
        shrinks.extend(self.never_installed(key, child.epoch));
        if !child.retiring {
            let reason = reason.unwrap_or_else(|| "killed".into());
            tracing::error!(shard = %self.args.shard.id, campaign = %cell.view().settings.name, reason, "campaign actor failed; the campaign gets no placements until it is restarted");
            self.args.shard.failures.add((key, cell.incarnation), self.args.clock.now_ms(), reason);
            self.failed(key);
        }
        Some(Ended { key, shrinks })
    }

    /// The shrinks that give back allowances whose holder ended before it could install them.
    fn never_installed(&self, key: u64, epoch: u64) -> Vec<proto::Shrink> {
        let holder = Holder { cell_epoch: epoch, ..self.node() };
        let book = self.args.shard.book();
        let mut shrinks = Vec::new();
        let Some(cell) = self.args.shard.cell(key) else { return shrinks };
        let Some(campaign) = book.campaign(key) else { return shrinks };
        let incarnation = campaign.incarnation;
        if incarnation != cell.incarnation {
            return shrinks;
        }
        for allowance in campaign.open.values() {
            let number = allowance.number;
            if allowance.holder == holder && cell.tokens().never_installed(epoch, number) {
                shrinks.push(proto::Shrink { campaign: key, incarnation, number, issued: 0, holder: Some(holder) });
            }
        }
        shrinks
    }

    /// Records a failure of a campaign's actor, and schedules its restart. After too many failures, it quarantines the
    /// campaign instead.
    fn failed(&mut self, key: u64) {
        let Some(cell) = self.args.shard.cell(key) else { return self.forget(key) };
        let version = self.version(key);
        let settings = &self.args.settings;
        let now_ms = self.args.clock.now_ms();
        self.args.metrics.actor_restarts.inc();
        let failures = self.failures.entry(key).or_default();
        match failures.record(now_ms, settings.max_restarts, settings.restart_window_ms) {
            AfterFailure::RestartAt(at) => {
                cell.tokens().set_state(HolderState::Failed);
                self.restart_at.insert(key, at);
                self.wake_at(key, at);
            }
            AfterFailure::Quarantine => {
                cell.tokens().set_state(HolderState::Quarantined);
                self.quarantined.insert(key, version);
                self.args.shard.local.set_quarantined(key, true);
                self.args.metrics.actors_quarantined.inc();
                tracing::error!(shard = %self.args.shard.id, campaign = %cell.view().settings.name, "campaign quarantined: its actor failed too often; pause and resume the campaign to restart it");
            }
        }
    }

    /// Ticks the campaign's actor at this UTC time even if it has no traffic.
    pub(super) fn wake_at(&mut self, key: u64, at_ms: u64) {
        self.wakes.set(key, at_ms);
    }

    /// Incarnation and revision of a campaign.
    fn version(&self, key: u64) -> (u32, u64) {
        self.args.shard.book().campaign(key).map_or((0, 0), |campaign| (campaign.incarnation, campaign.revision))
    }

    /// Forgets a campaign's failures and quarantine.
    fn forget(&mut self, key: u64) {
        self.failures.remove(&key);
        self.restart_at.remove(&key);
        if self.quarantined.remove(&key).is_some() {
            self.args.shard.local.set_quarantined(key, false);
            self.args.metrics.actors_quarantined.dec();
        }
    }
}
