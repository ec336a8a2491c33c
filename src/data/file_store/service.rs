//! Configures the connection to Amazon S3, a compatible store or Google Cloud Storage, from flags and the services'
//! standard environment variables. The HTTP client also obeys `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use http::Uri;
use object_store::{
    BackoffConfig, ClientOptions, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    gcp::GoogleCloudStorageBuilder,
};

use crate::{
    StoreError,
    credentials::{CredentialsFile, DEFAULT_PROFILE},
    listing::{OddKeys, OrdinaryKeys},
};

/// A request fails if no answer arrives for this long. It is enough to upload one part at 64 KiB per second.
const SILENCE_MAX: Duration = Duration::from_secs(160);
/// How often a failed request is repeated. The delays add up to at most about 15 seconds.
const RETRIES: usize = 5;
const FIRST_DELAY: Duration = Duration::from_millis(500);
const LONGEST_DELAY: Duration = Duration::from_secs(4);
/// No request is repeated after this time, because its signature would expire.
const RETRY_TIMEOUT: Duration = Duration::from_secs(240);

/// How to connect to a storage service.
#[derive(Debug, Clone, Default)]
pub struct BucketOptions {
    /// The URL of the service. `None` means the one in the environment, or else Amazon's or Google's.
    pub endpoint: Option<String>,
    /// The S3 region. `None` means the one in the environment, or else `us-east-1`.
    pub region: Option<String>,
    /// Whether an S3 bucket's name is part of the host name or of the path. `None` means the host name for Amazon S3
    /// and the path for other services.
    pub bucket_in_host: Option<bool>,
    /// A credentials file in the format of the AWS tools, or the key file of a Google service account. `None` means
    /// that the environment decides.
    pub credentials: Option<PathBuf>,
    /// The environment variables.
    pub variables: BTreeMap<String, String>,
}

/// A bucket's client, and the service's URL unless that is the default one.
pub(crate) type Connected = (Arc<dyn ObjectStore>, Option<String>);

impl BucketOptions {
    /// The first of these variables that is set. An empty variable counts as unset.
    fn variable(&self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|name| self.variables.get(*name).filter(|value| !value.is_empty())).cloned()
    }

    /// The variables with this prefix that are keys of a builder's configuration.
    fn settings<Key: std::str::FromStr>(&self, prefix: &str) -> impl Iterator<Item = (Key, &str)> {
        let set = self.variables.iter().filter(move |(name, value)| name.starts_with(prefix) && !value.is_empty());
        set.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value.as_str())))
    }

    /// The service's URL without a final slash, from the flag or one of these variables.
    fn endpoint(&self, names: &[&str]) -> Result<Option<String>, StoreError> {
        let Some(endpoint) = self.endpoint.clone().filter(|url| !url.is_empty()).or_else(|| self.variable(names))
        else {
            return Ok(None);
        };
        if endpoint.contains('@') {
            return Err(StoreError::Invalid("the endpoint must not contain a user name or a password".to_owned()));
        }
        if !endpoint.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https"))) {
            let why = "is not a valid URL. An example is https://minio.example:9000";
            return Err(StoreError::Invalid(format!("--endpoint {endpoint:?} {why}")));
        }
        Ok(Some(endpoint.trim_end_matches('/').to_owned()))
    }

    /// Chooses the credentials file for S3, or returns `None` if the library should find the credentials itself. As in
    /// the AWS tools, `--credentials` comes first, then credentials in the environment, and then the shared file. The
    /// last resort is the machine's metadata service.
    fn s3_credentials(&self) -> Result<Option<CredentialsFile>, StoreError> {
        let profile = self.variable(&["AWS_PROFILE"]);
        let file =
            |path| CredentialsFile { path, profile: profile.clone().unwrap_or_else(|| DEFAULT_PROFILE.to_owned()) };
        let in_environment = [
            "AWS_ACCESS_KEY_ID",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ];
        let named = self.variable(&["AWS_SHARED_CREDENTIALS_FILE"]).map(PathBuf::from);
        let in_home = self.variable(&["HOME"]).map(|home| PathBuf::from(home).join(".aws/credentials"));
        let chosen = match &self.credentials {
            Some(path) => Some(file(path.clone())),
            None if self.variable(&in_environment).is_some() => return Ok(None),
            None if named.is_some() || profile.is_some() => named.or(in_home).map(file),
            None => in_home.map(file).filter(|file| file.read().is_ok()),
        };
        let has_no_metadata =
            self.variable(&["AWS_EC2_METADATA_DISABLED"]).is_some_and(|off| off.eq_ignore_ascii_case("true"));
        match chosen {
            Some(file) => file.read().map(|_| Some(file)),
            None if has_no_metadata => Err(StoreError::Invalid(NO_CREDENTIALS.to_owned())),
            None => Ok(None),
        }
    }
}

