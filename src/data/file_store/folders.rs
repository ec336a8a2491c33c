//! Lists the folders of a target, reads files back, and removes them.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom},
    path::Path,
};

use andante_macros::boxed;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future::ready, stream};
use object_store::{Error, GetOptions, GetRange, ObjectMeta, ObjectStoreExt as _};

use crate::{
    StoreError, Target,
    bucket::failed,
    objects::{on_disk, unless_missing},
};

/// How many objects are removed at the same time.
const REMOVALS_AT_ONCE: usize = 16;

impl Target {
    /// The sorted names of the files directly in a folder that sort after `after`. A missing folder is empty.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn file_names(&self, folder: &str, after: &str) -> Result<Vec<String>, StoreError> {
        let mut names = match self {
            Self::Directory(root) => on_disk(root, folder, |_, folder| names(folder, false)).await?,
            Self::Bucket(bucket) => {
                let prefix = bucket.key(folder)?;
                let objects = match after {
                    "" => bucket.store.list(Some(&prefix)),
                    _ => bucket.store.list_with_offset(Some(&prefix), &prefix.clone().join(after)),
                };
                let depth = prefix.parts().count() + 1;
                let name = |ObjectMeta { location, .. }| {
                    ready(Ok(location.filename().filter(|_| location.parts().count() == depth).map(str::to_owned)))
                };
                objects.try_filter_map(name).try_collect().await.map_err(failed("listing", &prefix))?
            }
        };
        names.retain(|name| name.as_str() > after);
        names.sort_unstable();
        Ok(names)
    }

    /// The sorted names of the folders directly in a folder. A missing folder is empty.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn folder_names(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        let mut names = match self {
            Self::Directory(root) => on_disk(root, folder, |_, folder| names(folder, true)).await?,
            Self::Bucket(bucket) => {
                let prefix = bucket.key(folder)?;
                let listed = bucket.store.list_with_delimiter(Some(&prefix)).await;
                let folders = listed.map_err(failed("listing", &prefix))?.common_prefixes;
                folders.iter().filter_map(|folder| folder.filename().map(str::to_owned)).collect()
            }
        };
        names.sort_unstable();
        Ok(names)
    }

    /// The last `bytes` of a file, or all of it if it is shorter. The result is `None` if there is no such file.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn read_end(&self, path: &str, bytes: u64) -> Result<Option<Bytes>, StoreError> {
        let bucket = match self {
            Self::Directory(root) => return on_disk(root, path, move |_, file| read_end(file, bytes)).await,
            Self::Bucket(bucket) => bucket,
        };
        let key = bucket.key(path)?;
        let range = Some(GetRange::Suffix(bytes));
        match bucket.store.get_opts(&key, GetOptions { range, ..GetOptions::default() }).await {
            Ok(object) => object.bytes().await.map(Some),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
        .map_err(failed("reading", &key))
    }

    /// Removes files from a folder, if they exist. The folder's other files are durable before the first one goes.
    ///
    /// # Errors
    /// See [`StoreError`].
    #[boxed]
    pub async fn remove_files(&self, folder: &str, names: Vec<String>) -> Result<(), StoreError> {
        let bucket = match self {
            Self::Directory(root) => return on_disk(root, folder, move |_, folder| remove(folder, &names)).await,
            Self::Bucket(bucket) => bucket,
        };
        let remove = |name: String| async move {
            let key = bucket.key(&format!("{folder}/{name}"))?;
            match bucket.store.delete(&key).await {
                Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(failed("removing", &key)(error)),
            }
        };
        stream::iter(names).map(remove).buffer_unordered(REMOVALS_AT_ONCE).try_collect().await
    }
}

fn names(folder: &Path, of_folders: bool) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in unless_missing(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        let Some(kind) = unless_missing(entry.file_type())? else { continue };
        if of_folders == (kind.is_dir() || kind.is_symlink() && entry.path().is_dir()) {
            names.extend(entry.file_name().into_string());
        }
    }
    Ok(names)
}

fn read_end(file: &Path, bytes: u64) -> io::Result<Option<Bytes>> {
    let Some(mut file) = unless_missing(File::open(file))? else { return Ok(None) };
    let length = file.metadata()?.len();
    let mut end = vec![0; length.min(bytes) as usize];
    file.seek(SeekFrom::Start(length.saturating_sub(bytes)))?;
    file.read_exact(&mut end)?;
    Ok(Some(end.into()))
}

fn remove(folder: &Path, names: &[String]) -> io::Result<()> {
    File::open(folder)?.sync_all()?;
    names.iter().try_for_each(|name| unless_missing(fs::remove_file(folder.join(name))).map(drop))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::*;
    use crate::Bucket;

    #[tokio::test]
    async fn a_directory_and_a_bucket_behave_alike() -> Result<(), StoreError> {
        let dir = tempfile::tempdir().expect("a folder");
        let bucket = Bucket {
            store: Arc::new(InMemory::new()),
            prefix: "a".into(),
            url: "s3://b".into(),
            endpoint: None,
            odd_keys: Default::default(),
        };
        for target in [Target::Directory(dir.path().join("new")), Target::Bucket(bucket)] {
            assert_eq!(target.add_file("f/1", "lost".into(), &["anchor"]).await?, None);
            assert!(!target.replace_file("f/1", "lost".into(), "anchor").await?);
            assert!(target.folder_names("").await?.is_empty());
            for path in ["anchor", "f/3", "f/date=1/4", "f2/5"] {
                target.create_file(path, "other".into()).await?;
            }
            assert_eq!(target.add_file("f/1", "lost".into(), &["anchor", "f/2"]).await?, None);
            assert_eq!(target.add_file("f/1", "first".into(), &["anchor"]).await?, Some(true));
            assert_eq!(target.add_file("f/1", "second".into(), &["anchor"]).await?, Some(false));
            assert_eq!(target.read_end("f/1", 99).await?, Some("first".into()));
            assert!(target.replace_file("f/1", "third".into(), "anchor").await?);
            assert_eq!(target.read_end("f/1", 3).await?, Some("ird".into()));

            assert_eq!(target.file_names("f", "").await?, ["1", "3"]);
            assert_eq!(target.file_names("f", "1").await?, ["3"]);
            assert_eq!(target.folder_names("f").await?, ["date=1"]);
            target.remove_files("f", vec!["1".into(), "2".into()]).await?;
            assert_eq!((target.file_names("f", "").await?, target.read_end("f/1", 1).await?), (vec!["3".into()], None));
        }
        Ok(())
    }
}
