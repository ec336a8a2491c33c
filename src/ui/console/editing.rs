//! The pages that change campaigns.
//!
//! - [`form`] takes a campaign from its [`inputs`] through its [`review`] to the call. [`draft`] decides what the inputs
//!   mean, and [`command`] writes the same change as a command. [`tracks`], [`places`] and [`words`] supply the inputs.
//! - [`copy`] fills that form from another campaign, and [`end`] ends one.
//! - [`upload`] imports a sheet.
//! - [`catalogue`] lists an owner's tracks and changes its selection with a click. [`opt_in`] changes it with a file.
//!   Both show a [`difference`] first.
//! - [`forecast`] says what each of these changes would deliver.
//! - [`register`] imports the track register.
//! - [`control`] draws inputs and their errors.

mod catalogue;
pub(super) mod command;
pub(super) mod control;
mod copy;
mod difference;
mod draft;
mod end;
mod forecast;
mod form;
mod inputs;
mod opt_in;
pub(super) mod places;
mod register;
mod review;
pub(super) mod tracks;
mod upload;
mod words;

use andante_api::v1::{Campaign, CampaignState, PauseCampaignRequest, ResumeCampaignRequest, Role};
use andante_ui_shared::{failure::Failure, json};
use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect},
    routing::{get, post},
};

use super::{
    Routes,
    fields::{Fields, link},
    problem::Problem,
    visit::{Answer, Visit},
};

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/campaigns/new", get(form::new).post(form::send_new))
        .route("/campaign/edit", get(form::edit).post(form::send_edit))
        .route("/campaign/copy", get(copy::show))
        .route("/campaign/end", get(end::ask).post(end::send))
        .route("/catalogue", get(catalogue::show))
        .route("/catalogue/change", get(catalogue::change::ask).post(catalogue::change::send))
        .route("/campaigns/upload", get(upload::ask).post(upload::send))
        .route("/opt-ins", get(opt_in::ask).post(opt_in::send))
        .route("/register", get(register::ask).post(register::send))
        .route("/campaign/pause", post(|visit, form| set_state(visit, form, CampaignState::Paused)))
        .route("/campaign/resume", post(|visit, form| set_state(visit, form, CampaignState::Active)))
}

/// Refuses a form before the visitor fills it in, if the API would refuse its call.
pub(super) fn require(visit: &Visit, role: Role) -> Result<(), Problem> {
    if visit.may(role) {
        return Ok(());
    }
    let role = json::name(role).to_lowercase();
    Err(Problem::new(StatusCode::FORBIDDEN, format!("This page needs the role {role}, which you do not have.")))
}

/// Refuses a campaign that carries an opt-in, because only a change of the selection changes it.
fn refuse_opt_in(campaign: &Campaign) -> Result<(), Problem> {
    match campaign.opt_in_artist {
        Some(_) => Err(Problem::new(StatusCode::CONFLICT, "These tracks are opted in. Change that in the catalogue.")),
        None => Ok(()),
    }
}

pub(super) fn campaign_link(name: &str) -> String {
    link("/campaign", &[("name", name)])
}

async fn set_state(visit: Visit, form: Fields, wanted: CampaignState) -> Answer {
    let name = form.get("name").to_owned();
    let etag = form.get("etag").to_owned();
    let request_id = String::new();
    let result = match wanted {
        CampaignState::Paused => {
            visit.client.pause_campaign(PauseCampaignRequest { name, etag, request_id }).await.map(drop)
        }
        _ => visit.client.resume_campaign(ResumeCampaignRequest { name, etag, request_id }).await.map(drop),
    };
    match result.map_err(Failure::from) {
        // A form that is sent twice has a stale etag, but its campaign is in the wanted state.
        Err(failure) if failure.code() == Some("ABORTED") => {
            if visit.client.get_campaign(form.get("name")).await?.state() != wanted {
                let why = "Nothing was changed, because somebody changed the campaign after its page was loaded. Go \
                           back, reload the page and try again.";
                return Err(Problem::new(StatusCode::CONFLICT, why));
            }
        }
        result => result?,
    }
    Ok(Redirect::to(&campaign_link(form.get("name"))).into_response())
}
