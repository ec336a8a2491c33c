//! The key figures of a campaign and of an audience in words.

use andante_api::v1::{BillableKind, Campaign, CampaignSpec};

use crate::{
    console::{chart::Unit, text::count},
    shared::{
        audience::share,
        campaign::list::progress,
        look::{counted, of_plan},
        report::Report,
    },
};

/// Each key figure with its title and a remark.
pub(super) fn figures(campaign: &Campaign, spec: &CampaignSpec, unit: Unit) -> Vec<(&'static str, String, String)> {
    let (ledger, (delivered, planned)) = (campaign.ledger.unwrap_or_default(), progress(campaign));
    let of_budget = format!("of {}", unit.show(spec.budget_micros.max(spec.goal_plays)));
    let pace = if planned < spec.price_micros.max(1) {
        "No delivery is due yet".to_owned()
    } else {
        format!("{} of it is reached", of_plan(delivered, planned))
    };
    let mut figures = vec![
        (unit.verb(), unit.show(delivered), of_budget),
        ("Plan so far", unit.show_about(planned), pace),
        ("Streams", count(ledger.streams), String::new()),
        ("Skips", count(ledger.skips), String::new()),
        ("Saves", count(ledger.saves), String::new()),
    ];
    if spec.billable() == BillableKind::Impression {
        figures.insert(2, ("Impressions", count(ledger.impressions), String::new()));
    }
    if campaign.opt_in_artist.is_some() {
        figures.remove(1);
        figures[0].2 = "as an opt-in".into();
    } else if spec.goal_plays == 0 {
        figures.insert(2, ("Reserved", unit.show(ledger.open_micros), "for upcoming plays".into()));
    }
    if ledger.credited_micros > 0 {
        figures.push(("Credited", unit.show(ledger.credited_micros), counted(ledger.reversed, "reversed play")));
    }
    figures
}

/// The figures of a report's audience, each with its title and a remark.
pub(super) fn audience(report: Option<&Report>) -> Vec<(&'static str, String, String)> {
    let Some(audience) = report.and_then(|report| report.summary.audience) else { return Vec::new() };
    let estimate = if audience.is_partial { "estimated, without earlier plays" } else { "estimated" };
    let savers = format!("{estimate}; {} saved", count(audience.estimated_savers));
    vec![
        ("Listeners", count(audience.estimated_listeners), estimate.to_owned()),
        ("New listeners", count(audience.estimated_new_listeners), estimate.to_owned()),
        ("Share who saved", share(&audience), savers),
    ]
}
