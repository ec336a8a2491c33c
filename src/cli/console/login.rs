//! Logging in and out. The browser keeps the access token in a cookie that scripts cannot read, so a login is valid on
//! every node behind one address, and ends when the token is revoked.

use std::sync::Arc;

use askama::Template;
use axum::{
    extract::{Request, State},
    http::{StatusCode, Uri, header::SET_COOKIE},
    response::{IntoResponse as _, Redirect, Response},
    routing::{get, post},
};

use super::{
    Console, Protection, Routes,
    fields::Fields,
    layout::Layout,
    visit::{Answer, Visit, connect, cookie_name, read_form},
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
fn redirect_with(protection: &Protection, token: &str, to: &str) -> Response {
    let (name, secure) = (cookie_name(protection), if protection.has_tls { "; Secure" } else { "" });
    let age = if token.is_empty() { "; Max-Age=0" } else { "" };
    let cookie = format!("{name}={token}; Path=/; HttpOnly; SameSite=Lax{secure}{age}");
    ([(SET_COOKIE, cookie)], Redirect::to(to)).into_response()
}

/// The page that follows the login. It is never on another site.
fn next(fields: &Fields) -> &str {
    let next = fields.get("next");
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with('/') && !next.starts_with("//") { next } else { "/" }
}

async fn ask(State(console): State<Arc<Console>>, uri: Uri) -> Response {
    let query = Fields::of_query(&uri);
    if !console.protection.needs_token {
        return Redirect::to(next(&query)).into_response();
    }
    Layout::new("Log in", &Page { next: next(&query), was_refused: false }, None, None).into_response()
}

async fn log_in(State(console): State<Arc<Console>>, request: Request) -> Answer {
    let form = read_form(request, FORM_BYTES_MAX).await?;
    if !console.protection.needs_token {
        return Ok(Redirect::to(next(&form)).into_response());
    }
    let token = form.get("token");
    match connect(&console, Some(token)).await {
        Ok(_) => Ok(redirect_with(&console.protection, token, next(&form))),
        Err(problem) if problem.status == StatusCode::UNAUTHORIZED => {
            Ok(Layout::new("Log in", &Page { next: next(&form), was_refused: true }, None, None).into_response())
        }
        Err(problem) => Err(problem),
    }
}

async fn log_out(State(console): State<Arc<Console>>) -> Response {
    redirect_with(&console.protection, "", "/login")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_never_leads_to_another_site() {
        let after = |typed: &str| next(&Fields::default().with("next", typed)).to_owned();
        for elsewhere in ["", "https://other.example", "//other.example", "/\\other.example", "/\t/other.example"] {
            assert_eq!(after(elsewhere), "/", "{elsewhere:?}");
        }
        assert_eq!(after("/campaign?name=a%20b"), "/campaign?name=a%20b");
    }
}
