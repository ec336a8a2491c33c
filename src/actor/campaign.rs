//! The ractor actor of one campaign.
//!
//! The actor owns the campaign's [`Controller`], which makes all decisions. On each tick it reads the book, runs one
//! step through its [`Executor`], and sends the result to its supervisor. It has no timer of its own.

use std::sync::Arc;

use andante_base::{clock::NodeClock, metrics::Metrics, settings::Settings};
use andante_campaign::{
    controller::{Controller, Decision},
    proto::Holder,
};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};

use super::{
    executor::Executor,
    messages::{ActorRequest, ShardMessage},
};
use crate::{
    cell::{Cell, HolderState},
    shard::Shard,
};

/// Messages to a campaign's actor.
#[derive(Debug)]
pub(super) enum CampaignMessage {
    /// Make a step.
    Tick,
    /// The entry with this actor's grants was applied or has failed.
    EntryDone,
    /// Seal the allowance and end.
    Retire,
    /// Stop the task, and leave the state with the supervisor until the next message.
    Park,
    /// Panic as a bug would. `andante demo` and tests use this.
    Panic,
}

/// Arguments of a campaign's actor.
pub(super) struct CampaignArgs {
    pub(super) shard: Arc<Shard>,
    pub(super) cell: Arc<Cell>,
    /// A new holder, or the interim holder whose allowance the actor continues.
    pub(super) holder: Holder,
    /// The number of the interim holder's allowance.
    pub(super) inherited_allowance: Option<u32>,
    pub(super) clock: Arc<NodeClock>,
    pub(super) settings: Arc<Settings>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) supervisor: ActorRef<ShardMessage>,
}

/// What an actor's task starts with.
pub(super) enum Start {
    /// Start a new actor.
    New(CampaignArgs),
    /// Resume a parked actor.
    Parked(Box<ActorState>),
}

pub(super) struct CampaignActor;

/// Ends a cell's holder when it is dropped, so that a panic or a kill seals the cell too.
pub(super) struct SealGuard {
    pub(super) cell: Arc<Cell>,
    pub(super) epoch: u64,
    /// The state to leave the cell in. It is `None` once something else has taken over the holder.
    pub(super) end_state: Option<HolderState>,
}

impl Drop for SealGuard {
    fn drop(&mut self) {
        if let Some(state) = self.end_state {
            self.cell.tokens().end(self.epoch, state);
        }
    }
}

/// The state of a campaign's actor.
pub(super) struct ActorState {
    guard: SealGuard,
    executor: Executor,
    shard: Arc<Shard>,
    clock: Arc<NodeClock>,
    metrics: Arc<Metrics>,
    supervisor: ActorRef<ShardMessage>,
    /// This campaign's part of the shard's stranded money.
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

    /// Handles one message. Only an actor that still holds its cell makes steps and installs allowances.
    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        message: CampaignMessage,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            CampaignMessage::Retire => state.retire(),
            CampaignMessage::Park => myself.stop(None),
            // `resume_unwind` skips the panic hook, whose message would only mislead here.
            CampaignMessage::Panic => std::panic::resume_unwind(Box::new("a panic was requested")),
            // Ignore the remaining messages if this actor's holder has ended or was replaced.
            _ if !state.cell().tokens().is_held_by(state.guard.epoch) => {}
            CampaignMessage::Tick => state.step(),
            CampaignMessage::EntryDone => state.entry_done(),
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
    /// Creates the campaign's controller from the book, starts its holder in the cell, and makes the first step. It fails if
    /// the campaign was removed.
    fn start(args: CampaignArgs) -> Result<Box<Self>, ActorProcessingErr> {
        let CampaignArgs { shard, cell, holder, inherited_allowance, clock, settings, metrics, supervisor } = args;
        let controller = {
            let now_ms = clock.now_ms();
            let book = shard.book();
            let campaign = book.campaign(cell.key).ok_or("the campaign was removed")?;
            let time = super::executor::step_time(&book, campaign, now_ms);
            Controller::new(time, campaign, shard.next_pacer(campaign), holder, settings.allowance_life_max_ms)
        };
        let guard = SealGuard { cell: cell.clone(), epoch: holder.cell_epoch, end_state: Some(HolderState::Failed) };
        let executor = Executor::start(cell, controller, inherited_allowance);
        let mut state = Self { guard, executor, shard, clock, metrics, supervisor, stranded_micros: 0 };
        state.step();
        Ok(Box::new(state))
    }

    pub(super) fn supervisor(&self) -> ActorCell {
        self.supervisor.get_cell()
    }

    fn cell(&self) -> &Cell {
        self.executor.cell()
    }

    /// Runs one step of the controller, and sends the resulting grants, shrinks and checkpoint to the supervisor.
    fn step(&mut self) {
        let book = self.shard.book();
        let Cell { key, incarnation, .. } = *self.cell();
        let Some(campaign) = book.campaign(key).filter(|campaign| campaign.incarnation == incarnation) else {
            // The campaign was removed, so the actor stops issuing tokens and asks to be ended.
            drop(book);
            self.cell().tokens().seal();
            return self.send(ActorRequest { idle: true, ..ActorRequest::default() });
        };
        let at = self.clock.moment();
        let decision = self.executor.step(at, campaign, &book);
        drop(book);
        self.message_handled();
        let Decision { grants, checkpoint, wake_ms, idle, status, traffic, .. } = decision;
        self.shard.count_step(self.cell().key, traffic.opportunities);
        if let Some(status) = status {
            self.set_stranded(status.stranded_micros);
        }
        let shrinks = self.cell().tokens().take_shrinks();
        self.send(ActorRequest {
            grants,
            shrinks,
            checkpoint,
            wake_ms: Some(wake_ms),
            idle,
            ..ActorRequest::default()
        });
    }

    /// Installs the allowance that the latest entry has granted, if there is one.
    fn entry_done(&mut self) {
        // A cell stops issuing tokens if its actor takes too long over a message. The supervisor registers only the ticks
        // that it sends, so the actor registers this message itself.
        self.cell().inbox().admit_message(self.clock.monotonic_ms());
        let key = self.cell().key;
        self.executor.entry_done(self.shard.book().campaign(key));
        self.message_handled();
    }

    /// Ends the holder, and sends the supervisor the last request with the final checkpoint. The supervisor collects the
    /// shrinks for the unissued tokens when the actor has ended.
    pub(super) fn retire(&mut self) {
        self.guard.end_state = Some(HolderState::Dormant);
        let checkpoint = self.executor.retire(self.clock.now_ms());
        self.send(ActorRequest { checkpoint, last: true, ..ActorRequest::default() });
    }

    /// Tells the cell that the actor still works. If the cell had suspended itself meanwhile, the metric counts that.
    fn message_handled(&self) {
        if self.cell().inbox().message_handled(self.clock.monotonic_ms()) {
            self.metrics.cells_suspended.inc();
        }
    }

    /// Replaces this campaign's part in the shard's total of *stranded* money, which is reserved but not expected to be
    /// billed.
    fn set_stranded(&mut self, micros: u64) {
        let before = std::mem::replace(&mut self.stranded_micros, micros);
        self.shard.stranded.change(before, micros);
    }

    /// Sends a request to the supervisor, marked with the epoch of this actor's holder.
    fn send(&self, request: ActorRequest) {
        let request = Box::new(ActorRequest { epoch: self.guard.epoch, ..request });
        // An error means that the supervisor has ended, and its actors end with it.
        drop(self.supervisor.send_message(ShardMessage::Request { key: self.cell().key, request }));
    }
}
