//! Remembers the owner and the daily cap under which tokens were issued.
//!
//! An allowance holds its price and its billing rule. The owner and the cap seldom change, so a campaign has one
//! [`TokenTerms`] for all allowances of a day that share them. It also says until when that day can change, which is
//! what statements and deletions wait for.
//!
//! Allowances from before feature level 5 have no such record. The first grant or change at level 5 gives them one
//! with the settings of that moment.

use std::borrow::Cow;

use andante_machine::mutant;

use crate::{
    book::{
        CampaignState,
        allowance::Allowance,
        limits::{ALLOWANCE_LIFE_MAX_MS, HOLD_MAX_MS, LATE_WINDOW_MAX_MS, TIME_MAX_MS, TOKEN_TERMS_MAX},
    },
    proto::{Day, TokenTerms},
};

/// The dates of two time zones differ by at most this many days.
const ZONES_APART_DAYS: u32 = 2;
/// A token's hold time ends at most this long after its grant.
const BILLABLE_MAX_MS: u64 = ALLOWANCE_LIFE_MAX_MS + HOLD_MAX_MS;

impl CampaignState {
    /// The terms of all allowances whose tokens may still be known, oldest first.
    pub fn terms_so_far(&self) -> Cow<'_, [TokenTerms]> {
        self.assumed_terms(TIME_MAX_MS).map_or(Cow::Borrowed(&self.token_terms[..]), |assumed| vec![assumed].into())
    }

    /// The day of a new allowance, if the campaign's time zone has this date. After a change to a zone further west,
    /// the current day lasts until that zone has finished it too.
    pub fn day_for(&self, date: u32) -> u32 {
        // A larger distance comes from a wrong clock.
        if self.earliest_day.saturating_sub(date) <= ZONES_APART_DAYS { date.max(self.earliest_day) } else { date }
    }

    /// The terms of the allowances that were granted up to `now_ms`, if they have no record.
    fn assumed_terms(&self, now_ms: u64) -> Option<TokenTerms> {
        if !self.token_terms.is_empty() || self.next_allowance == 1 {
            return None;
        }
        let stopped_ms = if self.ended_ms > 0 { self.ended_ms } else { now_ms };
        let issued_ms = (stopped_ms + ALLOWANCE_LIFE_MAX_MS).min(self.spec.end_ms);
        let latest = self.open.values().chain(self.closed.values()).max_by_key(|allowance| allowance.number);
        let window_ms = self.longest_late_window_ms;
        Some(TokenTerms {
            from_allowance: 1,
            owner: self.spec.owner.clone(),
            daily_cap_micros: self.spec.daily_cap_micros,
            day: latest.map(|allowance| allowance.first_day()),
            last_day: Day::in_utc(issued_ms).number + 1,
            late_until_ms: late_until_ms(issued_ms + HOLD_MAX_MS, window_ms),
            assumed_window_ms: Some(window_ms),
        })
    }

    /// Records the terms of allowances that have none. The caller must call it before the settings change.
    pub(super) fn record_missing_terms(&mut self, now_ms: u64) {
        self.token_terms.extend(self.assumed_terms(now_ms));
    }

    /// Records the terms of a new allowance. The campaign's tail has no allowance below `first_in_tail`.
    pub(super) fn record_terms(&mut self, allowance: &Allowance, first_in_tail: u32) {
        let day = allowance.first_day();
        let last_day = allowance.day_of(u64::MAX);
        let spec = &self.spec;
        let late_until_ms = late_until_ms(allowance.promised_until_ms(), allowance.late_window_ms);
        let is_crowded = self.token_terms.len() >= TOKEN_TERMS_MAX / 2;
        let fits = |last: &&mut TokenTerms| {
            let is_lowered = limit(spec.daily_cap_micros) < limit(last.daily_cap_micros);
            last.begins_on(day.number) && last.owner == spec.owner && (!is_lowered || is_crowded)
        };
        if let Some(last) = self.token_terms.last_mut().filter(fits) {
            if limit(spec.daily_cap_micros) > limit(last.daily_cap_micros) {
                last.daily_cap_micros = spec.daily_cap_micros;
            }
            (last.day, last.last_day) = (Some(day), last.last_day.max(last_day));
            last.late_until_ms = last.late_until_ms.max(late_until_ms);
            return;
        }
        self.token_terms.push(TokenTerms {
            from_allowance: allowance.number,
            owner: spec.owner.clone(),
            daily_cap_micros: spec.daily_cap_micros,
            day: Some(day),
            last_day,
            late_until_ms,
            assumed_window_ms: None,
        });
        self.drop_unused_terms(first_in_tail);
    }

    /// Drops the terms that no known token needs. A later record of the same day may have raised an earlier one's cap.
    fn drop_unused_terms(&mut self, first_in_tail: u32) {
        let all = std::mem::take(&mut self.token_terms);
        for (position, terms) in all.iter().enumerate() {
            let is_used = all.get(position + 1).is_none_or(|next| {
                let numbers = terms.from_allowance..next.from_allowance;
                self.open.range(numbers.clone()).chain(self.closed.range(numbers)).next().is_some()
                    || terms.late_until_ms > 0 && first_in_tail < next.from_allowance
            });
            let shares_day = |kept: &TokenTerms| terms.day.is_some_and(|day| kept.begins_on(day.number));
            if is_used || self.token_terms.last().is_some_and(shares_day) {
                self.token_terms.push(terms.clone());
            }
        }
    }

    /// The terms of an allowance, followed by the later ones. It is empty if the campaign has recorded none.
    pub(super) fn terms_from(&self, number: u32) -> &[TokenTerms] {
        &self.token_terms[self.token_terms.partition_point(|terms| terms.from_allowance <= number).saturating_sub(1)..]
    }

    /// Who pays for the tokens of an allowance.
    #[inline]
    pub(super) fn payer(&self, number: u32) -> &str {
        match self.terms_from(number).first() {
            Some(terms) if terms.owner != self.spec.owner && !mutant!(PresentOwnerPays) => &terms.owner,
            _ => &self.spec.owner,
        }
    }

    /// Whether the owner of an allowance was recorded at its grant.
    pub(super) fn knows_payer(&self, number: u32) -> bool {
        self.terms_from(number).first().is_some_and(|terms| terms.assumed_window_ms.is_none())
    }

    /// The daily cap for the late plays of an allowance, or `u64::MAX`. It is the cap of its grant, unless the campaign
    /// has run under a higher one later on the same day.
    pub(super) fn cap_micros_of(&self, number: u32) -> u64 {
        let Some((own, later)) = self.terms_from(number).split_first() else {
            return limit(self.spec.daily_cap_micros);
        };
        let same_day = later.iter().filter(|later| later.day.is_some_and(|day| own.begins_on(day.number)));
        same_day.map(|terms| limit(terms.daily_cap_micros)).fold(limit(own.daily_cap_micros), u64::max)
    }

    /// When the last recorded late window ends, or 0.
    pub(super) fn late_until_ms(&self) -> u64 {
        self.token_terms.iter().map(|terms| terms.late_until_ms).max().unwrap_or(0)
    }

    /// Keeps a new time zone from going back behind the latest day with tokens, or to that day once it has ended.
    pub(super) fn keep_day(&mut self, now_ms: u64) {
        if let Some(day) = self.token_terms.last().and_then(|terms| terms.day) {
            let reached = day.number + u32::from(now_ms >= day.ends_ms);
            self.earliest_day = self.earliest_day.max(reached).min(Day::in_utc(now_ms).number + 1);
        }
    }

    /// Whether its terms have times that only a clock ahead of `now_ms` can have written.
    pub(super) fn has_terms_after(&self, now_ms: u64) -> bool {
        self.late_until_ms() > self.latest_window_end_ms(now_ms) || self.earliest_day > Day::in_utc(now_ms).number + 1
    }

    /// Moves those times back.
    pub(super) fn move_terms_back(&mut self, now_ms: u64) {
        let latest_ms = self.latest_window_end_ms(now_ms);
        self.token_terms.iter_mut().for_each(|terms| terms.late_until_ms = terms.late_until_ms.min(latest_ms));
        self.earliest_day = self.earliest_day.min(Day::in_utc(now_ms).number + 1);
    }

    fn latest_window_end_ms(&self, now_ms: u64) -> u64 {
        late_until_ms(now_ms + BILLABLE_MAX_MS, self.longest_late_window_ms)
    }

    /// Its terms for a restore after which no old token is valid. Only the latest day matters then.
    pub(super) fn terms_without_tokens(&self) -> Vec<TokenTerms> {
        let without_tokens = |last: &TokenTerms| TokenTerms {
            from_allowance: 1,
            late_until_ms: 0,
            assumed_window_ms: None,
            ..last.clone()
        };
        Vec::from_iter(self.token_terms.last().map(without_tokens))
    }

    pub(super) fn has_valid_terms(&self) -> bool {
        let is_valid = |terms: &TokenTerms| {
            terms.from_allowance < self.next_allowance
                && terms.day.is_none_or(Day::is_valid)
                && terms.late_until_ms <= late_until_ms(TIME_MAX_MS + BILLABLE_MAX_MS, LATE_WINDOW_MAX_MS)
                && terms.assumed_window_ms.unwrap_or(0) <= LATE_WINDOW_MAX_MS
        };
        self.token_terms.iter().all(is_valid)
            && self.token_terms.is_sorted_by(|a, b| a.from_allowance < b.from_allowance)
    }
}

impl TokenTerms {
    fn begins_on(&self, day: u32) -> bool {
        self.assumed_window_ms.is_none() && self.day.is_some_and(|own| own.number == day)
    }
}

/// A daily cap as a limit that can be compared.
fn limit(daily_cap_micros: u64) -> u64 {
    if daily_cap_micros == 0 { u64::MAX } else { daily_cap_micros }
}

/// The end of a late window, in whole seconds as a tail has it. It is 0 without a window.
fn late_until_ms(promised_until_ms: u64, window_ms: u64) -> u64 {
    if window_ms == 0 { 0 } else { (promised_until_ms + window_ms).next_multiple_of(1_000) }
}
