//! Failures as pages or JSON.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};

use super::{
    fields::link,
    text::sentence,
    visit::{Layout, json},
};
use crate::failure::Failure;

/// Why a page cannot be shown. Any error of a command converts into it.
#[derive(Debug, Clone)]
pub(super) struct Problem {
    pub(super) status: StatusCode,
    pub(super) failure: Box<Failure>,
}

#[derive(Template)]
#[template(path = "problem.html")]
struct Page<'a> {
    title: &'a str,
    text: String,
}

impl Problem {
    pub(super) fn new(status: StatusCode, text: impl Into<Box<str>>) -> Self {
        Self { status, failure: Box::new(Failure::other(text)) }
    }

    /// A visitor without a valid token is sent to the login, and from there to `return_to`.
    pub(super) fn show(self, wants_json: bool, return_to: &str) -> Response {
        if wants_json {
            return (self.status, json(&self.failure.to_json())).into_response();
        }
        let title = match self.status {
            StatusCode::UNAUTHORIZED => return Redirect::to(&link("/login", &[("next", return_to)])).into_response(),
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::FORBIDDEN => "Not allowed",
            status if status.is_server_error() => "The cluster could not answer",
            _ => "This request was refused",
        };
        let page = Page { title, text: sentence(&self.failure.to_string()) };
        (self.status, Layout::bare(title, &page)).into_response()
    }
}

impl<E: Into<Failure>> From<E> for Problem {
    fn from(error: E) -> Self {
        use crate::exit_code::{NOT_FOUND, REFUSED, UNAVAILABLE, UNKNOWN_FATE, USAGE};
        let failure: Failure = error.into();
        let status = match (failure.code(), failure.exit) {
            (Some("UNAUTHENTICATED"), _) => StatusCode::UNAUTHORIZED,
            (Some("PERMISSION_DENIED"), _) => StatusCode::FORBIDDEN,
            (_, NOT_FOUND) => StatusCode::NOT_FOUND,
            (_, USAGE | REFUSED) => StatusCode::BAD_REQUEST,
            (_, UNAVAILABLE | UNKNOWN_FATE) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self { status, failure: Box::new(failure) }
    }
}

/// The guard replaces this response by [`Problem::show`], because only the guard knows the request.
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}
