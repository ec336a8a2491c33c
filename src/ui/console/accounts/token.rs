//! The page that shows a label's new access token, which happens only once.

use andante_api::v1::AddOwnerResponse;
use askama::Template;
use axum::response::Response;

use crate::{
    editing::control::{Control, Errors, Input},
    fields::{Fields, link},
    visit::{Section, Visit},
};

/// How long a token can be valid, in days.
const LIVES: [(&str, &str); 4] = [("", "Until it is revoked"), ("30", "30 days"), ("90", "90 days"), ("365", "A year")];

/// The input for the life of a new token.
pub(super) fn life_input(form: &Fields) -> Control {
    Control::of("valid-days", ["The access token is valid", ""], form, &Errors::default())
        .choosing(Input::Choice, &LIVES)
}

/// The life that a form asks for, in milliseconds and in words.
pub(super) fn life(form: &Fields) -> (u64, &'static str) {
    let (days, words) = LIVES.into_iter().find(|(days, _)| *days == form.get("valid-days")).unwrap_or(LIVES[0]);
    (days.parse().map_or(0, |days: u64| days * 86_400_000), words)
}

#[derive(Template)]
#[template(path = "accounts/token.html")]
struct Page<'a> {
    title: String,
    /// It is empty if an earlier request has shown it.
    token: &'a str,
    account_link: String,
}

pub(super) fn show(visit: &Visit, answer: &AddOwnerResponse) -> Response {
    let name = answer.owner.as_ref().map_or("", |owner| &owner.name);
    let account_link = link("/owner/account", &[("name", name)]);
    let page = Page { title: format!("Access token for {name}"), token: &answer.token, account_link };
    visit.show(Section::Owners, &page.title, &page, answer)
}
