//! The limits on a caller that only the book can enforce without a race: fences, locked pauses, and the final ledgers
//! of other owners.

use crate::{
    book::{Book, CampaignState, limits::FINAL_LEDGERS_KEPT, request::Asked, unsaved::Part},
    proto::{Campaign, Fence, Reply, State},
};

impl Book {
    pub(super) fn raise_fence(&mut self, fence: &Fence) -> Reply {
        if fence.stamp > self.fence {
            self.fence = fence.stamp;
            self.changes.meta = true;
        }
        Reply { fence: self.fence, ..Reply::default() }
    }

    /// Whether the reservation for this write may have been returned.
    pub(super) fn is_fenced(&self, asked: Asked<'_>) -> bool {
        asked.caller.and_then(|caller| caller.stamp).is_some_and(|stamp| stamp <= self.fence)
    }

    /// Locks or unlocks the pause of a campaign whose state was just set. A campaign that was paused already is locked
    /// too, so that its owner cannot forestall the operator. The lock outlasts an end by the owner.
    pub(super) fn update_pause_lock(&mut self, at: u32, asked: Asked<'_>) {
        let state = self.state(at);
        let locks = asked.caller.is_some_and(|caller| caller.locks_pause);
        let is_locked = match state.state {
            State::Paused => state.pause_locked || locks,
            State::Ended => state.pause_locked && !locks,
            _ => false,
        };
        if is_locked != state.pause_locked {
            self.state_mut(at).pause_locked = is_locked;
            self.mark_unsaved(at, Part::Ledger);
        }
    }

    /// Whether the final ledger of a campaign that this caller deletes could displace that of another owner. The ledgers
    /// of unbilled campaigns cost their owner nothing, so they may fill only half of the room.
    pub(super) fn would_displace_ledger(&self, name: &str, asked: Asked<'_>) -> bool {
        let spares = asked.caller.is_some_and(|caller| caller.spares_ledgers);
        let Some(state) = self.campaign_by_name(name).filter(|_| spares) else { return false };
        let is_foreign = |kept: &Campaign| kept.spec.as_ref().is_some_and(|spec| !asked.covers(&spec.owner));
        match (self.final_ledgers.get(state.key), self.final_ledgers.len()) {
            (Some(same_name), _) => is_foreign(same_name),
            (None, kept) if state.ledger.settled_micros() == 0 => kept >= FINAL_LEDGERS_KEPT / 2,
            (None, kept) => kept >= FINAL_LEDGERS_KEPT && self.final_ledgers.oldest().is_some_and(is_foreign),
        }
    }
}

impl CampaignState {
    /// Whether a locked pause keeps this caller from resuming the campaign, and from deleting it to create it again.
    pub(super) fn is_locked_for(&self, asked: Asked<'_>) -> bool {
        self.pause_locked && asked.caller.is_some_and(|caller| caller.owners_under_terms.contains(&self.spec.owner))
    }
}
