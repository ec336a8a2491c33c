//! The supervisor's handle to one campaign's actor.
//!
//! An actor's task and mailboxes take several times the memory of its state, and most campaigns step only a few times a
//! minute. Between steps the actor is therefore *parked*. The supervisor keeps its state and starts a new task for the
//! next message. The actor remains the same holder, and its cell keeps issuing tokens.

use std::{mem, sync::Arc};

use ractor::{ActorId, ActorRef, ActorRuntime};

use super::campaign::{ActorState, CampaignActor, CampaignMessage, Start};
use crate::cell::Cell;

enum Task {
    Running(ActorRef<CampaignMessage>),
    /// The task is stopping, and these messages wait for the next task. The cell's inbox limits the number of ticks
    /// among them.
    Parking(Vec<CampaignMessage>),
    Parked(Box<ActorState>),
}

pub(super) struct Child {
    task: Task,
    pub(super) cell: Arc<Cell>,
    pub(super) epoch: u64,
    /// It received [`CampaignMessage::Retire`].
    pub(super) retiring: bool,
    /// When it got its latest tick, monotonic time.
    pub(super) ticked_ms: u64,
    /// Ticks follow each other so closely that it keeps its task.
    pub(super) is_busy: bool,
}

impl Child {
    pub(super) fn new(actor: ActorRef<CampaignMessage>, cell: Arc<Cell>, epoch: u64, monotonic_ms: u64) -> Self {
        Self { task: Task::Running(actor), cell, epoch, retiring: false, ticked_ms: monotonic_ms, is_busy: false }
    }

    /// Sends a message. Returns the task that was started for it.
    pub(super) fn send(&mut self, message: CampaignMessage) -> Option<ActorId> {
        let started = self.resume();
        match &mut self.task {
            // An error means that the actor has ended. The supervisor gets an event for that.
            Task::Running(actor) => drop(actor.send_message(message)),
            Task::Parking(waiting) => waiting.push(message),
            Task::Parked(_) => {}
        }
        started
    }

    fn resume(&mut self) -> Option<ActorId> {
        let (task, started) = match mem::replace(&mut self.task, Task::Parking(Vec::new())) {
            Task::Parked(state) if !self.retiring => {
                let supervisor = state.supervisor();
                let spawned = ActorRuntime::spawn_linked_instant(None, CampaignActor, Start::Parked(state), supervisor);
                let (actor, _) = spawned.expect("only a name can be refused");
                let id = actor.get_id();
                (Task::Running(actor), Some(id))
            }
            task => (task, None),
        };
        self.task = task;
        started
    }

    /// Asks the actor to end. A parked actor ends without a task, because all actors of a shard end at once when the
    /// leader changes.
    pub(super) fn retire(&mut self) {
        self.retiring = true;
        match &mut self.task {
            Task::Running(actor) => drop(actor.send_message(CampaignMessage::Retire)),
            Task::Parking(_) => {}
            Task::Parked(state) => state.retire(),
        }
    }

    /// Stops its task. Returns whether it had one.
    pub(super) fn stop(&self) -> bool {
        let Task::Running(actor) = &self.task else { return false };
        actor.stop(None);
        true
    }

    /// Stops the task after its queued messages, unless the actor is busy.
    pub(super) fn park(&mut self) {
        if let Task::Running(actor) = &self.task
            && !self.retiring
            && !self.is_busy
        {
            drop(actor.send_message(CampaignMessage::Park));
            self.task = Task::Parking(Vec::new());
        }
    }

    /// Stores the state of the stopped task, and returns the messages that arrived meanwhile. Returns `None` if the
    /// actor was not being parked, which means that it has ended.
    pub(super) fn parked(&mut self, state: Box<ActorState>) -> Option<Vec<CampaignMessage>> {
        let Task::Parking(waiting) = &mut self.task else { return None };
        let waiting = mem::take(waiting);
        self.task = Task::Parked(state);
        if self.retiring {
            self.retire();
        }
        Some(waiting)
    }
}
