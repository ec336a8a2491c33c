//! How a request says who the visitor is: by a sign-on proxy, by a header, or by the cookie of a login.
//!
//! The console may share its host with other applications, so it ignores their cookies and bearer tokens.

use std::sync::Arc;

use andante_base::access::{Person, SignOnError, TOKEN_PREFIX};
use axum::http::{
    HeaderMap, StatusCode,
    header::{AUTHORIZATION, COOKIE, FORWARDED, ORIGIN},
    request::Parts,
};

use super::{Protection, problem::Problem};

/// The name of the cookie without TLS.
const PLAIN_COOKIE: &str = "andante";

pub(super) enum Credential<'a> {
    /// The API has yet to check the token.
    Token(Option<&'a str>),
    Person(Arc<Person>),
}

impl<'a> Credential<'a> {
    /// A person whom the proxy vouches for takes precedence over a token, so that changes bear that person's name.
    pub(super) fn of(protection: &Protection, request: &'a Parts) -> Result<Self, Problem> {
        let headers = &request.headers;
        let person = protection.sign_on.as_ref().map_or(Ok(None), |sign_on| sign_on.identify(headers));
        match person {
            Ok(None) => Ok(Self::Token(token(protection, headers).filter(|_| protection.needs_token))),
            // The guard takes such a form for that of a script. But the proxy adds its session to any browser's form.
            Ok(Some(_))
                if !request.method.is_safe()
                    && !headers.contains_key("sec-fetch-site")
                    && !headers.contains_key(ORIGIN) =>
            {
                Err(Problem::new(StatusCode::FORBIDDEN, "This form has no Origin header, so it was ignored."))
            }
            Ok(Some(person)) => Ok(Self::Person(Arc::new(person))),
            Err(SignOnError::Refused(why)) => Err(Problem::new(StatusCode::FORBIDDEN, why)),
            Err(error @ SignOnError::Files) => Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())),
        }
    }
}

/// The token of a request. A script sends it as it does to the API.
fn token<'a>(protection: &Protection, headers: &'a HeaderMap) -> Option<&'a str> {
    let ours = |value: &'a str| Some(value.trim()).filter(|token| token.starts_with(TOKEN_PREFIX));
    let bearer = headers.get_all(AUTHORIZATION).into_iter().find_map(|value| {
        let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
        ours(token).filter(|_| scheme.eq_ignore_ascii_case("bearer"))
    });
    let cookie = |name: &str| {
        // Other cookies can have any encoding, so the header is split before it is decoded.
        let pairs = headers.get_all(COOKIE).into_iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
        let pairs = pairs.filter_map(|pair| str::from_utf8(pair.trim_ascii()).ok()?.split_once('='));
        pairs.filter(|(other, _)| *other == name).find_map(|(_, token)| ours(token))
    };
    // A proxy may end TLS without saying so, and only forms have an origin that reveals it.
    let secure = cookie(secure_cookie(protection));
    let plain = cookie(PLAIN_COOKIE).filter(|_| !protection.has_tls);
    bearer.or(if uses_tls(protection, headers) { secure.or(plain) } else { plain.or(secure) })
}

/// A browser accepts a cookie with either prefix only over TLS. `__Host-` also excludes other hosts, but needs the
/// path `/`.
fn secure_cookie(protection: &Protection) -> &'static str {
    if protection.root.path().is_empty() { "__Host-andante" } else { "__Secure-andante" }
}

/// Whether the browser uses TLS. These headers need no proof, because they can only make a cookie stricter.
fn uses_tls(protection: &Protection, headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_lowercase();
    protection.has_tls
        || text(ORIGIN.as_str()).starts_with("https://")
        || text("x-forwarded-proto").starts_with("https")
        || text(FORWARDED.as_str()).replace('"', "").contains("proto=https")
}

/// The values of `Set-Cookie` that store a token in the browser. An empty token ends the login.
pub(super) fn cookies(protection: &Protection, headers: &HeaderMap, token: &str) -> Vec<String> {
    let path = Some(protection.root.path()).filter(|path| !path.is_empty()).unwrap_or("/");
    let cookie = |name: &str, token: &str, secure: &str| {
        let age = if token.is_empty() { "; Max-Age=0" } else { "" };
        format!("{name}={token}; Path={path}; HttpOnly; SameSite=Lax{secure}{age}")
    };
    if !uses_tls(protection, headers) {
        return vec![cookie(PLAIN_COOKIE, token, "")];
    }
    // An earlier login without TLS must not outlast this one.
    let earlier = (!protection.has_tls).then(|| cookie(PLAIN_COOKIE, "", ""));
    [cookie(secure_cookie(protection), token, "; Secure")].into_iter().chain(earlier).collect()
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, HeaderValue};

    use super::*;
    use crate::Root;

    fn headers(lines: &[&'static [u8]]) -> HeaderMap {
        let header = |line: &&'static [u8]| {
            let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':').unwrap());
            (HeaderName::from_bytes(name).unwrap(), HeaderValue::from_bytes(&value[2..]).unwrap())
        };
        lines.iter().map(header).collect()
    }

    #[test]
    fn cookies_and_tokens_of_other_applications_are_ignored() {
        let cases: [(&[&[u8]], Option<&str>); 7] = [
            (&[b"cookie: a=Malm\xf6; b=\xc3\xb6; c; andante=dark;andante=andante_1"], Some("andante_1")),
            (&[b"cookie: a=1", b"cookie: __Host-andante=andante_1"], Some("andante_1")),
            (&[b"cookie: andante=andante_1", b"authorization: Bearer eyJ.e30.c2ln"], Some("andante_1")),
            (&[b"cookie: andante=andante_1", b"authorization: bearer  andante_2"], Some("andante_2")),
            (&[b"authorization: Basic YTpi", b"authorization: BEARER andante_2"], Some("andante_2")),
            (&[b"authorization: Basic andante_2", b"cookie: not-andante=andante_1"], None),
            (&[b"cookie: andante=andante_1; __Host-andante=andante_2", b"x-forwarded-proto: https"], Some("andante_2")),
        ];
        for (lines, expected) in cases {
            assert_eq!(token(&Protection::default(), &headers(lines)), expected, "{:?}", headers(lines));
        }
        let with_tls = Protection { has_tls: true, ..Protection::default() };
        assert_eq!(token(&with_tls, &headers(&[b"cookie: andante=andante_1"])), None);
    }

    #[test]
    fn the_cookie_stays_under_the_root_and_is_secure_if_the_browser_uses_tls() {
        let protection = Protection { root: Root::new("https://host/a/"), ..Protection::default() };
        let set = |line: &'static [u8]| cookies(&protection, &headers(&[line]), "t");
        assert_eq!(set(b"origin: http://host"), ["andante=t; Path=/a; HttpOnly; SameSite=Lax"]);
        let secure = [
            "__Secure-andante=t; Path=/a; HttpOnly; SameSite=Lax; Secure",
            "andante=; Path=/a; HttpOnly; SameSite=Lax; Max-Age=0",
        ];
        assert_eq!(set(b"origin: https://host"), secure);
        assert_eq!(set(b"x-forwarded-proto: HTTPS, http"), secure);
        assert_eq!(set(b"forwarded: for=192.0.2.1;proto=\"https\""), secure);
    }
}
