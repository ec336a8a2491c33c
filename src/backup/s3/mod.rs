//! Stores backups in S3-compatible storage. Each object is read back after its upload.
//!
//! `rusty_s3` signs the requests and parses the responses. A signed URL is a credential, so it must never appear in an
//! error or a log.

mod credentials;
mod transport;

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    time::Duration,
};

use andante_cluster::env::{Backoff, CallerEnv};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header::ETAG};
use rusty_s3::{
    Bucket, Credentials, S3Action as _, UrlStyle,
    actions::{CreateMultipartUpload, ListObjectsV2},
};
use tokio::{
    fs::{self, File},
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use self::{
    credentials::CredentialSource,
    transport::{Http, Response},
};
use crate::{BackupError, MANIFEST, Manifest, StoredBackup, TargetError, store::listing::backups};

/// A signed request must reach the storage service within this time.
const SIGNATURE_LIFE: Duration = Duration::from_secs(600);
/// The timeout of a request, in addition to the time that its bytes need at [`SLOWEST_BYTES_PER_SECOND`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const SLOWEST_BYTES_PER_SECOND: u64 = 64 << 10;
/// The maximum number of attempts for one request. The delays between them add up to about 15 seconds.
const ATTEMPTS: u32 = 6;
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(15));
/// Larger files are uploaded in parts of at least this size, and one part is in memory at a time. S3 requires parts of
/// at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
/// The maximum number of parts that S3 allows for one object.
const PARTS_MAX: u64 = 10_000;
/// The largest response that is read into memory. It fits a listing of 1,000 objects and the largest manifest.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The maximum number of pages in a listing. At 1,000 objects a page, it fits 1,000 backups of 1,000 shards.
const LIST_PAGES_MAX: usize = 1_000;

/// How to connect to S3-compatible storage.
#[derive(Debug, Clone, Default)]
pub struct S3Options {
    /// The URL of the service. `None` means Amazon S3 in the given region.
    pub endpoint: Option<String>,
    /// The region. An empty string means `us-east-1`, which most other S3-compatible services expect.
    pub region: String,
    /// Whether the bucket's name is part of the host name or of the path. `None` means the host name for Amazon S3 and
    /// the path for other services.
    pub bucket_in_host: Option<bool>,
    /// A credentials file in the format of the AWS tools. `None` means the standard AWS environment variables.
    pub credentials: Option<PathBuf>,
}

/// Builds the signed URL of a request.
type Sign<'a> = &'a (dyn Fn(&Credentials) -> String + Sync);

/// A bucket and a prefix in S3-compatible storage.
pub struct S3 {
    bucket: Bucket,
    /// The prefix of all object keys. It is empty or ends with a slash.
    prefix: String,
    credentials: CredentialSource,
    http: Http,
}

/// Shows the target as a user would type it. The text contains no secrets.
impl fmt::Display for S3 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = format!("{}/{}", self.bucket.name(), self.prefix);
        write!(f, "s3://{}", place.trim_end_matches('/'))
    }
}

impl S3 {
    pub(crate) fn new(bucket: &str, prefix: &str, options: S3Options, env: CallerEnv) -> Result<Self, TargetError> {
        let S3Options { endpoint, region, bucket_in_host, credentials } = options;
        if bucket.is_empty() {
            return Err(TargetError::Invalid("the target has no bucket name. Write s3://BUCKET/PREFIX".to_owned()));
        }
        let region = if region.is_empty() { "us-east-1".to_owned() } else { region };
        // Amazon's wildcard certificates do not cover bucket names that contain dots.
        let in_host = bucket_in_host.unwrap_or(endpoint.is_none() && !bucket.contains('.'));
        let style = if in_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let url = endpoint.parse().ok();
        let bucket = url.and_then(|url| Bucket::new(url, style, bucket.to_owned(), region).ok());
        let bucket = bucket.ok_or_else(|| {
            let why = "is not a valid URL. An example is https://minio.example:9000";
            TargetError::Invalid(format!("--endpoint {endpoint:?} {why}"))
        })?;
        let http = Http::new(env, bucket.base_url().scheme() == "https").map_err(TargetError::Invalid)?;
        let prefix = match prefix.trim_matches('/') {
            "" => String::new(),
            prefix => format!("{prefix}/"),
        };
        Ok(Self { bucket, prefix, credentials: CredentialSource { file: credentials }, http })
    }

