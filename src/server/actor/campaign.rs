//! The actor of one campaign: only it installs allowances in the campaign's cell.
//!
//! It makes no decisions: [`Pacer`] decides what to promote, [`andante_campaign`] how much to set aside. The actor
//! moves values between the book, the pacer and the cell. Its shard's tick wakes it; it has no timer.

use std::sync::Arc;

use andante_machine::mutant;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};

use super::{
    block::Block,
    cell::{Cell, Life, PacingStatus},
    clock::NodeClock,
    shard::Shard,
    supervisor::ShardMessage,
    upcoming::AHEAD_MS,
};
use crate::{metrics::Metrics, settings::Settings};
use andante_campaign::{
    book::CampaignState,
    explain::LostReason,
    holder::{Current, grant, holds},
    pace::MANY,
    pacing::{self, Pacer, StepInput},
    proto::{self, Holder},
    sharing::Sharing,
};

/// Shortest time between two checkpoints of the pacing state.
const CHECKPOINT_EVERY_MS: u64 = 30_000;
/// The first one of a campaign comes earlier: until then its next owner would know nothing.
const FIRST_CHECKPOINT_MS: u64 = 1_000;
/// So many opportunities are worth a checkpoint. With fewer it comes later.
const CHECKPOINT_OPPORTUNITIES: u64 = 100;
/// The same for the first one.
const FIRST_CHECKPOINT_OPPORTUNITIES: u64 = MANY;
/// Longest time between two checkpoints if there is any traffic.
const CHECKPOINT_MAX_MS: u64 = 900_000;
/// Candidates may come for this many of their usual distances after the latest one. Until then the actor of a campaign that
/// has few stays, and has an allowance for the next one.
const EXPECTED_GAPS: f64 = 10.0;
/// Longest such time: a day.
const EXPECTED_MS: u64 = 86_400_000;
/// Tokens of an allowance that waits for them: the money of a large budget is not set aside for a few candidates.
const EXPECTED_TOKENS: u32 = 20;
/// An actor without candidates for this long ends, unless some are expected; the next score starts it again.
const IDLE_MS: u64 = 120_000;
/// The status for operators is published this often.
const STATUS_EVERY_MS: u64 = 1_000;
/// Listeners whose frequency windows have lapsed are forgotten this often.
const FORGET_EVERY_TICKS: u64 = 1_000;

/// Messages to a campaign's actor.
#[derive(Debug)]
pub enum CampaignMessage {
    /// The shard's tick: something is due.
    Tick,
    /// The entry with this actor's grant was applied, or failed.
    EntryDone,
    /// Give up the allowance and end.
    Retire,
    /// Stop, and leave the state with the supervisor until the next message.
    Park,
    /// Panic like a bug (for `andante demo` and tests).
    Panic,
}

/// What an actor requests of its supervisor.
#[derive(Debug, Default)]
pub struct ActorRequest {
    /// Epoch of the actor.
    pub epoch: u64,
    /// Grants for the next entry, for this holder and others; their numbers follow each other.
    pub grants: Vec<proto::Grant>,
    /// Unissued tokens to give back.
    pub shrinks: Vec<proto::Shrink>,
    /// Pacing state to store.
    pub checkpoint: Option<proto::Checkpoint>,
    /// When to tick the actor again even without traffic, node time.
    pub wake_ms: Option<u64>,
    /// The campaign has no traffic or was removed: the actor can end.
    pub idle: bool,
    /// The actor's last request: the supervisor stops it.
    pub last: bool,
}

/// Arguments of a campaign's actor.
pub struct CampaignArgs {
    /// Its shard.
    pub shard: Arc<Shard>,
    /// Its cell.
    pub cell: Arc<Cell>,
    /// Its holder: new, or the interim holder whose allowance it continues.
    pub holder: Holder,
    /// The allowance that the interim holder has handed out so far.
    pub inherited_allowance: Option<u32>,
    /// Node time.
    pub clock: Arc<NodeClock>,
    /// Settings.
    pub settings: Arc<Settings>,
    /// Metrics.
    pub metrics: Arc<Metrics>,
    /// Receives its requests.
    pub supervisor: ActorRef<ShardMessage>,
}

/// What an actor's task starts with.
pub enum Start {
    /// A holder begins.
    New(CampaignArgs),
    /// It goes on.
    Parked(Box<ActorState>),
}

/// The actor.
pub struct CampaignActor;

/// Seals the cell when its holder ends, in any way.
pub(super) struct SealGuard {
    pub(super) cell: Arc<Cell>,
    pub(super) epoch: u64,
    /// State of the cell after the end; `None` after a handover to another holder.
    pub(super) life: Option<Life>,
}

