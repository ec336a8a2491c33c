//! Creating and editing a campaign: the steps from the form to its review and to the call.

use andante_api::{
    reason,
    settings::Kind,
    v1::{
        self, Campaign, CampaignPhase, CampaignSpec, CampaignState, CreateCampaignRequest, ImportCampaignsRequest,
        Role, UpdateCampaignRequest,
    },
};
use andante_ui_shared::{
    campaign::sheet::id_of,
    connect::new_request_id,
    failure::{Failure, NOT_FOUND, REFUSED, UNAVAILABLE, UNKNOWN_FATE},
};
use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect},
};
use prost_types::FieldMask;

use super::{
    campaign_link,
    control::Errors,
    draft::{Context, Draft, Plan},
    inputs::{self, Wanted, context},
    refuse_opt_in, require, review, words,
};
use crate::{
    fields::Fields,
    layout::json,
    problem::Problem,
    settings,
    visit::{Answer, Visit},
};

/// The query can name the owner, a track to begin with, and words to search for.
pub(super) async fn new(visit: Visit) -> Answer {
    require(&visit, Role::Campaign)?;
    let asked = visit.query.get("owner");
    let own = &visit.changeable;
    let owner = own.iter().find(|own| *own == asked).or(own.first()).map_or(asked, String::as_str);
    let context = context(&visit, owner).await;
    let mut draft = Draft::suggested(owner, context);
    draft.set_tracks(visit.query.get("track").lines().map(str::to_owned).collect());
    let title = Box::pin(super::copy::free_title(&visit, visit.query.get("title").to_owned())).await;
    draft.typed = draft.typed.with("find", visit.query.get("find")).with("display-name", &title);
    Box::pin(inputs::show(&visit, &draft, context, Errors::default(), Wanted::Fresh)).await
}

pub(super) async fn edit(visit: Visit) -> Answer {
    require(&visit, Role::Campaign)?;
    let campaign = editable(&visit, visit.query.get("name")).await?;
    if visit.query.wants_json() {
        return Ok(json(&v1::GetCampaignResponse { campaign: Some(campaign) }));
    }
    show_again(&visit, &Draft::of_campaign(&campaign), Errors::default(), Wanted::All).await
}

pub(super) async fn send_new(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Campaign)?;
    let mut draft = Draft::of_form(&form, true)?;
    match wanted(&form, &mut draft) {
        Some(wanted) => show_again(&visit, &draft, Errors::default(), wanted).await,
        None => Box::pin(proceed(&visit, &form, draft, None)).await,
    }
}

pub(super) async fn send_edit(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Campaign)?;
    let mut draft = Draft::of_form(&form, false)?;
    if let Some(wanted) = wanted(&form, &mut draft) {
        return show_again(&visit, &draft, Errors::default(), wanted).await;
    }
    let current = match editable(&visit, draft.base_spec().map_or("", |spec| &spec.name)).await {
        Ok(current) => current,
        Err(problem) => return refuse(&visit, &draft, errors_of(*problem.failure)?).await,
    };
    if draft.base.as_ref().is_some_and(|base| base.created_ms != current.created_ms) {
        let why = "this campaign was deleted while you were editing, and another one has its name now";
        return refuse(&visit, &draft, errors_of(Failure::new(REFUSED, why))?).await;
    }
    Box::pin(proceed(&visit, &form, draft, Some(&current))).await
}

/// Carries out a button that leads back to the form, and says what is wanted of it. It is `None` for the other buttons.
fn wanted(form: &Fields, draft: &mut Draft) -> Option<Wanted> {
    let is_pressed = draft.press(form);
    match form.get("part") {
        "forecast" => Some(Wanted::Forecast),
        "lists" => Some(Wanted::Lists),
        _ => (is_pressed || form.get("step") == "edit").then_some(Wanted::All),
    }
}

async fn show_again(visit: &Visit, draft: &Draft, errors: Errors, wanted: Wanted) -> Answer {
    let context = context(visit, draft.typed.get("owner")).await;
    Box::pin(inputs::show(visit, draft, context, errors, wanted)).await
}

async fn refuse(visit: &Visit, draft: &Draft, errors: Errors) -> Answer {
    show_again(visit, draft, errors, Wanted::All).await
}

async fn editable(visit: &Visit, name: &str) -> Result<Campaign, Problem> {
    let campaign = visit.campaign(name).await?;
    refuse_opt_in(&campaign)?;
    if matches!(campaign.state(), CampaignState::Ended | CampaignState::Deleting) {
        return Err(Problem::new(StatusCode::CONFLICT, "this campaign was ended or deleted, so it cannot be edited"));
    }
    Ok(campaign)
}

