//! How a campaign is doing and what to do about it, in words for somebody who does not know how the service works.

use andante_api::v1::{Campaign, CampaignPhase, CampaignSpec, CheckResult, DeliveryCondition, ExplainCampaignResponse};
use andante_campaign::explain::Pace;
use andante_rules::advice;
use andante_ui_shared::campaign::list::{counts_plays, pace, progress};

use super::{
    dates,
    figures::{share, unbroken},
};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) tone: &'static str,
    pub(super) headline: String,
    pub(super) remedy: String,
}

fn told(tone: &'static str, headline: &str, remedy: &str) -> Option<Verdict> {
    Some(Verdict { tone, headline: unbroken(headline), remedy: unbroken(remedy.trim()) })
}

/// `explained` is `None` if it could not be read. The verdict is then `None` too, unless the campaign itself tells it.
/// `is_locked` says whether the visitor cannot undo the campaign's pause.
pub(super) fn of(
    campaign: &Campaign,
    spec: &CampaignSpec,
    explained: Option<&ExplainCampaignResponse>,
    is_locked: bool,
) -> Option<Verdict> {
    let (limit, whole) = match counts_plays(campaign) {
        true => ("goal", spec.goal_plays),
        false => ("budget", spec.budget_micros),
    };
    match campaign.phase() {
        CampaignPhase::Scheduled | CampaignPhase::Running => of_open(campaign, spec, explained, limit),
        CampaignPhase::Paused if is_locked => {
            told("warn", "The music service has paused the campaign.", "Only the service can resume it.")
        }
        CampaignPhase::Paused => {
            told("info", "The campaign is paused.", "Its tracks are not promoted until it is resumed.")
        }
        CampaignPhase::Exhausted => {
            told("ok", &format!("The campaign has delivered its {limit}."), &format!("Raise the {limit} to get more."))
        }
        CampaignPhase::Finished | CampaignPhase::Ended if whole == 0 => told("info", "The opt-in is over.", ""),
        CampaignPhase::Finished | CampaignPhase::Ended => {
            let over = "The campaign is over.";
            match explained.and_then(|explained| explained.shortfall.as_ref()) {
                Some(short) => told("warn", over, &format!("{} {}", short.reason, short.advice)),
                None => {
                    told("info", over, &format!("It delivered {} of its {limit}.", share(progress(campaign).0, whole)))
                }
            }
        }
        CampaignPhase::Deleting => told("info", "The campaign is being deleted.", "It waits for its last plays."),
        CampaignPhase::Unspecified => None,
    }
}

