//! The actors of a shard's campaigns: starts, ticks, parks, restarts and quarantines them.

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

    /// When the next tick is due even without traffic.
    pub(super) fn due_ms(&self) -> u64 {
        if self.has_waiting() || !self.parkings.is_empty() {
            return 0;
        }
        self.wakes.first_ms().min(self.args.shard.upcoming.due_ms())
    }

    fn has_waiting(&self) -> bool {
        !(self.interim_holders.is_empty() && self.backlog.is_empty() && self.steps.is_empty())
    }

    /// Ticks the actors of the campaigns that are due, as far as the quota allows. With `starting`, it also starts the
    /// actors that are missing.
    pub(super) async fn tick(&mut self, myself: &ActorRef<ShardMessage>, now_ms: u64, starting: bool) {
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
        if starting {
            self.backlog.extend(self.args.shard.upcoming.take(now_ms));
            self.start_some(myself, due, now_ms, quota.min(STARTS_PER_TICK)).await;
        }
        if self.has_pending_requests() {
            self.quota.given(monotonic_ms, self.has_waiting());
        }
        while let Some(key) = self.parkings.pop(monotonic_ms) {
            self.park_if_idle(key, monotonic_ms);
        }
    }

    /// Ticks an actor, unless it ends or hangs.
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

    /// Starts up to `left` actors. The campaigns that are `due` come first, then the backlog, and then the interim holders.
    async fn start_some(&mut self, myself: &ActorRef<ShardMessage>, due: BTreeSet<u64>, now_ms: u64, mut left: usize) {
        let mut due = due.into_iter();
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

    fn send(&mut self, key: u64, message: CampaignMessage) {
        let Some(child) = self.children.get_mut(&key) else { return };
        if let Some(task) = child.send(message) {
            self.task_started(key, task);
        }
    }

    fn task_started(&mut self, key: u64, task: ActorId) {
        self.keys.insert(task, key);
        self.args.metrics.actor_tasks.inc();
    }

    /// Parks an actor that has no request in flight.
    pub(super) fn park(&mut self, key: u64) {
        self.children.get_mut(&key).into_iter().for_each(Child::park);
    }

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

    /// The campaigns whose traffic makes a step due.
    fn due_by_traffic(&self, now_ms: u64, monotonic_ms: u64) -> BTreeSet<u64> {
        let mut due = BTreeSet::new();
        for (key, reason) in self.args.shard.local.take_woken(monotonic_ms) {
            let Some(cell) = self.args.shard.cell(key) else { continue };
            match self.children.get(&key).filter(|child| !child.retiring) {
                Some(_) if !cell.schedule().poll(reason, Moment { now_ms, monotonic_ms }) => continue,
                Some(_) => {}
                None => cell.schedule().sleep(),
            }
            due.insert(key);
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
        if let Some(at) = self.quarantined.get(&key) {
            if *at == self.version(key) {
                return false;
            }
            self.forget(key);
            tracing::info!(shard = %shard.id, campaign = %cell.view().settings.name, "quarantine lifted: the campaign was changed");
        }
        // The interim holder may belong to an earlier campaign of the same name, which had another cell.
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

    /// Stops an actor after its last request. A parked one ends at once.
    pub(super) fn stop(&mut self, key: u64) -> Option<Ended> {
        if self.children.get(&key)?.stop() { None } else { self.ended(key, None) }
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

    /// Ends all actors and forgets all failures, because another node leads. With `stay`, the cells keep their
    /// allowances as followers. Returns the shrinks for the unissued tokens of the other cells.
    pub(super) fn depose(&mut self, stay: bool) -> Vec<proto::Shrink> {
        let shard = self.args.shard.clone();
        if stay {
            self.interim_holders.outlive(|| shard.next_epoch());
        }
        let mut given_up = self.interim_holders.give_up();
        for (key, child) in &mut self.children {
            if let Some(cell) = shard.cell(*key) {
                if stay && !child.retiring {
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

    /// Notifies actors that the entry with their grants was applied or failed.
    pub(super) fn entry_done(&mut self, keys: &[u64]) {
        for key in keys {
            self.send(*key, CampaignMessage::EntryDone);
            self.park(*key);
        }
    }

    /// Sets a timer for the expiry of each of these grants. The actor then returns the unissued tokens even if no more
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

    /// Makes an actor panic; returns its holder, if it was running.
    pub(super) fn crash(&mut self, key: u64) -> Option<Holder> {
        self.send(key, CampaignMessage::Panic);
        Some(Holder { cell_epoch: self.children.get(&key)?.epoch, ..self.node() })
    }

    /// Drops all timers and restarts all holders, because an operator has set the shard's time. Returns the shrinks of
    /// the cells that have no actor.
    pub(super) fn restart_all(&mut self) -> Vec<proto::Shrink> {
        self.wakes = TimerQueue::default();
        self.restart_at.clear();
        self.failures.clear();
        self.retire_all();
        self.interim_holders.give_up()
    }

    /// Handles a task that has stopped with this `state`. Returns `None` if its actor is only parked, or is unknown.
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
        waiting.into_iter().for_each(|message| self.send(key, message));
        self.park(key);
        None
    }

    fn ended(&mut self, key: u64, reason: Option<String>) -> Option<Ended> {
        let child = self.children.remove(&key)?;
        self.request_received(key);
        self.wakes.remove(key);
        self.steps.remove(key);
        self.args.metrics.actors_alive.dec();
        let Some(cell) = self.args.shard.cell(key) else { return Some(Ended { key, shrinks: Vec::new() }) };
        // The actor's own guard may not have run yet.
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
