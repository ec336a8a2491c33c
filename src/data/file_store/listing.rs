//! Removes the objects with unusual keys from the listings of a storage service.
//!
//! S3 and Google Cloud Storage allow keys such as `a//b`, `a/../b` or `a/`. The library `object_store` fails a whole
//! listing because of one such key, or reports it under another name. Andante never writes these keys, and the library
//! cannot read their objects. They are therefore noted and removed before it reads the answer.

use std::{collections::BTreeSet, sync::Arc};

use async_trait::async_trait;
use http::{
    HeaderValue, Method,
    header::{ACCEPT_ENCODING, CONTENT_LENGTH, RANGE},
};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector},
    path::Path as Key,
};
use parking_lot::Mutex;

const ODD_KEYS_MAX: usize = 1_000;

/// The first keys that listings have left out, except those of empty objects. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct OddKeys(Arc<Mutex<BTreeSet<String>>>);

impl OddKeys {
    /// The keys since the last call, as the service's XML has them.
    pub fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.0.lock())
    }

    fn note(&self, key: &str) {
        let mut keys = self.0.lock();
        if keys.len() < ODD_KEYS_MAX {
            keys.insert(key.to_owned());
        }
    }
}

/// Makes HTTP clients whose listings have only ordinary keys.
#[derive(Debug, Clone)]
pub(crate) struct OrdinaryKeys {
    pub(crate) odd_keys: OddKeys,
    /// Google decompresses an object that is marked as gzip and ignores ranges in it, unless the client accepts gzip.
    pub(crate) accepts_gzip: bool,
}

impl HttpConnector for OrdinaryKeys {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Filtered(ReqwestConnector::default().connect(options)?, self.clone())))
    }
}

#[derive(Debug)]
struct Filtered(HttpClient, OrdinaryKeys);

#[async_trait]
impl HttpService for Filtered {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut query = request.uri().query().unwrap_or_default().split('&');
        let is_listing = request.method() == Method::GET && query.any(|pair| pair == "list-type=2");
        if self.1.accepts_gzip && request.headers().contains_key(RANGE) {
            request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let response = self.0.execute(request).await?;
        if !is_listing || !response.status().is_success() {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        head.headers.remove(CONTENT_LENGTH);
        let listing = without_odd_keys(&String::from_utf8_lossy(&body.bytes().await?), &self.1.odd_keys);
        Ok(HttpResponse::from_parts(head, listing.into()))
    }
}

/// A key cannot imitate these tags, because XML escapes its `<`.
fn without_odd_keys(listing: &str, odd_keys: &OddKeys) -> String {
    let mut kept = String::with_capacity(listing.len());
    let mut rest = listing;
    while let Some((before, from)) = rest.split_once("<Contents>")
        && let Some((object, after)) = from.split_once("</Contents>")
    {
        kept.push_str(before);
        let key = object.split_once("<Key>").and_then(|(_, key)| key.split_once("</Key>"));
        match key.filter(|(escaped, _)| !is_ordinary(escaped)) {
            None => kept.extend(["<Contents>", object, "</Contents>"]),
            Some(_) if object.contains("<Size>0</Size>") => {}
            Some((escaped, _)) => odd_keys.note(escaped),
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
            let odd_keys = OddKeys::default();
            assert_eq!(without_odd_keys(&mixed, &odd_keys), listing(&ordinary), "{odd:?}");
            assert_eq!(Vec::from_iter(odd_keys.take()), [odd]);
        }
    }
}