/// The message if nothing supplies credentials.
pub(crate) const NO_CREDENTIALS: &str = "no credentials were found. Pass --credentials FILE, set the service's standard \
                                         environment variables, or give this machine or pod a workload identity";

fn client_options() -> ClientOptions {
    // The HTTP client takes the process's default provider. It is no error if one is installed already.
    #[allow(deprecated, reason = "Cargo.toml says why Andante uses ring")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    // A download may take any time while it makes progress. Plain HTTP is used only if the user names such an endpoint.
    ClientOptions::new().with_timeout_disabled().with_read_timeout(SILENCE_MAX).with_allow_http(true)
}

fn retries() -> RetryConfig {
    let backoff = BackoffConfig { init_backoff: FIRST_DELAY, max_backoff: LONGEST_DELAY, base: 2.0 };
    RetryConfig { backoff, max_retries: RETRIES, retry_timeout: RETRY_TIMEOUT }
}

fn invalid(error: object_store::Error) -> StoreError {
    StoreError::Invalid(format!("the storage service is configured wrongly: {}", super::bucket::describe(&error)))
}

/// Configures a bucket of Amazon S3 or a compatible store. It opens no connection.
pub(crate) fn s3(bucket: &str, options: &BucketOptions, odd_keys: OddKeys) -> Result<Connected, StoreError> {
    let endpoint = options.endpoint(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])?;
    let region = options.region.clone().filter(|region| !region.is_empty());
    let region = region.or_else(|| options.variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
    // Amazon's wildcard certificates do not cover bucket names that contain dots.
    let in_host = options.bucket_in_host.unwrap_or(endpoint.is_none() && !bucket.contains('.'));
    // Buckets with Object Lock require a checksum. Not every compatible store can remove several objects in one
    // request.
    let defaults = AmazonS3Builder::new()
        .with_client_options(client_options())
        .with_http_connector(OrdinaryKeys { odd_keys, accepts_gzip: false })
        .with_retry(retries())
        .with_checksum_algorithm(Checksum::SHA256)
        .with_disable_bulk_delete(true);
    let mut builder = options
        .settings("AWS_")
        .fold(defaults, |builder, (key, value)| builder.with_config(key, value))
        .with_bucket_name(bucket)
        .with_region(region.unwrap_or_else(|| "us-east-1".to_owned()))
        .with_virtual_hosted_style_request(in_host);
    if let Some(metadata) = options.variable(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"]) {
        builder = builder.with_metadata_endpoint(metadata.trim_end_matches('/'));
    }
    if let Some(endpoint) = &endpoint {
        let url = if in_host { endpoint.replacen("://", &format!("://{bucket}."), 1) } else { endpoint.clone() };
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, url);
    }
    if let Some(file) = options.s3_credentials()? {
        builder = builder.with_credentials(Arc::new(file));
    }
    Ok((Arc::new(builder.build().map_err(invalid)?), endpoint))
}

/// Configures a bucket of Google Cloud Storage. It opens no connection.
pub(crate) fn google(bucket: &str, options: &BucketOptions, odd_keys: OddKeys) -> Result<Connected, StoreError> {
    let endpoint = options.endpoint(&["GOOGLE_BASE_URL"])?;
    let defaults = GoogleCloudStorageBuilder::new().with_client_options(client_options()).with_retry(retries());
    let defaults = defaults.with_http_connector(OrdinaryKeys { odd_keys, accepts_gzip: true });
    // Bulk deletion needs the JSON API, which compatible services and private endpoints may lack.
    let defaults = defaults.with_disable_bulk_delete(true);
    let settings = options.settings("GOOGLE_");
    let mut builder =
        settings.fold(defaults, |builder, (key, value)| builder.with_config(key, value)).with_bucket_name(bucket);
    if let Some(endpoint) = &endpoint {
        builder = builder.with_base_url(endpoint);
    }
    if let Some(file) = &options.credentials {
        builder = builder.with_service_account_path(file.to_string_lossy());
    }
    Ok((Arc::new(builder.build().map_err(invalid)?), endpoint))
}
