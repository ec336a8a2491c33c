//! Enters a campaign's pending outcomes in its months and weeks, and drops those that are too old.

use std::mem;

use crate::book::{
    Book,
    archive::{CampaignId, Key, Section},
    day::DAY_MS,
    history::{
        period::{self, Listener},
        span::Span,
    },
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
        let (pending, today) = (mem::take(&mut recent.pending), self.shard_day());
        for (span, days) in pending.by_span().into_iter().filter(|(span, _)| span.is_kept_on(today)) {
            let record = self.archive.take(key(id, span)).unwrap_or_default();
            self.archive.put(id, Section::Period(span), &period::enter(&record, span, &days));
        }
        self.drop_old_periods(id);
    }

    pub(super) fn drop_old_periods(&mut self, id: CampaignId) {
        let today = self.shard_day();
        for (span, _) in self.archive.records(id).periods.into_iter().filter(|(span, _)| !span.is_kept_on(today)) {
            self.archive.take(key(id, span));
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
