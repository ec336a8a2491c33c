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

/// The allowances that lost processes were issuing from. Nobody knows how many of their tokens were issued, so they are
/// assumed to be issued evenly over the allowance's life. If all counted at once, the pacer would pause the campaign.
pub(super) fn presumed_currents(campaign: &CampaignState, now_ms: u64, runs: impl Fn(&Holder) -> bool) -> Vec<Current> {
    let mut holders: Vec<Holder> = Vec::new();
    let mut currents = Vec::new();
    for allowance in campaign.open.values().rev() {
        if now_ms >= allowance.issue_until_ms || runs(&allowance.holder) || holders.contains(&allowance.holder) {
            continue;
        }
        // A holder has used up or returned the allowances before its newest one.
        holders.push(allowance.holder);
        let life_ms = allowance.issue_until_ms.saturating_sub(allowance.granted_ms).max(1);
        let evenly = u64::from(allowance.n) * now_ms.saturating_sub(allowance.granted_ms) / life_ms;
        let reported = allowance.settled_count + allowance.released_count + allowance.skipped();
        currents.push(Current { number: allowance.number, issued: reported.max(evenly as u32) });
    }
    currents
}

/// The campaign's money as the input of a pacer's step. See [`holds`] for `currents`.
pub(super) fn money(
    campaign: &CampaignState,
    today: Option<Today>,
    currents: impl Iterator<Item = Current> + Clone,
    silence: Silence,
    traffic: StepInput,
) -> StepInput {
    let day =
        today.filter(|_| campaign.spec.daily_cap_micros > 0).map(|Today { day, starts_ms, settled_micros }| DaySpend {
            starts_ms,
            ends_ms: day.ends_ms,
            settled_micros,
            holds: Holds {
                late_micros: silence.late_today_micros,
                ..holds(campaign, currents.clone(), Some(day.number))
            },
        });
    let settled_micros = campaign.ledger.settled_micros();
    let open_micros = campaign.ledger.open_micros();
    let Silence { late_micros, missing_micros, share, .. } = silence;
    let holds = Holds { late_micros, missing_micros, ..holds(campaign, currents, None) };
    StepInput { settled_micros, open_micros, holds, day, share, ..traffic }
}

/// The money that grants may reserve.
#[derive(Clone, Copy)]
pub(super) struct Grantable {
    /// What the budget leaves beside the expected late plays, and what the daily cap leaves.
    pub(super) budget_micros: u64,
    pub(super) day_micros: u64,
}

impl Grantable {
    /// The book would grant the money of silent tokens again. This keeps it, whatever billable share the pacer believes.
    pub(super) fn new(pacer: &Pacer, campaign: &CampaignState, today: Option<Today>) -> Self {
        let (late_micros, late_today_micros) = pacer.late_micros();
        // Without this tolerance, a small budget or cap would mostly end one play short.
        let kept = |micros: u64| micros.saturating_sub(campaign.spec.price_micros / 4);
        let budget_micros = campaign.ledger.free_micros().saturating_sub(kept(late_micros));
        let day_micros = today.map_or(u64::MAX, |Today { day, settled_micros, .. }| {
            let used_micros = settled_micros + campaign.open_micros_on(day.number) + kept(late_today_micros);
            let left_micros = match campaign.spec.daily_cap_micros {
                0 => u64::MAX,
                cap_micros => cap_micros.saturating_sub(used_micros),
            };
            left_micros.min(campaign.free_micros_on(day.number, settled_micros))
        });
        Self { budget_micros: budget_micros.min(campaign.free_micros()), day_micros }
    }

    pub(super) fn micros(self) -> u64 {
        self.budget_micros.min(self.day_micros)
    }
}

/// Sums the money of the tokens that were issued from open allowances. `currents` are the allowances that are still
/// being issued from. Of every other open allowance, all tokens count as issued. With a `day`, only the allowances of
/// that day count.
fn holds(campaign: &CampaignState, currents: impl Iterator<Item = Current> + Clone, day: Option<u32>) -> Holds {
    let mut holds = Holds::default();
    for (number, allowance) in campaign.open.iter().filter(|(_, open)| day.is_none_or(|day| open.touches(day))) {
        let current = currents.clone().find(|current| current.number == *number);
        let issued = current.map_or(allowance.n, |current| current.issued);
        holds.issued_micros += u64::from(issued) * allowance.price_micros;
        holds.settled_micros += u64::from(allowance.settled_count) * allowance.price_micros;
        holds.skipped_micros += u64::from(allowance.skipped()) * allowance.price_micros;
        holds.released_micros += u64::from(allowance.released_count) * allowance.price_micros;
    }
    holds
}

/// The grant for the leader's cell, sized for its `share` of the traffic. Returns `None` if the book would refuse any
/// grant.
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
    let tokens = (pacer.pace_share_tokens(life_ms) as f64 * share).ceil() as u64;
    let tokens =
        if spec.goal() == Goal::OptIn { tokens.saturating_mul(OPT_IN_HEADROOM).max(OPT_IN_TOKENS_MIN) } else { tokens };
    let n = grant_size(Grantable::new(pacer, campaign, today).micros(), spec.price_micros, tokens);
    (n > 0).then(|| Grant {
        campaign: campaign.key,
        incarnation: campaign.incarnation,
        number: campaign.next_allowance,
        n,
        holder: Some(holder),
        issue_until_ms: now_ms + life_ms,
        day: today.map(|today| today.day),
    })
}
