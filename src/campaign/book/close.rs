//! Closes and forgets allowances, purges campaigns, and moves shard time, on which all of these depend.

use std::sync::Arc;

use crate::{
    book::{Book, Due, Effect, KEPT_OPEN_MS, limits::*, unsaved::Part},
    proto::{CloseExpired, Reply},
};

impl Book {
    pub(super) fn close_expired(&mut self, close: &CloseExpired) -> Reply {
        self.move_shard_time(self.time(close.now_ms));
        let now_ms = self.shard_time_ms;
        let keep_ms = close.skew_margin_ms.saturating_add(close.retry_window_ms);
        self.deletions.expire(now_ms, keep_ms, &mut self.changes);
        self.final_ledgers.expire(now_ms, close.purge_after_ms, &mut self.changes);
        let forgotten = self.removed.expire(now_ms, close.purge_after_ms, &mut self.archive);
        self.unlist_unused(forgotten);
        self.renew_opt_in_parts();
        self.archive.encode_idle(now_ms);

        let mut closed = 0;
        while closed < CLOSINGS_PER_COMMAND_MAX
            && let Some(due) = self.closings.first().copied()
            && due.closes_ms(close.skew_margin_ms) <= now_ms
        {
            let at = self.by_key[&due.campaign];
            if self.state(at).open[&due.number].lapse_due_ms().is_some() {
                self.lapse(at, due);
            } else {
                self.close(at, due.number);
            }
            closed += 1;
        }

        self.forget_listeners();
        self.drop_old_periods();
        for _ in 0..CLOSINGS_PER_COMMAND_MAX {
            match self.closed_expiries.first().copied() {
                Some(due) if due.at_ms.saturating_add(keep_ms) <= now_ms => self.forget(due),
                _ => break,
            }
        }

        for (key, expired) in self.tails.expire(now_ms.saturating_sub(close.skew_margin_ms), &mut self.archive) {
            let micros = expired.price_micros.wrapping_mul(expired.unused().into());
            self.change_cut_reserves(self.by_key[&key], expired.number, micros.cast_signed().wrapping_neg());
        }

        for _ in 0..PURGES_PER_COMMAND_MAX {
            let is_due = |(until_ms, _): &(u64, u64)| until_ms.saturating_add(close.skew_margin_ms) <= now_ms;
            let Some((_, key)) = self.removals.first().copied().filter(is_due) else { break };
            let at = self.by_key[&key];
            self.change_indexed(at, |state| state.awaits_late_plays = false);
            self.mark_unsaved(at, Part::Ledger);
            self.remove_if_deleted(at);
        }

        let over: Vec<u64> = self
            .purges
            .iter()
            .take_while(|(since_ms, _)| since_ms.saturating_add(close.purge_after_ms) <= now_ms)
            .map(|(_, key)| *key)
            .filter(|key| self.campaign(*key).is_some_and(|state| state.open.is_empty()))
            .take(PURGES_PER_COMMAND_MAX)
            .collect();
        for key in over {
            self.remove(self.by_key[&key]);
        }
        Reply { closed: closed as u64, ..Reply::default() }
    }

    /// Closes an open allowance, which frees the money of its outstanding tokens. Its bitmaps are kept for the retry
    /// window.
    pub(super) fn close(&mut self, at: u32, number: u32) {
        // 0 means "open".
        let closed_ms = self.shard_time_ms.max(1);
        let state = self.state_mut(at);
        let mut allowance = state.open.remove(&number).expect("only open allowances close");
        let key = state.key;
        let incarnation = state.incarnation;
        let closing = Due::closing(key, &allowance);
        let expired = allowance.outstanding();
        let price_micros = allowance.price_micros;
        let late_micros = (allowance.late_window_ms > 0).then(|| allowance.outstanding_micros());
        let silent = if allowance.late_window_ms > 0 { expired - allowance.skipped() } else { 0 };
        let issued_ms = allowance.granted_ms.midpoint(allowance.issue_until_ms.min(closed_ms));
        state.counters.expired += u64::from(expired);
        Arc::make_mut(&mut allowance).closed_ms = closed_ms;
        let forgetting = Due::forgetting(key, &allowance);
        state.closed.insert(number, allowance);
        self.change_ledger(at, |ledger| ledger.give_back(expired, price_micros));
        if let Some(micros) = late_micros {
            self.change_cut_reserves(at, number, micros.cast_signed());
        }
        if let Some(silences) = self.silences.as_mut().filter(|_| silent > 0) {
            silences.begin(silent, issued_ms, closed_ms);
            self.changes.meta = true;
        }
        assert!(self.closings.remove(&closing), "open allowances are due to close");
        self.closed_expiries.insert(forgetting);
        self.mark_allowance(at, number);
        self.effects.events.push(Effect::Closed { key, incarnation, number, expired, price_micros });
        self.remove_if_deleted(at);
    }