impl Drop for SealGuard {
    fn drop(&mut self) {
        if let Some(life) = self.life {
            self.cell.end(self.epoch, life);
        }
    }
}

/// State of a campaign's actor.
pub struct ActorState {
    args: CampaignArgs,
    guard: SealGuard,
    pacer: Pacer,
    /// The holders on other nodes.
    sharing: Sharing,
    /// The highest allowance number that the cell got.
    newest_installed: u32,
    /// Revision of the pacer's settings.
    revision: u64,
    /// Outcomes that the pacer has learned from.
    counters: proto::Counters,
    /// Shard time until which the pacer has learned from closings.
    closed_until_ms: u64,
    ticks: u64,
    /// A grant was requested, and its entry is not done yet.
    waiting: bool,
    last_traffic_ms: u64,
    last_checkpoint_ms: u64,
    /// Opportunities since then.
    unsaved: u64,
    /// Its part of the shard's stranded money.
    stranded_micros: u64,
}

impl Actor for CampaignActor {
    type Msg = CampaignMessage;
    type State = Box<ActorState>;
    type Arguments = Start;

    async fn pre_start(&self, _myself: ActorRef<Self::Msg>, start: Start) -> Result<Self::State, ActorProcessingErr> {
        match start {
            Start::New(args) => ActorState::start(args),
            Start::Parked(state) => Ok(state),
        }
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: CampaignMessage,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            CampaignMessage::Retire => state.retire(),
            CampaignMessage::Park => myself.stop(None),
            // Without the panic hook's message: the panic was requested.
            CampaignMessage::Panic => std::panic::resume_unwind(Box::new("a panic was requested")),
            // Another holder has the cell now.
            _ if !state.args.cell.is_held_by(state.args.holder.cell_epoch) => {}
            CampaignMessage::Tick => state.tick(),
            CampaignMessage::EntryDone => {
                state.args.cell.ask(state.args.clock.monotonic_ms());
                state.entry_done();
                state.answer();
            }
        }
        Ok(())
    }
}

impl Drop for ActorState {
    fn drop(&mut self) {
        self.set_stranded(0);
    }
}

impl ActorState {
    fn start(args: CampaignArgs) -> Result<Box<Self>, ActorProcessingErr> {
        let now_ms = args.clock.now_ms();
        let book = args.shard.book();
        let closed_until_ms = book.shard_time_ms();
        let mut last_checkpoint_ms = now_ms;
        let (pacer, revision, counters) = match book.campaign(args.cell.key) {
            Some(campaign) => {
                if campaign.control.is_none() {
                    last_checkpoint_ms = (now_ms + FIRST_CHECKPOINT_MS).saturating_sub(CHECKPOINT_EVERY_MS);
                }
                // The first step learns from the outcomes since the checkpoint.
                let learned = campaign.control.as_ref().and_then(|control| control.learned);
                (args.shard.next_pacer(campaign), campaign.revision, learned.unwrap_or(campaign.counters))
            }
            None => return Err("the campaign was removed".into()),
        };
        drop(book);
        let epoch = args.holder.cell_epoch;
        let guard = SealGuard { cell: args.cell.clone(), epoch, life: Some(Life::Failed) };
        let mut state = ActorState {
            pacer,
            sharing: Sharing::default(),
            guard,
            // The cell has it already and continues its counter: it must not be installed again.
            newest_installed: args.inherited_allowance.filter(|_| !mutant!(ResumeOldSequence)).unwrap_or(0),
            revision,
            counters,
            closed_until_ms,
            ticks: 0,
            waiting: false,
            last_traffic_ms: now_ms,
            last_checkpoint_ms,
            unsaved: 0,
            stranded_micros: 0,
            args,
        };
        if state.args.inherited_allowance.is_none() {
            state.args.cell.begin(epoch);
        }
        state.tick();
        Ok(Box::new(state))
    }

    pub(super) fn supervisor(&self) -> ActorCell {
        self.args.supervisor.get_cell()
    }

    fn set_stranded(&mut self, micros: u64) {
        let before = std::mem::replace(&mut self.stranded_micros, micros);
        self.args.shard.stranded.change(self.args.cell.key, before, micros);
    }

    fn send(&self, request: ActorRequest) {
        let request = Box::new(ActorRequest { epoch: self.args.holder.cell_epoch, ..request });
        // An error means that the supervisor ended; its actors end with it.
        drop(self.args.supervisor.send_message(ShardMessage::Request { key: self.args.cell.key, request }));
    }

