//! A directory or a bucket, as a user names it.

use std::{
    fmt, io,
    path::{Path, PathBuf, absolute},
};

use crate::{Bucket, BucketOptions, StoreError};

/// Where backups or exported files are kept.
pub enum Target {
    /// A directory, with an absolute path.
    Directory(PathBuf),
    /// A bucket of Amazon S3, a compatible store or Google Cloud Storage.
    Bucket(Bucket),
}

/// Shows the target as a user would type it. The text contains no secrets.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(f, "{}", path.display()),
            // Two services may have buckets of the same name.
            Self::Bucket(Bucket { url, endpoint: Some(endpoint), .. }) => write!(f, "{url} --endpoint {endpoint}"),
            Self::Bucket(Bucket { url, .. }) => f.write_str(url),
        }
    }
}

/// Returns an absolute path without a trailing slash. The cluster identifies targets and schedulers by their paths, so
/// these must not depend on how the user typed them.
///
/// # Errors
/// The path is empty, or the working directory is not known.
pub fn normalize(dir: &Path) -> io::Result<PathBuf> {
    Ok(absolute(dir)?.components().collect())
}

impl Target {
    /// Parses `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or the path of a directory. It opens no connection.
    ///
    /// # Errors
    /// The text is none of these, or the options are invalid.
    pub fn new(text: &str, options: &BucketOptions) -> Result<Self, StoreError> {
        let invalid = |why: &str| StoreError::Invalid(format!("{text:?} {why}"));
        if let Some((scheme @ ("s3" | "gs"), place)) = text.split_once("://") {
            return Bucket::new(scheme, place, options).map(Self::Bucket);
        }
        if text.is_empty() || text.contains("://") {
            return Err(invalid("is not a valid target. Give a directory, s3://BUCKET/PREFIX or gs://BUCKET/PREFIX"));
        }
        normalize(Path::new(text))
            .map(Self::Directory)
            .map_err(|error| invalid(&format!("is not a usable path: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_directory_or_a_bucket() {
        let read = |text: &str, variables: &[(&str, &str)]| {
            let keys = [("AWS_ACCESS_KEY_ID", "k"), ("AWS_SECRET_ACCESS_KEY", "s"), ("GOOGLE_BEARER_TOKEN", "t")];
            let variables = keys.iter().chain(variables).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let options = BucketOptions { variables: variables.collect(), ..BucketOptions::default() };
            Target::new(text, &options).map(|target| target.to_string()).map_err(|error| error.to_string())
        };
        let local = [("AWS_ENDPOINT_URL", "http://127.0.0.1:9000/"), ("AWS_ENDPOINT_URL_S3", "")];
        assert_eq!(read("/var/backups/andante/", &[]).as_deref(), Ok("/var/backups/andante"));
        assert_eq!(read("s3://music/andante/", &[]).as_deref(), Ok("s3://music/andante"));
        assert_eq!(read("s3://music", &local).as_deref(), Ok("s3://music --endpoint http://127.0.0.1:9000"));
        assert_eq!(read("gs://music/Our Backups", &local).as_deref(), Ok("gs://music/Our Backups"));
        for wrong in ["", "az://music/andante", "s3://", "s3:///andante", "s3://music/a//b"] {
            let error = read(wrong, &[]).expect_err("is not a valid target");
            assert!(error.contains("s3://BUCKET/PREFIX"), "{error}");
        }
        let error =
            read("s3://music", &[("AWS_ENDPOINT_URL", "http://user:secret@127.0.0.1")]).expect_err("is refused");
        assert!(error.contains("password") && !error.contains("secret"), "{error}");
    }
}
