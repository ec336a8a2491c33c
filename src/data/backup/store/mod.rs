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
mod error;
pub(crate) mod listing;

use std::{collections::BTreeMap, path::Path};

use andante_cluster::env::{Clock as _, SystemClock};
use andante_file_store::{Bucket, StoreError, Target};
use andante_macros::boxed;
use tokio::{fs, task::spawn_blocking};

use self::{
    bucket::InBucket,
    listing::{backups, choose},
};
pub use self::{error::TargetError, listing::StoredBackup};
use crate::{BackupError, MANIFEST, Manifest, files, verify};

/// Verifies a backup on a thread that may block.
pub(crate) async fn verify_async(dir: &Path) -> Result<Manifest, BackupError> {
    let dir = dir.to_owned();
    spawn_blocking(move || verify(&dir, |_| {})).await.expect("the task does not panic")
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
    let mut folders = BTreeMap::new();
    let mut entries = fs::read_dir(root).await.map_err(BackupError::io(root))?;
    while let Some(entry) = entries.next_entry().await.map_err(BackupError::io(root))? {
        if entry.path().is_dir() {
            folders.insert(entry.file_name().to_string_lossy().into_owned(), entry.path().join(MANIFEST).is_file());
        }
    }
    Ok(backups(folders))
}

/// Downloads a backup from a bucket and verifies it. The directory `to` must be empty or must not
/// exist. Without a name, the newest backup is downloaded.
///
/// # Errors
/// See [`TargetError`].
#[boxed]
pub async fn fetch<'a>(target: &Target, name: Option<&'a str>, to: &Path) -> Result<Manifest, TargetError> {
    let stored = list(target).await?;
    let chosen = choose(&stored, name, SystemClock::default().now_ms())
        .map_err(|why| StoreError::Invalid(format!("{target} {why}")))?;
    let StoredBackup { name, .. } = chosen.ok_or_else(|| TargetError::NoSuchBackup(target.to_string()))?;
    let bucket = match target {
        Target::Bucket(bucket) => bucket,
        Target::Directory(root) => {
            let path = root.join(name);
            let why = format!(
                "{0} is a local directory and needs no download. Run `andante backup restore {0}`",
                path.display()
            );
            return Err(StoreError::Invalid(why).into());
        }
    };
    fs::create_dir_all(to).await.map_err(BackupError::io(to))?;
    let mut entries = fs::read_dir(to).await.map_err(BackupError::io(to))?;
    if entries.next_entry().await.map_err(BackupError::io(to))?.is_some() {
        let why = "is not empty. Choose another directory".to_owned();
        return Err(BackupError::Occupied { dir: to.to_owned(), why }.into());
    }
    files::private_dir(to).map_err(BackupError::io(to))?;
    InBucket(bucket).fetch(name, to).await?;
    Ok(verify_async(to).await?)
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
