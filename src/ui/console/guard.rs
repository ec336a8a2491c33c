//! The middleware around every request. It refuses requests from other sites, limits the time, shows failures and sets
//! the security headers.

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header, uri::Authority},
    middleware::Next,
    response::{IntoResponse as _, Response},
};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::{Console, Protection, Root, fields::Fields, problem::Problem, visit::Identified};

/// The longest time for a request, including an upload and the wait for a free place.
const REQUEST_MAX: Duration = Duration::from_secs(120);
/// When a script should ask again for a page that the cluster could not answer.
const RETRY_AFTER_S: u32 = 1;

const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) async fn guard(State(console): State<Arc<Console>>, mut request: Request, next: Next) -> Response {
    let uri = request.uri().clone();
    // A link or a redirect cannot send a form again.
    let address = uri.path_and_query().filter(|_| request.method().is_safe()).map(|target| target.as_str());
    let visitor = Identified::default();
    request.extensions_mut().insert(visitor.clone());
    let answer = async {
        check(&console.protection, &request)?;
        let page = AbortOnDropHandle::new(console.threads.handle.spawn(next.run(request)));
        page.await.map_err(|_| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "The node could not build this page."))
    };
    let too_slow = format!("The node did not finish this page within {} seconds.", REQUEST_MAX.as_secs());
    let answer = timeout(REQUEST_MAX, answer).await.unwrap_or(Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, too_slow)));
    let mut response = answer.unwrap_or_else(|problem| problem.into_response());
    if let Some(problem) = response.extensions_mut().remove::<Problem>() {
        response = problem.show(Fields::of_query(&uri).wants_json(), address, visitor.0.get());
    }
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(RETRY_AFTER_S));
    }
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"Andante\""));
    }
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    console.protection.root.add_to(response).await
}

fn check(protection: &Protection, request: &Request) -> Result<(), Problem> {
    let named = request.uri().authority().cloned().or_else(|| text(request.headers(), "host")?.parse().ok());
    let Some(host) = named else { return Err(Problem::new(StatusCode::BAD_REQUEST, "The request names no host.")) };
    if !protection.needs_token
        && !is_own_name(&protection.host_names, host.host())
        && !protection.root.has_host(host.host())
    {
        let text = "This node needs no token, so its console answers only under the node's own names. Use its IP \
                    address, or add this name to the configuration key tls_names or console_url.";
        return Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, text));
    }
    if !request.method().is_safe() && !is_same_origin(request.headers(), &host, &protection.root) {
        let text = "This form was sent from another site, so it was ignored. If you reach the console through a proxy, \
                    the configuration key console_url must have the proxy's address.";
        return Err(Problem::new(StatusCode::FORBIDDEN, text));
    }
    Ok(())
}

/// Prevents DNS rebinding, in which another site makes its own name resolve to this node and then reads the pages. An
/// IP address or a name that the operator has configured cannot belong to such a site.
fn is_own_name(names: &[String], host: &str) -> bool {
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() || names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

/// Browsers send at least one of the two headers with a form. A request without either comes from a script.
///
/// A proxy may have replaced the host. Another site cannot make a browser send `X-Forwarded-Host`, so that header needs
/// no proof.
fn is_same_origin(headers: &HeaderMap, host: &Authority, root: &Root) -> bool {
    let forwarded = text(headers, "x-forwarded-host").and_then(|hosts| hosts.split(',').next()).map(str::trim);
    let is_own = |from: &str| host == from || forwarded.is_some_and(|host| host.eq_ignore_ascii_case(from));
    match (headers.get("sec-fetch-site"), headers.get(header::ORIGIN)) {
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, Some(_)) => {
            let origin = text(headers, "origin").unwrap_or_default();
            root.has_origin(origin) || origin.split_once("://").is_some_and(|(_, from)| is_own(from))
        }
        (None, None) => true,
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn status(needs_token: bool, method: &str, headers: &[(&str, &str)]) -> u16 {
        let root = Root::new("https://Tools.example:443/andante");
        let protection =
            Protection { needs_token, host_names: vec!["localhost".into()], root, ..Protection::default() };
        let request = headers.iter().fold(Request::builder().method(method), |request, (k, v)| request.header(*k, *v));
        check(&protection, &request.body(Body::empty()).unwrap())
            .map_or_else(|problem| problem.status.as_u16(), |()| 200)
    }

    #[test]
    fn a_node_without_tokens_answers_only_under_its_own_names() {
        for (host, expected) in [
            ("127.0.0.1:7400", 200),
            ("[::1]:7400", 200),
            ("LocalHost:7400", 200),
            ("tools.example", 200),
            ("other.example:7400", 421),
            ("localhost.other.example", 421),
            ("127.0.0.1.other.example", 421),
            ("", 400),
        ] {
            assert_eq!(status(false, "GET", &[("host", host)]), expected, "{host}");
        }
        assert_eq!(status(true, "GET", &[("host", "proxy.example")]), 200);
    }

    #[test]
    fn a_form_is_accepted_only_from_the_same_origin() {
        for (header, expected) in [
            (("sec-fetch-site", "same-origin"), 200),
            (("sec-fetch-site", "same-site"), 403),
            (("sec-fetch-site", "cross-site"), 403),
            (("origin", "http://localhost:7400"), 200),
            (("origin", "http://localhost:8080"), 403),
            (("origin", "https://tools.example"), 200),
            (("origin", "http://tools.example"), 403),
            (("origin", "null"), 403),
            (("origin", ""), 403),
            (("user-agent", "script"), 200),
        ] {
            for needs_token in [false, true] {
                assert_eq!(status(needs_token, "POST", &[("host", "localhost:7400"), header]), expected, "{header:?}");
                assert_eq!(status(needs_token, "GET", &[("host", "localhost:7400"), header]), 200, "{header:?}");
            }
        }
        let proxied = |origin| [("host", "node:7400"), ("x-forwarded-host", "proxy:81, inner"), ("origin", origin)];
        assert_eq!(
            ["http://proxy:81", "http://proxy"].map(|origin| status(true, "POST", &proxied(origin))),
            [200, 403]
        );
    }
}
