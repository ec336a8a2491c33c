//! A bucket, and the errors of its service.

use std::{error::Error, iter::successors, sync::Arc};

use object_store::{ObjectStore, client::HttpError, path::Path as Key};

use crate::{
    OddKeys, StoreError,
    service::{self, BucketOptions, NO_CREDENTIALS},
};

/// The maximum number of characters that a message quotes from a service's error.
const ERROR_CHARS_MAX: usize = 400;

/// A bucket and a prefix in it.
pub struct Bucket {
    /// The client of the bucket.
    pub store: Arc<dyn ObjectStore>,
    /// The start of the keys of all objects in the target.
    pub prefix: Key,
    /// The target as a user would type it, such as `s3://music/andante`.
    pub url: String,
    /// The URL of the service, unless it is Amazon's or Google's. It contains no secrets.
    pub endpoint: Option<String>,
    /// The keys that its listings have left out.
    pub odd_keys: OddKeys,
}

impl Bucket {
    /// `scheme` is `s3` or `gs`, and `place` is `BUCKET/PREFIX`.
    pub(crate) fn new(scheme: &str, place: &str, options: &BucketOptions) -> Result<Self, StoreError> {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let invalid = |why: String| StoreError::Invalid(format!("{why}. Write {scheme}://BUCKET/PREFIX"));
        if bucket.is_empty() || !bucket.bytes().all(|c| c.is_ascii_alphanumeric() || b".-_".contains(&c)) {
            return Err(invalid("the target has no valid bucket name".to_owned()));
        }
        let prefix =
            Key::parse(prefix.trim_matches('/')).map_err(|error| invalid(format!("the prefix is invalid: {error}")))?;
        let connect = if scheme == "gs" { service::google } else { service::s3 };
        let odd_keys = OddKeys::default();
        let (store, endpoint) = connect(bucket, options, odd_keys.clone())?;
        let url = format!("{scheme}://{bucket}/{prefix}").trim_end_matches('/').to_owned();
        Ok(Self { store, prefix, url, endpoint, odd_keys })
    }
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    successors(Some(error as &(dyn Error + 'static)), |&cause| cause.source())
}

/// Returns a function for `map_err` that names the request and says whether a retry can help.
pub fn failed(action: &str, subject: &impl ToString) -> impl FnOnce(object_store::Error) -> StoreError {
    let what = format!("{action} {}", subject.to_string());
    move |error| {
        // The library has no public type for the status of an answer, or for the step that failed.
        let text = error.to_string();
        let is_network = causes(&error).any(|cause| cause.is::<HttpError>());
        if is_network && ["/latest/api/token", "/computeMetadata/"].iter().any(|path| text.contains(path)) {
            return StoreError::Invalid(format!("{NO_CREDENTIALS}. The metadata service did not answer"));
        }
        let transient = ["status code: 5", "status code: 408", "status code: 429", "returned error response"];
        match is_network || transient.iter().any(|sign| text.contains(sign)) {
            true => StoreError::Unavailable { what, why: describe(&error) },
            false => StoreError::Refused { what, why: describe(&error) },
        }
    }
}

/// Describes an error in one line. Of a service's answer it keeps only the code and the message, because the rest can
/// repeat the request with its credentials. The same holds for the URLs in the outer causes.
pub(crate) fn describe(error: &object_store::Error) -> String {
    let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let text = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        (None, _) => text.split_whitespace().collect::<Vec<_>>().join(" "),
    };
    text.chars().take(ERROR_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(text: &str) -> StoreError {
        failed("reading", &"x")(object_store::Error::Generic { store: "S3", source: text.into() })
    }

    #[test]
    fn an_error_says_whether_a_retry_helps_and_repeats_no_credentials() {
        let body = "<Error><Code>SignatureDoesNotMatch</Code><Message>Check your key.</Message>\
                    <CanonicalRequest>x-amz-security-token:secret</CanonicalRequest></Error>";
        let refused = answered(&format!("Server returned non-2xx status code: 403 Forbidden: {body}"));
        assert_eq!(refused.to_string(), "reading x failed: SignatureDoesNotMatch: Check your key.");
        assert!(refused.is_final());
        for busy in ["non-2xx status code: 503: ", "non-2xx status code: 429: ", "Server returned error response: "] {
            assert!(!answered(busy).is_final(), "{busy}");
        }
    }
}
