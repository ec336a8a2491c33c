//! Creating and editing a campaign: the form, the review of the change, and the call.

use std::borrow::Borrow;

use andante_api::{
    reason,
    settings::{Group, Kind, SETTINGS, Setting},
    v1::{
        self, BillableKind, Campaign, CampaignPhase, CampaignSpec, CampaignState, CreateCampaignRequest, FieldChange,
        ImportCampaignsRequest, Role, UpdateCampaignRequest,
    },
};
use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect},
};
use prost_types::FieldMask;
use serde_json::json;

use super::{
    campaign_link,
    control::{Control, Errors, Input},
    draft::{Context, Draft, Plan},
    require,
};
use crate::{
    console::{
        fields::{Fields, link},
        problem::Problem,
        settings, text,
        visit::{Answer, Section, Visit},
    },
    shared::{
        connect::new_request_id,
        failure::{Failure, NOT_FOUND, REFUSED, UNAVAILABLE, UNKNOWN_FATE},
        titles::Titles,
    },
};

/// The title of a form and the addresses that it leads to.
struct Place {
    title: String,
    /// The address that the form is sent to.
    action: String,
    /// The address to return to without a change.
    back: String,
    is_new: bool,
}

#[derive(Template)]
#[template(path = "editing/form.html")]
struct FormPage {
    place: Place,
    hidden: Vec<(String, String)>,
    errors: Errors,
    controls: Vec<(Group, Control)>,
}

#[derive(Template)]
#[template(path = "editing/review.html")]
struct ReviewPage {
    place: Place,
    hidden: Vec<(String, String)>,
    /// Why the last attempt to apply it has failed.
    errors: Errors,
    rows: Vec<Row>,
    reach: String,
    warnings: Vec<String>,
    command: String,
}

struct Row {
    label: &'static str,
    before: String,
    after: String,
    /// The entries that a list gains and loses.
    detail: String,
}

impl FormPage {
    fn group(&self, wanted: impl Borrow<Group>) -> Vec<&Control> {
        self.controls.iter().filter(|(group, _)| group == wanted.borrow()).map(|(_, control)| control).collect()
    }

    /// Whether a folded group must be open, because it has an error or something that was typed for a new campaign.
    fn is_open(&self, group: impl Borrow<Group>) -> bool {
        let is_typed = |control: &Control| !control.value.is_empty() && control.value != "stream";
        self.group(group).iter().any(|control| !control.error.is_empty() || (self.place.is_new && is_typed(control)))
    }
}

pub(super) async fn new(visit: Visit) -> Answer {
    require(&visit, Role::Campaign)?;
    let owner = match &visit.info.owners[..] {
        [only] => only.as_str(),
        _ => visit.query.get("owner"),
    };
    let page = form_page(&visit, &Draft::new(owner), Errors::default());
    Ok(visit.show(Section::Campaigns, &page.place.title, &page, &json!({"spec": {"owner": owner}})))
}

pub(super) async fn edit(visit: Visit) -> Answer {
    require(&visit, Role::Campaign)?;
    let campaign = editable(&visit, visit.query.get("name")).await?;
    let page = form_page(&visit, &Draft::of_campaign(&campaign), Errors::default());
    Ok(visit.show(Section::Campaigns, &page.place.title, &page, &v1::GetCampaignResponse { campaign: Some(campaign) }))
}

pub(super) async fn send_new(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Campaign)?;
    proceed(&visit, &form, Draft::of_form(&form, true)?, None).await
}

pub(super) async fn send_edit(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Campaign)?;
    let draft = Draft::of_form(&form, false)?;
    let current = match editable(&visit, draft.base_spec().map_or("", |spec| &spec.name)).await {
        Ok(current) => current,
        Err(problem) => return refuse(&visit, &draft, errors_of(*problem.failure)?),
    };
    if draft.base.as_ref().is_some_and(|base| base.created_ms != current.created_ms) {
        let why = "this campaign was deleted while you were editing, and another one has its name now";
        return refuse(&visit, &draft, errors_of(Failure::new(REFUSED, why))?);
    }
    proceed(&visit, &form, draft, Some(&current)).await
}

