//! Applies a shard's tick, which is the log entry with the requests of its actors. It has three kinds, applied in this
//! order:
//!
//! 1. A *shrink* frees the money of the tokens that a holder has not issued, so that the grants can use it.
//! 2. A *grant* reserves money and creates an allowance.
//! 3. A *checkpoint* stores a campaign's pacing state.
//!
//! A *recall* is a command of its own. It asks all holders of a campaign to give back their unissued tokens.

use std::sync::Arc;

use crate::{
    book::{
        Book, CampaignState, Due, Effect,
        allowance::{Allowance, Terms, Times},
        day::HOUR_MS,
        history::{Tally, recent::Entry},
        limits::*,
        refusals::refused,
        tails,
        unsaved::Part,
    },
    proto::{
        self, Checkpoint, Day, Grant, GrantReply, GrantStatus, Holder, Recall, Refusal, Reply, Shrink, Spec, Tick,
    },
};

/// One checkpoint adds at most this many displaced tracks, so that no command can overflow the count.
const DISPLACED_AT_ONCE_MAX: u64 = 1 << 30;

impl CampaignState {
    /// The tokens of all its open allowances.
    pub(crate) fn open_tokens(&self) -> u64 {
        self.open.values().map(|allowance| u64::from(allowance.n)).sum()
    }
}

/// What the book allows of a requested grant.
struct Approved {
    holder: Holder,
    tokens: u32,
    issue_until_ms: u64,
}

/// The last moment at which an allowance that this tick grants may issue tokens.
fn latest_issue_ms(spec: &Spec, now_ms: u64, tick: &Tick) -> u64 {
    let latest_ms = spec.end_ms.min(now_ms.saturating_add(ALLOWANCE_LIFE_MAX_MS));
    // Older commands have no limit of their own.
    if tick.life_max_ms == 0 {
        return latest_ms;
    }
    let begins_ms = now_ms.max(spec.start_ms);
    latest_ms.min(begins_ms.saturating_add(tick.life_max_ms))
}

/// Checks the day that a grant names. Returns that day if the campaign has a daily cap, which then limits the grant.
fn capped_day(state: &CampaignState, grant: &Grant, now_ms: u64) -> Result<Option<Day>, GrantStatus> {
    let has_cap = state.spec.daily_cap_micros > 0;
    let day = match grant.day {
        Some(day) if day.is_valid() => day,
        // Only the check below needs this day.
        None if !has_cap => Day::in_utc(now_ms),
        _ => return Err(GrantStatus::Invalid),
    };
    // A change of the time zone must not take the campaign back to a day that it has already left.
    let has_left_day = state.day_for(day.number) > day.number;
    if has_left_day {
        return Err(GrantStatus::Invalid);
    }
    Ok(if has_cap { Some(day) } else { None })
}

impl Book {
    /// Applies the requests of a shard's actors. The reply has one answer for each grant, in order.
    pub(super) fn tick(&mut self, tick: &Tick) -> Reply {
        // The first tick with one of these flags turns its rule on for the shard, and no later tick turns it off.
        if tick.follows_late_reports && self.silences.is_none() {
            self.silences = Some(proto::Silences::default());
            self.changes.meta = true;
        }
        if tick.ends_late_reserves
            && let Some(silences) = &mut self.silences
            && !silences.replaces_reserves
        {
            silences.replaces_reserves = true;
            self.changes.meta = true;
        }
        for shrink in &tick.shrinks {
            self.shrink(shrink);
        }
        let now_ms = self.time(tick.now_ms);
        let grants = tick.grants.iter().map(|grant| self.grant(grant, now_ms, tick)).collect();
        for checkpoint in &tick.checkpoints {
            self.checkpoint(checkpoint, now_ms);
        }
        Reply { grants, ..Reply::default() }
    }

    /// Asks the holders to stop issuing from the campaign's present allowances, and to give back their unissued tokens.
    pub(super) fn recall(&mut self, recall: &Recall) -> Reply {
        let Some(at) = self.position(recall.campaign, recall.incarnation) else {
            return refused(Refusal::NotFound, "no campaign of this name");
        };
        let now_ms = self.time(recall.now_ms);
        let state = self.state_mut(at);
        state.recalled_below = state.next_allowance;
        state.recall_ms = now_ms;
        self.mark_unsaved(at, Part::Ledger);
        self.effects.events.push(Effect::Changed { key: recall.campaign, incarnation: recall.incarnation });
        Reply::default()
    }