    fn tick(&mut self) {
        let now_ms = self.args.clock.now_ms();
        let shard = self.args.shard.clone();
        let book = shard.book();
        let key = self.args.cell.key;
        let Some(campaign) = book.campaign(key).filter(|c| c.incarnation == self.args.cell.incarnation) else {
            drop(book);
            self.args.cell.seal();
            return self.send(ActorRequest { idle: true, ..ActorRequest::default() });
        };
        self.install_granted(campaign);
        let reports = self.args.cell.take_reports();
        let monotonic_ms = self.args.clock.monotonic_ms();
        let runs_out = self.args.cell.runs_out(now_ms, monotonic_ms);
        let reported = reports.iter().map(|report| report.seen.opportunities).sum();
        let traffic = self.sharing.learn(self.args.cell.observe(monotonic_ms, reported), &reports);
        if traffic.opportunities > 0 {
            self.unsaved += traffic.opportunities;
            shard.add_opportunities(traffic.opportunities);
            self.last_traffic_ms = now_ms;
        }
        self.sharing.forget_lost(campaign);
        self.step(now_ms, campaign, traffic);
        self.answer();
        // The book counts from shard time if this node's clock is behind it.
        let book_now_ms = now_ms.max(book.shard_time_ms());
        let request = self.request((now_ms, book_now_ms), campaign, runs_out, traffic.opportunities > 0);
        self.closed_until_ms = book.shard_time_ms();
        #[cfg(andante_mutants)]
        if let Some(grant) = request.grants.first().filter(|grant| grant.holder == Some(self.args.holder))
            && mutant!(GrantBeforeApplied)
        {
            self.newest_installed = grant.number;
            self.args.cell.install(Block::proposed(grant, &campaign.spec));
        }
        drop(book);
        if self.ticks.is_multiple_of(FORGET_EVERY_TICKS) {
            self.args.cell.forget_lapsed(now_ms);
        }
        self.waiting |= !request.grants.is_empty();
        self.send(request);
    }

    fn answer(&self) {
        if self.args.cell.answer(self.args.clock.monotonic_ms()) {
            self.args.metrics.cells_suspended.inc();
        }
    }

    fn entry_done(&mut self) {
        self.waiting = false;
        let shard = self.args.shard.clone();
        let book = shard.book();
        if let Some(campaign) = book.campaign(self.args.cell.key) {
            self.install_granted(campaign);
        }
    }

    /// Installs allowances that were applied for this holder. The cell hands out the newest; others (after a lost
    /// reply) are given back.
    fn install_granted(&mut self, campaign: &CampaignState) {
        for (number, allowance) in campaign.open.range(self.newest_installed + 1..) {
            if allowance.holder == self.args.holder {
                self.newest_installed = *number;
                self.args.cell.install(Block::new(allowance));
            }
            #[cfg(andante_mutants)]
            if allowance.holder != self.args.holder
                && allowance.holder.node_id == self.args.holder.node_id
                && mutant!(ResumeOldSequence)
            {
                self.newest_installed = *number;
                let mut block = Block::new(allowance);
                block.holder = self.args.holder;
                self.args.cell.install(block);
            }
        }
    }

    fn step(&mut self, now_ms: u64, campaign: &CampaignState, traffic: StepInput) {
        if campaign.revision != self.revision {
            self.revision = campaign.revision;
            self.pacer.set(pacing::Settings::from(campaign));
        }
        let (before, after) = (self.counters, campaign.counters);
        self.counters = after;
        self.pacer.learn_quality(&after);
        let mut lost = traffic.lost;
        if campaign.ledger.free_micros() < campaign.spec.price_micros {
            // The cell can't know why it has no token.
            lost[LostReason::NothingFree] = std::mem::take(&mut lost[LostReason::NoAllowance]);
        }
        let own = self.args.cell.block().as_deref().map(current);
        let input = StepInput {
            now_ms,
            lost,
            billed: after.billed.saturating_sub(before.billed),
            unbilled: after.released.saturating_sub(before.released)
                + if after.expired > before.expired { self.expired(campaign) } else { 0 },
            settled_micros: campaign.ledger.settled_micros(),
            open_micros: campaign.ledger.open_micros(),
            holds: holds(campaign, own.into_iter().chain(self.sharing.currents())),
            ..traffic
        };
        // The silence before a flight says nothing of its traffic.
        let weights = if now_ms < campaign.spec.start_ms { self.pacer.weights() } else { self.pacer.step(&input) };
        let cell = &self.args.cell;
        cell.publish_weights(weights);
        if now_ms >= cell.status().at_ms + STATUS_EVERY_MS {
            cell.publish_status(PacingStatus {
                mu: self.pacer.mu(),
                billable_share: self.pacer.billable_share(),
                stranded_micros: self.pacer.stranded_micros(),
                explanation: self.pacer.explanation(now_ms),
                at_ms: now_ms,
            });
            self.set_stranded(self.pacer.stranded_micros());
        }
        self.ticks += 1;
    }