async fn editable(visit: &Visit, name: &str) -> Result<Campaign, Problem> {
    let campaign = visit.campaign(name).await?;
    if matches!(campaign.state(), CampaignState::Ended | CampaignState::Deleting) {
        return Err(Problem::new(StatusCode::CONFLICT, "this campaign was ended or deleted, so it cannot be edited"));
    }
    Ok(campaign)
}

/// Takes the step that the pressed button names. Without one, the step is the review.
async fn proceed(visit: &Visit, form: &Fields, mut draft: Draft, current: Option<&Campaign>) -> Answer {
    if form.get("step") == "edit" {
        return refuse(visit, &draft, Errors::default());
    }
    let (is_confirmed, now_ms) = (form.get("step") == "apply", visit.info.now_ms);
    let origin_ms = form.get("reviewed-at").parse().ok().filter(|_| is_confirmed).unwrap_or(now_ms);
    let terms = terms_of(visit, draft.typed.get("owner")).await;
    let context = Context { currency: &visit.info.currency, now_ms, origin_ms, terms };
    let plan = match Box::pin(plan_with_tracks(visit, &mut draft, current, context)).await {
        Ok(plan) => plan,
        Err(errors) => return refuse(visit, &draft, errors),
    };
    let done = Redirect::to(&campaign_link(&plan.given.name)).into_response();
    if let Some(campaign @ Campaign { spec: Some(spec), .. }) = current {
        let mut errors = draft.conflicts(&plan, spec, &visit.info.currency);
        if !errors.is_empty() {
            errors.add("", "nothing was changed. To keep your values anyway, review the form again");
            return refuse(visit, &draft.rebased(campaign), errors);
        }
        if is_confirmed && plan.review.changes.is_empty() {
            return Ok(done);
        }
    }
    let request_id = Some(form.get("request-id").to_owned()).filter(|id| is_confirmed && !id.is_empty());
    let request_id = request_id.unwrap_or_else(new_request_id);
    let result =
        if is_confirmed { apply(visit, &plan, current, &request_id).await } else { check(visit, &plan, current).await };
    let mut errors = Errors::default();
    match result {
        Ok(()) if is_confirmed => return Ok(done),
        Ok(()) => {}
        // The review keeps the request id, so that another attempt applies the change at most once.
        Err(failure) if is_confirmed && matches!(failure.exit, UNAVAILABLE | UNKNOWN_FATE) => {
            if visit.query.wants_json() {
                return Err(failure.into());
            }
            let why = Problem::from(failure).text();
            errors.add("", &format!("the cluster did not confirm the change. It is safe to try again.\n{why}"));
        }
        Err(failure) => return refuse(visit, &draft, errors_of(failure)?),
    }
    let old_tracks = current.and_then(|campaign| campaign.spec.as_ref()).map_or(&[][..], |spec| &spec.track_ids);
    let titles = Box::pin(Titles::read(&visit.client, [old_tracks, &plan.review.spec.track_ids].concat())).await;
    let mut page = review_page(visit, &draft, &plan, current, errors, &titles);
    page.hidden.extend([("reviewed-at".to_owned(), origin_ms.to_string()), ("request-id".to_owned(), request_id)]);
    let (spec, changes) = (&plan.review.spec, &plan.review.changes);
    let data = json!({"spec": spec, "changes": changes, "warnings": page.warnings, "command": page.command});
    Ok(visit.show(Section::Campaigns, &format!("Review: {}", page.place.title), &page, &data))
}

/// Plans the draft with ids in place of its ISRCs, and adds the track register's warnings. If the register does not
/// answer, the API still checks the tracks.
async fn plan_with_tracks(
    visit: &Visit,
    draft: &mut Draft,
    current: Option<&Campaign>,
    context: Context<'_>,
) -> Result<Plan, Errors> {
    let mut plan = draft.plan(current, context)?;
    let tracks = plan.touched.iter().copied().find(|setting| matches!(setting.kind, Kind::Tracks(_)));
    let Some(setting) = tracks else { return Ok(plan) };
    let CampaignSpec { owner, track_ids, .. } = plan.review.spec.clone();
    let old = current.and_then(|campaign| campaign.spec.as_ref()).filter(|old| old.owner == owner);
    let kept_track_ids = old.map(|old| old.track_ids.clone()).unwrap_or_default();
    let request = v1::CheckTracksRequest { owner, track_ids, kept_track_ids };
    let Ok(checked) = visit.client.check_tracks(request).await else { return Ok(plan) };
    if checked.track_ids != plan.review.spec.track_ids {
        let resolved = CampaignSpec { track_ids: checked.track_ids, ..CampaignSpec::default() };
        draft.typed = draft.typed.with(setting.option, &settings::typed(setting, &resolved));
        plan = draft.plan(current, context)?;
    }
    plan.review.warnings.extend(checked.warnings);
    Ok(plan)
}