/// The verdict of a scheduled or running campaign. Only the node's judgement warns and gives advice.
fn of_open(
    campaign: &Campaign,
    spec: &CampaignSpec,
    explained: Option<&ExplainCampaignResponse>,
    limit: &str,
) -> Option<Verdict> {
    if let Some(attention) = &campaign.attention {
        return told("warn", "The campaign needs attention.", &format!("{} {}", attention.reason, attention.advice));
    }
    let explained = explained?;
    let mut condition = None;
    for check in &explained.checks {
        if check.result() == CheckResult::Blocks && check.condition() != DeliveryCondition::InFlight {
            condition = Some(check.condition());
            break;
        }
    }
    let obstacle = condition.map_or("", |condition| advice::of(condition).obstacle);
    let ExplainCampaignResponse { projected_micros, budget_micros, .. } = *explained;
    let is_projected = explained.projection.as_ref().is_some_and(|projection| projection.known);
    if is_projected && Pace::of(projected_micros, budget_micros, spec.price_micros, budget_micros) == Pace::Behind {
        let expected = share(projected_micros, budget_micros);
        return told("info", &format!("The campaign is expected to deliver {expected} of its {limit}."), obstacle);
    }
    let awaits_listeners = progress(campaign).0 == 0 && condition == Some(DeliveryCondition::TracksRequested);
    match pace(campaign) {
        _ if campaign.phase() == CampaignPhase::Scheduled => {
            told("info", &format!("The campaign starts on {}.", dates::start(spec.start_ms, &spec.time_zone)), obstacle)
        }
        Some(Pace::Behind) if is_projected => {
            told("info", "The campaign is behind its plan, but is expected to catch up.", obstacle)
        }
        Some(Pace::Behind) => told("info", "The campaign is behind its plan.", obstacle),
        Some(_) if awaits_listeners => told("info", "The campaign is booked, and waits for its first listeners.", ""),
        Some(_) if condition.is_some() => told("info", "The campaign has kept up with its plan so far.", obstacle),
        Some(Pace::Ahead) => {
            told("ok", "The campaign is ahead of its plan.", &format!("It never exceeds its {limit}."))
        }
        Some(Pace::OnPlan) => told("ok", "The campaign is on plan.", ""),
        None if condition.is_some() => told("info", obstacle, ""),
        None => told("ok", "Nothing blocks this campaign.", ""),
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::{DeliveryCheck, Ledger, Projection, Shortfall};

    use super::*;

    fn verdict(phase: CampaignPhase, explained: Option<&ExplainCampaignResponse>) -> Option<(&'static str, String)> {
        let spec = CampaignSpec { budget_micros: 1_000, price_micros: 1, ..Default::default() };
        let campaign = Campaign {
            spec: Some(spec.clone()),
            ledger: Some(Ledger { settled_micros: 400, ..Default::default() }),
            planned_micros: Some(400),
            phase: phase.into(),
            ..Default::default()
        };
        let Verdict { tone, headline, remedy } = of(&campaign, &spec, explained, false)?;
        Some((tone, format!("{headline} {remedy}").trim().replace('\u{a0}', " ")))
    }

    #[test]
    fn a_verdict_reassures_only_if_the_checks_and_the_projection_allow_it() {
        use CampaignPhase::{Finished, Running, Scheduled};
        let projected = |known, projected_micros| ExplainCampaignResponse {
            budget_micros: 1_000,
            projected_micros,
            projection: Some(Projection { known, high_micros: 1_000, ..Default::default() }),
            ..Default::default()
        };
        let blocked = |condition: DeliveryCondition| ExplainCampaignResponse {
            checks: vec![DeliveryCheck {
                condition: condition.into(),
                result: CheckResult::Blocks.into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let shortfall =
            Some(Shortfall { reason: "It delivered 40 % of its budget. It was paused.".into(), ..Default::default() });
        let short = ExplainCampaignResponse { shortfall, ..Default::default() };
        for (phase, explained, tone, start) in [
            (Running, projected(true, 1_000), "ok", "The campaign is on plan."),
            (Running, projected(true, 920), "info", "The campaign is expected to deliver 92 % of its budget."),
            (
                Running,
                blocked(DeliveryCondition::Price),
                "info",
                "The campaign has kept up with its plan so far. Other",
            ),
            (Scheduled, projected(false, 0), "info", "The campaign starts on 1 Jan 1970."),
            (Scheduled, blocked(DeliveryCondition::InFlight), "info", "The campaign starts on"),
            (Finished, short, "warn", "The campaign is over. It delivered 40 % of its budget. It was paused."),
        ] {
            let found = verdict(phase, Some(&explained)).unwrap();
            assert!(found.0 == tone && found.1.starts_with(start), "{found:?}");
        }
        assert_eq!(verdict(Running, None), None);
    }

    #[test]
    fn a_new_campaign_is_not_blamed_for_its_tracks_until_it_is_behind() {
        let spec = CampaignSpec { budget_micros: 1_000, price_micros: 1, ..Default::default() };
        let condition = DeliveryCondition::TracksRequested.into();
        let result = CheckResult::Blocks.into();
        let checks = vec![DeliveryCheck { condition, result, ..Default::default() }];
        let explained = ExplainCampaignResponse { checks, ..Default::default() };
        for (planned, start) in [(1, "The campaign is booked"), (2, "The campaign is behind")] {
            let phase = CampaignPhase::Running.into();
            let planned_micros = Some(planned);
            let campaign = Campaign { spec: Some(spec.clone()), phase, planned_micros, ..Default::default() };
            assert!(of(&campaign, &spec, Some(&explained), false).unwrap().headline.starts_with(start));
        }
    }
}
