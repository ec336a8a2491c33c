//! How a campaign is doing and what to do about it, in words for somebody who does not know how the service works.

use andante_api::v1::{
    AttentionKind, Campaign, CampaignPhase, CampaignSpec, CheckResult, DeliveryCondition, ExplainCampaignResponse,
};
use andante_campaign::explain::{LostReason, Pace, attention};
use andante_rules::advice::{self, Advice, WIDEN};
use andante_ui_shared::campaign::list::{self, counts_plays, pace, progress};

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

/// The verdict of a scheduled or running campaign.
fn of_open(
    campaign: &Campaign,
    spec: &CampaignSpec,
    explained: Option<&ExplainCampaignResponse>,
    limit: &str,
) -> Option<Verdict> {
    let is_opt_in = campaign.opt_in_artist.is_some();
    let pace = pace(campaign);
    let checks = explained.iter().flat_map(|explained| &explained.checks);
    let mut blocking = checks.filter(|check| check.result() == CheckResult::Blocks).map(|check| check.condition());
    let condition = blocking.find(|condition| *condition != DeliveryCondition::InFlight);
    let obstacle = condition.map(|condition| advice::fitted(condition, spec.into()));
    let lacks_listeners = condition == Some(DeliveryCondition::TracksRequested);
    if let list::Verdict::NeedsAttention(attention) = list::verdict(campaign) {
        // A block holds now, as the checklist's obstacle does. Any other reason covers the whole flight.
        let block = obstacle.filter(|_| attention.kind() == AttentionKind::Blocked);
        let remedy = block.map_or(attention.advice.as_str(), |advice| advice.remedy);
        return told("warn", "The campaign needs attention.", &format!("{} {remedy}", attention.reason));
    }
    let explained = explained?;
    let plays = |micros: u64| micros as f64 / if explained.counts_plays { 1.0 } else { spec.price_micros as f64 };
    // The page warns before a flag is raised, so it uses the limit at which a flag is cleared.
    let is_short = explained.projection.as_ref().is_some_and(|projection| {
        projection.known && attention::is_short(plays(projection.high_micros), plays(explained.budget_micros), true)
    });
    if is_short {
        let remedy = obstacle.map_or(WIDEN, |advice| advice.remedy);
        let expected = share(explained.projected_micros, explained.budget_micros);
        return told("warn", &format!("The campaign is expected to deliver only {expected} of its {limit}."), remedy);
    }
    if let Some(Advice { obstacle: cause, remedy, .. }) = obstacle {
        return match pace {
            // The owner of an opt-in has no settings to change.
            _ if is_opt_in => told("info", cause, ""),
            Some(Pace::Behind) => told("warn", "The campaign is behind its plan.", &format!("{cause} {remedy}")),
            Some(_) if progress(campaign).0 == 0 && lacks_listeners => {
                told("info", "The campaign is booked, and waits for its first listeners.", "")
            }
            Some(_) if progress(campaign).0 == 0 => told("info", cause, remedy),
            Some(_) => told("info", "The campaign has kept up with its plan so far.", &format!("{cause} {remedy}")),
            None => told("warn", cause, remedy),
        };
    }
    match pace {
        _ if campaign.phase() == CampaignPhase::Scheduled => {
            told("info", &format!("The campaign starts on {}.", dates::start(spec.start_ms, &spec.time_zone)), "")
        }
        Some(Pace::Behind) if campaign.explanation == LostReason::CatchingUp.text() => {
            told("info", "The campaign is behind its plan, but nothing blocks it now.", "")
        }
        Some(Pace::Behind) => told("info", "The campaign is behind its plan.", ""),
        Some(Pace::Ahead) => {
            told("ok", "The campaign is ahead of its plan.", &format!("It never exceeds its {limit}."))
        }
        Some(Pace::OnPlan) => told("ok", "The campaign is on plan.", ""),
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
        let projected = |known, high_micros| ExplainCampaignResponse {
            budget_micros: 1_000,
            projected_micros: 500,
            projection: Some(Projection { known, high_micros, ..Default::default() }),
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
            (Running, projected(true, 600), "warn", "The campaign is expected to deliver only 50 % of its budget."),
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
