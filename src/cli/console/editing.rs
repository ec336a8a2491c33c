//! The pages that change campaigns.
//!
//! - [`form`] creates and edits one campaign. [`draft`] decides what its inputs mean, and [`command`] writes the
//!   same change as a command.
//! - [`upload`] imports a sheet.
//! - [`opt_in`] changes an owner's selection with a file.
//! - [`terms`] shows and changes the terms and the credit of owners.
//! - [`control`] draws inputs and their errors.

pub(super) mod command;
pub(super) mod control;
mod draft;
mod form;
mod opt_in;
mod terms;
mod upload;

use andante_api::v1::{CampaignState, PauseCampaignRequest, ResumeCampaignRequest, Role};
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
use crate::shared::{failure::Failure, json};

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/campaigns/new", get(form::new).post(form::send_new))
        .route("/campaign/edit", get(form::edit).post(form::send_edit))
        .route("/campaigns/upload", get(upload::ask).post(upload::send))
        .route("/opt-ins", get(opt_in::ask).post(opt_in::send))
        .route("/terms", get(terms::show).post(terms::send))
        .route("/campaign/pause", post(|visit, form| set_state(visit, form, CampaignState::Paused)))
        .route("/campaign/resume", post(|visit, form| set_state(visit, form, CampaignState::Active)))
}

/// Refuses a form before the visitor fills it in, if the API would refuse its call.
pub(super) fn require(visit: &Visit, role: Role) -> Result<(), Problem> {
    if visit.may(role) {
        return Ok(());
    }
    let role = json::name(role).to_lowercase();
    Err(Problem::new(StatusCode::FORBIDDEN, format!("This page needs an access token with the role {role}.")))
}

pub(super) fn campaign_link(name: &str) -> String {
    link("/campaign", &[("name", name)])
}

async fn set_state(visit: Visit, form: Fields, wanted: CampaignState) -> Answer {
    let (name, etag, request_id) = (form.get("name").to_owned(), form.get("etag").to_owned(), String::new());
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
