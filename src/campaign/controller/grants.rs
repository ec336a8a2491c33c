//! The money in a campaign's issued tokens, and the size of the leader's next grant.

use crate::{
    allowance::grant_size,
    book::CampaignState,
    day::Today,
    goal::Goal,
    limits::{CLOSED_ALLOWANCES_MAX, OPEN_ALLOWANCES_OF_MANY_MAX},
    pacing::{DaySpend, Holds, Pacer, Silence, StepInput},
    proto::{Grant, Holder},
};

/// The leader of an opt-in gets this multiple of its expected takes, and at least this many tokens. They cost nothing.
const OPT_IN_HEADROOM: u64 = 2;
const OPT_IN_TOKENS_MIN: u64 = 8;

/// The allowance that a holder currently issues tokens from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Current {
    /// Its number.
    pub number: u32,
    /// Tokens issued so far.
    pub issued: u32,
}

/// Estimates how many tokens each lost holder has issued from its newest allowance. A holder is lost if `runs` is false for
/// it. Its tokens are assumed to be issued evenly over the allowance's life, but never fewer than the book has outcomes for.
/// If all tokens counted as issued at once, the pacer would pause the campaign.
pub(super) fn presumed_currents(campaign: &CampaignState, now_ms: u64, runs: impl Fn(&Holder) -> bool) -> Vec<Current> {
    let mut holders: Vec<Holder> = Vec::new();
    let mut currents = Vec::new();
    for allowance in campaign.open.values().rev() {
        if now_ms >= allowance.issue_until_ms || runs(&allowance.holder) || holders.contains(&allowance.holder) {
            continue;
        }
        // Remember the holder, so that its older allowances are skipped. It has used them up or given them back.
        holders.push(allowance.holder);
        let life_ms = allowance.issue_until_ms.saturating_sub(allowance.granted_ms).max(1);
        let evenly = u64::from(allowance.n) * now_ms.saturating_sub(allowance.granted_ms) / life_ms;
        let reported = allowance.settled_count + allowance.released_count + allowance.skipped();
        currents.push(Current { number: allowance.number, issued: reported.max(evenly as u32) });
    }
    currents
}

/// Fills in the money in the `input` of a pacer's step: what is settled, reserved, held by issued tokens and expected from
/// late plays. With a daily cap, it adds today's figures too. `currents` are the allowances that holders still issue from.
pub(super) fn with_money(
    mut input: StepInput,
    campaign: &CampaignState,
    today: Option<Today>,
    currents: &[Current],
    silence: Silence,
) -> StepInput {
    input.settled_micros = campaign.ledger.settled_micros();
    input.open_micros = campaign.ledger.open_micros();
    input.share = silence.share;
    input.holds = holds(campaign, currents, None);
    input.holds.late_micros = silence.late_micros;
    input.holds.missing_micros = silence.missing_micros;
    input.day = None;
    if let Some(Today { day, starts_ms, settled_micros }) = today
        && campaign.spec.daily_cap_micros > 0
    {
        let holds = Holds { late_micros: silence.late_today_micros, ..holds(campaign, currents, Some(day.number)) };
        input.day = Some(DaySpend { starts_ms, ends_ms: day.ends_ms, settled_micros, holds });
    }
    input
}

/// The money that grants may reserve.
#[derive(Clone, Copy)]
pub(super) struct Grantable {
    /// The budget's free money, minus the money for the expected late plays.
    pub(super) budget_micros: u64,
    /// The daily cap's free money, minus the money for the late plays that are expected for today.
    pub(super) day_micros: u64,
}

