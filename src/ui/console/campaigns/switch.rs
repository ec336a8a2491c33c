//! Pauses, resumes or deletes many campaigns. The first step lists them, and the second one changes exactly those.

use std::collections::BTreeSet;

use andante_api::v1::{
    Campaign, CampaignPhase, CampaignState, DeleteCampaignRequest, PauseCampaignRequest, ResumeCampaignRequest, Role,
};
use andante_client::{CallError, Client};
use andante_ui_shared::{
    campaign::{bulk, lock},
    failure::Failure,
    output::Output,
};
use askama::Template;
use axum::http::StatusCode;
use serde::Serialize;

use super::{
    list::filters,
    listed::Whole,
    row::{Row, is_open, standing},
};
use crate::{
    editing::require,
    fields::{Fields, link},
    layout::is_label,
    problem::Problem,
    text::count,
    visit::{Answer, Section, Visit},
};

/// The most campaigns of one change. Their names have to fit into a form, and their change into one request.
const CAMPAIGNS_MAX: usize = 5_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Switch {
    Pause,
    Resume,
    /// It takes only campaigns that are over, so a wrong tick cannot stop a delivery for good.
    Delete,
}

impl Switch {
    fn applies_in(self, phase: CampaignPhase) -> bool {
        match self {
            Self::Pause => is_open(phase) && phase != CampaignPhase::Paused,
            Self::Resume => phase == CampaignPhase::Paused,
            Self::Delete => matches!(phase, CampaignPhase::Finished | CampaignPhase::Ended),
        }
    }

    /// Whether a pause by the service keeps the visitor from making this change.
    async fn is_barred(self, visit: &Visit, campaign: &Campaign) -> Result<bool, CallError> {
        if self == Self::Pause || !is_label(&visit.info) {
            return Ok(false);
        }
        lock::is_locked_for_caller(&visit.client, campaign).await
    }

    /// The verb, its participle and the form's address.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Pause => ["Pause", "paused", "/campaigns/pause"],
            Self::Resume => ["Resume", "resumed", "/campaigns/resume"],
            Self::Delete => ["Delete", "deleted", "/campaigns/delete"],
        }
    }

    async fn call(self, client: Client, name: String) -> anyhow::Result<Campaign> {
        let changed = match self {
            Self::Pause => client.pause_campaign(PauseCampaignRequest { name, ..Default::default() }).await?.campaign,
            Self::Resume => {
                client.resume_campaign(ResumeCampaignRequest { name, ..Default::default() }).await?.campaign
            }
            Self::Delete => {
                // A colleague may have extended the campaign since the confirmation was shown.
                let campaign = client.get_campaign(&name).await?;
                if !self.applies_in(campaign.phase()) {
                    return Err(Failure::usage("it is not over").into());
                }
                let request = DeleteCampaignRequest { name, etag: campaign.etag.clone(), ..Default::default() };
                client.delete_campaign(request).await?;
                Some(campaign)
            }
        };
        Ok(changed.unwrap_or_default())
    }
}

#[derive(Serialize)]
struct Entry {
    name: String,
    #[serde(skip)]
    title: String,
    /// It is empty if the campaign has been deleted.
    #[serde(skip)]
    link: String,
    /// The campaign's state, or why it is left out.
    remark: String,
}

#[derive(Template, Serialize)]
#[template(path = "campaigns/switch.html")]
struct Page {
    #[serde(skip)]
    title: String,
    #[serde(skip)]
    advice: &'static str,
    /// The address, the names and the button of the confirmation, if there is something to confirm.
    #[serde(skip)]
    form: Option<(String, String, String)>,
    #[serde(skip)]
    back: String,
    is_done: bool,
    campaigns: Vec<Entry>,
    left_out: Vec<Entry>,
}