    /// Lists all backups, oldest first.
    pub(crate) async fn list(&self) -> Result<Vec<StoredBackup>, TargetError> {
        let mut folders = BTreeMap::new();
        for key in self.objects("").await?.into_keys() {
            if let Some((folder, file)) = key.strip_prefix(&self.prefix).and_then(|key| key.split_once('/')) {
                *folders.entry(folder.to_owned()).or_default() |= file == MANIFEST;
            }
        }
        Ok(backups(folders))
    }

    /// Uploads the files of a backup, the manifest last, and reads each one back. Files that already exist with the
    /// right content are skipped.
    pub(crate) async fn store(
        &self,
        from: &Path,
        name: &str,
        manifest: &Manifest,
        sent: &(dyn Fn(u64) + Sync),
    ) -> Result<(), TargetError> {
        let existing = self.objects(&format!("{name}/")).await?;
        for shard in &manifest.shards {
            let key = self.key(name, &shard.file);
            let is_uploaded = existing.get(&key) == Some(&shard.bytes);
            if !is_uploaded || self.hash(&key, shard.bytes, None).await? != shard.checksum {
                self.upload(&key, &from.join(&shard.file)).await?;
                if self.hash(&key, shard.bytes, None).await? != shard.checksum {
                    return Err(TargetError::Differs(key));
                }
            }
            sent(shard.bytes);
        }
        let (key, path) = (self.key(name, MANIFEST), from.join(MANIFEST));
        let text = fs::read(&path).await.map_err(BackupError::io(&path))?;
        self.put(&key, text.clone().into()).await?;
        if self.get(&key).await? == text { Ok(()) } else { Err(TargetError::Differs(key)) }
    }

    /// Copies the files of a complete backup to a directory, the manifest last.
    pub(crate) async fn fetch(&self, name: &str, to: &Path) -> Result<(), TargetError> {
        let objects = self.objects(&format!("{name}/")).await?;
        let manifest = self.key(name, MANIFEST);
        for (key, bytes) in objects.iter().filter(|(key, _)| **key != manifest) {
            let file = key.rsplit('/').next().unwrap_or(key);
            self.hash(key, *bytes, Some(&to.join(file))).await?;
        }
        let path = to.join(MANIFEST);
        let text = self.get(&manifest).await?;
        Ok(fs::write(&path, text).await.map_err(BackupError::io(&path))?)
    }

    /// Removes a backup, its manifest first.
    pub(crate) async fn remove(&self, name: &str) -> Result<(), TargetError> {
        let mut keys: Vec<String> = self.objects(&format!("{name}/")).await?.into_keys().collect();
        let manifest = self.key(name, MANIFEST);
        keys.sort_by_key(|key| *key != manifest);
        for key in &keys {
            let sign = |credentials: &Credentials| {
                self.bucket.delete_object(Some(credentials), key).sign(SIGNATURE_LIFE).to_string()
            };
            self.request(&format!("removing {key}"), Method::DELETE, Bytes::new(), &sign).await?;
        }
        Ok(())
    }

    fn key(&self, name: &str, file: &str) -> String {
        format!("{}{name}/{file}", self.prefix)
    }

