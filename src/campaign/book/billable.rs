//! What the tokens of a campaign may still bill. Each counts at its own price, for its own owner.

use crate::{
    book::{Book, CampaignState, request::admits, tails},
    proto::{Exposure, State},
};

impl State {
    /// Whether a campaign in this state, whose flight has this end, may still make placements now or later.
    pub fn may_place(self, end_ms: u64, now_ms: u64) -> bool {
        matches!(self, Self::Active | Self::Paused) && now_ms < end_ms
    }
}

impl Book {
    /// What a campaign's allowances mean for the credit of its present or former owners.
    pub fn exposure(&self, state: &CampaignState, owners: &[String], now_ms: u64) -> Exposure {
        if state.spec.counts_plays {
            return Exposure::default();
        }
        if !admits(owners, &state.spec.owner) || !state.state.may_place(state.spec.end_ms, now_ms) {
            return Exposure { billable_micros: self.billable_micros(state, owners, now_ms), held_back_micros: 0 };
        }
        let over_ms = state.spec.end_ms + state.longest_late_window_ms;
        let without_tokens = state.open.values().filter(|allowance| allowance.bills_until_ms().is_none());
        let held_back = without_tokens.filter(|allowance| allowance.promised_until_ms() >= over_ms);
        Exposure { billable_micros: 0, held_back_micros: held_back.map(|held| held.outstanding_micros()).sum() }
    }

    /// The most that these owners may still be billed for the tokens of a campaign. That is the price of each open token,
    /// and of each unbilled one whose late window lasts at this time.
    fn billable_micros(&self, state: &CampaignState, owners: &[String], now_ms: u64) -> u64 {
        let all_terms = state.terms_so_far();
        let is_theirs = |number: u32| {
            let terms = all_terms.iter().rfind(|terms| terms.from_allowance <= number);
            terms.is_some_and(|terms| admits(owners, &terms.owner))
        };
        let mut micros = 0u64;
        let open = state.open.values().filter(|allowance| allowance.bills_until_ms().is_some());
        for allowance in open.filter(|allowance| is_theirs(allowance.number)) {
            micros = micros.saturating_add(allowance.outstanding_micros());
        }
        let closed =
            state.closed.values().filter(|closed| closed.late_window_ms > 0 && closed.bills_until_ms().is_some());
        let remembered = closed.map(|allowance| allowance.remembered(0, false));
        for allowance in remembered.chain(tails::all(state.id(), &self.archive)) {
            if is_theirs(allowance.number) && now_ms < allowance.until_s.saturating_mul(1_000) {
                micros = micros.saturating_add(u64::from(allowance.unused()).saturating_mul(allowance.price_micros));
            }
        }
        micros
    }
}
