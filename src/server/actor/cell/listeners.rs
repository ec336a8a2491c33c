//! Frequency caps: how often a listener got the campaign, from all nodes.
//!
//! What the book knows of comes with the log. Of tokens without an outcome a cell counts those that this node handed out, and
//! those that it hears of from others.

use std::sync::Arc;

use andante_machine::mutant;
use parking_lot::{Mutex, MutexGuard};

use super::{Block, Cell, ScoreQuery, TakeRefused};
use crate::actor::side::HandedOut;
use andante_campaign::{
    book::CampaignState,
    guardrails::{FrequencyFilter, FrequencyLimit, Heard, Play},
};

impl Cell {
    pub(super) fn frequency(&self) -> MutexGuard<'_, FrequencyFilter> {
        let unlimited = || FrequencyFilter::new(FrequencyLimit { cap: 0, window_ms: 0 }, Heard::default());
        self.frequency.get_or_init(|| Box::new(Mutex::new(unlimited()))).lock()
    }

    /// Takes a token, if the listener may get one. `None`: there is none left.
    pub(super) fn take_for_listener(&self, query: &ScoreQuery, block: &Block) -> Result<Option<u32>, TakeRefused> {
        // Held until the token is taken, so that a listener's count and tokens always agree.
        let mut filter = self.frequency();
        if !filter.allows(query.listener, query.now_ms) {
            return Err(TakeRefused::FrequencyCap);
        }
        let Some(sequence) = block.take(query.now_ms) else { return Ok(None) };
        let (listener, number, at_ms) = (query.listener, block.number, query.now_ms);
        filter.hand_out(listener, (number, sequence), at_ms);
        let (campaign, incarnation) = (self.key, self.incarnation);
        self.side.tell_handed_out(HandedOut { campaign, incarnation, number, sequence, listener, at_ms });
        Ok(Some(sequence))
    }

    /// Another node has handed out a token (allowance, sequence number) that has no outcome yet.
    pub fn handed_out_elsewhere(&self, listener: u64, token: (u32, u32), at_ms: u64) {
        if !mutant!(CapPerNode) {
            self.frequency().hand_out(listener, token, at_ms);
        }
    }

    /// Counts for the frequency cap what the book has, and of the tokens handed out here those of open allowances. A holder may
    /// have one before the log tells of it.
    pub fn follow_listeners(&self, campaign: &CampaignState) {
        let limit = FrequencyLimit::from(&*campaign.spec);
        let is_open = |number: u32| campaign.open.contains_key(&number) || number >= campaign.next_allowance;
        if limit.is_set() || self.frequency.get().is_some() {
            self.frequency().follow(limit, campaign.heard.clone(), is_open);
        }
    }

    /// A token (allowance, sequence number) has its first outcome: it no longer counts as handed out for the frequency
    /// cap. `heard`: the group of plays that the book changed.
    pub fn reported(&self, token: (u32, u32), heard: Option<(u16, Arc<[Play]>)>) {
        self.frequency().reported(token, heard);
    }

    /// An allowance has closed: tokens without an outcome no longer count for the frequency cap.
    pub fn allowance_closed(&self, number: u32) {
        if let Some(filter) = self.frequency.get() {
            filter.lock().closed(number);
        }
    }

    /// Forgets tokens that have left the frequency window. Takes one pass over all of them: call it rarely.
    pub fn forget_lapsed(&self, now_ms: u64) {
        if let Some(filter) = self.frequency.get() {
            filter.lock().sweep(now_ms);
        }
    }
}
