//! How much of its budget or goal a campaign has delivered, and where it is expected to end.

use andante_api::v1::{Campaign, CampaignPhase, CampaignSpec, ExplainCampaignResponse};
use andante_ui_shared::campaign::list::progress;
use askama::Template;

use super::figures::{share, unbroken};
use crate::{
    chart::{Meter, Unit},
    text::count,
};

#[derive(Template)]
#[template(path = "campaigns/budget.html")]
pub(super) struct Budget {
    /// `Budget` or `Goal`.
    title: &'static str,
    meter: Meter,
    verb: &'static str,
    delivered: String,
    planned: Option<String>,
    whole: String,
    /// The expected amount. It is `None` if it is not known, or if the campaign does not run.
    expected: Option<String>,
    /// The sentences about the projection.
    outlook: Vec<String>,
    basis: String,
}

/// The amount at which a scheduled or running campaign is expected to end, if that is known.
pub(super) fn projected(campaign: &Campaign, explained: Option<&ExplainCampaignResponse>) -> Option<u64> {
    let explained = explained.filter(|_| looks_ahead(campaign))?;
    explained.projection.as_ref()?.known.then_some(explained.projected_micros)
}

fn looks_ahead(campaign: &Campaign) -> bool {
    matches!(campaign.phase(), CampaignPhase::Scheduled | CampaignPhase::Running)
}

impl Budget {
    pub(super) fn new(
        campaign: &Campaign,
        spec: &CampaignSpec,
        explained: Option<&ExplainCampaignResponse>,
        unit: Unit,
    ) -> Self {
        let (delivered, planned) = progress(campaign);
        let whole = spec.budget_micros.max(spec.goal_plays);
        let (title, limit) = if matches!(unit, Unit::Plays) { ("Goal", "goal") } else { ("Budget", "budget") };
        let projection =
            explained.filter(|_| looks_ahead(campaign)).and_then(|explained| explained.projection.as_ref());
        let expected = projected(campaign, explained);
        let outlook = match expected.zip(projection) {
            Some((expected, projection)) => {
                let plays = match expected.checked_div(spec.price_micros).filter(|_| spec.goal_plays == 0) {
                    Some(plays) => format!(", or about {} billed plays", count(plays)),
                    None => String::new(),
                };
                let [low, high] = [projection.low_micros, projection.high_micros].map(|amount| unit.show_about(amount));
                let range = format!("In four of five cases, it ends between {low} and {high}.");
                let part = share(expected, whole);
                let end = match expected {
                    0 => "If nothing changes, the campaign is not expected to get any plays.".to_owned(),
                    _ => format!("If nothing changes, the campaign delivers {part} of its {limit}{plays}."),
                };
                if low == high { vec![end] } else { vec![end, range] }
            }
            None if looks_ahead(campaign) => vec!["It is not known yet how much the campaign will deliver.".to_owned()],
            None => Vec::new(),
        };
        let has_plan = matches!(campaign.phase(), CampaignPhase::Running | CampaignPhase::Paused)
            && planned >= spec.price_micros.max(1);
        Self {
            title,
            meter: Meter::progress(delivered, has_plan.then_some(planned), expected, whole),
            verb: unit.verb(),
            delivered: unit.show(delivered),
            planned: has_plan.then(|| unit.show_about(planned)),
            whole: unit.show(whole),
            expected: expected.map(|expected| unit.show_about(expected)),
            outlook,
            basis: projection.map(|projection| unbroken(&projection.basis)).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1::Projection;

    use super::*;

    #[test]
    fn only_a_known_projection_of_a_campaign_that_will_run_is_shown() {
        let spec = CampaignSpec { budget_micros: 100_000_000, price_micros: 20_000, ..Default::default() };
        for (phase, known, expected, sentence) in [
            (CampaignPhase::Scheduled, true, Some("50.00"), Some("between 40.00 and 60.00")),
            (CampaignPhase::Scheduled, false, None, Some("It is not known yet")),
            (CampaignPhase::Finished, true, None, None),
        ] {
            let campaign = Campaign { spec: Some(spec.clone()), phase: phase.into(), ..Default::default() };
            let projection =
                Projection { known, low_micros: 40_000_000, high_micros: 60_000_000, ..Default::default() };
            let explained = ExplainCampaignResponse {
                projected_micros: 50_000_000,
                projection: Some(projection),
                ..Default::default()
            };
            let budget = Budget::new(&campaign, &spec, Some(&explained), Unit::Money(""));
            let outlook = budget.outlook.join(" ");
            assert_eq!(budget.expected.as_deref(), expected);
            assert!(sentence.map_or(outlook.is_empty(), |sentence| outlook.contains(sentence)), "{outlook}");
        }
    }
}
