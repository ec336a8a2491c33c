//! The files of the archives in a target.

use std::{fs::DirBuilder, os::unix::fs::DirBuilderExt as _, path::Path};

use andante_file_store::Target;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{list, undamaged_manifest};
use crate::{
    ArchiveLink, BackupError, TargetError,
    archive::{file_name, file_number},
    files::{self, blocking},
    names::archive_of,
};

/// The largest file that is read into memory. A segment has about 1 MiB for each shard at most, unless single commands are larger.
pub(crate) const FILE_BYTES_MAX: u64 = 2 << 30;
/// How many files are downloaded at once.
const FILES_AT_ONCE: usize = 16;

/// The numbers of an archive's files, in order.
pub(crate) async fn numbers(target: &Target, folder: &str) -> Result<Vec<u64>, TargetError> {
    Ok(target.file_names(folder, "").await?.iter().filter_map(|name| file_number(name)).collect())
}

/// Reads a file.
pub(crate) async fn read(target: &Target, folder: &str, number: u64) -> Result<Bytes, TargetError> {
    let path = format!("{folder}/{}", file_name(number));
    let file = target.read_end(&path, FILE_BYTES_MAX).await?;
    file.ok_or_else(|| TargetError::Archive(format!("another process has removed {path}")))
}

/// Stores a new file durably.
pub(crate) async fn put(target: &Target, folder: &str, number: u64, file: Vec<u8>) -> Result<(), TargetError> {
    if let Target::Directory(root) = target {
        let root = root.clone();
        let folder = folder.to_owned();
        return Ok(blocking(move || put_on_disk(&root, &folder, number, &file)).await?);
    }
    let path = format!("{folder}/{}", file_name(number));
    if !target.create_file(&path, file.into()).await? {
        return Err(TargetError::Archive(format!("another process has written {path}")));
    }
    Ok(())
}

/// The file holds keys and listeners' hashes, so only its owner can read it. Only the first file creates the folder. A
/// later one therefore fails if the directory's volume has been unmounted.
fn put_on_disk(root: &Path, folder: &str, number: u64, file: &[u8]) -> Result<(), BackupError> {
    let folder = root.join(folder);
    if number == 0 {
        let created = DirBuilder::new().mode(0o700).create(&folder);
        created.and_then(|()| std::fs::File::open(root)?.sync_all()).map_err(BackupError::io(&folder))?;
    }
    let path = folder.join(file_name(number));
    files::write(path.clone(), file).map_err(BackupError::io(&path))
}

/// Removes files of an archive.
pub(crate) async fn remove(target: &Target, folder: &str, numbers: &[u64]) -> Result<(), TargetError> {
    if numbers.is_empty() {
        return Ok(());
    }
    Ok(target.remove_files(folder, numbers.iter().map(|number| file_name(*number)).collect()).await?)
}

/// Removes the part of a cluster's archives that its newest backup does not need. The file before the backup's first one
/// stays, so that a restarted scheduler finds where to continue. So does the `running` archive.
///
/// An archive that has ended stays as long as its last backup. It may have writes that the cluster has lost, for example
/// because the nodes were started from old copies of their disks.
pub(crate) async fn trim(
    target: &Target,
    cluster_id: &str,
    needed: Option<&ArchiveLink>,
    running: Option<&str>,
) -> Result<(), TargetError> {
    for folder in target.folder_names("").await? {
        if !archive_of(&folder).is_some_and(|archive| archive.is_of(cluster_id)) {
            continue;
        }
        let mut numbers = numbers(target, &folder).await?;
        match needed {
            Some(link) if link.folder == folder => {
                numbers.retain(|number| number + 1 < link.first_file);
                remove(target, &folder, &numbers).await?;
            }
            _ if running == Some(&*folder) || continues_a_backup(target, &folder, &numbers).await? => {}
            _ => match target {
                Target::Directory(root) => {
                    let path = root.join(&folder);
                    tokio::fs::remove_dir_all(&path).await.map_err(BackupError::io(&path))?;
                }
                Target::Bucket(_) => remove(target, &folder, &numbers).await?,
            },
        }
    }
    Ok(())
}

/// Whether a stored backup begins at one of these files of an archive.
async fn continues_a_backup(target: &Target, folder: &str, numbers: &[u64]) -> Result<bool, TargetError> {
    for backup in list(target).await?.iter().filter(|backup| backup.complete) {
        let link = undamaged_manifest(target, &backup.name).await?.and_then(|manifest| manifest.archive);
        if link.is_some_and(|link| link.folder == folder && numbers.contains(&link.first_file)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Copies the files that a backup needs into a folder of the archive's name in `to`.
pub(crate) async fn fetch(target: &Target, link: &ArchiveLink, to: &Path) -> Result<(), TargetError> {
    let folder = to.join(&link.folder);
    files::private_dir(&folder).map_err(BackupError::io(&folder))?;
    let mut needed = numbers(target, &link.folder).await?;
    needed.retain(|number| *number >= link.first_file);
    let download = |number: u64| {
        let path = folder.join(file_name(number));
        async move {
            let file = read(target, &link.folder, number).await?;
            blocking(move || files::write(path.clone(), &file).map_err(BackupError::io(&path))).await?;
            Ok(())
        }
    };
    stream::iter(needed).map(download).buffer_unordered(FILES_AT_ONCE).try_collect().await
}
