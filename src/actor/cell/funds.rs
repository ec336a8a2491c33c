//! What a cell knows about its campaign's money. It decides only whether the cell bids, never whether it has a token.

use std::sync::atomic::{AtomicBool, Ordering};

use andante_campaign::book::CampaignState;

/// A summary of the campaign's ledger. A node with a replica follows the book. Other nodes learn from the catalog that
/// the budget is exhausted, and from the leader's answers that nothing is free.
#[derive(Debug, Default)]
pub struct Funds {
    exhausted: AtomicBool,
    nothing_free: AtomicBool,
}

impl Funds {
    /// Takes over the campaign's ledger. Returns whether the budget has become exhausted or is no longer.
    pub fn follow_book(&self, campaign: &CampaignState) -> bool {
        let ledger = campaign.ledger;
        let price_micros = campaign.spec.price_micros;
        self.set_nothing_free(campaign.free_micros() < price_micros);
        self.set_exhausted(ledger.free_micros() < price_micros && ledger.open_micros() == 0)
    }

    /// Returns whether the value has changed.
    pub fn set_exhausted(&self, exhausted: bool) -> bool {
        // Writing an unchanged value would take the cache line from the threads that score.
        self.is_exhausted() != exhausted && self.exhausted.swap(exhausted, Ordering::Relaxed) != exhausted
    }

    pub(super) fn set_nothing_free(&self, nothing_free: bool) {
        if self.is_nothing_free() != nothing_free {
            self.nothing_free.store(nothing_free, Ordering::Relaxed);
        }
    }

    /// Whether nothing is reserved, and the rest of the budget does not pay for another placement.
    pub fn is_exhausted(&self) -> bool {
        self.exhausted.load(Ordering::Relaxed)
    }

    /// Whether the free money does not pay for another allowance.
    pub(super) fn is_nothing_free(&self) -> bool {
        self.nothing_free.load(Ordering::Relaxed)
    }
}
