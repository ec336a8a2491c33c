//! The pages on which a seller changes what concerns an owner. Every form leads to a [`review`], and changes nothing
//! until that is confirmed.
//!
//! - [`add`] adds a label, and [`terms`] changes terms. Both have the inputs of [`term_inputs`]. [`token`] shows a new
//!   access token.
//! - [`account`] shows an owner's [`journal`] and its [`state`]. [`entry`] decides what the forms on that page do.

mod account;
mod add;
mod entry;
mod journal;
mod review;
mod state;
mod term_inputs;
mod terms;
mod token;

use andante_ui_shared::failure::{Failure, REFUSED};
use axum::{http::StatusCode, routing::get};

use super::{Routes, editing::control::Errors, problem::Problem, visit::Visit};

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/owners/new", get(add::ask).post(add::send))
        .route("/owner/account", get(account::show).post(account::send))
        .route("/terms", get(terms::show).post(terms::send))
}

/// Turns a refusal of the API into the errors of a form. `input` finds the name and the label of a field's input. Any other
/// failure ends the request.
fn errors_of(
    visit: &Visit,
    failure: Failure,
    input: impl Fn(&str) -> Option<(&'static str, &'static str)>,
) -> Result<Errors, Problem> {
    let problem = Problem::from(failure);
    if problem.failure.exit != REFUSED || problem.status != StatusCode::BAD_REQUEST || visit.query.wants_json() {
        return Err(problem);
    }
    let mut errors = Errors::default();
    for (field, why) in problem.failure.violations() {
        let (name, label) = input(field).unwrap_or(("", field));
        errors.add(name, &format!("{label}: {}", andante_base::words::without_micros(why)));
    }
    if errors.is_empty() {
        errors.add("", problem.failure.message());
    }
    Ok(errors)
}