    /// Ends the billing of an allowance that a recovery before feature level 9 has frozen. Its money stays reserved
    /// until it closes.
    fn lapse(&mut self, at: u32, due: Due) {
        let closing = self.change_allowance(at, due.number, |allowance| {
            allowance.has_lapsed = true;
            Due::closing(due.campaign, allowance)
        });
        self.closings.remove(&due);
        self.closings.insert(closing);
    }

    /// Drops a closed allowance with its bitmaps. If it has a late window, the fates of its tokens move to the archive.
    fn forget(&mut self, due: Due) {
        self.closed_expiries.remove(&due);
        let at = self.by_key[&due.campaign];
        let state = self.state_mut(at);
        let allowance = state.closed.remove(&due.number).expect("only closed allowances are forgotten");
        let incarnation = state.incarnation;
        let min_stream_ms = state.spec.min_stream_ms;
        if allowance.late_window_ms > 0 && allowance.n > 0 {
            let remembered = allowance.remembered(min_stream_ms, self.silences.is_some());
            self.tails.add((due.campaign, incarnation), remembered, &mut self.archive);
        }
        self.changes.remove_allowance(due.campaign, incarnation, due.number);
        self.queue_for_packing(at);
    }

    /// Sets shard time at an operator's request. Later times in the book came from a clock that was ahead, so they are
    /// moved back. Otherwise money would stay reserved, and old data would be kept, for as long as the clock was ahead.
    pub(super) fn set_shard_time(&mut self, now_ms: u64) -> Reply {
        let now_ms = now_ms.min(TIME_MAX_MS);
        self.move_shard_time(now_ms);
        for at in 0..self.slots.len() as u32 {
            if self.slots[at as usize].is_some() {
                self.move_back(at, now_ms);
                self.move_opt_in_part_back(at, now_ms);
            }
        }
        self.deletions.move_back(now_ms);
        // 0 means "not deleted".
        self.final_ledgers.move_back(now_ms.max(1));
        self.effects.events.push(Effect::TimeSet);
        Reply::default()
    }

    fn move_back(&mut self, at: u32, now_ms: u64) {
        let state = self.state(at);
        let key = state.key;
        let latest_ms = state.ended_ms.max(state.plan_from_ms).max(state.cap_plays.latest_ms().unwrap_or(0));
        if latest_ms.max(state.plan_stopped_ms) > now_ms || state.has_terms_after(now_ms) {
            let mut pages = Vec::new();
            self.change_indexed(at, |state| {
                state.ended_ms = state.ended_ms.min(now_ms.max(1));
                state.plan_from_ms = state.plan_from_ms.min(now_ms.max(1));
                state.plan_stopped_ms = state.plan_stopped_ms.min(now_ms.max(1));
                state.move_terms_back(now_ms);
                pages = state.cap_plays.move_back(now_ms);
            });
            self.mark_unsaved(at, Part::Ledger);
            pages.into_iter().for_each(|page| self.mark_cap_plays(at, page));
        }
        let state = self.state(at);
        let ahead: Vec<u32> = state
            .open
            .values()
            .chain(state.closed.values())
            .filter(|allowance| {
                allowance.granted_ms > now_ms
                    || allowance.closed_ms > now_ms
                    || allowance.kept_open_until_ms > now_ms + KEPT_OPEN_MS
            })
            .map(|allowance| allowance.number)
            .collect();
        for number in ahead {
            let state = self.state_mut(at);
            let is_open = state.open.contains_key(&number);
            let allowances = if is_open { &mut state.open } else { &mut state.closed };
            let allowance = Arc::make_mut(allowances.get_mut(&number).expect("listed above"));
            let closing = Due::closing(key, allowance);
            let forgetting = Due::forgetting(key, allowance);
            if allowance.granted_ms > now_ms {
                allowance.issue_until_ms -= allowance.granted_ms - now_ms;
                allowance.granted_ms = now_ms;
            }
            allowance.kept_open_until_ms = allowance.kept_open_until_ms.min(now_ms + KEPT_OPEN_MS);
            if !is_open {
                allowance.closed_ms = allowance.closed_ms.min(now_ms.max(1));
            }
            let closing_now = Due::closing(key, allowance);
            let forgetting_now = Due::forgetting(key, allowance);
            if is_open {
                self.closings.remove(&closing);
                self.closings.insert(closing_now);
            } else {
                self.closed_expiries.remove(&forgetting);
                self.closed_expiries.insert(forgetting_now);
            }
            self.mark_allowance(at, number);
        }
    }

    fn move_shard_time(&mut self, now_ms: u64) {
        if self.shard_time_ms != now_ms {
            self.shard_time_ms = now_ms;
            self.changes.meta = true;
        }
    }
}
