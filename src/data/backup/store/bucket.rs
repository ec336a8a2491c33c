//! Stores backups in a bucket. Each object is read back after its upload.

use std::{collections::BTreeMap, path::Path};

use andante_file_store::{Bucket, StoreError, failed};
use futures::{StreamExt as _, TryStreamExt as _, future::ready};
use object_store::{MultipartUpload, ObjectStoreExt as _, path::Path as Key};
use tokio::{
    fs::{self, File},
    io::{AsyncReadExt as _, AsyncWriteExt as _},
};

use crate::{
    BackupError, MANIFEST, Manifest, StoredBackup, TargetError, files, listing::backups, names::is_backup_name,
};

/// Larger files are uploaded in parts of at least this size, and one part is in memory at a time. S3 requires parts of
/// at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;
/// The maximum number of parts that S3 allows for one object.
const PARTS_MAX: u64 = 10_000;
/// The largest manifest that is read into memory.
const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of files of backups that a listing may return. It is enough for 1,000 backups of 256 shards each.
const OBJECTS_MAX: usize = 1_000_000;

/// The backups in a bucket.
pub(super) struct InBucket<'a>(pub(super) &'a Bucket);

impl InBucket<'_> {
    /// Lists all backups, oldest first.
    pub(super) async fn list(&self) -> Result<Vec<StoredBackup>, TargetError> {
        let mut folders = BTreeMap::new();
        for key in self.objects(&self.0.prefix).await?.into_keys() {
            if let Some(folder) = self.backup_of(&key) {
                *folders.entry(folder).or_default() |= key.filename() == Some(MANIFEST);
            }
        }
        Ok(backups(folders))
    }

    /// Uploads the files of a backup, the manifest last, and reads each one back. Files that already exist with the
    /// right content are skipped.
    pub(super) async fn store(
        &self,
        from: &Path,
        name: &str,
        manifest: &Manifest,
        sent: &(dyn Fn(u64) + Sync),
    ) -> Result<(), TargetError> {
        let existing = self.objects(&self.folder(name)).await?;
        for file in manifest.files() {
            let key = self.folder(name).join(file.name.as_str());
            if existing.get(&key) != Some(&file.bytes) || self.download(&key, file.bytes, None).await? != file.checksum
            {
                self.upload(&key, &from.join(&file.name)).await?;
                if self.download(&key, file.bytes, None).await? != file.checksum {
                    return Err(TargetError::Differs(key.to_string()));
                }
            }
            sent(file.bytes);
        }
        let key = self.folder(name).join(MANIFEST);
        self.upload(&key, &from.join(MANIFEST)).await?;
        if !Manifest::parse(&self.manifest(name).await?).is_ok_and(|stored| stored == *manifest) {
            return Err(TargetError::Differs(key.to_string()));
        }
        // A backup that the listing lacks could be neither fetched nor removed.
        if !self.objects(&self.folder(name)).await?.contains_key(&key) {
            let why = format!("the service stored {key}, but does not list it");
            return Err(StoreError::Unavailable { what: format!("listing {}", self.0.url), why }.into());
        }
        Ok(())
    }

    /// Copies the files that a backup's manifest names to a directory, and then the manifest.
    pub(super) async fn fetch(&self, name: &str, to: &Path) -> Result<(), TargetError> {
        let text = self.manifest(name).await?;
        let existing = self.objects(&self.folder(name)).await?;
        for file in Manifest::parse(&text)?.files() {
            let key = self.folder(name).join(file.name.as_str());
            // The verification that follows reports a missing file.
            if existing.contains_key(&key) {
                self.download(&key, file.bytes, Some(&to.join(&file.name))).await?;
            }
        }
        let path = to.join(MANIFEST);
        Ok(files::write(path.clone(), &text).map_err(BackupError::io(&path))?)
    }

    /// Removes a backup, its manifest first. Other objects in its folder stay.
    pub(super) async fn remove(&self, name: &str) -> Result<(), TargetError> {
        let mut keys: Vec<Key> = self.objects(&self.folder(name)).await?.into_keys().collect();
        keys.sort_by_key(|key| key.filename() != Some(MANIFEST));
        for key in &keys {
            match self.0.store.delete(key).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(failed("removing", key)(error).into()),
            }
        }
        Ok(())
    }

    fn folder(&self, name: &str) -> Key {
        self.0.prefix.clone().join(name)
    }

    /// The name of the backup to which an object belongs, or `None` if somebody else has put the object there.
    fn backup_of(&self, key: &Key) -> Option<String> {
        let parts: Vec<_> = key.prefix_match(&self.0.prefix)?.collect();
        let [folder, file] = &parts[..] else { return None };
        let is_ours =
            is_backup_name(folder.as_ref()) && (file.as_ref() == MANIFEST || files::is_leftover(file.as_ref()));
        is_ours.then(|| folder.as_ref().to_owned())
    }

    /// Returns the key and size of each file of a backup below a prefix.
    async fn objects(&self, prefix: &Key) -> Result<BTreeMap<Key, u64>, TargetError> {
        let listed =
            self.0.store.list(Some(prefix)).try_filter(|object| ready(self.backup_of(&object.location).is_some()));
        let listed = listed.take(OBJECTS_MAX).map_ok(|object| (object.location, object.size));
        let listed: Vec<(Key, u64)> = listed.try_collect().await.map_err(failed("listing", &self.0.url))?;
        if listed.len() == OBJECTS_MAX {
            let why = "there are too many backups. Move some of them to another prefix".to_owned();
            return Err(StoreError::Refused { what: format!("listing {}", self.0.url), why }.into());
        }
        Ok(listed.into_iter().collect())
    }

    pub(super) async fn manifest(&self, name: &str) -> Result<Vec<u8>, TargetError> {
        let key = self.folder(name).join(MANIFEST);
        let object = self.0.store.get(&key).await.map_err(failed("reading", &key))?;
        if object.meta.size > MANIFEST_BYTES_MAX {
            return Err(
                BackupError::Damaged(vec![format!("{MANIFEST}: it has more than {MANIFEST_BYTES_MAX} bytes")]).into()
            );
        }
        Ok(object.bytes().await.map_err(failed("reading", &key))?.into())
    }

    /// Uploads a file, in parts if it is large.
    async fn upload(&self, key: &Key, path: &Path) -> Result<(), TargetError> {
        let bytes = fs::metadata(path).await.map_err(BackupError::io(path))?.len();
        if bytes <= PART_BYTES {
            let content = fs::read(path).await.map_err(BackupError::io(path))?;
            return Ok(self.0.store.put(key, content.into()).await.map(drop).map_err(failed("uploading", key))?);
        }
        let mut upload = self.0.store.put_multipart(key).await.map_err(failed("uploading", key))?;
        let sent = upload_parts(&mut *upload, key, path, bytes).await;
        if sent.is_err() {
            // If the abort fails too, the parts keep using space. The first error is more useful to the user.
            let _left = upload.abort().await.is_err();
        }
        sent
    }

    /// Returns the BLAKE3 hash of an object, and writes the object to a file on request. It stops reading once the
    /// object has turned out to be longer than `bytes`.
    async fn download(&self, key: &Key, bytes: u64, to: Option<&Path>) -> Result<String, TargetError> {
        let mut chunks = self.0.store.get(key).await.map_err(failed("reading", key))?.into_stream();
        let create =
            |path| files::private_file(path).map(|file| (File::from_std(file), path)).map_err(BackupError::io(path));
        let mut file = to.map(create).transpose()?;
        let mut hash = blake3::Hasher::new();
        while hash.count() <= bytes
            && let Some(chunk) = chunks.try_next().await.map_err(failed("reading", key))?
        {
            hash.update(&chunk);
            if let Some((file, path)) = &mut file {
                file.write_all(&chunk).await.map_err(BackupError::io(path))?;
            }
        }
        if let Some((file, path)) = &mut file {
            file.flush().await.and(file.sync_all().await).map_err(BackupError::io(path))?;
        }
        Ok(hash.finalize().to_string())
    }
}

async fn upload_parts(upload: &mut dyn MultipartUpload, key: &Key, path: &Path, bytes: u64) -> Result<(), TargetError> {
    let mut file = File::open(path).await.map_err(BackupError::io(path))?;
    let mut left = bytes;
    while left > 0 {
        let mut part = vec![0; PART_BYTES.max(bytes.div_ceil(PARTS_MAX)).min(left) as usize];
        file.read_exact(&mut part).await.map_err(BackupError::io(path))?;
        left -= part.len() as u64;
        upload.put_part(part.into()).await.map_err(failed("uploading", key))?;
    }
    Ok(upload.complete().await.map(drop).map_err(failed("uploading", key))?)
}
