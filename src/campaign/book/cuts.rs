//! Keeps a cut from taking the money of late plays.
//!
//! A lower budget must cover the late plays that may still come. New placements could spend that money first, so a cut
//! also begins a [`CutReserve`], which grants must leave. It is the price of all earlier tokens that can still bill
//! late. It grows when their allowances close, and shrinks when they bill, become void or leave their window.
//!
//! The sums wrap around, so that they stay exact even if the tokens are worth more than 64 bits can hold.

use crate::{
    book::{
        Book, CampaignState, Effect, allowance::Allowance, limits::RECALL_MS, refusals::Refused, tails, unsaved::Part,
    },
    proto::{CutReserve, Spec},
};

/// A holder has returned the unissued tokens of an allowance this long after it could last issue one.
const RETURNED_AFTER_MS: u64 = 10 * RECALL_MS;

/// An allowance with a late window.
struct Awaited {
    number: u32,
    /// The last day to which one of its tokens may belong.
    last_day: u32,
    /// The price of its tokens that can bill late. It is 0 while the allowance is open.
    micros: u64,
}

impl CampaignState {
    /// The money that cuts keep from grants, in the daily cap of a day or else in the budget.
    pub fn cut_reserve_micros(&self, day: Option<u32>) -> u64 {
        self.cut_reserves.iter().find(|reserve| reserve.day == day).map_or(0, |reserve| reserve.micros)
    }
}

impl CutReserve {
    fn covers(&self, number: u32) -> bool {
        (self.from_allowance..self.below_allowance).contains(&number)
    }
}

impl Book {
    /// Checks that a new budget covers the money that is billed and reserved. With `keeps_terms`, a cut must also leave
    /// the money for late plays, unless the caller accepts their loss.
    pub(super) fn check_budget(
        &self,
        state: &CampaignState,
        spec: &Spec,
        keeps_terms: bool,
        accepted_loss_micros: Option<u64>,
    ) -> Result<(), Refused> {
        let used_micros = state.ledger.lowest_budget_micros();
        let is_cut = keeps_terms && spec.budget_micros < state.spec.budget_micros;
        let needed_micros = used_micros + if is_cut { self.awaited_micros(state) } else { 0 };
        let lowest_micros = if accepted_loss_micros.is_some() { used_micros } else { needed_micros };
        if spec.budget_micros < lowest_micros {
            return Err(Refused::budget_too_low(lowest_micros.max(spec.price_micros)));
        }
        Refused::unless_accepted(needed_micros.saturating_sub(spec.budget_micros), accepted_loss_micros.unwrap_or(0))
    }

    /// The budget below which a cut would surely be refused at this time. It leaves out the reserved money that a recall
    /// might free. No command depends on it.
    pub fn lowest_budget_micros(&self, state: &CampaignState, now_ms: u64) -> u64 {
        let issued = state.open.values().filter(|open| open.issue_until_ms + RETURNED_AFTER_MS < now_ms);
        let issued_micros: u64 = issued.map(|open| open.outstanding_micros()).sum();
        state.ledger.settled_micros() + issued_micros + self.awaited_micros(state)
    }

    /// The free money that a campaign's late plays could still bill. This may read its whole tail.
    pub(super) fn awaited_micros(&self, state: &CampaignState) -> u64 {
        let free_micros = state.money().free_micros();
        let mut allowances = self.awaited(state);
        let mut micros = 0;
        while micros < free_micros
            && let Some(allowance) = allowances.next()
        {
            micros = micros.saturating_add(allowance.micros);
        }
        micros.min(free_micros)
    }

