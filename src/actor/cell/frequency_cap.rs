//! Counts how often each listener got the campaign.
//!
//! A request with a history is counted in that history alone, and leaves nothing behind. For other requests, tokens with an
//! outcome are counted in the book and reach the cell through the log. The cell itself counts the tokens without an
//! outcome: those that this node issued, and those that the exchange reports from other nodes.

use std::sync::Arc;

use andante_campaign::{
    book::{Book, CampaignState, Effect},
    guardrails::{Capped, FrequencyFilter, FrequencyLimit},
};
use andante_machine::mutant;
use parking_lot::Mutex;

use super::{Block, Cell, IssuedToken, ScoreQuery, TakeRefused};

/// A cell's counts for the campaign's frequency cap. A token is named by its allowance and its sequence number.
#[derive(Clone, Copy)]
pub struct FrequencyCap<'a>(pub(super) &'a Cell);

impl<'a> FrequencyCap<'a> {
    fn filter(self) -> &'a Mutex<FrequencyFilter> {
        let limit = || self.0.view().settings.frequency;
        self.0.frequency.get_or_init(|| Box::new(Mutex::new(FrequencyFilter::new(limit()))))
    }

    /// Changes the counts, and enters their new size in the node's memory.
    fn change<T>(self, change: impl FnOnce(&mut FrequencyFilter) -> T) -> T {
        let mut filter = self.filter().lock();
        let before = filter.bytes();
        let result = change(&mut filter);
        self.0.shard.memory.caps.resize(before, filter.bytes());
        result
    }

    fn has_counts(self) -> bool {
        self.0.frequency.get().is_some()
    }

    /// How many more placements the query's listener may get under this limit, as far as this node knows.
    ///
    /// # Errors
    /// Why the listener may get none.
    pub fn room(self, query: &ScoreQuery, limit: FrequencyLimit) -> Result<u32, Capped> {
        match query.history {
            _ if !limit.is_set() => Ok(u32::MAX),
            Some(history) => {
                Some(history.room(self.0.key, limit, query.now_ms)).filter(|room| *room > 0).ok_or(Capped::Listener)
            }
            None if self.0.shard.is_cap_memory_full(query.monotonic_ms) => Err(Capped::Full),
            None if self.has_counts() => self.filter().lock().room(query.listener, query.now_ms),
            None => Ok(limit.cap),
        }
    }

    /// Takes a token if the listener is below the cap, and counts it. Returns `None` if the block has no token left.
    pub(super) fn take(
        self,
        query: &ScoreQuery,
        limit: FrequencyLimit,
        block: &Block,
    ) -> Result<Option<u32>, TakeRefused> {
        if query.history.is_some() {
            self.room(query, limit).map_err(|_| TakeRefused::FrequencyCap)?;
            return Ok(block.take(query.now_ms));
        }
        let ScoreQuery { listener, now_ms: at_ms, .. } = *query;
        // The lock is held until the token is taken, so that a listener's count always matches the tokens.
        self.change(|filter| {
            if self.0.shard.is_cap_memory_full(query.monotonic_ms) || filter.room(listener, at_ms).is_err() {
                return Err(TakeRefused::FrequencyCap);
            }
            let Some(sequence) = block.take(at_ms) else { return Ok(None) };
            let number = block.number;
            filter.hand_out(listener, (number, sequence), at_ms);
            let Cell { key: campaign, incarnation, .. } = *self.0;
            self.0.shard.queue_issued(IssuedToken { campaign, incarnation, number, sequence, listener, at_ms });
            Ok(Some(sequence))
        })
    }

    /// Counts a token that another node has issued and that has no outcome yet.
    pub fn issued_elsewhere(self, listener: u64, token: (u32, u32), at_ms: u64) {
        if !mutant!(CapPerNode) {
            self.change(|filter| filter.hand_out(listener, token, at_ms));
        }
    }

    /// Takes over the campaign's limit and the plays in the book.
    pub fn follow_book(self, campaign: &CampaignState) {
        if FrequencyLimit::from(&*campaign.spec).is_set() || self.has_counts() {
            self.change(|filter| filter.follow(campaign));
        }
    }

    /// Tells the caps of a shard's cells what the book's latest command has changed. Call it before any other change of
    /// the cells.
    pub fn follow_command(book: &Book, cell: impl Fn(u64) -> Option<Arc<Cell>>) {
        let counting = |key: u64| cell(key).filter(|cell| cell.frequency_cap().has_counts());
        let effects = book.last_effects();
        // Outcomes come before closings, so that a played token counts without a gap.
        for reported in &effects.reported {
            if let Some((cell, campaign)) = counting(reported.key).zip(book.campaign(reported.key)) {
                let cap_plays = reported.cap_plays.map(|page| (&campaign.cap_plays, page));
                let token = (reported.number, reported.sequence);
                cell.frequency_cap().change(|filter| filter.reported(reported.listener, token, cap_plays));
            }
        }
        for effect in &effects.events {
            if let Effect::Closed { key, number, .. } = *effect
                && let Some(cell) = counting(key)
            {
                cell.frequency_cap().change(|filter| filter.closed(number));
            }
        }
        for effect in &effects.events {
            if let Effect::ListenersForgotten { key, .. } = *effect
                && let Some((cell, campaign)) = counting(key).zip(book.campaign(key))
            {
                cell.frequency_cap().follow_book(campaign);
            }
        }
    }

    /// Takes one short step of forgetting the tokens that have left the window. Returns whether further steps are due.
    pub fn forget_lapsed(self, now_ms: u64) -> bool {
        self.has_counts() && self.change(|filter| filter.sweep(now_ms))
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        if let Some(filter) = self.frequency.get() {
            self.shard.memory.caps.resize(filter.lock().bytes(), 0);
        }
    }
}
