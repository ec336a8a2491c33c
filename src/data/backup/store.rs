//! Stores the backups of a schedule in a target, which is a directory or a bucket.
//!
//! ```text
//! 20270115T080000.123Z-5f3a90c1/manifest.json
//! 20270115T080000.123Z-5f3a90c1/shard-000.snapshot
//! archive-20270115T075957.004Z-5f3a90c1/0000000000.log
//! ```
//!
//! Each backup has its own folder, named after its start time and the first digits of the cluster's id. The manifest is
//! written last and removed first, so a folder with a manifest is always a complete backup.

pub(crate) mod archives;
mod bucket;
mod error;

use std::path::{Path, PathBuf};

use andante_cluster::env::{Clock as _, SystemClock};
use andante_file_store::{Bucket, StoreError, Target};
use andante_macros::boxed;
use tempfile::TempDir;
use tokio::fs;

use self::bucket::InBucket;
pub use self::error::TargetError;
use crate::{
    BackupError, MANIFEST, Manifest, Verified,
    files::{self, blocking},
    listing::{choose, has_ended, has_unrelated, is_newest, list_directory, next_after},
    names::StoredBackup,
    verify,
};

/// A backup on the local disk.
#[derive(Debug)]
pub struct Located {
    /// The backup's directory.
    pub dir: PathBuf,
    /// The backup's place as a user would name it.
    pub shown: String,
    /// The download from a bucket, which is removed with this value.
    _download: Option<TempDir>,
}

/// Verifies a backup on a thread that may block.
pub(crate) async fn verify_async(dir: &Path) -> Result<Verified, BackupError> {
    let dir = dir.to_owned();
    blocking(move || verify(&dir, |_| {})).await
}

/// The name under which released programs reported a target, if that differs from the present one.
pub(crate) fn former_name(target: &Target) -> Option<&str> {
    match target {
        Target::Bucket(Bucket { url, endpoint: Some(_), .. }) => Some(url),
        _ => None,
    }
}

/// Lists all backups, oldest first.
///
/// # Errors
/// See [`TargetError`].
#[boxed]
pub async fn list(target: &Target) -> Result<Vec<StoredBackup>, TargetError> {
    let root = match target {
        Target::Directory(root) => root,
        Target::Bucket(bucket) => return InBucket(bucket).list().await,
    };
    if !root.is_dir() {
        return Err(BackupError::Missing(root.clone()).into());
    }
    let root = root.clone();
    Ok(blocking(move || list_directory(&root).map_err(BackupError::io(&root))).await?)
}

/// Reads the manifest of a backup in a target.
pub(crate) async fn manifest(target: &Target, name: &str) -> Result<Manifest, TargetError> {
    let dir = match target {
        Target::Directory(root) => root.join(name),
        Target::Bucket(bucket) => return Ok(Manifest::parse(&InBucket(bucket).manifest(name).await?)?),
    };
    Ok(blocking(move || Manifest::read(&dir)).await?)
}

/// Works like [`manifest`], but returns `None` for a damaged one.
pub(crate) async fn undamaged_manifest(target: &Target, name: &str) -> Result<Option<Manifest>, TargetError> {
    match manifest(target, name).await {
        Err(TargetError::Backup(BackupError::Damaged(_))) => Ok(None),
        read => read.map(Some),
    }
}

/// Finds the backup with this name, or the newest one. The backups of the cluster `ignored` do not count as the newest,
/// because a scheduler may already have backed up the empty cluster that is about to be restored.
async fn find(
    target: &Target,
    name: Option<&str>,
    ignored: &str,
) -> Result<(Manifest, Vec<StoredBackup>), TargetError> {
    let mut stored = list(target).await?;
    if name.is_none() && stored.iter().any(|backup| backup.complete && !backup.is_of(ignored)) {
        stored.retain(|backup| !backup.is_of(ignored));
    }
    let chosen = choose(&stored, name, SystemClock::default().now_ms());
    let chosen = chosen.ok_or_else(|| TargetError::NoSuchBackup(target.to_string()))?;
    let manifest = manifest(target, &chosen.name).await?;
    if name.is_none() && has_unrelated(&stored, &manifest) {
        let why = "contains backups of several clusters. Run `andante backup list` and choose one with --name";
        return Err(StoreError::Invalid(format!("{target} {why}")).into());
    }
    Ok((manifest, stored))
}

