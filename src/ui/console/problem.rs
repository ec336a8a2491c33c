//! Failures as pages or JSON.

use andante_api::v1::GetServerInfoResponse;
use andante_ui_shared::{
    exit_code::{NOT_FOUND, REFUSED, UNAVAILABLE, UNKNOWN_FATE, USAGE},
    failure::Failure,
};
use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};

use super::{
    fields::link,
    layout::{Layout, is_label, json},
    text::sentence,
};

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
    /// The exact failure, if `text` only sums it up.
    detail: Option<String>,
    may_retry: bool,
}

impl Problem {
    pub(super) fn new(status: StatusCode, text: impl Into<Box<str>>) -> Self {
        Self { status, failure: Box::new(Failure::other(text)) }
    }

    /// The failure in full sentences. Details that only programs need, such as the time until a retry, are left out.
    pub(super) fn text(&self) -> String {
        let message = self.failure.message();
        match self.status {
            StatusCode::SERVICE_UNAVAILABLE => sentence(message),
            _ if !self.failure.violations().is_empty() => {
                let line = |(field, why): &(String, String)| sentence(&format!("{}: {why}", field.replace('_', " ")));
                self.failure.violations().iter().map(line).collect::<Vec<_>>().join("\n")
            }
            _ => sentence(&self.failure.to_string()),
        }
    }

    /// Like [`Problem::text`]. A label cannot act on the details of an outage, so it gets only the gist.
    pub(super) fn text_for(&self, is_label: bool) -> String {
        let gist = match self.status {
            _ if !is_label => return self.text(),
            _ if self.failure.exit == UNKNOWN_FATE => {
                "A part of the service did not answer, so the change may or may not have been saved."
            }
            StatusCode::SERVICE_UNAVAILABLE => "A part of the service did not answer. Try again in a moment.",
            _ => return self.text(),
        };
        gist.to_owned()
    }

    /// Builds the response. `address` is that of the request, if a link can repeat it. A visitor without a valid token
    /// is sent to the login, and from there back to that address.
    pub(super) fn show(
        self,
        wants_json: bool,
        address: Option<&str>,
        visitor: Option<&GetServerInfoResponse>,
    ) -> Response {
        if wants_json {
            return (self.status, json(&self.failure.to_json())).into_response();
        }
        let is_label = visitor.is_some_and(is_label);
        let title = match self.status {
            StatusCode::UNAUTHORIZED => {
                return Redirect::to(&link("/login", &[("next", address.unwrap_or("/"))])).into_response();
            }
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::FORBIDDEN => "Not allowed",
            status if status.is_server_error() && is_label => "The service could not answer",
            status if status.is_server_error() => "The cluster could not answer",
            _ => "This request was refused",
        };
        let text = self.text_for(is_label);
        let detail = Some(self.text()).filter(|detail| *detail != text);
        let page = Page { title, text, detail, may_retry: address.is_some() && self.status.is_server_error() };
        (self.status, Layout::new(title, &page, visitor, None)).into_response()
    }
}

impl<E: Into<Failure>> From<E> for Problem {
    fn from(error: E) -> Self {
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

#[cfg(test)]
mod tests {
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;

    #[test]
    fn a_failure_is_told_without_the_details_for_programs() {
        let retry = ErrorDetails::with_retry_info(Some(std::time::Duration::from_millis(200)));
        let unavailable = tonic::Status::with_error_details(tonic::Code::Unavailable, "shard 1: no leader", retry);
        for (failure, expected) in [
            (Failure::from(unavailable), "Shard 1: no leader."),
            (Failure::invalid(vec![("page_token".into(), "is too old".into())]), "Page token: is too old."),
        ] {
            assert_eq!(Problem::from(failure).text(), expected);
        }
    }
}
