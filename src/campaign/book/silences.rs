//! Counts what becomes of silent tokens. A token is *silent* if its allowance has closed before any report of its play,
//! and its late window is open. `apply` decides nothing by these counts. Pacing reads them.

use crate::{
    book::{
        Book, CampaignState,
        late::{advance, age_and_weight},
        tails,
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

/// The silent tokens of one allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SilentTokens {
    /// Their summed price.
    pub(crate) micros: u64,
    /// When the last of them could have been issued.
    pub(crate) issued_ms: u64,
    /// The day whose cap they bill against.
    pub(crate) day: u32,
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

    /// A campaign's silent tokens, beginning with the latest allowances.
    pub(crate) fn silent_tokens<'a>(&'a self, state: &'a CampaignState) -> impl Iterator<Item = SilentTokens> + 'a {
        let closed = state.closed.values().rev().filter(|allowance| allowance.late_window_ms > 0);
        let remembered = closed.map(|allowance| allowance.remembered(0, true));
        let window_ms = state.spec.hold_ms + state.spec.late_window_ms;
        remembered.chain(tails::latest_first(state.id(), &self.archive)).map(move |allowance| SilentTokens {
            micros: u64::from(allowance.silent()).saturating_mul(allowance.price_micros),
            issued_ms: allowance.until_s.saturating_mul(1_000).saturating_sub(window_ms),
            day: allowance.day,
        })
    }
}
