//! Stores the backups of a schedule in a target, which is a directory or a bucket.
//!
//! ```text
//! 20270115T080000.123Z-5f3a90c1/manifest.json
//! 20270115T080000.123Z-5f3a90c1/shard-000.campaigns
//! ```
//!
//! Each backup has its own folder, named after its start time and the first digits of the cluster's id. The manifest is
//! written last and removed first, so a folder with a manifest is always a complete backup.

mod bucket;
mod credentials;
mod error;
pub(crate) mod listing;
mod objects;
mod service;

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf, absolute},
};

use andante_cluster::env::{Clock as _, SystemClock};
use async_recursion::async_recursion as boxed;
use tokio::{fs, task::spawn_blocking};

use self::{
    bucket::Bucket,
    listing::{backups, choose},
};
pub use self::{error::TargetError, listing::StoredBackup, service::BucketOptions};
use crate::{BackupError, MANIFEST, Manifest, files, verify};

/// Verifies a backup on a thread that may block.
pub(crate) async fn verify_async(dir: &Path) -> Result<Manifest, BackupError> {
    let dir = dir.to_owned();
    spawn_blocking(move || verify(&dir, |_| {})).await.expect("the task does not panic")
}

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
pub(crate) fn normalize(dir: &Path) -> io::Result<PathBuf> {
    Ok(absolute(dir)?.components().collect())
}

impl Target {
    /// Parses `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or the path of a directory. It opens no connection.
    ///
    /// # Errors
    /// The text is none of these, or the options are invalid.
    pub fn new(text: &str, options: &BucketOptions) -> Result<Self, TargetError> {
        let invalid = |why: &str| TargetError::Invalid(format!("{text:?} {why}"));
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

    /// The name under which released programs reported this target, if that differs from the present one.
    pub(crate) fn former_name(&self) -> Option<&str> {
        match self {
            Self::Bucket(Bucket { url, endpoint: Some(_), .. }) => Some(url),
            _ => None,
        }
    }

    /// Lists all backups, oldest first.
    ///
    /// # Errors
    /// See [`TargetError`].
    #[boxed]
    pub async fn list(&self) -> Result<Vec<StoredBackup>, TargetError> {
        let root = match self {
            Self::Directory(root) => root,
            Self::Bucket(bucket) => return bucket.list().await,
        };
        if !root.is_dir() {
            return Err(BackupError::Missing(root.clone()).into());
        }
        let mut folders = BTreeMap::new();
        let mut entries = fs::read_dir(root).await.map_err(BackupError::io(root))?;
        while let Some(entry) = entries.next_entry().await.map_err(BackupError::io(root))? {
            folders.insert(entry.file_name().to_string_lossy().into_owned(), entry.path().join(MANIFEST).is_file());
        }
        Ok(backups(folders))
    }

    /// Downloads a backup from a bucket and verifies it. The directory `to` must be empty or must not
    /// exist. Without a name, the newest backup is downloaded.
    ///
    /// # Errors
    /// See [`TargetError`].
    #[boxed]
    pub async fn fetch(&self, name: Option<&str>, to: &Path) -> Result<Manifest, TargetError> {
        let stored = self.list().await?;
        let chosen = choose(&stored, name, SystemClock::default().now_ms())
            .map_err(|why| TargetError::Invalid(format!("{self} {why}")))?;
        let StoredBackup { name, .. } = chosen.ok_or_else(|| TargetError::NoSuchBackup(self.to_string()))?;
        let bucket = match self {
            Self::Bucket(bucket) => bucket,
            Self::Directory(root) => {
                let path = root.join(name);
                let why = format!(
                    "{0} is a local directory and needs no download. Run `andante backup restore {0}`",
                    path.display()
                );
                return Err(TargetError::Invalid(why));
            }
        };
        fs::create_dir_all(to).await.map_err(BackupError::io(to))?;
        let mut entries = fs::read_dir(to).await.map_err(BackupError::io(to))?;
        if entries.next_entry().await.map_err(BackupError::io(to))?.is_some() {
            let why = "is not empty. Choose another directory".to_owned();
            return Err(BackupError::Occupied { dir: to.to_owned(), why }.into());
        }
        files::private_dir(to).map_err(BackupError::io(to))?;
        bucket.fetch(name, to).await?;
        Ok(verify_async(to).await?)
    }

    /// Moves a verified backup from the directory `made` into the target. For a directory target, `made` must be inside
    /// that directory. For a bucket, `sent` is called with the size of each file, and files that an interrupted call
    /// has already uploaded are skipped.
    pub(crate) async fn put(
        &self,
        made: &Path,
        manifest: &Manifest,
        sent: &(dyn Fn(u64) + Sync),
    ) -> Result<StoredBackup, TargetError> {
        let stored = StoredBackup::of(manifest);
        match self {
            Self::Directory(root) => {
                fs::rename(made, root.join(&stored.name)).await.map_err(BackupError::io(made))?;
                // Syncing the directory makes the name durable.
                let synced = async { fs::File::open(root).await?.sync_all().await };
                synced.await.map_err(BackupError::io(root))?;
            }
            Self::Bucket(bucket) => {
                bucket.store(made, &stored.name, manifest, sent).await?;
                fs::remove_dir_all(made).await.map_err(BackupError::io(made))?;
            }
        }
        Ok(stored)
    }

    /// Removes a backup.
    pub(crate) async fn remove(&self, name: &str) -> Result<(), TargetError> {
        let folder = match self {
            Self::Directory(root) => root.join(name),
            Self::Bucket(bucket) => return bucket.remove(name).await,
        };
        let manifest = folder.join(MANIFEST);
        // The manifest is already gone if an earlier removal was interrupted.
        if manifest.is_file() {
            fs::remove_file(&manifest).await.map_err(BackupError::io(&manifest))?;
        }
        Ok(fs::remove_dir_all(&folder).await.map_err(BackupError::io(&folder))?)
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