    /// Returns the key and size of each object whose key starts with the prefix followed by `begin`.
    async fn objects(&self, begin: &str) -> Result<BTreeMap<String, u64>, TargetError> {
        let prefix = format!("{}{begin}", self.prefix);
        let what = format!("listing {self}");
        let (mut found, mut next) = (BTreeMap::new(), None::<String>);
        for _ in 0..LIST_PAGES_MAX {
            let sign = |credentials: &Credentials| {
                let mut list = self.bucket.list_objects_v2(Some(credentials));
                list.with_prefix(prefix.as_str());
                if let Some(next) = &next {
                    list.with_continuation_token(next.as_str());
                }
                list.sign(SIGNATURE_LIFE).to_string()
            };
            let (_, response) = self.request(&what, Method::GET, Bytes::new(), &sign).await?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&response))
                .map_err(|error| refused(&what, format!("the response is not a list of objects: {error}")))?;
            found.extend(page.contents.into_iter().map(|object| (object.key, object.size)));
            next = page.next_continuation_token;
            if next.is_none() {
                return Ok(found);
            }
        }
        Err(refused(&what, "there are too many objects. Use a prefix that holds only backups".to_owned()))
    }

    /// Uploads a file, in parts if it is large.
    async fn upload(&self, key: &str, path: &Path) -> Result<(), TargetError> {
        let bytes = fs::metadata(path).await.map_err(BackupError::io(path))?.len();
        if bytes <= PART_BYTES {
            let content = fs::read(path).await.map_err(BackupError::io(path))?;
            return self.put(key, content.into()).await;
        }
        let what = format!("uploading {key}");
        let begin = |credentials: &Credentials| {
            self.bucket.create_multipart_upload(Some(credentials), key).sign(SIGNATURE_LIFE).to_string()
        };
        let (_, response) = self.request(&what, Method::POST, Bytes::new(), &begin).await?;
        let upload = CreateMultipartUpload::parse_response(&String::from_utf8_lossy(&response))
            .map_err(|error| refused(&what, format!("the response has no upload id: {error}")))?;
        let sent = self.upload_parts(&what, key, upload.upload_id(), path, bytes).await;
        if sent.is_err() {
            let abort = |credentials: &Credentials| {
                let abort = self.bucket.abort_multipart_upload(Some(credentials), key, upload.upload_id());
                abort.sign(SIGNATURE_LIFE).to_string()
            };
            // If the abort fails too, the parts keep using space. The first error is more useful to the user.
            let _left = self.request(&what, Method::DELETE, Bytes::new(), &abort).await.is_err();
        }
        sent
    }

    async fn upload_parts(
        &self,
        what: &str,
        key: &str,
        upload: &str,
        path: &Path,
        bytes: u64,
    ) -> Result<(), TargetError> {
        let mut file = File::open(path).await.map_err(BackupError::io(path))?;
        let mut left = bytes;
        let mut etags: Vec<String> = Vec::new();
        while left > 0 {
            let mut part = vec![0; part_bytes(bytes).min(left) as usize];
            file.read_exact(&mut part).await.map_err(BackupError::io(path))?;
            left -= part.len() as u64;
            let number = etags.len() as u16 + 1;
            let sign = |credentials: &Credentials| {
                self.bucket.upload_part(Some(credentials), key, number, upload).sign(SIGNATURE_LIFE).to_string()
            };
            let (headers, _) = self.request(what, Method::PUT, part.into(), &sign).await?;
            let etag = headers.get(ETAG).and_then(|etag| etag.to_str().ok());
            etags.push(
                etag.ok_or_else(|| refused(what, "the response for a part has no ETag header".to_owned()))?.to_owned(),
            );
        }
        let parts = etags.iter().map(String::as_str);
        let body = self.bucket.complete_multipart_upload(None, key, upload, parts).body();
        let sign = |credentials: &Credentials| {
            let parts = etags.iter().map(String::as_str);
            self.bucket
                .complete_multipart_upload(Some(credentials), key, upload, parts)
                .sign(SIGNATURE_LIFE)
                .to_string()
        };
        self.request(what, Method::POST, body.into(), &sign).await.map(drop)
    }

    async fn put(&self, key: &str, content: Bytes) -> Result<(), TargetError> {
        let sign =
            |credentials: &Credentials| self.bucket.put_object(Some(credentials), key).sign(SIGNATURE_LIFE).to_string();
        self.request(&format!("uploading {key}"), Method::PUT, content, &sign).await.map(drop)
    }

    async fn get(&self, key: &str) -> Result<Vec<u8>, TargetError> {
        let (_, content) =
            self.request(&format!("reading {key}"), Method::GET, Bytes::new(), &self.sign_get(key)).await?;
        Ok(content)
    }

    fn sign_get(&self, key: &str) -> impl Fn(&Credentials) -> String + Sync {
        move |credentials| self.bucket.get_object(Some(credentials), key).sign(SIGNATURE_LIFE).to_string()
    }

    /// Downloads an object and returns its BLAKE3 hash. The content is saved if `to` is given. The expected size
    /// `bytes` determines the timeout.
    async fn hash(&self, key: &str, bytes: u64, to: Option<&Path>) -> Result<String, TargetError> {
        let what = format!("reading {key}");
        let mut backoff = RETRY;
        for _ in 1..ATTEMPTS {
            match with_timeout(&what, bytes, self.hash_once(&what, key, to)).await {
                Err(TargetError::Unavailable { .. }) => backoff.sleep().await,
                done => return done,
            }
        }
        with_timeout(&what, bytes, self.hash_once(&what, key, to)).await
    }

    async fn hash_once(&self, what: &str, key: &str, to: Option<&Path>) -> Result<String, TargetError> {
        let mut response = self.send_request(what, &Method::GET, &Bytes::new(), &self.sign_get(key)).await?;
        let mut file = match to {
            Some(path) => Some((File::create(path).await.map_err(BackupError::io(path))?, path)),
            None => None,
        };
        let mut hash = blake3::Hasher::new();
        while let Some(part) = response.next().await.map_err(|error| unavailable(what, error.to_string()))? {
            hash.update(&part);
            if let Some((file, path)) = &mut file {
                file.write_all(&part).await.map_err(BackupError::io(path))?;
            }
        }
        if let Some((file, path)) = &mut file {
            file.flush().await.map_err(BackupError::io(path))?;
        }
        Ok(hash.finalize().to_string())
    }

    /// Sends a request and reads the response into memory. Transient failures are retried.
    async fn request(
        &self,
        what: &str,
        method: Method,
        body: Bytes,
        sign: Sign<'_>,
    ) -> Result<(HeaderMap, Vec<u8>), TargetError> {
        let mut backoff = RETRY;
        let bytes = body.len() as u64;
        for _ in 1..ATTEMPTS {
            match with_timeout(what, bytes, self.request_once(what, &method, &body, sign)).await {
                Err(TargetError::Unavailable { .. }) => backoff.sleep().await,
                done => return done,
            }
        }
        with_timeout(what, bytes, self.request_once(what, &method, &body, sign)).await
    }

    async fn request_once(
        &self,
        what: &str,
        method: &Method,
        body: &Bytes,
        sign: Sign<'_>,
    ) -> Result<(HeaderMap, Vec<u8>), TargetError> {
        let mut response = self.send_request(what, method, body, sign).await?;
        let content = response.bytes(RESPONSE_BYTES_MAX).await.map_err(|error| unavailable(what, error.to_string()))?;
        Ok((response.headers, content))
    }

    /// Sends a request once, and turns an HTTP error status into an error.
    async fn send_request(
        &self,
        what: &str,
        method: &Method,
        body: &Bytes,
        sign: Sign<'_>,
    ) -> Result<Response, TargetError> {
        let url = sign(&self.credentials.read().await?);
        let response = self.http.send(method.clone(), &url, body.clone()).await;
        let mut response = response.map_err(|error| unavailable(what, error.to_string()))?;
        if response.status.is_success() {
            return Ok(response);
        }
        // If the body cannot be read, the status alone describes the error.
        let text = response.bytes(RESPONSE_BYTES_MAX).await.unwrap_or_default();
        Err(failure(what, response.status, &String::from_utf8_lossy(&text)))
    }
}