pub(super) async fn send(visit: Visit, form: Fields, switch: Switch) -> Answer {
    require(&visit, Role::Campaign)?;
    let is_done = form.get("step") == "apply";
    let results = if is_done || form.get("which") != "all" {
        Box::pin(of_names(&visit, &form, is_done.then_some(switch))).await?
    } else {
        Box::pin(of_filters(&visit, switch)).await?
    };
    let mut campaigns = Vec::new();
    let mut left_out = Vec::new();
    for (name, result) in results {
        let link = link("/campaign", &[("name", &name)]);
        match result {
            Ok(campaign) if !is_done && Box::pin(switch.is_barred(&visit, &campaign)).await? => {
                let remark = "The music service has paused it, so only the service can resume or delete it.".to_owned();
                left_out.push(Entry { name, title: Row::new(&campaign, "").title, link, remark });
            }
            Ok(campaign) => {
                let title = Row::new(&campaign, "").title;
                let list = if is_done || switch.applies_in(campaign.phase()) { &mut campaigns } else { &mut left_out };
                let is_gone = is_done && switch == Switch::Delete;
                let (link, remark) =
                    if is_gone { (String::new(), "Deleted") } else { (link, standing(campaign.phase()).0) };
                list.push(Entry { name, title, link, remark: remark.to_owned() });
            }
            Err(failure) => {
                let remark = Problem::from(failure).text_for(is_label(&visit.info));
                left_out.push(Entry { title: name.clone(), name, link, remark });
            }
        }
    }
    let [verb, done, path] = switch.words();
    let several = format!("{} campaign{}", count(campaigns.len() as u64), if campaigns.len() == 1 { "" } else { "s" });
    let title = match (is_done, campaigns.len()) {
        (true, 0) => format!("No campaign was {done}"),
        (true, 1) => format!("{several} was {done}"),
        (true, _) => format!("{several} were {done}"),
        (false, 0) => format!("There is nothing to {}", verb.to_lowercase()),
        (false, _) => format!("{verb} {several}?"),
    };
    let advice = match switch {
        Switch::Delete if is_done && !campaigns.is_empty() => {
            "A deleted campaign stays in the list and keeps its name until the time for late reports of its plays is over."
        }
        _ if is_done => "",
        Switch::Delete if campaigns.is_empty() => "Only finished and ended campaigns can be deleted.",
        _ if campaigns.is_empty() && left_out.is_empty() && form.get("which") == "all" => "",
        _ if campaigns.is_empty() && left_out.is_empty() => "Go back to the list, and tick at least one campaign.",
        _ if campaigns.is_empty() => "",
        Switch::Pause if is_label(&visit.info) => {
            "Their tracks are not promoted until you resume them. Plays that have already begun are still billed."
        }
        Switch::Pause => {
            "Their tracks are not promoted until you resume them. An owner under terms cannot resume them."
        }
        Switch::Resume => "Their tracks are promoted again, and they spend the rest of their budgets.",
        Switch::Delete => {
            "You cannot undo this. Their pages disappear, but their spend stays in results and statements."
        }
    };
    let names = campaigns.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>().join(" ");
    let form = (!is_done && !names.is_empty()).then(|| (visit.query.link(path), names, format!("{verb} {several}")));
    let page = Page { title, advice, form, back: visit.query.link("/campaigns"), is_done, campaigns, left_out };
    Ok(visit.show(Section::Campaigns, &page.title, &page, &page))
}

type Results = Vec<(String, Result<Campaign, Failure>)>;

/// Reads the campaigns that a form names, after it has made the change if there is one.
async fn of_names(visit: &Visit, form: &Fields, change: Option<Switch>) -> Result<Results, Problem> {
    let names = names(form);
    if names.len() > CAMPAIGNS_MAX {
        return Err(too_many());
    }
    let call = |name: String| {
        let client = visit.client.clone();
        async move {
            match change {
                Some(switch) => switch.call(client, name).await,
                None => Ok(client.get_campaign(&name).await?),
            }
        }
    };
    let results = bulk::each(&names, Output::new(true), call).await?;
    Ok(names.into_iter().zip(results).collect())
}

/// A check box has one name, and the confirmation has all of them with spaces between them.
fn names(form: &Fields) -> Vec<String> {
    let values = form.0.iter().filter(|(field, _)| field == "name");
    let names: BTreeSet<&str> = values.flat_map(|(_, names)| names.split_whitespace()).collect();
    names.into_iter().map(str::to_owned).collect()
}

/// The campaigns that pass the list's filters and that the switch would change.
async fn of_filters(visit: &Visit, switch: Switch) -> Result<Results, Problem> {
    let mut request = filters(&visit.query)?;
    if request.state() == CampaignState::Unspecified && switch != Switch::Delete {
        request.set_state(if switch == Switch::Pause { CampaignState::Active } else { CampaignState::Paused });
    }
    let mut whole = Whole::new(request);
    let mut results = Results::new();
    while let Some(page) = whole.next(&visit.client).await? {
        for campaign in page {
            if let Some(spec) = campaign.spec.as_ref().filter(|_| switch.applies_in(campaign.phase())) {
                results.push((spec.name.clone(), Ok(campaign)));
            }
        }
        if results.len() > CAMPAIGNS_MAX {
            return Err(too_many());
        }
    }
    Ok(results)
}

fn too_many() -> Problem {
    let most = count(CAMPAIGNS_MAX as u64);
    let why = format!("Nothing was changed. At most {most} campaigns can be changed at once, so narrow the list.");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, why)
}