/// The terms that bind the visitor for an owner. If they cannot be read, the form supplies no defaults, and the API still
/// enforces them.
async fn terms_of(visit: &Visit, owner: &str) -> Option<v1::OwnerTerms> {
    let owner = visit.info.owners.iter().find(|own| *own == owner)?;
    crate::shared::terms::read(&visit.client, owner).await.ok()?.terms
}

/// Asks the cluster for what the settings alone do not show, such as a taken name or a budget below the spend.
async fn check(visit: &Visit, plan: &Plan, current: Option<&Campaign>) -> Result<(), Failure> {
    let taken = || Failure::invalid(vec![("spec.name".into(), "this name is taken. Choose another one".into())]);
    match current {
        // An import never extends a finished campaign, but an update may.
        Some(campaign) if plan.review.changes.is_empty() || campaign.phase() == CampaignPhase::Finished => {
            return Ok(());
        }
        Some(_) => {}
        None => match visit.campaign(&plan.given.name).await.map_err(Failure::from) {
            Ok(_) => return Err(taken()),
            Err(failure) if failure.exit == NOT_FOUND => {}
            Err(failure) => return Err(failure),
        },
    }
    let record = ImportCampaignsRequest {
        spec: Some(plan.review.spec.clone()),
        given: current.map(|_| FieldMask { paths: plan.paths() }),
        update: current.is_some(),
        base: None,
    };
    let checked = visit.client.check_import(v1::CheckImportRequest { campaigns: vec![record] }).await?;
    let Some(failure) = checked.result.and_then(|mut result| result.failures.pop()) else { return Ok(()) };
    Err(match failure.code.as_str() {
        reason::ALREADY_EXISTS => taken(),
        _ if failure.violations.is_empty() => Failure::new(REFUSED, failure.reason),
        _ => Failure::invalid(failure.violations.into_iter().map(|one| (one.field, one.description)).collect()),
    })
}

async fn apply(visit: &Visit, plan: &Plan, current: Option<&Campaign>, request_id: &str) -> Result<(), Failure> {
    let request_id = request_id.to_owned();
    let Some(current) = current else {
        visit.client.create_campaign(CreateCampaignRequest { request_id, spec: Some(plan.given.clone()) }).await?;
        return Ok(());
    };
    // The etag refuses an edit that comes between the check for conflicts and this call.
    let (spec, etag) = (Some(plan.review.spec.clone()), current.etag.clone());
    let update_mask = Some(FieldMask { paths: plan.paths() });
    visit
        .client
        .update_campaign(UpdateCampaignRequest { request_id, spec, update_mask, etag, ..Default::default() })
        .await?;
    Ok(())
}

/// A failure as errors of the form. Only a visitor who has to log in again loses the form.
fn errors_of(failure: Failure) -> Result<Errors, Problem> {
    let (wording, mut errors) = (settings::wording(), Errors::default());
    for (path, why) in failure.violations() {
        errors.add(settings::of_path(path).map_or("", |setting| setting.option), &wording.violation(path, why));
    }
    match failure.code() {
        Some("UNAUTHENTICATED") => return Err(failure.into()),
        Some("ABORTED") => {
            errors.add("", "somebody else changed the campaign at the same moment. Review the form again")
        }
        _ if failure.exit == UNAVAILABLE => {
            let why = Problem::from(failure).text();
            errors.add("", &format!("nothing was changed, because the cluster did not answer. Try again.\n{why}"));
        }
        _ if errors.is_empty() => errors.add("", &failure.worded(&wording).to_string()),
        _ => {}
    }
    Ok(errors)
}

