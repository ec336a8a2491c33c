//! Issues a token for a quote. A claim can wait for the next allowance.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
};

use andante_api::v1::ClaimStatus;
use andante_campaign::{book::CampaignState, controller::schedule::Moment, explain::LostReason};

use super::{Cell, CellSettings, HolderState, ScoreQuery, TakeRefused, Taken};

/// After a claim has waited in vain, the cell makes no bids without a token for this long.
const PAUSE_MS: u64 = 1_000;

#[derive(Default)]
pub(super) struct State {
    /// A claim or another node has found no token since the actor's previous step.
    waits: AtomicBool,
    /// Until this monotonic time, free money alone is no reason to bid.
    paused_until_ms: AtomicU64,
    /// Until this time in UTC, the daily cap leaves nothing for another allowance.
    capped_until_ms: AtomicU64,
    /// The number of [`WaitingClaim`]s.
    waiting: AtomicU32,
}

/// A claim on this node that waits for a token. While one exists, the cell bids only from its own tokens.
///
/// Pacing counts a claim only when it gets its token. Without this brake, slow allowances would look like a model that
/// seldom follows the scores, and the campaign would answer with even higher ones.
pub struct WaitingClaim(Arc<Cell>);

impl WaitingClaim {
    /// The claim waits until this value is dropped.
    pub fn new(cell: Arc<Cell>) -> Self {
        cell.activity().claims.waiting.fetch_add(1, Ordering::Relaxed);
        Self(cell)
    }
}

