//! The state and progress of one campaign, as the lists and the campaign's own page show them.

use andante_api::v1::{Campaign, CampaignPhase};
use andante_campaign::explain::{LostReason, Pace};
use andante_ui_shared::campaign::list::{Verdict, counts_plays, pace, progress, verdict};

use super::{
    dates,
    figures::{share, unbroken},
};
use crate::{
    chart::{Meter, Unit},
    fields::link,
    text,
};

pub(super) struct Row {
    pub(super) name: String,
    /// The display name, or the name if there is none.
    pub(super) title: String,
    pub(super) link: String,
    pub(super) owner: String,
    pub(super) owner_link: String,
    pub(super) state: &'static str,
    pub(super) tone: &'static str,
    /// Why the campaign needs attention, in plain words.
    pub(super) attention: String,
    /// Why a running campaign does not deliver as planned, in the server's words.
    pub(super) reason: String,
    /// The share of the plan as a bar and as text, once a delivery is due.
    pub(super) pace: Option<(Meter, String)>,
    pub(super) delivered: String,
    pub(super) budget: String,
    pub(super) streams: String,
    pub(super) first_day: String,
    pub(super) last_day: String,
    /// Whether the campaign can still be paused or resumed.
    pub(super) is_open: bool,
}

impl Row {
    pub(super) fn new(campaign: &Campaign, currency: &str) -> Self {
        let spec = campaign.spec.clone().unwrap_or_default();
        let unit = unit(campaign, currency);
        let (delivered, planned) = progress(campaign);
        let price = spec.price_micros.max(1);
        let pace = pace(campaign);
        let (state, tone) = match verdict(campaign) {
            // A warning always comes with its cause.
            Verdict::NeedsAttention(_) => ("Needs attention", "warn"),
            Verdict::Paced(Pace::Behind) => ("Behind plan", "info"),
            Verdict::Paced(Pace::Ahead) => ("Ahead of plan", "info"),
            Verdict::Paced(Pace::OnPlan) | Verdict::Unplanned => standing(campaign.phase()),
        };
        let has_reached_plan = planned >= price && delivered >= planned;
        let is_fine =
            has_reached_plan || pace != Some(Pace::Behind) && campaign.explanation == LostReason::CatchingUp.text();
        let needs_reason = campaign.phase() == CampaignPhase::Running && !is_fine;
        Self {
            title: if spec.display_name.is_empty() { spec.name.clone() } else { spec.display_name },
            link: link("/campaign", &[("name", &spec.name)]),
            owner_link: link("/owner", &[("name", &spec.owner)]),
            state,
            tone,
            attention: campaign.attention.as_ref().map(|attention| unbroken(&attention.reason)).unwrap_or_default(),
            reason: if needs_reason { text::sentence(&campaign.explanation) } else { String::new() },
            pace: (planned >= price).then(|| (Meter::against_plan(delivered, planned), share(delivered, planned))),
            delivered: unit.show(delivered),
            budget: unit.show(spec.budget_micros.max(spec.goal_plays)),
            streams: text::count(campaign.ledger.unwrap_or_default().streams),
            first_day: dates::day(spec.start_ms, &spec.time_zone),
            last_day: dates::last_day(spec.end_ms, &spec.time_zone),
            is_open: is_open(campaign.phase()),
            name: spec.name,
            owner: spec.owner,
        }
    }
}

pub(super) fn unit<'a>(campaign: &Campaign, currency: &'a str) -> Unit<'a> {
    if counts_plays(campaign) { Unit::Plays } else { Unit::Money(currency) }
}

/// Whether a campaign in this phase still has time to deliver.
pub(super) fn is_open(phase: CampaignPhase) -> bool {
    use CampaignPhase::{Exhausted, Paused, Running, Scheduled};
    matches!(phase, Scheduled | Running | Paused | Exhausted)
}

/// What the pages call a phase, and the tone of its badge.
pub(super) fn standing(phase: CampaignPhase) -> (&'static str, &'static str) {
    match phase {
        CampaignPhase::Running => ("Running", "ok"),
        CampaignPhase::Scheduled => ("Scheduled", "info"),
        CampaignPhase::Paused => ("Paused", ""),
        CampaignPhase::Exhausted => ("Fully delivered", ""),
        CampaignPhase::Finished => ("Finished", ""),
        CampaignPhase::Ended => ("Ended", ""),
        CampaignPhase::Deleting => ("Being deleted", "bad"),
        CampaignPhase::Unspecified => ("Unknown", ""),
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{CampaignSpec, Ledger};

    use super::*;

    #[test]
    fn only_a_running_campaign_that_is_off_by_more_than_pacing_allows_is_behind_or_ahead() {
        for (phase, billed, planned_plays, expected) in [
            (CampaignPhase::Running, 0, 1, "Running"),
            (CampaignPhase::Running, 0, 2, "Behind plan"),
            (CampaignPhase::Running, 94, 100, "Behind plan"),
            (CampaignPhase::Running, 95, 100, "Running"),
            (CampaignPhase::Running, 150, 100, "Running"),
            (CampaignPhase::Running, 151, 100, "Ahead of plan"),
            (CampaignPhase::Paused, 0, 100, "Paused"),
            (CampaignPhase::Paused, 200, 100, "Paused"),
        ] {
            let campaign = Campaign {
                spec: Some(CampaignSpec { goal_plays: 1_000, ..Default::default() }),
                ledger: Some(Ledger { billed, ..Default::default() }),
                phase: phase.into(),
                planned_plays,
                ..Default::default()
            };
            let row = Row::new(&campaign, "EUR");
            assert_eq!((row.state, &*row.budget), (expected, "1,000\u{a0}plays"), "{billed} of {planned_plays}");
            assert_ne!(row.tone, "warn", "only a campaign that needs attention gets a warning");
        }
    }

    #[test]
    fn a_campaign_whose_plays_come_in_a_daily_log_is_not_behind() {
        let campaign = Campaign {
            spec: Some(CampaignSpec { goal_plays: 1_000, ..Default::default() }),
            phase: CampaignPhase::Running.into(),
            planned_plays: 100,
            explanation: LostReason::AwaitsFirstReport.text().to_owned(),
            ..Default::default()
        };
        assert_eq!(Row::new(&campaign, "EUR").state, "Running");
    }

    #[test]
    fn a_campaign_that_is_nearly_on_plan_shows_only_a_reason_that_blocks_it() {
        for (billed, reason, is_shown) in [
            (90, LostReason::CatchingUp, true),
            (99, LostReason::CatchingUp, false),
            (99, LostReason::RelevanceFloor, true),
            (100, LostReason::RelevanceFloor, false),
        ] {
            let campaign = Campaign {
                spec: Some(CampaignSpec { goal_plays: 1_000, ..Default::default() }),
                ledger: Some(Ledger { billed, ..Default::default() }),
                phase: CampaignPhase::Running.into(),
                planned_plays: 100,
                explanation: reason.text().to_owned(),
                ..Default::default()
            };
            assert_eq!(!Row::new(&campaign, "EUR").reason.is_empty(), is_shown, "{reason:?} at {billed} %");
        }
    }
}
