//! Runs a campaign's controller on its cell. It has no task, clock or log, so `andante simulate` uses it too.

use std::sync::Arc;

use andante_campaign::{
    book::{Book, CampaignState},
    controller::{Controller, Decision, Observation, OwnAllowance, StepTime, schedule::Moment},
    proto::{Checkpoint, Holder},
};
use andante_machine::mutant;

use crate::cell::{Block, Cell, HolderState};

/// Collects the times that a campaign's step needs: the node's clock, the shard's time and the campaign's current day.
pub(super) fn step_time(book: &Book, campaign: &CampaignState, now_ms: u64) -> StepTime {
    StepTime {
        now_ms,
        shard_time_ms: book.shard_time_ms(),
        today: andante_base::calendar::today(book, campaign, now_ms),
    }
}

/// Gives a [`Controller`] what the cell has observed, and carries out the part of its decision that concerns the cell.
/// The caller proposes the grants, the checkpoint and the cell's shrinks.
pub struct Executor {
    cell: Arc<Cell>,
    controller: Controller,
    /// The highest allowance number that was installed in the cell.
    newest_installed: u32,
}

impl Executor {
    /// Creates the executor, and starts a new holder in the cell under the controller's epoch. With an
    /// `inherited_allowance`, a takeover has already started that holder, and the cell keeps issuing tokens from the
    /// allowance with this number.
    pub fn start(cell: Arc<Cell>, controller: Controller, inherited_allowance: Option<u32>) -> Self {
        if inherited_allowance.is_none() {
            cell.tokens().begin(controller.holder().cell_epoch);
        }
        // Treat the inherited allowance as installed, because the cell already has it and its sequence counter.
        let newest_installed = match inherited_allowance {
            Some(number) if !mutant!(ResumeOldSequence) => number,
            _ => 0,
        };
        Self { cell, controller, newest_installed }
    }

    pub(super) fn cell(&self) -> &Cell {
        &self.cell
    }

    /// The holder for which it requests and installs allowances.
    pub fn holder(&self) -> Holder {
        self.controller.holder()
    }

    /// Installs new allowances, runs one step of the controller, and publishes its decision in the cell. `campaign` must
    /// come from `book`.
    pub fn step(&mut self, at: Moment, campaign: &CampaignState, book: &Book) -> Decision {
        self.install_granted(campaign);
        let time = step_time(book, campaign, at.now_ms);
        let silence = self.controller.watch_silence(time, book, campaign);
        let plays = self.controller.compare_plays(at.now_ms, campaign, &self.cell.shard.usual_skips());
        let observation = Observation { silence, plays, ..self.take_observation(at) };
        let decision = self.controller.step(time, campaign, &observation);
        self.cell.set_capped_until(decision.capped_until_ms);
        self.cell.publish_weights(decision.weights);
        self.cell.inbox().publish_guidance(&decision.guidance);
        if let Some(qualities) = &decision.qualities
            && let Some(plays) = &observation.plays
        {
            self.cell.publish_own_qualities(qualities.clone(), plays, at.now_ms);
        }
        if let Some(status) = &decision.status {
            self.cell.publish_status(status.clone());
        }
        if decision.seal {
            self.cell.tokens().seal();
        }
        #[cfg(andante_mutants)]
        if let Some(grant) = decision.grants.first().filter(|grant| grant.holder == Some(self.holder()))
            && mutant!(GrantBeforeApplied)
        {
            self.newest_installed = grant.number;
            self.cell.tokens().install(Block::proposed(grant, &campaign.spec));
        }
        decision
    }

    /// Tells the controller that the log entry with its latest grants was applied or has failed, and installs what was
    /// granted.
    pub fn entry_done(&mut self, campaign: Option<&CampaignState>) {
        self.controller.entry_done();
        if let Some(campaign) = campaign {
            self.install_granted(campaign);
        }
    }

    /// Ends the holder and returns the final checkpoint. The cell then has the shrinks for its unissued tokens.
    pub fn retire(&mut self, now_ms: u64) -> Option<Checkpoint> {
        self.cell.tokens().end(self.holder().cell_epoch, HolderState::Dormant);
        self.controller.final_checkpoint(now_ms)
    }

    /// Takes what this node's cell has counted since the last step, and what other nodes have reported. The cell then counts
    /// from zero.
    fn take_observation(&self, at: Moment) -> Observation {
        let reports = self.cell.inbox().take_reports();
        // Ask this before `begin_step`, which resets the count of takes.
        let runs_out = self.cell.schedule().runs_out(at);
        // The other nodes' opportunities only help to time the next step. `traffic` counts only this node's requests.
        let reported = reports.iter().map(|report| self.cell.schedule().weigh(&report.seen)).sum();
        let traffic = self.cell.schedule().begin_step(at.monotonic_ms, reported);
        let allowance = self.cell.tokens().block().map(|block| OwnAllowance {
            current: block.current(),
            issue_until_ms: block.issue_until_ms,
            is_sealed: block.is_sealed(),
        });
        let claim_waits = self.cell.take_waiting_claim();
        Observation {
            traffic,
            allowance,
            runs_out,
            claim_waits,
            reports,
            status_at_ms: self.cell.status().at_ms,
            ..Observation::default()
        }
    }

    /// Installs the allowances that were applied for this holder. After a lost reply there may be several. The cell
    /// then keeps the newest one and gives back the others.
    fn install_granted(&mut self, campaign: &CampaignState) {
        let holder = self.holder();
        for (number, allowance) in campaign.open.range(self.newest_installed + 1..) {
            if allowance.holder == holder {
                self.newest_installed = *number;
                self.cell.tokens().install(Block::new(allowance));
            }
            #[cfg(andante_mutants)]
            if allowance.holder != holder && allowance.holder.node_id == holder.node_id && mutant!(ResumeOldSequence) {
                self.newest_installed = *number;
                let mut block = Block::new(allowance);
                block.holder = holder;
                self.cell.tokens().install(block);
            }
        }
    }
}
