//! Counts what becomes of silent tokens. A token is *silent* if its allowance has closed before any report of its play,
//! and its late window is open. `apply` decides nothing by these counts. Pacing reads them.

use std::sync::Arc;

use crate::{
    book::{
        Book, CampaignState,
        allowance::Allowance,
        day::{DAY_MS, HOUR_MS},
        late::{advance, age_and_weight},
        limits::ALLOWANCE_LIFE_MAX_MS,
        tails::{self, remembered::Remembered},
    },
    proto::Silences,
};

/// The report that ends a token's silence.
#[derive(Clone, Copy)]
pub(super) enum Report {
    Played,
    /// The play was skipped, short or not used.
    Dropped,
    /// A play that counted as dropped was long enough after all.
    PlayedAfterSkip,
}

/// The tokens of one closed allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClosedTokens {
    pub(crate) tokens: u32,
    /// Those without a report of their play, and those that have billed.
    pub(crate) silent: u32,
    pub(crate) billed: u32,
    pub(crate) price_micros: u64,
    /// When the last of them could have been issued.
    pub(crate) issued_ms: u64,
    /// The end of their late window if they have one, and otherwise of their hold time.
    pub(crate) bills_until_ms: u64,
    pub(crate) has_window: bool,
    /// The day whose cap they bill against.
    pub(crate) day: u32,
}

impl ClosedTokens {
    fn of(allowance: &Allowance) -> Self {
        Self {
            tokens: allowance.n,
            silent: allowance.silent(),
            billed: allowance.settled_count,
            price_micros: allowance.price_micros,
            issued_ms: allowance.issue_until_ms,
            bills_until_ms: allowance.promised_until_ms() + allowance.late_window_ms,
            has_window: allowance.late_window_ms > 0,
            day: allowance.first_day().number,
        }
    }

    /// A tail knows only the day of an allowance and the end of its window. The campaign's settings give the exact time,
    /// unless they have changed since. The tokens then count as issued as late as possible, but not after `latest_ms`.
    fn of_tail(allowance: &Remembered, state: &CampaignState, latest_ms: u64) -> Self {
        let bills_until_ms = allowance.until_s.saturating_mul(1_000);
        let by_settings_ms = bills_until_ms.saturating_sub(state.spec.hold_ms + state.spec.late_window_ms);
        let day = state.terms_from(allowance.number).first().and_then(|terms| terms.day);
        let day = day.filter(|day| day.number == allowance.day);
        let ends_ms = day.map_or((u64::from(allowance.day) + 1) * DAY_MS, |day| day.ends_ms);
        let possible_ms = ends_ms.saturating_sub(DAY_MS + HOUR_MS)..=ends_ms.min(latest_ms) + ALLOWANCE_LIFE_MAX_MS;
        Self {
            tokens: allowance.n,
            silent: allowance.silent(),
            billed: allowance.billed(),
            price_micros: allowance.price_micros,
            issued_ms: if possible_ms.contains(&by_settings_ms) { by_settings_ms } else { ends_ms.min(latest_ms) },
            bills_until_ms,
            has_window: true,
            day: allowance.day,
        }
    }
}

impl Silences {
    /// Moves on to the period of this time.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        advance(&mut self.period, now_ms, &mut self.silent, &mut [&mut self.played, &mut self.dropped]);
    }

    /// Counts tokens that have become silent.
    pub(crate) fn begin(&mut self, tokens: u32, issued_ms: u64, now_ms: u64) {
        self.advance(now_ms);
        let (age, weight) = age_and_weight(self.period, issued_ms);
        self.silent[age] = self.silent[age].saturating_add(weight * u64::from(tokens));
    }

    /// Counts the report of a silent token.
    pub(super) fn end(&mut self, report: Report, issued_ms: u64, now_ms: u64) {
        self.advance(now_ms);
        let (age, weight) = age_and_weight(self.period, issued_ms);
        let played = &mut self.played[age];
        let dropped = &mut self.dropped[age];
        match report {
            Report::Played => *played = played.saturating_add(weight),
            Report::Dropped => *dropped = dropped.saturating_add(weight),
            Report::PlayedAfterSkip => {
                *played = played.saturating_add(weight);
                *dropped = dropped.saturating_sub(weight);
            }
        }
    }
}

impl Book {
    /// What has become of the shard's silent tokens. The counts are empty before feature level 6.
    pub(crate) fn silences(&self) -> Silences {
        self.silences.clone().unwrap_or_default()
    }

    /// The weight of the shard's recent plays that had a late window and did not need it.
    pub(crate) fn punctual_plays(&self) -> f64 {
        self.late.on_time.iter().map(|count| *count as f64).sum()
    }

    /// A campaign's tokens whose hold times have ended by `until_ms`, oldest first. Of its tail, only the tokens since
    /// `from_ms` are read.
    pub(crate) fn closed_tokens(&self, state: &CampaignState, from_ms: u64, until_ms: u64) -> Vec<ClosedTokens> {
        // An allowance without a holder has only kept money back after a restore or a recovery.
        let is_over = |of: &&Arc<Allowance>| of.n > 0 && of.bills_until_ms().is_some_and(|ms| ms <= until_ms);
        let mut all: Vec<_> = state.closed.values().filter(is_over).map(|closed| ClosedTokens::of(closed)).collect();
        let mut latest_ms = all.first().map_or(until_ms, |oldest| oldest.issued_ms);
        for allowance in tails::latest_first(state.id(), &self.archive) {
            let tokens = ClosedTokens::of_tail(&allowance, state, latest_ms);
            if tokens.issued_ms < from_ms {
                break;
            }
            // Each allowance gets a time of its own, so that they keep their order.
            latest_ms = tokens.issued_ms.saturating_sub(1);
            all.push(tokens);
        }
        all.sort_by_key(|tokens| tokens.issued_ms);
        all
    }
}
