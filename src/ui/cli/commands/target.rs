//! The options that name a directory or a bucket.

use std::path::PathBuf;

use andante_file_store::{BucketOptions, Target};
use andante_ui_shared::failure::Failure;
use clap::ValueEnum;

/// The options that select a target.
#[derive(Debug, clap::Args)]
pub(super) struct TargetArgs {
    /// Where the backups are kept: a directory, s3://BUCKET/PREFIX or gs://BUCKET/PREFIX (required).
    pub(super) target: String,
    /// The URL of the storage service, such as https://minio.example:9000. For S3, the default is AWS_ENDPOINT_URL_S3,
    /// AWS_ENDPOINT_URL or Amazon's.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// The region of the S3 bucket. The default is AWS_REGION, AWS_DEFAULT_REGION or us-east-1.
    #[arg(long)]
    region: Option<String>,
    /// Whether the bucket's name goes into the path or the host name of S3 requests. The default is `host` for Amazon
    /// S3, and `path` with --endpoint or if the name contains a dot.
    #[arg(long, value_enum)]
    addressing: Option<Addressing>,
    /// An AWS credentials file, or the key file of a Google service account. By default the credentials come from the
    /// service's standard environment variables, or from the workload identity of the machine or pod.
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Addressing {
    /// https://HOST/BUCKET/...
    Path,
    /// https://BUCKET.HOST/...
    Host,
}

impl TargetArgs {
    /// Whether the target is a directory, although an option for a bucket was given.
    pub(super) fn is_directory_with_bucket_options(&self) -> bool {
        let Self { target, endpoint, region, addressing, credentials } = self;
        !target.contains("://")
            && (endpoint.is_some() || region.is_some() || addressing.is_some() || credentials.is_some())
    }

    pub(super) fn target(self) -> Result<Target, Failure> {
        let Self { target, endpoint, region, addressing, credentials } = self;
        let bucket_in_host = addressing.map(|addressing| addressing == Addressing::Host);
        let variables =
            std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let variables = variables.collect();
        Ok(Target::new(&target, &BucketOptions { endpoint, region, bucket_in_host, credentials, variables })?)
    }
}