    /// Tokens that were handed out and expired by a closing since the last step. Counts only allowances of processes that
    /// still run: their unissued tokens were given back before the closing. Allowances of a lost process close with all
    /// their tokens, issued or not.
    fn expired(&self, campaign: &CampaignState) -> u64 {
        let Holder { node_id, boot_id, .. } = self.args.holder;
        let own =
            |holder: &Holder| (holder.node_id, holder.boot_id) == (node_id, boot_id) || self.sharing.knows(holder);
        let closed = campaign.closed.values().filter(|a| a.closed_ms > self.closed_until_ms && own(&a.holder));
        closed.map(|allowance| u64::from(allowance.outstanding())).sum()
    }

    fn request(
        &mut self,
        (now_ms, book_now_ms): (u64, u64),
        campaign: &CampaignState,
        runs_out: bool,
        has_traffic: bool,
    ) -> ActorRequest {
        let cell = &self.args.cell;
        if cell.block().is_some_and(|block| now_ms > block.issue_until_ms || block.is_sealed()) {
            cell.seal();
        }
        let block = cell.block();
        let expected_until_ms = self.last_traffic_ms + self.expected_ms();
        let idle_at_ms = expected_until_ms.max(self.last_traffic_ms + IDLE_MS);
        let start_ms = campaign.spec.start_ms;
        let begins_soon = book_now_ms < start_ms && campaign.is_eligible_within(book_now_ms, AHEAD_MS);
        let wanted = has_traffic || block.is_none() && (begins_soon || now_ms < expected_until_ms);
        let from_ms = if begins_soon { start_ms } else { book_now_ms };
        let tokens_max = if has_traffic || begins_soon { u32::MAX } else { EXPECTED_TOKENS };
        let life_max_ms = self.args.settings.allowance_life_max_ms;
        let own = ((runs_out || block.is_none()) && wanted && !self.waiting)
            .then(|| {
                let share = self.sharing.own_share();
                grant(&self.pacer, self.args.holder, share, campaign, from_ms, life_max_ms)
            })
            .flatten()
            .map(|grant| proto::Grant { n: grant.n.min(tokens_max), ..grant });
        let mut grants = Vec::from_iter(own);
        if !self.waiting {
            grants.extend(self.sharing.grants(&self.pacer, campaign, own.as_ref(), book_now_ms, life_max_ms));
        }
        let worth = if campaign.control.is_some() { CHECKPOINT_OPPORTUNITIES } else { FIRST_CHECKPOINT_OPPORTUNITIES };
        let pause_ms = if self.unsaved >= worth { CHECKPOINT_EVERY_MS } else { CHECKPOINT_MAX_MS };
        let due = has_traffic && now_ms >= self.last_checkpoint_ms + pause_ms;
        ActorRequest {
            grants,
            shrinks: cell.take_shrinks(),
            wake_ms: Some(block.as_ref().map_or(idle_at_ms, |block| block.issue_until_ms + 1)),
            idle: now_ms >= idle_at_ms && block.is_none(),
            checkpoint: due.then(|| self.checkpoint(now_ms)),
            ..ActorRequest::default()
        }
    }

    /// For how long after the latest candidate the next one may come.
    fn expected_ms(&self) -> u64 {
        let gap_ms = self.pacer.usual_ms_between_opportunities().unwrap_or(0.0);
        ((EXPECTED_GAPS * gap_ms) as u64).min(EXPECTED_MS)
    }

    fn checkpoint(&mut self, now_ms: u64) -> proto::Checkpoint {
        (self.last_checkpoint_ms, self.unsaved) = (now_ms, 0);
        proto::Checkpoint {
            campaign: self.args.cell.key,
            incarnation: self.args.cell.incarnation,
            control: Some(proto::Control { learned: Some(self.counters), ..self.pacer.checkpoint() }),
        }
    }

    pub(super) fn retire(&mut self) {
        self.guard.life = Some(Life::Dormant);
        // The supervisor collects unissued tokens when the actor has ended.
        self.args.cell.end(self.guard.epoch, Life::Dormant);
        let checkpoint = (self.unsaved > 0).then(|| self.checkpoint(self.args.clock.now_ms()));
        self.send(ActorRequest { checkpoint, last: true, ..ActorRequest::default() });
    }
}

/// The allowance in a cell, as its holder counts it.
fn current(block: &Block) -> Current {
    Current { number: block.number, issued: block.n - block.left() }
}
