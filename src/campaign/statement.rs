//! Decides when the money of a period is final, and whether a part of it may be lost.
//!
//! A period is final for an owner once its last day is over everywhere and the book has forgotten all of that owner's
//! tokens of those days. Both depend only on the terms with which the tokens were issued, so no later change of a
//! campaign reopens a period.

use std::ops::RangeInclusive;

use andante_machine::mutant;

use crate::{
    book::CampaignState,
    day::{DAY_MS, HOUR_MS},
    history::{Dimension, SpendHistory},
    limits::{ALLOWANCE_LIFE_MAX_MS, HISTORY_KEPT_MS, HOLD_MAX_MS, SKEW_MARGIN_MAX_MS},
    proto::{LostTime, TokenTerms},
    request::admits,
};

/// How far the westernmost time zone is behind UTC, and the easternmost one ahead of it.
const WEST_MS: u64 = 12 * HOUR_MS;
const EAST_MS: u64 = 14 * HOUR_MS;

/// The owners and the days of a statement.
#[derive(Debug, Clone, Copy)]
pub struct Period<'a> {
    /// An empty list means all owners.
    pub owners: &'a [String],
    /// The first day, counted from 1970.
    pub first_day: u32,
    /// The last day.
    pub last_day: u32,
    /// The time of the statement.
    pub now_ms: u64,
}

/// Whether the money of a period can still change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Finality {
    /// Whether it cannot.
    pub is_final: bool,
    /// From when on it is expected to be final.
    pub from_ms: u64,
}

impl Period<'_> {
    /// Until when a campaign can bill or credit money of the period, or 0 if it no longer can. `first_window_end_ms` is
    /// the end of the oldest late window that its shard still has open.
    pub fn open_until_ms(
        &self,
        state: &CampaignState,
        history: &SpendHistory,
        first_window_end_ms: Option<u64>,
    ) -> u64 {
        if state.spec.counts_plays {
            return 0;
        }
        let all = state.terms_so_far();
        let mut open_until_ms = 0;
        for (position, terms) in all.iter().enumerate().filter(|(_, terms)| self.covers(terms, state, history)) {
            let numbers = terms.from_allowance..all.get(position + 1).map_or(u32::MAX, |next| next.from_allowance);
            let known = state.open.range(numbers.clone()).chain(state.closed.range(numbers)).map(|(_, known)| known);
            let known =
                known.filter(|known| known.day_of(0) <= self.last_day && known.day_of(u64::MAX) >= self.first_day);
            open_until_ms = known.filter_map(|known| known.bills_until_ms()).fold(open_until_ms, u64::max);
            let at_most_ms = terms.assumed_window_ms.map(|window_ms| billable_until_ms(self.last_day) + window_ms);
            let until_ms = terms.late_until_ms.min(at_most_ms.unwrap_or(u64::MAX));
            // An outage can keep the shard from ending a window on time.
            let is_remembered = first_window_end_ms.is_some_and(|end_ms| end_ms <= until_ms);
            if self.now_ms < until_ms + SKEW_MARGIN_MAX_MS || is_remembered {
                open_until_ms = open_until_ms.max(until_ms);
            }
        }
        open_until_ms
    }

    /// Whether tokens with these terms may belong to the statement.
    fn covers(&self, terms: &TokenTerms, state: &CampaignState, history: &SpendHistory) -> bool {
        let is_assumed = terms.assumed_window_ms.is_some();
        let first_day = match terms.day {
            Some(day) if !is_assumed => day.number,
            _ => (state.created_ms / DAY_MS).saturating_sub(1) as u32,
        };
        if first_day > self.last_day || terms.last_day < self.first_day {
            return false;
        }
        let is_former = terms.owner != state.spec.owner && mutant!(FinalIgnoresFormerOwner);
        // The reversal of a token without a recorded owner can credit anyone whom the campaign has billed.
        admits(self.owners, &terms.owner) && !is_former
            || is_assumed && history.periods(Dimension::Day).any(|day| admits(self.owners, day.owner))
    }
}

/// The finality of a period. `open_until_ms` is the highest [`Period::open_until_ms`] of all campaigns.
pub fn finality(last_day: u32, open_until_ms: u64, now_ms: u64) -> Finality {
    let over_ms = billable_until_ms(last_day) + SKEW_MARGIN_MAX_MS;
    Finality {
        is_final: now_ms >= over_ms && (open_until_ms == 0 || mutant!(MonthClosesEarly)),
        from_ms: over_ms.max(open_until_ms + SKEW_MARGIN_MAX_MS),
    }
}

/// The last day whose statements may be final at this time.
pub fn last_day_over(now_ms: u64) -> u32 {
    (now_ms.saturating_sub(billable_until_ms(0)) / DAY_MS) as u32
}

/// Whether a history with money of this day may have expired. That happens at the earliest a fixed time after the day has
/// begun anywhere.
pub fn may_have_expired(day: u32, now_ms: u64) -> bool {
    u64::from(day.saturating_sub(1)) * DAY_MS + HISTORY_KEPT_MS < now_ms
}

/// Whether the commands of a lost time may have billed or credited money of these days, in any time zone.
pub fn concerns(lost: &LostTime, days: &RangeInclusive<u32>) -> bool {
    lost.from_ms <= billable_until_ms(*days.end()).saturating_add(lost.late_window_ms)
        && u64::from(*days.start()) * DAY_MS <= lost.until_ms.saturating_add(EAST_MS + ALLOWANCE_LIFE_MAX_MS)
}

/// The latest time at which a token of this day can bill without being late. It allows for the westernmost time zone,
/// for an allowance that lasts beyond midnight, and for the longest hold time.
fn billable_until_ms(day: u32) -> u64 {
    (u64::from(day) + 1) * DAY_MS + WEST_MS + ALLOWANCE_LIFE_MAX_MS + HOLD_MAX_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_day_after_the_last_one_that_is_over_is_final() {
        for now_ms in (100 * DAY_MS..102 * DAY_MS).step_by(HOUR_MS as usize) {
            let last = last_day_over(now_ms);
            assert!(finality(last, 0, now_ms + SKEW_MARGIN_MAX_MS).is_final);
            assert!(!finality(last + 1, 0, now_ms).is_final);
        }
    }
}
