//! The path under which a proxy offers the console.
//!
//! Handlers and templates write every address from the console's root, such as `/campaigns`. This module adds the path
//! to each response, and removes it from each request that still has it. So no page needs to know the path, it does not
//! matter whether the proxy removes it, and the node's own port keeps working.

use axum::{
    body::{Body, to_bytes},
    http::{
        HeaderValue, Uri,
        header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION},
    },
    response::Response,
};

/// The endings of the names of attributes that hold an address. They also match `formaction` and `data-href`.
const ATTRIBUTES: [&str; 3] = ["href", "action", "src"];

/// The address under which a proxy offers the console. Its parts are empty if none is configured.
#[derive(Debug, Clone, Default)]
pub struct Root {
    /// The scheme, host and port, as a browser writes them in the header `Origin`.
    origin: String,
    host: String,
    path: String,
}

impl Root {
    /// The configuration has checked the URL, and that its path needs no escaping.
    pub fn new(url: &str) -> Self {
        let url: Uri = url.parse().expect("the console's URL was not checked");
        let scheme = url.scheme_str().unwrap_or_default();
        let host = url.host().unwrap_or_default().to_lowercase();
        let port = url.port_u16().filter(|port| !matches!((scheme, *port), ("http", 80) | ("https", 443)));
        let origin = format!("{scheme}://{host}{}", port.map(|port| format!(":{port}")).unwrap_or_default());
        Self { origin, host, path: url.path().trim_end_matches('/').to_owned() }
    }

    /// A path such as `/andante`, without a slash at its end.
    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn has_origin(&self, origin: &str) -> bool {
        !self.origin.is_empty() && self.origin == origin
    }

    pub(super) fn has_host(&self, host: &str) -> bool {
        !self.host.is_empty() && self.host.eq_ignore_ascii_case(host)
    }

    /// The address without the path, if it starts with it.
    pub(super) fn remove_from(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path_and_query()?.as_str().strip_prefix(self.path())?;
        let inside = match rest.chars().next() {
            Some('/') => rest.to_owned(),
            Some('?') | None => format!("/{rest}"),
            Some(_) => return None,
        };
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(inside.parse().ok()?);
        Uri::from_parts(parts).ok()
    }

    /// Adds the path to the target of a redirect, and to the addresses in a page.
    pub(super) async fn add_to(&self, response: Response) -> Response {
        if self.path.is_empty() {
            return response;
        }
        let (mut head, mut body) = response.into_parts();
        if let Some(target) = head.headers.get_mut(LOCATION) {
            let whole = [self.path.as_bytes(), target.as_bytes()].concat();
            *target = HeaderValue::from_bytes(&whole).expect("the console's path is not valid in a header");
        }
        if head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html")) {
            let page = to_bytes(body, usize::MAX).await.expect("a page is not in memory");
            head.headers.remove(CONTENT_LENGTH);
            body = Body::from(self.add_to_page(&String::from_utf8_lossy(&page)));
        }
        Response::from_parts(head, body)
    }

    /// Templates escape the quotation marks in all values, so a user's text is never taken for an attribute.
    fn add_to_page(&self, page: &str) -> String {
        let mut whole = String::with_capacity(page.len());
        for piece in page.split_inclusive("=\"/") {
            match piece.strip_suffix("=\"/") {
                Some(before) if ATTRIBUTES.iter().any(|name| before.ends_with(name)) => {
                    whole.extend([before, "=\"", self.path(), "/"]);
                }
                _ => whole.push_str(piece),
            }
        }
        whole
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_get_the_path() {
        let page =
            r##"<a href="/">href=&#34;/</a><a href="#top" data-href="/a?b=/c"><input value="/d" formaction="/e">"##;
        let expected = r##"<a href="/p/">href=&#34;/</a><a href="#top" data-href="/p/a?b=/c"><input value="/d" formaction="/p/e">"##;
        assert_eq!(Root::new("https://host/p/").add_to_page(page), expected);
    }

    #[test]
    fn only_whole_segments_are_removed() {
        let inside =
            |uri: &str| Root::new("https://host/a/b").remove_from(&uri.parse().unwrap()).map(|uri| uri.to_string());
        for (uri, expected) in [
            ("/a/b", Some("/")),
            ("/a/b?x=1", Some("/?x=1")),
            ("https://host/a/b/owner?name=x", Some("https://host/owner?name=x")),
            ("/a/bc", None),
            ("/owner", None),
        ] {
            assert_eq!(inside(uri).as_deref(), expected, "{uri}");
        }
    }
}
