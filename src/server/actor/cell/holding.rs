//! Cells and owners on different nodes: what a cell tells the owner of its campaign, and what it does with the answer.

use std::sync::atomic::Ordering;

use super::{Block, Cell, CellSettings, Life};
use andante_campaign::{
    holder::Current,
    pace::BUSY_MAX_MS,
    proto::{Holder, Shrink},
    score::Weights,
    sharing::Report,
};

/// Scores alone ask for new weights this often; campaigns with placements report at every tick.
const ASK_EVERY_MS: u64 = 1_000;

/// What a campaign's owner answers to a holder on another node.
#[derive(Debug)]
pub struct Decision {
    /// The state of the owner. Dormant: it starts at the next tick.
    pub owner: Life,
    /// What to score with.
    pub weights: Weights,
    /// Whether the owner has tokens for those that the holder lacks.
    pub has_tokens: bool,
    /// Allowances that were applied for this holder since its newest one.
    pub granted: Vec<Block>,
}

impl Cell {
    /// For a cell whose campaign has its owner on another node: what it tells the owner, and the shrinks to be proposed.
    /// Without a holder it gets one, with the next epoch. `None`: the node stops, and holds nothing any more.
    pub fn report(
        &self,
        node: Holder,
        (now_ms, monotonic_ms): (u64, u64),
        next_epoch: Option<impl FnOnce() -> u64>,
    ) -> (Report, Vec<Shrink>) {
        self.end_turn();
        let cell_epoch = match next_epoch {
            Some(next_epoch) => self.hold(next_epoch),
            None => {
                self.end_holder();
                0
            }
        };
        let is_held = self.is_held_beside_owner(&self.view.load().settings);
        if self.block().is_some_and(|block| now_ms > block.issue_until_ms || !is_held) {
            self.seal();
        }
        let runs_out = is_held && self.runs_out(now_ms, monotonic_ms);
        let seen = self.observe(monotonic_ms, 0);
        let report = Report {
            holder: Holder { cell_epoch, ..node },
            current: self.block().map(|block| Current { number: block.number, issued: block.n - block.left() }),
            newest: *self.activity().installed.lock(),
            // Without traffic no money is set aside again.
            runs_out: runs_out && seen.opportunities > 0,
            seen,
        };
        (report, self.take_shrinks())
    }

    /// Whether this node hands the campaign out if the owner is on another one. For a frequency cap it must know what its
    /// listeners got from all nodes.
    pub(super) fn is_held_beside_owner(&self, settings: &CellSettings) -> bool {
        !settings.frequency.is_set() || self.side.knows_listeners()
    }

    /// This node is a holder of the campaign from now on. Returns the holder's epoch; 0: the owner has failed.
    fn hold(&self, next_epoch: impl FnOnce() -> u64) -> u64 {
        let mut current = self.activity().epoch.lock();
        if self.life() == Life::Dormant {
            *current = next_epoch();
            self.begin_steps();
            self.life.store(Life::Live as u8, Ordering::Release);
        }
        if self.life() == Life::Live { *current } else { 0 }
    }

    /// The owner has answered a report.
    pub fn follow_owner(&self, report: &Report, decision: Decision, monotonic_ms: u64) {
        if report.runs_out && decision.granted.is_empty() {
            // What is being granted must be fetched, also if there is no further traffic.
            self.activity().pause_ms.fetch_min(BUSY_MAX_MS, Ordering::Relaxed);
            self.touch_now();
        }
        self.activity().owner_lacks_tokens.store(!decision.has_tokens, Ordering::Relaxed);
        self.activity().ask_at_ms.store(monotonic_ms + ASK_EVERY_MS, Ordering::Relaxed);
        self.publish_weights(decision.weights);
        match decision.owner {
            Life::Live | Life::Dormant => {
                if self.life() != Life::Live {
                    // It holds the campaign again with its next report.
                    self.set_life(Life::Dormant);
                }
                decision.granted.into_iter().for_each(|block| self.install(block));
            }
            failed => self.lose_owner(failed),
        }
    }

    /// The campaign's owner, on another node, has failed: the cell hands out nothing more.
    pub fn lose_owner(&self, life: Life) {
        if !self.side.has_owners() {
            let epoch = *self.activity().epoch.lock();
            self.end(epoch, life);
            self.set_life(life);
        }
    }

    /// The campaign's actor ends because another node leads the shard. The cell goes on with the allowance that it has, as
    /// a holder beside the new owner.
    pub fn outlive_actor(&self, next_epoch: u64) {
        let mut current = self.activity().epoch.lock();
        if self.life() == Life::Live {
            *current = next_epoch;
        }
        drop(current);
        // The new owner learns of it.
        self.touch_now();
    }

    /// Another cell hands out the campaign from now on: it gives back what this one has left.
    pub fn hand_over_to(&self, successor: &Cell) {
        self.end_holder();
        successor.add_shrinks(self.take_shrinks());
    }

    /// Hands out nothing more, whoever holds it.
    pub(in crate::actor) fn end_holder(&self) {
        let Some(activity) = self.activity.get() else { return };
        let epoch = *activity.epoch.lock();
        self.end(epoch, Life::Dormant);
    }

    /// For the owner: a holder on another node has told this.
    pub fn hear(&self, report: Report, shrinks: Vec<Shrink>) {
        let is_news = report.seen.opportunities > 0 || report.seen.takes > 0;
        self.add_shrinks(shrinks);
        let mut reports = self.activity().reports.lock();
        match reports.iter_mut().find(|earlier| earlier.holder.node_id == report.holder.node_id) {
            Some(earlier) => earlier.follow(&report),
            None => reports.push(report),
        }
        drop(reports);
        if report.runs_out || self.is_busy() {
            self.touch_now();
        } else if is_news {
            self.touch();
        }
    }

    /// For the owner: what holders on other nodes have told since the last call.
    pub fn take_reports(&self) -> Vec<Report> {
        std::mem::take(&mut *self.activity().reports.lock())
    }

    /// The state of the owner, for a holder on another node: an actor that hangs has failed.
    pub fn owner_life(&self, monotonic_ms: u64) -> Life {
        if self.life() == Life::Live && self.is_suspended(monotonic_ms) { Life::Failed } else { self.life() }
    }

    /// Whether it can hand out a token now.
    pub fn has_tokens(&self, monotonic_ms: u64) -> bool {
        self.serving(monotonic_ms) && self.block().is_some_and(|block| block.has_left())
    }

    /// Whether the owner, on another node, had tokens when it was last heard of; assumed before that.
    pub(super) fn owner_has_tokens(&self) -> bool {
        !self.activity().owner_lacks_tokens.load(Ordering::Relaxed)
    }

    /// Whether scores alone are a reason to ask the owner, on another node.
    pub(super) fn wants_weights(&self, monotonic_ms: u64) -> bool {
        monotonic_ms >= self.activity().ask_at_ms.load(Ordering::Relaxed)
    }
}
