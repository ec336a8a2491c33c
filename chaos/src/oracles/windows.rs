//! For how long a shard must remember a token, and for how long it may. The oracles `late` and `reversals` use this.
//! All times are shard time, so wrong clocks do not disturb the checks.

use std::collections::{BTreeMap, BTreeSet};

use andante_campaign::{
    book::Effect,
    proto::{State, command::Kind as Command},
};
use andante_cluster::ShardId;

use super::money;
use crate::events::{AllowanceId, Applied, TokenId};

/// The archive rounds the end of a window up to a second.
const ROUNDING_MS: u64 = 1_000;

/// An allowance as it was granted.
pub(super) struct Terms {
    /// What a play adds to the ledger.
    pub(super) price_micros: u64,
    /// What a play costs its owner.
    pub(super) cost_micros: u64,
    /// The campaign's late window at the time of the grant.
    pub(super) window_ms: u64,
    /// The day on which the allowance begins. With a daily cap, all its tokens belong to this day.
    pub(super) day: u32,
    /// The shard time of its closing.
    pub(super) closed_ms: Option<u64>,
    shard: ShardId,
    /// When its last token expires.
    expires_ms: u64,
    /// Whether a clock that was ahead may have ended its window early.
    is_cut_short: bool,
}

/// The late windows of all allowances.
#[derive(Default)]
pub(super) struct Windows {
    allowances: BTreeMap<AllowanceId, Terms>,
    shard_times_ms: BTreeMap<ShardId, u64>,
    /// The deleted campaigns that do not wait for their late windows, by key and incarnation.
    deleted: BTreeSet<(u64, u32)>,
    skew_margin_ms: u64,
    retry_window_ms: u64,
}

impl Windows {
    /// Follows a command that no node has applied before.
    pub(super) fn applied(&mut self, applied: &Applied<'_>) {
        let book = applied.book;
        let now_ms = applied.book.shard_time_ms();
        self.shard_times_ms.insert(applied.shard, now_ms);
        let may_purge = matches!(applied.command.kind, Some(Command::CloseExpired(_)));
        for effect in &book.last_effects().events {
            match *effect {
                Effect::Granted { key, incarnation, number } => self.granted(applied, (key, incarnation, number)),
                Effect::Closed { key, incarnation, number, .. } => {
                    self.allowances
                        .entry((key, incarnation, number))
                        .and_modify(|terms| terms.closed_ms = Some(now_ms));
                }
                Effect::Changed { key, incarnation } => {
                    let is_deleted = book
                        .campaign(key)
                        .is_some_and(|campaign| campaign.state == State::Deleting && !campaign.awaits_late_plays);
                    self.deleted.extend(is_deleted.then_some((key, incarnation)));
                }
                // A purge does not count as a deletion, because it must wait for all windows.
                Effect::Removed { key, incarnation, .. } if !may_purge => drop(self.deleted.insert((key, incarnation))),
                Effect::TimeSet => {
                    let of_shard = self.allowances.values_mut().filter(|terms| terms.shard == applied.shard);
                    of_shard.for_each(|terms| terms.is_cut_short = true);
                }
                _ => {}
            }
        }
        if let Some(Command::CloseExpired(close)) = &applied.command.kind {
            (self.skew_margin_ms, self.retry_window_ms) = (close.skew_margin_ms, close.retry_window_ms);
        }
    }

    fn granted(&mut self, applied: &Applied<'_>, id: AllowanceId) {
        let Some(campaign) = applied.book.campaign(id.0) else { return };
        let terms = campaign.open.get(&id.2).map(|allowance| Terms {
            price_micros: allowance.price_micros,
            cost_micros: money(&campaign.spec, allowance.price_micros),
            window_ms: campaign.spec.late_window_ms,
            day: allowance.first_day().number,
            closed_ms: None,
            shard: applied.shard,
            expires_ms: allowance.issue_until_ms + allowance.hold_ms,
            is_cut_short: false,
        });
        self.allowances.extend(terms.map(|terms| (id, terms)));
    }

    pub(super) fn terms(&self, token: TokenId) -> Option<&Terms> {
        self.allowances.get(&token.allowance())
    }

    /// Whether the shard must still know the token, because its hold time or its late window lasts.
    pub(super) fn is_running(&self, token: TokenId) -> bool {
        let lasts = |terms: &Terms| self.shard_times_ms[&terms.shard] < terms.expires_ms + terms.window_ms;
        !self.deleted.contains(&(token.campaign, token.incarnation))
            && self.terms(token).is_some_and(|terms| !terms.is_cut_short && lasts(terms))
    }

    /// Whether the token's late window and its retry window have both ended, with all margins.
    pub(super) fn has_ended(&self, token: TokenId) -> bool {
        self.terms(token).is_some_and(|terms| {
            let Some(closed_ms) = terms.closed_ms else { return false };
            let retried_ms = terms.expires_ms.max(closed_ms) + self.retry_window_ms;
            let end_ms = retried_ms.max(terms.expires_ms + terms.window_ms) + self.skew_margin_ms + ROUNDING_MS;
            self.shard_times_ms[&terms.shard] >= end_ms
        })
    }
}
