//! What the tokens of a campaign may still bill. Nothing here depends on the campaign's present settings.

use crate::book::{Book, request::admits, tails};

impl Book {
    /// The most that these owners may still be billed for the tokens of a campaign. That is the price of each open token,
    /// and of each unbilled one whose late window lasts at this time.
    pub fn billable_micros(&self, key: u64, owners: &[String], now_ms: u64) -> u64 {
        let Some(state) = self.stored(key).map(|stored| stored.state()) else { return 0 };
        if state.spec.counts_plays {
            return 0;
        }
        let all_terms = state.terms_so_far();
        let is_theirs = |number: u32| {
            let terms = all_terms.iter().rfind(|terms| terms.from_allowance <= number);
            terms.is_some_and(|terms| admits(owners, &terms.owner))
        };
        let mut micros = 0u64;
        for allowance in state.open.values().filter(|allowance| is_theirs(allowance.number)) {
            micros = micros.saturating_add(allowance.outstanding_micros());
        }
        let closed = state.closed.values().filter(|allowance| allowance.late_window_ms > 0);
        let remembered = closed.map(|allowance| allowance.remembered(0, false));
        for allowance in remembered.chain(tails::all(state.id(), &self.archive)) {
            if is_theirs(allowance.number) && now_ms < allowance.until_s.saturating_mul(1_000) {
                micros = micros.saturating_add(u64::from(allowance.unused()).saturating_mul(allowance.price_micros));
            }
        }
        micros
    }
}
