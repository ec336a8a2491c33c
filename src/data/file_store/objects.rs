//! Stores single files in a target, such as those of the feed's exporter.
//!
//! A path is relative to the target, and has `/` between its parts. An *anchor* is a file that must exist for a write
//! to happen. It keeps a writer from filling an empty mount point, or a target that has been replaced.

use std::{
    fs::{self, File, Permissions},
    io::{self, ErrorKind, Read as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use andante_macros::boxed;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::ready};
use object_store::{Error, ObjectStoreExt as _, PutMode, path::Path as Key};
use tokio::task::spawn_blocking;

use crate::{
    StoreError, Target,
    bucket::{Bucket, failed},
};

/// The folder of a directory target in which files are written before they get their names.
const PARTIAL: &str = "_partial";
/// A partial file of this age was left by a process that has been killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(3_600);
/// [`Target::read_text`] reads at most this much of a file.
const TEXT_BYTES_MAX: u64 = 4 << 10;

/// What a write does with an existing file.
#[derive(Clone, Copy)]
enum Existing {
    Keep,
    Replace,
}

impl Target {
    /// Stores a file unless it exists, and returns whether this call has stored it. Either way the file is durable
    /// afterwards. Nobody ever sees a part of it.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn create_file(&self, path: &str, content: Bytes) -> Result<bool, StoreError> {
        Ok(self.write(path, content, &[], Existing::Keep).await? == Some(true))
    }

    /// Works like [`Target::create_file`], but stores nothing and returns `None` if one of the anchors is missing.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn add_file(&self, path: &str, content: Bytes, anchors: &[&str]) -> Result<Option<bool>, StoreError> {
        self.write(path, content, anchors, Existing::Keep).await
    }

    /// Stores a file in place of an existing one, in one step. Returns `false` if the anchor is missing.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn replace_file(&self, path: &str, content: Bytes, anchor: &str) -> Result<bool, StoreError> {
        Ok(self.write(path, content, &[anchor], Existing::Replace).await?.is_some())
    }

    async fn write(
        &self,
        path: &str,
        content: Bytes,
        anchors: &[&str],
        existing: Existing,
    ) -> Result<Option<bool>, StoreError> {
        let bucket = match self {
            Self::Directory(root) => {
                let anchors: Vec<PathBuf> = anchors.iter().map(|anchor| root.join(anchor)).collect();
                return on_disk(root, path, move |root, file| write(root, file, &content, &anchors, existing)).await;
            }
            Self::Bucket(bucket) => bucket,
        };
        for anchor in anchors {
            if !bucket.exists(&bucket.key(anchor)?).await? {
                return Ok(None);
            }
        }
        let key = bucket.key(path)?;
        match existing {
            Existing::Keep => bucket.create(&key, content).await.map(Some),
            Existing::Replace => {
                bucket.store.put(&key, content.into()).await.map(|_| Some(true)).map_err(failed("uploading", &key))
            }
        }
    }

    /// Returns the text of a small file, or `None` if there is no such file.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn read_text(&self, path: &str) -> Result<Option<String>, StoreError> {
        let bytes = match self {
            Self::Directory(root) => on_disk(root, path, |_, file| read(file)).await?,
            Self::Bucket(bucket) => bucket.read(&bucket.key(path)?).await?,
        };
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Returns the name of any one file below a folder whose name ends with `suffix`.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn find_file(&self, folder: &str, suffix: &'static str) -> Result<Option<String>, StoreError> {
        let bucket = match self {
            Self::Directory(root) => return on_disk(root, folder, move |_, folder| find(folder, suffix)).await,
            Self::Bucket(bucket) => bucket,
        };
        let names = bucket.store.list(Some(&bucket.key(folder)?));
        let names = names.map_ok(|object| object.location.filename().unwrap_or_default().to_owned());
        let found = names.try_filter(|name| ready(name.ends_with(suffix))).next().await;
        found.transpose().map_err(failed("listing", &bucket.url))
    }
}

impl Bucket {
    pub(crate) fn key(&self, path: &str) -> Result<Key, StoreError> {
        Key::parse(format!("{}/{path}", self.prefix)).map_err(|error| StoreError::Invalid(error.to_string()))
    }

