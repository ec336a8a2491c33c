//! Logging in and out. The browser keeps the access token in a cookie that scripts cannot read, so a login is valid on
//! every node behind one address, and ends when the token is revoked.

use std::sync::Arc;

use askama::Template;
use axum::{
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header::SET_COOKIE, request::Parts},
    response::{AppendHeaders, IntoResponse as _, Redirect, Response},
    routing::{get, post},
};

use super::{
    Console, Protection, Routes,
    credential::{Credential, cookies},
    fields::Fields,
    layout::Layout,
    visit::{Answer, Visit, connect, read_form},
};

/// Anybody can send the login form, so it must be small. It has a token and the address of a page.
const FORM_BYTES_MAX: usize = 16 << 10;

#[derive(Template)]
#[template(path = "login.html")]
struct Page<'a> {
    next: &'a str,
    was_refused: bool,
}

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/", get(async |visit: Visit| Redirect::to(visit.home())))
        .route("/login", get(ask).post(log_in))
        .route("/logout", post(log_out))
}

/// An empty token removes the cookie.
fn redirect_with(protection: &Protection, headers: &HeaderMap, token: &str, to: &str) -> Response {
    let cookies = cookies(protection, headers, token).into_iter().map(|cookie| (SET_COOKIE, cookie));
    (AppendHeaders(cookies), Redirect::to(to)).into_response()
}

/// The page that follows the login. It is never on another site, nor above the console's root.
fn next(fields: &Fields) -> &str {
    let next = fields.get("next");
    let (path, query) = next.split_once('?').unwrap_or((next, ""));
    let is_plain = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_".contains(&byte))
        && query.bytes().all(|byte| byte.is_ascii_graphic());
    if is_plain && path.starts_with('/') && !path.contains("//") { next } else { "/" }
}

async fn ask(State(console): State<Arc<Console>>, request: Parts) -> Answer {
    let query = Fields::of_query(&request.uri);
    let is_known = match Credential::of(&console.protection, &request)? {
        Credential::Person(_) => true,
        // An address without the console's root gets no cookie, so it also sends a visitor here who is logged in.
        token @ Credential::Token(Some(_)) if !query.get("next").is_empty() => connect(&console, token).await.is_ok(),
        Credential::Token(_) => !console.protection.needs_token,
    };
    if is_known {
        return Ok(Redirect::to(next(&query)).into_response());
    }
    Ok(Layout::new("Log in", &Page { next: next(&query), was_refused: false }, None, None).into_response())
}

async fn log_in(State(console): State<Arc<Console>>, headers: HeaderMap, request: Request) -> Answer {
    let form = read_form(request, FORM_BYTES_MAX).await?;
    if !console.protection.needs_token {
        return Ok(Redirect::to(next(&form)).into_response());
    }
    let token = form.get("token");
    match connect(&console, Credential::Token(Some(token))).await {
        Ok(_) => Ok(redirect_with(&console.protection, &headers, token, next(&form))),
        Err(problem) if problem.status == StatusCode::UNAUTHORIZED => {
            Ok(Layout::new("Log in", &Page { next: next(&form), was_refused: true }, None, None).into_response())
        }
        Err(problem) => Err(problem),
    }
}

async fn log_out(State(console): State<Arc<Console>>, headers: HeaderMap) -> Response {
    redirect_with(&console.protection, &headers, "", "/login")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_never_leads_out_of_the_console() {
        let after = |typed: &str| next(&Fields::default().with("next", typed)).to_owned();
        for elsewhere in ["", "https://other.example", "//other.example", "/\\other.example", "/\t/other.example"] {
            assert_eq!(after(elsewhere), "/", "{elsewhere:?}");
        }
        for above in ["/../other", "/%2e%2E/other", "/a/..%2f..", "/..;/other"] {
            assert_eq!(after(above), "/", "{above}");
        }
        assert_eq!(after("/campaign?name=a%20b"), "/campaign?name=a%20b");
    }
}