    fn awaited<'a>(&'a self, state: &'a CampaignState) -> impl Iterator<Item = Awaited> + 'a {
        let price = |count: u32, price_micros: u64| price_micros.wrapping_mul(count.into());
        let known = move |known: &Allowance| Awaited {
            number: known.number,
            last_day: known.day_of(u64::MAX),
            micros: if known.is_open() { 0 } else { price(known.unused(), known.price_micros) },
        };
        let forgotten = tails::all(state.id(), &self.archive).map(move |forgotten| Awaited {
            number: forgotten.number,
            last_day: forgotten.day_of(u64::MAX),
            micros: price(forgotten.unused(), forgotten.price_micros),
        });
        let late = state.open.values().chain(state.closed.values()).filter(|known| known.late_window_ms > 0);
        late.map(move |allowance| known(allowance)).chain(forgotten)
    }

    /// A campaign's reserves after a change to the `new` settings.
    ///
    /// An earlier end and a shorter late window count as cuts of the budget. The first makes pacing spend the budget
    /// before the late plays can come, and the second lowers the late reserve.
    pub(super) fn cut_reserves_after(&self, state: &CampaignState, new: &Spec) -> Vec<CutReserve> {
        let old = &state.spec;
        let mut reserves = state.cut_reserves.clone();
        if old.counts_plays {
            return reserves;
        }
        if new.budget_micros < old.budget_micros || new.end_ms < old.end_ms || new.late_window_ms < old.late_window_ms {
            reserves.retain(|reserve| reserve.day.is_some());
            reserves.extend(self.cut_reserve(state, None));
        }
        if new.daily_cap_micros > 0 && (old.daily_cap_micros == 0 || new.daily_cap_micros < old.daily_cap_micros) {
            reserves.retain(|reserve| reserve.day.is_none());
            // The latest allowance may have lasted beyond midnight.
            let latest = state.terms_so_far().last().and_then(|terms| terms.day);
            let days = latest.into_iter().flat_map(|day| [day.number, day.number + 1]);
            reserves.extend(days.filter_map(|day| self.cut_reserve(state, Some(day))));
        }
        reserves
    }

    /// The reserve for the allowances of a day, or for all of them. There is none if no allowance has a late window.
    fn cut_reserve(&self, state: &CampaignState, day: Option<u32>) -> Option<CutReserve> {
        let of_day = self.awaited(state).filter(|allowance| day.is_none_or(|day| allowance.last_day >= day));
        let from_allowance = of_day.map(|allowance| allowance.number).min()?;
        let reserve = CutReserve { day, from_allowance, below_allowance: state.next_allowance, micros: 0 };
        Some(CutReserve { micros: self.covered_micros(state, &reserve), ..reserve })
    }

    fn covered_micros(&self, state: &CampaignState, reserve: &CutReserve) -> u64 {
        let covered = self.awaited(state).filter(|allowance| reserve.covers(allowance.number));
        covered.fold(0, |sum, allowance| sum.wrapping_add(allowance.micros))
    }

    /// Adds to the reserves that cover an allowance with a late window, or subtracts from them. A reserve is dropped once
    /// it is empty and cannot grow again.
    pub(super) fn change_cut_reserves(&mut self, at: u32, number: u32, micros: i64) {
        if !self.state(at).cut_reserves.iter().any(|reserve| reserve.covers(number)) {
            return;
        }
        let CampaignState { key, incarnation, ref open, ref mut cut_reserves, .. } = *self.state_mut(at);
        cut_reserves.retain_mut(|reserve| {
            if reserve.covers(number) {
                reserve.micros = reserve.micros.wrapping_add_signed(micros);
            }
            reserve.micros > 0 || open.keys().any(|open| reserve.covers(*open))
        });
        self.mark_unsaved(at, Part::Ledger);
        self.effects.events.push(Effect::CutReserveChanged { key, incarnation });
    }

    pub(super) fn check_cut_reserves(&self, state: &CampaignState) -> Result<(), String> {
        if state.cut_reserves.iter().all(|reserve| reserve.micros == self.covered_micros(state, reserve)) {
            return Ok(());
        }
        Err(format!("campaign {}: the reserve of a cut differs from the price of its tokens", state.spec.name))
    }
}