    async fn exists(&self, key: &Key) -> Result<bool, StoreError> {
        match self.store.head(key).await {
            Ok(_) => Ok(true),
            Err(Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(failed("reading", key)(error)),
        }
    }

    async fn create(&self, key: &Key, content: Bytes) -> Result<bool, StoreError> {
        // Some compatible stores ignore the condition of an upload.
        if self.exists(key).await? {
            return Ok(false);
        }
        let stored = match self.store.put_opts(key, content.clone().into(), PutMode::Create.into()).await {
            // The user has set AWS_CONDITIONAL_PUT=disabled for a store that refuses conditions.
            Err(Error::NotImplemented { .. }) => self.store.put(key, content.into()).await,
            stored => stored,
        };
        match stored {
            Ok(_) => Ok(true),
            // S3 gives the same answer while another upload is under way, and that upload may still fail.
            Err(Error::AlreadyExists { .. }) if self.exists(key).await? => Ok(false),
            Err(Error::AlreadyExists { .. }) => Err(StoreError::Unavailable {
                what: format!("uploading {key}"),
                why: "another process is uploading the same object".to_owned(),
            }),
            Err(error) => Err(failed("uploading", key)(error)),
        }
    }

    async fn read(&self, key: &Key) -> Result<Option<Vec<u8>>, StoreError> {
        let bytes = match self.store.get(key).await {
            Ok(object) if object.meta.size > TEXT_BYTES_MAX => self.store.get_range(key, 0..TEXT_BYTES_MAX).await,
            Ok(object) => object.bytes().await,
            Err(Error::NotFound { .. }) => return Ok(None),
            Err(error) => Err(error),
        };
        Ok(Some(bytes.map_err(failed("reading", key))?.into()))
    }
}

/// Calls `work` with the root and the full path, on a thread that may block.
pub(crate) async fn on_disk<T: Send + 'static>(
    root: &Path,
    path: &str,
    work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
) -> Result<T, StoreError> {
    let path = root.join(path);
    let root = root.to_owned();
    let done = spawn_blocking(move || work(&root, &path).map_err(StoreError::io(&path)));
    done.await.expect("the task does not panic")
}

fn write(
    root: &Path,
    file: &Path,
    content: &[u8],
    anchors: &[PathBuf],
    existing: Existing,
) -> io::Result<Option<bool>> {
    let is_anchored = || anchors.iter().try_fold(true, |all, anchor| io::Result::Ok(all && anchor.try_exists()?));
    if !is_anchored()? {
        return Ok(None);
    }
    let partial = root.join(PARTIAL);
    fs::create_dir_all(&partial)?;
    remove_abandoned(&partial)?;
    // These files have listeners' plays. Programs of other users can read them only through the group.
    let mut written = tempfile::Builder::new().permissions(Permissions::from_mode(0o640)).tempfile_in(&partial)?;
    written.write_all(content)?;
    written.as_file().sync_all()?;
    // If the directory is exchanged after this check, the partial file goes with it, and cannot be renamed.
    if !is_anchored()? {
        return Ok(None);
    }
    fs::create_dir_all(file.parent().unwrap_or(root))?;
    let renamed = match existing {
        Existing::Keep => written.persist_noclobber(file),
        Existing::Replace => written.persist(file),
    };
    let is_new = match renamed {
        Ok(_) => true,
        Err(refused) if refused.error.kind() == ErrorKind::AlreadyExists => false,
        Err(refused) => return Err(refused.error),
    };
    // The process that created an existing file may have been killed before it synced the folders.
    for folder in file.ancestors().skip(1).take_while(|folder| folder.starts_with(root)) {
        File::open(folder)?.sync_all()?;
    }
    // The root may be new too. Its parent need not be readable.
    if let Some(Ok(parent)) = root.parent().map(File::open) {
        parent.sync_all()?;
    }
    Ok(Some(is_new))
}

fn remove_abandoned(partial: &Path) -> io::Result<()> {
    for entry in fs::read_dir(partial)?.flatten() {
        let age = entry.metadata().and_then(|file| file.modified()).ok().and_then(|modified| modified.elapsed().ok());
        if age.is_some_and(|age| age > ABANDONED_AFTER) {
            // Another process may have been faster.
            let _gone = fs::remove_file(entry.path()).is_err();
        }
    }
    Ok(())
}

pub(crate) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn read(file: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(file) = unless_missing(File::open(file))? else { return Ok(None) };
    let mut bytes = Vec::new();
    file.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

fn find(folder: &Path, suffix: &str) -> io::Result<Option<String>> {
    for entry in unless_missing(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        let found = if entry.file_type()?.is_dir() {
            find(&entry.path(), suffix)?
        } else {
            entry.file_name().into_string().ok().filter(|name| name.ends_with(suffix))
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[tokio::test]
    async fn the_first_content_stays_and_abandoned_parts_are_removed() {
        let dir = tempfile::tempdir().expect("a folder");
        let root = dir.path().join("new");
        let path = "feed/date=2027-03-14/a.parquet";
        let target = Target::Directory(root.clone());
        assert_eq!(target.read_text(path).await.expect("reads"), None);
        assert_eq!(target.find_file("feed", ".parquet").await.expect("lists"), None);
        assert!(target.create_file(path, "first".into()).await.expect("stores"));

        File::create(root.join("_partial/old")).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("creates");
        File::create(root.join("_partial/recent")).expect("creates");
        assert!(!target.create_file(path, "second".into()).await.expect("stores"));
        assert_eq!(target.read_text(path).await.expect("reads").as_deref(), Some("first"));
        assert_eq!(target.find_file("feed", ".parquet").await.expect("lists").as_deref(), Some("a.parquet"));
        let left: Vec<_> = fs::read_dir(root.join(PARTIAL)).expect("lists").flatten().map(|e| e.file_name()).collect();
        assert_eq!(left, ["recent"]);
    }
}
