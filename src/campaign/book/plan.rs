//! The spending plan that a campaign's settings imply. The change log stores it, and pacing spreads it over time.

use crate::{
    book::{CampaignState, day::DAY_MS},
    proto::{Campaign, Plan, State},
};

impl Plan {
    /// The plan that a campaign follows now. It has none unless it is active, and an opt-in part never has one.
    pub fn of(campaign: &Campaign) -> Option<Self> {
        let spec = campaign.spec.as_ref().filter(|spec| campaign.state() == State::Active && spec.opt_in.is_none())?;
        let from_ms = starts_ms(campaign.plan_from_ms, spec.start_ms, spec.end_ms);
        let rest_micros = spec.budget_micros.saturating_sub(campaign.plan_from_micros);
        let micros = micros(rest_micros, spec.daily_cap_micros, spec.end_ms - from_ms);
        Some(Self { owner: spec.owner.clone(), from_ms, end_ms: spec.end_ms, micros })
    }
}

impl Campaign {
    /// The time that its plan has reached at `now_ms`. The plan stands still while the campaign is not active.
    pub fn plan_time_ms(&self, now_ms: u64) -> u64 {
        time_ms(self.state(), self.plan_stopped_ms, self.updated_ms, now_ms)
    }
}

impl CampaignState {
    /// See [`Campaign::plan_time_ms`].
    pub fn plan_time_ms(&self, now_ms: u64) -> u64 {
        time_ms(self.state, self.plan_stopped_ms, self.updated_ms, now_ms)
    }
}

fn time_ms(state: State, stopped_ms: u64, updated_ms: u64, now_ms: u64) -> u64 {
    match (state, stopped_ms) {
        (State::Active, _) => now_ms,
        (_, 0) => updated_ms,
        (_, stopped_ms) => stopped_ms,
    }
}

/// The time from which a plan runs that was made at `made_ms` for this flight.
pub(crate) fn starts_ms(made_ms: u64, start_ms: u64, end_ms: u64) -> u64 {
    made_ms.max(start_ms).min(end_ms)
}

/// The money that a plan of this length spends. It is the rest of the budget, unless the daily cap allows less.
pub(crate) fn micros(rest_micros: u64, daily_cap_micros: u64, length_ms: u64) -> u64 {
    match daily_cap_micros {
        0 => rest_micros,
        cap_micros => rest_micros.min(cap_micros.saturating_mul(length_ms.div_ceil(DAY_MS))),
    }
}
