//! Reads the files of an archive on a local disk. All calls block.

use std::{
    fs::{self, File},
    io,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use andante_api::v1;

use super::{
    Replay, file_name, file_number,
    segment::{Layout, decode},
};
use crate::{ArchiveLink, BackupError, Manifest, listing};

/// The verified files that continue a backup. Shards are replayed one after the other, so that only one book is in memory.
pub(crate) struct ArchiveReader {
    /// Each file, with the byte range of each shard's part in it.
    files: Vec<(PathBuf, Vec<Range<usize>>)>,
    /// The latest state and records of the cluster's directory.
    pub(crate) cluster: v1::ReadClusterRecordsResponse,
    /// The name of the last file, if it is torn and has been left out.
    pub(crate) torn_file: Option<String>,
}

impl ArchiveReader {
    /// Finds and verifies the archive's files that continue the backup in `dir`. There are none unless it is the last backup
    /// of an archive. A damaged last file is left out and named in `torn_file`. Any other damaged or missing file is an
    /// error.
    pub(crate) fn open(dir: &Path, manifest: &Manifest) -> Result<Self, BackupError> {
        let mut cluster = Manifest::read_cluster_records(dir)?;
        cluster.complete_ms = manifest.begun_ms;
        let mut reader = Self { files: Vec::new(), cluster, torn_file: None };
        let Some(link) = &manifest.archive else { return Ok(reader) };
        let Some(folder) = listing::archive_folder(dir, manifest, link)? else { return Ok(reader) };
        let Some(last) = last_number(&folder).map_err(BackupError::io(&folder))? else { return Ok(reader) };
        for number in link.first_file..=last {
            let path = folder.join(file_name(number));
            let file = match fs::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Err(damaged(link, number, "the file is missing"));
                }
                file => file.map_err(BackupError::io(&path))?,
            };
            match reader.add(path, &file, manifest.shards.len()) {
                Ok(()) => {}
                // A crash or a copy in progress can tear only the last file.
                Err(_) if number == last => reader.torn_file = Some(format!("{}/{}", link.folder, file_name(number))),
                Err(why) => return Err(damaged(link, number, &why)),
            }
        }
        Ok(reader)
    }

    /// Checks the archive's next file and adds it to the list. If the file has newer records of the cluster's directory,
    /// they replace the present ones.
    fn add(&mut self, path: PathBuf, file: &[u8], shards: usize) -> Result<(), String> {
        let layout = Layout::of(file)?;
        let cluster: v1::ReadClusterRecordsResponse = decode(&file[layout.cluster])?;
        if cluster.cluster_id != self.cluster.cluster_id || layout.shards.len() != shards {
            return Err("the file belongs to another cluster".into());
        }
        // Compare the revisions, because a backup reads the directory last and can be newer than the archive's first files.
        if cluster.records.is_some() && cluster.revision > self.cluster.revision {
            self.cluster.records = cluster.records;
            self.cluster.revision = cluster.revision;
        }
        self.cluster.feature_level = self.cluster.feature_level.max(cluster.feature_level);
        self.cluster.complete_ms = self.cluster.complete_ms.max(cluster.complete_ms);
        self.files.push((path, layout.shards));
        Ok(())
    }

    /// The number of files that are replayed.
    pub(crate) fn file_count(&self) -> u64 {
        self.files.len() as u64
    }

    /// Reads one shard's part of each file, in order, and applies its commands to the book in `replay`.
    pub(crate) fn replay(&self, shard: u32, replay: &mut Replay) -> Result<(), BackupError> {
        for (path, ranges) in &self.files {
            let broken = |why: String| BackupError::Damaged(vec![format!("{}: shard {shard}: {why}", path.display())]);
            let range = ranges.get(shard as usize).ok_or_else(|| broken("the file lacks it".into()))?;
            let mut bytes = vec![0; range.len()];
            let read = File::open(path).and_then(|file| file.read_exact_at(&mut bytes, range.start as u64));
            read.map_err(BackupError::io(path))?;
            replay.apply(&decode(&bytes).map_err(broken)?).map_err(broken)?;
        }
        Ok(())
    }
}

/// The highest number among the files of an archive, or `None` if it has no file.
fn last_number(folder: &Path) -> io::Result<Option<u64>> {
    let mut last = None;
    for entry in fs::read_dir(folder)? {
        let number = entry?.file_name().to_str().and_then(file_number);
        last = last.max(number);
    }
    Ok(last)
}

/// Builds the error for a damaged or missing file of the archive. It tells the operator how to restore what came before.
fn damaged(link: &ArchiveLink, number: u64, why: &str) -> BackupError {
    BackupError::Damaged(vec![format!(
        "{}/{}: {why}. To restore only what came before it, move all files with higher numbers out of that folder",
        link.folder,
        file_name(number)
    )])
}