    /// Applies one grant, which opens an allowance if the book approves it. The reply has the status and the allowance.
    fn grant(&mut self, grant: &Grant, now_ms: u64, tick: &Tick) -> GrantReply {
        let Some(at) = self.position(grant.campaign, grant.incarnation) else {
            return GrantReply { status: GrantStatus::NotEligible as i32, allowance: None };
        };
        let (status, allowance) = match self.approve(self.state(at), grant, now_ms, tick) {
            Ok(approved) => (GrantStatus::Granted, Some(self.open_allowance(at, grant, approved, now_ms, tick))),
            // The number may be taken because this is the retry of a grant whose reply was lost.
            Err(GrantStatus::WrongNumber) => (GrantStatus::WrongNumber, self.granted_before(grant)),
            Err(status) => (status, None),
        };
        GrantReply { status: status as i32, allowance }
    }

    /// Decides how many of the requested tokens the campaign gets, and until when they may be issued.
    fn approve(&self, state: &CampaignState, grant: &Grant, now_ms: u64, tick: &Tick) -> Result<Approved, GrantStatus> {
        if !state.is_eligible_within(now_ms, tick.ahead_ms) {
            return Err(GrantStatus::NotEligible);
        }
        if grant.number != state.next_allowance {
            return Err(GrantStatus::WrongNumber);
        }
        let capped_day = capped_day(state, grant, now_ms)?;
        let mut issue_until_ms = grant.issue_until_ms.min(latest_issue_ms(&state.spec, now_ms, tick));
        if let Some(day) = capped_day {
            // The money counts against this day's cap, so no token may be issued on the next day.
            issue_until_ms = issue_until_ms.min(day.ends_ms - 1);
        }
        let holder = grant.holder.ok_or(GrantStatus::Invalid)?;
        // The highest number is never granted, so that `next_allowance` cannot overflow.
        if grant.n == 0 || issue_until_ms <= now_ms || grant.number == u32::MAX {
            return Err(GrantStatus::Invalid);
        }

        let open_max = if tick.allows_many_holders { OPEN_ALLOWANCES_OF_MANY_MAX } else { OPEN_ALLOWANCES_MAX };
        let tokens_max = OPEN_TOKENS_MAX.saturating_sub(state.open_tokens()).min(ALLOWANCE_TOKENS_MAX.into());
        if state.open.len() >= open_max || state.closed.len() >= CLOSED_ALLOWANCES_MAX || tokens_max == 0 {
            return Err(GrantStatus::TooManyOpen);
        }

        let price_micros = state.spec.price_micros;
        let mut free_micros = state.free_micros();
        if let Some(day) = capped_day {
            let settled_micros = self.settled_on(state, day.number);
            free_micros = free_micros.min(state.free_micros_on(day.number, settled_micros));
        }
        if free_micros < price_micros {
            return Err(GrantStatus::NothingFree);
        }
        let affordable = free_micros / price_micros;
        let tokens = affordable.min(tokens_max).min(grant.n.into()) as u32;
        assert!((1..=grant.n).contains(&tokens), "an allowance has tokens, and no more than were requested");
        assert!(u64::from(tokens) * price_micros <= free_micros, "the budget and the daily cap pay for all tokens");
        Ok(Approved { holder, tokens, issue_until_ms })
    }

    /// Reserves the money of an approved grant, and creates its allowance with the campaign's present terms. It also renews
    /// the campaign's reserve for late plays.
    fn open_allowance(
        &mut self,
        at: u32,
        grant: &Grant,
        approved: Approved,
        now_ms: u64,
        tick: &Tick,
    ) -> proto::Allowance {
        let state = self.state(at);
        let Spec { price_micros, hold_ms, late_window_ms, min_stream_ms, .. } = *state.spec;
        // The allowances of older commands follow the campaign's minimum, even if that changes later.
        let min_stream_ms = if tick.freezes_terms { Some(min_stream_ms) } else { None };
        let terms = Terms { price_micros, hold_ms, late_window_ms, min_stream_ms, caps_claims: tick.caps_claims };
        let times = Times { granted_ms: now_ms, issue_until_ms: approved.issue_until_ms, day: grant.day };
        // A campaign spends nothing before its creation, even if its flight starts earlier. Older commands ignore that.
        let spends_from_ms = if tick.keeps_terms { state.created_ms } else { 0 };
        let late_reserve = self.late_reserve(&state.spec, spends_from_ms);

        let n = self.change_ledger(at, |ledger| ledger.grant(approved.tokens, price_micros));
        let allowance = Allowance::new(grant.number, n, terms, approved.holder, times);
        // Once a campaign records the terms of its tokens, it must do so for every allowance. A tick can still lack the flag,
        // because its leader may learn of the feature level later than the node that has changed the campaign.
        if tick.keeps_terms || !self.state(at).token_terms.is_empty() {
            let first_in_tail = tails::first_number(self.state(at).id(), &self.archive);
            self.change_indexed(at, |state| {
                state.record_missing_terms(now_ms);
                state.record_terms(&allowance, first_in_tail);
            });
        }

        let state = self.state_mut(at);
        state.late_reserve = late_reserve;
        state.next_allowance += 1;
        state.counters.granted += u64::from(n);
        let key = state.key;
        let incarnation = state.incarnation;
        let number = grant.number;
        let reply = allowance.to_proto(key, incarnation);
        let due = Due::closing(key, &allowance);
        state.open.insert(number, Arc::new(allowance));
        self.closings.insert(due);
        self.mark_allowance(at, number);
        self.effects.events.push(Effect::Granted { key, incarnation, number });
        reply
    }