/// Applies a timeout that grows with the number of bytes transferred.
async fn with_timeout<T>(
    what: &str,
    bytes: u64,
    work: impl Future<Output = Result<T, TargetError>>,
) -> Result<T, TargetError> {
    let limit = RESPONSE_TIMEOUT + Duration::from_secs(bytes / SLOWEST_BYTES_PER_SECOND);
    let late = |_| Err(unavailable(what, format!("the request timed out after {} seconds", limit.as_secs())));
    timeout(limit, work).await.unwrap_or_else(late)
}

fn part_bytes(bytes: u64) -> u64 {
    PART_BYTES.max(bytes.div_ceil(PARTS_MAX))
}

fn refused(what: &str, why: String) -> TargetError {
    TargetError::Refused { what: what.to_owned(), why }
}

fn unavailable(what: &str, why: String) -> TargetError {
    TargetError::Unavailable { what: what.to_owned(), why }
}

/// Classifies an error response as transient or final.
fn failure(what: &str, status: StatusCode, text: &str) -> TargetError {
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once("</")?.0)
    };
    let why = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{message} ({code})"),
        _ => status.to_string(),
    };
    let is_transient = status.is_server_error()
        || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
        || element("Code") == Some("RequestTimeout");
    if is_transient { unavailable(what, why) } else { refused(what, why) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(bucket: &str, options: S3Options) -> String {
        let s3 = S3::new(bucket, "andante", options, CallerEnv::production()).expect("is right");
        let key = s3.key("a", MANIFEST);
        let signed = s3.sign_get(&key)(&Credentials::new("key", "s3cret"));
        let (url, query) = signed.split_once('?').expect("is signed");
        assert!(query.contains("X-Amz-Signature=") && !signed.contains("s3cret"), "{signed}");
        url.to_owned()
    }

    #[test]
    fn the_bucket_is_in_the_path_or_in_the_host_name() {
        let minio = S3Options { endpoint: Some("http://minio.example:9000".into()), ..S3Options::default() };
        let in_host = S3Options { bucket_in_host: Some(true), ..minio.clone() };
        assert_eq!(url("music", minio), "http://minio.example:9000/music/andante/a/manifest.json");
        assert_eq!(url("music", in_host), "http://music.minio.example:9000/andante/a/manifest.json");
    }

    #[test]
    fn an_invalid_endpoint_is_refused_with_an_example() {
        for endpoint in ["minio.example:9000", "ftp://minio.example", "", "http://"] {
            let options = S3Options { endpoint: Some(endpoint.into()), ..S3Options::default() };
            let error = S3::new("music", "", options, CallerEnv::production()).err().expect("is wrong").to_string();
            assert!(error.contains("https://minio.example:9000"), "{endpoint}: {error}");
        }
    }

    #[test]
    fn only_transient_errors_are_retried_and_the_message_has_the_reason() {
        let text = |code: &str| format!("<Error><Code>{code}</Code><Message>It said so</Message></Error>");
        let table = [
            (StatusCode::NOT_FOUND, text("NoSuchBucket"), true, "listing failed: It said so (NoSuchBucket)"),
            (StatusCode::FORBIDDEN, String::new(), true, "listing failed: 403 Forbidden"),
            (
                StatusCode::MOVED_PERMANENTLY,
                text("PermanentRedirect"),
                true,
                "listing failed: It said so (PermanentRedirect)",
            ),
            (StatusCode::BAD_REQUEST, text("RequestTimeout"), false, "listing failed: It said so (RequestTimeout)"),
            (StatusCode::SERVICE_UNAVAILABLE, text("SlowDown"), false, "listing failed: It said so (SlowDown)"),
            (StatusCode::BAD_GATEWAY, "<html>".to_owned(), false, "listing failed: 502 Bad Gateway"),
        ];
        for (status, text, is_final, expected) in table {
            let error = failure("listing", status, &text);
            assert_eq!((error.is_final(), error.to_string().as_str()), (is_final, expected));
        }
    }

    #[test]
    fn no_file_has_more_parts_than_s3_allows() {
        for bytes in [PART_BYTES + 1, 100 << 30, 5 << 40] {
            let part = part_bytes(bytes);
            assert!(part >= PART_BYTES && bytes.div_ceil(part) <= PARTS_MAX, "{bytes}");
        }
    }
}