impl Drop for WaitingClaim {
    fn drop(&mut self) {
        self.0.activity().claims.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Why a claim got no token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimRefused {
    /// The claim has failed with this status.
    Final(ClaimStatus),
    /// The shard's leader may have a token, or a later attempt may find one.
    NotYet,
}

impl Cell {
    /// Issues a token for a bid that was made at this `revision` of the campaign.
    ///
    /// If the leader has no token, it calls `awaits_allowance` to ask its book whether more tokens will come (see
    /// [`Cell::awaits_allowance`]). If they will, the caller may try again. Otherwise the budget is used up, and the refusal is
    /// final.
    pub fn claim(
        &self,
        query: &ScoreQuery,
        revision: u32,
        awaits_allowance: impl FnOnce() -> bool,
    ) -> Result<Taken, ClaimRefused> {
        // The checks and the take use the same settings, so that the token has the price of this revision.
        let view = self.view.load();
        let settings = &*view.settings;
        check_quote(settings, query.now_ms, revision)?;
        let lacks_token = |taken: Result<Taken, TakeRefused>| {
            matches!(taken, Err(TakeRefused::NotServing | TakeRefused::NoAllowance))
        };
        let mut taken = self.try_take(query, settings);
        if self.shard.hosts_actors() && lacks_token(taken) {
            // Read the book, and then try again before refusing. An allowance may have been installed in between.
            let is_awaited = awaits_allowance();
            taken = self.try_take(query, settings);
            if lacks_token(taken) {
                return Err(self.request_allowance(is_awaited));
            }
        }
        match taken {
            Ok(taken) => {
                self.traffic().claimed();
                self.schedule().wake();
                Ok(taken)
            }
            Err(TakeRefused::FrequencyCap) => Err(ClaimRefused::Final(ClaimStatus::FrequencyCap)),
            Err(_) => Err(ClaimRefused::NotYet),
        }
    }

    /// Issues a token for a claim that another node has passed on to this leader. It refuses if the leader's token throttle
    /// shows that the campaign is too far ahead of its plan, and otherwise calls [`Cell::claim`].
    pub fn claim_for_peer(
        &self,
        query: &ScoreQuery,
        revision: u32,
        awaits_allowance: impl FnOnce() -> bool,
    ) -> Result<Taken, ClaimRefused> {
        if self.inbox().admits_take(query.now_ms) {
            return self.claim(query, revision, awaits_allowance);
        }
        check_quote(&self.view.load().settings, query.now_ms, revision)?;
        self.traffic().throttled();
        self.schedule().wake();
        Err(ClaimRefused::Final(ClaimStatus::NoBudget))
    }

    /// Handles a claim that found no token on the leader. If another allowance can be expected (`is_awaited`), it asks the
    /// actor for one and lets the claim retry. Otherwise, or during a quarantine, the claim fails for good.
    fn request_allowance(&self, is_awaited: bool) -> ClaimRefused {
        if self.state() == HolderState::Quarantined {
            return ClaimRefused::Final(ClaimStatus::Unavailable);
        }
        if !is_awaited {
            self.traffic().lost(LostReason::NoAllowance);
            return ClaimRefused::Final(ClaimStatus::NoBudget);
        }
        self.wait_for_allowance();
        ClaimRefused::NotYet
    }

    /// Makes the actor step at the next tick and request an allowance for the leader's cell.
    pub(super) fn wait_for_allowance(&self) {
        self.activity().claims.waits.store(true, Ordering::Relaxed);
        self.schedule().wake_now();
    }

    /// Whether the cell on the leader `node_id` can expect more tokens. It can if money is free or is about to be given
    /// back by a shrink, if its allowance has tokens left, or if the book has a grant that the cell has not installed yet.
    pub fn awaits_allowance(&self, campaign: &CampaignState, node_id: u64, now_ms: u64) -> bool {
        let (_, installed) = self.tokens().newest_installed();
        let has_free_money = campaign.free_micros() >= campaign.spec.price_micros && !self.is_capped(now_ms);
        has_free_money
            || self.tokens().has_shrinks()
            || self.tokens().block().is_some_and(|block| block.has_left())
            || campaign.open.range(installed + 1..).any(|(_, allowance)| allowance.holder.node_id == node_id)
    }

    /// Whether the daily cap or late plays leave nothing for another allowance, as the campaign's actor saw it at its
    /// latest step.
    pub fn is_capped(&self, now_ms: u64) -> bool {
        now_ms < self.capped_until_ms()
    }

    pub(super) fn capped_until_ms(&self) -> u64 {
        self.activity.get().map_or(0, |activity| activity.claims.capped_until_ms.load(Ordering::Relaxed))
    }

    /// Stores the actor's [`Decision::capped_until_ms`](andante_campaign::controller::Decision::capped_until_ms).
    pub(crate) fn set_capped_until(&self, until_ms: u64) {
        if self.capped_until_ms() != until_ms {
            self.activity().claims.capped_until_ms.store(until_ms, Ordering::Relaxed);
        }
    }

    /// Counts the loss of a claim that has waited until its deadline. For the next `PAUSE_MS`, the cell does not bid in the
    /// hope of a new allowance.
    pub fn claim_timed_out(&self, monotonic_ms: u64) {
        self.traffic().lost(LostReason::NoAllowance);
        self.activity().claims.paused_until_ms.store(monotonic_ms + PAUSE_MS, Ordering::Relaxed);
    }

    /// Whether a claim that arrives now would soon get a token from a new allowance.
    pub(super) fn can_get_allowance(&self, at: Moment) -> bool {
        !self.funds.is_nothing_free()
            && !self.is_capped(at.now_ms)
            && matches!(self.state(), HolderState::Dormant | HolderState::Running)
            && at.monotonic_ms >= self.activity().claims.paused_until_ms.load(Ordering::Relaxed)
    }

    /// Whether earlier claims on this node are first in line for the next tokens.
    pub(super) fn has_claims_in_line(&self) -> bool {
        self.activity().claims.waiting.load(Ordering::Relaxed) > 0
    }

    /// Whether a claim waits for an allowance.
    pub(crate) fn has_waiting_claim(&self) -> bool {
        self.activity().claims.waits.load(Ordering::Relaxed)
    }

    /// Returns whether a claim waits for an allowance, and clears the flag. A claim that still waits sets it at its next
    /// attempt.
    pub(crate) fn take_waiting_claim(&self) -> bool {
        self.activity().claims.waits.swap(false, Ordering::Relaxed)
    }
}

/// Checks that the campaign still runs with the settings of this `revision`.
fn check_quote(settings: &CellSettings, now_ms: u64, revision: u32) -> Result<(), ClaimRefused> {
    // A quote has only the low bits of the revision.
    let edits = (settings.revision as u32).wrapping_sub(revision) as i32;
    if edits < 0 {
        // The bid was made after a change of the campaign, and that change has not reached this node yet.
        Err(ClaimRefused::NotYet)
    } else if !settings.active || now_ms >= settings.end_ms {
        Err(ClaimRefused::Final(ClaimStatus::NotRunning))
    } else if edits > 0 {
        Err(ClaimRefused::Final(ClaimStatus::CampaignChanged))
    } else {
        Ok(())
    }
}
