//! Removes the objects with unusual keys from the listings of a storage service.
//!
//! S3 and Google Cloud Storage allow keys such as `a//b`, `a/../b` or `a/`. The library `object_store` fails a whole
//! listing because of one such key, or reports it under another name. Andante never writes these keys, so they belong
//! to somebody else. The library has no option to skip them, so they are removed before it reads the answer.

use async_trait::async_trait;
use http::{Method, header::CONTENT_LENGTH};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector},
    path::Path as Key,
};

/// Makes HTTP clients whose listings have only ordinary keys.
#[derive(Debug)]
pub(crate) struct OrdinaryKeys;

impl HttpConnector for OrdinaryKeys {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Filtered(ReqwestConnector::default().connect(options)?)))
    }
}

#[derive(Debug)]
struct Filtered(HttpClient);

#[async_trait]
impl HttpService for Filtered {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut query = request.uri().query().unwrap_or_default().split('&');
        let is_listing = request.method() == Method::GET && query.any(|pair| pair == "list-type=2");
        let response = self.0.execute(request).await?;
        if !is_listing || !response.status().is_success() {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        head.headers.remove(CONTENT_LENGTH);
        let listing = without_odd_keys(&String::from_utf8_lossy(&body.bytes().await?));
        Ok(HttpResponse::from_parts(head, listing.into()))
    }
}

/// A key cannot imitate these tags, because XML escapes its `<`.
fn without_odd_keys(listing: &str) -> String {
    let (mut kept, mut rest) = (String::with_capacity(listing.len()), listing);
    while let Some((before, from)) = rest.split_once("<Contents>")
        && let Some((object, after)) = from.split_once("</Contents>")
    {
        kept.push_str(before);
        let key = object.split_once("<Key>").and_then(|(_, key)| key.split_once("</Key>"));
        if key.is_none_or(|(escaped, _)| is_ordinary(escaped)) {
            kept.extend(["<Contents>", object, "</Contents>"]);
        }
        rest = after;
    }
    kept + rest
}

/// Whether the library reads a key as it is.
fn is_ordinary(escaped: &str) -> bool {
    let is_kept = |key: &str| key.trim() == key && Key::parse(key).is_ok_and(|parsed| parsed.as_ref() == key);
    quick_xml::escape::unescape(escaped).is_ok_and(|key| is_kept(&key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_objects_with_odd_keys_leave_a_listing() {
        let listing = |keys: &[&str]| {
            let objects = keys.iter().map(|key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>"));
            format!("<R>{}<NextContinuationToken>a//b</NextContinuationToken></R>", objects.collect::<String>())
        };
        let ordinary = ["a/b", "r&amp;b/it&#39;s &lt;Contents&gt;", "å/100%/..."];
        for odd in ["a//b", "/a", "a/", "a/./b", "a/../b", "a/b ", "a\nb", "a&#x1;", "a&#0;", "a&#47;&#47;b", "a&b"] {
            let mixed = listing(&[odd, ordinary[0], odd, ordinary[1], ordinary[2], odd]);
            assert_eq!(without_odd_keys(&mixed), listing(&ordinary), "{odd:?}");
        }
    }
}
