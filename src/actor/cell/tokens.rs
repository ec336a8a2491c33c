//! A cell's holder and the allowance that it issues tokens from.
//!
//! Each holder has an *epoch* that is unique within one start of the node. An allowance is granted to one epoch, so a
//! restarted actor never continues the sequence numbers of its predecessor.
//!
//! A [`Block`] is the cell's copy of an allowance. *Sealing* it stops the issuing of its tokens for good, and queues a
//! shrink that gives back the unissued ones.

use std::sync::{Arc, atomic::Ordering};

use andante_machine::mutant;
use arc_swap::{ArcSwapOption, Guard};
use parking_lot::Mutex;

use super::{Block, Cell};
use andante_campaign::proto::Shrink;

/// The state of a cell's holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum HolderState {
    /// The cell has no holder, because the campaign has no traffic.
    Dormant = 0,
    /// The holder may issue tokens.
    Running = 1,
    /// The campaign's actor has failed and will be restarted.
    Failed = 2,
    /// The campaign's actor has failed too often and is not restarted.
    Quarantined = 3,
}

impl HolderState {
    pub(super) fn from_u8(byte: u8) -> Self {
        match byte {
            1 => Self::Running,
            2 => Self::Failed,
            3 => Self::Quarantined,
            _ => Self::Dormant,
        }
    }
}

#[derive(Default)]
pub(super) struct State {
    block: ArcSwapOption<Block>,
    /// The epoch of the current or latest holder. The [`HolderState`] changes only under this lock.
    epoch: Mutex<u64>,
    /// The epoch and the number of the newest allowance that was installed. A later allowance has a larger pair.
    installed: Mutex<(u64, u32)>,
    /// The shrinks that give back the unissued tokens of sealed allowances.
    shrinks: Mutex<Vec<Shrink>>,
}

/// Starts and ends a cell's holders, and installs and seals their allowances.
#[derive(Clone, Copy)]
pub struct Tokens<'a>(pub(super) &'a Cell);

