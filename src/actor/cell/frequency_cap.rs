//! Counts how often each listener got the campaign, from all nodes.
//!
//! Tokens with an outcome are counted in the book and reach the cell through the log. The cell itself counts the tokens
//! without an outcome: those that this node issued, and those that the exchange reports from other nodes.

use andante_machine::mutant;
use parking_lot::{Mutex, MutexGuard};

use super::{Block, Cell, IssuedToken, ScoreQuery, TakeRefused};
use andante_campaign::{
    book::CampaignState,
    guardrails::{Capped, FrequencyFilter, FrequencyLimit, Heard},
};

/// A cell's counts for the campaign's frequency cap. A token is named by its allowance and its sequence number.
#[derive(Clone, Copy)]
pub struct FrequencyCap<'a>(pub(super) &'a Cell);

impl<'a> FrequencyCap<'a> {
    fn filter(self) -> MutexGuard<'a, FrequencyFilter> {
        let unlimited = || FrequencyFilter::new(FrequencyLimit { cap: 0, window_ms: 0 }, Heard::default());
        self.0.frequency.get_or_init(|| Box::new(Mutex::new(unlimited()))).lock()
    }

    /// Checks that the query's listener is below the cap.
    pub(super) fn check(self, query: &ScoreQuery) -> Result<(), Capped> {
        self.filter().check(query.listener, query.now_ms)
    }

    /// Takes a token if the listener is below the cap, and counts it. Returns `None` if the block has no token left.
    pub(super) fn take(self, query: &ScoreQuery, block: &Block) -> Result<Option<u32>, TakeRefused> {
        // The lock is held until the token is taken, so that a listener's count always matches the tokens.
        let mut filter = self.filter();
        if filter.check(query.listener, query.now_ms).is_err() {
            return Err(TakeRefused::FrequencyCap);
        }
        let Some(sequence) = block.take(query.now_ms) else { return Ok(None) };
        let listener = query.listener;
        let number = block.number;
        let at_ms = query.now_ms;
        filter.hand_out(listener, (number, sequence), at_ms);
        let campaign = self.0.key;
        let incarnation = self.0.incarnation;
        self.0.shard.queue_issued(IssuedToken { campaign, incarnation, number, sequence, listener, at_ms });
        Ok(Some(sequence))
    }

    /// Counts a token that another node has issued and that has no outcome yet.
    pub fn issued_elsewhere(self, listener: u64, token: (u32, u32), at_ms: u64) {
        if !mutant!(CapPerNode) {
            self.filter().hand_out(listener, token, at_ms);
        }
    }

    /// Takes over the book's counts, and keeps the tokens of open allowances. An allowance that the book does not
    /// contain yet counts as open, because a holder may receive it before its own replica has applied the grant.
    pub fn follow_book(self, campaign: &CampaignState) {
        let limit = FrequencyLimit::from(&*campaign.spec);
        let is_open = |number: u32| campaign.open.contains_key(&number) || number >= campaign.next_allowance;
        if limit.is_set() || self.0.frequency.get().is_some() {
            self.filter().follow(limit, campaign.heard.clone(), is_open);
        }
    }

    /// Records a token's first outcome. From now on the book counts it. `heard` has the page that changed.
    pub fn reported(self, token: (u32, u32), heard: Option<(&Heard, u16)>) {
        self.filter().reported(token, heard);
    }

    /// Stops counting the tokens of a closed allowance that never got an outcome.
    pub fn allowance_closed(self, number: u32) {
        if let Some(filter) = self.0.frequency.get() {
            filter.lock().closed(number);
        }
    }

    /// Forgets tokens that are older than the cap's window. This visits all tokens, so call it rarely.
    pub(crate) fn forget_lapsed(self, now_ms: u64) {
        if let Some(filter) = self.0.frequency.get() {
            filter.lock().sweep(now_ms);
        }
    }
}
