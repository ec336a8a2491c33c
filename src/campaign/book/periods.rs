//! Enters a campaign's pending outcomes in its months and weeks, and drops those that are too old.

use std::mem;

use crate::book::{
    Book,
    archive::{Key, Section},
    day::DAY_MS,
    history::{
        period::{self, Listener},
        span::Span,
    },
    limits::PERIODS_PER_COMMAND_MAX,
    record_keys::CampaignId,
};

impl Book {
    /// Counts a listener for the campaign's owner or for `other_owner`. The history must have every outcome that the
    /// campaign's counters contain.
    #[inline]
    pub(super) fn record_listener(
        &mut self,
        at: u32,
        other_owner: Option<&str>,
        day: u32,
        listener: Listener,
        now_ms: u64,
    ) {
        let state = self.slots[at as usize].as_ref().expect("indexes point at campaigns").unpacked();
        let id = state.id();
        let Some(recent) = self.archive.recent_mut(id) else {
            let state = state.clone();
            self.begin_history(&state, state.tally(), now_ms);
            return self.record_listener(at, other_owner, day, listener, now_ms);
        };
        recent.add_listener(other_owner.unwrap_or(&state.spec.owner), day, listener);
        if recent.pending.is_full() {
            self.enter_pending(id);
        }
    }

    /// Moves the pending outcomes into their records. It rewrites no other month or week.
    #[cold]
    pub(super) fn enter_pending(&mut self, id: CampaignId) {
        let Some(recent) = self.archive.recent_mut(id).filter(|recent| !recent.pending.is_empty()) else { return };
        let pending = mem::take(&mut recent.pending);
        let today = self.shard_day();
        for (span, days) in pending.by_span().into_iter().filter(|(span, _)| span.is_kept_on(today)) {
            let record = self.archive.get(key(id, span)).cloned().unwrap_or_default();
            self.archive.put(id, Section::Period(span), &period::enter(&record, span, &days));
        }
    }

    /// Drops the months and the weeks that are too old, also those of idle and of removed campaigns. No `CloseExpired`
    /// is due for this alone, because a shard that adds periods also closes allowances.
    pub(super) fn drop_old_periods(&mut self) {
        let today = self.shard_day();
        for first in [Span::Month(0), Span::Week(0)] {
            for _ in 0..PERIODS_PER_COMMAND_MAX {
                let oldest = self.archive.first_period(first).filter(|(span, _)| !span.is_kept_on(today));
                let Some((span, id)) = oldest else { break };
                self.archive.take(key(id, span));
            }
        }
    }

    /// Only shard time ends a period, so that one wrong clock cannot drop any.
    fn shard_day(&self) -> u32 {
        (self.shard_time_ms / DAY_MS) as u32
    }
}

fn key((campaign, incarnation): CampaignId, span: Span) -> Key {
    Key::History(campaign, incarnation, Section::Period(span))
}