/// Applies a confirmed draft, and reviews any other.
async fn proceed(visit: &Visit, form: &Fields, mut draft: Draft, current: Option<&Campaign>) -> Answer {
    let is_confirmed = form.get("step") == "apply";
    let origin_ms = form.get("reviewed-at").parse().ok().filter(|_| is_confirmed).unwrap_or(visit.info.now_ms);
    let context = Context { origin_ms, ..context(visit, draft.typed.get("owner")).await };
    let mut plan = match Box::pin(plan_with_tracks(visit, &mut draft, current, context)).await {
        Ok(plan) => plan,
        Err(errors) => return refuse(visit, &draft, errors).await,
    };
    if let Some(campaign @ Campaign { spec: Some(spec), .. }) = current {
        let mut errors = draft.conflicts(&plan, spec, &visit.info.currency);
        if !errors.is_empty() {
            errors.add("", "nothing was changed. To keep your values anyway, review the form again");
            return refuse(visit, &draft.rebased(campaign), errors).await;
        }
        if is_confirmed && plan.review.changes.is_empty() {
            return Ok(Redirect::to(&campaign_link(&plan.given.name)).into_response());
        }
    }
    let request_id = Some(form.get("request-id").to_owned()).filter(|id| is_confirmed && !id.is_empty());
    let request_id = request_id.unwrap_or_else(new_request_id);
    let result = match is_confirmed {
        true => Box::pin(apply(visit, &plan, current, &request_id)).await,
        false => Box::pin(check_with_free_id(visit, &mut draft, &mut plan, current)).await,
    };
    let mut errors = Errors::default();
    match result {
        Ok(()) if is_confirmed => return Ok(Redirect::to(&campaign_link(&plan.given.name)).into_response()),
        Ok(()) => {}
        // The review keeps the request id, so that another attempt applies the change at most once.
        Err(failure) if is_confirmed && matches!(failure.exit, UNAVAILABLE | UNKNOWN_FATE) => {
            if visit.query.wants_json() {
                return Err(failure.into());
            }
            let why = Problem::from(failure).text();
            errors.add("", &format!("the service did not confirm the change. It is safe to try again.\n{why}"));
        }
        Err(failure) => return refuse(visit, &draft, errors_of(failure)?).await,
    }
    let attempt = review::Attempt { request_id, errors, context };
    Box::pin(review::show(visit, &draft, &plan, current, attempt)).await
}

/// Plans the draft with ids in place of its ISRCs. If the register does not answer, the API still checks the tracks.
async fn plan_with_tracks(
    visit: &Visit,
    draft: &mut Draft,
    current: Option<&Campaign>,
    context: Context<'_>,
) -> Result<Plan, Errors> {
    let mut plan = draft.plan(current, context)?;
    if !plan.touched.iter().any(|setting| matches!(setting.kind, Kind::Tracks(_))) {
        return Ok(plan);
    }
    let CampaignSpec { owner, track_ids, .. } = plan.review.spec.clone();
    let old = current.and_then(|campaign| campaign.spec.as_ref()).filter(|old| old.owner == owner);
    let kept_track_ids = old.map(|old| old.track_ids.clone()).unwrap_or_default();
    let request = v1::CheckTracksRequest { owner, track_ids, kept_track_ids };
    let Ok(checked) = visit.client.check_tracks(request).await else { return Ok(plan) };
    if checked.track_ids != plan.review.spec.track_ids {
        draft.set_tracks(checked.track_ids);
        plan = draft.plan(current, context)?;
    }
    // For any other campaign, `check` adds the warnings about tracks.
    if current.is_some_and(|campaign| campaign.phase() == CampaignPhase::Finished) {
        plan.review.warnings.extend(checked.warnings);
    }
    Ok(plan)
}

/// Like [`check`]. Ids are shared by all owners, so a new campaign whose id is only made from its name gets the owner's
/// name added if another owner has that id.
async fn check_with_free_id(
    visit: &Visit,
    draft: &mut Draft,
    plan: &mut Plan,
    current: Option<&Campaign>,
) -> Result<(), Failure> {
    if current.is_some() || !draft.typed.get("name").is_empty() {
        return check(visit, plan, current).await;
    }
    let owner = plan.given.owner.clone();
    let with_owner = format!("{} {}", plan.given.display_name, plan.given.owner);
    for id in [plan.given.name.clone(), id_of(&with_owner)] {
        let found = visit.campaign(&id).await.ok().and_then(|campaign| campaign.spec);
        if found.is_some_and(|spec| spec.owner == owner) {
            let why = "there is already a campaign with this name. Choose another one";
            return Err(Failure::invalid(vec![("spec.display_name".into(), why.into())]));
        }
        if id != plan.given.name {
            draft.typed = draft.typed.with("name", &id);
            (plan.given.name, plan.review.spec.name) = (id.clone(), id);
        }
        match check(visit, plan, None).await {
            Err(failure) if failure == taken() => {}
            result => return result,
        }
    }
    Err(taken())
}

fn taken() -> Failure {
    Failure::invalid(vec![("spec.name".into(), "this id is taken. Choose another one".into())])
}

/// Asks the cluster for what the settings alone do not show, such as a taken name or a blocked track.
async fn check(visit: &Visit, plan: &mut Plan, current: Option<&Campaign>) -> Result<(), Failure> {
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
    let mut result = checked.result.unwrap_or_default();
    let Some(failure) = result.failures.pop() else {
        plan.review.warnings.extend(result.warnings.into_iter().map(|warning| warning.text));
        return Ok(());
    };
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
    let spec = Some(plan.review.spec.clone());
    let etag = current.etag.clone();
    let update_mask = Some(FieldMask { paths: plan.paths() });
    visit
        .client
        .update_campaign(UpdateCampaignRequest { request_id, spec, update_mask, etag, ..Default::default() })
        .await?;
    Ok(())
}

/// A failure as errors of the form. Only a visitor who has to log in again loses the form.
fn errors_of(failure: Failure) -> Result<Errors, Problem> {
    let wording = words::wording();
    let mut errors = Errors::default();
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
            errors.add("", &format!("nothing was changed, because the service did not answer. Try again.\n{why}"));
        }
        _ if errors.is_empty() => errors.add("", &failure.worded(&wording).to_string()),
        _ => {}
    }
    Ok(errors)
}
