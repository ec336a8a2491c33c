//! What is not set up yet: a list for the first page, and the form that applies the recommended values.

use std::time::Duration;

use andante_api::v1::{GetSetupRequest, Role, SetupItem};
use andante_campaign::token::campaign_key;
use andante_ui_shared::{
    failure::Failure,
    setup::{Setup, set_declined},
};
use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse as _, Redirect},
    routing::get,
};
use serde_json::json;

use super::{
    Routes,
    editing::{
        control::{Control, Errors, Message},
        require,
    },
    fields::Fields,
    missing::within,
    problem::Problem,
    text::capitalised,
    visit::{Answer, Section, Visit},
};

/// The first page does not wait longer than this for the list.
const LIST_WAIT: Duration = Duration::from_secs(2);
const TITLE: &str = "Set-up";

pub(super) fn routes() -> Routes {
    Routes::new().route("/setup", get(show).post(send))
}

/// The items that are neither done nor declined. It is empty for a visitor who may not see them.
pub(super) async fn open_items(visit: &Visit) -> Vec<SetupItem> {
    if !visit.may(Role::Seller) {
        return Vec::new();
    }
    let answer = within(LIST_WAIT, visit.client.get_setup(GetSetupRequest::default())).await;
    answer.unwrap_or_default().items.into_iter().filter(|item| !item.declined).collect()
}

/// An item's name as a heading.
pub(super) fn title(item: &SetupItem) -> String {
    capitalised(&item.name.replace('-', " ").replace("opt ins", "opt-ins"))
}

#[derive(Template)]
#[template(path = "setup.html")]
struct Page<'a> {
    is_operator: bool,
    errors: Errors,
    is_done: bool,
    is_outdated: bool,
    warnings: Vec<Message>,
    recommended: Vec<&'a SetupItem>,
    left: Vec<&'a SetupItem>,
    declined: Vec<&'a SetupItem>,
    /// The input for the currency, if the cluster lacks one.
    currency: Option<Control>,
    version: String,
}

/// A text that changes with what the recommended values would do. The currency is typed after that has been shown.
fn version(setup: &Setup) -> String {
    let others = setup.items().iter().filter(|item| item.name != andante_status::setup::CURRENCY);
    format!("{:016x}", campaign_key(&format!("{:?} {}", Vec::from_iter(others), setup.misfit_count)))
}

async fn show(visit: Visit) -> Answer {
    require(&visit, Role::Seller)?;
    Box::pin(page(&visit, &Fields::default(), Errors::default())).await
}

async fn page(visit: &Visit, form: &Fields, errors: Errors) -> Answer {
    let setup = Setup::read(&visit.client, "").await?;
    let is_operator = visit.may(Role::Operator);
    let asks = is_operator && setup.lacks_currency();
    let is_recommended = |item: &SetupItem| item.is_included || asks && item.name == andante_status::setup::CURRENCY;
    let words = ["Currency", "A code of three letters, such as EUR. It is fixed once money has been billed."];
    let page = Page {
        is_operator,
        is_done: !visit.query.get("done").is_empty(),
        is_outdated: errors.is_empty() && !form.get("version").is_empty(),
        warnings: Message::all(setup.misfit_warning().as_slice()),
        recommended: setup.items().iter().filter(|item| is_recommended(item)).collect(),
        left: setup.items().iter().filter(|item| !is_recommended(item) && !item.declined).collect(),
        declined: setup.items().iter().filter(|item| item.declined).collect(),
        currency: asks.then(|| Control::of("currency", words, form, &errors)),
        version: version(&setup),
        errors,
    };
    Ok(visit.show(
        Section::Overview,
        TITLE,
        &page,
        &json!({"items": setup.items(), "misfit_count": setup.misfit_count}),
    ))
}

async fn send(visit: Visit, form: Fields) -> Answer {
    require(&visit, Role::Operator)?;
    for (button, is_declined) in [("decline", true), ("reconsider", false)] {
        if !form.get(button).is_empty() {
            set_declined(&visit.client, &[form.get(button).to_owned()], is_declined).await?;
            return Ok(Redirect::to("/setup").into_response());
        }
    }
    let mut errors = Errors::default();
    match Setup::read(&visit.client, form.get("currency")).await.map_err(Failure::from) {
        // A form that is sent twice finds nothing left to do.
        Ok(setup) if !setup.has_changes() || version(&setup) == form.get("version") => {
            Box::pin(setup.apply(&visit.client)).await?;
            return Ok(Redirect::to("/setup?done=yes").into_response());
        }
        Ok(_) => {}
        Err(failure) => match failure.violations() {
            [(field, why)] if field == "currency" => errors.add("currency", &format!("Currency: {why}")),
            _ => return Err(failure.into()),
        },
    }
    if visit.query.wants_json() {
        return Err(Problem::new(StatusCode::CONFLICT, "The form is invalid or out of date, so nothing was changed."));
    }
    Box::pin(page(&visit, &form, errors)).await
}