impl<'a> Tokens<'a> {
    fn state(self) -> &'a State {
        &self.0.activity().tokens
    }

    /// The state, without allocating it for a cell that was never used.
    fn state_if_used(self) -> Option<&'a State> {
        self.0.activity.get().map(|activity| &activity.tokens)
    }

    fn is_running(self) -> bool {
        self.0.state() == HolderState::Running
    }

    fn store(self, state: HolderState) {
        self.0.state.store(state as u8, Ordering::Release);
    }

    /// Starts a new holder. An allowance that the cell holds from an earlier leader is used until the next one arrives.
    pub fn begin(self, epoch: u64) {
        self.begin_locked(&mut self.state().epoch.lock(), epoch);
    }

    /// Starts a new holder if the cell is dormant. Returns the epoch of the running holder, or 0 if there is none.
    pub(super) fn begin_if_dormant(self, next_epoch: impl FnOnce() -> u64) -> u64 {
        let mut current = self.state().epoch.lock();
        if self.0.state() == HolderState::Dormant {
            self.begin_locked(&mut current, next_epoch());
        }
        if self.is_running() { *current } else { 0 }
    }

    /// Starts the holder of `epoch`, and resets the cell's inbox and schedule for it. `current` is the cell's locked epoch.
    fn begin_locked(self, current: &mut u64, epoch: u64) {
        *current = epoch;
        self.0.inbox().forget_actor();
        self.0.schedule().restart();
        self.store(HolderState::Running);
    }

    /// Ends the holder of this epoch and seals its allowance. Does nothing if the cell has another holder by now.
    pub fn end(self, epoch: u64, state: HolderState) {
        let current = self.state().epoch.lock();
        if *current != epoch || (state == HolderState::Failed && mutant!(OrphanServes)) {
            return;
        }
        // The actor's guard and its supervisor both call this function. The first call decides the state.
        if self.is_running() {
            self.store(state);
        }
        self.seal();
    }

    /// Ends the current holder, whichever it is.
    pub(crate) fn end_current(self, state: HolderState) {
        let Some(tokens) = self.state_if_used() else { return };
        let epoch = *tokens.epoch.lock();
        self.end(epoch, state);
    }

    /// Lets the cell keep its allowance under a new epoch when its actor ends because another node leads the shard.
    pub(crate) fn outlive_actor(self, next_epoch: u64) {
        let mut current = self.state().epoch.lock();
        if self.is_running() {
            *current = next_epoch;
        }
        drop(current);
        // The cell's next report tells the new leader about this holder, so it is sent at once.
        self.0.schedule().wake_now();
    }

    /// Ends the holder because another cell on this node replaces this one. The successor gives back the unissued tokens.
    pub fn hand_over_to(self, successor: &Cell) {
        self.end_current(HolderState::Dormant);
        successor.tokens().add_shrinks(self.take_shrinks());
    }

    /// Sets the state of a cell that has no running holder.
    pub fn set_state(self, state: HolderState) {
        let _current = self.state().epoch.lock();
        if !self.is_running() {
            self.store(state);
        }
    }

    /// The epoch of the running holder, if there is one.
    pub(super) fn running_epoch(self) -> Option<u64> {
        let current = self.state().epoch.lock();
        if self.is_running() { Some(*current) } else { None }
    }

    /// Whether the holder of this epoch is running.
    pub(crate) fn is_held_by(self, epoch: u64) -> bool {
        self.running_epoch() == Some(epoch)
    }

    /// Whether the holder ended before it installed this allowance, so that none of its tokens will ever be issued.
    /// Also returns `false` if the cell no longer knows.
    pub(crate) fn never_installed(self, epoch: u64, number: u32) -> bool {
        let current = self.state().epoch.lock();
        let is_held = *current == epoch && self.is_running();
        !is_held && self.newest_installed() < (epoch, number)
    }

    /// The epoch and the number of the newest allowance that was installed.
    pub(super) fn newest_installed(self) -> (u64, u32) {
        *self.state().installed.lock()
    }

    /// Whether the holder is running and the campaign's actor is known to work, on this node or on the leader.
    pub(super) fn is_serving(self, monotonic_ms: u64) -> bool {
        self.is_running() && self.0.shard.may_issue(monotonic_ms) && !self.0.inbox().is_suspended(monotonic_ms)
    }

    /// Whether the cell is serving and has a token left.
    pub(crate) fn can_issue(self, monotonic_ms: u64) -> bool {
        self.is_serving(monotonic_ms) && self.borrow_block().as_ref().is_some_and(|block| block.has_left())
    }

    /// The current allowance.
    pub fn block(self) -> Option<Arc<Block>> {
        self.state_if_used()?.block.load_full()
    }

    /// The current allowance, without the cost of a reference count.
    pub(super) fn borrow_block(self) -> Guard<Option<Arc<Block>>> {
        self.state().block.load()
    }

    /// Issues tokens from this applied allowance from now on, and seals the previous one.
    ///
    /// If the allowance is recalled or its holder has ended, the new allowance is sealed instead. An allowance that was
    /// installed before is ignored, so that no token is issued twice.
    pub fn install(self, block: Block) {
        // While this lock is held, the holder cannot end between the check below and the installation.
        let current = self.state().epoch.lock();
        let newest = (block.holder.cell_epoch, block.number);
        let mut installed = self.state().installed.lock();
        if newest <= *installed {
            return;
        }
        *installed = newest;
        drop(installed);
        let block = Arc::new(block);
        // A recall covers all allowances with numbers below `recalled_below`.
        if block.number < self.0.view().settings.recalled_below {
            self.retire(Some(block));
            self.0.schedule().wake_now();
        } else if *current == block.holder.cell_epoch && self.is_running() {
            self.retire(self.state().block.swap(Some(block)));
        } else {
            self.retire(Some(block));
        }
    }

    /// Seals the current allowance, and asks for a tick that gives back its unissued tokens.
    pub(super) fn give_back(self) {
        self.seal();
        self.0.schedule().wake_now();
    }

    /// Permanently stops issuing tokens from the current allowance.
    pub(crate) fn seal(self) {
        #[cfg(andante_mutants)]
        if let Some(block) = self.block()
            && mutant!(SealIgnored)
        {
            return self.retire(Some(block).filter(|block| !block.is_sealed()));
        }
        self.retire(self.state_if_used().and_then(|tokens| tokens.block.swap(None)));
    }

    /// Seals a block, and queues the shrink that gives back its unissued tokens.
    fn retire(self, block: Option<Arc<Block>>) {
        let Some(block) = block else { return };
        let issued = block.seal();
        if issued < block.n {
            self.state().shrinks.lock().push(Shrink {
                campaign: self.0.key,
                incarnation: self.0.incarnation,
                number: block.number,
                issued,
                holder: Some(block.holder),
            });
        }
    }

    /// Removes and returns the shrinks that wait to be proposed.
    pub fn take_shrinks(self) -> Vec<Shrink> {
        self.state_if_used().map(|tokens| std::mem::take(&mut *tokens.shrinks.lock())).unwrap_or_default()
    }

    /// Queues shrinks, and asks for a tick that passes them on. They come from another node, from a cell that this one
    /// replaces, or from a call to the leader that failed.
    pub fn add_shrinks(self, shrinks: Vec<Shrink>) {
        if !shrinks.is_empty() {
            self.state().shrinks.lock().extend(shrinks);
            self.0.schedule().wake_now();
        }
    }

    pub(super) fn has_shrinks(self) -> bool {
        !self.state().shrinks.lock().is_empty()
    }

    /// Whether a pause or a recall has caused one of the queued shrinks. An owner's change may be waiting for it.
    pub(super) fn has_recalled_shrinks(self) -> bool {
        let view = self.0.view();
        let is_recalled = |shrink: &Shrink| !view.settings.active || shrink.number < view.settings.recalled_below;
        self.state().shrinks.lock().iter().any(is_recalled)
    }
}
