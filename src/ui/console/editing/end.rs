//! Ending a campaign, after a page that says what happens to its money.

use andante_api::v1::{Campaign, CampaignState, EndCampaignRequest, GetCampaignResponse, Role};
use andante_ui_shared::{failure::Failure, time};
use askama::Template;
use axum::response::{IntoResponse as _, Redirect};

use super::{campaign_link, refuse_opt_in, require, words::counted};
use crate::{
    fields::Fields,
    text,
    visit::{Answer, Section, Visit},
};

#[derive(Template)]
#[template(path = "editing/end.html")]
struct Page {
    title: String,
    name: String,
    etag: String,
    back: String,
    /// Whether the visitor has confirmed an older version of the campaign.
    is_outdated: bool,
    is_over: bool,
    may_pause: bool,
    consequences: Vec<String>,
}

pub(super) async fn ask(visit: Visit) -> Answer {
    require(&visit, Role::Campaign)?;
    show(&visit, visit.campaign(visit.query.get("name")).await?, false)
}

/// The etag ties the confirmation to the campaign that it has shown, and not to a later one of the same name.
pub(super) async fn send(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Campaign)?;
    let name = form.get("name");
    let etag = form.get("etag");
    let done = Redirect::to(&campaign_link(name)).into_response();
    if etag.is_empty() {
        return show(&visit, visit.campaign(name).await?, false);
    }
    let request = EndCampaignRequest { name: name.to_owned(), etag: etag.to_owned(), request_id: String::new() };
    let Err(failure) = visit.client.end_campaign(request).await.map_err(Failure::from) else { return Ok(done) };
    match visit.campaign(name).await {
        // The form was sent twice, or a colleague was faster.
        Ok(campaign) if campaign.state() == CampaignState::Ended => Ok(done),
        Ok(campaign) if failure.code() == Some("ABORTED") && !visit.query.wants_json() => show(&visit, campaign, true),
        _ => Err(failure.into()),
    }
}

fn show(visit: &Visit, campaign: Campaign, is_outdated: bool) -> Answer {
    refuse_opt_in(&campaign)?;
    let spec = campaign.spec.clone().unwrap_or_default();
    let page = Page {
        title: format!("End {}", if spec.display_name.is_empty() { &spec.name } else { &spec.display_name }),
        back: campaign_link(&spec.name),
        name: spec.name,
        etag: campaign.etag.clone(),
        is_outdated,
        is_over: matches!(campaign.state(), CampaignState::Ended | CampaignState::Deleting),
        may_pause: campaign.state() == CampaignState::Active,
        consequences: consequences(&campaign, &visit.info.currency),
    };
    Ok(visit.show(Section::Campaigns, &page.title, &page, &GetCampaignResponse { campaign: Some(campaign) }))
}

fn consequences(campaign: &Campaign, currency: &str) -> Vec<String> {
    let spec = campaign.spec.clone().unwrap_or_default();
    let ledger = campaign.ledger.unwrap_or_default();
    let wait = match spec.late_window_ms() {
        0 => time::length(spec.hold_ms),
        late_ms => format!("{}, or up to {} after that", time::length(spec.hold_ms), time::length(late_ms)),
    };
    let late = |verb: &str| {
        format!("A track that was promoted before the end can still {verb} if its play is reported within {wait}.")
    };
    let mut all = vec!["Promotion stops within seconds. The results stay available.".to_owned()];
    if spec.goal_plays > 0 {
        let delivered = text::count(ledger.billed);
        let goal = counted(spec.goal_plays, "play");
        all.extend([format!("The campaign has delivered {delivered} of {goal}."), late("count")]);
        return all;
    }
    let left_micros = spec.budget_micros.saturating_sub(ledger.settled_micros);
    let [spent, left] = [ledger.settled_micros, left_micros].map(|micros| text::money(micros, currency));
    all.extend([
        format!(
            "The campaign has spent {spent}. The other {left} of its budget are not charged, except for late plays."
        ),
        late("be billed") + " The total never exceeds the budget.",
        "If you have a credit limit, the unspent money is free for other campaigns at once, apart from those late plays."
            .to_owned(),
    ]);
    all
}