impl Grantable {
    /// Computes what the budget and today's cap leave for grants. It holds back the money that the pacer expects late plays
    /// to bill, because the ledger shows the money of an expired token as free although its play may still be reported.
    pub(super) fn new(pacer: &Pacer, campaign: &CampaignState, today: Option<Today>) -> Self {
        // Hold back a quarter of a play less than expected. Otherwise a small budget or cap would mostly end one play short.
        let tolerance_micros = campaign.spec.price_micros / 4;
        let held_back_micros = pacer.late_micros().saturating_sub(tolerance_micros);
        // The book keeps a reserve of its own for late plays, which `campaign.free_micros` leaves out. The larger of the two
        // reserves applies, and not their sum.
        let budget_micros = campaign.ledger.free_micros().saturating_sub(held_back_micros).min(campaign.free_micros());
        let Some(Today { day, settled_micros, .. }) = today else {
            return Self { budget_micros, day_micros: u64::MAX };
        };
        let mut day_micros = campaign.free_micros_on(day.number, settled_micros);
        if campaign.spec.daily_cap_micros > 0 {
            let held_back_micros = pacer.late_today_micros().saturating_sub(tolerance_micros);
            let used_micros = settled_micros + campaign.open_micros_on(day.number) + held_back_micros;
            day_micros = day_micros.min(campaign.spec.daily_cap_micros.saturating_sub(used_micros));
        }
        Self { budget_micros, day_micros }
    }

    /// The money that both the budget and the daily cap allow.
    pub(super) fn micros(self) -> u64 {
        self.budget_micros.min(self.day_micros)
    }
}

/// Sums the money of the tokens that were issued from open allowances. `currents` are the allowances that are still
/// being issued from. Of every other open allowance, all tokens count as issued. With a `day`, only the allowances of
/// that day count.
fn holds(campaign: &CampaignState, currents: &[Current], day: Option<u32>) -> Holds {
    let mut holds = Holds::default();
    for (number, allowance) in &campaign.open {
        if day.is_some_and(|day| !allowance.touches(day)) {
            continue;
        }
        let current = currents.iter().find(|current| current.number == *number);
        let issued = current.map_or(allowance.n, |current| current.issued);
        holds.issued_micros += u64::from(issued) * allowance.price_micros;
        holds.settled_micros += u64::from(allowance.settled_count) * allowance.price_micros;
        holds.skipped_micros += u64::from(allowance.skipped()) * allowance.price_micros;
        holds.released_micros += u64::from(allowance.released_count) * allowance.price_micros;
    }
    holds
}

/// Plans the grant for the leader's own cell, sized for its `share` of the traffic. Returns `None` if the book would refuse
/// any grant, or if the grant would have no tokens.
pub(super) fn grant(
    pacer: &Pacer,
    holder: Holder,
    share: f64,
    campaign: &CampaignState,
    today: Option<Today>,
    now_ms: u64,
    life_max_ms: u64,
) -> Option<Grant> {
    let spec = &campaign.spec;
    let full = campaign.open.len() >= OPEN_ALLOWANCES_OF_MANY_MAX || campaign.closed.len() >= CLOSED_ALLOWANCES_MAX;
    if !campaign.is_eligible(now_ms) || full {
        return None;
    }
    let life_ms = pacer.life_ms_for(1.0, now_ms).min(life_max_ms);
    let mut tokens = (pacer.pace_share_tokens(life_ms) as f64 * share).ceil() as u64;
    if spec.goal() == Goal::OptIn {
        tokens = tokens.saturating_mul(OPT_IN_HEADROOM).max(OPT_IN_TOKENS_MIN);
    }
    let grantable_micros = Grantable::new(pacer, campaign, today).micros();
    let n = grant_size(grantable_micros, spec.price_micros, tokens);
    if n == 0 {
        return None;
    }
    assert!(u64::from(n) * spec.price_micros <= grantable_micros, "a grant asks only for free money");
    Some(Grant {
        campaign: campaign.key,
        incarnation: campaign.incarnation,
        number: campaign.next_allowance,
        n,
        holder: Some(holder),
        issue_until_ms: now_ms + life_ms,
        day: today.map(|today| today.day),
    })
}
