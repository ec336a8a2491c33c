//! What a running campaign should deliver in the next minutes. The status compares the placements with the sum.

use andante_actor::shard::Shard;
use andante_api::v1::CampaignPhase;
use andante_base::{funnel::WINDOW_MS, records::DuePlays};
use andante_campaign::{book::CampaignState, explain::Pace, goal::Goal, pacing::Settings};

use crate::{
    Campaigns, Management,
    projection::{Progress, plays},
    reports::explanation::why_blocked,
    scan::phase,
};

/// A campaign has stopped placing if it has had no placement for this long, and would usually have got this many plays.
const STARVED_AFTER_MS: f64 = 60_000.0;
const STARVED_AFTER_PLAYS: f64 = 10.0;

impl Management {
    /// What the campaigns that this node leads should deliver in one window of the funnel.
    pub fn due_plays(&self) -> DuePlays {
        *self.campaigns.flags.due.lock()
    }
}

impl Campaigns {
    /// Adds a campaign to the sum, if it has money and could deliver now.
    pub(super) fn add_due_plays(&self, sum: &mut DuePlays, campaign: &CampaignState, shard: &Shard, now_ms: u64) {
        let spec = &campaign.spec;
        if phase(campaign, now_ms) != CampaignPhase::Running
            || why_blocked(spec, &campaign.restrictions, &self.blocked).is_some()
        {
            return;
        }
        sum.campaigns += 1;
        let week = shard.week(&spec.markets);
        let window_ms = week.mass(now_ms.saturating_sub(WINDOW_MS), now_ms);
        let from_ms = Settings::from(campaign).plan_starts_ms().max(campaign.created_ms);
        let elapsed_windows = (week.mass(from_ms, now_ms) / window_ms).max(1.0);
        if spec.goal() == Goal::OptIn {
            let billed_micros = campaign.ledger.settled_micros().saturating_sub(campaign.plan_from_micros);
            sum.usual += plays(campaign, billed_micros) / elapsed_windows;
            return;
        }
        let Progress { billed, awaited, planned, before, .. } = Progress::of(campaign, shard, now_ms);
        let budget = plays(campaign, spec.budget_micros);
        let delivered = billed + awaited;
        let is_ahead = Pace::of(delivered as u64, planned as u64, 1, budget as u64) == Pace::Ahead;
        if is_ahead || shard.cell(campaign.key).is_some_and(|cell| cell.is_capped(now_ms)) {
            return;
        }
        let windows_left = (week.mass(now_ms, spec.end_ms) / window_ms).max(1.0);
        let wanted = (budget - delivered).max(0.0) / windows_left;
        sum.planned += wanted;
        let usual = wanted.min((delivered - before).max(0.0) / elapsed_windows);
        sum.usual += usual;
        let placed_ms = shard.cell(campaign.key).and_then(|cell| cell.status().diagnosis.funnel.last_take_ms());
        let silent_ms = placed_ms.map_or(0.0, |placed_ms| week.mass(placed_ms, now_ms));
        if silent_ms >= STARVED_AFTER_MS && usual * silent_ms / window_ms >= STARVED_AFTER_PLAYS {
            sum.starved += usual;
        }
    }
}
