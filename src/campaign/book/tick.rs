//! Applies a shard's tick. Shrinks come first because they free money, then grants, then checkpoints. Also applies
//! recalls, which ask the holders for shrinks.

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
    proto::{self, Checkpoint, Day, Grant, GrantReply, GrantStatus, Recall, Refusal, Reply, Shrink, Spec, Tick},
};

/// One checkpoint adds at most this many displaced tracks, so that no command can overflow the count.
const DISPLACED_AT_ONCE_MAX: u64 = 1 << 30;

impl CampaignState {
    /// The tokens of all its open allowances.
    pub(crate) fn open_tokens(&self) -> u64 {
        self.open.values().map(|allowance| u64::from(allowance.n)).sum()
    }
}

/// The last moment at which an allowance that this tick grants may issue tokens.
fn latest_issue_ms(spec: &Spec, now_ms: u64, tick: &Tick) -> u64 {
    let latest_ms = spec.end_ms.min(now_ms.saturating_add(ALLOWANCE_LIFE_MAX_MS));
    if tick.life_max_ms == 0 {
        return latest_ms;
    }
    let begins_ms = now_ms.max(spec.start_ms);
    latest_ms.min(begins_ms.saturating_add(tick.life_max_ms))
}

impl Book {
    pub(super) fn tick(&mut self, tick: &Tick) -> Reply {
        if tick.follows_late_reports && self.silences.is_none() {
            self.silences = Some(proto::Silences::default());
            self.changes.meta = true;
        }
        if let Some(silences) = self.silences.as_mut().filter(|of| tick.ends_late_reserves && !of.replaces_reserves) {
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

    pub(super) fn recall(&mut self, recall: &Recall) -> Reply {
        let Some(at) = self.position(recall.campaign, recall.incarnation) else {
            return refused(Refusal::NotFound, "no campaign of this name");
        };
        let now_ms = self.time(recall.now_ms);
        let state = self.state_mut(at);
        (state.recalled_below, state.recall_ms) = (state.next_allowance, now_ms);
        self.mark(at, Part::Ledger);
        self.effects.events.push(Effect::Changed { key: recall.campaign, incarnation: recall.incarnation });
        Reply::default()
    }

    fn grant(&mut self, grant: &Grant, now_ms: u64, tick: &Tick) -> GrantReply {
        match self.try_grant(grant, now_ms, tick) {
            Ok(allowance) => GrantReply { status: GrantStatus::Granted as i32, allowance: Some(allowance) },
            Err(status) => {
                let allowance = (status == GrantStatus::WrongNumber).then(|| self.granted_before(grant)).flatten();
                GrantReply { status: status as i32, allowance }
            }
        }
    }

    fn try_grant(&mut self, grant: &Grant, now_ms: u64, tick: &Tick) -> Result<proto::Allowance, GrantStatus> {
        let at = self.position(grant.campaign, grant.incarnation).ok_or(GrantStatus::NotEligible)?;
        let state = self.state(at);
        if !state.is_eligible_within(now_ms, tick.ahead_ms) {
            return Err(GrantStatus::NotEligible);
        }
        if grant.number != state.next_allowance {
            return Err(GrantStatus::WrongNumber);
        }
        let capped_day = match (state.spec.daily_cap_micros, grant.day) {
            (_, Some(day)) if !day.is_valid() => return Err(GrantStatus::Invalid),
            (0, _) => None,
            (_, day) => Some(day.ok_or(GrantStatus::Invalid)?),
        };
        let date = grant.day.unwrap_or(Day::in_utc(now_ms)).number;
        if state.day_for(date) != date {
            return Err(GrantStatus::Invalid);
        }
        let issue_until_ms = grant.issue_until_ms.min(latest_issue_ms(&state.spec, now_ms, tick));
        let issue_until_ms = capped_day.map_or(issue_until_ms, |day| issue_until_ms.min(day.ends_ms - 1));
        let holder = grant.holder.ok_or(GrantStatus::Invalid)?;
        // The last number is never used, so that there always is a next one.
        if grant.n == 0 || issue_until_ms <= now_ms || grant.number == u32::MAX {
            return Err(GrantStatus::Invalid);
        }
        let open_max = if tick.allows_many_holders { OPEN_ALLOWANCES_OF_MANY_MAX } else { OPEN_ALLOWANCES_MAX };
        let tokens_max = OPEN_TOKENS_MAX.saturating_sub(state.open_tokens()).min(ALLOWANCE_TOKENS_MAX.into());
        if state.open.len() >= open_max || state.closed.len() >= CLOSED_ALLOWANCES_MAX || tokens_max == 0 {
            return Err(GrantStatus::TooManyOpen);
        }
        let spec = &state.spec;
        let min_stream_ms = tick.freezes_terms.then_some(spec.min_stream_ms);
        let Spec { price_micros, hold_ms, late_window_ms, .. } = **spec;
        let terms = Terms { price_micros, hold_ms, late_window_ms, min_stream_ms, caps_claims: tick.caps_claims };
        let free_on_day_micros = capped_day
            .map_or(u64::MAX, |Day { number, .. }| state.free_micros_on(number, self.settled_on(state, number)));
        let free_micros = state.free_micros().min(free_on_day_micros);
        if free_micros < price_micros {
            return Err(GrantStatus::NothingFree);
        }

        let late_reserve = self.late_reserve(spec, if tick.keeps_terms { state.created_ms } else { 0 });
        let n = (free_micros / price_micros).min(tokens_max).min(grant.n.into()) as u32;
        let n = self.change_ledger(at, |ledger| ledger.grant(n, price_micros));
        let times = Times { granted_ms: now_ms, issue_until_ms, day: grant.day };
        let allowance = Allowance::new(grant.number, n, terms, holder, times);
        // A leader may learn of the feature level later than the node that has changed the campaign.
        if tick.keeps_terms || !self.state(at).token_terms.is_empty() {
            let first_in_tail = tails::first_number(self.state(at).id(), &self.archive);
            self.change_indexed(at, |state| {
                state.fix_terms(now_ms);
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
        Ok(reply)
    }

    /// Answers the retry of a grant. Returns the open allowance with this number if it has the same holder.
    fn granted_before(&self, grant: &Grant) -> Option<proto::Allowance> {
        let state = self.campaign(grant.campaign)?;
        let allowance = state.open.get(&grant.number)?;
        (Some(allowance.holder) == grant.holder).then(|| allowance.to_proto(state.key, state.incarnation))
    }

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
        if tokens == 0 {
            return;
        }
        let complete = allowance.outstanding() == 0;
        let price_micros = allowance.price_micros;
        state.counters.shrunk += u64::from(tokens);
        let key = state.key;
        let incarnation = state.incarnation;
        let number = shrink.number;
        self.change_ledger(at, |ledger| ledger.give_back(tokens, price_micros));
        self.mark_allowance(at, number);
        self.effects.events.push(Effect::Shrunk { key, incarnation, number, tokens });
        if complete {
            self.close(at, number);
        }
    }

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
        self.mark(at, Part::Control);
    }

    /// Raises an opt-in part's count of displaced tracks to this total. The rise counts for the current hour and day.
    fn count_displaced(&mut self, at: u32, total: u64, now_ms: u64) {
        let state = self.state(at);
        let added = total.saturating_sub(state.counters.displaced).min(DISPLACED_AT_ONCE_MAX);
        if added == 0 || state.spec.opt_in.is_none() {
            return;
        }
        self.state_mut(at).counters.displaced += added;
        self.mark(at, Part::Ledger);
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
        (self.state(at).incarnation == incarnation).then_some(at)
    }
}