/// Shows the form again with what was typed.
fn refuse(visit: &Visit, draft: &Draft, errors: Errors) -> Answer {
    if visit.query.wants_json() && !errors.is_empty() {
        return Err(errors.into_failure().into());
    }
    let page = form_page(visit, draft, errors);
    Ok(visit.show(Section::Campaigns, &page.place.title, &page, &json!({})))
}

fn place(draft: &Draft) -> Place {
    let Some(spec) = draft.base_spec() else {
        return Place {
            title: "New campaign".into(),
            action: "/campaigns/new".into(),
            back: "/campaigns".into(),
            is_new: true,
        };
    };
    Place {
        title: format!("Edit {}", if spec.display_name.is_empty() { &spec.name } else { &spec.display_name }),
        action: link("/campaign/edit", &[("name", &spec.name)]),
        back: campaign_link(&spec.name),
        is_new: false,
    }
}

fn form_page(visit: &Visit, draft: &Draft, errors: Errors) -> FormPage {
    let (place, currency) = (place(draft), &visit.info.currency);
    let control = |setting: &Setting| Control {
        name: setting.option,
        label: match setting.kind {
            Kind::Money(_) if !currency.is_empty() => format!("{} ({currency})", setting.label),
            _ => setting.label.to_owned(),
        },
        hint: setting.hint,
        input: match setting.kind {
            Kind::Tracks(_) => Input::Lines,
            Kind::Billable(_) => Input::Choice(&[("stream", "Streams"), ("impression", "Impressions")]),
            _ => Input::Line,
        },
        is_required: settings::is_required(setting, place.is_new),
        value: draft.typed.get(setting.option).to_owned(),
        error: errors.of(setting.option),
    };
    let controls = draft.offered().map(|setting| (setting.group, control(setting))).collect();
    FormPage { place, hidden: draft.hidden(), errors, controls }
}

fn review_page(
    visit: &Visit,
    draft: &Draft,
    plan: &Plan,
    current: Option<&Campaign>,
    errors: Errors,
    titles: &Titles,
) -> ReviewPage {
    let (place, currency, after) = (place(draft), &visit.info.currency, &plan.review.spec);
    let before = current.and_then(|campaign| campaign.spec.as_ref());
    let change = |setting: &Setting| plan.review.changes.iter().find(|change| change.field == setting.field);
    let is_listed = |setting: &&Setting| match setting.group {
        _ if !place.is_new => change(setting).is_some(),
        Group::More => plan.touched.contains(setting),
        _ => setting.applies_to(after),
    };
    let row = |setting: &Setting| Row {
        label: setting.label,
        before: before.map(|before| settings::shown(setting, &titles.in_spec(before), currency)).unwrap_or_default(),
        after: settings::shown(setting, &titles.in_spec(after), currency),
        detail: change(setting).filter(|_| matches!(setting.kind, Kind::Tracks(_))).map(difference).unwrap_or_default(),
    };
    let mut warnings: Vec<String> = plan.review.warnings.iter().map(|why| text::sentence(why)).collect();
    if before.is_some_and(|before| before.time_zone != after.time_zone) {
        let [start, end] = [after.start_ms, after.end_ms].map(|ms| text::time(ms, &after.time_zone));
        warnings.push(format!("A new time zone does not move the flight. It runs from {start} to {end}."));
    }
    ReviewPage {
        hidden: [draft.typed.0.clone(), draft.hidden()].concat(),
        errors,
        rows: SETTINGS.iter().filter(is_listed).map(row).collect(),
        reach: reach(after),
        warnings,
        command: plan.command(place.is_new).line(),
        place,
    }
}

fn difference(FieldChange { before, after, .. }: &FieldChange) -> String {
    let parts = [("Added", after), ("Removed", before)].into_iter().filter(|(_, entries)| !entries.is_empty());
    parts.map(|(what, entries)| format!("{what}: {entries}")).collect::<Vec<_>>().join("\n")
}

/// What the budget pays for. It is empty for a goal in plays.
fn reach(spec: &CampaignSpec) -> String {
    let noun = if spec.billable() == BillableKind::Impression { "impression" } else { "stream" };
    spec.budget_micros.checked_div(spec.price_micros).map_or_else(String::new, |count| {
        format!(
            "At this price, the budget pays for {} {noun}{}.",
            text::count(count),
            if count == 1 { "" } else { "s" }
        )
    })
}