    /// Answers the retry of a grant. Returns the open allowance with this number if it has the same holder.
    fn granted_before(&self, grant: &Grant) -> Option<proto::Allowance> {
        let state = self.campaign(grant.campaign)?;
        let allowance = state.open.get(&grant.number)?;
        if Some(allowance.holder) != grant.holder {
            return None;
        }
        Some(allowance.to_proto(state.key, state.incarnation))
    }

    /// Frees the money of the tokens that a holder has not issued. A repeated shrink, or one from another holder, is ignored.
    fn shrink(&mut self, shrink: &Shrink) {
        let Some(at) = self.position(shrink.campaign, shrink.incarnation) else { return };
        let state = self.state(at);
        let Some(allowance) = state.open.get(&shrink.number) else { return };
        if Some(allowance.holder) != shrink.holder || shrink.issued >= allowance.n {
            return;
        }
        let state = self.state_mut(at);
        let allowance = Arc::make_mut(state.open.get_mut(&shrink.number).expect("found above"));
        let tokens = allowance.shrink(shrink.issued);
        assert!(allowance.n >= shrink.issued, "the money of issued tokens stays reserved");
        if tokens == 0 {
            return;
        }
        let is_used_up = allowance.outstanding() == 0;
        let price_micros = allowance.price_micros;
        state.counters.shrunk += u64::from(tokens);
        let key = state.key;
        let incarnation = state.incarnation;
        let number = shrink.number;
        self.change_ledger(at, |ledger| ledger.give_back(tokens, price_micros));
        self.mark_allowance(at, number);
        self.effects.events.push(Effect::Shrunk { key, incarnation, number, tokens });
        if is_used_up {
            self.close(at, number);
        }
    }

    /// Stores a campaign's pacing state, from which its next actor continues. An invalid state is ignored.
    fn checkpoint(&mut self, checkpoint: &Checkpoint, now_ms: u64) {
        let Some(at) = self.position(checkpoint.campaign, checkpoint.incarnation) else { return };
        if checkpoint.displaced > 0 {
            self.count_displaced(at, checkpoint.displaced, now_ms);
        }
        let Some(control) = &checkpoint.control else { return };
        if !control.mu.is_finite() || control.estimates.len() > ESTIMATES_BYTES_MAX {
            return;
        }
        self.state_mut(at).control = Some(Arc::new(control.clone()));
        self.mark_unsaved(at, Part::Control);
    }

    /// Raises an opt-in part's count of displaced tracks to this total. The rise counts for the current hour and day.
    fn count_displaced(&mut self, at: u32, total: u64, now_ms: u64) {
        let state = self.state(at);
        let added = total.saturating_sub(state.counters.displaced).min(DISPLACED_AT_ONCE_MAX);
        if added == 0 || state.spec.opt_in.is_none() {
            return;
        }
        self.state_mut(at).counters.displaced += added;
        self.mark_unsaved(at, Part::Ledger);
        let entry = Entry {
            hour: (now_ms / HOUR_MS) as u32,
            day: Day::in_utc(now_ms).number,
            track: 0,
            surface: "",
            market: 0,
            arm: 0,
            tally: Tally { displaced: added.cast_signed(), ..Tally::default() },
            late_in_hour: None,
            by_period: true,
        };
        self.record_outcome(at, None, &entry, Some(now_ms));
    }

    /// The position of this incarnation of a campaign.
    pub(super) fn position(&self, key: u64, incarnation: u32) -> Option<u32> {
        let at = *self.by_key.get(&key)?;
        if self.state(at).incarnation == incarnation { Some(at) } else { None }
    }
}