/// Finds a backup for a restore into the cluster `restored_id`, or for a verification if that is empty. `target` is a
/// schedule's target or a single backup's directory. A backup in a bucket is downloaded into a temporary folder.
///
/// # Errors
/// See [`TargetError`].
#[boxed]
pub async fn locate<'a>(target: &Target, name: Option<&'a str>, restored_id: &str) -> Result<Located, TargetError> {
    if let Target::Directory(root) = target
        && name.is_none()
        && (root.join(MANIFEST).exists() || list(target).await?.is_empty())
    {
        return Ok(Located { dir: root.clone(), shown: target.to_string(), _download: None });
    }
    let (manifest, stored) = find(target, name, restored_id).await?;
    let name = StoredBackup::of(&manifest).name;
    match target {
        Target::Directory(root) => {
            let dir = root.join(name);
            Ok(Located { shown: dir.display().to_string(), dir, _download: None })
        }
        Target::Bucket(bucket) => {
            let download = files::temporary_dir()?;
            download_to(target, bucket, &manifest, &stored, download.path()).await?;
            let shown = format!("{}/{name}", bucket.url);
            Ok(Located { dir: download.path().to_owned(), shown, _download: Some(download) })
        }
    }
}

/// Downloads a backup from a bucket with its archive, and verifies them. The directory `to` must be empty or must not
/// exist. Without a name, the newest backup is downloaded.
///
/// # Errors
/// See [`TargetError`].
#[boxed]
pub async fn fetch<'a>(target: &Target, name: Option<&'a str>, to: &Path) -> Result<Verified, TargetError> {
    let (manifest, stored) = find(target, name, "").await?;
    let Target::Bucket(bucket) = target else {
        let why = format!("{target} is a local directory and needs no download. Run `andante backup restore {target}`");
        return Err(StoreError::Invalid(why).into());
    };
    fs::create_dir_all(to).await.map_err(BackupError::io(to))?;
    let mut entries = fs::read_dir(to).await.map_err(BackupError::io(to))?;
    if entries.next_entry().await.map_err(BackupError::io(to))?.is_some() {
        let why = "is not empty. Choose another directory".to_owned();
        return Err(BackupError::Occupied { dir: to.to_owned(), why }.into());
    }
    files::private_dir(to).map_err(BackupError::io(to))?;
    download_to(target, bucket, &manifest, &stored, to).await?;
    Ok(verify_async(to).await?)
}

async fn download_to(
    target: &Target,
    bucket: &Bucket,
    manifest: &Manifest,
    stored: &[StoredBackup],
    to: &Path,
) -> Result<(), TargetError> {
    let next = match next_after(stored, manifest) {
        Some(name) => undamaged_manifest(target, name).await?,
        None => None,
    };
    // The manifest comes last, so that an interrupted download never looks complete.
    if let Some(link) = &manifest.archive
        && (is_newest(stored, manifest) || has_ended(link, next))
    {
        archives::fetch(target, link, to).await?;
    }
    InBucket(bucket).fetch(&StoredBackup::of(manifest).name, to).await
}

/// Moves a verified backup from the directory `made` into the target. For a directory target, `made` must be inside
/// that directory. For a bucket, `sent` is called with the size of each file, and files that an interrupted call
/// has already uploaded are skipped.
pub(crate) async fn put(
    target: &Target,
    made: &Path,
    manifest: &Manifest,
    sent: &(dyn Fn(u64) + Sync),
) -> Result<StoredBackup, TargetError> {
    let stored = StoredBackup::of(manifest);
    match target {
        Target::Directory(root) => {
            fs::rename(made, root.join(&stored.name)).await.map_err(BackupError::io(made))?;
            // Syncing the directory makes the name durable.
            let synced = async { fs::File::open(root).await?.sync_all().await };
            synced.await.map_err(BackupError::io(root))?;
        }
        Target::Bucket(bucket) => {
            InBucket(bucket).store(made, &stored.name, manifest, sent).await?;
            fs::remove_dir_all(made).await.map_err(BackupError::io(made))?;
        }
    }
    Ok(stored)
}

/// Removes a backup.
pub(crate) async fn remove(target: &Target, name: &str) -> Result<(), TargetError> {
    let folder = match target {
        Target::Directory(root) => root.join(name),
        Target::Bucket(bucket) => return InBucket(bucket).remove(name).await,
    };
    let manifest = folder.join(MANIFEST);
    // The manifest is already gone if an earlier removal was interrupted.
    if manifest.is_file() {
        fs::remove_file(&manifest).await.map_err(BackupError::io(&manifest))?;
    }
    Ok(fs::remove_dir_all(&folder).await.map_err(BackupError::io(&folder))?)
}
